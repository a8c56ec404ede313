//! Sees how a call ends, and changes nothing about it.

use std::{
    pin::Pin,
    task::{Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use http::{HeaderMap, Response, StatusCode};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use tokio::time::Instant;
use tonic::body::Body;
use wardkeep_proto::{
    error::Code,
    framing::{Framing, messages},
    headers::REFUSED,
    protocol::http::{
        client_error,
        message::{HttpReply, whole_content},
    },
};

use crate::{results::Outcome, serving::status_of};

/// The status of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) code: Code,
    /// It is the server's fault.
    pub(super) is_failure: bool,
}

impl Status {
    pub(super) const LATE: Self = Self { code: Code::DeadlineExceeded, is_failure: true };

    pub(super) fn of(end: &HeaderMap) -> Option<Self> {
        let (code, message) = status_of(end)?;
        Some(Self::new(code, &message))
    }

    /// `None` if the trailers will say it.
    pub(super) fn of_head(head: &HeaderMap, http: Option<&HttpReply>) -> Option<Self> {
        let failure = Self::of(head).filter(|it| http.is_none() || it.code != Code::Ok);
        failure.or_else(|| Some(Self::new(client_error(http?.status).unwrap_or(Code::Ok), "")))
    }

    fn new(code: Code, message: &str) -> Self {
        let outcome = Outcome::of(code, message, Duration::ZERO);
        Self { code, is_failure: matches!(outcome, Some(Outcome::Failed | Outcome::Late(_))) }
    }
}

/// How a call has ended.
#[derive(Debug, Default)]
pub(super) struct Ending {
    /// `None` if it was cancelled, or refused for the moment before it began.
    pub(super) status: Option<Status>,
    pub(super) took: Duration,
    /// The body of the reply. `None` if it is longer than what was to be kept.
    pub(super) body: Option<Vec<u8>>,
    /// Its headers and trailers, if the body was to be kept.
    pub(super) metadata: HeaderMap,
    /// The head of an HTTP reply, if the body was to be kept.
    pub(super) http: Option<HttpReply>,
}

impl Ending {
    pub(super) fn is_answer(&self) -> bool {
        self.status.is_some_and(|status| !status.is_failure)
    }

    /// Set for an HTTP reply that was to be kept.
    pub(super) fn http_status(&self) -> Option<StatusCode> {
        Some(self.http.as_ref()?.status)
    }

    pub(super) fn is_http_success(&self) -> bool {
        self.is_answer() && self.http_status().is_some_and(|it| it.is_success())
    }

    /// The message of a unary reply, unless it is compressed or was not kept.
    pub(super) fn message(&self) -> Option<&[u8]> {
        messages(self.body.as_deref().filter(|body| body.first() == Some(&0))?).next()
    }
}

/// Reports the ending when it is known, or when this is dropped.
struct Observer<F: FnOnce(Ending)> {
    begun: Instant,
    deadline: Option<Instant>,
    keep: usize,
    /// Without its status and its time.
    ending: Ending,
    /// The status and the time of an HTTP reply, which are known before its body.
    at_head: Option<(Status, Duration)>,
    report: Option<F>,
}

impl<F: FnOnce(Ending)> Observer<F> {
    fn keep_metadata(&mut self, more: Option<&HeaderMap>) {
        if self.keep > 0 {
            for (key, value) in more.into_iter().flatten() {
                self.ending.metadata.append(key, value.clone());
            }
        }
    }

    fn keep_data(&mut self, chunk: &[u8]) {
        self.ending.body.take_if(|kept| kept.len() + chunk.len() > self.keep);
        if let Some(kept) = &mut self.ending.body {
            kept.extend_from_slice(chunk);
        }
    }

    fn end(&mut self, status: Option<Status>) {
        if let Some(report) = self.report.take() {
            let took = self.at_head.map_or_else(|| self.begun.elapsed(), |(_, took)| took);
            report(Ending { status, took, ..std::mem::take(&mut self.ending) });
        }
    }
}

impl<F: FnOnce(Ending)> Drop for Observer<F> {
    fn drop(&mut self) {
        let left = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let is_late = matches!(Outcome::of_dropped(self.begun.elapsed(), left), Outcome::Late(_));
        self.end(is_late.then_some(Status::LATE));
    }
}

/// Calls `report` once, however the call ends. `left` is the time until its deadline. Up to `keep` bytes of the
/// reply are kept.
pub(super) fn observed(
    left: Option<Duration>,
    keep: usize,
    reply: BoxFuture<'static, Response<Body>>,
    report: impl FnOnce(Ending) + Send + Unpin + 'static,
) -> BoxFuture<'static, Response<Body>> {
    let begun = Instant::now();
    let deadline = left.map(|left| begun + left);
    let ending = Ending { body: Some(Vec::new()), ..Ending::default() };
    let mut observer = Observer { begun, deadline, keep, ending, at_head: None, report: Some(report) };
    Box::pin(reply.map(move |mut reply| {
        observer.keep_metadata(Some(reply.headers()));
        let Some(status) = Status::of_head(reply.headers(), HttpReply::of(&reply)) else {
            return reply.map(|body| observed_body(body, observer));
        };
        observer.ending.http = if keep > 0 { HttpReply::of(&reply).cloned() } else { None };
        match &observer.ending.http {
            Some(head) if head.is_subscription => observer.ending.body = None,
            Some(_) => match whole_content(reply.body_mut()) {
                Some(content) => observer.keep_data(&content),
                None => {
                    observer.at_head = Some((status, begun.elapsed()));
                    return reply.map(|body| observed_body(body, observer));
                }
            },
            None => {}
        }
        // That a caller or a service is refused is an answer.
        let may_pass = matches!(status.code, Code::Unavailable | Code::ResourceExhausted);
        let is_refused = may_pass && reply.headers().contains_key(REFUSED);
        observer.end((!is_refused).then_some(status));
        reply
    }))
}

