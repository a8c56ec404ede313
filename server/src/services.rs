//! Serves the services of the process itself, which belong to no ward: health, reflection, the API of a
//! supervisor.

use std::{collections::HashMap, sync::Arc};

use futures_util::{FutureExt as _, future::ready};
use http::{Request, Response};
use tonic::{body::Body, server::NamedService};
use tower::{Service, service_fn};
use wardkeep_proto::{Error, context::ServedBy};

use crate::{
    boxed_service::{BoxedService, Others, Serve},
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
    pub fn with<S: Serve + NamedService + Send + Sync + 'static>(mut self, service: S) -> Self {
        self.by_name.insert(S::NAME.to_owned(), Arc::new(service));
        self
    }

    /// Adds server reflection, in both versions that clients use. It lists the services in the descriptors that are
    /// served, and asks `others` about what is not in the descriptors. Without the feature `reflection`, this adds nothing.
    ///
    /// # Errors
    /// Fails if a descriptor set cannot be read.
    #[doc(hidden)]
    #[cfg_attr(not(feature = "reflection"), expect(unused, reason = "it adds nothing then"))]
    pub fn reflecting_for(
        mut self,
        descriptors: &[&[u8]],
        is_served: impl Fn(&str) -> bool,
        others: Others,
    ) -> Result<Self, Error> {
        #[cfg(feature = "reflection")]
        self.by_name.extend(
            crate::reflection::services(descriptors, is_served, others)
                .map_err(crate::error::ServerError::from)?,
        );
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
    ) -> impl Service<Request<Body>, Response = Response<Body>, Error = !, Future: Send + 'static>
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
