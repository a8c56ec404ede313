//! Passes a call on to a copy of a program. [`Forwarding::run`] has its steps.
//!
//! [`grpc`] and [`http`] send it, each in its way. [`faults`] says what follows if a copy gives no reply.

mod faults;
mod grpc;
mod http;

use std::{
    ops::ControlFlow,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};

use ::http::{Request, Response, request::Parts};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tonic::{Status, body::Body};
use wardkeep_proto::{
    affinity::Affinity,
    headers::{DELIVERY, find_header},
    protocol::http::message::HttpRequest,
};
use wardkeep_server::boxed_service::Serve;
use wardkeep_transport::check;

use self::faults::History;
use super::{
    copies::{CallInProgress, Choice, Copies, Lease, Turn},
    frozen::until_stream_is_lost,
    retries::Retries,
    upstream::Fault,
};
use crate::{
    overload::QueueFull,
    ward::{CallProgress, ServiceRecord, WardContext},
};

/// An extension of a failed reply: it does not count for the ward's results, mostly because the request was at fault.
#[derive(Clone, Copy)]
pub(crate) struct CallersFault;

pub(crate) fn callers_fault(mut reply: Response<Body>) -> Response<Body> {
    reply.extensions_mut().insert(CallersFault);
    reply
}

/// An extension of a request: only one copy may answer. Consecutive numbers choose different ones.
#[derive(Clone, Copy)]
pub(crate) struct OneCopy(pub(crate) usize);

/// The service of a program ward.
pub(super) struct Forward {
    copies: Arc<Copies>,
    record: Arc<ServiceRecord>,
    retries: Arc<Retries>,
}

impl Forward {
    pub(super) fn new(copies: Arc<Copies>, record: Arc<ServiceRecord>, observes: bool) -> Self {
        Self { copies, record, retries: Arc::new(Retries::new(observes)) }
    }

    /// `Err` has the head of a call that has not come along the request path: a question of the node's own reflection, or a
    /// shadowed call to a candidate.
    fn begin(&self, mut head: Parts, may_repeat: bool, streams: bool) -> Result<Forwarding, Box<Parts>> {
        let Some((context, progress)) = head.extensions.remove().zip(head.extensions.remove()) else {
            return Err(Box::new(head));
        };
        Ok(Forwarding {
            copies: self.copies.clone(),
            retries: self.retries.clone(),
            affinity: Affinity::read(&head.headers),
            is_job: find_header(&head.headers, &DELIVERY).is_some(),
            head,
            may_repeat,
            is_safe: may_repeat,
            streams,
            context,
            progress,
            bad_request: OnceLock::new(),
        })
    }
}

impl Serve for Forward {
    fn serve(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        match HttpRequest::of(&request) {
            Some(message) => self.serve_http(message.clone(), request),
            None => self.serve_grpc(request),
        }
    }
}

/// A request in one of the two protocols.
trait Payload {
    /// Whether a copy can still get all of it.
    fn can_be_sent(&self) -> bool;

    /// Whether it can be taken away from a copy that has it.
    fn can_move(&self) -> bool;

    /// Makes the call at one copy, and counts it there.
    async fn send(&mut self, call: &Arc<Forwarding>, lease: Lease) -> Result<Response<Body>, Fault>;
}

/// A call on its way to the copies.
struct Forwarding {
    copies: Arc<Copies>,
    retries: Arc<Retries>,
    head: Parts,
    may_repeat: bool,
    /// It changes nothing, so it may be repeated while a copy may still be working on it.
    is_safe: bool,
    is_job: bool,
    /// See [`CallInProgress`].
    streams: bool,
    affinity: Option<Affinity>,
    context: WardContext,
    progress: Arc<CallProgress>,
    /// Why a streamed request could not be read. That is not the program's fault.
    bad_request: OnceLock<Box<Status>>,
}

