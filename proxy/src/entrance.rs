//! The proxy as the entrance of `wardkeep up`. It may be public, so its callers get none of the rights of its process.

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderValue, Request};
use http_body::Body as _;
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use tokio::net::TcpListener;
use tonic::body::Body;
use wardkeep_client::{Member, ReplicatedBuilder};
use wardkeep_containers::Compose;
use wardkeep_node::AttemptsInFlight;
use wardkeep_proto::{headers, protocol::http::is_http, tls::Caller};
use wardkeep_server::{boxed_service::BoxedService, peer::Peer};

use super::Threads;

/// In place of an identity. Nodes of earlier releases refuse such a call.
const STRANGER: HeaderValue = HeaderValue::from_static("stranger");

/// What an entrance has in place of the settings of a proxy.
pub struct Entrance {
    pub listener: TcpListener,
    /// The node opens connections to its programs on them, so they have to last as long as the node.
    pub threads: Arc<Threads>,
    /// The node in the same process.
    pub node: (Member, BoxedService),
    pub attempts: AttemptsInFlight,
    /// The project whose labelled ports it serves, too.
    pub compose: Option<Arc<Compose>>,
}

/// Hands the calls to this node over without a connection.
pub(super) fn hand_over(
    channel: ReplicatedBuilder,
    (member, node): (Member, BoxedService),
) -> ReplicatedBuilder {
    let serve =
        move |request: Request<Body>| node.serve(request.map(receive)).map(Ok::<_, std::convert::Infallible>);
    channel.member_over(member, tower::service_fn(serve))
}

/// Reads the start of a request at once, as a connection would. The node reads nothing while a call waits in its queue, and the
/// channel gives up a request that nobody reads.
fn receive(mut body: Body) -> Body {
    let Some(Some(first)) = body.frame().now_or_never() else { return body };
    match first.as_ref().ok().and_then(|frame| frame.data_ref()) {
        Some(data) if body.is_end_stream() => Body::new(Full::new(data.clone())),
        _ => Body::new(StreamBody::new(stream::iter([first]).chain(BodyStream::new(body)))),
    }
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

/// Names the caller to the nodes. A stranger cannot set any header of ours.
pub(super) fn identify(request: &mut Request<Body>, is_joined: bool) {
    let identity = request.extensions().get::<Caller>().and_then(Caller::identity);
    let name = identity.and_then(|identity| identity.uri().parse().ok());
    let is_envelope = is_http(request.uri().path());
    let sent = request.headers_mut();
    // The headers of an envelope are all ours.
    if name.is_none() && !is_envelope {
        let ours = Vec::from_iter(sent.keys().filter(|name| name.as_str().starts_with("wardkeep-")).cloned());
        ours.into_iter().for_each(|name| _ = sent.remove(name));
    }
    sent.insert(headers::ON_BEHALF_OF, name.unwrap_or(STRANGER));
    sent.insert(
        headers::ENTRANCE,
        HeaderValue::from_static(if is_joined { headers::JOINED_ENTRANCE } else { "1" }),
    );
}
