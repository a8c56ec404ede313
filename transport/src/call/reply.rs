//! The bodies of replies that callers get.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::time::Sleep;
use tonic::{Status, body::Body};
use wardkeep_proto::{
    Error,
    context::{RequestContext, sync_scope},
    framing::Framing,
};

use crate::{
    AttemptError, CallError,
    connection::{BAD_FLAG, BoxError, BoxFuture, FROZEN, NOT_ONE, Peer, peer},
    members::InFlight,
    originated_here,
};

/// What polling a body for its next frame returns.
pub(crate) type PolledFrame = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// A reply that is passed on to the caller as it arrives. The call's deadline still applies, and framing and
/// trailers are checked. The call counts as in flight at its member until the reply ends or is dropped.
pub struct PassThrough {
    /// What was read before the reply won.
    read: VecDeque<Bytes>,
    rest: Option<Body>,
    framing: Framing,
    /// Whether the reply must have exactly one message.
    pub(crate) expects_one: bool,
    /// Whether the call may be repeated.
    pub(crate) repeatable: bool,
    /// See [`Peer::failure`].
    pub(crate) keeps_status: bool,
    peer: Arc<Peer>,
    deadline: Pin<Box<Sleep>>,
    allowed: Duration,
    context: Arc<RequestContext>,
    /// Counts the reply as in flight at its member until it ends.
    pub(crate) in_flight: Option<InFlight>,
    /// Ends a reply without a message when it completes. Set if the descriptors say that it is a stream.
    pub(crate) frozen_at_start: Option<BoxFuture<()>>,
    /// The same for a stream that has had a message.
    pub(crate) frozen: Option<BoxFuture<()>>,
}

impl PassThrough {
    pub fn new(
        read: VecDeque<Bytes>,
        rest: Body,
        framing: Framing,
        peer: Arc<Peer>,
        context: Arc<RequestContext>,
        allowed: Duration,
    ) -> Self {
        Self {
            read,
            rest: Some(rest),
            framing,
            expects_one: false,
            repeatable: false,
            keeps_status: false,
            peer,
            deadline: Box::pin(tokio::time::sleep_until(context.deadline)),
            allowed,
            context,
            in_flight: None,
            frozen_at_start: None,
            frozen: None,
        }
    }

    fn end(&mut self) {
        self.rest = None;
        self.in_flight = None;
    }

    fn check_data(&mut self, chunk: &[u8]) -> Result<(), Status> {
        self.framing.feed(chunk);
        if self.framing.bad_flag { Err(self.failed(self.peer.malformed(BAD_FLAG))) } else { Ok(()) }
    }

    /// Checks the trailers. If they have an error that is not well-formed, it is replaced.
    fn check_end(&mut self, trailers: &mut HeaderMap) -> Result<(), Status> {
        if let Some(in_flight) = &self.in_flight {
            in_flight.link.record_load(trailers);
        }
        let end = || peer::end(&self.peer, trailers, &self.framing, self.keeps_status);
        match sync_scope(self.context.clone(), end) {
            Ok(Some(failure)) if originated_here(&failure) => {
                sync_scope(self.context.clone(), || failure.record())
            }
            Ok(None) if self.expects_one && self.framing.complete != 1 => {
                return Err(self.failed(self.peer.malformed(NOT_ONE)));
            }
            Ok(_) => {}
            Err(malformed) => return Err(self.failed(malformed)),
        }
        self.end();
        error_within_message(&self.framing, trailers).map_or(Ok(()), Err)
    }

    /// Ends the reply with this error.
    fn failed(&mut self, error: AttemptError) -> Status {
        self.end();
        sync_scope(self.context.clone(), || {
            let error = Error::from(error);
            error.record();
            error.into()
        })
    }

    /// Ends the reply because its connection or stream failed.
    fn broken(&mut self, cause: String) -> Status {
        let (method, node, uri) =
            (self.context.method.to_string(), self.peer.name.clone(), self.peer.uri.clone());
        self.cut_short(CallError::ReplyBroken { method, node, uri, cause })
    }

