//! HTTP services: which requests are safe, what a status means, and which headers belong to one connection.
//!
//! The service of an HTTP ward is `http+WARD`, and the path of a call is `/http+WARD/GET/users/{id}`. No gRPC service has
//! a `+` in its name.

pub mod assets;
#[cfg(feature = "compare-http")]
pub mod compare;
pub mod envelope;
pub mod hosts;
pub mod message;
pub mod routes;
pub mod visit;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_decode_str;
use tonic::Status;

use self::message::HttpReply;
use crate::{
    Error,
    error::{Code, OUTCOME_UNKNOWN},
    headers::{RETRY_PUSHBACK, ROUTE},
    patterns::{MOST_PATTERNS, fits},
};

const SERVICE_PREFIX: &str = "http+";

/// The name of all requests whose routes have none of their own.
pub const OTHER_ROUTES: &str = "other routes";

const MAX_PATTERN_BYTES: usize = 512;

/// The addresses of the caller and of the proxies before ours.
pub const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The `Host` that the caller has sent.
pub const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// The scheme that the caller has used.
pub const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// The service that an HTTP ward offers.
pub fn service(ward: &str) -> String {
    format!("{SERVICE_PREFIX}{ward}")
}

/// The ward of an HTTP service. `None` for a gRPC service.
pub fn ward_of(service: &str) -> Option<&str> {
    service.strip_prefix(SERVICE_PREFIX)
}

/// Whether this is the path of a call that carries an HTTP request.
#[inline]
pub fn is_http(path: &str) -> bool {
    path.starts_with("/http+")
}

/// Whether this is the path of the requests whose routes have no name.
pub fn is_unnamed(path: &str) -> bool {
    is_http(path) && service_and_route(path).1.is_empty()
}

pub(super) fn service_of(path: &str) -> &str {
    service_and_route(path).0
}

/// Each request asks for these several times, and `str::split` takes longer to set up than this takes to run.
fn service_and_route(path: &str) -> (&str, &str) {
    let path = path.strip_prefix('/').unwrap_or(path);
    match memchr::memchr(b'/', path.as_bytes()) {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (path, ""),
    }
}

pub(super) fn route_of(path: &str) -> String {
    named_route(path).map_or_else(|| OTHER_ROUTES.to_owned(), routes::display)
}

/// The route in the path of a call, as [`routes::fold`] writes it.
pub fn named_route(path: &str) -> Option<&str> {
    Some(service_and_route(path).1).filter(|route| !route.is_empty())
}

/// Whether a request may be hedged, repeated and shadowed, unless its path is [excepted](is_excepted) or its address
/// [holds a token](visit::holds_token).
pub fn is_safe(method: &Method, has_body: bool, is_upgrade: bool) -> bool {
    [Method::GET, Method::HEAD, Method::OPTIONS].contains(method) && !has_body && !is_upgrade
}

/// Whether one of the patterns in `once` matches a path, however that is spelled. `/login/*` also matches `/login`.
pub fn is_excepted(once: &[String], path: &str) -> bool {
    if once.is_empty() {
        return false;
    }
    let plain = plain_spelling(path);
    once.iter().any(|pattern| {
        let pattern_plain = plain_spelling(pattern);
        matches_path(pattern, path) || matches_path(&pattern_plain, &plain)
    })
}

/// Whether one of the patterns in `safe` matches a path. `/items/*` also matches `/items`.
///
/// It has to match both as it is spelled and as a router may read it, so that `/items/../login` is not taken for an item.
pub fn is_declared_safe(safe: &[String], path: &str) -> bool {
    safe.iter().any(|pattern| {
        matches_path(pattern, path)
            && (pattern == "/*" || matches_path(&plain_spelling(pattern), &plain_spelling(path)))
    })
}

/// Whether any spelling of a path leads into the folder in which `wardkeep up` keeps its data.
pub fn leads_into_our_data(path: &str) -> bool {
    // Nearly all paths lack both.
    if !path.contains(['.', '%']) {
        return false;
    }
    // Some servers decode twice.
    let once = percent_decode_str(path).decode_utf8_lossy();
    let twice = percent_decode_str(&once).decode_utf8_lossy();
    twice.split(['/', '\\', ';']).any(|part| part.eq_ignore_ascii_case(".wardkeep"))
}

