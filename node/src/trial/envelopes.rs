//! What is different about HTTP requests in the shadow.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::{HeaderValue, header};
use wardkeep_proto::protocol::http::{
    envelope::{Part, read_fields, write_fields},
    is_excepted, items,
};

use super::observe::Ending;

/// A request as it is shadowed.
pub(super) struct Shadowed {
    pub(super) envelope: Bytes,
    /// The real request had conditions, so its reply cannot be compared with that of this one.
    pub(super) was_conditional: bool,
}

/// `None` if a pattern in `once` excepts the request.
pub(super) fn shadowed(envelope: &[u8], once: &[String]) -> Option<Shadowed> {
    let mut request = Part::first_of(envelope).filter(|it| it.is_last && !is_excepted(once, it.path()))?;
    let mut headers = read_fields(&request.headers).ok()?;
    // The files of another release have other tags and times.
    let conditions = Vec::from_iter(headers.keys().filter(|name| name.as_str().starts_with("if-")).cloned());
    for name in &conditions {
        headers.remove(name);
    }
    // We can read no other compression that browsers ask for.
    let accepts_gzip = items(&headers, &header::ACCEPT_ENCODING).any(|item| item.starts_with(b"gzip"));
    headers.remove(header::ACCEPT_ENCODING);
    if accepts_gzip {
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    }
    request.headers = write_fields(&headers);
    Some(Shadowed { envelope: request.framed(), was_conditional: !conditions.is_empty() })
}

/// The names of what differs. `None` if one of the replies cannot be read.
#[cfg(feature = "compare-http")]
pub(super) fn differences(one: &Ending, other: &Ending) -> Option<BTreeSet<String>> {
    use wardkeep_proto::protocol::http::compare::Reply;
    Some(Reply::read(one.body.as_ref()?)?.differences(&Reply::read(other.body.as_ref()?)?))
}

#[cfg(not(feature = "compare-http"))]
pub(super) fn differences(_: &Ending, _: &Ending) -> Option<BTreeSet<String>> {
    None
}

pub(super) fn is_readable(reply: &Ending) -> bool {
    differences(reply, reply).is_some()
}
