//! Version skew: a page of one release names an asset that the copies of the other lack.
//!
//! So the other release is asked, which `node/src/serving/pool/spares.rs` keeps running. `proxy/src/http/assets.rs`
//! asks other nodes.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use http::{Response, StatusCode, request::Parts};
use tokio::time::timeout;
use tonic::body::Body;
use wardkeep_proto::{
    affinity,
    headers::ASSET_NODE,
    protocol::http::message::{HttpReply, HttpRequest},
};
use wardkeep_server::deploys::releases::is_same;
use wardkeep_transport::upstream::Request;

use super::{Copies, Endpoint};

/// If the other release takes longer, the caller gets the 404.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Endpoint {
    fn has_release_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.started.generation, &other.started.generation)
            && is_same(&self.started.marks, &other.started.marks)
    }

    async fn serve_asset(&self, request: &HttpRequest, call: &Parts) -> Option<Response<Body>> {
        let mut request = Request::new(request, call, Body::empty());
        let reply =
            timeout(TIMEOUT, self.upstream.http.as_ref()?.send(&mut request, &|| ())).await.ok()?.ok()?;
        let status = HttpReply::status_of(&reply)?;
        (status.is_success() || status == StatusCode::NOT_MODIFIED).then_some(reply)
    }
}

impl Copies {
    /// For the list of a candidate: lets the ward's copies ask it for assets, until it is retired.
    pub(crate) fn lend_assets(&self) {
        self.newest().iter().for_each(|endpoint| endpoint.state().lends_assets = true);
    }

    /// Says which nodes proxies are to ask for a missing asset, and for how long.
    pub(crate) fn set_asset_nodes(&self, nodes: &[String], lasts: Duration) {
        let ids = nodes.iter().map(|name| affinity::id(name)).collect();
        *self.asset_nodes.lock() = (ids, self.now().saturating_add(lasts));
    }

    /// One copy of each release but that of the copy which has sent this reply.
    fn of_other_releases(&self, reply: &Response<Body>) -> Vec<Arc<Endpoint>> {
        let all = Vec::from_iter(self.endpoints.lock().iter().filter_map(Weak::upgrade));
        let asked = all.iter().rfind(|it| HttpReply::of(reply).and_then(|it| it.copy) == Some(it.id()));
        let ready = self.ready.borrow().clone().unwrap_or_default();
        let lending = all.iter().filter(|it| it.state().lends_assets);

        let mut others = Vec::<Arc<Endpoint>>::new();
        // A roll stops the oldest copy first.
        for endpoint in ready.iter().rev().chain(lending.rev()) {
            if !endpoint.state().is_withheld
                && !others.iter().chain(asked).any(|it| it.has_release_of(endpoint))
            {
                others.push(endpoint.clone());
            }
        }
        others
    }

    /// A copy has said that an asset is `missing`. Returns the asset if another release has it, or else that reply.
    pub(in crate::serving) async fn find_asset(
        &self,
        request: &HttpRequest,
        call: &Parts,
        mut missing: Response<Body>,
    ) -> Response<Body> {
        for endpoint in self.of_other_releases(&missing) {
            if let Some(found) = endpoint.serve_asset(request, call).await {
                return found;
            }
        }
        let (nodes, until) = &*self.asset_nodes.lock();
        if self.now() < *until {
            for id in nodes {
                missing.headers_mut().append(ASSET_NODE, (*id).into());
            }
        }
        missing
    }
}
