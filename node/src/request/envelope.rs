//! Serves an HTTP request that has come from another process, in an [`envelope`].

use std::sync::{Arc, atomic::Ordering::Relaxed};

use http::{Request, Response};
use tonic::body::Body;
use wardkeep_proto::{Error, protocol::http::envelope};

use super::{Arrived, admit_and_run};
use crate::{attempts::AttemptRegistry, overload::TenantTable, ward::Live};

pub(super) async fn serve(
    live: Arc<Live>,
    calls: Arc<AttemptRegistry>,
    tenants: Option<Arc<TenantTable>>,
    arrived: Arrived,
    mut request: Request<Body>,
) -> Response<Body> {
    // Before the wait for its first part, so that the call can be withdrawn meanwhile.
    let registered = arrived.register(live, &calls, &request);
    let call = registered.call.clone();
    let opened = tokio::select! {
        biased;
        opened = envelope::open_request(&mut request) => opened.map_err(|status| Error::from_status(&status)),
        () = call.cancelled_or_expired() => Err(call.error_before_start()),
    };
    let is_body_wanted = match opened {
        Ok(is_body_wanted) => is_body_wanted,
        Err(error) => return call.fail(error),
    };

    let mut reply = admit_and_run(registered, &calls, tenants.as_deref(), request);
    tokio::select! {
        biased;
        reply = &mut reply => envelope::seal_reply(reply),
        Ok(()) = is_body_wanted => {
            let mut go_on = envelope::seal_after_continue(call.parts.copy_id.load(Relaxed), reply);
            call.sign(go_on.headers_mut());
            go_on
        }
    }
}
