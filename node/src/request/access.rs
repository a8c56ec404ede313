//! Who makes a call, and whether it may.

use std::sync::Arc;

use http::Request;
use tonic::body::Body;
use wardkeep_proto::{
    attempt::Entrance,
    headers::{CALLER_IS_UP, ENTRANCE, JOINED_ENTRANCE, ON_BEHALF_OF, OTHER_USER, find_header},
    identity::{Identity, Role},
    protocol::grpc::{is_about_server, method_of},
    tls::Caller,
};
use wardkeep_server::{
    access::{Allowed, Denied},
    peer::Peer,
    well_formed::service_of,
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
struct Public {
    /// That machine has joined the fleet of another one.
    is_joined: bool,
}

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
    if let Err(why) = call_as(request, named) {
        request.extensions_mut().insert(Caller::Unknown(why.into()));
    }
}

/// Makes the `named` identity the caller, if the present one may delegate. The error says why the caller counts as unknown.
fn call_as(request: &mut Request<Body>, named: Option<Identity>) -> Result<(), &'static str> {
    // Others could use it to call wards that are only for operators. Without TLS, those are open anyway.
    let is_supervisor = |caller: &Caller| caller.identity().is_some_and(|it| it.role() == Role::Supervisor);
    let is_up = identity(request).is_some_and(|it| it.is_up());
    let entrance = request.headers_mut().remove(ENTRANCE);
    let is_shadowed = request.extensions().get::<Shadowed>().is_some();
    let is_job = entrance.is_none() && request.extensions().get().is_some_and(is_supervisor);
    let names_up = (is_shadowed || is_job) && request.headers().contains_key(CALLER_IS_UP);
    let named = named.map(|it| it.with_up(names_up));
    // A supervisor of 0.1.2 renews a certificate without the rights of `up`. Its visitors must not count as that node.
    if entrance.is_some() && !is_up && identity(request).is_some_and(|it| it.role() == Role::Node) {
        return Err(
            "its entrance lacks the rights of `up`; join again with a token from `wardkeep tls token --up`",
        );
    }
    if let Some(entrance) = entrance
        && (is_up || request.extensions().get().is_none_or(is_supervisor))
    {
        let is_joined = is_up || entrance == JOINED_ENTRANCE;
        request.extensions_mut().insert(Public { is_joined });
        let named = named
            .as_ref()
            .ok_or("the ward has `allow`, and the caller has shown no certificate to the proxy")?;
        if is_joined && named.role() != Role::Client {
            return Err(
                "the ward has `allow`, and a machine that has joined can call only on behalf of clients",
            );
        }
    }
    let key = match request.extensions().get::<Caller>() {
        Some(Caller::Known { identity, key }) if identity.role() == Role::Supervisor => key.clone(),
        Some(Caller::Known { key, .. }) if is_shadowed => key.clone(),
        Some(Caller::Known { key, .. }) if request.extensions().get::<Public>().is_some() => key.clone(),
        Some(Caller::Known { identity, key }) if identity.role() == Role::Proxy => {
            if named.as_ref().is_some_and(|named| named.role() != Role::Client) {
                return Err("a proxy can call only on behalf of clients");
            }
            key.clone()
        }
        // A supervisor on the same machine needs no certificate.
        None if request.extensions().get::<Peer>().is_some_and(|peer| peer.is_own()) => Arc::default(),
        None => {
            return Err(
                "only a supervisor with a certificate, or of the node's own user, can call on behalf of others",
            );
        }
        Some(_) => return Ok(()),
    };
    let identity = named.ok_or("it calls on behalf of an identity that is not valid")?.into();
    request.extensions_mut().insert(Caller::Known { identity, key });
    Ok(())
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
        _ if !is_served_by_first_entrance(request, configured) => {
            let why = "the entrance of the first machine does not serve it; give all machines the same file";
            Err(Denied::unknown(request.extensions(), path, why))
        }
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

/// Whether a call through the entrance in this process needs no [`check`]: its ward is open to strangers, and its caller is one.
pub(crate) fn is_open_to_all(
    request: &Request<Body>,
    entrance: Entrance,
    route: &Route,
    configured: &ConfiguredLimits,
) -> bool {
    !has_rules(route, configured)
        && (!entrance.is_joined || configured.is_public(service_of(request)))
        && find_header(request.headers(), &ON_BEHALF_OF).is_none()
}

