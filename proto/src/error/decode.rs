//! Reads the errors that peers send. Everything is checked before it is used, and no input can cause a panic.
//! Details that fail a check are replaced by one malformed error.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use chrono::{DateTime, TimeDelta, Utc};
use http::HeaderMap;
use prost::Message as _;
use tonic::Status;
use tonic_types::pb;

use crate::{
    context,
    error::{
        Code, Error, Inner, LAYOUT_VERSION, details,
        encode::{self, MAX_LIST_LEN},
        log, one_line, with_id,
    },
    v1,
};

pub(crate) const DETAILS_KEY: &str = "grpc-status-details-bin";

/// Accepts exactly the base64 that tonic decodes. tonic panics on anything else.
const TONIC_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Domain of errors that are made from a status without details.
pub(crate) const STATUS_DOMAIN: &str = "grpc.status";

/// Domain of errors from untrusted peers.
const UNTRUSTED_DOMAIN: &str = "grpc.stranger";

/// Maximum length of a hash in bytes. Our own have a third of it.
const MAX_HASH_LEN: usize = 64;

/// How far the clock of a peer may be ahead of ours.
const MAX_CLOCK_AHEAD: TimeDelta = TimeDelta::days(1);

/// How the message begins when gRPC's Python library reports an exception that no handler caught.
const PYTHON_UNCAUGHT: [&str; 3] =
    ["Exception calling application: ", "Unexpected <class '", "Exception iterating responses: "];

impl Error {
    /// Reads the error that a status carries. A status without one is *adopted*: it becomes an error with an
    /// ID, a time and a machine of this process.
    ///
    /// An adopted status keeps its message and its details if somebody wrote it on purpose. Otherwise the
    /// error is malformed. That is the case for `Internal` without details, for `Unknown` and `DataLoss` with
    /// neither details nor a message, and for details that fail a check.
    pub fn from_status(status: &Status) -> Self {
        read(status).0
    }

    /// Replaces an error from an untrusted peer by a new one with our own ID and machine. Only the code and
    /// the retry hint are kept. The peer's text goes to the log and no further.
    #[must_use]
    pub fn of_stranger(self, peer: &str) -> Self {
        let claimed = self.0.record;
        let code = Code::from_i32(claimed.code);
        let (reason, malformed) = (code.name(), claimed.malformed);
        let what = format!("{peer} answered {reason}");
        let mut error = Self::blank_at(code, method()).described(UNTRUSTED_DOMAIN, &reason, what, malformed);
        error.0.record.transitory = claimed.transitory;
        error.0.record.retry_delay = claimed.retry_delay;
        // The text is escaped and cut, because an untrusted peer wrote it. The new error itself is logged by
        // the caller.
        if log::admits(&format!("said by {peer}"), "") {
            tracing::warn!(target: "wardkeep::error", peer, error.id = error.id(),
                their.id = ?log_excerpt(&claimed.id), their.kind = ?log_excerpt(&claimed.kind),
                "untrusted peer reported: {:?}", log_excerpt(&claimed.what));
        }
        error
    }

    /// Wraps a record that came over the wire. Fields that the peer left empty stay empty.
    pub fn from_proto(error: v1::Error) -> Self {
        Self(Box::new(Inner { record: error, ..Default::default() }))
    }

    /// Records the address of the server that reported the error, if that is not one of our nodes.
    #[must_use]
    pub fn said_by(mut self, peer: &str) -> Self {
        if self.0.record.node.is_empty() {
            peer.clone_into(&mut self.0.record.said_by);
        }
        self
    }

    /// Creates a malformed error for a status that fails a check. `why` says which one.
    pub(crate) fn from_bad_status(status: &Status, why: &str) -> Self {
        // `Ok` is no code for a failure.
        let code = if status.code() == Code::Ok { Code::Unknown } else { status.code().into() };
        let what = format!("{} with {why}: {}", Code::from(status.code()).name(), status.message());
        Self::blank_at(code, method()).described(STATUS_DOMAIN, "BAD_DETAILS", what, true)
    }
}

