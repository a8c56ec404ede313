//! Sends HTTP requests to one server: a copy of a ward, or a member of a proxy.
//!
//! A [`Request`] comes out of its envelope here, and `reply` puts the answer into one. `pool` has the connections, and
//! `health` checks the server.

mod health;
mod pool;
mod reply;
mod request;
mod single;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use http::{Response, StatusCode, Uri};
use tokio::{sync::Notify, time::timeout};
use tonic::{Status, body::Body};
use tower::BoxError;
use wardkeep_proto::tls::Io;

use self::{
    health::Health,
    pool::{Connection, Pool, Reuse},
};
pub use self::{
    health::{PROBE_IS_REDIRECTED, Unwell, parse_probe},
    reply::Subscription,
    request::Request,
    single::send_single,
};

/// If a server has not said `100 Continue` after this time, the caller is asked for the body anyway. curl waits as long.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens a connection to the server, within a time limit.
pub type Connect = Arc<dyn Fn() -> BoxFuture<'static, Result<Box<dyn Io>, BoxError>> + Send + Sync>;

/// How to talk to a server.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// It speaks HTTP/2, without an upgrade to that. WebSockets still use HTTP/1.1.
    pub is_http2: bool,
    /// It is ready when a `GET` of this succeeds: see [`parse_probe`]. `None`: when it has answered a request.
    pub probe: Option<Uri>,
    /// Not even a safe request is sent again if its connection closes.
    pub never_resends: bool,
}

/// Why a server has given no reply.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// It has got no byte of the request.
    #[error(transparent)]
    Unsent(BoxError),
    /// It may have worked on the request.
    #[error("the connection was closed before the reply was complete")]
    Closed(#[source] Option<hyper::Error>),
    /// What it has sent is not HTTP.
    #[error("its reply is not valid HTTP: {0}")]
    BadReply(String),
    /// The request is not valid, or is incomplete.
    #[error("{}", .0.message())]
    BadRequest(Status),
}

impl From<hyper::Error> for Failure {
    fn from(error: hyper::Error) -> Self {
        if error.is_parse() {
            Self::BadReply(error.to_string())
        } else if error.is_user()
            && std::error::Error::source(&error).is_some_and(|cause| cause.is::<Status>())
        {
            // hyper also blames its user if we have closed the connection.
            Self::BadRequest(Status::cancelled("the request body was cut short"))
        } else {
            // Clients take a cancelled request of hyper for one that was never sent. Here it may have been.
            Self::Closed(Some(error).filter(|error| !error.is_canceled()))
        }
    }
}

/// See the [module](self).
pub struct Upstream {
    settings: Settings,
    pool: Arc<Pool>,
    health: Health,
}

impl Upstream {
    /// It connects when it is first used.
    pub fn new(connect: Connect, settings: Settings) -> Arc<Self> {
        Arc::new(Self { settings, pool: Pool::new(connect), health: Health::default() })
    }

    /// Closes the connections that have no request. Some servers wait for those before they exit.
    pub fn close_idle(&self) {
        self.pool.close_idle(Duration::ZERO);
    }

    /// Ends all requests in progress, and all later ones.
    pub fn close(&self) {
        self.pool.close();
    }

    /// Sends a request, and returns the envelope of the reply. Dropping either cancels the request. `on_resend` is called if a safe
    /// request is lost with a connection that had been idle, and is sent again.
    ///
    /// # Errors
    /// Fails if there is no reply. [`Request::can_be_sent`] says whether another server can get the request.
    pub async fn send(
        self: &Arc<Self>,
        request: &mut Request,
        on_resend: &(dyn Fn() + Sync),
    ) -> Result<Response<Body>, Failure> {
        let reuse = if self.may_resend(request) { Reuse::Idle } else { Reuse::JustUsed };
        let connection = self.connection(request.is_upgrade, reuse).await?;
        if request.expects_continue {
            return Box::pin(self.clone().send_after_continue(connection, request.take())).await;
        }
        self.exchange(connection, request, None, on_resend).await
    }

    fn may_resend(&self, request: &Request) -> bool {
        request.is_safe && !self.settings.never_resends
    }

    async fn connection(&self, is_upgrade: bool, reuse: Reuse) -> Result<Connection, Failure> {
        let is_http2 = self.settings.is_http2 && !is_upgrade;
        let connection = if is_http2 { self.pool.http2().await } else { self.pool.http1(reuse).await };
        connection.map_err(Failure::Unsent)
    }

    /// Sends the head, and lets the server decide whether it wants the body (RFC 9110, section 10.1.1).
    async fn send_after_continue(
        self: Arc<Self>,
        connection: Connection,
        mut request: Request,
    ) -> Result<Response<Body>, Failure> {
        // hyper does not pass on the interim replies of HTTP/2.
        let patience = if self.settings.is_http2 { Duration::ZERO } else { CONTINUE_TIMEOUT };
        let wants_body = Arc::new(Notify::new());
        let notified = wants_body.clone();
        let mut reply =
            Box::pin(async move { self.exchange(connection, &mut request, Some(notified), &|| ()).await });
        tokio::select! {
            biased;
            reply = &mut reply => reply,
            _ = timeout(patience, wants_body.notified()) => Ok(reply::after_continue(reply)),
        }
    }

    /// `wants_body` is notified at `100 Continue`.
    async fn exchange(
        &self,
        mut connection: Connection,
        request: &mut Request,
        wants_body: Option<Arc<Notify>>,
        on_resend: &(dyn Fn() + Sync),
    ) -> Result<Response<Body>, Failure> {
        let mut message = request.message(connection.is_http2()).map_err(Failure::BadRequest)?;
        if let Some(wants_body) = wants_body {
            hyper::ext::on_informational(&mut message, move |interim| {
                if interim.status() == StatusCode::CONTINUE {
                    wants_body.notify_one();
                }
            });
        }
        let waiting = self.health.asked(message.headers());
        let mut is_lost = false;
        let reply = loop {
            let (error, unsent) = match connection.send(message).await {
                Ok(reply) => break reply,
                Err(mut failed) => {
                    let unsent = failed.take_message();
                    (failed.into_error(), unsent)
                }
            };
            is_lost |= unsent.is_none();
            // The server may just have closed a connection that it thought idle.
            let goes_on = connection.is_reused && !error.is_parse();
            message = match unsent {
                Some(message) if goes_on => message,
                None if goes_on && self.may_resend(request) => {
                    request.message(connection.is_http2()).map_err(Failure::BadRequest)?
                }
                _ if is_lost => return Err(error.into()),
                _ => return Err(Failure::Unsent(error.into())),
            };
            connection = match Box::pin(self.connection(request.is_upgrade, Reuse::Never)).await {
                Ok(fresh) => fresh,
                // The server has died, perhaps of this request.
                Err(_) if is_lost => return Err(error.into()),
                Err(unsent) => return Err(unsent),
            };
            if is_lost {
                on_resend();
            }
        };
        self.health.answered();
        drop(waiting);
        reply::envelope(reply, connection, request).await
    }
}
