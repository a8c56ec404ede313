//! The right of one call to run.

use std::sync::Arc;

use wardkeep_balance::admission::rules::{End, Ticket};
use wardkeep_proto::sync::Mutex;

use super::CallQueue;

/// Lets one call run, until this is dropped.
#[derive(Debug)]
pub(crate) struct CallPermit {
    queue: Arc<CallQueue>,
    ticket: Ticket,
    /// The call had to wait before.
    pub(crate) has_waited: bool,
    state: Mutex<PermitState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PermitState {
    Working,
    /// The handler has answered.
    Answered,
    /// Another attempt of its call has won, so its caller has not given up.
    Lost,
    /// It waits for its caller, who sends the request slowly.
    Paused,
    /// It does not count any more.
    Ended,
}

impl CallPermit {
    pub(super) fn new(queue: Arc<CallQueue>, ticket: Ticket, has_waited: bool) -> Self {
        Self { queue, ticket, has_waited, state: Mutex::new(PermitState::Working) }
    }

    /// Whether the call would have been queued or refused without `--observe`.
    pub(crate) fn would_be_limited(&self) -> bool {
        let settings = &self.queue.settings;
        settings.observes && (self.ticket.would_be_limited || self.ticket.waited() > settings.max_wait())
    }

    /// The call waits for its caller. Under an adaptive limit, others may use its place.
    pub(crate) fn pause(&self) {
        let mut state = self.state.lock();
        if *state == PermitState::Working && self.queue.is_adaptive {
            *state = PermitState::Paused;
            let mut admission = self.queue.admission.lock();
            admission.pause(self.queue.now(), &self.ticket);
            self.queue.admit(admission);
        }
    }

    /// The call goes on after [`pause`](Self::pause).
    pub(crate) fn resume(&self) {
        let mut state = self.state.lock();
        if *state == PermitState::Paused {
            *state = PermitState::Working;
            self.queue.admission.lock().resume(self.queue.now(), &self.ticket);
        }
    }

    /// The handler has answered.
    pub(crate) fn answered(&self) {
        self.stop_working(PermitState::Answered);
    }

    /// Another attempt of its call has won.
    pub(crate) fn lost(&self) {
        self.stop_working(PermitState::Lost);
    }

    fn stop_working(&self, next: PermitState) {
        let mut state = self.state.lock();
        if *state == PermitState::Working {
            *state = next;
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
        let state = std::mem::replace(&mut *self.state.lock(), PermitState::Ended);
        let end = match state {
            PermitState::Working => End::Abandoned,
            PermitState::Answered => End::Answered,
            PermitState::Lost | PermitState::Paused => End::Other,
            PermitState::Ended => return,
        };
        let now = self.queue.now();
        let mut admission = self.queue.admission.lock();
        if state == PermitState::Paused {
            admission.resume(now, &self.ticket);
        }
        admission.end(now, &self.ticket, end);
        self.queue.admit(admission);
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        self.end();
    }
}
