//! In what two answers to one request differ: status, fields, metadata and the details of an error.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderName, header::LOCATION};
use tonic::metadata::MetadataMap;
use wardkeep_proto::{
    error::Code,
    fields::{SHAPE, Types, is_other_shape},
    headers::GRPC_DETAILS,
    protocol::http::{is_http, visit::is_login},
    v1::{DifferenceKind as Kind, FieldTrial},
};
use wardkeep_server::deploys::{
    differences::{MAX_EXAMPLE_BYTES, STATUS},
    is_within,
};

use super::{
    http_messages::{self, Differences},
    observe::Ending,
};

/// The name of a difference in a reply that cannot be read by its parts.
const REPLY: &str = "@reply";

const METADATA: &str = "@metadata";
const DETAILS: &str = "@details";

/// Headers of the transport, by the beginning of their names.
const OF_TRANSPORT: [&str; 8] =
    ["grpc-", "wardkeep-", "content-", "accept-", "date", "trailer", "traceparent", "tracestate"];

/// A header with one of these words in its name says who has answered. Each release has another value there.
const OF_SENDER: [&str; 9] =
    ["version", "release", "build", "revision", "commit", "server", "host", "hostname", "instance"];

/// An example of a long text has so much of what comes before its first difference.
const CONTEXT_BYTES: usize = 1_024;

/// What a status means to a caller.
enum Access {
    Granted,
    Redirected,
    /// It has to log in, or may not do this.
    Denied,
    OtherError,
}

fn access(reply: &Ending) -> Access {
    match (reply.http_status().map(|it| it.as_u16()), reply.status.map(|it| it.code)) {
        (Some(401 | 403), _) | (None, Some(Code::Unauthenticated | Code::PermissionDenied)) => Access::Denied,
        (Some(300..=399), _) if http_messages::header(reply, LOCATION).is_some_and(|it| is_login(&it)) => {
            Access::Denied
        }
        (Some(300..=399), _) => Access::Redirected,
        (_, Some(Code::Ok)) => Access::Granted,
        _ => Access::OtherError,
    }
}

fn kind_of_status(old: &Ending, new: &Ending) -> Kind {
    let is_error = new.status.is_some_and(|it| it.code != Code::Ok);
    match (access(old), access(new)) {
        (Access::Granted | Access::Redirected, _) if is_error => Kind::Refused,
        (Access::Denied, Access::Granted) => Kind::Unprotected,
        _ => Kind::Statuses,
    }
}

/// HTTP's status, or gRPC's code.
fn status_number(reply: &Ending) -> u32 {
    let code = reply.status.map_or(0, |it| tonic::Code::from(it.code) as u32);
    reply.http_status().map_or(code, |it| it.as_u16().into())
}

/// The entry that counts a difference.
pub(super) fn field(name: &str, kind: Kind, old: &Ending, new: &Ending) -> FieldTrial {
    let [old_status, new_status] = if name == STATUS { [old, new].map(status_number) } else { [0; 2] };
    FieldTrial { name: name.to_owned(), kind: kind.into(), old_status, new_status, ..Default::default() }
}

/// How many lines of text these differences are about.
pub(super) fn changed_lines<'a>(
    fields: impl Iterator<Item = &'a FieldTrial>,
    [old, new]: [&Ending; 2],
) -> u32 {
    let names =
        Vec::from_iter(fields.filter(|it| it.kind() == Kind::Text).map(|it| it.name.trim_end_matches(SHAPE)));
    let lines =
        if names == ["@text"] { http_messages::changed_lines(old, new).unwrap_or_default() } else { 0 };
    lines.max(names.len()) as u32
}

