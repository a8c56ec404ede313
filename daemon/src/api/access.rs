//! Decides who may do what.
//!
//! * With TLS, [one table](wardkeep_server::access) says what each role may call. Root and the supervisor's own user on its
//!   machine need no certificate.
//! * Without TLS, these two may do everything, and other users of the machine may only find services.
//! * With `--insecure`, the supervisor does not know who connects, and accepts changes from everyone who reaches it.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _, TryFutureExt as _, ready};
use http::{HeaderValue, Request, Response};
use tonic::{Status, body::Body};
use tower::{Service, service_fn, util::ServiceFn};
use wardkeep_proto::{Error, FILE_DESCRIPTOR_SET, descriptors::Methods, identity::Identity, tls::Caller};
use wardkeep_server::{
    access::{Allowed, CHANGE},
    error::ServerError,
    error_buffer::ErrorBuffer,
    peer::{Peer, own_users, user_name, users_are_known},
    redact::hide_details,
};

use crate::{
    api::relay::accept_forwarded,
    error::{NAME, SupervisorError},
    fleet::errors::report,
};

tokio::task_local! {
    static CALLER: Arc<Identity>;
}

/// Who makes the call that this task serves. `None` if the caller has no certificate.
pub(crate) fn caller() -> Option<Arc<Identity>> {
    CALLER.try_with(Clone::clone).ok()
}

/// Who may change things at a supervisor without TLS, apart from root and its own user, in words. `None`: nobody.
pub(crate) fn open_to(address: std::net::SocketAddr, insecure: bool) -> Option<&'static str> {
    if insecure || !address.ip().is_loopback() {
        Some("everyone who can reach it (--insecure)")
    } else if !users_are_known() {
        Some("every user of its machine (this system does not tell who opened a connection)")
    } else {
        None
    }
}

/// A header of the calls of those who may only look. Unlike an extension, it also reaches the leader from a standby.
pub(crate) const VIEWER: &str = "wardkeep-viewer";

/// The future of an answer: that of the service, or a refusal.
type Answer = BoxFuture<'static, Result<Response<Body>, !>>;

/// Puts a check in front of a service that is always ready. If `is_open`, everyone may change things.
///
/// # Errors
/// Fails if the supervisor's own protobuf descriptors cannot be decoded.
pub(crate) fn guarded<S>(
    mut inner: S,
    is_open: bool,
    error_buffer: ErrorBuffer,
) -> Result<ServiceFn<impl FnMut(Request<Body>) -> Answer + Clone>, Error>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !, Future: Send + 'static> + Clone,
{
    let methods = Arc::new(Methods::read([FILE_DESCRIPTOR_SET]).map_err(ServerError::from)?);
    Ok(service_fn(move |mut request: Request<Body>| {
        accept_forwarded(&mut request, is_open);
        if !may_change(&request, is_open) {
            request.headers_mut().insert(VIEWER, HeaderValue::from_static("1"));
        }
        let caller = request.extensions().get::<Caller>();
        let refusal = match caller {
            Some(caller) => {
                let denied = Allowed::of(request.uri().path()).check(caller, &request).err();
                denied.map(|denied| denied.status(NAME, &error_buffer))
            }
            None if is_open => None,
            None => refusal(&request, &methods).map(|error| Status::from(report(error, &error_buffer))),
        };
        if let Some(refusal) = refusal {
            return ready(Ok(refusal.into_http())).boxed();
        }
        match caller.cloned() {
            Some(Caller::Known { identity, .. }) => CALLER.scope(identity, inner.call(request)).boxed(),
            Some(Caller::Unknown(_)) => {
                inner.call(request).map_ok(|reply| hide_details(reply, NAME.into())).boxed()
            }
            None => inner.call(request).boxed(),
        }
    }))
}

fn may_change(request: &Request<Body>, is_open: bool) -> bool {
    match request.extensions().get::<Caller>() {
        Some(caller) => CHANGE.includes(caller.identity().map(|it| it.role())),
        None => is_open || request.extensions().get::<Peer>().is_some_and(|peer| peer.is_own()),
    }
}

/// The error for a request that is not allowed. `methods` tells which methods change something.
fn refusal(request: &Request<Body>, methods: &Methods) -> Option<Error> {
    let path = request.uri().path();
    let peer = request.extensions().get::<Peer>().copied();
    // These show no output, error or job.
    let is_public = path.starts_with("/grpc.") || path.starts_with("/wardkeep.v1.Directory/");
    // The web UI calls from within this process, and has checked its visitor.
    let is_page = peer.is_none() && methods.get(path).is_some_and(|method| method.no_side_effects);
    if is_public || is_page || peer.is_some_and(Peer::is_own) {
        return None;
    }
    let who = match peer {
        Some(Peer::User(user)) => user_name(user),
        _ => "an unknown user".to_owned(),
    };
    Some(SupervisorError::NotAllowed { who, allowed: own_users() }.into())
}

#[cfg(test)]
mod tests {
    use nix::unistd::geteuid;
    use tower::ServiceExt as _;

    use super::*;

    /// The status code that a peer gets.
    async fn code(is_open: bool, peer: Option<Peer>, path: &str) -> tonic::Code {
        let answers = tower::service_fn(|_| ready(Ok(Response::new(Body::empty()))));
        let guarded = guarded(answers, is_open, ErrorBuffer::new()).unwrap();
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = path.parse().unwrap();
        request.extensions_mut().extend(
            peer.map(|peer| {
                let mut extensions = http::Extensions::new();
                extensions.insert(peer);
                extensions
            })
            .unwrap_or_default(),
        );
        let answer = guarded.oneshot(request).await.unwrap();
        Status::from_header_map(answer.headers()).map_or(tonic::Code::Ok, |status| status.code())
    }

    #[tokio::test]
    async fn other_users_may_only_find_services() {
        use tonic::Code::{Ok, PermissionDenied};
        let (own, stranger) = (Peer::User(0), Peer::User(geteuid().as_raw() + 1));
        for change in ["/wardkeep.v1.Operator/StopWard", "/wardkeep.v1.Stewardship/Attend", "/what/ever"] {
            assert_eq!(code(false, Some(own), change).await, Ok);
            assert_eq!(code(false, Some(stranger), change).await, PermissionDenied, "{change}");
            assert_eq!(code(false, Some(Peer::Address(None)), change).await, PermissionDenied);
            assert_eq!(code(false, None, change).await, PermissionDenied);
            assert_eq!(code(true, Some(stranger), change).await, Ok);
        }
        assert_eq!(code(false, Some(stranger), "/wardkeep.v1.Operator/GetFleet").await, PermissionDenied);
        for look in ["/wardkeep.v1.Directory/Watch", "/grpc.health.v1.Health/Check"] {
            assert_eq!(code(false, Some(stranger), look).await, Ok, "{look}");
        }
    }
}