/// The error of a status, and how it came.
pub(crate) fn read(status: &Status) -> (Error, Came) {
    let read = check_and_read(status, Utc::now());
    read.unwrap_or_else(|why| (Error::from_bad_status(status, &why), Came::Remade))
}

/// The beginning of a text, short enough for a log line.
fn log_excerpt(text: &str) -> &str {
    crate::convert::prefix(text, 1_024)
}

/// # Errors
/// Says what is wrong with the details, as the end of a sentence that begins "a status with".
fn check_and_read(status: &Status, now: DateTime<Utc>) -> Result<(Error, Came), String> {
    if status.code() == Code::Ok {
        return Err("the code OK, which is no failure".to_owned());
    }
    if status.details().is_empty() {
        return Ok((adopt(status, Vec::new()), Came::Adopted));
    }
    let inner = pb::Status::decode(status.details())
        .map_err(|e| format!("details that are not a google.rpc.Status ({e})"))?;
    let mut ours = inner.details.iter().enumerate().filter(|(_, any)| any.type_url == encode::ERROR_TYPE_URL);
    // gRPC's protocol only asks for the same code. Our own errors also have the same message.
    if inner.code != status.code() as i32
        || (inner.message != status.message() && ours.clone().next().is_some())
    {
        return Err(format!("details that belong to another status (code {})", inner.code));
    }
    let Some((at, one)) = ours.next() else { return Ok((adopt(status, inner.details), Came::Adopted)) };
    if ours.next().is_some() {
        return Err("more than one wardkeep.v1.Error".to_owned());
    }
    let record = v1::Error::decode(one.value.as_slice())
        .map_err(|e| format!("details that are not a wardkeep.v1.Error ({e})"))?;
    check(&record, status, now).map_err(|what| format!("a wardkeep.v1.Error that has {what}"))?;
    let mut error = Error::from_proto(record);
    error.0.raw_details = (error.0.record.version > LAYOUT_VERSION).then(|| status.details().to_vec());
    error.0.status_message = Some(inner.message).filter(|text| *text != error.0.record.user_message);
    // The details after the record are our own. They are written again when the error is sent on.
    error.0.foreign_details = inner.details;
    error.0.foreign_details.truncate(at);
    Ok((error, Came::Whole))
}

/// Checks a record from a peer. Returns what is wrong with it.
fn check(e: &v1::Error, status: &Status, now: DateTime<Utc>) -> Result<(), &'static str> {
    let long = [e.causes.len(), e.hops.len(), e.related_ids.len(), e.truncated.len(), e.output.len()]
        .into_iter()
        .max();
    let wide = e.hops.iter().map(|hop| hop.sites.len().max(hop.frames.len()).max(hop.functions.len())).max();
    match crate::date(e.occurred_at) {
        _ if e.version == 0 => Err("no version"),
        _ if !is_id(&e.id) => Err("no ID"),
        None => Err("no time"),
        Some(at) if at > now + MAX_CLOCK_AHEAD => Err("a time in the future"),
        _ if e.machine.is_empty() => Err("no machine"),
        _ if e.domain.is_empty() || e.kind.is_empty() => Err("no kind"),
        _ if e.group_hash.is_empty() => Err("no group hash"),
        _ if e.group_hash.len().max(e.exact_hash.len()) > MAX_HASH_LEN => Err("a hash that is too long"),
        _ if !is_one_line(&e.user_message) => Err("a user message that is not exactly one line"),
        _ if e.code != status.code() as i32 => Err("a different code than its status"),
        _ if long.max(wide) > Some(MAX_LIST_LEN) => Err("a list that is too long"),
        _ => Ok(()),
    }
}

fn is_one_line(text: &str) -> bool {
    !text.trim().is_empty() && !text.contains(char::is_control)
}

fn is_id(text: &str) -> bool {
    text.len() == 36 && uuid::Uuid::try_parse(text).is_ok()
}

