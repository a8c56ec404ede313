//! How far a call has come.

use std::sync::{Arc, atomic::AtomicBool};

use http::{HeaderMap, HeaderValue, Response};
use tonic::body::Body;
use wardkeep_proto::{
    headers::{GRPC_STATUS, find_header},
    protocol::http::message::HttpReply,
    sync::Mutex,
    v1,
};

use crate::{fatal_requests::NotedRequest, stall::Tracked, ward::WorkGuard};

/// State of a call that its request body, its handler and its response body share.
#[derive(Debug)]
pub(crate) struct CallProgress {
    pub(crate) work: WorkGuard,
    /// Set if the ward can stall.
    pub(crate) tracked: Option<Arc<Tracked>>,
    /// The caller disconnected before it had sent the whole request.
    pub(crate) caller_gone: AtomicBool,
    noted: Mutex<Noted>,
}

/// What the call is about, from its first message until the handler answers.
#[derive(Debug, Default)]
struct Noted {
    request: Option<NotedRequest>,
    /// The first message may arrive after the answer has begun.
    answered: bool,
}

impl CallProgress {
    pub(crate) fn new(work: WorkGuard, tracked: Option<Arc<Tracked>>) -> Arc<Self> {
        Arc::new(Self { work, tracked, caller_gone: AtomicBool::new(false), noted: Mutex::default() })
    }

    /// The next step is up to the caller. Until then, the call does not age.
    pub(crate) fn pause(&self) {
        self.work.pause();
        self.set_working(false);
    }

    /// Ends a pause.
    pub(crate) fn resume(&self) {
        self.work.resume();
        self.set_working(true);
    }

    /// The call has made progress, so its age begins again.
    pub(crate) fn renew(&self) {
        self.work.renew();
        self.set_working(false);
        self.set_working(true);
    }

    fn set_working(&self, is_working: bool) {
        if let Some(tracked) = &self.tracked {
            tracked.set_working(is_working);
        }
    }

    /// The process that worked on the call has died. Returns the request if it may be the cause.
    pub(crate) fn cut_off(&self) -> Option<v1::RequestId> {
        self.noted.lock().request.as_ref()?.cut_off()
    }

    pub(crate) fn note(&self, request: Option<NotedRequest>) {
        let mut noted = self.noted.lock();
        if !noted.answered {
            noted.request = request;
        }
    }

    /// The handler has answered with this reply, or has failed (`None`). The request does not count any more if
    /// something dies.
    ///
    /// A Rust handler that fails has its status in the headers. The gRPC reply of a program may still fail in its trailers,
    /// so [`Self::program_ended`] has to follow.
    pub(crate) fn answered(&self, reply: Option<&Response<Body>>, is_program: bool) {
        let mut noted = self.noted.lock();
        noted.answered = true;
        let Some(mut request) = noted.request.take() else { return };
        let Some(reply) = reply else { return };
        let head = reply.headers();
        // Most replies have only a `content-type`.
        let status = if head.len() > 1 { find_header(head, &GRPC_STATUS) } else { None };
        match status {
            Some(status) => request.end(is_success(status)),
            None if is_program && HttpReply::of(reply).is_none() => {
                request.reply_begun();
                noted.request = Some(request);
            }
            None => request.end(true),
        }
    }

    /// The reply of a program has ended with these trailers.
    pub(crate) fn program_ended(&self, trailers: &HeaderMap) {
        let request = self.noted.lock().request.take();
        if let Some(request) = request {
            request.end(find_header(trailers, &GRPC_STATUS).is_some_and(is_success));
        }
    }
}

/// Whether a status shows that the ward could do its work: `OK` or `NOT_FOUND`. Other refusals often come before it
/// needs a dependency.
fn is_success(status: &HeaderValue) -> bool {
    status == "0" || status == "5"
}
