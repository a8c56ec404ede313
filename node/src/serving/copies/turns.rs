//! Lets calls wait while all copies are full, so that each gets the next free worker.
//!
//! A session cannot take the next free worker of its ward, so it passes the ward's queue and waits at its own copy. That queue then
//! does not know which workers are taken, so the other calls may have to wait here, too.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use wardkeep_transport::line::Line;

use super::{CallInProgress, Copies, Lease};
use crate::overload::QueueFull;

pub(in crate::serving) enum Choice {
    Leased(Lease),
    /// After this time, the call is sent anyway. Without one, it is refused after the `max_wait` of its ward.
    WaitIn(Arc<Line>, Option<Duration>),
}

/// How long a call has waited.
#[derive(Clone, Copy)]
pub(in crate::serving) enum Turn<'a> {
    Arrived,
    FirstIn(&'a Arc<Line>),
    Overdue,
}

impl Copies {
    /// Waits in a line, and then does what [`Self::lease`] does. `call` is asked for each try, with the time that it has left.
    ///
    /// # Errors
    /// Without a `patience`, fails after `max_wait`, or if too many wait.
    pub(in crate::serving) async fn lease_in_turn(
        self: &Arc<Self>,
        mut line: Arc<Line>,
        patience: Option<Duration>,
        tried: &[u64],
        call: impl Fn() -> (CallInProgress, Option<Duration>),
    ) -> Result<Option<Lease>, QueueFull> {
        let choose = |turn: Turn<'_>| {
            let (call, left) = call();
            self.lease(tried, call, left, turn)
        };
        // Without a patience, the ward's queue sets the time, and refuses the call after it.
        let queue = if patience.is_none() { self.queue.lock().clone() } else { None };
        let longest = match &queue {
            Some(queue) => queue.settings.enforced_max_wait(),
            None => patience.unwrap_or_default(),
        };
        let began = Instant::now();
        loop {
            let take = || match choose(Turn::FirstIn(&line)) {
                Some(Choice::WaitIn(same, _)) if Arc::ptr_eq(&same, &line) => None,
                other => Some(other),
            };
            let waited = line.wait(&self.worker_freed, longest.saturating_sub(began.elapsed()), take).await;
            let chosen = match waited {
                Some(chosen) => chosen,
                None if let Some(queue) = &queue => return Err(queue.refuse()),
                None => choose(Turn::Overdue),
            };
            match chosen {
                Some(Choice::Leased(lease)) => return Ok(Some(lease)),
                Some(Choice::WaitIn(other, _)) => line = other,
                None => return Ok(None),
            }
        }
    }
}
