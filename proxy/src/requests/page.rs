//! Answers `wardkeep requests --proxy` at the port of the metrics: `POST /.wardkeep/requests`, with a query and a list in protobuf.

use std::sync::Arc;

use futures_util::FutureExt as _;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use prost::Message as _;
use tonic::body::Body;
use wardkeep_client::Replicated;
use wardkeep_proto::v1::RequestQuery;
use wardkeep_server::{
    boxed_service::BoxedService,
    web_port::{Origin, plain, reply},
};

use super::Records;

const MAX_QUERY_BYTES: usize = 16 << 10;

/// Serves all paths but that of the metrics.
pub(crate) fn service(records: Arc<Records>, channel: Replicated) -> BoxedService {
    let serve = move |request| answer(records.clone(), channel.clone(), request).map(Ok::<_, !>);
    Arc::new(tower::service_fn(serve))
}

async fn answer(records: Arc<Records>, channel: Replicated, request: Request<Body>) -> Response<Body> {
    match request.uri().path() {
        "/.wardkeep/requests" if request.method() == Method::POST => {}
        "/" => return plain(StatusCode::OK, "wardkeep proxy: see /metrics\n"),
        _ => return plain(StatusCode::NOT_FOUND, "not found; the metrics are at /metrics\n"),
    }
    // A browser sends `Origin` with each POST. Any page can make it call.
    let is_own = request.extensions().get::<Origin>().is_some_and(|it| it.peer.is_own());
    if !is_own || request.headers().contains_key(header::ORIGIN) {
        return plain(
            StatusCode::FORBIDDEN,
            "only root and the proxy's user may ask for requests, on its machine\n",
        );
    }

    let Some(query) = read(request.into_body()).await else {
        return plain(StatusCode::BAD_REQUEST, "this is no query; use `wardkeep requests --proxy`\n");
    };
    let members = channel.members().borrow().clone();
    let list = records.find(&RequestQuery { with_paths: true, ..query }, &members);
    reply(StatusCode::OK, "application/protobuf", list.encode_to_vec())
}

fn read(body: Body) -> impl Future<Output = Option<RequestQuery>> + Send {
    Limited::new(body, MAX_QUERY_BYTES)
        .collect()
        .map(|read| RequestQuery::decode(read.ok()?.to_bytes()).ok())
        .boxed()
}
