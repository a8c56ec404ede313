//! Finds out whether a copy has more workers than its calls have shown.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use tokio::{runtime::Handle, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use wardkeep_proto::load::check;

use super::{Copies, Worker};
use crate::serving::offer;

impl Copies {
    /// Runs beside a call. If that has taken the last known worker of its copy, a check looks for another.
    pub(in crate::serving) async fn look_for_worker(&self, worker: &Arc<Worker>) -> Infallible {
        let check_after = || worker.state().occupancy.check_after(self.now());
        let mut pause = Duration::ZERO;
        while let Some(age) = check_after() {
            // Another check may hang for long.
            pause = age.max(pause * 2);
            Box::pin(sleep(pause)).await;
            let sent = self.now();
            let mut state = worker.state();
            if state.occupancy.begin_check(sent) {
                let worker = worker.clone();
                // On the runtime of the call, so that their replies are seen in the right order.
                state.check = Some(AbortOnDropHandle::new(Handle::current().spawn(async move {
                    let is_answered = check::is_answered(Box::pin(ask(&worker))).await;
                    worker.state().occupancy.end_check(sent, is_answered);
                })));
                break;
            }
        }
        pending().await
    }
}

async fn ask(worker: &Worker) -> bool {
    if let Some(http) = &worker.upstream.http {
        return http.ping().await.is_ok();
    }
    match offer::channel(&worker.upstream).await {
        Ok(channel) => check::ask_grpc(channel).await,
        Err(_) => false,
    }
}
