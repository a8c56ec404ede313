//! Where a database is, and how to log in. Files with secrets are read again for each connection, so they can be rotated.

use std::{
    env,
    error::Error as _,
    fmt, fs,
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Once},
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use nix::unistd::{User, geteuid};
use tokio::net::lookup_host;
use tokio_postgres::{
    Client, Config, Connection, Socket,
    config::{ChannelBinding, SslMode, SslNegotiation, TargetSessionAttrs},
    tls::MakeTlsConnect,
};
use tokio_postgres_rustls::MakeRustlsConnect;
use wardkeep_config::input;
use wardkeep_proto::causes::root_cause;

use super::{
    settings::{Host, Settings, password_in},
    tls::Tls,
};
use crate::error::StoreError;

/// Where psql looks for a socket if no host is named, as distributions build it.
const SOCKETS: &str = "/var/run/postgresql";

type Connected = (Client, Connection<Socket, <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream>);

/// See the [module](self). It is shown without the password.
#[derive(Clone)]
pub struct Address(Arc<Parts>);

struct Parts {
    settings: Settings,
    password_file: Option<PathBuf>,
    hosts: Vec<Host>,
    /// All but the host, the password and the mode of TLS.
    common: Config,
    shown: String,
    warning: Once,
}

impl Address {
    /// Reads a URL as libpq does. What it leaves out comes from libpq's variables, such as `PGPASSWORD`.
    ///
    /// # Errors
    /// Fails if the URL is not valid, or a file cannot be read.
    pub(crate) fn parse(url: &str, password_file: Option<&Path>) -> Result<Self, StoreError> {
        let variable = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
        Self::with(url, password_file, variable).map_err(StoreError)
    }

    fn with(
        url: &str,
        password_file: Option<&Path>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let settings = Settings::read(url, variable)?;
        let (hosts, own) = (settings.hosts()?, || Some(User::from_uid(geteuid()).ok()??.name));
        let user = settings.get("user").map(str::to_owned).or_else(own);
        let user = user.ok_or("it names no user; write postgres://USER@HOST/DATABASE")?;
        let database = settings.get("dbname").unwrap_or(&user);
        let name = settings.get("application_name").or(settings.get("fallback_application_name"));
        let mut common = Config::new();
        common.user(&user).dbname(database).target_session_attrs(TargetSessionAttrs::ReadWrite);
        common.application_name(name.unwrap_or("wardkeep"));
        settings.get("options").map(|options| common.options(options));
        common.channel_binding(match settings.get("channel_binding").unwrap_or("prefer") {
            "disable" => ChannelBinding::Disable,
            "prefer" => ChannelBinding::Prefer,
            "require" => ChannelBinding::Require,
            other => {
                return Err(format!("channel_binding={other} is not known; use disable, prefer or require"));
            }
        });
        if settings.get("sslnegotiation") == Some("direct") {
            common.ssl_negotiation(SslNegotiation::Direct);
        }
        let places = Vec::from_iter(hosts.iter().map(|host| format!("{}:{}", host.name, host.port)));
        let shown = format!("postgres://{user}@{}/{database}", places.join(","));
        let parts = Parts {
            settings,
            password_file: password_file.map(Path::to_owned),
            hosts,
            common,
            shown,
            warning: Once::new(),
        };
        // A file that is wrong from the start is a mistake, and no reason to wait.
        Tls::read(&parts.settings, &[])?;
        parts.hosts.iter().try_for_each(|host| parts.password(host).map(drop))?;
        Ok(Self(Arc::new(parts)))
    }

    /// Connects to the host that takes writes. All are asked at once, because one may be frozen.
    pub(super) async fn connect(&self) -> Result<Connected, StoreError> {
        let Parts { settings, hosts, warning, .. } = &*self.0;
        if !settings.unheeded.is_empty() {
            let unheeded = settings.unheeded.join(", ");
            warning.call_once(|| tracing::warn!("store: not supported, and without effect: {unheeded}"));
        }
        let is_named = settings.get("host").or(settings.get("hostaddr")).is_some();
        let socket = hosts
            .first()
            .filter(|host| !is_named && Path::new(&format!("{SOCKETS}/.s.PGSQL.{}", host.port)).exists());
        let socket = socket.map(|host| Host { name: SOCKETS.to_owned(), ..host.clone() });
        let mut attempts =
            FuturesUnordered::from_iter(hosts.iter().chain(&socket).map(|host| self.0.connect(host)));
        let mut failures = Vec::new();
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(connected) => return Ok(connected),
                Err(why) => failures.push(why),
            }
        }
        failures.dedup();
        Err(StoreError(failures.join("; ")))
    }
}

