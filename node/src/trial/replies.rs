//! In what two answers to one request differ: status, fields, metadata and the details of an error.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderName};
use tonic::metadata::MetadataMap;
use wardkeep_proto::{
    fields::{SHAPE, Types, is_other_shape},
    headers::GRPC_DETAILS,
    protocol::http::is_http,
};
use wardkeep_server::deploys::is_within;

use super::{envelopes, observe::Ending};

/// The names of differences that leave nothing else to compare.
const STATUS: &str = "@status";
const REPLY: &str = "@reply";

const METADATA: &str = "@metadata";
const DETAILS: &str = "@details";

/// Headers of the transport, by the beginning of their names.
const OF_TRANSPORT: [&str; 8] =
    ["grpc-", "wardkeep-", "content-", "accept-", "date", "trailer", "traceparent", "tracestate"];

/// A header with one of these words in its name says who has answered. Each release has another value there.
const OF_SENDER: [&str; 9] =
    ["version", "release", "build", "revision", "commit", "server", "host", "hostname", "instance"];

/// The names of what differs.
pub(super) fn differences(types: &Types, path: &str, one: &Ending, other: &Ending) -> BTreeSet<String> {
    if one.status != other.status {
        return [STATUS.to_owned()].into();
    }
    if is_http(path) {
        return envelopes::differences(one, other).unwrap_or_else(|| [REPLY.to_owned()].into());
    }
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
        let differing = |new| Vec::from_iter(differences(&Types::default(), "", &old, &answer(new)));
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
    fn without_a_type_each_field_counts_by_its_number() {
        let reply =
            |first: u8| Ending { body: vec![0, 0, 0, 0, 4, 8, first, 16, 7].into(), ..Default::default() };
        let mut types = Types::default();
        types.compare_unknown_by_numbers();
        assert_eq!(Vec::from_iter(differences(&types, "/a.B/C", &reply(1), &reply(2))), ["field1"]);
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
