//! Sends the requests of a day, each at its time, whatever has become of the earlier ones.

use std::time::Duration;

use http::{Response, Version};
use http_body_util::{BodyExt as _, Full};
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tonic::body::Body;
use wardkeep_proto::{context::format_timeout, headers::GRPC_STATUS};

use super::{Day, Protocol, Request, Route, server::MESSAGE};

/// How long a caller without a deadline waits.
const PATIENCE: Duration = Duration::from_secs(600);

/// What has become of a request.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Reply {
    /// Its whole reply has arrived in time.
    pub is_served: bool,
    /// A request that was not served counts with its deadline.
    pub took: Duration,
}

/// Returns the replies in the order of the requests. `send` says whether a request was served.
pub async fn play<F: Future<Output = bool> + Send + 'static>(
    day: &Day,
    send: impl Fn(Request) -> F,
) -> Vec<Reply> {
    let started = Instant::now();
    let mut callers = JoinSet::new();
    for (index, request) in day.requests.iter().enumerate() {
        let due = started + request.at;
        sleep_until(due).await;
        let patience = request.deadline.unwrap_or(PATIENCE);
        let sent = timeout(patience, send(*request));
        callers.spawn(async move {
            let is_served = sent.await == Ok(true) && due.elapsed() < patience;
            (index, Reply { is_served, took: if is_served { due.elapsed() } else { patience } })
        });
    }
    let mut replies = callers.join_all().await;
    replies.sort_by_key(|(index, _)| *index);
    replies.into_iter().map(|(_, reply)| reply).collect()
}

/// The mean and the 99th percentile of the replies, without long polls.
pub fn latency(day: &Day, replies: &[Reply]) -> (Duration, Duration) {
    let counted = day.requests.iter().zip(replies).filter(|(request, _)| request.order.route != Route::Poll);
    let mut times = Vec::from_iter(counted.map(|(_, reply)| reply.took));
    times.sort_unstable();
    (times.iter().sum::<Duration>() / times.len() as u32, times[times.len() * 99 / 100])
}

impl Request {
    /// The request as it is sent to `host`. `None` if that is not valid.
    pub fn message(&self, protocol: Protocol, host: &str) -> Option<http::Request<Body>> {
        let route = self.order.route;
        let mut message = http::Request::builder().header("order", serde_json::to_string(&self.order).ok()?);
        if protocol == Protocol::Http {
            let verb = if route.is_safe() { "GET" } else { "POST" };
            let uri = format!("http://{host}/{route:?}").to_lowercase();
            return message.method(verb).uri(uri).header("host", host).body(Body::empty()).ok();
        }
        if let Some(deadline) = self.deadline {
            message = message.header("grpc-timeout", format_timeout(deadline));
        }
        message
            .method("POST")
            .version(Version::HTTP_2)
            .uri(format!("http://{host}/days.Work/{route:?}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Body::new(Full::new(MESSAGE)))
            .ok()
    }
}

/// Reads a reply to its end, and says whether it is a success.
pub async fn is_success(protocol: Protocol, reply: Response<Body>) -> bool {
    let status = reply.status();
    let Ok(body) = reply.into_body().collect().await else { return false };
    match protocol {
        Protocol::Http => status.is_success(),
        Protocol::Grpc => body.trailers().and_then(|it| it.get(GRPC_STATUS)).is_some_and(|it| it == "0"),
    }
}
