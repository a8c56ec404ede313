//! Encodes an error as `google.rpc.Status`, with standard details and our own.
//!
//! Peers limit the size of trailers differently. No peer we know refuses [`MAX_DETAILS_BYTES`].

use prost::Message as _;
use tonic::{Status, metadata::MetadataValue};
use tonic_types::pb;

use crate::{
    convert::cut,
    error::{
        Error, Inner, default_user_message,
        details::{any, error_info, is},
        one_line, with_id,
    },
    v1,
};

/// Metadata key of the error's ID. Clients can read it without any of our types.
pub const ERROR_ID_KEY: &str = "wardkeep-error-id";

/// Maximum size of the encoded `google.rpc.Status`.
pub const MAX_DETAILS_BYTES: usize = 4_096;

/// Maximum length of the user's line, in bytes.
const MAX_LINE_BYTES: usize = 400;

/// Maximum length of a status message that is passed on, in bytes of its encoded form (`%20` for a space).
const MAX_MESSAGE_BYTES: usize = 1_536;

/// Type URL of our own detail, `wardkeep.v1.Error`.
pub(crate) const ERROR_TYPE_URL: &str = "type.googleapis.com/wardkeep.v1.Error";

impl From<Error> for Status {
    fn from(mut error: Error) -> Self {
        let code = error.code();
        let id = MetadataValue::try_from(error.id());
        let raw_details = error.0.raw_details.take().filter(|came| came.len() <= MAX_DETAILS_BYTES);
        let status_message = error.0.status_message.take();
        let (message, details) = match raw_details {
            Some(details) => (status_message.unwrap_or(error.0.record.user_message), details),
            None => {
                shorten(&mut error.0.record.user_message, MAX_LINE_BYTES, "");
                // The message is cut before encoding, because the status within the details must have the
                // same message.
                let message =
                    status_message.map_or_else(|| error.0.record.user_message.clone(), limit_message);
                let details = encode(&mut error.0, &message);
                (message, details)
            }
        };
        let mut status = Status::with_details(code.into(), message, details.into());
        if let Ok(id) = id {
            status.metadata_mut().insert(ERROR_ID_KEY, id);
        }
        status
    }
}

impl Error {
    /// The status for untrusted callers of this node. It has the code, the ID, the retry hint and a line for
    /// users. If one of the node's own wards reported the error on purpose, it also has the ward's message
    /// and details. What other servers said is left out.
    pub fn to_untrusted_status(&self, node: &str) -> Status {
        let Inner { record, status_message, foreign_details, .. } = &*self.0;
        let own = record.node == node && record.said_by.is_empty() && !record.malformed;
        let mut line = record.user_message.clone();
        if !own && is_prefix_either_way(&one_line(&record.what, self.code()), &line) {
            line = with_id(default_user_message(self.code()), &record.id);
        }
        shorten(&mut line, MAX_LINE_BYTES, "");
        let status_message = status_message.clone().filter(|_| own);
        let message = status_message.map_or_else(|| line.clone(), limit_message);
        let foreign_details = foreign_details.iter().filter(|any| own && !is(any, "DebugInfo"));
        let ours = [request_info("", &record.id)].into_iter().chain(hints(record, &line));
        let ours: Vec<_> = ours.collect();
        let size = |details: &[prost_types::Any]| details.iter().map(size).sum::<usize>();
        let foreign_details =
            take_fitting(foreign_details, MAX_DETAILS_BYTES.saturating_sub(message.len() + 16 + size(&ours)));
        let details = merge_details(&foreign_details, ours);
        let inner = pb::Status { code: record.code, message: message.clone(), details };
        let mut status = Status::with_details(self.code().into(), message, inner.encode_to_vec().into());
        if let Ok(id) = MetadataValue::try_from(self.id()) {
            status.metadata_mut().insert(ERROR_ID_KEY, id);
        }
        status
    }
}

/// Cuts a status message to what trailers have room for.
fn limit_message(mut status_message: String) -> String {
    let mut encoded = 0;
    let fits = |byte: &u8| {
        encoded += if byte.is_ascii_alphanumeric() { 1 } else { 3 };
        encoded <= MAX_MESSAGE_BYTES
    };
    let most = status_message.as_bytes().iter().copied().take_while(fits).count();
    shorten(&mut status_message, most, "");
    status_message
}

/// Whether one text is the beginning of the other. A trailing `…` is ignored.
fn is_prefix_either_way(one: &str, other: &str) -> bool {
    one.starts_with(other.trim_end_matches('…')) || other.starts_with(one.trim_end_matches('…'))
}

/// Encodes the status within [`MAX_DETAILS_BYTES`].
fn encode(error: &mut Inner, message: &str) -> Vec<u8> {
    limit_lists(&mut error.record);
    let bytes = encode_once(&error.record, message, &error.foreign_details);
    if bytes.len() <= MAX_DETAILS_BYTES {
        return bytes;
    }
    cut_to_fit(error.record.clone(), message, &error.foreign_details)
}

