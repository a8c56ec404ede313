//! Lets calls wait while all copies are full, so that each gets the next free worker.
//!
//! A session cannot take the next free worker of its ward, so it passes the ward's queue and waits at its own copy. That queue then
//! does not know which workers are taken, so the other calls may have to wait here, too.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;
use wardkeep_transport::line::Line;

use super::{CallInProgress, Copies, Lease};
use crate::overload::{LONGEST_QUEUE, QueueFull};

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
        let is_too_long = line.waiting() >= LONGEST_QUEUE;
        let waiting = async {
            loop {
                let chosen = line.wait(&self.worker_freed, || match choose(Turn::FirstIn(&line)) {
                    Some(Choice::WaitIn(same, _)) if Arc::ptr_eq(&same, &line) => None,
                    other => Some(other),
                });
                match chosen.await? {
                    Choice::Leased(lease) => return Some(lease),
                    Choice::WaitIn(other, _) => line = other,
                }
            }
        };

        if let Some(patience) = patience {
            if !is_too_long && let Ok(lease) = timeout(patience, waiting).await {
                return Ok(lease);
            }
            let Some(Choice::Leased(lease)) = choose(Turn::Overdue) else { return Ok(None) };
            return Ok(Some(lease));
        }
        let Some(queue) = self.queue.lock().clone() else { return Ok(None) };
        if is_too_long {
            return Err(queue.refuse());
        }
        timeout(queue.settings.enforced_max_wait(), waiting).await.map_err(|_| queue.refuse())
    }
}
