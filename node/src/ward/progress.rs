//! How far a call has come.

use std::sync::{Arc, Mutex, PoisonError, atomic::AtomicBool};

use wardkeep_proto::v1;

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
        self.noted.lock().unwrap_or_else(PoisonError::into_inner).request.as_ref()?.cut_off()
    }

    pub(crate) fn note(&self, request: Option<NotedRequest>) {
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        if !noted.answered {
            noted.request = request;
        }
    }

    /// The handler has answered, so the request does not count any more if something dies.
    pub(crate) fn answered(&self) {
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        *noted = Noted { request: None, answered: true };
    }
}