/// What differs in each reply, for an operator who has asked to see that.
pub(super) fn excerpts(field: &FieldTrial, replies: [&Ending; 2]) -> [Vec<u8>; 2] {
    let name = field.name.trim_end_matches(SHAPE);
    let is_http = replies[0].http_status().is_some();
    if !is_http && !name.starts_with('@') {
        return replies.map(|it| {
            it.message().filter(|it| it.len() <= MAX_EXAMPLE_BYTES).unwrap_or(b"(too long)").to_vec()
        });
    }
    let key = name.strip_prefix(METADATA).and_then(|it| it.trim_start_matches('.').parse().ok());
    let [old, new] = replies.map(|reply| match &key {
        Some(key) => values(&reply.metadata, key).unwrap_or_default(),
        None if name == STATUS => http_messages::header(reply, LOCATION).unwrap_or_default().into(),
        None if is_http => http_messages::excerpt(reply, name).unwrap_or_default().into(),
        None if is_within(name, DETAILS) => details(&reply.metadata),
        None => reply.message().unwrap_or_default().to_vec(),
    });
    let start =
        old.iter().zip(&new).take_while(|(one, other)| one == other).count().saturating_sub(CONTEXT_BYTES);
    [old, new].map(|text| text.into_iter().skip(start).take(MAX_EXAMPLE_BYTES).collect())
}

pub(super) fn differences(types: &Types, path: &str, one: &Ending, other: &Ending) -> Differences {
    if one.status != other.status || one.http_status() != other.http_status() {
        return [(STATUS.to_owned(), kind_of_status(one, other))].into();
    }
    if is_http(path) {
        return http_messages::differences(one, other)
            .unwrap_or_else(|| [(REPLY.to_owned(), Kind::Files)].into());
    }
    let with_kind = |name: String| {
        let kind = if is_within(&name, METADATA) { Kind::Headers } else { Kind::Values };
        (name, kind)
    };
    differences_in_grpc(types, path, one, other).into_iter().map(with_kind).collect()
}

fn differences_in_grpc(types: &Types, path: &str, one: &Ending, other: &Ending) -> BTreeSet<String> {
    let fields = match (one.message(), other.message()) {
        (Some(one), Some(other)) => types.compare(path, one, other),
        _ if one.body == other.body => BTreeSet::new(),
        _ => [String::new()].into(),
    };
    // A field that the old release does not know is named by its number.
    let is_new = |name: &String| name.rsplit('.').next().is_some_and(|it| it.parse::<u32>().is_ok());
    let named = |name: String| if name.is_empty() { REPLY.to_owned() } else { name };
    let mut found: BTreeSet<_> = fields.into_iter().filter(|name| !is_new(name)).map(named).collect();
    let in_details = types.compare_details(&details(&one.metadata), &details(&other.metadata));
    found.extend(in_details.iter().map(|name| format!("{DETAILS}.{name}")));
    for key in keys(one).chain(keys(other)) {
        let [one, other] = [one, other].map(|it| values(&it.metadata, key));
        let is_missing = one.is_none() || other.is_none();
        let is_of_sender = key.as_str().split(['-', '_', '.']).any(|word| OF_SENDER.contains(&word));
        if one == other || is_of_sender && !is_missing {
            continue;
        }
        if one.zip(other).is_none_or(|(one, other)| is_other_shape(&one, &other)) {
            found.insert(format!("{METADATA}.{key}{SHAPE}"));
        }
        found.insert(format!("{METADATA}.{key}"));
    }
    found
}

fn keys(ending: &Ending) -> impl Iterator<Item = &HeaderName> {
    ending.metadata.keys().filter(|key| !OF_TRANSPORT.iter().any(|it| key.as_str().starts_with(it)))
}

fn values(metadata: &HeaderMap, key: &HeaderName) -> Option<Vec<u8>> {
    // Binary values may come with or without the padding of base64.
    let is_padding = |byte: &u8| *byte == b'=' && key.as_str().ends_with("-bin");
    let bytes = metadata.get_all(key).iter().flat_map(|value| value.as_bytes().iter().chain(b" "));
    let mut joined = Vec::from_iter(bytes.copied().filter(|byte| !is_padding(byte)));
    joined.pop().map(|_| joined)
}

/// The encoded `google.rpc.Status`. Empty if there is none.
fn details(metadata: &HeaderMap) -> Vec<u8> {
    let Some(value) = metadata.get(GRPC_DETAILS) else { return Vec::new() };
    let alone = MetadataMap::from_headers(HeaderMap::from_iter([(GRPC_DETAILS, value.clone())]));
    alone.get_bin(GRPC_DETAILS.as_str()).and_then(|it| it.to_bytes().ok()).unwrap_or_default().into()
}