    fn cut_short(&mut self, error: CallError) -> Status {
        self.end();
        let error = if self.repeatable { error } else { error.for_sent_once() };
        sync_scope(self.context.clone(), || error.into_error().into())
    }
}

impl http_body::Body for PassThrough {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let this = &mut *self;
        if let Some(chunk) = this.read.pop_front() {
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        let Some(rest) = this.rest.as_mut() else { return Poll::Ready(None) };
        let Poll::Ready(frame) = Pin::new(&mut *rest).poll_frame(cx) else {
            // A server with one thread may send its headers, and then look frozen while it works on a unary call.
            let is_flowing = !this.expects_one && this.framing.begun > 0;
            let frozen = if is_flowing { &mut this.frozen } else { &mut this.frozen_at_start };
            if frozen.as_mut().is_some_and(|frozen| frozen.as_mut().poll(cx).is_ready()) {
                return Poll::Ready(Some(Err(this.broken(FROZEN.to_owned()))));
            }
            ready!(this.deadline.as_mut().poll(cx));
            let (method, allowed) = (this.context.method.to_string(), this.allowed);
            let overdue = CallError::Deadline { method, allowed, attempts: Vec::new() };
            return Poll::Ready(Some(Err(this.cut_short(overdue))));
        };
        Poll::Ready(match frame {
            Some(Ok(mut frame)) => {
                if let Some(in_flight) = &this.in_flight {
                    in_flight.link.signs_of_life.fetch_add(1, Relaxed);
                }
                let checked = match frame.data_ref() {
                    Some(chunk) => this.check_data(chunk),
                    None => frame.trailers_mut().map_or(Ok(()), |trailers| this.check_end(trailers)),
                };
                Some(checked.map(|()| frame))
            }
            Some(Err(cause)) => {
                let cause = this.peer.cause(&cause);
                Some(Err(this.broken(cause)))
            }
            None => match peer::unended(&this.peer, rest) {
                AttemptError::Transport { cause, .. } => Some(Err(this.broken(cause))),
                malformed => Some(Err(this.failed(malformed))),
            },
        })
    }
}

/// The error of a reply that ends within a message. It has to be the body's error, because tonic ignores the trailers then.
pub(super) fn error_within_message(framing: &Framing, trailers: &HeaderMap) -> Option<Status> {
    if framing.is_whole() { None } else { Status::from_header_map(trailers) }
}

/// Converts any body into tonic's type.
pub fn body<B>(body: B) -> Body
where
    B: http_body::Body<Error: Into<BoxError>> + Send + 'static,
{
    let bytes = |mut data: B::Data| -> Bytes { data.copy_to_bytes(data.remaining()) };
    Body::new(body.map_frame(move |frame| frame.map_data(bytes)).map_err(Into::into))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(len: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend(u32::try_from(len).unwrap().to_be_bytes());
        bytes.resize(5 + len, 7);
        bytes
    }

    #[test]
    fn messages_are_found_however_their_bytes_are_split() {
        let bytes = [message(0), message(3), message(300), message(0)].concat();
        for size in [1, 2, 3, 5, 7, 64, 1_000] {
            let mut framing = Framing::default();
            bytes.chunks(size).for_each(|chunk| framing.feed(chunk));
            assert_eq!((framing.begun, framing.complete), (4, 4), "chunks of {size}");
            assert!(framing.is_whole());
        }
    }

    #[test]
    fn a_message_begins_at_its_first_byte_and_completes_at_its_last() {
        let mut framing = Framing::default();
        let two = [message(2), message(2)].concat();
        framing.feed(&two[..6]);
        assert_eq!((framing.begun, framing.complete), (1, 0));
        framing.feed(&two[6..7]);
        assert_eq!((framing.begun, framing.complete), (1, 1));
        framing.feed(&two[7..8]);
        assert_eq!((framing.begun, framing.complete), (2, 1));
        assert!(!framing.is_whole());
    }
}
