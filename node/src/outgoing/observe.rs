//! Follows one outgoing call to its end, however that comes.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable};
use http::{HeaderMap, HeaderValue, Request};
use http_body::Frame;
use tokio::time::Instant;
use tonic::{Status, body::Body};
use uuid::Uuid;
use wardkeep_proto::{
    Error,
    context::{self, parse_timeout},
    error::{Code, read_headers},
    headers::{self, GRPC_STATUS, find_header},
    outgoing::{Observer, Reply},
    protocol::{grpc::is_about_server, http::message::HttpReply},
};

use super::{CopyCalls, Ending, Waiting, canary, copy::Setback};
use crate::{error::NodeError, results::Outcome};

impl Observer for CopyCalls {
    fn observe(
        self: Arc<Self>,
        mut request: Request<Body>,
        is_stream: bool,
        send: &dyn Fn(Request<Body>) -> Reply,
    ) -> Reply {
        if is_about_server(request.uri().path()) {
            return send(request);
        }
        self.state().count(request.uri().path());
        if self.is_shadowed() {
            request.headers_mut().insert(headers::SHADOW, HeaderValue::from_static("1"));
            return send(request);
        }
        let (abort, aborted) = AbortHandle::new_pair();
        let Some(mut call) = Call::begin(self, &request, is_stream, abort) else { return send(request) };
        let reply = Abortable::new(send(request), aborted);
        Box::pin(async move {
            let reply = reply.await.unwrap_or_else(|_| Err(call.given_up()));
            let reply = reply.inspect_err(|status| call.fail(&Error::from_status(status)))?;
            call.replied(reply.headers());
            if find_header(reply.headers(), &GRPC_STATUS).is_some() {
                call.end_with(reply.headers());
                return Ok(reply);
            }
            if HttpReply::of(&reply).is_some() {
                call.end(Some(Outcome::Answered), None);
                return Ok(reply);
            }
            Ok(reply.map(|body| Body::new(Observed { body, call })))
        })
    }
}

/// Counts as cancelled if it is dropped before its end.
struct Call {
    copy: Arc<CopyCalls>,
    method: Arc<str>,
    /// Its place among the calls that wait, until its reply begins.
    key: Option<u64>,
    is_stream: bool,
    began: Instant,
    /// The time until its reply began.
    took: Option<Duration>,
    timeout: Option<Duration>,
    request_id: Option<Uuid>,
    traceparent: Option<HeaderValue>,
    has_ended: bool,
}

impl Call {
    fn begin(
        copy: Arc<CopyCalls>,
        request: &Request<Body>,
        is_stream: bool,
        abort: AbortHandle,
    ) -> Option<Self> {
        let began = Instant::now();
        let mut ward = copy.ward().state();
        let method = ward.name(request.uri().path())?;
        let key = (!is_stream).then_some(ward.next_key);
        if let Some(key) = key {
            ward.next_key += 1;
            ward.waiting.insert(
                key,
                Waiting {
                    copy: copy.number,
                    method: method.clone(),
                    began,
                    is_excuse: false,
                    may_have_harmed: false,
                    abort,
                },
            );
        }
        drop(ward);
        let text = |name| find_header(request.headers(), &name)?.to_str().ok();
        // A Rust ward's client adds these itself, later.
        let outer = context::current();
        let outer_limit = outer.as_ref().and_then(|outer| outer.limit(began));
        let request_id = text(headers::REQUEST_ID).and_then(|id| id.parse().ok());
        Some(Self {
            copy,
            method,
            key,
            is_stream,
            began,
            took: None,
            timeout: text(headers::GRPC_TIMEOUT).and_then(parse_timeout).into_iter().chain(outer_limit).min(),
            request_id: request_id.or(outer.map(|outer| outer.request_id)),
            traceparent: find_header(request.headers(), &headers::TRACEPARENT).cloned(),
            has_ended: false,
        })
    }

    fn given_up(&self) -> Status {
        let error =
            NodeError::WaitedTooLong { method: self.method.to_string(), waited: self.began.elapsed() };
        Error::from(error).into()
    }

    fn replied(&mut self, head: &HeaderMap) {
        self.took = Some(self.began.elapsed());
        if let Some(reply) = canary::Reply::of(&self.method, head, self.began) {
            self.copy.state().replies.add(reply);
        }
    }

    /// Without descriptors, a reply that has begun and then makes its caller wait is taken for a stream.
    fn becomes_stream(&mut self) {
        self.is_stream = true;
        if let Some(key) = self.key.take() {
            self.copy.ward().state().waiting.remove(&key);
        }
    }

    fn end_with(&mut self, end: &HeaderMap) {
        if find_header(end, &GRPC_STATUS).is_some_and(|status| status == "0") {
            return self.end(Some(Outcome::Answered), None);
        }
        match read_headers(&mut end.clone()) {
            Some((error, _)) => self.fail(&error),
            None => self.end(None, None),
        }
    }

    fn fail(&mut self, error: &Error) {
        let outcome = match error.code() {
            Code::ResourceExhausted if error.reason() == "TENANT_OVER_LIMIT" => Some(Outcome::Answered),
            Code::ResourceExhausted => Some(Outcome::Failed),
            code => Outcome::of(code, error.what(), self.began.elapsed()),
        };
        self.end(outcome, Some(error));
    }

    fn end(&mut self, outcome: Option<Outcome>, error: Option<&Error>) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        // Subscriptions end with a deadline or a cancellation.
        let outcome =
            outcome.filter(|it| !self.is_stream || matches!(it, Outcome::Answered | Outcome::Failed));
        let took = self.took.unwrap_or_else(|| self.began.elapsed());
        let ending = Ending { began: self.began, took, outcome, error };
        let is_fault = self.copy.ward().state().end(self.key, &self.method, &ending);
        if !is_fault && error.is_none() {
            return;
        }
        let trace = self.traceparent.as_ref().and_then(|text| text.to_str().ok()?.get(3..35));
        self.copy.state().remember(Setback {
            method: self.method.clone(),
            ended: Instant::now(),
            is_fault,
            has_failed: outcome != Some(Outcome::Answered),
            error_id: error.map_or_default(|error| error.id().to_owned()),
            request_id: self.request_id,
            trace_id: trace.map(str::to_owned),
            is_used: false,
        });
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.has_ended {
            let waited = self.began.elapsed();
            let left = self.timeout.map(|timeout| timeout.saturating_sub(waited));
            self.end(Some(Outcome::of_dropped(waited, left)), None);
        }
    }
}

/// The body of a reply.
struct Observed {
    body: Body,
    call: Call,
}

impl http_body::Body for Observed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { body, call } = &mut *self;
        let polled = Pin::new(body).poll_frame(cx);
        if polled.is_pending() {
            call.becomes_stream();
        }
        let frame = ready!(polled);
        match &frame {
            Some(Ok(frame)) => frame.trailers_ref().into_iter().for_each(|trailers| call.end_with(trailers)),
            Some(Err(status)) => call.fail(&Error::from_status(status)),
            None => call.end(None, None),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