fn matches_path(pattern: &str, path: &str) -> bool {
    fits(pattern, path) || pattern.strip_suffix("/*") == Some(path)
}

/// A path or a pattern without what some routers ignore: letter case, percent-encoding, doubled and final slashes, `.` and `..`,
/// and parameters after a `;`.
fn plain_spelling(path: &str) -> String {
    let decoded = percent_decode_str(path).decode_utf8_lossy().to_lowercase();
    let mut segments = Vec::new();
    for segment in decoded.split(['/', '\\']) {
        match segment.split(';').next().unwrap_or_default() {
            "" | "." => {}
            ".." => _ = segments.pop(),
            name => segments.push(name),
        }
    }
    let root = if path.starts_with('/') && !segments.is_empty() { "/" } else { "" };
    format!("{root}{}", segments.join("/"))
}

/// Checks the patterns of `once` or `safe`.
///
/// # Errors
/// Says in one line what is wrong.
pub fn check_paths(patterns: &[String]) -> Result<(), String> {
    if patterns.len() > MOST_PATTERNS {
        return Err(format!("there are more than {MOST_PATTERNS} patterns; let `*` stand for several paths"));
    }
    let is_valid = |pattern: &&String| {
        pattern.starts_with(['/', '*'])
            && pattern.len() <= MAX_PATTERN_BYTES
            && !pattern.contains(|c: char| c.is_control() || c.is_whitespace() || "?#{}".contains(c))
    };
    match patterns.iter().find(|pattern| !is_valid(pattern)) {
        Some(wrong) => {
            Err(format!("{wrong:.80?} is not a path such as \"/login/*\", without a verb or a query"))
        }
        None => Ok(()),
    }
}

/// If a reply is no answer, says so in the headers of its `call`. `route` returns its route.
///
/// 5xx is the server's failure. 429, and 503 with `Retry-After`, are refusals. All else is an answer.
pub fn write_failure(call: &mut HeaderMap, reply: &HttpReply, route: impl FnOnce() -> String) {
    let status = reply.status;
    let code = match status.as_u16() {
        429 => {
            // It is about the caller. Another copy with a limit of its own must not undo that.
            call.insert(RETRY_PUSHBACK, HeaderValue::from_static("-1"));
            Code::ResourceExhausted
        }
        503 if reply.headers.contains_key(header::RETRY_AFTER) => Code::ResourceExhausted,
        // Not UNAVAILABLE, after which a client asks the same copy again.
        500.. => Code::Unknown,
        _ => return,
    };
    let route = route();
    call.extend(route.parse().ok().map(|route| (ROUTE, route)));
    // The message is percent-encoded, so its header is always valid.
    let _ = Status::new(code.into(), format!("{} was answered with {status}", routes::display(&route)))
        .add_header(call);
}

/// The gRPC code that stands for a 4xx reply. `None` for other statuses.
pub fn client_error(status: StatusCode) -> Option<Code> {
    match status {
        StatusCode::NOT_FOUND => Some(Code::NotFound),
        status if status.is_client_error() => Some(Code::FailedPrecondition),
        _ => None,
    }
}

/// The status with which a caller gets an error of ours.
pub fn status_of(error: &Error) -> StatusCode {
    match (error.code(), error.reason()) {
        (Code::DeadlineExceeded, _) => StatusCode::GATEWAY_TIMEOUT,
        (_, OUTCOME_UNKNOWN | "NO_ANSWER") => StatusCode::BAD_GATEWAY,
        (_, "TENANT_OVER_LIMIT") => StatusCode::TOO_MANY_REQUESTS,
        (Code::InvalidArgument | Code::Cancelled, _) => StatusCode::BAD_REQUEST,
        (Code::PermissionDenied | Code::Unauthenticated, _) => StatusCode::FORBIDDEN,
        (Code::Unavailable | Code::ResourceExhausted | Code::Unimplemented | Code::FailedPrecondition, _) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        _ => StatusCode::BAD_GATEWAY,
    }
}

