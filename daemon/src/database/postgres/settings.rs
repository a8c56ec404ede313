//! Reads a connection URL as libpq does ("Connection Strings" in PostgreSQL's manual). The driver's own parser knows fewer
//! keys and forms.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
};

use percent_encoding::percent_decode_str;
use wardkeep_proto::sync::Mutex;

/// The keys that have an effect, each with the variable that stands in for it.
const KEYS: [(&str, &str); 17] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("dbname", "PGDATABASE"),
    ("fallback_application_name", ""),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("user", "PGUSER"),
];

/// Keys without an effect. We keep time ourselves, speak UTF-8, and look for the host that takes writes.
const IGNORED: [&str; 14] = [
    "client_encoding",
    "connect_timeout",
    "gssdelegation",
    "gsslib",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
    "krbsrvname",
    "load_balance_hosts",
    "sslcompression",
    "target_session_attrs",
    "tcp_user_timeout",
];

/// Values of other keys that ask for what we do anyway.
const AS_WE_DO: [(&str, &[&str]); 4] = [
    ("gssencmode", &["disable", "prefer"]),
    ("ssl_max_protocol_version", &["TLSv1.3"]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcertmode", &["allow"]),
];

/// Variables of libpq that ask for what is not supported, unless they have a value in [`AS_WE_DO`].
const UNSUPPORTED: [(&str, &str); 8] = [
    ("gssencmode", "PGGSSENCMODE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("service", "PGSERVICE"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
];

const DEFAULT_PORT: u16 = 5432;

/// What a URL and the environment say.
pub(super) struct Settings {
    values: BTreeMap<String, String>,
    home: Option<PathBuf>,
    /// What psql would obey, and has no effect here. It may be meant for other programs, so it is no error.
    pub(super) unheeded: Vec<String>,
    /// What was read from pipes.
    piped: Mutex<BTreeMap<PathBuf, String>>,
}

/// One server.
#[derive(Clone)]
pub(super) struct Host {
    /// A name, an IP address, or the folder of a socket.
    pub(super) name: String,
    /// Stands in for a look-up of the name.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
}

impl Settings {
    /// # Errors
    /// Says in one line what is wrong or not supported. That never has the password.
    pub(super) fn read(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let (mut values, pairs) = (BTreeMap::<String, String>::new(), pairs(url)?);
        let usual = |key: &str| AS_WE_DO.iter().find(|(name, _)| *name == key).map(|(_, usual)| *usual);
        // libpq takes only the last. URLs for `da87370` name standbys like this, because it knows no lists there.
        let further = Vec::from_iter(pairs.iter().filter(|(key, _)| key == "host").skip(1));
        let repeats_host = !further.is_empty() && further.iter().all(|(_, host)| !host.contains(','));
        for (key, value) in pairs {
            let (key, value) = (decode(&key)?, decode(&value)?);
            match usual(&key) {
                _ if repeats_host && ["host", "hostaddr", "port"].contains(&key.as_str()) => {
                    values.entry(key).and_modify(|list| *list = format!("{list},{value}")).or_insert(value);
                }
                _ if KEYS.iter().any(|(name, _)| *name == key) => _ = values.insert(key, value),
                _ if IGNORED.contains(&key.as_str()) => {}
                // As JDBC writes it.
                _ if key == "ssl" && value == "true" => _ = values.insert("sslmode".into(), "require".into()),
                Some(usual) if usual.contains(&value.as_str()) => {}
                Some(usual) => {
                    return Err(format!("{key}={value} is not supported; use {}", usual.join(" or ")));
                }
                None => return Err(format!("its parameter {key:?} is not supported; remove it")),
            }
        }
        values.retain(|_, value| !value.is_empty());
        for (key, name) in KEYS.into_iter().filter(|(_, name)| !name.is_empty()) {
            if let Some(value) = variable(name) {
                values.entry(key.to_owned()).or_insert(value);
            }
        }
        let home = variable("HOME").map(PathBuf::from);
        let asks = |(key, name): &(&str, &str)| {
            variable(name).is_some_and(|value| !usual(key).unwrap_or_default().contains(&value.as_str()))
        };
        let mut unheeded =
            Vec::from_iter(UNSUPPORTED.into_iter().filter(asks).map(|(_, name)| name.to_owned()));
        let revoked =
            home.as_ref().map(|home| home.join(".postgresql/root.crl")).filter(|file| file.exists());
        unheeded.extend(revoked.map(|file| file.display().to_string()));
        Ok(Self { values, home, unheeded, piped: Mutex::default() })
    }

    /// Reads a file again each time, and a pipe once.
    pub(super) fn text(
        &self,
        file: &Path,
        read: impl FnOnce(&Path) -> Result<String, String>,
    ) -> Result<String, String> {
        let mut piped = self.piped.lock();
        if let Some(text) = piped.get(file) {
            return Ok(text.clone());
        }
        let text = read(file)?;
        if !file.is_file() {
            piped.insert(file.to_owned(), text.clone());
        }
        Ok(text)
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// The file that a key names, or else libpq's default in the home folder, if it exists.
    pub(super) fn file(&self, key: &str, default: &str) -> Option<PathBuf> {
        let default = || self.home.as_ref().map(|home| home.join(default)).filter(|file| file.exists());
        self.get(key).map(PathBuf::from).or_else(default)
    }

    /// # Errors
    /// Fails if a port or an address is not valid, or if their numbers do not match that of the hosts.
    pub(super) fn hosts(&self) -> Result<Vec<Host>, String> {
        let list = |key| Vec::from_iter(self.get(key).unwrap_or_default().split(','));
        let (names, ips, ports) = (list("host"), list("hostaddr"), list("port"));
        let count = names.len().max(ips.len());
        if ![1, count].contains(&ports.len()) {
            return Err(format!(
                "it has {} ports for {count} hosts; give one for all, or one for each",
                ports.len()
            ));
        }
        let host = |n: usize| {
            let [name, ip, port] = [names.get(n), ips.get(n), ports.get(n).or(ports.first())]
                .map(|text| text.copied().filter(|text| !text.is_empty()));
            // What stands there may be a part of a password.
            let wrong = |_| "its port is not a number; write special characters of a password like %2F";
            Ok(Host {
                name: name.or(ip).unwrap_or("localhost").to_owned(),
                ip: ip.map(str::parse).transpose().map_err(|_| "hostaddr is not an IP address")?,
                port: port.map_or(Ok(DEFAULT_PORT), str::parse).map_err(wrong)?,
            })
        };
        (0..count).map(host).collect()
    }
}

/// The keys and values of a URL, still encoded. Later ones take precedence.
fn pairs(url: &str) -> Result<Vec<(String, String)>, String> {
    let rest = url.strip_prefix("postgres://").or_else(|| url.strip_prefix("postgresql://"));
    let rest = rest.ok_or("its address must look like postgres://USER@HOST/DATABASE")?;
    let is_login = |(login, _): &(&str, &str)| !login.contains('/') || !login.contains('?');
    let (login, rest) = rest.split_once('@').filter(is_login).unwrap_or(("", rest));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (places, database) = rest.split_once('/').unwrap_or((rest, ""));
    if places.contains('@') {
        return Err("it has more than one @; write those in the password as %40".to_owned());
    }
    let (hosts, ports): (Vec<_>, Vec<_>) = places.split(',').map(host_and_port).unzip();
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let mut pairs = vec![
        ("user", user),
        ("password", password),
        ("host", &hosts),
        ("port", &ports),
        ("dbname", database),
    ];
    // A list without any port leaves it to the environment.
    pairs.retain(|(_, value)| !value.trim_matches(',').is_empty());
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        pairs.push(pair.split_once('=').ok_or("each parameter after ? must look like KEY=VALUE")?);
    }
    Ok(pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

fn host_and_port(place: &str) -> (&str, &str) {
    match place.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((ip, port)) => (ip, port.trim_start_matches(':')),
        None => place.split_once(':').unwrap_or((place, "")),
    }
}

fn decode(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| "it is not UTF-8 once its % escapes are decoded".to_owned())
}

/// The password for this host, port, database and user in the text of a `.pgpass`.
pub(super) fn password_in(text: &str, wanted: [&str; 4]) -> Option<String> {
    text.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let (mut fields, mut chars) = (vec![String::new()], line.chars());
        while let Some(next) = chars.next() {
            match next {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.extend(chars.next()),
                next => fields.last_mut()?.push(next),
            }
        }
        let fits = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
        fields.into_iter().nth(4).filter(|_| fits)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_of_a_password_file_that_fits_counts() {
        let text = "#db:*:*:*:comment\r\ndb:1:*:ana:a\\:b\\\\\r\ndb:*:fleet\n*:*:*:*:last\n";
        assert_eq!(password_in(text, ["db", "1", "fleet", "ana"]).unwrap(), "a:b\\");
        assert_eq!(password_in(text, ["db", "2", "fleet", "ana"]).unwrap(), "last");
        assert_eq!(password_in("db:*:*:bo:x", ["db", "1", "fleet", "ana"]), None);
    }
}
