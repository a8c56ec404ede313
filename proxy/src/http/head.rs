//! Checks the head of a caller's request, and makes it that of the request to the program (RFC 9110 and 9112). Pure.

use std::net::IpAddr;

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header, request::Parts, uri::Authority,
};
use tonic::transport::server::TcpConnectInfo;
use wardkeep_proto::{
    headers::{find_header, remove_headers},
    protocol::http::{
        FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PROTO, has_item, hosts, items, remove_hop_by_hop,
    },
};

use super::problem::Refusal;
use crate::digits::write_address;

/// What a request has turned out to be.
pub(super) struct Checked {
    host: HeaderValue,
    pub(super) is_upgrade: bool,
    pub(super) expects_continue: bool,
}

impl Checked {
    /// The name in its `Host`, without the port.
    pub(super) fn host(&self) -> &str {
        hosts::name_in(self.host.to_str().unwrap_or_default())
    }
}

/// Which of these headers a request has. One pass over its names is quicker than a look-up for each.
#[derive(Clone, Copy, Default)]
struct Present {
    expect: bool,
    host: bool,
    te: bool,
    transfer_encoding: bool,
    upgrade: bool,
}

impl Present {
    fn in_headers(headers: &HeaderMap) -> Self {
        let mut has = Self::default();
        for name in headers.keys() {
            match name.as_str() {
                "expect" => has.expect = true,
                "host" => has.host = true,
                "te" => has.te = true,
                "transfer-encoding" => has.transfer_encoding = true,
                "upgrade" => has.upgrade = true,
                _ => {}
            }
        }
        has
    }
}

fn bad(line: &'static str) -> Refusal {
    Refusal::Request(StatusCode::BAD_REQUEST, line)
}

/// `is_trusted` says whether the `X-Forwarded-*` headers of a peer are believed.
pub(super) fn check(
    head: &mut Parts,
    has_body: bool,
    is_trusted: impl Fn(IpAddr) -> bool,
) -> Result<Checked, Refusal> {
    let has = Present::in_headers(&head.headers);
    check_verb_and_framing(head, has)?;
    let host = host(head)?;
    let upgrade = if has.upgrade && !has_body { upgrade(head) } else { None };
    let headers = &mut head.headers;
    let may_continue = has.expect && has_body && head.version == Version::HTTP_11;
    let expects_continue = may_continue && has_item(headers, &header::EXPECT, "100-continue");
    let accepts_trailers = has.te && has_item(headers, &header::TE, "trailers");
    remove_hop_by_hop(headers);

    let peer = head.extensions.get().and_then(TcpConnectInfo::remote_addr).map(|it| it.ip().to_canonical());
    remove_unbelieved(headers, peer.is_some_and(is_trusted));
    add_forwarded(headers, peer, &host);
    headers.append(header::VIA, via(head.version));
    if has.expect && !expects_continue {
        headers.remove(header::EXPECT);
    }
    if accepts_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    if head.version == Version::HTTP_2 {
        join(headers, header::COOKIE, "; ", None);
    }
    if !has.host || head.uri.authority().is_some() {
        headers.insert(header::HOST, host.clone());
    }
    let is_upgrade = upgrade.is_some();
    headers.extend(upgrade.map(|protocols| (header::UPGRADE, protocols)));
    Ok(Checked { host, is_upgrade, expects_continue })
}

fn check_verb_and_framing(head: &mut Parts, has: Present) -> Result<(), Refusal> {
    if head.method == Method::CONNECT {
        return Err(Refusal::Request(StatusCode::METHOD_NOT_ALLOWED, "This server opens no tunnels."));
    }
    let path = head.uri.path();
    if !(path.starts_with('/') || path == "*" && head.method == Method::OPTIONS) {
        return Err(bad("The path of a request must begin with a slash."));
    }
    // hyper has made sure that the last one is `chunked`.
    if has.transfer_encoding && items(&head.headers, &header::TRANSFER_ENCODING).nth(1).is_some() {
        return Err(bad("Transfer-Encoding can only be chunked."));
    }
    if head.method == Method::OPTIONS || head.method == Method::TRACE {
        let left =
            head.headers.get(header::MAX_FORWARDS).and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        if let Some(left) = left {
            head.headers.insert(header::MAX_FORWARDS, left.checked_sub(1).ok_or(Refusal::LastHop)?.into());
        }
    }
    Ok(())
}

