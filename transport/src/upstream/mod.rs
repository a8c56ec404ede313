//! Sends HTTP requests to one server: a copy of a ward, or a member of a proxy.
//!
//! `request` makes what hyper sends, and `reply` reads the answer. `pool` has the connections, `driver` does their I/O, and
//! `health` checks the server.

mod driver;
mod health;
mod pool;
mod reply;
mod request;
mod single;
#[cfg(test)]
mod tests;

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use http::{Response, Uri};
use hyper::{body::Incoming, client::conn::TrySendError};
use tonic::{Status, body::Body};
use tower::BoxError;
use wardkeep_proto::sync::Mutex;

use self::{
    health::{Health, Waiting},
    pool::{Connection, Pool, Reuse},
    request::Upload,
};
pub use self::{
    health::{PROBE_IS_REDIRECTED, Unwell, parse_probe},
    request::Request,
    single::send_single,
};
pub use crate::connection::Connect;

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

/// Lets the tasks run that are ready. Unlike `yield_now`, it does not wait for a look at the sockets.
fn after_ready_tasks() -> impl Future<Output = ()> {
    let mut has_waited = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// See the [module](self).
pub struct Upstream {
    settings: Settings,
    pool: Arc<Pool>,
    health: Mutex<Health>,
}

impl Upstream {
    /// It connects when it is first used.
    pub fn new(connect: Connect, settings: Settings) -> Arc<Self> {
        Arc::new(Self { settings, pool: Pool::new(connect), health: Mutex::default() })
    }

    /// Closes the connections that have no request. Some servers wait for those before they exit.
    pub fn close_idle(&self) {
        self.pool.close_idle(Duration::ZERO);
    }

    /// Ends all requests in progress, and all later ones.
    pub fn close(&self) {
        self.pool.closer.close();
    }

    /// Sends a request, and returns the reply to its call. Dropping either cancels the request. `on_resend` is called if a safe
    /// request is lost with a connection that had been idle, and is sent again.
    ///
    /// # Errors
    /// Fails if there is no reply. [`Request::can_be_sent`] says whether another server can get the request.
    pub async fn send(
        &self,
        request: &mut Request<'_>,
        on_resend: &(dyn Fn() + Sync),
    ) -> Result<Response<Body>, Failure> {
        let reuse = if self.may_resend(request) { Reuse::Idle } else { Reuse::JustUsed };
        let mut connection = self.connection(request, reuse).await?;
        let message = request.for_hyper(connection.is_http2()).map_err(Failure::BadRequest)?;

        let waiting = Waiting::begin(&self.health, message.headers());
        // Under load, all requests take each step together. Its code is then in the processor's cache, which saves a fifth of the time.
        let is_busy = waiting.has_company;
        if is_busy {
            after_ready_tasks().await;
        }
        let reply = match connection.send(message).await {
            Ok(reply) => reply,
            Err(failed) => Box::pin(self.send_again(&mut connection, request, failed, on_resend)).await?,
        };
        waiting.answered();
        if is_busy {
            after_ready_tasks().await;
        }
        reply::read(reply, connection, request).await
    }

    fn may_resend(&self, request: &Request<'_>) -> bool {
        request.is_safe && !self.settings.never_resends
    }

    fn connection(
        &self,
        request: &Request<'_>,
        reuse: Reuse,
    ) -> impl Future<Output = Result<Connection, Failure>> + use<'_> {
        let is_http2 = self.settings.is_http2 && !request.message.is_upgrade();
        async move {
            let connection =
                if is_http2 { Box::pin(self.pool.http2()).await } else { self.pool.http1(reuse).await };
            connection.map_err(Failure::Unsent)
        }
    }

    /// A request has `failed` on this connection. The server may just have closed that, because it thought it idle.
    async fn send_again(
        &self,
        connection: &mut Connection,
        request: &mut Request<'_>,
        mut failed: TrySendError<http::Request<Upload>>,
        on_resend: &(dyn Fn() + Sync),
    ) -> Result<Response<Incoming>, Failure> {
        let mut is_lost = false;
        loop {
            let unsent = failed.take_message();
            let error = failed.into_error();
            is_lost |= unsent.is_none();

            let goes_on = connection.is_reused && !error.is_parse();
            let message = match unsent {
                Some(message) if goes_on => message,
                None if goes_on && self.may_resend(request) => {
                    request.for_hyper(connection.is_http2()).map_err(Failure::BadRequest)?
                }
                _ if is_lost => return Err(error.into()),
                _ => return Err(Failure::Unsent(error.into())),
            };
            *connection = match self.connection(request, Reuse::Never).await {
                Ok(fresh) => fresh,
                // The server has died, perhaps of this request.
                Err(_) if is_lost => return Err(error.into()),
                Err(unsent) => return Err(unsent),
            };

            if is_lost {
                on_resend();
            }
            failed = match connection.send(message).await {
                Ok(reply) => return Ok(reply),
                Err(failed) => failed,
            };
        }
    }
}
