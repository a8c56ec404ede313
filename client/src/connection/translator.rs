//! The way to a member that does not speak gRPC.

use futures_util::future::BoxFuture;
use http::{Response, request::Parts};
use tonic::body::Body;
use tower::BoxError;

/// Carries out the calls and the health checks of one member.
pub trait Translator: Send + Sync {
    /// `head` is that of the call, without what an attempt adds for a gRPC server. `on_resend` is called if the request is lost with
    /// its connection, and is sent again.
    fn send<'a>(
        &'a self,
        head: &'a Parts,
        body: Body,
        on_resend: &'a (dyn Fn() + Sync),
    ) -> BoxFuture<'a, Result<Response<Body>, BoxError>>;

    /// Sends a request that needs a worker and does nothing. Returns whether the member has reacted.
    fn ping(&self) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }
}
