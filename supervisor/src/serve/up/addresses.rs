//! Where the parts of `up` listen, and what to do if an address is in use.

use std::io::ErrorKind;

use tokio::net::TcpListener;
use wardkeep_config::{proxy::PROXY_ADDRESS, up::FILE};
use wardkeep_server::upgrade::listeners;

use crate::serve::ServeError;

pub(super) const ANY_PORT: &str = "127.0.0.1:0";

/// The usual address of a daemon, unless another project has it.
pub(super) fn if_free(usual: &'static str) -> &'static str {
    if std::net::TcpListener::bind(usual).is_ok() { usual } else { ANY_PORT }
}

pub(super) async fn open_entrance(chosen: Option<&String>) -> Result<TcpListener, ServeError> {
    let address = chosen.map_or_else(|| if_free(PROXY_ADDRESS), |it| it.trim_start_matches("http://"));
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

/// Says which keys choose another address, if one is in use.
pub(super) fn with_remedy(error: ServeError, keys: &str) -> ServeError {
    match error {
        ServeError::Failed(error) if error.reason() == "CANNOT_LISTEN" => {
            ServeError::Usage(format!("{error}; stop the program that has it, or set {keys} in {FILE}"))
        }
        other => other,
    }
}
