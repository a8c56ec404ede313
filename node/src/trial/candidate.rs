//! A node that is on trial as a whole, and the way to one.

use std::{fs, sync::Arc};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use tonic::{Status, body::Body, transport::Channel};
use wardkeep_process::state_dir::{StateDir, StateFile, digest};
use wardkeep_proto::{
    Error,
    endpoint::{address, endpoint, tls_endpoint},
    machine_name,
    protocol::http::{envelope, message::HttpRequest},
    tls::{Server, Tls, connector, encrypts, lazy_channel, plain_channel},
    v1,
};
use wardkeep_server::boxed_service::{BoxedService, Serve};

use crate::error::NodeError;

/// Makes a node a candidate, unless it is empty or 0.
pub(crate) const VARIABLE: &str = "WARDKEEP_TRIAL";

/// Names the release of this process: it stays over a restart, and changes with the program or the container.
pub(crate) fn release(given: &str) -> String {
    let stamp = |file| format!("{:?}", fs::metadata(file).ok().map(|it| (it.len(), changed_at(&it))));
    digest([given, machine_name(), &stamp("/proc/self/exe"), &stamp("/.dockerenv")])
}

fn changed_at(file: &fs::Metadata) -> u128 {
    file.modified()
        .ok()
        .and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok())
        .map_or(0, |it| it.as_nanos())
}

/// The file with the release that has passed.
pub(crate) fn pass(state: &StateDir) -> StateFile {
    state.file("admitted", "")
}

/// Connects to the node on trial, when the first call is made. Also says whether it asks who calls.
pub(crate) fn connect(
    order: &v1::TrialOrder,
    tls: Option<Arc<dyn Tls>>,
) -> Result<(BoxedService, bool), Error> {
    let uri = &order.candidate_uri;
    Ok(match tls {
        Some(tls) if encrypts(&address(uri)?).map_err(NodeError::Misconfigured)? => {
            let connector = connector(tls, Server::Node(order.candidate.clone()));
            (Arc::new(OtherNode(lazy_channel(&tls_endpoint(uri)?, connector))), true)
        }
        _ => (Arc::new(OtherNode(plain_channel(&endpoint(uri)?))), false),
    })
}

struct OtherNode(Channel);

impl Serve for OtherNode {
    fn serve(&self, mut call: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let Some(request) = HttpRequest::of(&call).cloned() else { return self.0.serve(call) };
        let withheld = envelope::seal_request(&mut call, &request);
        let reply = self.0.serve(call);
        Box::pin(async {
            envelope::open_reply(reply.await, withheld).await.unwrap_or_else(Status::into_http)
        })
    }
}
