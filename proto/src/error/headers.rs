//! Reads and writes errors in the headers that end a call. Clients and servers both use it, so that no
//! malformed error gets through.

use http::{HeaderMap, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use tonic::Status;

use crate::{
    error::{Came, Code, ERROR_ID_KEY, Error, MAX_DETAILS_BYTES, decode, remove_bad_details},
    headers::{GRPC_DETAILS, GRPC_MESSAGE, GRPC_STATUS, find_header},
};

/// Reads the error in a call's headers or trailers. `None` if the call succeeded or the status is not there
/// yet.
///
/// Accepts any input. Headers that fail a check become one malformed error. Details on which tonic would
/// panic are removed from `headers`.
pub fn read_headers(headers: &mut HeaderMap) -> Option<(Error, Came)> {
    if is_plain_success(headers)? {
        return None;
    }
    let bad = check(headers);
    let bad_details = remove_bad_details(headers).then_some("details that are not base64, or appear twice");
    if let Some(why) = bad.or(bad_details) {
        let error = Error::from_bad_status(&readable_status(headers), why);
        return Some((error, Came::Remade));
    }
    // tonic would replace the whole status. gRPC's protocol says that a bad message must not cost the code or the text.
    let is_repaired = repair_message(headers);
    let status = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)?;
    let (error, came) = decode::read(&status);
    let mut ids = headers.get_all(ERROR_ID_KEY).iter();
    let is_key = ids.next().is_some_and(|id| id == error.id()) && ids.next().is_none();
    let passes = is_key && !is_repaired && status.details().len() <= MAX_DETAILS_BYTES;
    Some((error, if came == Came::Whole && !passes { Came::Remade } else { came }))
}

/// Whether the headers have one status, OK, and nothing else to check. `None` if they have no status.
fn is_plain_success(headers: &HeaderMap) -> Option<bool> {
    let is_ok = find_header(headers, &GRPC_STATUS)? == "0";
    let has_more =
        || find_header(headers, &GRPC_MESSAGE).is_some() || find_header(headers, &GRPC_DETAILS).is_some();
    Some(is_ok && headers.len() == headers.keys_len() && !has_more())
}

/// Replaces the error in headers or trailers by this one. Other metadata stays.
pub fn write_headers(headers: &mut HeaderMap, error: Error) {
    [GRPC_STATUS, GRPC_MESSAGE, GRPC_DETAILS].iter().for_each(|key| _ = headers.remove(key));
    headers.remove(ERROR_ID_KEY);
    let code = error.code();
    if Status::from(error).add_header(headers).is_err() {
        headers.insert(GRPC_STATUS, HeaderValue::from(code as i32));
    }
}

/// Adds the ID of the error that was read from these headers, and leaves the status as its server wrote it. Returns false, and
/// changes nothing, if that is no valid status.
#[doc(hidden)]
pub fn add_id(headers: &mut HeaderMap, error: &Error) -> bool {
    let is_failure = find_header(headers, &GRPC_STATUS).is_some_and(|code| code != "0");
    if !is_failure || check(headers).is_some() {
        return false;
    }
    error.id().parse().map(|id| headers.insert(ERROR_ID_KEY, id)).is_ok()
}

/// Finds what no correct gRPC peer sends.
fn check(headers: &HeaderMap) -> Option<&'static str> {
    let mut codes = headers.get_all(GRPC_STATUS).iter();
    let code = codes.next().map_or_default(HeaderValue::as_bytes);
    if codes.next().is_some() {
        return Some("more than one grpc-status");
    }
    // tonic reports invalid codes as `Unknown`.
    if tonic::Code::from_bytes(code) == Code::Unknown && code != b"2" {
        return Some("a grpc-status that is not a valid code");
    }
    headers.get_all(GRPC_MESSAGE).iter().nth(1).map(|_| "more than one grpc-message")
}

/// Reads bytes of the message that are not UTF-8 as Latin-1, as grpcio does. Returns whether there were any.
fn repair_message(headers: &mut HeaderMap) -> bool {
    let message = find_header(headers, &GRPC_MESSAGE).map(|text| percent_decode(text.as_bytes()));
    let Some(bad) = message.filter(|text| text.clone().decode_utf8().is_err()) else { return false };
    let bytes = Vec::from_iter(bad);
    let chars = bytes
        .utf8_chunks()
        .flat_map(|it| it.valid().chars().chain(it.invalid().iter().map(|byte| char::from(*byte))));
    let text = utf8_percent_encode(&String::from_iter(chars), NON_ALPHANUMERIC).to_string();
    text.parse().map(|text| headers.insert(GRPC_MESSAGE, text)).is_ok()
}

