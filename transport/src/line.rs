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

    /// Waits until all earlier calls have left, and then until `take` finds something. The caller bounds the time.
    pub async fn wait<T>(&self, worker_freed: &Notify, mut take: impl FnMut() -> Option<T>) -> T {
        self.waiting.fetch_add(1, Relaxed);
        let _leaving = DropGuard::new(&self.waiting, |waiting| _ = waiting.fetch_sub(1, Relaxed));
        let _first = self.first.lock().await;
        loop {
            let freed = worker_freed.notified();
            if let Some(taken) = take() {
                return taken;
            }
            _ = timeout(LOOK_INTERVAL, freed).await;
        }
    }
}