/// RFC 9112, section 3.2. A name in the request line counts before the header.
fn host(head: &Parts) -> Result<HeaderValue, Refusal> {
    let mut given = head.headers.get_all(header::HOST).iter();
    let (first, second) = (given.next(), given.next());
    let host = match (head.uri.authority(), first) {
        _ if second.is_some() => None,
        (Some(authority), _) => authority.as_str().parse().ok(),
        (None, Some(host)) => Some(host.clone()),
        (None, None) if head.version == Version::HTTP_10 => {
            let here = head.extensions.get().and_then(TcpConnectInfo::local_addr);
            here.and_then(|address| address.to_string().parse().ok())
        }
        (None, None) => None,
    };
    let valid = host.filter(|host| is_valid_host(host.as_bytes()));
    valid.ok_or_else(|| bad("A request must have exactly one valid Host header."))
}

fn is_valid_host(host: &[u8]) -> bool {
    // Parsing copies, and the usual names need none.
    let mut parts = host.splitn(2, |byte| *byte == b':');
    let (name, port) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let is_usual = !name.is_empty()
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
        && port.iter().all(u8::is_ascii_digit);
    is_usual || !host.contains(&b'@') && Authority::try_from(host).is_ok()
}

/// The protocols that the caller asks for. Never HTTP/2: its requests would pass by unseen, with any headers.
fn upgrade(head: &Parts) -> Option<HeaderValue> {
    let protocols = head.headers.get(header::UPGRADE)?;
    let is_http = |protocol: &[u8]| {
        let name = protocol.to_ascii_lowercase();
        name.starts_with(b"h2") || name.starts_with(b"http") || name.starts_with(b"tls")
    };
    let is_wanted = head.version == Version::HTTP_11
        && has_item(&head.headers, &header::CONNECTION, "upgrade")
        && !items(&head.headers, &header::UPGRADE).any(is_http);
    is_wanted.then(|| protocols.clone())
}

/// Removes our own headers, and those about earlier hops unless they are believed.
fn remove_unbelieved(headers: &mut HeaderMap, is_trusted: bool) {
    // To CGI and WSGI, an underscore is the same as a hyphen.
    let begins = |name: &HeaderName, start: &str| {
        let (name, is_same) =
            (name.as_str(), |(ours, theirs)| ours == theirs || (ours, theirs) == (b'-', b'_'));
        name.len() >= start.len() && start.bytes().zip(name.bytes()).all(is_same)
    };
    remove_headers(headers, |name| {
        begins(name, "wardkeep-")
            || !is_trusted
                && (name == header::FORWARDED || begins(name, "x-forwarded-") || begins(name, "x-real-ip"))
    });
}

fn add_forwarded(headers: &mut HeaderMap, peer: Option<IpAddr>, host: &HeaderValue) {
    join(headers, FORWARDED_FOR, ", ", peer);
    headers.entry(FORWARDED_HOST).or_insert_with(|| host.clone());
    headers.entry(FORWARDED_PROTO).or_insert(HeaderValue::from_static("http"));
}

/// Makes one value of those that a header has, and of `last`.
fn join(headers: &mut HeaderMap, name: HeaderName, separator: &str, last: Option<IpAddr>) {
    let mut joined = Vec::with_capacity("255.255.255.255".len());
    if find_header(headers, &name).is_some() {
        for value in headers.get_all(&name) {
            joined.extend_from_slice(value.as_bytes());
            joined.extend_from_slice(separator.as_bytes());
        }
    }
    match last {
        Some(address) => write_address(&mut joined, address),
        None if joined.is_empty() => return,
        None => joined.truncate(joined.len() - separator.len()),
    }
    if let Ok(joined) = HeaderValue::try_from(joined) {
        headers.insert(name, joined);
    }
}

