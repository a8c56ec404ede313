//! Ends the proxy soon after SIGTERM, in a container or with a socket from systemd. Its successor cannot start before, so new callers
//! fail or wait for as long as this takes.
//!
//! Streams, long polls and other reads can be asked for again. Only a request that may change something is worth the wait.

use std::time::Duration;

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use tokio::time::{sleep, timeout};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};
use tonic::body::Body;
use wardkeep_client::Replicated;
use wardkeep_proto::protocol::grpc::is_grpc;
use wardkeep_server::upgrade::GRACE;

/// How long requests may go on after the stop signal.
#[derive(Clone, Copy)]
pub(super) struct Times {
    writes: Duration,
    /// For ordinary pages, and to send the last replies. It begins when the writes have ended.
    rest: Duration,
}

/// Docker kills a container 10 s after SIGTERM, and the node and the supervisor have to stop as well. With the start of the next
/// container, the gap stays under 2 s.
pub(super) const IN_CONTAINER: Times =
    Times { writes: Duration::from_secs(7), rest: Duration::from_millis(500) };

/// New callers wait and do not fail, so a slow page may finish.
pub(super) const WITH_SOCKET: Times = Times { writes: GRACE, rest: Duration::from_secs(5) };

/// A request extension that delays the stop while it exists. `Front` drops it early if the request is safe.
#[derive(Clone)]
pub(super) struct MayWrite {
    _counted: TaskTrackerToken,
}

#[derive(Clone)]
pub(super) struct QuickStop {
    channel: Replicated,
    writes: TaskTracker,
    times: Times,
}

impl QuickStop {
    pub(super) fn new(channel: Replicated, times: Times) -> Self {
        Self { channel, writes: TaskTracker::new(), times }
    }

    /// Passes a request to `serve`. If it may change something, it counts until its reply begins.
    pub(super) fn track(
        &self,
        mut request: Request<Body>,
        serve: impl FnOnce(Request<Body>) -> BoxFuture<'static, Response<Body>>,
    ) -> BoxFuture<'static, Response<Body>> {
        if !is_grpc(&request) {
            request.extensions_mut().insert(MayWrite { _counted: self.writes.token() });
            return serve(request);
        }
        let may_write = !self.channel.streams_replies(request.uri().path());
        let reply = serve(request);
        if may_write { self.writes.track_future(reply).boxed() } else { reply }
    }

    /// Call it when the ports have stopped accepting. Returns when their connections are to be closed.
    pub(super) async fn wait(&self) {
        self.writes.close();
        if timeout(self.times.writes, self.writes.wait()).await.is_err() {
            tracing::warn!(
                requests = self.writes.len(),
                "requests did not finish in time; see `grace` under [proxy]"
            );
        }
        sleep(self.times.rest).await;
    }
}
