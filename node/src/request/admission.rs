//! Admission: a call that arrives while its ward is busy waits here for a permit, or is refused.

use std::{sync::Arc, time::Duration};

use http::Response;
use tokio::{task::yield_now, time::Instant};
use tonic::body::Body;
use tracing::Instrument as _;
use wardkeep_proto::{Error, context};
use wardkeep_server::well_formed::unbegun;

use crate::{
    error::NodeError,
    overload::{CallPermit, Entry, OverLimit, QueueFull},
    request::Call,
};

/// Callers without a deadline probably wait at least this long.
const PATIENCE: Duration = Duration::from_millis(500);

/// Why a call was not admitted. Its handler must not run.
pub(crate) enum Rejection {
    /// The ward has too many calls.
    Full(QueueFull),
    /// The caller's tenant has used what it may use.
    OverLimit(OverLimit),
    /// The call has ended, or its ward stops.
    Ended(Error),
}

impl From<QueueFull> for Rejection {
    fn from(full: QueueFull) -> Self {
        Self::Full(full)
    }
}

impl From<OverLimit> for Rejection {
    fn from(over: OverLimit) -> Self {
        Self::OverLimit(over)
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        Self::Ended(error)
    }
}

impl Call {
    /// Takes a place in the ward, or in its queue. `None` if the ward takes any number of calls.
    pub(crate) fn arrive(&self, now: Instant) -> Option<Entry> {
        let mut entry = self.live.call_queue.as_ref()?.arrive(now, self.priority, self.tenant());
        if let Entry::Waits(waiting) = &mut entry {
            waiting.patient_until = now + self.context().limit(now).map_or(PATIENCE, |limit| limit * 9 / 10);
        }
        Some(entry)
    }

    /// Waits until the handler may start. Returns the call's permit, if its ward has a limit.
    ///
    /// # Errors
    /// Fails if the queue is full, or if the call ends or its ward stops first.
    pub(crate) async fn admit(&self, entry: Option<Entry>) -> Result<Option<Arc<CallPermit>>, Rejection> {
        // The ward may have begun to stop since the router found its route. It might not wait for this call.
        let mut now = Instant::now();
        if self.should_end(now) || self.incarnation().is_stopped() {
            return Err(self.ending().into());
        }
        let permit = match entry {
            None => return Ok(self.begin(now).map(|()| None)?),
            Some(Entry::Admitted(permit)) => permit,
            Some(entry) => Box::pin(self.wait_for_permit(entry)).await.inspect(|_| now = Instant::now())?,
        };
        if permit.is_contended() {
            // While there is always something to run, tokio looks at its sockets only after 61 polls. If handlers
            // compute for long, calls would wait there, unseen. It also looks after a yield.
            yield_now().await;
            now = Instant::now();
            if self.should_end(now) {
                return Err(self.ending().into());
            }
        }
        self.begin(now)?;
        Ok(Some(Arc::new(permit)))
    }

    async fn wait_for_permit(&self, entry: Entry) -> Result<CallPermit, Rejection> {
        let incarnation = self.incarnation();
        let entered = context::scope(self.context().clone(), async {
            tokio::select! {
                biased;
                () = self.cancelled_or_expired() => Err(self.ending().into()),
                () = incarnation.stopped() => Err(self.ending().into()),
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
            Rejection::Full(QueueFull { pushback, limit, is_adaptive, waiting }) => {
                self.live.refusal.reply(now, || {
                    let ward = self.incarnation().ward.to_string();
                    let full = NodeError::QueueFull { ward, limit, is_adaptive, waiting, pushback };
                    unbegun(self.fail(full.into()))
                })
            }
            Rejection::OverLimit(OverLimit { tenant, limit, wait }) => {
                queue.inspect(|queue| queue.refused_tenant(&tenant.name, &limit));
                tenant.refusal.reply(now, || {
                    let tenant = tenant.name.to_string();
                    unbegun(self.fail(NodeError::OverLimit { tenant, limit, pushback: wait }.into()))
                })
            }
        };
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