impl Parts {
    fn password(&self, host: &Host) -> Result<Option<String>, String> {
        if let Some(file) = &self.password_file {
            return Ok(Some(
                self.settings.text(file, input::file)?.trim_end_matches(['\r', '\n']).to_owned(),
            ));
        }
        let listed = || {
            // libpq ignores a file that others can read.
            let file = self.settings.file("passfile", ".pgpass");
            let file = file.filter(|file| fs::metadata(file).is_ok_and(|it| it.mode() & 0o077 == 0))?;
            let name = if host.name == SOCKETS { "localhost" } else { &host.name };
            let wanted = [name, &host.port.to_string(), self.common.get_dbname()?, self.common.get_user()?];
            password_in(&self.settings.text(&file, input::file).ok()?, wanted)
        };
        Ok(self.settings.get("password").map(str::to_owned).or_else(listed))
    }

    async fn connect(&self, host: &Host) -> Result<Connected, String> {
        let addresses = addresses_of(host).await?;
        let tls = Tls::read(&self.settings, &addresses)?;

        let mut config = self.common.clone();
        // Like libpq, which does not encrypt what stays on this machine.
        let mode = if host.name.starts_with('/') { SslMode::Disable } else { tls.mode };
        config.port(host.port).ssl_mode(mode);
        if addresses.is_empty() {
            config.host(&host.name);
        }
        // A second look-up could give other addresses than those that have decided on TLS.
        for address in addresses {
            config.host(&host.name).hostaddr(address);
        }
        self.password(host)?.map(|password| config.password(password));
        match config.connect(tls.connector.clone()).await {
            // The server may want this user without TLS, or have a kind of TLS that we do not speak.
            Err(first) if mode == SslMode::Prefer && !tls.verifies => {
                let connected = config.ssl_mode(SslMode::Disable).connect(tls.connector.clone()).await;
                connected.map_err(|second| match (line(&first), line(&second)) {
                    (first, second) if first == second => first,
                    (first, second) => format!("{first}; without TLS: {second}"),
                })
            }
            Err(error) if tls.is_due_to_address && is_of_tls(&error) => Err(format!(
                "{}; a database at a public address needs TLS with a trusted certificate: name its authority with sslrootcert=FILE in the URL, or do without the check with sslmode=prefer",
                line(&error)
            )),
            connected => connected.map_err(|error| line(&error)),
        }
    }
}

/// None for the folder of a socket.
async fn addresses_of(host: &Host) -> Result<Vec<IpAddr>, String> {
    if host.ip.is_some() || host.name.starts_with('/') {
        return Ok(Vec::from_iter(host.ip));
    }
    let found = lookup_host((&*host.name, host.port)).await;
    let found = found.map_err(|error| format!("error connecting to server: {error}"))?;
    Ok(found.map(|address| address.ip()).collect())
}

/// The library has no kinds of errors that a caller could ask for.
fn is_of_tls(error: &tokio_postgres::Error) -> bool {
    error.to_string().contains("TLS")
}

