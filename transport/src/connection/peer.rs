//! A server as its callers see it, and the checks on its replies.
//!
//! What a caller gets is well-formed, whatever the server sends. From a server that is not trusted, no text
//! of its own gets through either.

use std::error::Error as StdError;

use http::{HeaderMap, HeaderName, StatusCode, header, response};
use tonic::body::Body;
use wardkeep_proto::{
    Error,
    error::{Came, ERROR_ID_KEY, add_id, read_headers, write_headers},
    framing::{Framing, encoding},
    headers::{GRPC_DETAILS, GRPC_MESSAGE, GRPC_STATUS, SERVED_BY, find_header},
};
use wardkeep_proto::{causes::chain, error::Code};

use crate::{AttemptError, originated_here};

/// Keys that belong in trailers. In the headers of a reply, callers would mistake them for the error of the
/// call.
const TRAILERS_ONLY: [HeaderName; 3] = [HeaderName::from_static(ERROR_ID_KEY), GRPC_MESSAGE, GRPC_DETAILS];

/// A server, as error messages name it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The name, or the address if it has none.
    pub name: String,
    pub uri: String,
    /// Whether its errors may reach the caller: see [`crate::Member::trusted`].
    pub trusted: bool,
}

impl Peer {
    /// Reads the error of a failed call from its headers or trailers; `None` if the call succeeded. An error
    /// that is not well-formed is replaced in the headers, too. With `keeps_status`, a valid status of a trusted server only
    /// gets its ID.
    pub fn failure(&self, headers: &mut HeaderMap, keeps_status: bool) -> Option<Error> {
        let (error, came) = read_headers(headers)?;
        let error = match came {
            _ if !self.trusted => {
                self.cover(headers);
                error.of_stranger(&self.uri)
            }
            Came::Whole => return Some(error),
            Came::Adopted | Came::Remade => error.said_by(&self.uri),
        };
        let is_kept = keeps_status && self.trusted && originated_here(&error) && add_id(headers, &error);
        if !is_kept {
            write_headers(headers, error.clone());
        }
        Some(error)
    }

    /// If the server is not trusted, removes everything but the content type from the headers of a failed
    /// reply.
    pub(crate) fn cover(&self, headers: &mut HeaderMap) {
        if !self.trusted {
            let kind = headers.remove(header::CONTENT_TYPE);
            headers.clear();
            headers.extend(kind.map(|kind| (header::CONTENT_TYPE, kind)));
        }
    }

    /// Checks the headers of a reply that has a body, and removes keys that do not belong there. `accepted`
    /// is the request's `grpc-accept-encoding`.
    ///
    /// # Errors
    /// Fails if it is not a gRPC reply, or if its encoding is not among the accepted ones.
    pub fn check_head(&self, head: &mut response::Parts, accepted: Option<&str>) -> Result<(), AttemptError> {
        let uri = || self.uri.clone();
        if head.status == StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE {
            let what = "the request's headers are larger than the server accepts".to_owned();
            return Err(AttemptError::HeadersTooLarge { uri: uri(), what });
        }
        let kind = find_header(&head.headers, &header::CONTENT_TYPE);
        let grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if head.status != StatusCode::OK || !grpc {
            return Err(AttemptError::NotGrpc { uri: uri(), status: head.status });
        }
        let encoding = encoding(&head.headers).map(|text| text.to_str().unwrap_or_default());
        if encoding.is_some_and(|encoding| !accepts(accepted, encoding)) {
            return Err(self.malformed("its grpc-encoding is not one that the request accepts"));
        }
        if TRAILERS_ONLY.iter().any(|key| find_header(&head.headers, key).is_some()) {
            TRAILERS_ONLY.iter().for_each(|key| _ = head.headers.remove(key));
        }
        if !self.trusted {
            head.headers.remove(SERVED_BY);
        }
        Ok(())
    }

    pub(crate) fn malformed(&self, what: &'static str) -> AttemptError {
        AttemptError::Malformed { uri: self.uri.clone(), what }
    }

    /// Describes why a connection failed. The text may come from the server, so if that is not trusted, it is
    /// logged here, and the caller only gets a hint to look at the log.
    pub fn cause(&self, error: &(dyn StdError + 'static)) -> String {
        if self.trusted {
            return chain(error);
        }
        tracing::warn!(target: "wardkeep::error", peer = self.uri,
            "the connection to an untrusted server failed: {}", chain(error));
        "see the log of the calling process".to_owned()
    }
}

/// Whether a request's `grpc-accept-encoding` names this encoding.
pub(crate) fn accepts(accepted: Option<&str>, encoding: &str) -> bool {
    accepted.unwrap_or_default().split(',').any(|name| name.trim() == encoding)
}

/// Why a stream is ended by the client.
pub(crate) const FROZEN: &str = "the server is frozen: it answers neither health checks nor new connections";

// What `malformed` says of a reply.
pub(crate) const BAD_FLAG: &str = "a message has an invalid compression flag";
pub(crate) const NOT_ONE: &str = "a unary reply must have exactly one message";

/// Reads the error from the trailers of a reply; `None` if the call succeeded.
///
/// # Errors
/// Fails if the trailers have no status, or if they say OK after half a message.
pub fn end(
    peer: &Peer,
    trailers: &mut HeaderMap,
    seen: &Framing,
    keeps_status: bool,
) -> Result<Option<Error>, AttemptError> {
    if find_header(trailers, &GRPC_STATUS).is_none() {
        return Err(peer.malformed("its trailers have no grpc-status"));
    }
    match peer.failure(trailers, keeps_status) {
        None if !seen.is_whole() => Err(peer.malformed("it ended inside a message")),
        failure => Ok(failure),
    }
}

/// Why a reply stopped without trailers: either its body ended, or the server reset the stream with
/// `NO_ERROR`.
pub(crate) fn unended(peer: &Peer, body: &Body) -> AttemptError {
    if http_body::Body::is_end_stream(body) {
        return peer.malformed("it ended without trailers");
    }
    AttemptError::Transport { uri: peer.uri.clone(), cause: "the stream was reset: NO_ERROR".to_owned() }
}

/// Whether this is how tonic's server reports that the `grpc-timeout` of a call has expired.
pub fn is_timeout(error: &Error) -> bool {
    error.code() == Code::Cancelled && error.what() == "Timeout expired"
}
