//! A port of the proxy. It takes gRPC, HTTP or both.

use std::{future::ready, sync::Arc};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};
use wardkeep_proto::{protocol::grpc::is_grpc, tls::Tls};
use wardkeep_server::http2::{self, Limits, Protocols, Strangers};

use super::{
    http::Front, label_gate::LabelGate, quick_stop::QuickStop, route::Router, threads::SpreadListener,
};

/// Each browser has several connections, and each WebSocket one. The limit of open files usually comes first.
const MAX_HTTP_CONNECTIONS: usize = 100_000;

pub(super) struct Port {
    /// Set if it takes gRPC.
    pub(super) router: Option<Arc<Router>>,
    /// Set if it takes HTTP.
    pub(super) front: Option<Arc<Front>>,
    /// Set if labels say what it takes.
    pub(super) gate: Option<LabelGate>,
    pub(super) strangers: Strangers,
    pub(super) quick_stop: Option<QuickStop>,
    /// For callers of gRPC.
    pub(super) tls: Option<Arc<dyn Tls>>,
}

impl Port {
    /// Serves until `stop` is cancelled, and then lets the calls in progress finish.
    pub(super) async fn serve(
        current: watch::Receiver<Self>,
        listener: SpreadListener,
        mut limits: Limits,
        stop: CancellationToken,
    ) {
        let mut protocols = Protocols::Grpc;
        if current.borrow().may_take_http() {
            protocols = Protocols::GrpcAndHttp;
            limits.connections = MAX_HTTP_CONNECTIONS;
        }
        let tls = current.borrow().tls.clone();
        let strangers = current.borrow().strangers;

        let service = tower::service_fn(move |request| current.borrow().call(request).map(Ok::<_, !>));
        http2::serve_protocols(protocols, strangers, listener, service, limits, stop, tls).await;
    }

    /// Labels can give it an HTTP ward later.
    fn may_take_http(&self) -> bool {
        self.front.is_some() || self.gate.is_some()
    }

    pub(super) fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        match &self.quick_stop {
            Some(quick_stop) => quick_stop.track(request, |request| self.dispatch(request)),
            None => self.dispatch(request),
        }
    }

    fn dispatch(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        if let Some(front) = &self.front
            && !is_grpc(&request)
        {
            let calls = self.gate.as_ref().and_then(|gate| gate.caller(&request));
            return front.call(request, None, calls);
        }
        match (&self.router, &self.gate) {
            (Some(router), Some(gate)) => gate.call(router, request),
            (Some(router), None) => router.call(request, None),
            (None, _) => {
                ready(Status::unimplemented("this port serves HTTP, and no gRPC").into_http()).boxed()
            }
        }
    }
}