/// A machine that has joined must expose no more than that entrance, whatever its own file says.
fn is_served_by_first_entrance(request: &Request<Body>, configured: &ConfiguredLimits) -> bool {
    let is_joined = request.extensions().get::<Public>().is_some_and(|it| it.is_joined);
    !is_joined || configured.is_public(service_of(request))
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

#[cfg(test)]
mod tests_of_entrances {
    use wardkeep_proto::{descriptors::Methods, v1};

    use super::*;
    use crate::ward::service::ServiceDescription;

    fn who(role: Role, name: &str) -> Identity {
        Identity::new("fleet", role, name).unwrap()
    }

    /// The first machine serves only `shop.Cart`. `visitor` is whom an entrance names.
    fn may_call(caller: &Identity, visitor: Option<&str>, service: &str, allow: Option<&str>) -> bool {
        let rule = |caller: &str| v1::AccessRule { method: String::new(), callers: vec![caller.to_owned()] };
        let description = ServiceDescription { allow: Vec::from_iter(allow.map(rule)), ..Default::default() };
        let target = RouteTarget::Ward(Route::new("w".into(), &description, &Methods::default()).unwrap());
        let configured = ConfiguredLimits::default();
        let public = v1::PublicServices { names: vec!["shop.Cart".to_owned()], all_grpc: false };
        configured.obey(v1::CallLimits { public_services: Some(public), ..Default::default() });

        let mut request = Request::post(format!("/{service}/Get"));
        if let Some(visitor) = visitor {
            request = request.header(ENTRANCE, "1").header(ON_BEHALF_OF, visitor);
        }
        let caller = Caller::Known { identity: caller.clone().into(), key: Arc::default() };
        let mut request = request.extension(caller).body(Body::empty()).unwrap();
        delegate(&mut request);
        check(&request, Some(&target), &configured).is_ok()
    }

    #[test]
    fn a_visitor_of_a_joined_machine_is_a_stranger_and_reaches_only_what_the_first_one_serves() {
        let up = who(Role::Node, "b").with_up(true);
        assert!(may_call(&up, Some("stranger"), "shop.Cart", None));
        assert!(!may_call(&up, Some("stranger"), "shop.Cart", Some("node/*")));
        assert!(!may_call(&up, Some("stranger"), "shop.Admin", None));
    }

    #[test]
    fn a_joined_machine_passes_on_clients_but_no_operators() {
        let up = who(Role::Node, "b").with_up(true);
        assert!(may_call(&up, Some(&who(Role::Client, "app").uri()), "shop.Cart", Some("client/app")));
        for role in [Role::Operator, Role::Supervisor, Role::Node] {
            assert!(!may_call(&up, Some(&who(role, "eve").uri()), "shop.Cart", Some("*")), "{role}");
        }
    }

    #[test]
    fn only_a_supervisor_can_say_that_the_owner_of_a_job_is_the_node_of_up() {
        let is_up = |sender: Identity| {
            let request = Request::post("/shop.Admin/Get")
                .header(ON_BEHALF_OF, who(Role::Node, "b").uri())
                .header(CALLER_IS_UP, "1");
            let caller = Caller::Known { identity: sender.into(), key: Arc::default() };
            let mut request = request.extension(caller).body(Body::empty()).unwrap();
            delegate(&mut request);
            identity(&request).is_some_and(|it| it.is_up())
        };
        assert!(is_up(who(Role::Supervisor, "a")));
        for role in [Role::Node, Role::Proxy, Role::Client] {
            assert!(!is_up(who(role, "eve")), "{role}");
        }
    }

    #[test]
    fn the_programs_of_up_call_wards_without_allow_and_other_nodes_gain_nothing() {
        let node = who(Role::Node, "b");
        let up = node.clone().with_up(true);
        assert!(may_call(&up, None, "shop.Admin", None));
        assert!(!may_call(&up, None, "shop.Admin", Some("operator/*")));
        assert!(!may_call(&node, None, "shop.Cart", None));
        assert!(!may_call(&node, Some("stranger"), "shop.Cart", None));
        assert!(!may_call(&node, Some("stranger"), "shop.Cart", Some("node/*")));
        assert!(!may_call(&node, Some(&who(Role::Client, "app").uri()), "shop.Cart", Some("client/app")));
    }
}
