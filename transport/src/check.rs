//! Asks a server whether it has a free worker, while it has requests. See [`Occupancy::check_after`](wardkeep_balance::load::Occupancy::check_after).

use std::{future::pending, time::Duration};

use http::uri::PathAndQuery;
use tokio::time::{Instant, sleep, timeout};
use tonic::{
    Code, Request, Status,
    body::Body,
    client::{Grpc, GrpcService},
};
use tonic_prost::ProstCodec;
use wardkeep_proto::reflection::Reflection;

/// Many servers log an error if a caller leaves, so a check waits far longer than its answer counts.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A check that takes longer has waited for something. Round trips around the world are shorter.
const PROMPT: Duration = Duration::from_secs(1);
/// The reply to a request may be this much behind that to a check which has waited for it.
const MARGIN: Duration = Duration::from_millis(2);
/// On a busy machine, one check may reach the server before an earlier request does, and show a worker that does not exist.
const CHECKS_IN_A_ROW: usize = 2;

/// Runs beside a request. Completes when it is old enough for a check, and `begin_check` has agreed to one.
pub async fn until_due(check_after: impl Fn() -> Option<Duration>, begin_check: impl Fn() -> bool) {
    let mut pause = Duration::ZERO;
    while let Some(age) = check_after() {
        // Another check may hang for long.
        pause = age.max(pause * 2);
        Box::pin(sleep(pause)).await;
        if begin_check() {
            return;
        }
    }
    pending().await
}

/// Whether checks are answered promptly. If so, the requests that are still open when this returns have not held them up.
pub async fn is_answered<F: Future<Output = bool>>(check: impl Fn() -> F) -> bool {
    for _ in 0..CHECKS_IN_A_ROW {
        let sent = Instant::now();
        if timeout(TIMEOUT, check()).await != Ok(true) || sent.elapsed() > PROMPT {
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
            let check = async || {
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
