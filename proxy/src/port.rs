//! A port of the proxy. It takes gRPC, HTTP or both.

use std::{convert::Infallible, future::ready, sync::Arc};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};
use wardkeep_proto::{protocol::grpc::is_grpc, tls::Tls};
use wardkeep_server::http2::{self, Limits, Protocols, Strangers};

use super::{http::Front, route::Router, threads::SpreadListener};

/// Each browser has several connections, and each WebSocket one. The limit of open files usually comes first.
pub(super) const MAX_HTTP_CONNECTIONS: usize = 100_000;

pub(super) struct Port {
    /// Set if it takes gRPC.
    pub(super) router: Option<Arc<Router>>,
    /// Set if it takes HTTP.
    pub(super) front: Option<Arc<Front>>,
    pub(super) strangers: Strangers,
    /// For callers of gRPC.
    pub(super) tls: Option<Arc<dyn Tls>>,
}

impl Port {
    /// Serves until `stop` is cancelled, and then lets the calls in progress finish.
    pub(super) async fn serve(self, listener: SpreadListener, mut limits: Limits, stop: CancellationToken) {
        let mut protocols = Protocols::Grpc;
        if self.front.is_some() {
            protocols = Protocols::GrpcAndHttp;
            limits.connections = MAX_HTTP_CONNECTIONS;
        }
        let tls = self.router.as_ref().and(self.tls.clone());
        let (strangers, port) = (self.strangers, Arc::new(self));
        let service = tower::service_fn(move |request| port.call(request).map(Ok::<_, Infallible>));
        http2::serve_protocols(protocols, strangers, listener, service, limits, stop, tls).await;
    }

    pub(super) fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        match (&self.front, &self.router) {
            (Some(front), _) if !is_grpc(&request) => front.call(request, None),
            (_, Some(router)) => router.call(request),
            (_, None) => {
                ready(Status::unimplemented("this port serves HTTP, and no gRPC").into_http()).boxed()
            }
        }
    }
}
