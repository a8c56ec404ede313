//! Removes from replies what untrusted callers must not see.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, Response, header};
use http_body_util::BodyExt as _;
use tonic::{Status, body::Body};
use wardkeep_proto::{
    Error,
    error::{ERROR_ID_KEY, read_headers},
    headers,
};

/// The headers and trailers that every failed reply keeps. The redacted error is added to them.
const ALLOWED: [HeaderName; 5] = [
    header::CONTENT_TYPE,
    headers::GRPC_STATUS,
    headers::GRPC_ENCODING,
    headers::RETRY_PUSHBACK,
    headers::LOST,
];

/// Removed from every reply to an untrusted caller: they tell how busy the ward is.
const INTERNAL: [HeaderName; 3] = [headers::LOAD, headers::FATE, headers::RUNS];

/// Redacts a reply to an untrusted caller.
pub fn hide_details(response: Response<Body>, node: Arc<str>) -> Response<Body> {
    redact(response, Some(node), false)
}

/// Like [`hide_details`], but the metadata that a handler on this node has added to its error stays.
pub fn hide_details_but_metadata(response: Response<Body>, node: Arc<str>) -> Response<Body> {
    redact(response, Some(node), true)
}

/// Like [`hide_details_but_metadata`], for a proxy: what a handler on any node has said on purpose stays.
pub fn hide_details_of_nodes(response: Response<Body>) -> Response<Body> {
    redact(response, None, true)
}

/// The status for a caller of `node`, or else of the node at which the error has occurred.
fn untrusted(error: &Error, node: Option<&str>) -> Status {
    error.to_untrusted_status(node.unwrap_or(&error.as_proto().node))
}

fn redact(response: Response<Body>, node: Option<Arc<str>>, keeps_metadata: bool) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    hide_failure(&mut head.headers, node.as_deref(), keeps_metadata);
    // Successful replies must not name the node or the ward either.
    head.headers.remove(headers::SERVED_BY);
    let node_of_error = node.clone();
    let body = body
        .map_frame(move |mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                hide_failure(trailers, node.as_deref(), keeps_metadata);
            }
            frame
        })
        .map_err(move |status: Status| untrusted(&Error::from_status(&status), node_of_error.as_deref()));
    Response::from_parts(head, Body::new(body))
}

/// Removes internal headers. If the headers (or trailers) report a failure, replaces the error by its
/// redacted form.
fn hide_failure(headers: &mut HeaderMap, node: Option<&str>, keeps_metadata: bool) {
    INTERNAL.iter().for_each(|key| _ = headers::remove_header(headers, key));
    let Some((mut error, _)) = read_headers(headers) else { return };
    // A proxy passes on details that cannot be read. It has recorded that error already.
    if let Some(id) = headers.get(ERROR_ID_KEY).and_then(|id| id.to_str().ok()).filter(|id| *id != error.id())
    {
        error = error.with_borrowed_id(id);
    }
    let keeps_metadata = keeps_metadata
        && node.is_none_or(|node| error.as_proto().node == node)
        && error.as_proto().said_by.is_empty();
    let is_metadata = |key: &str| !key.starts_with("grpc-") && !key.starts_with("wardkeep-");
    let stays = |key: &HeaderName| ALLOWED.contains(key) || (keeps_metadata && is_metadata(key.as_str()));
    headers::remove_headers(headers, |key| !stays(key));
    // Our own header values are always valid.
    let _ = untrusted(&error, node).add_header(headers);
}