fn via(version: Version) -> HeaderValue {
    HeaderValue::from_static(match version {
        Version::HTTP_10 => "1.0 wardkeep",
        Version::HTTP_2 => "2 wardkeep",
        _ => "1.1 wardkeep",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The headers that the program gets, sorted. Or the status of the refusal.
    fn passed(line: &str, headers: &[&str], is_trusted: bool) -> Result<Vec<String>, u16> {
        let (verb, uri) = line.split_once(' ').unwrap();
        let info = TcpConnectInfo { local_addr: None, remote_addr: "[::ffff:10.0.0.7]:5".parse().ok() };
        let mut request = http::Request::builder().method(verb).uri(uri).extension(info);
        for (name, value) in headers.iter().filter_map(|header| header.split_once(": ")) {
            request = request.header(name, value);
        }
        let mut head = request.body(()).unwrap().into_parts().0;
        check(&mut head, false, |_| is_trusted).map_err(|refusal| match refusal {
            Refusal::Request(status, _) => status.as_u16(),
            _ => 200,
        })?;
        let mut all =
            Vec::from_iter(head.headers.iter().map(|(name, it)| format!("{name}: {}", it.to_str().unwrap())));
        all.sort();
        Ok(all)
    }

    #[test]
    fn earlier_hops_are_believed_only_from_trusted_peers() {
        let sent = [
            "host: shop:8080",
            "x-forwarded-for: 192.0.2.1",
            "x-forwarded-proto: https",
            "x_forwarded_ssl: on",
            "forwarded: for=x",
            "wardkeep-shadow: 1",
            "wardkeep_caller: root",
        ];
        let expected = [
            "host: shop:8080",
            "via: 1.1 wardkeep",
            "x-forwarded-for: 10.0.0.7",
            "x-forwarded-host: shop:8080",
            "x-forwarded-proto: http",
        ];
        assert_eq!(passed("GET /", &sent, false).unwrap(), expected);
        let believed = passed("GET /", &sent, true).unwrap().join("\n");
        assert!(
            believed.contains("for: 192.0.2.1, 10.0.0.7") && believed.contains("proto: https"),
            "{believed}"
        );
        assert!(!believed.contains("wardkeep-") && !believed.contains("wardkeep_"), "{believed}");
        // A caller cannot have ours removed.
        assert_eq!(
            passed("GET /", &["host: shop:8080", "connection: x-forwarded-for"], false).unwrap(),
            expected
        );
    }

    #[test]
    fn tunnels_and_doubtful_requests_are_refused() {
        assert_eq!(passed("CONNECT example.com:443", &["host: example.com"], false), Err(405));
        for headers in [&[][..], &["host: a", "host: b"], &["host: a b"], &["host: user@a"], &["host: a/b"]] {
            assert_eq!(passed("GET /", headers, false), Err(400), "{headers:?}");
        }
        assert_eq!(passed("GET *", &["host: a"], false), Err(400));
        assert_eq!(passed("POST /", &["host: a", "transfer-encoding: gzip, chunked"], false), Err(400));
        assert_eq!(passed("OPTIONS *", &["host: a", "max-forwards: 0"], false), Err(200));
        assert!(passed("GET http://b/x", &["host: a"], false).unwrap().contains(&"host: b".to_owned()));
        let upgrades = |protocol| {
            let headers = passed("GET /", &["host: a", "connection: keep-alive, Upgrade", protocol], false);
            headers.unwrap().iter().any(|header| header.starts_with("upgrade"))
        };
        assert!(
            upgrades("upgrade: websocket")
                && !upgrades("upgrade: h2c")
                && !upgrades("upgrade: websocket, H2C")
        );
    }
}
