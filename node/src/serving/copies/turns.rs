//! Keeps a copy with sticky sessions within its declared workers.
//!
//! A session cannot take the next free worker of its ward, so it passes the ward's queue and waits at its own copy. That queue then
//! does not know which workers are taken, so the other calls may have to wait here, too.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::timeout,
};

use super::{CallInProgress, Copies, Lease};
use crate::overload::{LONGEST_QUEUE, QueueFull};

/// The first of a line chooses again after this time, because its copy may have been given up.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Calls wait for it in the order of their arrival. Only the one that has it looks for a free worker.
pub(super) type Line = Arc<Mutex<()>>;

pub(in crate::serving) enum Choice {
    Leased(Lease),
    WaitIn(Line),
}

impl Copies {
    /// Waits in a line, and then does what [`Self::lease`] does. `call` is asked for each try, with the time that it has left.
    ///
    /// # Errors
    /// Fails after `max_wait`, or if too many wait.
    pub(in crate::serving) async fn lease_in_turn(
        self: &Arc<Self>,
        line: Line,
        tried: &[u64],
        call: impl Fn() -> (CallInProgress, Option<Duration>),
    ) -> Result<Option<Lease>, QueueFull> {
        let Some(queue) = self.queue.lock().clone() else { return Ok(None) };
        if Arc::strong_count(&line) > LONGEST_QUEUE {
            return Err(queue.refuse());
        }

        let waiting = async {
            let mut first = line.lock_owned().await;
            loop {
                let freed = self.worker_freed.notified();
                let (call, left) = call();
                let line = match self.lease(tried, call, left, Some(OwnedMutexGuard::mutex(&first)))? {
                    Choice::Leased(lease) => return Some(lease),
                    Choice::WaitIn(line) => line,
                };
                if Arc::ptr_eq(&line, OwnedMutexGuard::mutex(&first)) {
                    _ = timeout(LOOK_INTERVAL, freed).await;
                } else {
                    drop(first);
                    first = line.lock_owned().await;
                }
            }
        };
        timeout(queue.settings.enforced_max_wait(), waiting).await.map_err(|_| queue.refuse())
    }
}