/// Makes an error from a status that carries none of ours.
fn adopt(status: &Status, details: Vec<prost_types::Any>) -> Error {
    let mut error = Error::blank_at(status.code().into(), method());
    let record = &mut error.0.record;
    // A node sends untrusted callers only the ID of an error. Keeping it lets people find the full record.
    let id = status.metadata().get(encode::ERROR_ID_KEY).and_then(|id| id.to_str().ok());
    if let Some(id) = id.filter(|id| is_id(id)) {
        id.clone_into(&mut record.id);
        error.0.has_borrowed_id = true;
    }
    let info = detail::<pb::ErrorInfo>(&details, "ErrorInfo").filter(|info| !info.reason.is_empty());
    (record.domain, record.kind) = match info {
        Some(info) if !info.domain.is_empty() => (info.domain, info.reason),
        Some(info) => (STATUS_DOMAIN.to_owned(), info.reason),
        None => (STATUS_DOMAIN.to_owned(), Code::from(status.code()).name()),
    };
    record.what = status.message().to_owned();
    record.malformed = details.is_empty() && is_bug(status);
    let own = Some(status.message()).filter(|text| !record.malformed && !text.trim().is_empty());
    let line = detail::<pb::LocalizedMessage>(&details, "LocalizedMessage").map(|line| line.message);
    let line = line.filter(|line| !line.trim().is_empty());
    record.user_message = one_line(line.as_deref().or(own).unwrap_or_default(), status.code().into());
    if line.is_none() && own.is_none() {
        record.user_message = with_id(&record.user_message, &record.id);
    }
    let retry = detail::<pb::RetryInfo>(&details, "RetryInfo");
    // `ResourceExhausted` means that the call was refused before it began, so trying again is safe. Other
    // codes do not say that.
    record.transitory = retry.is_some() || status.code() == Code::ResourceExhausted;
    record.retry_delay = retry.and_then(|retry| retry.retry_delay);
    let links = detail::<pb::Help>(&details, "Help").unwrap_or_default().links;
    record.help_url = links.into_iter().next().unwrap_or_default().url;
    error.0.status_message = own.map(str::to_owned);
    error.0.foreign_details = details;
    error.set_causes(std::error::Error::source(status));
    error.rehash();
    error
}

fn detail<M: prost::Message + Default>(details: &[prost_types::Any], name: &str) -> Option<M> {
    let any = details.iter().find(|any| details::is(any, name))?;
    M::decode(any.value.as_slice()).ok()
}

/// Stands for the source location of errors that did not occur in this process: the method being served.
fn method() -> v1::Site {
    let method = context::current().map(|context| context.method.to_string());
    v1::Site { file: method.unwrap_or_default(), line: 0 }
}

/// Whether a library made this status from a failure that no handler dealt with.
fn is_bug(status: &Status) -> bool {
    let (text, made_of) = (status.message(), std::error::Error::source(status));
    let wordless = text.trim().is_empty() || PYTHON_UNCAUGHT.iter().any(|begin| text.starts_with(begin));
    match Code::from(status.code()) {
        Code::Internal => true,
        Code::Unknown | Code::DataLoss => wordless || made_of.is_some(),
        _ => false,
    }
}

/// Removes status details that are not base64, because tonic would panic on them. Returns whether there were
/// any. If so, the error of that reply is malformed.
pub fn remove_bad_details(headers: &mut HeaderMap) -> bool {
    let mut values = headers.get_all(DETAILS_KEY).iter();
    let fine = match (values.next(), values.next()) {
        (None, _) => true,
        (Some(one), None) => TONIC_BASE64.decode(one.as_bytes()).is_ok(),
        (Some(_), Some(_)) => false,
    };
    if !fine {
        headers.remove(DETAILS_KEY);
    }
    !fine
}