fn observed_body(mut body: Body, mut observer: Observer<impl FnOnce(Ending) + Send + 'static>) -> Body {
    let frames = stream::poll_fn(move |cx| {
        let frame = ready!(Pin::new(&mut body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => match frame.data_ref() {
                Some(chunk) => observer.keep_data(chunk),
                // Those of an HTTP reply are the application's.
                None if observer.at_head.is_some() => {
                    observer.end(observer.at_head.map(|(status, _)| status))
                }
                None => {
                    observer.keep_metadata(frame.trailers_ref());
                    observer.end(frame.trailers_ref().and_then(Status::of));
                }
            },
            Some(Err(status)) => observer.end(Some(Status::new(status.code().into(), status.message()))),
            None => {
                let status = observer.at_head.map_or(Status::new(Code::Unknown, ""), |(status, _)| status);
                observer.end(Some(status));
            }
        }
        Poll::Ready(frame)
    });
    Body::new(StreamBody::new(frames))
}

/// The body of a unary request or reply, in memory.
pub(super) struct Whole {
    chunks: Vec<Bytes>,
    pub(super) trailers: Option<HeaderMap>,
}

impl Whole {
    /// If the body has several messages or breaks off, the error is a body that goes on in the same way.
    pub(super) async fn read(mut body: Body) -> Result<Self, Body> {
        let (mut whole, mut framing) = (Self { chunks: Vec::new(), trailers: None }, Framing::default());
        let rest = loop {
            match body.frame().await.map(|frame| frame.map(Frame::into_data)) {
                None => return Ok(whole),
                Some(Ok(Err(frame))) => return Ok(Self { trailers: frame.into_trailers().ok(), ..whole }),
                Some(Err(status)) => break stream::iter([Err(status)]).left_stream(),
                Some(Ok(Ok(chunk))) => {
                    framing.feed(&chunk);
                    whole.chunks.extend(Some(chunk).filter(|chunk| !chunk.is_empty()));
                    if framing.begun > 1 {
                        break BodyStream::new(body).right_stream();
                    }
                }
            }
        };
        Err(Body::new(StreamBody::new(BodyStream::new(whole.body()).chain(rest))))
    }

    pub(super) fn body(&self) -> Body {
        let frames = self.chunks.clone().into_iter().map(Frame::data);
        let frames = frames.chain(self.trailers.clone().map(Frame::trailers));
        Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, tonic::Status>))))
    }
}