/// What the server has said, or else the innermost cause.
pub(super) fn line(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source().map(root_cause)) {
        (Some(said), _) => said.message().to_owned(),
        // rustls begins the texts of our own verifier like this.
        (None, Some(cause)) => format!("{error}: {cause}").replace("unexpected error: ", ""),
        (None, None) => error.to_string(),
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.shown)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, variables: &[(&str, &str)]) -> Result<Address, String> {
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        Address::with(url, None, variable)
    }

    #[test]
    fn by_default_the_certificate_is_checked_at_a_public_address_only() {
        let verifies = |url: &str, addresses: &str| {
            let addresses = Vec::from_iter(addresses.split(' ').map(|it| it.parse().unwrap()));
            Tls::read(&parse(url, &[]).unwrap().0.settings, &addresses).unwrap().verifies
        };
        for private in
            ["127.0.0.1 ::1", "10.1.2.3", "172.18.0.2", "100.101.0.1", "fd00::1", "::ffff:192.168.0.1"]
        {
            assert!(!verifies("postgres://a@db/b", private), "{private}");
        }
        for public in ["203.0.113.7", "2001:db8::1", "10.1.2.3 203.0.113.7", "100.128.0.1"] {
            assert!(verifies("postgres://a@db/b", public), "{public}");
            assert!(!verifies("postgres://a@db/b?sslmode=prefer", public), "{public}");
        }
    }

    fn password(address: &Address) -> String {
        address.0.password(&address.0.hosts[0]).unwrap().unwrap()
    }

    #[test]
    fn an_address_is_shown_without_its_password() {
        let address =
            parse("postgres://ana:se/c%40ret@a,b:6/fleet?sslmode=require&application_name=x", &[]).unwrap();
        assert_eq!(format!("{address} {address:?}"), ["postgres://ana@a:5432,b:6/fleet"; 2].join(" "));
        assert_eq!(password(&address), "se/c@ret");
        assert_eq!(Tls::read(&address.0.settings, &[]).unwrap().mode, SslMode::Require);
    }

    #[test]
    fn parameters_come_first_and_the_variables_of_libpq_last() {
        let variables =
            [("PGHOST", "h"), ("PGPORT", "7"), ("PGUSER", "u"), ("PGDATABASE", "d"), ("PGPASSWORD", "p")];
        assert_eq!(password(&parse("postgres://", &variables).unwrap()), "p");
        for (url, shown) in [
            ("", "u@h:7/d"),
            ("ana@db:9/x", "ana@db:9/x"),
            ("a,b", "u@a:7,b:7/d"),
            ("[::1]:9", "u@::1:9/d"),
            ("a:1/x?host=b&port=2", "u@a:1,b:2/x"),
            ("/x?host=a&host=b", "u@a:7,b:7/x"),
            ("a:1/x?port=2", "u@a:2/x"),
            ("%2Ftmp/x", "u@/tmp:7/x"),
            ("db/x?host=a,b&port=1,2&user=a+b@c&gssencmode=disable", "a+b@c@a:1,b:2/x"),
        ] {
            let address = parse(&format!("postgresql://{url}"), &variables).unwrap();
            assert_eq!(address.to_string(), format!("postgres://{shown}"));
        }
    }

    #[test]
    fn a_password_in_a_pipe_serves_all_connections() {
        use std::{io::Write as _, os::fd::AsRawFd as _};
        let (pipe, mut writer) = std::io::pipe().unwrap();
        writeln!(writer, "secret").unwrap();
        drop(writer);
        let file = PathBuf::from(format!("/dev/fd/{}", pipe.as_raw_fd()));
        let address = Address::with("postgres://u@h/d", Some(&file), |_| None).unwrap();
        assert_eq!([password(&address), password(&address)], ["secret"; 2]);
    }

    #[test]
    fn variables_that_ask_for_what_is_not_supported_are_named() {
        let variables =
            [("PGSSLCRL", "x"), ("PGGSSENCMODE", "disable"), ("PGSSLMINPROTOCOLVERSION", "TLSv1.3")];
        let address = parse("postgres://u@h/d", &variables).unwrap();
        assert_eq!(address.0.settings.unheeded, ["PGSSLMINPROTOCOLVERSION", "PGSSLCRL"]);
    }

    #[test]
    fn what_is_wrong_with_an_address_is_named() {
        let wrong = |url| parse(url, &[]).unwrap_err();
        assert!(wrong("mysql://u@h/d").contains("postgres://USER@HOST/DATABASE"));
        assert!(wrong("postgres://u:p@ss@h/d").contains("%40"));
        assert!(!wrong("postgres://u:hunter/2?@h/d").contains("hunter"));
        assert!(wrong("postgres://u@a,b,c/d?port=1,2").contains("2 ports for 3 hosts"));
        assert!(wrong("postgres://u@h/d?sslmode=verify-full").contains("sslrootcert"));
        assert!(wrong("postgres://u@h/d?colour=red").contains("colour"));
        assert!(wrong("postgres://u@h/d?gssencmode=require").contains("use disable or prefer"));
    }
}