/// How an error arrived, and whether its headers can be passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Came {
    /// Well-formed. Its headers can be passed on as they are.
    Whole,
    /// As a status without a `wardkeep.v1.Error`. The error was made here, and its headers have to be
    /// rewritten.
    Adopted,
    /// Invalid, too large to pass on, or without its ID in the metadata. Its headers have to be rewritten.
    Remade,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        error::{Bug, default_user_message},
        headers,
    };

    #[test]
    fn a_status_without_details_is_adopted_and_an_internal_one_is_malformed() {
        let adopted = Error::from_status(&Status::not_found("no such book"));
        assert_eq!((adopted.reason(), adopted.is_malformed()), ("NOT_FOUND", false));
        assert!(!adopted.id().is_empty() && !adopted.machine().is_empty());
        assert!(Error::from_status(&Status::internal("oops")).is_malformed());
    }

    #[test]
    fn a_status_keeps_its_message_if_it_was_made_on_purpose() {
        let special = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n";
        let long = "the third of the values must be positive; ".repeat(20);
        let plain = "Something went wrong on our side. Please report this ID: {id}";
        let bad_request = {
            use tonic_types::{ErrorDetails, StatusExt as _};
            Status::with_error_details(
                Code::Internal.into(),
                "x",
                ErrorDetails::with_bad_request_violation("f", "d"),
            )
        };
        for (given, message, malformed) in [
            (Status::invalid_argument("field x must be positive"), "field x must be positive", false),
            (Status::unknown("test status message"), "test status message", false),
            (Status::unknown(special), special, false),
            (Status::data_loss("block 7 is gone"), "block 7 is gone", false),
            (Status::aborted(long.as_str()), long.as_str(), false),
            (Status::not_found(""), "That does not exist.", false),
            (bad_request, "x", false),
            (Status::internal("the password is 1234"), plain, true),
            (Status::unknown(""), plain, true),
            (Status::unknown("Unexpected <class 'KeyError'>: 'DATABASE_URL'"), plain, true),
            (Status::unknown("Exception calling application: 'DATABASE_URL'"), plain, true),
            (Status::from_error(Box::new(std::fmt::Error)), plain, true),
        ] {
            // Three hops, each of which writes the error again.
            let error = Error::from_status(&given);
            let message = &*message.replace("{id}", error.id());
            let twice = Error::from_status(&error.clone().into()).at("n", "w", 1);
            let told = Status::from(Error::from_status(&twice.into()));
            assert_eq!((told.code(), told.message()), (given.code(), message));
            let inner = pb::Status::decode(told.details()).unwrap();
            assert_eq!((inner.code, inner.message.as_str()), (told.code() as i32, message));
            let read = Error::from_status(&told);
            assert_eq!((read.id(), read.is_malformed()), (error.id(), malformed), "{message}");
            assert!(is_one_line(read.user_message()), "{:?}", read.user_message());
        }
    }

    #[test]
    fn standard_details_of_a_handler_are_kept() {
        use tonic_types::{ErrorDetails, StatusExt as _};
        let mut details = ErrorDetails::new();
        details
            .set_error_info("SHELF_FULL", "library.example.com", [("shelf".to_owned(), "7".to_owned())])
            .set_retry_info(Some(std::time::Duration::from_secs(3)))
            .set_localized_message("en", "That shelf is full.")
            .add_bad_request_violation("shelf", "is full");
        let status = Status::with_error_details(Code::ResourceExhausted.into(), "shelf 7", details);
        let error = Error::from_status(&status);
        assert_eq!((error.domain(), error.reason()), ("library.example.com", "SHELF_FULL"));
        assert_eq!(error.user_message(), "That shelf is full.");
        assert_eq!(error.retry_after(), Some(std::time::Duration::from_secs(3)));
        // After two hops the details are still the same, byte for byte, and come before ours.
        let out = Status::from(Error::from_status(&error.clone().into()));
        assert_eq!((out.message(), Error::from_status(&out).id()), ("shelf 7", error.id()));
        let details = |status: &Status| pb::Status::decode(status.details()).unwrap().details;
        assert!(details(&out).starts_with(&details(&status)));
        let kinds: Vec<_> = details(&out).into_iter().map(|any| any.type_url).collect();
        let once = kinds.iter().collect::<std::collections::HashSet<_>>();
        assert_eq!(once.len(), kinds.len(), "{kinds:?}");
    }

    #[test]
    fn the_details_of_a_handler_have_priority_when_space_is_short() {
        use tonic_types::{ErrorDetails, StatusExt as _};
        let with = |fields: usize| {
            let mut details = ErrorDetails::new();
            details.set_error_info("TOO_LONG", "library.example.com", [("limit".to_owned(), "7".to_owned())]);
            (0..fields)
                .for_each(|n| _ = details.add_bad_request_violation(format!("field_{n}"), "is too long"));
            let status = Status::with_error_details(Code::InvalidArgument.into(), "too long", details);
            let mut error = Error::from_status(&status).at("n", "w", 1);
            error.0.record.causes = vec![v1::Cause { what: "c".repeat(500) }; 8];
            let out = Status::from(error.clone());
            assert!(out.details().len() <= encode::MAX_DETAILS_BYTES);
            assert_eq!(Error::from_status(&out).id(), error.id());
            assert_eq!(out.get_details_error_info().unwrap().metadata["limit"], "7");
            out.get_details_bad_request().map_or(0, |found| found.field_violations.len())
        };
        assert_eq!(with(100), 100);
        assert_eq!(with(400), 0, "a detail that is too large for the trailers is left out completely");
    }

    #[test]
    fn untrusted_callers_see_what_the_ward_says_and_not_what_others_told_the_ward() {
        use tonic_types::{ErrorDetails, StatusExt as _};
        let mut details = ErrorDetails::with_bad_request_violation("x", "must be positive");
        details.set_debug_info(["SECRET".to_owned()], "SECRET");
        let status = Status::with_error_details(Code::InvalidArgument.into(), "x must be positive", details);
        let own = Error::from_status(&status).at("SECRET-node", "SECRET-ward", 1);
        let told = own.to_untrusted_status("SECRET-node");
        assert_eq!(told.message(), "x must be positive");
        assert_eq!(told.get_details_bad_request().unwrap().field_violations[0].field, "x");
        assert!(!String::from_utf8_lossy(told.details()).contains("SECRET"));
        let passed_on = Error::from_status(&status).said_by("http://10.0.0.7:1").at("SECRET-node", "w", 1);
        for told in [own.to_untrusted_status("another"), passed_on.to_untrusted_status("SECRET-node")] {
            assert_eq!(told.message(), default_user_message(Code::InvalidArgument));
            assert!(!String::from_utf8_lossy(told.details()).contains("positive"));
        }
    }

    #[test]
    fn an_error_of_a_later_layout_is_passed_on_unchanged() {
        let mut error = Bug::because("x");
        error.0.record.version = LAYOUT_VERSION + 1;
        let mut bytes = error.0.record.encode_to_vec();
        // A field that this layout does not have.
        prost::encoding::string::encode(999, &"from the future".to_owned(), &mut bytes);
        let ours = prost_types::Any { type_url: encode::ERROR_TYPE_URL.into(), value: bytes };
        let code = Code::Internal;
        let inner = pb::Status { code: code as i32, message: "m".into(), details: vec![ours] };
        let status = Status::with_details(code.into(), "m", inner.encode_to_vec().into());
        let read = Error::from_status(&status);
        assert_eq!(read.id(), error.id());
        assert_eq!(Status::from(read).details(), status.details());
    }

    #[test]
    fn an_error_of_a_later_layout_can_be_read_by_the_next_hop_too() {
        let mut error = Bug::because("x");
        error.0.record.version = LAYOUT_VERSION + 1;
        let ours = prost_types::Any {
            type_url: encode::ERROR_TYPE_URL.into(),
            value: error.0.record.encode_to_vec(),
        };
        let inner = pb::Status { code: error.0.record.code, message: "m".into(), details: vec![ours] };
        let status = Status::with_details(error.code().into(), "m", inner.encode_to_vec().into());
        let on = Status::from(Error::from_status(&status));
        assert_eq!((on.message(), on.details()), ("m", status.details()));
        assert_eq!(Error::from_status(&on).id(), error.id());
    }

    #[test]
    fn an_error_whose_user_message_is_not_one_line_is_refused() {
        for line in ["", " ", "two\nlines", "bell\u{7}"] {
            let mut forged = Bug::because("x");
            line.clone_into(&mut forged.0.record.user_message);
            let read = Error::from_status(&forged.into());
            assert_eq!((read.reason(), read.is_malformed()), ("BAD_DETAILS", true), "{line:?}");
            assert!(!read.user_message().trim().is_empty());
            assert!(!read.user_message().contains(char::is_control));
        }
    }

    #[test]
    fn a_localized_message_of_control_characters_is_replaced() {
        use tonic_types::{ErrorDetails, StatusExt as _};
        let mut details = ErrorDetails::new();
        details.set_localized_message("en", "\0\n\u{7}");
        let read = Error::from_status(&Status::with_error_details(Code::NotFound.into(), "x", details));
        assert_eq!(read.user_message(), "That does not exist.");
    }

    #[test]
    fn a_hash_that_is_too_long_is_refused() {
        let long = || "h".repeat(3_000);
        let forgeries: [fn(&mut v1::Error, String); 2] =
            [|e, hash| e.group_hash = hash, |e, hash| e.exact_hash = hash];
        for forge in forgeries {
            let mut forged = Bug::because("x");
            forge(&mut forged.0.record, long());
            let read = Error::from_status(&forged.into());
            assert_eq!(read.reason(), "BAD_DETAILS");
            assert!(Status::from(read).details().len() <= encode::MAX_DETAILS_BYTES);
        }
    }

    #[test]
    fn lists_are_cut_to_the_length_that_readers_accept() {
        let mut error = Bug::because("x");
        let record = &mut error.0.record;
        record.related_ids = vec![String::from("r"); 100];
        record.causes = vec![v1::Cause { what: "c".into() }; 100];
        record.truncated = vec![String::from("t"); 100];
        record.hops[0].sites = vec![v1::Site { file: "f".into(), line: 1 }; 100];
        let read = Error::from_status(&error.clone().into());
        assert_eq!(read.id(), error.id());
        for name in ["related_ids", "causes", "hops.sites"] {
            assert!(read.as_proto().truncated.iter().any(|cut| cut == name), "{name}");
        }
        assert_eq!(Error::from_status(&read.clone().into()).id(), error.id());
    }

    #[test]
    fn oversized_hops_from_a_caller_do_not_invalidate_our_errors() {
        let mut hop = v1::Hop { method: "/a.B/C".into(), ..Default::default() };
        hop.sites = vec![v1::Site::default(); 300];
        let path = v1::Path { hops: vec![hop; 2] };
        let mut headers = HeaderMap::new();
        let text = base64::engine::general_purpose::STANDARD_NO_PAD.encode(path.encode_to_vec());
        headers.insert(headers::HOPS, text.parse().unwrap());
        headers.insert(headers::REQUEST_ID, crate::new_id().to_string().parse().unwrap());
        let now = tokio::time::Instant::now();
        let context = context::RequestContext::from_headers("/a.B/C", &headers, now);
        assert_eq!(context.hops().len(), 2);
        let error = context::sync_scope(context, || Bug::because("x"));
        assert_eq!(Error::from_status(&error.clone().into()).id(), error.id());
    }

    #[test]
    fn a_failure_with_the_code_ok_becomes_unknown() {
        let mut error = Bug::because("x");
        error.0.record.code = 0;
        for status in [Status::ok("fine"), Status::from(error)] {
            let read = Error::from_status(&status);
            assert_eq!((read.code(), read.is_malformed()), (Code::Unknown, true));
        }
    }

    #[test]
    fn a_bug_is_not_malformed_for_the_untrusted_caller_who_reads_it() {
        let told = Bug::because("secret").to_untrusted_status("");
        assert!(!Error::from_status(&told).is_malformed());
        // An ID alone does not make the error well-formed.
        let mut bare = Status::internal("oops");
        *bare.metadata_mut() = told.metadata().clone();
        assert!(Error::from_status(&bare).is_malformed());
    }

    #[test]
    fn a_status_for_untrusted_callers_keeps_the_size_limit() {
        let error = Bug::because("x").with_user_message("u".repeat(100_000));
        let told = error.to_untrusted_status("");
        assert!(told.details().len() <= encode::MAX_DETAILS_BYTES && told.message().len() < 500);
    }

    #[test]
    fn an_error_keeps_its_id_for_untrusted_callers() {
        let error = Bug::because("secret");
        let read = Error::from_status(&error.to_untrusted_status(""));
        assert_eq!((read.id(), read.user_message()), (error.id(), error.user_message()));
        assert!(!format!("{:?}", read.as_proto()).contains("secret"));
    }

    #[test]
    fn an_untrusted_peer_cannot_choose_id_machine_or_text() {
        let mut forged = Bug::because("the password is 1234");
        forged.0.record.machine = "the-bank".to_owned();
        let error = Error::from_status(&forged.clone().into()).of_stranger("http://shady:1");
        assert_ne!(error.id(), forged.id());
        assert_eq!(error.machine(), crate::convert::machine_name());
        assert_eq!(error.what(), "http://shady:1 answered INTERNAL");
        assert!(!format!("{:?}", error.as_proto()).contains("1234"));
    }

    #[test]
    fn bad_base64_and_duplicates_are_removed_and_good_details_stay() {
        let mut headers = HeaderMap::new();
        headers.insert(DETAILS_KEY, "AAAA".parse().unwrap());
        assert!(!remove_bad_details(&mut headers));
        headers.append(DETAILS_KEY, "AAAA".parse().unwrap());
        assert!(remove_bad_details(&mut headers));
        headers.insert(DETAILS_KEY, "not base64!".parse().unwrap());
        assert!(remove_bad_details(&mut headers));
        assert!(!headers.contains_key(DETAILS_KEY));
        // Superfluous padding is invalid too: tonic would panic on it.
        for text in ["AAAA=", "AAAA==", "AAA==", "=", "AAA=A"] {
            headers.insert(DETAILS_KEY, text.parse().unwrap());
            headers.insert("grpc-status", "5".parse().unwrap());
            assert!(remove_bad_details(&mut headers), "{text}");
            assert!(Status::from_header_map(&headers).is_some());
        }
        for text in ["AAA", "AAA=", "AA==", "AA=", "AA", ""] {
            headers.insert(DETAILS_KEY, text.parse().unwrap());
            assert!(!remove_bad_details(&mut headers), "{text}");
            assert!(Status::from_header_map(&headers).is_some());
        }
    }

    #[test]
    fn every_message_that_asks_for_the_id_contains_it() {
        let attempt = Bug::because("x").with_user_message("It broke. Please report this ID, and try later.");
        let wrapper = || Bug::because("y").with_user_message(attempt.user_message());
        let errors = [
            attempt.clone(),
            Bug::because("x"),
            Error::from_status(&Status::internal("x")),
            Error::from_status(&Status::ok("")),
            Bug::because("x").of_stranger("http://a:1"),
            wrapper().related([attempt.id().to_owned()]),
            Bug::because("y").speaking_for(&attempt),
            Bug::because("y").with_borrowed_id(attempt.id()),
        ];
        for error in errors {
            let asks = format!("report this ID: {}", error.id());
            for told in [Status::from(error.clone()), error.to_untrusted_status("")] {
                assert!(told.message().contains(&asks), "{} for {error:?}", told.message());
                assert!(Error::from_status(&told).user_message().contains(&asks), "{error:?}");
            }
        }
        let hidden = Error::from_status(&Status::data_loss("block 7")).said_by("http://a:1");
        assert!(hidden.to_untrusted_status("").message().ends_with(hidden.id()));
        assert!(Bug::because("x").says_the_same(&Bug::because("x")));
    }
}
