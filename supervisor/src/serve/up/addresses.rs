//! Where the parts of `up` listen, and what to do if an address is in use.

use std::{io::ErrorKind, net::SocketAddr, path::Path};

use tokio::net::TcpListener;
use wardkeep_config::{
    proxy::{PROXY_ADDRESS, ProxyFile},
    up::FILE,
};
use wardkeep_server::upgrade::listeners;
use wardkeep_tls::authority::AuthorityFile;

use crate::serve::ServeError;

pub(super) const ANY_PORT: &str = "127.0.0.1:0";

/// The usual address of a daemon, unless another project has it.
pub(super) fn if_free(usual: &str) -> String {
    format!("{usual}{}", listeners::OR_ANY_PORT)
}

pub(super) async fn open_entrance(chosen: Option<&String>) -> Result<TcpListener, ServeError> {
    let default = if_free(PROXY_ADDRESS);
    let address = chosen.map_or(default.as_str(), |it| it.trim_start_matches("http://"));
    let setting = if chosen.is_some() { address } else { PROXY_ADDRESS };
    listeners::open_or_move("entrance", setting, address).await.map_err(|error| {
        let remedy = match error.kind() {
            ErrorKind::AddrInUse => "stop the program that has it, or choose another address with --listen",
            ErrorKind::PermissionDenied => "choose a port above 1023 with --listen",
            _ => "give --listen an address of this machine, such as 127.0.0.1:50051",
        };
        ServeError::Usage(format!("cannot listen on {address}: {error}; {remedy}"))
    })
}

/// The site works without the port that `tls init` has named, but other machines look for the supervisor there.
pub(super) fn warn_if_moved(tls_dir: &Path, listens: SocketAddr) {
    if let Ok(authority) = AuthorityFile::of(tls_dir).read()
        && !authority.address().ends_with(&format!(":{}", listens.port()))
    {
        super::print::say(&format!(
            "other machines cannot connect, because the port of {} is in use; give the other project `listen` under [supervisor]",
            authority.address()
        ));
    }
}

/// Says which keys choose another address, if one is in use.
pub(super) fn with_remedy(error: ServeError, keys: &str) -> ServeError {
    match error {
        ServeError::Failed(error) if error.reason() == "CANNOT_LISTEN" => {
            ServeError::Usage(format!("{error}; stop the program that has it, or set {keys} in {FILE}"))
        }
        other => other,
    }
}

/// Fails if an entrance beyond loopback would serve wards that the file does not name. `listen` takes the place of that in the file.
pub(super) fn check_public(proxy: &ProxyFile, listen: Option<&String>) -> Result<(), String> {
    let Some(listen) = listen.or(proxy.listen.as_ref()) else { return Ok(()) };
    let host = listen.trim_start_matches("http://").rsplit_once(':').map_or("", |(host, _)| host);
    if proxy.unnamed_wards.len() <= 1 || wardkeep_server::web_port::is_loopback(host) {
        return Ok(());
    }
    Err(format!(
        "other machines can reach the entrance at {listen}, and it would serve all of {}; name the public gRPC services and HTTP wards under [proxy], as in services = [\"shop.Front\", \"web\"]",
        proxy.unnamed_wards.join(", ")
    ))
}
