//! Who makes a call, and whether it may.

use std::sync::Arc;

use http::Request;
use tonic::body::Body;
use wardkeep_proto::{
    headers::{ENTRANCE, ON_BEHALF_OF, OTHER_USER, find_header},
    identity::{Identity, Role},
    protocol::grpc::{is_about_server, method_of},
    tls::Caller,
};
use wardkeep_server::{
    access::{Allowed, Denied},
    peer::Peer,
};

use crate::{
    overload::ConfiguredLimits,
    request::{routes::RouteTarget, shadowed::Shadowed},
    ward::Route,
};

/// The identity with which a request is served.
pub(crate) fn identity(request: &Request<Body>) -> Option<&Arc<Identity>> {
    request.extensions().get::<Caller>()?.identity()
}

/// An extension of a request that has come through the entrance of `wardkeep up`.
#[derive(Clone, Copy)]
struct Public;

/// If the supervisor, a proxy or a shadowed call is on behalf of somebody else, makes that one the caller.
pub(crate) fn delegate(request: &mut Request<Body>) {
    // The connection is that of another node, whose user may do more than the program that calls.
    if find_header(request.headers(), &OTHER_USER).is_some() {
        request.headers_mut().remove(OTHER_USER);
        if let Some(peer @ Peer::User(_)) = request.extensions_mut().get_mut() {
            *peer = Peer::Address(None);
        }
    }
    let Some(header) = find_header(request.headers(), &ON_BEHALF_OF) else { return };
    let named = header.to_str().ok().and_then(|id| id.parse::<Identity>().ok());
    request.headers_mut().remove(ON_BEHALF_OF);
    // Others could use it to call wards that are only for operators. Without TLS, those are open anyway.
    let is_supervisor = |caller: &Caller| caller.identity().is_some_and(|it| it.role() == Role::Supervisor);
    if request.headers_mut().remove(ENTRANCE).is_some()
        && request.extensions().get().is_none_or(is_supervisor)
    {
        request.extensions_mut().insert(Public);
        if named.is_none() {
            let why = "the ward has `allow`, and the caller has shown no certificate to the proxy";
            request.extensions_mut().insert(Caller::Unknown(why.into()));
            return;
        }
    }
    let key = match request.extensions().get::<Caller>() {
        Some(Caller::Known { identity, key }) if identity.role() == Role::Supervisor => key.clone(),
        Some(Caller::Known { key, .. }) if request.extensions().get::<Shadowed>().is_some() => key.clone(),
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

/// Checks that the caller may make a request that leads to `target`.
pub(crate) fn check(
    request: &Request<Body>,
    target: Option<&RouteTarget>,
    configured: &ConfiguredLimits,
) -> Result<(), Denied> {
    let Some(caller) = request.extensions().get::<Caller>() else {
        return check_without_certificate(request, target, configured);
    };
    let (path, is_public) = (request.uri().path(), || request.extensions().get::<Public>().is_some());
    match (target, caller) {
        (Some(RouteTarget::BuiltIn(_)), _) => Allowed::of(path).check(caller, request),
        _ if is_about_server(path) => Allowed::of(path).check(caller, request),
        (None, _) if is_public() => Ok(()),
        (Some(RouteTarget::Ward(route)), _) if is_public() && !has_rules(route, configured) => Ok(()),
        (_, Caller::Unknown(why)) => Err(Denied::unknown(request.extensions(), path, why)),
        (Some(RouteTarget::Ward(route)), Caller::Known { identity, .. }) => {
            let of_supervisor = configured.allow.load();
            let rules = of_supervisor.get(&*route.ward).unwrap_or(&route.allow);
            if rules.allows(identity, method_of(path)) {
                return Ok(());
            }
            let line = rules.missing_line(identity, method_of(path));
            let why = format!("it is not in `allow` of ward {}; to let it call, write: {line}", route.ward);
            Err(Denied::known(identity, path, &why))
        }
        // The caller hears that there is no such service.
        (None, Caller::Known { .. }) => Ok(()),
    }
}

fn has_rules(route: &Route, configured: &ConfiguredLimits) -> bool {
    route.allow.has_rules() || configured.allow.load().contains_key(&*route.ward)
}

/// A node without TLS cannot tell who calls. So only root and its own user may call a ward that has rules.
fn check_without_certificate(
    request: &Request<Body>,
    target: Option<&RouteTarget>,
    configured: &ConfiguredLimits,
) -> Result<(), Denied> {
    let Some(RouteTarget::Ward(route)) = target else { return Ok(()) };
    // Calls from within this process have no peer.
    let is_stranger = || request.extensions().get::<Peer>().is_some_and(|peer| !peer.is_own());
    let path = request.uri().path();
    if has_rules(route, configured) && is_stranger() && !is_about_server(path) {
        let why = "the ward has `allow`, and its node has no certificate, so only root and the node's user may call it";
        return Err(Denied::unknown(request.extensions(), path, why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::{descriptors::Methods, v1};

    use super::*;
    use crate::ward::{Route, service::ServiceDescription};

    fn may_call(peer: Peer, own: &[v1::AccessRule], configured: &[v1::AccessRule]) -> bool {
        let service = ServiceDescription { allow: own.to_vec(), ..Default::default() };
        let target = RouteTarget::Ward(Route::new("w".into(), &service, &Methods::default()).unwrap());
        let limits = ConfiguredLimits::default();
        let service =
            v1::ServiceLimits { ward: "w".into(), allow: configured.to_vec(), ..Default::default() };
        limits.obey(v1::CallLimits { services: vec![service], ..Default::default() });
        let request = Request::post("/a.B/C").extension(peer).body(Body::empty()).unwrap();
        check(&request, Some(&target), &limits).is_ok()
    }

    #[test]
    fn without_tls_a_ward_with_rules_is_only_for_the_nodes_own_user() {
        let rules = [v1::AccessRule { method: String::new(), callers: vec!["client/web".into()] }];
        for stranger in [Peer::User(nix::unistd::geteuid().as_raw() + 1), Peer::Address(None)] {
            assert!(may_call(stranger, &[], &[]));
            assert!(!may_call(stranger, &rules, &[]) && !may_call(stranger, &[], &rules));
        }
        assert!(may_call(Peer::User(0), &rules, &rules));
    }
}
