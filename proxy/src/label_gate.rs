//! What a [labelled](crate::labelled) port knows of its callers, and which gRPC calls it passes on.

use std::{future::ready, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tonic::{Code, Status, body::Body, transport::server::TcpConnectInfo};
use wardkeep_client::{Member, Offer};
use wardkeep_containers::Compose;
use wardkeep_node::outgoing::CopyCalls;
use wardkeep_proto::protocol::{grpc::is_grpc, http::ward_of};
use wardkeep_server::well_formed::service_of;

use crate::{http::only_grpc, public_ward::offer_for, route::Router};

/// For so long after a port has got its wards, gRPC calls wait until those have said what they serve.
const WAIT_FOR_START: Duration = Duration::from_secs(30);

pub(super) struct LabelGate {
    pub(super) compose: Arc<Compose>,
    /// The gRPC wards of the port, and since when it has them.
    pub(super) wards: Vec<String>,
    pub(super) since: Instant,
    pub(super) members: watch::Receiver<Arc<[Member]>>,
}

impl LabelGate {
    /// Who counts the calls of the container that has sent this request.
    pub(super) fn caller(&self, request: &Request<Body>) -> Option<Arc<CopyCalls>> {
        let peer = request.extensions().get().and_then(TcpConnectInfo::remote_addr)?;
        self.compose.caller(peer.ip().to_canonical())
    }

    pub(super) fn call(
        &self,
        router: &Arc<Router>,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        if !is_grpc(&request) {
            return ready(only_grpc(&request)).boxed();
        }
        let calls = self.caller(&request);
        let Err(refusal) = admit(&self.wards, &self.members.borrow(), &request) else {
            return router.call(request, calls.as_ref());
        };
        if refusal.code() != Code::Unavailable {
            return ready(refusal.into_http()).boxed();
        }

        let wards = self.wards.clone();
        let mut members = self.members.clone();
        let deadline = self.since + WAIT_FOR_START;
        let router = router.clone();
        Box::pin(async move {
            while let Ok(Ok(())) = timeout_at(deadline, members.changed()).await {
                if admit(&wards, &members.borrow(), &request).is_ok() {
                    return router.call(request, calls.as_ref()).await;
                }
            }
            refusal.into_http()
        })
    }
}

pub(super) fn offers(members: &[Member]) -> impl Iterator<Item = &Offer> + Clone {
    members.iter().flat_map(|member| &member.offers)
}

/// Whether a port with these gRPC wards passes a call on.
fn admit(wards: &[String], members: &[Member], request: &Request<Body>) -> Result<(), Status> {
    let (service, of_grpc) =
        (service_of(request), offers(members).filter(|it| ward_of(&it.service).is_none()));
    let is_here = |offer: &Offer| wards.contains(&offer.ward);
    let is_allowed = match service {
        _ if wards.is_empty() || ward_of(service).is_some() => false,
        "grpc.health.v1.Health" => !request.uri().path().ends_with("/List"),
        // It describes the services of all ports.
        _ if service.starts_with("grpc.reflection.") => of_grpc.clone().all(is_here),
        _ => offer_for(service, members).is_some_and(|(_, offer)| is_here(offer)),
    };
    if is_allowed {
        Ok(())
    } else if !of_grpc.clone().any(|it| it.service == service)
        && wards.iter().any(|ward| !of_grpc.clone().any(|it| it.ward == *ward))
    {
        Err(Status::unavailable("a service on this port has not been ready yet"))
    } else {
        Err(Status::unimplemented(format!("this port does not serve {service:.200}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_leads_only_to_the_services_of_its_wards() {
        let mut node = Member::new("main", "http://unused");
        for (ward, service) in [("cart", "shop.Cart"), ("admin", "shop.Admin"), ("web", "http+web")] {
            node = node.offering(service);
            node.offers.last_mut().unwrap().ward = ward.to_owned();
        }
        let code = |wards: &[&str], path: &str| {
            let wards = Vec::from_iter(wards.iter().map(ToString::to_string));
            let request = Request::post(path).body(Body::empty()).unwrap();
            admit(&wards, std::slice::from_ref(&node), &request).map_or_else(|it| it.code(), |()| Code::Ok)
        };
        let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
        for path in [
            "/shop.Admin/Get",
            "/wardkeep.v1.Operator/GetFleet",
            "/http+web/",
            "/grpc.health.v1.Health/List",
            reflection,
        ] {
            assert_eq!(code(&["cart"], path), Code::Unimplemented, "{path}");
        }
        assert_eq!([code(&["cart"], "/shop.Cart/Get"), code(&["cart", "admin"], reflection)], [Code::Ok; 2]);
        assert_eq!(code(&["cart", "stock"], "/shop.Stock/Get"), Code::Unavailable);
    }
}
