//! Finds out whether a copy has more workers than its calls have shown.

use std::{future::pending, sync::Arc, time::Duration};

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use wardkeep_transport::check;

use super::{Copies, Endpoint};
use crate::serving::offer;

impl Copies {
    /// Runs beside a call. If that has taken the last known worker of its copy, a check looks for another.
    pub(in crate::serving) async fn look_for_worker(&self, endpoint: &Arc<Endpoint>) -> ! {
        let check_after = || endpoint.state().occupancy.check_after(self.now());
        check::until_due(check_after, || endpoint.state().occupancy.begin_check(self.now())).await;

        start_check(endpoint, self.now());
        pending().await
    }
}

fn start_check(endpoint: &Arc<Endpoint>, sent: Duration) {
    let asked = endpoint.clone();
    // The lock keeps the check from ending, and another from following it, before its handle is stored.
    let mut state = endpoint.state();
    // On the runtime of the call, so that their replies are seen in the right order.
    let task = Handle::current().spawn(async move {
        let is_answered = check::is_answered(|| Box::pin(ask(&asked))).await;
        asked.state().occupancy.end_check(sent, is_answered);
    });
    state.check = Some(AbortOnDropHandle::new(task));
}

async fn ask(endpoint: &Endpoint) -> bool {
    if let Some(http) = &endpoint.upstream.http {
        return http.ping().await.is_ok();
    }
    match offer::channel(&endpoint.upstream).await {
        Ok(channel) => check::ask_grpc(channel).await,
        Err(_) => false,
    }
}
