//! Refusals that share one error.
//!
//! An overloaded ward may refuse thousands of calls a second, and nothing must be cheaper than a refusal. So all
//! calls that are refused for the same reason within a moment get the same reply. Its error was logged once, and
//! its ID leads there.

use std::time::Duration;

use http::{HeaderMap, Response};
use tokio::time::Instant;
use tonic::body::Body;
use wardkeep_proto::sync::Mutex;

/// How long a reply is used again.
const SHARED_FOR: Duration = Duration::from_millis(100);

/// The latest refusal. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Refusal(Mutex<Option<(Instant, HeaderMap)>>);

impl Refusal {
    /// Returns the latest refusal, or makes a new one. A refusal has no body.
    pub(crate) fn reply(&self, now: Instant, make: impl FnOnce() -> Response<Body>) -> Response<Body> {
        let mut latest = self.0.lock();
        if let Some((_, headers)) = latest.as_ref().filter(|(at, _)| now < *at + SHARED_FOR) {
            let mut response = Response::new(Body::empty());
            *response.headers_mut() = headers.clone();
            return response;
        }
        let response = make();
        *latest = Some((now, response.headers().clone()));
        response
    }
}
