//! Asks a server whether it has a free worker, while it has requests. See [`Occupancy::check_after`].

use std::{future::pending, time::Duration};

use futures_util::future::BoxFuture;
use http::uri::PathAndQuery;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tonic::{
    Code, Request, Status,
    body::Body,
    client::{Grpc, GrpcService},
};
use tonic_prost::ProstCodec;
use wardkeep_balance::load::{Departure, Occupancy};
use wardkeep_proto::reflection::Reflection;

/// Many servers log an error if a caller leaves, so a check waits far longer than its answer counts.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A check that takes longer has waited for something. Round trips around the world are shorter.
const PROMPT: Duration = Duration::from_secs(1);
/// The reply to a request may be this much behind that to a check which has waited for it.
const MARGIN: Duration = Duration::from_millis(2);
/// On a busy machine, one check may reach the server before an earlier request does, and show a worker that does not exist.
const CHECKS_IN_A_ROW: usize = 2;

/// A member of a channel, or a copy of a ward.
pub trait Server: Clone + Send + Sync + 'static {
    /// The time by which its [`Occupancy`] goes.
    fn now(&self) -> Duration;

    fn with_occupancy<T>(&self, work: impl FnOnce(&mut Occupancy) -> T) -> T;

    /// Sends a check. Returns whether the server has answered it.
    fn ask(&self) -> BoxFuture<'_, bool>;

    /// Runs a check on the current runtime, so that its reply and those of requests are seen in the right order.
    fn spawn(&self, check: BoxFuture<'static, ()>);

    /// Wakes the calls that wait in a [`Line`](crate::line::Line).
    fn worker_freed(&self) -> &Notify;
}

/// Runs beside a request. If that has taken the last known worker of its server, a check looks for another.
pub async fn look_for_worker(server: &impl Server) -> ! {
    let mut pause = Duration::ZERO;
    while let Some(age) = server.with_occupancy(|it| it.check_after(server.now())) {
        // Another check may hang for long.
        pause = age.max(pause * 2);
        Box::pin(sleep(pause)).await;
        let sent = server.now();
        if server.with_occupancy(|it| it.begin_check(sent)) {
            let asked = server.clone();
            server.spawn(Box::pin(async move {
                let is_answered = is_answered(|| asked.ask()).await;
                asked.with_occupancy(|it| it.end_check(sent, is_answered));
                asked.worker_freed().notify_waiters();
            }));
            break;
        }
    }
    pending().await
}

/// Counts the end of the request that was `sent` at this time. If its server may go on with it, a check shows when that is over.
pub fn end_request(server: &impl Server, sent: Duration, departure: Departure) {
    let now = server.now();
    let (holds_worker, has_limit) =
        server.with_occupancy(|it| (it.end(now, sent, departure), it.limit().is_some()));
    if holds_worker {
        let asked = server.clone();
        server.spawn(Box::pin(async move {
            _ = timeout(TIMEOUT, asked.ask()).await;
            asked.with_occupancy(|it| it.release(sent));
            asked.worker_freed().notify_waiters();
        }));
    } else if has_limit {
        server.worker_freed().notify_waiters();
    }
}

/// Whether checks are answered promptly. If so, the requests that are still open when this returns have not held them up.
async fn is_answered<F: Future<Output = bool>>(ask: impl Fn() -> F) -> bool {
    for _ in 0..CHECKS_IN_A_ROW {
        let sent = Instant::now();
        if timeout(TIMEOUT, ask()).await != Ok(true) || sent.elapsed() > PROMPT {
            return false;
        }
        sleep(sent.elapsed().max(MARGIN)).await;
    }
    true
}

/// Whether a gRPC server answers. It can say `UNIMPLEMENTED` without a worker, so its reflection is asked if it has no health service.
pub async fn ask_grpc<S: GrpcService<Body, ResponseBody = Body, Error = Status>>(channel: S) -> bool {
    let mut grpc = Grpc::new(channel);
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let health = async {
        grpc.ready().await?;
        grpc.unary(Request::new(()), path, ProstCodec::<(), ()>::default()).await
    };
    let mut error = health.await.err().map(|status| status.code());
    if error == Some(Code::Unimplemented) {
        error = Reflection::new(grpc).services().await.err().map(|status| status.code());
    }
    matches!(
        error,
        None | Some(Code::Unimplemented | Code::NotFound | Code::Unauthenticated | Code::PermissionDenied)
    )
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_check_that_overtakes_a_request_shows_no_worker() {
        for (prompt_checks, shows_worker) in [(1, false), (2, true)] {
            let checks = Cell::new(0);
            let check = || async {
                checks.set(checks.get() + 1);
                if checks.get() > prompt_checks {
                    sleep(PROMPT * 3).await;
                }
                true
            };
            assert_eq!(is_answered(check).await, shows_worker);
        }
    }
}
