//! The proxy as the entrance of `wardkeep up`. It may be public, so its callers get none of the rights of its process.
//!
//! Attempts reach the node of this process without a connection, as the values in `proto/src/attempt.rs` (decision 14).
//! `node/src/request/access.rs` decides what these callers may call.

use std::sync::Arc;

use http::Request;
use tokio::net::TcpListener;
use tonic::body::Body;
use wardkeep_client::Member;
use wardkeep_containers::Compose;
use wardkeep_node::AttemptsInFlight;
use wardkeep_proto::{attempt::LocalNode, headers, protocol::http::is_http, tls::Caller};
use wardkeep_server::peer::Peer;

use super::Threads;

/// What an entrance has in place of the settings of a proxy.
pub struct Entrance {
    pub listener: TcpListener,
    /// The node opens connections to its programs on them, so they have to last as long as the node.
    pub threads: Arc<Threads>,
    /// The node in the same process.
    pub node: (Member, Arc<dyn LocalNode>),
    pub attempts: AttemptsInFlight,
    /// The project whose labelled ports it serves, too.
    pub compose: Option<Arc<Compose>>,
}

/// Whether the caller has shown no valid certificate.
pub(super) fn is_stranger(request: &Request<Body>) -> bool {
    request.extensions().get::<Caller>().and_then(Caller::identity).is_none()
}

/// For questions to the proxy itself, in a fleet with TLS: other users need a certificate for them, as on a node.
pub(super) fn mark_if_foreign(request: &mut Request<Body>) {
    if is_stranger(request) && !request.extensions().get::<Peer>().is_some_and(|peer| peer.is_own()) {
        request.extensions_mut().insert(Caller::Unknown("it has shown no certificate".into()));
    }
}

/// Names the caller to the nodes, if it has a certificate. A stranger cannot set any header of ours.
pub(super) fn identify(request: &mut Request<Body>) {
    let identity = request.extensions().get::<Caller>().and_then(Caller::identity);
    if let Some(name) = identity.and_then(|identity| identity.uri().parse().ok()) {
        request.headers_mut().insert(headers::ON_BEHALF_OF, name);
    } else if !is_http(request.uri().path()) {
        // With HTTP, the caller's headers are not those of the call.
        headers::remove_headers(request.headers_mut(), |name| name.as_str().starts_with("wardkeep-"));
    }
}
