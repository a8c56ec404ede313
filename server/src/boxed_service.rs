//! A trait object for tonic services of any type.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use tonic::{Status, TimeoutExpired, body::Body};
use tower::{BoxError, Service, ServiceExt as _, timeout::error::Elapsed};
use wardkeep_proto::Error;

/// Returns the servers that reflection asks about what it does not know.
#[doc(hidden)]
pub type Others = Arc<dyn Fn() -> Vec<BoxedService> + Send + Sync>;

/// An extension of a request to reflection: servers that are asked for this caller only, also for their services.
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct Backends(pub Vec<Backend>);

/// One of the [`Backends`].
#[doc(hidden)]
#[derive(Clone)]
pub struct Backend {
    /// Adds the caller's metadata to each request.
    pub server: BoxedService,
    /// Those of its services that are served here. Empty: all.
    pub services: Vec<String>,
}

/// A tonic server of any type, with or without interceptors and layers. Each call uses a clone of it.
pub trait Serve {
    /// Handles a request. Errors are converted into a reply.
    fn serve(&self, request: http::Request<Body>) -> BoxFuture<'static, http::Response<Body>>;
}

impl<S, B> Serve for S
where
    S: Service<http::Request<Body>, Response = http::Response<B>, Error: Into<BoxError>, Future: Send>
        + Clone
        + Send
        + 'static,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    fn serve(&self, request: http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> {
        Box::pin(self.clone().oneshot(request).map(|answer| match answer {
            Ok(response) => response.map(Body::new),
            // A layer can return an error instead of a reply.
            Err(error) => status_of(error.into()).into_http(),
        }))
    }
}

/// Converts the error of a layer into a status. tonic can convert most errors, but not timeouts.
fn status_of(error: BoxError) -> Status {
    if error.is::<Elapsed>() || error.is::<TimeoutExpired>() {
        return Status::deadline_exceeded(error.to_string());
    }
    // An error that tonic does not know is a bug. In headers it would look like a deliberate `UNKNOWN`, so it
    // is converted here.
    Status::try_from_error(error)
        .unwrap_or_else(|error| Error::from_status(&Status::from_error(error)).into())
}

/// Any tonic server.
pub type BoxedService = Arc<dyn Serve + Send + Sync>;
