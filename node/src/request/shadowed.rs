//! The calls that a node on trial accepts: those that other nodes shadow for a deploy.

use http::Request;
use tonic::body::Body;
use wardkeep_proto::{
    headers::{SHADOW, find_header},
    identity::Role,
    protocol::http::{envelope::is_marked_safe, is_http},
    tls::Caller,
    v1,
};

use crate::request::routes::RouteTarget;

/// An extension of a request that the node accepts although it is on trial.
#[derive(Clone)]
pub(crate) struct Shadowed;

/// Marks a request if it is shadowed as this order says.
pub(crate) fn mark(request: &mut Request<Body>, target: Option<&RouteTarget>, order: &v1::TrialOrder) {
    let Some(RouteTarget::Ward(route)) = target else { return };
    let path = request.uri().path();
    let method = route.record.method(path);
    let is_safe = (method.is_some_and(|it| it.no_side_effects) || route.record.is_declared_safe(path))
        && !method.is_some_and(|it| it.streams());
    let is_safe_http = is_http(path) && is_marked_safe(request.headers());
    // Without TLS, nobody can be told from a node.
    let is_source = request.extensions().get::<Caller>().is_none_or(|caller| {
        caller
            .identity()
            .is_some_and(|it| it.role() == Role::Node && order.sources.iter().any(|name| name == it.name()))
    });
    if is_source
        && (is_safe || is_safe_http || order.shadowed_methods.iter().any(|it| it == path))
        && find_header(request.headers(), &SHADOW).is_some()
    {
        request.extensions_mut().insert(Shadowed);
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::{
        FILE_DESCRIPTOR_SET, descriptors::Methods, headers::ON_BEHALF_OF, identity::Identity,
    };

    use super::*;
    use crate::{
        request::access::{delegate, identity},
        ward::{Route, service::ServiceDescription},
    };

    #[test]
    fn only_a_named_node_calls_for_others_and_only_shadowed_methods() {
        let methods = Methods::read([FILE_DESCRIPTOR_SET]).unwrap();
        let target =
            RouteTarget::Ward(Route::new("w".into(), &ServiceDescription::default(), &methods).unwrap());
        let (sources, shadowed_methods) = (vec!["a".into()], vec!["/wardkeep.v1.Operator/StopWard".into()]);
        let order = v1::TrialOrder { sources, shadowed_methods, ..Default::default() };
        let web = Identity::new("fleet", Role::Client, "web").unwrap();
        let accepted = |role, name, method, header| {
            let caller = Caller::Known {
                identity: Identity::new("fleet", role, name).unwrap().into(),
                key: "".into(),
            };
            let request = Request::post(format!("/wardkeep.v1.Operator/{method}")).extension(caller);
            let mut request =
                request.header(header, "1").header(ON_BEHALF_OF, web.uri()).body(Body::empty()).unwrap();
            mark(&mut request, Some(&target), &order);
            delegate(&mut request);
            let is_marked = request.extensions().get::<Shadowed>().is_some();
            assert_eq!(is_marked, **identity(&request).unwrap() == web);
            is_marked
        };
        assert!(
            accepted(Role::Node, "a", "GetFleet", SHADOW) && accepted(Role::Node, "a", "StopWard", SHADOW)
        );
        assert!(
            !accepted(Role::Node, "b", "GetFleet", SHADOW)
                && !accepted(Role::Client, "a", "GetFleet", SHADOW)
        );
        assert!(
            !accepted(Role::Node, "a", "StartWard", SHADOW)
                && !accepted(Role::Node, "a", "WatchEvents", SHADOW)
        );
        assert!(!accepted(Role::Node, "a", "GetFleet", http::header::DATE));
    }
}
