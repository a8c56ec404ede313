//! Serves the services of the process itself, which belong to no ward: health, reflection, the API of a
//! supervisor.

use std::{collections::HashMap, convert::Infallible, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::ready};
use http::{Request, Response};
#[cfg(all(feature = "reflection", feature = "gzip"))]
use tonic::codec::CompressionEncoding::Gzip;
use tonic::{body::Body, server::NamedService};
use tower::{BoxError, Service, service_fn};
use wardkeep_proto::{Error, context::ServedBy};

use crate::{
    boxed_service::BoxedService,
    error_buffer::ErrorBuffer,
    well_formed::{self, Place, service_of},
};

/// A set of services behind one listener. Calls get their context and trace, panics are contained, and calls
/// to unknown services get a well-formed error.
#[derive(Default)]
pub struct Services {
    by_name: HashMap<String, BoxedService>,
    error_buffer: Option<ErrorBuffer>,
}

impl Services {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a tonic server.
    #[must_use]
    #[allow(clippy::should_implement_trait, reason = "nobody adds sets of services with `+`")]
    pub fn with<S, B>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.by_name.insert(S::NAME.to_owned(), Arc::new(service));
        self
    }

    /// Adds server reflection, in both versions that clients use.
    ///
    /// # Errors
    /// Fails if a descriptor set cannot be read.
    #[cfg(feature = "reflection")]
    pub fn reflecting(self, descriptors: &[&[u8]]) -> Result<Self, Error> {
        use crate::error::ServerError;

        let builder = || {
            descriptors
                .iter()
                .chain([&tonic_health::pb::FILE_DESCRIPTOR_SET])
                .fold(tonic_reflection::server::Builder::configure(), |builder, encoded| {
                    builder.register_encoded_file_descriptor_set(encoded)
                })
        };
        let unreadable = |e: tonic_reflection::server::Error| ServerError::Descriptors(e.to_string());
        let v1 = builder().build_v1().map_err(unreadable)?;
        let v1alpha = builder().build_v1alpha().map_err(unreadable)?;
        #[cfg(feature = "gzip")]
        let (v1, v1alpha) = (v1.accept_compressed(Gzip), v1alpha.accept_compressed(Gzip));
        Ok(self.with(v1).with(v1alpha))
    }

    /// Adds nothing: server reflection needs the feature `reflection`.
    ///
    /// # Errors
    /// Never fails.
    #[cfg(not(feature = "reflection"))]
    pub fn reflecting(self, _: &[&[u8]]) -> Result<Self, Error> {
        Ok(self)
    }

    /// Stores the errors of these services in a buffer, besides logging them.
    #[must_use]
    pub fn recording(mut self, error_buffer: ErrorBuffer) -> Self {
        self.error_buffer = Some(error_buffer);
        self
    }

    /// The services by full name.
    pub fn into_map(self) -> HashMap<String, BoxedService> {
        self.by_name
    }

    /// Combines the services into one tower service for [`http2::serve`](crate::http2::serve). `name` is the
    /// name of the node or supervisor in errors.
    pub fn into_service(
        self,
        name: &str,
    ) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>
    + Clone
    + Send
    + 'static {
        let error_buffer = self.error_buffer.unwrap_or_else(ErrorBuffer::log_only);
        let place = Place::new(ServedBy::new(name, "", 0), error_buffer);
        let services = Arc::new(self.by_name);
        service_fn(move |request: Request<Body>| {
            let answer = match services.get(service_of(&request)) {
                Some(service) => well_formed::serve(place.clone(), &**service, request),
                None => ready(place.no_such_service(&request)).boxed(),
            };
            answer.map(Ok)
        })
    }
}
