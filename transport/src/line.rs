//! Calls that wait for a free worker, in the order of their arrival.

use std::{
    mem::DropGuard,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    sync::{Mutex, Notify},
    time::timeout,
};
use wardkeep_balance::admission::rules::LONGEST_QUEUE;

/// The first of a line looks again after this time, because the servers may have changed.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub struct Line {
    /// Only the call that has it looks for a worker.
    first: Mutex<()>,
    waiting: AtomicUsize,
}

impl Line {
    pub fn waiting(&self) -> usize {
        self.waiting.load(Relaxed)
    }

    /// Waits until all earlier calls have left, and then until `take` finds something. `None` after the `patience`, and at once if
    /// too many wait.
    pub async fn wait<T>(
        &self,
        worker_freed: &Notify,
        patience: Duration,
        mut take: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        let ahead = self.waiting.fetch_add(1, Relaxed);
        let _leaving = DropGuard::new(&self.waiting, |waiting| _ = waiting.fetch_sub(1, Relaxed));
        if ahead >= LONGEST_QUEUE {
            return None;
        }
        let taken = async {
            let _first = self.first.lock().await;
            loop {
                let freed = worker_freed.notified();
                if let Some(taken) = take() {
                    return taken;
                }
                _ = timeout(LOOK_INTERVAL, freed).await;
            }
        };
        timeout(patience, taken).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::join_all};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_leaves_after_its_patience_and_does_not_join_a_line_that_is_too_long() {
        let (line, freed) = (Line::default(), Notify::new());
        let wait = || Box::pin(line.wait(&freed, Duration::from_secs(1), || None::<()>));
        let mut calls = Vec::from_iter((0..LONGEST_QUEUE).map(|_| wait()));
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        assert_eq!(wait().now_or_never(), Some(None));

        assert!(join_all(calls).await.iter().all(Option::is_none));
        assert_eq!(line.waiting(), 0);
    }
}
