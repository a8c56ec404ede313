//! Runs the program's own shutdown before a restart in place. See [`NodeBuilder::before_restart`](crate::NodeBuilder::before_restart).

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, signal::unix::SignalKind, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use wardkeep_proto::{Error, sync::Mutex};
use wardkeep_server::panics::Contained;

use crate::signals::signalled;

/// The program's hook, if it has one. The lock only makes a node `Sync`.
#[derive(Default)]
pub(crate) struct RestartHook(Mutex<Option<BoxFuture<'static, ()>>>);

pub(crate) enum HookEnd {
    Done,
    Panicked(Error),
    TimedOut,
    /// The process was told to end meanwhile.
    Signalled,
}

impl RestartHook {
    pub(crate) fn new(hook: BoxFuture<'static, ()>) -> Self {
        Self(Mutex::new(Some(hook)))
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Runs it on the program's runtime.
    pub(crate) async fn run(&self, runtime: &Handle, limit: Duration) -> HookEnd {
        let Some(hook) = self.0.lock().take() else { return HookEnd::Done };
        let run = async { AbortOnDropHandle::new(runtime.spawn(Contained::new(hook))).await };
        tokio::select! {
            biased;
            // Most hooks complete the future that `run_until` waits for, so only the signal itself can tell.
            () = signalled([SignalKind::terminate(), SignalKind::interrupt()]) => HookEnd::Signalled,
            ended = run => match ended {
                Ok(Err(panic)) => HookEnd::Panicked(panic),
                _ => HookEnd::Done,
            },
            () = sleep(limit) => {
                tracing::warn!("the program's `before_restart` has not finished within {limit:?}, so it is cut off");
                HookEnd::TimedOut
            }
        }
    }
}