/// Cuts the record until the status fits. The details of the status' author have priority: the record is cut
/// to its minimum before they are left out.
fn cut_to_fit(mut record: v1::Error, message: &str, foreign_details: &[prost_types::Any]) -> Vec<u8> {
    let mut least = record.clone();
    CUTS.iter().filter_map(|cut| cut(&mut least)).for_each(drop);
    mark_truncated(&mut least, "details");
    let least = encode_once(&least, message, &[]).len();
    let kept = take_fitting(foreign_details.iter(), MAX_DETAILS_BYTES.saturating_sub(least));
    if kept.len() < foreign_details.len() {
        mark_truncated(&mut record, "details");
    }
    let mut bytes = Vec::new();
    for cut in CUTS {
        if let Some(name) = cut(&mut record) {
            mark_truncated(&mut record, name);
            bytes = encode_once(&record, message, &kept);
            if bytes.len() <= MAX_DETAILS_BYTES {
                break;
            }
        }
    }
    bytes
}

/// The details that fit into `room` bytes, in order.
fn take_fitting<'a>(
    details: impl Iterator<Item = &'a prost_types::Any>,
    mut room: usize,
) -> Vec<prost_types::Any> {
    let fits = |any: &&prost_types::Any| {
        let left = room.checked_sub(size(any));
        room = left.unwrap_or(room);
        left.is_some()
    };
    details.filter(fits).cloned().collect()
}

/// Upper bound of the bytes that a detail takes in its status.
fn size(any: &prost_types::Any) -> usize {
    any.encoded_len() + 4
}

/// Cuts lists to the length that readers accept.
fn limit_lists(e: &mut v1::Error) {
    e.output.clear();
    e.activities.clear();
    e.failed_call = None;
    e.attempt = 0;
    e.copy = 0;
    let mut cut = vec![
        keep_first(&mut e.causes, MAX_LIST_LEN, "causes"),
        keep_first(&mut e.related_ids, MAX_LIST_LEN, "related_ids"),
        keep_first(&mut e.hops, MAX_LIST_LEN, "hops"),
    ];
    for hop in &mut e.hops {
        cut.push(keep_first(&mut hop.sites, MAX_LIST_LEN, "hops.sites"));
        cut.push(keep_first(&mut hop.frames, MAX_LIST_LEN, "hops.frames"));
        cut.push(keep_first(&mut hop.functions, MAX_LIST_LEN, "hops.functions"));
    }
    // Leaves room for the names of all fields that may still be cut.
    e.truncated.truncate(MAX_LIST_LEN / 2);
    cut.into_iter().flatten().for_each(|name| mark_truncated(e, name));
}

fn mark_truncated(e: &mut v1::Error, name: &str) {
    if !e.truncated.iter().any(|cut| cut == name) {
        e.truncated.push(name.to_owned());
    }
}

/// Removes something from a record. Returns the name of the field, or `None` if there was nothing to remove.
type Cut = fn(&mut v1::Error) -> Option<&'static str>;

/// The cuts, in the order in which they are made until the error fits. ID, time, hashes and the user's line
/// are never cut. Names (domain, reason, node, ward, machine) are cut only if they are longer than 64 bytes.
const CUTS: [Cut; 8] = [
    |e| keep_first(&mut e.causes, 4, "causes"),
    |e| shorten(&mut e.what, 1_024, "what"),
    |e| {
        let mut cut = false;
        for hop in &mut e.hops {
            cut |= !std::mem::take(&mut hop.frames).is_empty();
        }
        cut.then_some("hops.frames")
    },
    |e| keep_first(&mut e.causes, 0, "causes"),
    |e| keep_first(&mut e.related_ids, 4, "related_ids"),
    |e| {
        // The first and the last hop say the most: who called, and where it failed.
        let middle = e.hops.len().checked_sub(2).filter(|n| *n > 0)?;
        e.hops.drain(1..=middle);
        Some("hops")
    },
    |e| shorten(&mut e.what, 256, "what"),
    |e| {
        e.hops.clear();
        e.truncated.clear();
        e.related_ids.clear();
        for text in [
            &mut e.domain,
            &mut e.kind,
            &mut e.node,
            &mut e.ward,
            &mut e.machine,
            &mut e.help_url,
            &mut e.trace_id,
            &mut e.request_id,
            &mut e.said_by,
        ] {
            shorten(text, 64, "");
        }
        Some("hops")
    },
];

