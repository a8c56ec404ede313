//! Completes and checks the addresses that operators type, and finds the supervisor if they name none.

use std::path::Path;

use wardkeep_proto::{supervisors::Supervisors, tls::encrypts};
use wardkeep_tls::{authority::AuthorityFile, joined_supervisor};

use crate::operator::{exit::Failure, options::DEFAULT_SUPERVISOR};

/// The supervisor that this machine has joined, or else the one on this machine.
pub(crate) fn default_supervisor(tls_dir: &Path) -> String {
    let local = || {
        let authority = AuthorityFile::of(tls_dir).read().ok()?;
        Some(format!("http://127.0.0.1:{}", authority.address().rsplit_once(':')?.1))
    };
    joined_supervisor(tls_dir).or_else(local).unwrap_or_else(|| DEFAULT_SUPERVISOR.to_owned())
}

/// Completes and checks the addresses of supervisors, which are separated by commas.
///
/// # Errors
/// Fails if one is not an [`address`], or has another scheme than the first.
pub fn addresses(text: &str, has_certificate: bool) -> Result<String, Failure> {
    let first = address(text.split(',').next().unwrap_or_default().trim(), has_certificate)?;
    let all = text.split_once(',').map_or(first.clone(), |(_, others)| format!("{first},{others}"));
    let parsed = Supervisors::parse(&all).map_err(|bad| Failure::usage(bad.to_string()))?;
    let checked = parsed.all().iter().map(|uri| address(&uri.to_string(), has_certificate));
    Ok(checked.collect::<Result<Vec<_>, _>>()?.join(","))
}

/// Completes and checks an address: `host:port` means `http://host:port`, or `https://` if it is another machine and
/// the user has a certificate.
///
/// # Errors
/// Fails if it is not an address, or has a path.
pub(crate) fn address(text: &str, has_certificate: bool) -> Result<String, Failure> {
    let bad = |why: &str| Failure::usage(format!("{text:?} is not an address ({why}): use http://HOST:PORT"));
    let is_remote = || format!("http://{text}").parse().is_ok_and(|uri| encrypts(&uri).is_err());
    let scheme = if text.contains("://") {
        ""
    } else if has_certificate && is_remote() {
        "https://"
    } else {
        "http://"
    };
    let full = format!("{scheme}{text}");
    let uri: http::Uri = full.parse().map_err(|e: http::uri::InvalidUri| bad(&e.to_string()))?;
    match uri.scheme_str() {
        Some("http" | "https") => {}
        _ => return Err(bad("unknown scheme")),
    }
    if uri.host().is_none_or(str::is_empty) {
        return Err(bad("no host"));
    }
    let host_and_port = uri.authority().map(|a| a.as_str());
    if uri.port_u16().is_none() && host_and_port != uri.host() {
        return Err(bad("the port is not a number up to 65535"));
    }
    if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
        return Err(bad("no path can follow the port"));
    }
    Ok(full.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::exit::Exit;

    #[test]
    fn addresses_are_completed_and_checked() {
        assert_eq!(address("127.0.0.1:7400", true).unwrap(), "http://127.0.0.1:7400");
        assert_eq!([false, true].map(|has| address("h:1", has).unwrap()), ["http://h:1", "https://h:1"]);
        assert_eq!(address("http://h:1/", true).unwrap(), "http://h:1");
        assert_eq!(addresses("a:1, b:2", true).unwrap(), "https://a:1,https://b:2");
        assert!(addresses("a:1,b:99999999", false).is_err());
        for bad in ["", "ftp://h", "http://", "http://h:1/path", "a b", "http://h:99999999"] {
            assert_eq!(address(bad, false).unwrap_err().exit, Exit::Usage, "{bad}");
        }
    }
}
