//! Who makes a call, and whether it may.

use std::sync::Arc;

use http::Request;
use tonic::body::Body;
use wardkeep_proto::{
    headers::{ON_BEHALF_OF, find_header},
    identity::{Identity, Role},
    tls::Caller,
};
use wardkeep_server::{
    access::{Allowed, Denied},
    peer::Peer,
};

use crate::{overload::ConfiguredLimits, request::routes::RouteTarget, ward::service::method_of};

/// The identity with which a request is served.
pub(crate) fn identity(request: &Request<Body>) -> Option<&Arc<Identity>> {
    request.extensions().get::<Caller>()?.identity()
}

/// If the supervisor or a proxy calls on behalf of somebody else, makes that one the caller.
pub(crate) fn delegate(request: &mut Request<Body>) {
    let Some(header) = find_header(request.headers(), &ON_BEHALF_OF) else { return };
    let named = header.to_str().ok().and_then(|id| id.parse::<Identity>().ok());
    request.headers_mut().remove(ON_BEHALF_OF);
    let key = match request.extensions().get::<Caller>() {
        Some(Caller::Known { identity, key }) if identity.role() == Role::Supervisor => key.clone(),
        Some(Caller::Known { identity, key }) if identity.role() == Role::Proxy => {
            if named.as_ref().is_some_and(|named| named.role() != Role::Client) {
                request
                    .extensions_mut()
                    .insert(Caller::Unknown("a proxy can call only on behalf of clients".into()));
                return;
            }
            key.clone()
        }
        // A supervisor on the same machine needs no certificate.
        None if request.extensions().get::<Peer>().is_some_and(|peer| peer.is_own()) => Arc::default(),
        None => {
            let why = "only a supervisor with a certificate, or of the node's own user, can call on behalf of others";
            request.extensions_mut().insert(Caller::Unknown(why.into()));
            return;
        }
        Some(_) => return,
    };
    request.extensions_mut().insert(match named {
        Some(identity) => Caller::Known { identity: identity.into(), key },
        None => Caller::Unknown("it calls on behalf of an identity that is not valid".into()),
    });
}

/// Checks that `caller` may make a request that leads to `target`.
pub(crate) fn check(
    caller: &Caller,
    request: &Request<Body>,
    target: Option<&RouteTarget>,
    configured: &ConfiguredLimits,
) -> Result<(), Denied> {
    let path = request.uri().path();
    match (target, caller) {
        (Some(RouteTarget::BuiltIn(_)), _) => Allowed::of(path).check(caller, request),
        // Wards can answer these in place of the node.
        _ if path.starts_with("/grpc.health.") || path.starts_with("/grpc.reflection.") => {
            Allowed::of(path).check(caller, request)
        }
        (_, Caller::Unknown(why)) => Err(Denied::unknown(request.extensions(), path, why)),
        (Some(RouteTarget::Ward(route)), Caller::Known { identity, .. }) => {
            if configured
                .allow
                .load()
                .get(&*route.ward)
                .unwrap_or(&route.allow)
                .allows(identity, method_of(path))
            {
                return Ok(());
            }
            Err(Denied::known(identity, path, &format!("it is not in `allow` of ward {}", route.ward)))
        }
        // The caller hears that there is no such service.
        (None, Caller::Known { .. }) => Ok(()),
    }
}
