//! Asks other nodes for an asset that one lacks. While a deploy goes from node to node, only some have the release of a page.

use std::sync::Arc;

use http::{HeaderValue, Request, Response, StatusCode};
use tonic::body::Body;
use wardkeep_node::outgoing::CopyCalls;
use wardkeep_proto::{
    affinity::{Affinity, Home},
    headers::ASSET_NODE,
    protocol::http::message::{HttpReply, HttpRequest},
};

use crate::{requests::Recording, route::Router};

/// A node names the first and the last of its deploy.
const MAX_NODES: usize = 2;

/// Sends a safe request for an asset with a hash in its name.
pub(super) async fn send(
    router: &Router,
    call: Request<Body>,
    request: Arc<HttpRequest>,
    calls: Option<&Arc<CopyCalls>>,
    recording: &Recording,
) -> Response<Body> {
    let (head, _) = call.into_parts();
    let call = || Request::from_parts(head.clone(), Body::empty());
    let reply = router.send_http(call(), request.clone(), calls, recording).await;

    let named = reply.headers().get_all(ASSET_NODE).iter().filter_map(|id| id.to_str().ok()?.parse().ok());
    for member in Vec::from_iter(named.take(MAX_NODES)) {
        // That is how a request is sent to one member, and to no other.
        let mut again = call();
        Affinity::write_session(
            again.headers_mut(),
            HeaderValue::from_static("asset"),
            Some(Home { member, copy: 0 }),
        );
        let other = router.send_http(again, request.clone(), calls, recording).await;
        if HttpReply::status_of(&other).is_some_and(|it| it.is_success() || it == StatusCode::NOT_MODIFIED) {
            return other;
        }
    }
    reply
}
