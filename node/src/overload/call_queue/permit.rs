//! The right of one call to run.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use super::CallQueue;
use crate::overload::admission::Times;

/// Lets one call run, until this is dropped.
#[derive(Debug)]
pub(crate) struct CallPermit {
    queue: Arc<CallQueue>,
    admitted: Instant,
    /// The call had to wait before.
    waited: bool,
    state: Mutex<PermitState>,
}

#[derive(Clone, Copy, Debug)]
enum PermitState {
    /// The call has been admitted, and its work has not begun.
    Admitted,
    /// Its work began at this time.
    Working(Instant),
    /// It began at this time, and the handler has answered.
    Answered(Instant),
    /// It waits for its caller, who sends the request slowly.
    Paused(Instant),
    /// It does not count any more.
    Ended,
}

impl CallPermit {
    pub(super) fn new(queue: Arc<CallQueue>, admitted: Instant, waited: bool) -> Self {
        Self { queue, admitted, waited, state: Mutex::new(PermitState::Admitted) }
    }

    fn state(&self) -> MutexGuard<'_, PermitState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether calls had to wait lately, for a place or for a thread.
    pub(crate) fn is_contended(&self) -> bool {
        self.queue.is_late.load(Relaxed) || self.waited
    }

    /// The call's work begins.
    pub(crate) fn begin(&self, now: Instant) {
        *self.state() = PermitState::Working(now);
        let queue = &self.queue;
        let busy = Duration::from_nanos(queue.busy.load(Relaxed));
        let is_late = queue.lock().begin(queue.at(now), now.saturating_duration_since(self.admitted), busy);
        if is_late != queue.is_late.load(Relaxed) {
            queue.is_late.store(is_late, Relaxed);
        }
    }

    /// The call waits for its caller. Under an adaptive limit, others may use its place.
    pub(crate) fn pause(&self) {
        let mut state = self.state();
        if let PermitState::Working(since) = *state
            && self.queue.is_adaptive
        {
            *state = PermitState::Paused(since);
            let mut admission = self.queue.lock();
            admission.pause(self.queue.now());
            self.queue.admit(admission);
        }
    }

    /// The call goes on after [`pause`](Self::pause).
    pub(crate) fn resume(&self) {
        let mut state = self.state();
        if let PermitState::Paused(since) = *state {
            *state = PermitState::Working(since);
            self.queue.lock().resume(self.queue.now());
        }
    }

    /// The handler has answered.
    pub(crate) fn answered(&self) {
        let mut state = self.state();
        if let PermitState::Working(since) = *state {
            *state = PermitState::Answered(since);
        }
    }

    /// The first message of a streamed reply is ready. Under an adaptive limit, the call does not count any more:
    /// streams may be idle for hours.
    pub(crate) fn first_message(&self) {
        if self.queue.is_adaptive {
            self.end();
        }
    }

    fn end(&self) {
        let state = std::mem::replace(&mut *self.state(), PermitState::Ended);
        if matches!(state, PermitState::Paused(_) | PermitState::Ended) {
            return;
        }
        let (queue, now) = (&self.queue, Instant::now());
        let mut admission = queue.lock();
        let at = queue.at(now);
        match state {
            PermitState::Admitted => admission.end_early(at),
            PermitState::Answered(since) => {
                let delay = since.saturating_duration_since(self.admitted);
                admission.end(at, Times { delay, work: now.saturating_duration_since(since) });
            }
            // Its caller has left.
            _ => admission.abandon(at),
        }
        queue.admit(admission);
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        self.end();
    }
}