impl Forwarding {
    /// Tries copies until one replies, or the call may not go on.
    async fn run(self: &Arc<Self>, payload: &mut impl Payload) -> Response<Body> {
        let excluded = self.head.extensions.get().map(|OneCopy(turn)| self.copies.all_but(*turn));
        let mut history = History::without(excluded.unwrap_or_default());
        loop {
            let lease = match self.choose_copy(&history.tried).await {
                Ok(Some(lease)) => lease,
                Ok(None) => return self.give_up(history),
                Err(full) => return self.give_up(history.or_else(full.error(self.context.ward()))),
            };
            let endpoint = lease.copy.endpoint.clone();

            let fault = match self.attempt(lease, payload, &history.tried).await {
                Ok(reply) => {
                    self.retries.answered(|| self.copies.now(), self.path(), history.repeat);
                    return reply;
                }
                Err(fault) => fault,
            };

            if self.may_repeat && !self.is_safe && fault == Fault::Closed {
                history.may_still_run |= !Box::pin(endpoint.ends_soon()).await;
            }
            match self.after_fault(&mut history, &endpoint, &fault, payload.can_be_sent()) {
                ControlFlow::Continue(()) => {}
                ControlFlow::Break(Some(reply)) => return reply,
                ControlFlow::Break(None) => return self.give_up(history),
            }
        }
    }

    fn path(&self) -> &str {
        self.head.uri.path()
    }

    fn is_session(&self) -> bool {
        self.affinity.and_then(Affinity::session).is_some()
    }

    /// See [`ALLOWANCE`](wardkeep_proto::headers::ALLOWANCE).
    fn sender_repeats(&self) -> bool {
        self.context.options().keeps_allowance
    }

    /// Takes a worker of the best copy that is not among `tried`. `None` if there is no such copy, and none is about to come.
    async fn choose_copy(&self, tried: &[u64]) -> Result<Option<Lease>, QueueFull> {
        loop {
            // Each copy has the whole stall timeout.
            self.progress.work.pause();
            let is_in_time = self.copies.wait().await;
            self.progress.work.renew();

            let (call, left) = self.describe();
            let lease = match self.copies.lease(tried, call, left, Turn::Arrived) {
                None => None,
                Some(Choice::Leased(lease)) => Some(lease),
                Some(Choice::WaitIn(line, patience)) => {
                    self.progress.work.pause();
                    let lease =
                        Box::pin(self.copies.lease_in_turn(line, patience, tried, || self.describe())).await;
                    self.progress.work.renew();
                    lease?
                }
            };
            if lease.is_some() || !is_in_time || !Box::pin(self.copies.expects_other(tried)).await {
                return Ok(lease);
            }
        }
    }

    /// The call as a copy counts it, and the time that it has left.
    fn describe(&self) -> (CallInProgress, Option<Duration>) {
        let request = self.context.request();
        let now = Instant::now();
        let call = CallInProgress {
            method: request.map_or_default(|it| it.method.clone()),
            progress: self.progress.clone(),
            sent: self.copies.at(now),
            streams: self.streams,
            is_job: self.is_job,
            is_hedge: self.context.options().room_needed > Some(0),
            request: if self.may_repeat { request.map(|it| (it.request_id, it.attempt)) } else { None },
            affinity: self.affinity,
            is_overtaken: false,
        };
        (call, request.and_then(|it| it.limit(now)))
    }

    /// Makes the call at one copy, for as long as that is worth waiting for.
    async fn attempt(
        self: &Arc<Self>,
        lease: Lease,
        payload: &mut impl Payload,
        tried: &[u64],
    ) -> Result<Response<Body>, Fault> {
        let copy = lease.copy.clone();
        let endpoint = &copy.endpoint;
        self.context.set_copy(endpoint.outgoing.clone(), endpoint.id());
        if let Some(attempt) = self.context.attempt() {
            attempt.notes.lock().sent_to(endpoint.number, endpoint.release.load(Relaxed));
        }

        let has_choice = self.is_safe && !self.is_session();
        let can_move = has_choice && !self.retries.are_only_noted && payload.can_move();
        tokio::select! {
            biased;
            answer = payload.send(self, lease) => answer,
            () = self.copies.until_stopped(endpoint, tried, self.sender_repeats()), if can_move => Err(Fault::Silent),
            () = until_stream_is_lost(endpoint.clone(), self.is_safe), if self.streams => Err(Fault::Closed),
            never = check::look_for_worker(&copy), if has_choice => never,
        }
    }
}
