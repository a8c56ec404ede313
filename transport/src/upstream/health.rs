//! Checks an HTTP server.
//!
//! The kernel accepts connections also for a process that is still loading, or frozen. So without a probe, a server is asked
//! `OPTIONS *` until it has answered once, and when it leaves requests unanswered. Any answer will do. At other times a check
//! only connects, so the server's log stays clean.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, Version, header, response::Parts};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use wardkeep_proto::sync::Mutex;

use super::{
    Failure, Upstream,
    pool::{MAX_IDLE_TIME, Reuse},
    request::Upload,
};

/// A server that has answered nothing for this long after a request is asked whether it lives.
const SILENT_FOR: Duration = Duration::from_secs(1);

/// The same if it has answered something else since that request. Long polls do that all day, so this is seldom.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// So much of a probe's reply is read, within this time. Many servers log an error if it is not.
const MAX_BODY: (usize, Duration) = (64 << 10, Duration::from_millis(100));

/// The warning about a server of which [`Upstream::is_probe_redirected`] is true. The text follows the server's name.
pub const PROBE_IS_REDIRECTED: &str = "answers its probe with a redirect to https, which proves nothing; \
    write the probe as https://YOUR-HOST/PATH, or exempt its path from the redirect";

/// Reads a probe: a path, or a URL without a port. The URL's host goes into `Host`, and its scheme into `X-Forwarded-Proto`.
pub fn parse_probe(text: &str) -> Option<Uri> {
    let text = text.split_once("{port}").map_or(text, |(_, path)| path);
    let uri: Uri = text.parse().ok()?;
    let is_url = matches!(uri.scheme_str(), Some("http" | "https"))
        && uri.authority().is_some_and(|authority| authority.as_str() == authority.host());
    (is_url || text.starts_with('/')).then_some(uri)
}

/// Why a server is not ready. The text follows its name.
#[derive(Debug, thiserror::Error)]
pub enum Unwell {
    /// It gives no reply.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// It has never answered, and closes connections instead.
    #[error(
        "closes connections without an answer; it has to speak HTTP without TLS, and if it needs a certain Host, \
        set the probe http://YOUR-HOST/"
    )]
    Closes,
    /// Its probe has this result.
    #[error("answers its probe with {}{}", .0, remedy(*.0))]
    Probe(StatusCode),
}

fn remedy(status: StatusCode) -> &'static str {
    match status.as_u16() {
        400 | 403 | 421 => "; if it needs a certain Host, write the probe as http://YOUR-HOST/PATH",
        401 => "; give the probe a path that needs no login",
        404 | 405 => "; check the path of the probe",
        _ => "",
    }
}

/// What requests and checks have shown of a server.
#[derive(Default)]
pub(super) struct Health {
    /// It has answered since it last refused a connection.
    has_answered: bool,
    /// Since when it owes a sign of life. Mostly, that is when the first request after its last reply was sent.
    unanswered_since: Option<Instant>,
    /// When it has last answered a request or a ping.
    answered_at: Option<Instant>,
    /// Number of requests that wait for the head of their reply.
    waiting: usize,
    /// That of the first request. Some frameworks raise an alarm at a name that they do not know.
    host: Option<HeaderValue>,
    /// How often it has been asked for its first answer.
    greetings: u32,
    is_probe_redirected: bool,
}

impl Health {
    fn answered(&mut self) {
        self.has_answered = true;
        self.note_reaction(Instant::now());
    }

    fn note_reaction(&mut self, now: Instant) {
        self.unanswered_since = None;
        self.answered_at = Some(now);
    }

    /// Whether to ask if it lives. That stays so until it reacts.
    fn look_for_silence(&mut self, now: Instant) -> bool {
        if self.unanswered_since.is_none() && self.waiting > 0 {
            self.unanswered_since = self.answered_at.filter(|at| now - *at > ASKED_AGAIN_AFTER);
        }
        self.unanswered_since.is_some_and(|since| now - since > SILENT_FOR)
    }
}

/// Counts a request as waiting until it is dropped.
pub(super) struct Waiting<'a> {
    health: &'a Mutex<Health>,
    /// Other requests were waiting for the server when it began.
    pub(super) has_company: bool,
}

impl<'a> Waiting<'a> {
    pub(super) fn begin(health: &'a Mutex<Health>, headers: &HeaderMap) -> Self {
        let mut state = health.lock();
        if state.unanswered_since.is_none() {
            state.unanswered_since = Some(Instant::now());
            state.host = headers.get(header::HOST).cloned();
        }
        state.waiting += 1;
        Self { health, has_company: state.waiting > 1 }
    }

    pub(super) fn answered(self) {
        self.health.lock().answered();
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.health.lock().waiting -= 1;
    }
}

impl Upstream {
    /// Finds out whether the server is ready, and closes connections that have been idle for long. Call it about once a
    /// second. It waits as long as the server takes. Its requests have `host` in their `Host`, unless the probe names one.
    ///
    /// # Errors
    /// Says why the server is not ready.
    pub async fn check(&self, host: &str) -> Result<(), Unwell> {
        self.pool.close_idle(MAX_IDLE_TIME);
        if let Some(probe) = &self.settings.probe {
            return self.probe(probe, host).await;
        }
        if !self.health.lock().has_answered {
            return self.greet(host).await;
        }

        let is_silent = self.health.lock().look_for_silence(Instant::now());
        let checked = if is_silent {
            self.ping().await
        } else {
            self.pool.open().await.map(drop).map_err(Failure::Unsent)
        };
        if checked.is_err() {
            // The next process at this address has to load, too.
            self.health.lock().has_answered = false;
        }
        Ok(checked?)
    }

