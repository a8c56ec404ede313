//! The background tasks of a channel. Closing the channel ends them.
//!
//! Most are losers, the attempts that go on after their call has returned: those that are being withdrawn in
//! band, and those whose stream cannot be reset at once, because the server could close the connection. All
//! others are cancelled when their call returns.

use std::sync::Arc;

use tokio::{runtime::Handle, sync::Semaphore};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Losers kept at a time. Further ones are reset at once, whatever that does to their connection.
const MAX_LOSERS: usize = 4_096;

/// Owns the tasks of one channel.
#[derive(Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    pub stop: CancellationToken,
    /// One permit for each loser that can still be kept.
    room: Arc<Semaphore>,
}

impl Default for Tasks {
    fn default() -> Self {
        let room = Arc::new(Semaphore::new(MAX_LOSERS));
        Self { tracker: TaskTracker::new(), stop: CancellationToken::new(), room }
    }
}

impl Tasks {
    /// How many more losers can be kept; 0 once the channel is closed.
    pub(crate) fn room(&self) -> usize {
        if self.stop.is_cancelled() { 0 } else { self.room.available_permits() }
    }

    /// Number of losers that still run.
    pub fn losers(&self) -> usize {
        MAX_LOSERS - self.room.available_permits()
    }

    /// Runs `rest`, in which `many` losers end. There is no timeout here: `rest` must have its own.
    pub(crate) fn keep(&self, many: u32, rest: impl Future<Output = ()> + Send + 'static) {
        // If other calls have just taken the room, a few more are kept and not counted.
        let permits = self.room.clone().try_acquire_many_owned(many);
        self.run(async move {
            rest.await;
            drop(permits);
        });
    }

    /// Runs `work` in a task until it ends or the channel is closed. Outside a tokio runtime it is dropped
    /// instead, and this returns false.
    pub fn run(&self, work: impl Future<Output = ()> + Send + 'static) -> bool {
        let Ok(runtime) = Handle::try_current() else { return false };
        let stop = self.stop.clone();
        self.tracker.spawn_on(async move { _ = stop.run_until_cancelled(work).await }, &runtime);
        true
    }

    /// Ends all tasks, and waits until they have ended.
    pub async fn close(&self) {
        self.stop.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}
