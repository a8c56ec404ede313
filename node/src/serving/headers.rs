//! The headers that pass between callers and a program.

use http::{
    HeaderMap, Method,
    header::{CONTENT_TYPE, TE},
    request::Parts,
};
use tonic::metadata::{KeyAndValueRef, MetadataMap};
use wardkeep_proto::{
    context::parse_timeout,
    error::{Code, read_headers},
    framing::encoding,
    headers::{self, GRPC_DETAILS, GRPC_MESSAGE, GRPC_STATUS, GRPC_TIMEOUT, find_header, remove_header},
    trace,
};

use crate::ward::WardContext;

/// Servers may refuse larger headers, as HTTP/2 counts them.
const USUAL_LIMIT: usize = 8 << 10;

/// Tells the program who calls, and removes what was meant for the node.
pub(crate) fn prepare(sent: &mut HeaderMap, context: &WardContext) {
    for name in [
        headers::CALL_ID,
        headers::DETACHED,
        headers::TIED,
        headers::HEDGE,
        headers::ALLOWANCE,
        headers::RECORDED,
        headers::AFFINITY,
        headers::SESSION,
    ] {
        remove_header(sent, &name);
    }
    name_caller(sent, context);
    trace::inject(&tracing::Span::current(), sent);
    // All callers share a connection and its table of headers. If grpcio finds a bad value in that table, it fails each
    // later call with a header of the same name. Sensitive values stay out of the table.
    for (name, value) in sent {
        value.set_sensitive(
            !(name == TE && value == "trailers" || name == CONTENT_TYPE && value == "application/grpc"),
        );
    }
}

pub(super) fn name_caller(sent: &mut HeaderMap, context: &WardContext) {
    remove_header(sent, &headers::CALLER);
    if let Some(caller) = context.caller().and_then(|caller| caller.to_string().parse().ok()) {
        sent.insert(headers::CALLER, caller);
    }
}

/// The code and the message with which a reply ends. Of the message, only the spaces are decoded.
pub(crate) fn status_of(end: &HeaderMap) -> Option<(Code, String)> {
    let code = tonic::Code::from_bytes(find_header(end, &GRPC_STATUS)?.as_bytes());
    let message = find_header(end, &GRPC_MESSAGE).map(|text| String::from_utf8_lossy(text.as_bytes()));
    Some((code.into(), message.unwrap_or_default().replace("%20", " ")))
}

/// Whether a good server may reset a request, or answer it without gRPC, for its headers alone.
pub(super) fn are_refusable(request: &Parts) -> bool {
    let size = request.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32);
    size.sum::<usize>() > USUAL_LIMIT || are_odd(request)
}

/// Whether it may also answer with any status. If such a call fails, the program is not to blame.
pub(super) fn are_odd(request: &Parts) -> bool {
    let all = &request.headers;
    let text = |name| find_header(all, &name).map(|value| value.to_str().unwrap_or_default());
    let is_name =
        |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    let is_bad = |entry| match entry {
        KeyAndValueRef::Ascii(name, value) => !is_name(name.as_str()) || value.to_str().is_err(),
        KeyAndValueRef::Binary(name, value) => !is_name(name.as_str()) || value.to_bytes().is_err(),
    };
    request.method != Method::POST
        || text(TE).is_none()
        || text(CONTENT_TYPE).is_none_or(|kind| !kind.starts_with("application/grpc"))
        || text(GRPC_TIMEOUT).is_some_and(|timeout| parse_timeout(timeout).is_none())
        || encoding(all).is_some_and(|name| name != "gzip" && name != "deflate")
        || MetadataMap::from_headers(all.clone()).iter().any(is_bad)
}

/// Removes details that cannot be read, or that belong to another status. The code and the message then reach the caller.
pub(super) fn remove_odd_details(end: &mut HeaderMap) {
    if find_header(end, &GRPC_DETAILS).is_some()
        && read_headers(&mut end.clone())
            .is_some_and(|(error, _)| error.reason() == "BAD_DETAILS" && error.as_proto().node.is_empty())
    {
        end.remove(GRPC_DETAILS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deflate_or_a_large_token_does_not_excuse_a_failure() {
        let judged = |name: &str, value: &str| {
            let request =
                http::Request::post("/a.B/C").header(TE, "trailers").header(CONTENT_TYPE, "application/grpc");
            let head = request.header(name, value).body(()).unwrap().into_parts().0;
            (are_odd(&head), are_refusable(&head))
        };
        assert_eq!(judged("grpc-encoding", "deflate"), (false, false));
        assert_eq!(judged("authorization", &"x".repeat(USUAL_LIMIT)), (false, true));
        assert_eq!(judged("grpc-encoding", "snappy"), (true, true));
    }
}
