//! What is different about HTTP requests in a trial.

use std::collections::BTreeMap;

use http::{HeaderName, HeaderValue, header};
use wardkeep_proto::{
    protocol::http::{items, message::HttpRequest},
    v1::DifferenceKind as Kind,
};

pub(super) use self::content::{changed_lines, differences, excerpt, links};
use super::observe::Ending;

fn conditions(visit: &HttpRequest) -> impl Iterator<Item = &HeaderName> {
    visit.headers.keys().filter(|name| name.as_str().starts_with("if-"))
}

/// Whether a request has conditions, so that its reply cannot be compared with that of the [`shadowed`] one.
pub(super) fn is_conditional(visit: &HttpRequest) -> bool {
    conditions(visit).next().is_some()
}

/// A request as it is shadowed.
pub(super) fn shadowed(visit: &HttpRequest) -> HttpRequest {
    let mut headers = visit.headers.clone();
    // The files of another release have other tags and times.
    for name in conditions(visit) {
        headers.remove(name);
    }
    // We can read no other compression that browsers ask for.
    let accepts_gzip = items(&headers, &header::ACCEPT_ENCODING).any(|item| item.starts_with(b"gzip"));
    headers.remove(header::ACCEPT_ENCODING);
    if accepts_gzip {
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    }
    HttpRequest { headers, ..visit.clone() }
}

/// A header of the application's reply.
pub(super) fn header(reply: &Ending, name: HeaderName) -> Option<String> {
    Some(String::from_utf8_lossy(reply.http.as_ref()?.headers.get(name)?.as_bytes()).into_owned())
}

pub(super) fn is_html(reply: &Ending) -> bool {
    header(reply, header::CONTENT_TYPE).is_some_and(|it| it.contains("html"))
}

/// Whether this reply to a request for an asset is of no use. Single-page applications answer each unknown path with their page.
pub(super) fn lacks_asset(reply: &Ending) -> bool {
    if reply.is_http_success() {
        return is_html(reply) && excerpt(reply, "").is_some_and(|it| it.trim_start().starts_with('<'));
    }
    !reply.http_status().is_some_and(|it| it.is_redirection())
}

pub(super) fn is_readable(reply: &Ending) -> bool {
    differences(reply, reply).is_some()
}

/// Each function returns `None` if a reply cannot be read.
#[cfg(feature = "compare-http")]
mod content {
    use wardkeep_proto::protocol::http::{assets::Links, compare::Reply};

    use super::{Differences, Ending, HttpRequest};

    fn read(reply: &Ending) -> Option<Reply> {
        Reply::read(reply.http.as_ref()?, reply.body.clone()?)
    }

    pub(in crate::trial) fn differences(one: &Ending, other: &Ending) -> Option<Differences> {
        Some(read(one)?.differences(&read(other)?))
    }

    pub(in crate::trial) fn changed_lines(one: &Ending, other: &Ending) -> Option<usize> {
        Some(read(one)?.changed_lines(&read(other)?))
    }

    pub(in crate::trial) fn excerpt(reply: &Ending, name: &str) -> Option<String> {
        Some(read(reply)?.excerpt(name))
    }

    pub(in crate::trial) fn links(reply: &Ending, request: &HttpRequest) -> Option<Links> {
        read(reply)?.links(request)
    }
}

/// Without this feature, none can.
#[cfg(not(feature = "compare-http"))]
mod content {
    use wardkeep_proto::protocol::http::assets::Links;

    use super::{Differences, Ending, HttpRequest};

    pub(in crate::trial) fn differences(_: &Ending, _: &Ending) -> Option<Differences> {
        None
    }

    pub(in crate::trial) fn changed_lines(_: &Ending, _: &Ending) -> Option<usize> {
        None
    }

    pub(in crate::trial) fn excerpt(_: &Ending, _: &str) -> Option<String> {
        None
    }

    pub(in crate::trial) fn links(_: &Ending, _: &HttpRequest) -> Option<Links> {
        None
    }
}

/// What differs, by name.
pub(super) type Differences = BTreeMap<String, Kind>;