/// The items of a header that is a list, such as `Connection`.
pub fn items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let values = headers.get_all(name).into_iter();
    let items = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    items.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty())
}

/// Whether a header that is a list has this item.
pub fn has_item(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    items(headers, name).any(|item| item.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Removes the headers that are about one connection (RFC 9110, section 7.6.1).
pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let is_hop_by_hop = |name: &&HeaderName| {
        matches!(
            name.as_str(),
            "connection"
                | "keep-alive"
                | "proxy-authenticate"
                | "proxy-authorization"
                | "proxy-connection"
                | "te"
                | "transfer-encoding"
                | "upgrade"
        )
    };
    let mut removed = Vec::from_iter(headers.keys().filter(is_hop_by_hop).cloned());
    if removed.is_empty() {
        return;
    }
    // Most messages name only `keep-alive`, which is in the list already.
    let named = items(headers, &header::CONNECTION)
        .filter(|name| *name != b"keep-alive")
        .filter_map(|name| HeaderName::from_bytes(name).ok());
    // Without these two, the message would mean something else.
    removed.extend(named.filter(|name| name != header::HOST && name != header::CONTENT_LENGTH));
    // RFC 9112, section 6.3: the length does not count then.
    if removed.contains(&header::TRANSFER_ENCODING) && headers.contains_key(header::TRANSFER_ENCODING) {
        removed.push(header::CONTENT_LENGTH);
    }
    for name in removed {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_status_is_an_answer_a_refusal_or_a_failure() {
        let code = |status: u16, reply: &[_]| {
            let mut call = HeaderMap::new();
            let reply =
                HttpReply { status: status.try_into().unwrap(), headers: map(reply), ..Default::default() };
            write_failure(&mut call, &reply, || "GET/".to_owned());
            Status::from_header_map(&call).map_or(Code::Ok, |it| it.code().into())
        };
        assert_eq!([101, 200, 304, 404].map(|status| code(status, &[])), [Code::Ok; 4]);
        assert_eq!([500, 502, 503].map(|status| code(status, &[])), [Code::Unknown; 3]);
        assert_eq!([code(429, &[]), code(503, &[("retry-after", "1")])], [Code::ResourceExhausted; 2]);
    }

    #[test]
    fn once_matches_paths_however_they_are_spelled() {
        let once = ["/login/*".to_owned(), "*/bestätigen".to_owned()];
        assert_eq!(check_paths(&once), Ok(()));
        for path in ["/login/abc/def", "/login/", "/login", "/%6cogin/x", "/de/best%C3%A4tigen"] {
            assert!(is_excepted(&once, path), "{path}");
        }
        let confirm = ["/Confirm/".to_owned()];
        for path in [
            "/confirm",
            "//CONFIRM//",
            "/%43onfirm",
            "/a/../confirm/.",
            "/confirm;jsessionid=1",
            "/confirm%2F",
        ] {
            assert!(is_excepted(&confirm, path), "{path}");
        }
        assert!(is_excepted(&once, "//Login/a") && is_excepted(&once, "/de/BEST%C3%84TIGEN/"));
        assert!(!is_excepted(&confirm, "/confirm/x") && !is_excepted(&confirm, "/"));
        assert!(!is_excepted(&once, "/logins") && !is_excepted(&once, "/x/login/y"));
        for wrong in ["login", "GET /login", "/login?token=*", "/users/{id}", ""] {
            assert!(check_paths(&[wrong.to_owned()]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn headers_of_the_connection_go_and_repeated_ones_stay() {
        let stay = [("host", "a"), ("set-cookie", "a=1"), ("set-cookie", "b=2"), ("content-length", "3")];
        let go =
            [("connection", "X-Hop, host"), ("connection", "content-length"), ("x-hop", "1"), ("te", "gzip")];
        let mut headers = map(&[&go[..], &stay].concat());
        remove_hop_by_hop(&mut headers);
        assert_eq!(headers, map(&stay));
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        remove_hop_by_hop(&mut headers);
        assert_eq!(headers, map(&stay[..3]));
    }
}
