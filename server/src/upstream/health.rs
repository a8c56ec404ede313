//! Checks an HTTP server.
//!
//! Without a probe, a check only connects, so the server's log stays clean. The kernel also accepts connections for a process that
//! is frozen. So a server that has left requests unanswered is asked `OPTIONS *`, and any answer to that will do.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, Version, header, uri::PathAndQuery};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tokio::time::{Instant, timeout};

use super::{
    Failure, Upstream,
    pool::{MAX_IDLE_TIME, Reuse},
    request::Upload,
};

/// A server that has answered nothing for this long after a request is asked whether it lives.
const SILENT_FOR: Duration = Duration::from_secs(1);

/// So much of a probe's reply is read, within this time. Many servers log an error if it is not.
const MAX_BODY: (usize, Duration) = (64 << 10, Duration::from_millis(100));

/// Why a server is not ready.
#[derive(Debug, thiserror::Error)]
pub enum Unwell {
    /// It gives no reply.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// Its probe has this result.
    #[error("answers its probe with {0}")]
    Probe(StatusCode),
}

#[derive(Default)]
pub(super) struct Silence(Mutex<Unanswered>);

#[derive(Default)]
struct Unanswered {
    /// When the first request was sent that came after the server's last reply.
    since: Option<Instant>,
    /// That of the first request. Some frameworks raise an alarm at a name that they do not know.
    host: Option<HeaderValue>,
}

impl Silence {
    fn state(&self) -> MutexGuard<'_, Unanswered> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn asked(&self, headers: &HeaderMap) {
        let mut state = self.state();
        if state.since.is_none() {
            state.since = Some(Instant::now());
            state.host = headers.get(header::HOST).cloned();
        }
    }

    pub(super) fn answered(&self) {
        self.state().since = None;
    }
}

impl Upstream {
    /// Finds out whether the server is ready, and closes connections that have been idle for long. Call it about once a
    /// second. It waits as long as the server takes. A probe has `host` in its `Host`.
    ///
    /// # Errors
    /// Says why the server is not ready.
    pub async fn check(&self, host: &str) -> Result<(), Unwell> {
        self.pool.close_idle(MAX_IDLE_TIME);
        if let Some(path) = &self.settings.probe {
            let reply = self.ask(Method::GET, path.clone(), host).await?;
            return match reply.as_u16() {
                200..400 => Ok(()),
                _ => Err(Unwell::Probe(reply)),
            };
        }
        let is_silent = self.silence.state().since.is_some_and(|since| since.elapsed() > SILENT_FOR);
        if is_silent {
            return Ok(self.ping().await?);
        }
        self.pool.open().await.map(drop).map_err(|error| Failure::Unsent(error).into())
    }

    /// Waits until the server reacts to a request, if only by closing the connection.
    ///
    /// # Errors
    /// Fails if it accepts no connection.
    pub async fn ping(&self) -> Result<(), Failure> {
        let host = self.silence.state().host.clone();
        let host = host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or("localhost");
        // hyper cannot send `*` over HTTP/2.
        let target = PathAndQuery::from_static(if self.settings.is_http2 { "/" } else { "*" });
        match self.ask(Method::OPTIONS, target, host).await {
            Err(unsent @ Failure::Unsent(_)) => Err(unsent),
            _ => {
                self.silence.answered();
                Ok(())
            }
        }
    }

    async fn ask(&self, method: Method, target: PathAndQuery, host: &str) -> Result<StatusCode, Failure> {
        let request = http::Request::builder().method(method).header(header::USER_AGENT, "wardkeep-probe");
        let (connection, request) = if self.settings.is_http2 {
            (self.pool.http2().await, request.version(Version::HTTP_2).uri(format!("http://{host}{target}")))
        } else {
            let request = request.header(header::HOST, host).header(header::CONNECTION, "close");
            (self.pool.http1(Reuse::Never).await, request.uri(Uri::from(target)))
        };
        let mut connection = connection.map_err(Failure::Unsent)?;
        let request =
            request.body(Upload::default()).map_err(|error| Failure::BadReply(error.to_string()))?;
        let reply: Response<Incoming> =
            connection.send(request).await.map_err(|failed| failed.into_error())?;
        let (status, (most, patience)) = (reply.status(), MAX_BODY);
        let _ = timeout(patience, Limited::new(reply.into_body(), most).collect()).await;
        Ok(status)
    }
}
