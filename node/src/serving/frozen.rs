//! Tells a frozen program from a busy one.
//!
//! A health check needs a free handler, so a busy program fails it, too. A program is frozen if it neither answers the
//! HTTP/2 handshake of a new connection nor uses the processor.

use std::time::Duration;

use tokio::{task::spawn_blocking, time::sleep};

use super::{copies::Worker, upstream::Fault};
use crate::process::ProcessStats;

pub(super) const FROZEN_AFTER: Duration = Duration::from_secs(10);

/// Operators see it after this time.
const SHOWN_AFTER: Duration = Duration::from_secs(3);

const STEP: Duration = Duration::from_millis(500);

/// Returns when the copy has been frozen for [`FROZEN_AFTER`], and `is_wanted` says that it is to be replaced then.
pub(super) async fn watch(worker: &Worker, is_wanted: impl Fn() -> bool) {
    loop {
        sleep(STEP).await;
        let is_silent = {
            let state = worker.state();
            state.offer.is_some() && state.unhealthy.as_ref().is_some_and(|(fault, _)| is_silence(fault))
        };
        if is_silent {
            tokio::select! {
                biased;
                () = answers(worker) => worker.state().is_frozen = false,
                () = rests(worker, &is_wanted) => return,
            }
        }
    }
}

/// A listener whose backlog is full cannot be reached.
fn is_silence(fault: &Fault) -> bool {
    matches!(fault, Fault::Silent | Fault::Unreachable(_))
}

/// Returns when the copy answers a new connection, if only by refusing it.
async fn answers(worker: &Worker) {
    while worker.upstream.handshake().await.is_err_and(|fault| is_silence(&fault)) {
        sleep(STEP).await;
    }
}

/// Returns when the processes of the copy have not run for [`FROZEN_AFTER`].
async fn rests(worker: &Worker, is_wanted: impl Fn() -> bool) {
    // Counted in steps, so that time in which the node itself was frozen is left out.
    let (group, mut before, mut lasted) = (worker.group, None, Duration::ZERO);
    while lasted < FROZEN_AFTER || !is_wanted() {
        sleep(STEP).await;
        let used = spawn_blocking(move || ProcessStats::take().ok()?.cpu_at_rest(group)).await.ok().flatten();
        let has_rested = used.is_some() && std::mem::replace(&mut before, used) == used;
        lasted = if has_rested { lasted + STEP } else { Duration::ZERO };
        // A server with one thread looks the same while it waits for a call of its own.
        if lasted >= FROZEN_AFTER / 2 && worker.outgoing.excuse(FROZEN_AFTER) {
            lasted = Duration::ZERO;
        }
        worker.state().is_frozen = lasted >= SHOWN_AFTER;
    }
}