/// The status, as far as it can be read.
fn readable_status(headers: &HeaderMap) -> Status {
    let code = headers
        .get(GRPC_STATUS)
        .map_or(Code::Unknown, |code| tonic::Code::from_bytes(code.as_bytes()).into());
    let code = if code == Code::Ok { Code::Unknown } else { code };
    let message = headers.get(GRPC_MESSAGE).map(|text| percent_decode(text.as_bytes()).decode_utf8_lossy());
    Status::new(code.into(), message.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tonic_types::pb;

    use super::*;
    use crate::error::{decode::DETAILS_KEY, unexpected::Bug};

    const STATUS_KEY: &str = "grpc-status";

    const MESSAGE_KEY: &str = "grpc-message";

    fn headers(pairs: &[(&'static str, &[u8])]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (key, value) in pairs {
            headers.append(*key, HeaderValue::from_bytes(value).unwrap());
        }
        headers
    }

    #[test]
    fn a_success_has_no_error() {
        for more in [&[][..], &[("grpc-message", &b""[..])], &[("grpc-status-details-bin", b"AA")]] {
            let mut map = headers(&[&[("grpc-status", &b"0"[..])], more].concat());
            assert!(read_headers(&mut map).is_none(), "{more:?}");
        }
        let mut twice = headers(&[("grpc-status", b"0"), ("grpc-status", b"0")]);
        assert!(read_headers(&mut twice).is_some());
        let mut panics = headers(&[("grpc-status", b"0"), ("grpc-status-details-bin", b"%")]);
        assert!(read_headers(&mut panics).is_some() && !panics.contains_key(DETAILS_KEY));
    }

    #[test]
    fn a_well_formed_error_is_passed_on_unchanged() {
        let error = Bug::because("x");
        let mut map = HeaderMap::new();
        write_headers(&mut map, error.clone());
        let (read, came) = read_headers(&mut map).unwrap();
        assert_eq!((read.id(), came), (error.id(), Came::Whole));
    }

    #[test]
    fn an_error_for_untrusted_callers_is_adopted_with_its_id() {
        let error = Bug::because("secret");
        let mut map = HeaderMap::new();
        error.to_untrusted_status("").add_header(&mut map).unwrap();
        let (read, came) = read_headers(&mut map).unwrap();
        assert_eq!((read.id(), came), (error.id(), Came::Adopted));
        write_headers(&mut map, read);
        let (again, came) = read_headers(&mut map).unwrap();
        assert_eq!((again.id(), came), (error.id(), Came::Whole));
    }

    #[test]
    fn an_error_whose_id_differs_from_its_metadata_is_rewritten() {
        let error = Bug::because("x");
        let other = HeaderValue::from_static("0199d6a0-0000-7000-8000-000000000000");
        let spoilers: [fn(&mut HeaderMap, HeaderValue); 3] = [
            |map, _| _ = map.remove(ERROR_ID_KEY),
            |map, other| _ = map.insert(ERROR_ID_KEY, other),
            |map, other| _ = map.append(ERROR_ID_KEY, other),
        ];
        for spoil in spoilers {
            let mut map = HeaderMap::new();
            write_headers(&mut map, error.clone());
            spoil(&mut map, other.clone());
            let (read, came) = read_headers(&mut map).unwrap();
            assert_eq!((read.id(), came), (error.id(), Came::Remade));
        }
    }

    #[test]
    fn an_error_over_the_size_limit_is_rewritten_within_it() {
        let mut status = Status::from(Error::from_status(&Status::not_found("x")));
        let mut inner = pb::Status::decode(status.details()).unwrap();
        inner.details.push(prost_types::Any { type_url: "other".into(), value: vec![0; MAX_DETAILS_BYTES] });
        let id = status.metadata().clone();
        status = Status::with_details(status.code(), status.message(), inner.encode_to_vec().into());
        *status.metadata_mut() = id;
        let mut map = HeaderMap::new();
        status.add_header(&mut map).unwrap();
        let (read, came) = read_headers(&mut map).unwrap();
        assert_eq!(came, Came::Remade);
        write_headers(&mut map, read.clone());
        let (again, came) = read_headers(&mut map).unwrap();
        assert_eq!((again.id(), came), (read.id(), Came::Whole));
    }

    #[test]
    fn headers_without_a_status_or_with_ok_have_no_error() {
        assert!(read_headers(&mut headers(&[("x", b"y")])).is_none());
        assert!(read_headers(&mut headers(&[(STATUS_KEY, b"0")])).is_none());
    }

    #[test]
    fn invalid_headers_become_one_malformed_error_with_one_friendly_line() {
        let cases: [&[(&'static str, &[u8])]; 11] = [
            &[(STATUS_KEY, b"99")],
            &[(STATUS_KEY, b"-1")],
            &[(STATUS_KEY, b"five")],
            &[(STATUS_KEY, b"+5")],
            &[(STATUS_KEY, b"05")],
            &[(STATUS_KEY, b"")],
            &[(STATUS_KEY, b"5"), (STATUS_KEY, b"5")],
            &[(STATUS_KEY, b"5,5")],
            &[(STATUS_KEY, b"5"), (DETAILS_KEY, b"not base64!")],
            &[(STATUS_KEY, b"5"), (DETAILS_KEY, b"AAAA,AAAA")],
            &[(STATUS_KEY, b"5"), (DETAILS_KEY, b"AAAA"), (DETAILS_KEY, b"AAAA")],
        ];
        for case in cases {
            let mut map = headers(case);
            let (error, came) = read_headers(&mut map).unwrap();
            assert_eq!((error.is_malformed(), came), (true, Came::Remade), "{case:?}");
            assert_eq!(error.reason(), "BAD_DETAILS", "{case:?}");
            assert_ne!(error.code(), Code::Ok);
            assert_eq!(error.user_message().lines().count(), 1);
            write_headers(&mut map, error.clone());
            assert_eq!(read_headers(&mut map).unwrap().0.id(), error.id());
        }
    }

    #[test]
    fn a_message_that_is_not_utf8_keeps_its_code_and_its_words() {
        for message in [&b"caf\xe9 is closed"[..], b"caf%E9%20is closed"] {
            let (error, came) =
                read_headers(&mut headers(&[(STATUS_KEY, b"5"), (MESSAGE_KEY, message)])).unwrap();
            assert_eq!((error.code(), error.what(), came), (Code::NotFound, "café is closed", Came::Adopted));
        }
    }
}