/// The names of the headers and details that an answer has.
pub(super) fn extras(types: &Types, ending: &Ending) -> Vec<String> {
    let details = types.compare_details(&details(&ending.metadata), &[]);
    let details =
        details.iter().filter(|name| !name.ends_with(SHAPE)).map(|name| format!("{DETAILS}.{name}"));
    details.chain(keys(ending).map(|key| format!("{METADATA}.{key}"))).collect()
}

/// Whether this is about a header or a detail that the old release has never sent. Like a new field, that is no difference.
pub(super) fn is_addition(name: &str, known_extras: &BTreeSet<String>) -> bool {
    (is_within(name, METADATA) || is_within(name, DETAILS))
        && !known_extras.iter().any(|it| is_within(name, it))
}

/// Whether a difference leaves nothing else to compare.
pub(super) fn is_whole(name: &str) -> bool {
    name == STATUS || name == REPLY
}

/// Whether two answers with these differences cannot be said to agree in `name`. A field that differs still has a shape.
pub(super) fn covers(differences: &BTreeSet<String>, name: &str) -> bool {
    differences.iter().any(|outer| {
        let is_own_shape = name.strip_suffix(SHAPE) == Some(outer);
        is_whole(outer) || is_within(name, outer) && !is_own_shape
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(metadata: &[(&'static str, &'static str)]) -> Ending {
        let pairs =
            metadata.iter().map(|(key, value)| (HeaderName::from_static(key), value.parse().unwrap()));
        Ending { metadata: pairs.collect(), ..Default::default() }
    }

    #[test]
    fn metadata_counts_unless_it_is_about_the_transport_or_the_sender() {
        let old = answer(&[("x-page", "abc"), ("x-app-version", "1"), ("date", "now"), ("id-bin", "AA==")]);
        let differing =
            |new| Vec::from_iter(differences(&Types::default(), "", &old, &answer(new)).into_keys());
        assert_eq!(differing(&[("x-page", "abc"), ("x-app-version", "2"), ("id-bin", "AA")]), [""; 0]);
        assert_eq!(
            differing(&[("x-page", "xyz"), ("x-app-version", "2"), ("id-bin", "AA")]),
            ["@metadata.x-page"]
        );
        assert_eq!(
            differing(&[("x-page", "abc"), ("id-bin", "AA")]),
            ["@metadata.x-app-version", "@metadata.x-app-version.@shape"]
        );
        let known = extras(&Types::default(), &old).into_iter().collect();
        assert!(is_addition("@metadata.x-more", &known) && !is_addition("@metadata.x-page.@shape", &known));
    }

    #[test]
    fn a_status_is_broken_if_it_refuses_what_was_served_or_serves_what_was_denied() {
        let reply = |code| Ending {
            status: Some(super::super::observe::Status { code, is_failure: false }),
            ..Default::default()
        };
        for (old, new, kind) in [
            (Code::Ok, Code::NotFound, Kind::Refused),
            (Code::PermissionDenied, Code::Ok, Kind::Unprotected),
            (Code::NotFound, Code::Ok, Kind::Statuses),
            (Code::Unauthenticated, Code::PermissionDenied, Kind::Statuses),
        ] {
            assert_eq!(kind_of_status(&reply(old), &reply(new)), kind, "{old:?} {new:?}");
        }
    }

    #[test]
    fn without_a_type_each_field_counts_by_its_number() {
        let reply =
            |first: u8| Ending { body: vec![0, 0, 0, 0, 4, 8, first, 16, 7].into(), ..Default::default() };
        let mut types = Types::default();
        types.compare_unknown_by_numbers();
        assert_eq!(
            Vec::from_iter(differences(&types, "/a.B/C", &reply(1), &reply(2)).into_keys()),
            ["field1"]
        );
    }

    #[test]
    fn noise_covers_what_is_inside_it_but_not_its_own_shape_or_what_is_around_it() {
        let noise = ["items".to_owned(), "size.width".to_owned()].into();
        for name in ["items", "items.@order", "items.id", "items.id.@shape", "size.width"] {
            assert!(covers(&noise, name), "{name}");
        }
        for name in ["items.@shape", "items2", "size", "size.height"] {
            assert!(!covers(&noise, name), "{name}");
        }
    }
}
