//! Keeps slow visitors from holding the workers of a server that has few (decision 24).
//!
//! The body of an [`upload`] or a [`download`] waits in a [`spool`], if its length is known. Beyond the bounds, it streams.

mod download;
mod spool;
mod upload;

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{
    HeaderMap, Method,
    header::{CONTENT_LENGTH, CONTENT_RANGE},
    request::Parts,
};
use http_body::{Body, Frame};
use tonic::Status;

pub(super) use self::{download::relieve, upload::receive};

/// A server that has shown more workers than this has no fixed number of them.
pub(super) const FEW_WORKERS: usize = 32;

/// The longest body that is kept.
pub(super) const MAX_BODY_BYTES: u64 = 100 << 20;

/// The time in which a caller has to send some more. An HTTP/1 connection ends just before.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(65);

type Item = Result<Frame<Bytes>, Status>;

/// A body that knows its last frame. hyper reads no further than the length, and what has not ended by then counts as cut off.
struct Frames {
    /// Each with whether it is the last.
    frames: BoxStream<'static, (Item, bool)>,
    has_ended: bool,
}

impl Frames {
    fn new(frames: BoxStream<'static, (Item, bool)>) -> Self {
        Self { frames, has_ended: false }
    }
}

impl Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let next = ready!(self.frames.poll_next_unpin(cx));
        self.has_ended = next.as_ref().is_none_or(|(_, is_last)| *is_last);
        Poll::Ready(next.map(|(item, _)| item))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

pub(super) fn length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Whether a program may keep the part of a body that has arrived, so that its caller can go on from there: tus, Google's and the
/// IETF's resumable uploads, and ranges as in WebDAV and container registries.
pub(super) fn may_be_resumed(head: &Parts) -> bool {
    let is_of_upload =
        |name: &str| ["upload-", "tus-", "x-goog-upload-"].iter().any(|it| name.starts_with(it));
    head.method == Method::PATCH
        || head.headers.contains_key(CONTENT_RANGE)
        || head.headers.keys().any(|name| is_of_upload(name.as_str()))
}

fn unreadable(error: std::io::Error) -> Status {
    Status::unavailable(format!("a buffered body cannot be read: {error}"))
}
