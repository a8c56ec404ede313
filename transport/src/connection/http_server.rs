//! The way to a member that speaks plain HTTP.

use futures_util::future::BoxFuture;
use http::{Response, request::Parts};
use tonic::body::Body;
use tower::BoxError;
use wardkeep_proto::protocol::http::message::HttpRequest;

/// Carries out the calls and the health checks of one member.
pub trait HttpServer: Send + Sync {
    /// Sends the `request` of a `call`, and the `rest` of its body. `on_resend` is called if it is lost with its connection, and is
    /// sent again.
    fn send<'a>(
        &'a self,
        request: &'a HttpRequest,
        call: &'a Parts,
        rest: Body,
        on_resend: &'a (dyn Fn() + Sync),
    ) -> BoxFuture<'a, Result<Response<Body>, BoxError>>;

    /// Finds out whether it is ready.
    fn check(&self) -> BoxFuture<'_, Result<(), NotReady>>;

    /// Sends a request that needs a worker and does nothing. Returns whether the member has reacted.
    fn ping(&self) -> BoxFuture<'_, bool>;
}

/// Why an [`HttpServer`] is not ready.
pub enum NotReady {
    /// It gives no reply.
    Down(BoxError),
    /// Its reply says so, as this text explains.
    NotServing(String),
}