    /// It has answered before an upgrade, so checks need not find out whether it has loaded.
    pub fn assume_loaded(&self) {
        self.health.lock().has_answered = true;
    }

    /// Whether its probe passes only by a redirect to https. Frameworks send that before any handler runs.
    pub fn is_probe_redirected(&self) -> bool {
        self.health.lock().is_probe_redirected
    }

    async fn probe(&self, probe: &Uri, host: &str) -> Result<(), Unwell> {
        let reply = self.ask(Method::GET, probe, probe.host().unwrap_or(host)).await?;
        let is_to_https =
            reply.headers.get(header::LOCATION).is_some_and(|to| to.as_bytes().starts_with(b"https://"));
        self.health.lock().is_probe_redirected = reply.status.is_redirection() && is_to_https;
        match reply.status.as_u16() {
            200..400 => Ok(()),
            _ => Err(Unwell::Probe(reply.status)),
        }
    }

    /// Asks for the server's first answer.
    async fn greet(&self, host: &str) -> Result<(), Unwell> {
        let greetings = {
            let mut state = self.health.lock();
            state.greetings = state.greetings.wrapping_add(1);
            state.greetings
        };
        // `*` reaches no handler, but a server may not understand it.
        let target = if greetings % 2 == 1 { self.whole_server() } else { Uri::from_static("/") };
        match self.ask(Method::OPTIONS, &target, host).await {
            Ok(_) => {
                self.health.lock().answered();
                Ok(())
            }
            Err(Failure::Closed(_)) => Err(Unwell::Closes),
            Err(unsent @ Failure::Unsent(_)) => {
                self.health.lock().greetings = 0;
                Err(unsent.into())
            }
            Err(other) => Err(other.into()),
        }
    }

    /// The target `*`, which hyper cannot send over HTTP/2.
    fn whole_server(&self) -> Uri {
        Uri::from_static(if self.settings.is_http2 { "/" } else { "*" })
    }

    /// Waits until the server reacts to a request, if only by closing the connection.
    ///
    /// # Errors
    /// Fails if it accepts no connection.
    pub async fn ping(&self) -> Result<(), Failure> {
        let host = self.health.lock().host.clone();
        let host = host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or("localhost");
        match self.ask(Method::OPTIONS, &self.whole_server(), host).await {
            Err(unsent @ Failure::Unsent(_)) => Err(unsent),
            _ => {
                self.health.lock().note_reaction(Instant::now());
                Ok(())
            }
        }
    }

    async fn ask(&self, method: Method, target: &Uri, host: &str) -> Result<Parts, Failure> {
        let mut request =
            http::Request::builder().method(method).header(header::USER_AGENT, "wardkeep-probe");
        if let Some(scheme) = target.scheme_str() {
            request = request.header("x-forwarded-proto", scheme);
        }
        let path = target
            .query()
            .map_or_else(|| target.path().to_owned(), |query| format!("{}?{query}", target.path()));
        let (connection, request) = if self.settings.is_http2 {
            (self.pool.http2().await, request.version(Version::HTTP_2).uri(format!("http://{host}{path}")))
        } else {
            let request = request.header(header::HOST, host).header(header::CONNECTION, "close");
            (self.pool.http1(Reuse::Never).await, request.uri(path))
        };
        let mut connection = connection.map_err(Failure::Unsent)?;
        let request =
            request.body(Upload::new(Body::empty())).map_err(|error| Failure::BadReply(error.to_string()))?;

        let reply: Response<Incoming> =
            connection.send(request).await.map_err(|failed| failed.into_error())?;
        let (head, body) = reply.into_parts();
        let (most, patience) = MAX_BODY;
        let _ = timeout(patience, connection.drive(Limited::new(body, most).collect())).await;
        Ok(head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_asked_again_only_while_a_request_waits() {
        let health = Mutex::new(Health::default());
        let is_silent_after =
            |seconds| health.lock().look_for_silence(Instant::now() + Duration::from_secs(seconds));

        let request = Waiting::begin(&health, &HeaderMap::new());
        assert!(is_silent_after(2));
        health.lock().answered();
        drop(request);
        assert!(!is_silent_after(60));

        let long_poll = Waiting::begin(&health, &HeaderMap::new());
        health.lock().answered();
        assert!(!is_silent_after(2));
        assert!(is_silent_after(11));
        drop(long_poll);
        assert!(is_silent_after(12), "a caller that leaves is no sign of life");
    }

    #[test]
    fn a_probe_is_a_path_or_a_url_without_a_port() {
        let read = |text| parse_probe(text).map(|uri| uri.to_string());
        for text in ["/healthz?deep=1", "http://shop.test/healthz", "https://shop.test/"] {
            assert_eq!(read(text).as_deref(), Some(text));
        }
        assert_eq!(read("http://127.0.0.1:{port}/up").as_deref(), Some("/up"));
        for wrong in ["", "healthz", "*", "shop.test/up", "http://shop.test:8000/", "http://a@b/", "ftp://a/"]
        {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
