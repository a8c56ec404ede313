//! The queue of a ward, for a proxy in front of plain servers.

use std::{
    num::NonZeroU16,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use http::{Request, Response};
use http_body_util::BodyExt as _;
use tokio::time::{Instant, timeout};
use tonic::{Code, body::Body};
use wardkeep_proto::{
    context::{NEVER, format_timeout, parse_timeout},
    headers::{GRPC_STATUS, GRPC_TIMEOUT, REQUEST_ID, RETRY_PUSHBACK, SERVED_BY, find_header},
    stable_hash::hash,
};
use wardkeep_server::well_formed::{refuse, unbegun};

use super::{CallInfo, CallQueue, Entry, Limit, QueueFull, QueueSettings};
use crate::error::NodeError;

/// Lets as many calls through as its servers have workers, or else all until they are overloaded. Clones share the queue.
#[derive(Clone, Debug)]
pub struct WorkerQueue {
    queue: Arc<CallQueue>,
    default_deadline: Option<Duration>,
    /// A node has answered.
    has_nodes: Arc<AtomicBool>,
}

impl WorkerQueue {
    /// Each server has so many `workers`, if the user has said so.
    pub fn new(
        workers: impl Into<Option<NonZeroU16>>,
        max_wait: Option<Duration>,
        default_deadline: Option<Duration>,
        observes: bool,
    ) -> Self {
        let workers = workers.into().map(|it| usize::from(it.get()));
        let settings = QueueSettings { limit: Limit::Adaptive, workers, max_wait, observes };
        Self { queue: CallQueue::new(settings), default_deadline, has_nodes: Arc::default() }
    }

    /// Sets how many servers take calls.
    pub fn set_servers(&self, servers: usize) {
        self.queue.set_copies(servers);
    }

    /// Whether the workers are declared. Only then does the number of servers matter.
    pub fn has_workers(&self) -> bool {
        self.queue.settings.workers.is_some()
    }

    /// Sends a call when a worker is free. A declared worker is taken until the reply is dropped. `send` is also told whether the
    /// call would have been refused without `--observe`.
    ///
    /// # Errors
    /// Fails if `send` does.
    pub async fn send<E, F: Future<Output = Result<Response<Body>, E>>>(
        self,
        mut request: Request<Body>,
        send: impl FnOnce(Request<Body>, bool) -> F,
    ) -> Result<Response<Body>, E> {
        // Nodes shed load themselves, and know priorities and tenants.
        if self.has_nodes.load(Relaxed) {
            return send(request, false).await;
        }
        let arrived = Instant::now();
        let call = self.describe(&request);
        let permit = match self.queue.arrive(arrived, call, None) {
            Entry::Admitted(permit) => permit,
            entry => match Box::pin(timeout(call.timeout.unwrap_or(NEVER), entry.admitted())).await {
                Ok(Ok(permit)) => permit,
                Ok(Err(full)) => return Ok(refusal(&full)),
                Err(_) => {
                    let late = NodeError::DeadlineExceeded { method: request.uri().path().to_owned() };
                    return Ok(unbegun(refuse(late.into())));
                }
            },
        };

        if permit.has_waited
            && let Some(timeout) = call.timeout
        {
            let left = timeout.saturating_sub(arrived.elapsed());
            request.headers_mut().insert(GRPC_TIMEOUT, format_timeout(left));
        }
        let reply = send(request, permit.would_be_limited()).await?;
        let code = find_header(reply.headers(), &GRPC_STATUS).map(|it| Code::from_bytes(it.as_bytes()));
        if code != Some(Code::DeadlineExceeded) {
            permit.answered();
        }
        if !self.has_workers() {
            if find_header(reply.headers(), &SERVED_BY).is_some() {
                self.has_nodes.store(true, Relaxed);
            }
            return Ok(reply);
        }
        Ok(reply.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _until_the_end = &permit;
                frame
            }))
        }))
    }

    fn describe(&self, request: &Request<Body>) -> CallInfo {
        let text = |name| find_header(request.headers(), &name)?.to_str().ok();
        let timeout = text(GRPC_TIMEOUT).and_then(parse_timeout).filter(|timeout| *timeout < NEVER / 2);
        CallInfo {
            route: hash(request.uri().path().as_bytes()),
            request: text(REQUEST_ID).and_then(|id| id.parse().ok()),
            timeout: timeout.or(self.default_deadline),
            ..CallInfo::default()
        }
    }
}

fn refusal(full: &QueueFull) -> Response<Body> {
    let mut refusal = unbegun(refuse(full.error("members").into()));
    refusal.headers_mut().insert(RETRY_PUSHBACK, (full.pushback.as_millis() as u64).into());
    refusal
}