fn keep_first<T>(list: &mut Vec<T>, most: usize, name: &'static str) -> Option<&'static str> {
    (list.len() > most).then(|| {
        list.truncate(most);
        name
    })
}

fn shorten(text: &mut String, most: usize, name: &'static str) -> Option<&'static str> {
    cut(text, most).then(|| {
        text.push('…');
        name
    })
}

/// The details that help a caller: whether to try again, and the user's line.
fn hints(error: &v1::Error, user_message: &str) -> impl Iterator<Item = prost_types::Any> {
    let retry = pb::RetryInfo { retry_delay: error.retry_delay };
    let line = pb::LocalizedMessage { locale: "en".into(), message: user_message.to_owned() };
    let retry = error.transitory.then(|| any("RetryInfo", retry.encode_to_vec()));
    retry.into_iter().chain([any("LocalizedMessage", line.encode_to_vec())])
}

fn request_info(request_id: &str, error_id: &str) -> prost_types::Any {
    let info = pb::RequestInfo { request_id: request_id.to_owned(), serving_data: error_id.to_owned() };
    any("RequestInfo", info.encode_to_vec())
}

fn help(url: &str) -> Option<prost_types::Any> {
    let link = pb::help::Link { description: "About this error".to_owned(), url: url.to_owned() };
    (!url.is_empty()).then(|| any("Help", pb::Help { links: vec![link] }.encode_to_vec()))
}

/// Encodes a status: the foreign details, then the record, then those standard details that are not among the
/// foreign ones.
fn encode_once(error: &v1::Error, message: &str, foreign_details: &[prost_types::Any]) -> Vec<u8> {
    let mut ours = vec![
        prost_types::Any { type_url: ERROR_TYPE_URL.into(), value: error.encode_to_vec() },
        error_info(error),
        request_info(&error.request_id, &error.id),
    ];
    ours.extend(hints(error, &error.user_message));
    ours.extend(help(&error.help_url));
    let details = merge_details(foreign_details, ours);
    pb::Status { code: error.code, message: message.to_owned(), details }.encode_to_vec()
}

/// Appends our details to the foreign ones. Each type may occur only once, and the foreign ones have
/// priority.
fn merge_details(foreign_details: &[prost_types::Any], ours: Vec<prost_types::Any>) -> Vec<prost_types::Any> {
    let ours =
        ours.into_iter().filter(|any| foreign_details.iter().all(|their| their.type_url != any.type_url));
    foreign_details.iter().cloned().chain(ours).collect()
}

/// Maximum length of a list in an error from a peer. Our own never come near it.
pub(crate) const MAX_LIST_LEN: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::unexpected::Bug;

    #[test]
    fn the_inner_and_outer_status_agree_in_code_and_message() {
        let status = Status::from(Bug::because("x"));
        let inner = pb::Status::decode(status.details()).unwrap();
        assert_eq!((inner.code, inner.message.as_str()), (status.code() as i32, status.message()));
    }

    #[test]
    fn an_error_of_any_size_fits_the_limit_and_keeps_its_essential_fields() {
        let mut error = Bug::because("w".repeat(100_000));
        let record = &mut error.0.record;
        record.causes = (0..50).map(|i| v1::Cause { what: format!("{i}").repeat(400) }).collect();
        record.hops = (0..60).map(|_| record.hops[0].clone()).collect();
        record.related_ids = (0..100).map(|_| crate::new_id().to_string()).collect();
        record.user_message = "u".repeat(5_000);
        let status = Status::from(error.clone());
        assert!(status.details().len() <= MAX_DETAILS_BYTES, "{}", status.details().len());
        let read = Error::from_status(&status);
        assert_eq!(read.id(), error.id());
        assert_eq!(read.occurred_at(), error.occurred_at());
        assert_eq!((read.group_hash(), read.exact_hash()), (error.group_hash(), error.exact_hash()));
        assert!(!read.exact_hash().is_empty());
        assert!(read.user_message().starts_with("uuu"));
        assert!(!read.is_malformed() || read.reason() == error.reason());
    }

    #[test]
    fn frames_are_cut_from_all_hops_before_causes_and_hops_are() {
        let mut error = Bug::because("x");
        let record = &mut error.0.record;
        record.hops[0].frames = vec![u64::MAX; 60];
        record.hops = vec![record.hops[0].clone(); 6];
        record.causes = vec![v1::Cause { what: "c".into() }];
        let read = Error::from_status(&Status::from(error));
        assert_eq!(read.as_proto().truncated, ["hops.frames"]);
        assert!(read.as_proto().hops.iter().all(|hop| hop.frames.is_empty()));
        assert_eq!((read.as_proto().hops.len(), read.as_proto().causes.len()), (6, 1));
    }

    #[test]
    fn fields_that_were_cut_are_named() {
        let read = Error::from_status(&Bug::because("w".repeat(5_000)).into());
        assert!(read.as_proto().truncated.contains(&"what".to_owned()), "{:?}", read.as_proto().truncated);
    }
}
