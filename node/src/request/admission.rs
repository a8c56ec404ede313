//! Admission: a call that arrives while its ward is busy waits here for a permit, or is refused.

use std::sync::Arc;

use http::Response;
use tokio::{task::yield_now, time::Instant};
use tonic::{Status, body::Body};
use tracing::Instrument as _;
use wardkeep_proto::{Error, context, error::Code, headers::HEDGE, stable_hash::hash};
use wardkeep_server::well_formed::unbegun;

use crate::{
    error::NodeError,
    overload::{CallInfo, CallPermit, Entry, OverLimit, QueueFull},
    request::{Arrived, Call},
    results::Caller,
    ward::Live,
};

/// Why a call was not admitted. Its handler must not run.
pub(crate) enum Rejection {
    /// The ward has too many calls.
    Full(QueueFull),
    /// The caller's tenant has used what it may use.
    OverLimit(OverLimit),
    /// The call has ended, or its ward stops.
    Ended(Error),
}

/// The reply to a hedge for which the ward has no room. That is no error, and is not counted: the call has another attempt.
pub(super) fn refuse_hedge(live: &Live, arrived: &Arrived) -> Option<Response<Body>> {
    let workers = arrived.options.room_needed.filter(|_| arrived.context.identified)?;
    let request = arrived.context.request_id;
    let has_room = live.call_queue.as_ref().is_none_or(|queue| queue.has_room())
        && live.copies.as_ref().is_none_or(|copies| copies.have_room_for_hedge(request, workers));
    if has_room {
        return None;
    }
    let mut refusal = unbegun(Status::resource_exhausted("there is no room for a hedge").into_http());
    refusal.headers_mut().insert(HEDGE, workers.into());
    Some(refusal)
}

impl Call {
    /// Takes a place in the ward, or in its queue. `None` if the ward takes any number of calls.
    pub(crate) fn arrive(&self, now: Instant) -> Option<Entry> {
        let queue = self.live.call_queue.as_ref()?;
        // A session cannot take the next free worker. It waits at its own copy, where it holds up no other.
        if matches!(self.timing.caller, Some(Caller::Session(_))) && queue.settings.is_only_for_workers() {
            return None;
        }
        let context = self.context();
        let call = CallInfo {
            route: hash(context.method.as_bytes()),
            priority: self.priority,
            request: context.identified.then_some(context.request_id),
            timeout: context.limit(now),
        };
        Some(queue.arrive(now, call, self.tenant()))
    }

    /// Waits until the handler may start. Returns the call's permit, if its ward has a limit.
    ///
    /// # Errors
    /// Fails if the queue is full, or if the call ends or its ward stops first.
    pub(crate) async fn admit(&self, entry: Option<Entry>) -> Result<Option<Arc<CallPermit>>, Rejection> {
        // The ward may have begun to stop since the router found its route. It might not wait for this call.
        let mut now = Instant::now();
        if self.should_end(now) || self.incarnation().is_stopped() {
            return Err(Rejection::Ended(self.ending()));
        }
        let permit = match entry {
            None => return self.begin(now).map(|()| None).map_err(Rejection::Ended),
            Some(Entry::Admitted(permit)) => permit,
            Some(entry) => Box::pin(self.wait_for_permit(entry)).await.inspect(|_| now = Instant::now())?,
        };
        if permit.would_be_limited() {
            self.live.record.results.lock().would_have_limited += 1;
            if let Some(attempt) = self.attempt() {
                attempt.notes.lock().would_have.limited = true;
            }
        }
        if permit.has_waited {
            // While there is always something to run, tokio looks at its sockets only after 61 polls. If handlers
            // compute for long, calls would wait there, unseen. It also looks after a yield.
            yield_now().await;
            now = Instant::now();
            if self.should_end(now) {
                return Err(Rejection::Ended(self.ending()));
            }
        }
        self.begin(now).map_err(Rejection::Ended)?;
        Ok(Some(Arc::new(permit)))
    }

    async fn wait_for_permit(&self, entry: Entry) -> Result<CallPermit, Rejection> {
        let incarnation = self.incarnation();
        let entered = context::scope(self.context().clone(), async {
            tokio::select! {
                biased;
                () = self.cancelled_or_expired() => Err(Rejection::Ended(self.ending())),
                () = incarnation.stopped() => Err(Rejection::Ended(self.ending())),
                admitted = entry.admitted() => admitted.map_err(Rejection::Full),
            }
        });
        entered.instrument(self.span.clone()).await
    }

    /// The reply to a call that was not admitted.
    pub(crate) fn reject(&self, rejection: Rejection) -> Response<Body> {
        let (now, queue) = (Instant::now(), self.live.call_queue.as_ref());
        let mut response = match rejection {
            Rejection::Ended(error) => return unbegun(self.fail(error)),
            Rejection::Full(full) => self
                .live
                .refusal
                .reply(now, || unbegun(self.fail(full.error(&self.incarnation().ward).into()))),
            Rejection::OverLimit(OverLimit { tenant, limit, wait }) => {
                queue.inspect(|queue| queue.refused_tenant(&tenant.name, &limit));
                tenant.refusal.reply(now, || {
                    let tenant = tenant.name.to_string();
                    unbegun(self.fail(NodeError::OverLimit { tenant, limit, pushback: wait }.into()))
                })
            }
        };
        if let Some(attempt) = self.attempt() {
            attempt.notes.lock().reply.code = Some(Code::ResourceExhausted);
        }
        // The reply may have been made for another call.
        self.add_fate_and_load(response.headers_mut());
        response
    }

    /// The error of a call that ended before it was admitted. If the ward is stopping, clients can send the call to
    /// another node, even if its method is not idempotent.
    fn ending(&self) -> Error {
        let incarnation = self.incarnation();
        let withdrawn = self.attempt().is_some_and(|attempt| attempt.is_withdrawn());
        let ends = incarnation.is_stopped() || incarnation.is_aborted();
        if ends && !withdrawn && Instant::now() < self.context().deadline {
            let ward = incarnation.ward.to_string();
            self.within(|| NodeError::WardNotRunning { ward, state: "stopping" }.into())
        } else {
            self.error_before_start()
        }
    }
}
