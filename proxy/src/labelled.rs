//! The ports that the labels of compose services name. Each leads only to the services that are labelled for it.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::ready,
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use tokio::{
    net::TcpListener,
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Code, Status, body::Body, transport::server::TcpConnectInfo};
use wardkeep_client::{Member, Offer, Replicated};
use wardkeep_config::proxy::Protocol;
use wardkeep_containers::Compose;
use wardkeep_proto::{
    patterns::ANY_SERVICE,
    protocol::{grpc::is_grpc, http::ward_of},
};
use wardkeep_server::{
    http2::{self, Limits, Protocols, Strangers},
    well_formed::service_of,
};

use super::{
    http::{self as plain_http, Assignment, Front},
    port::MAX_HTTP_CONNECTIONS,
    route::Router,
    threads::Threads,
};

/// For so long after a port has got its wards, gRPC calls wait until those have said what they serve.
const WAIT_FOR_START: Duration = Duration::from_secs(30);

/// What all ports share.
pub(super) struct Ports {
    pub(super) compose: Arc<Compose>,
    pub(super) router: Arc<Router>,
    pub(super) channel: Replicated,
    pub(super) threads: Arc<Threads>,
    pub(super) settings: plain_http::Settings,
}

/// The wards of a port.
#[derive(Clone, Default, PartialEq)]
struct Wards {
    of_grpc: Vec<String>,
    of_http: Vec<String>,
}

/// Where the calls to a port go.
struct Targets {
    wards: Wards,
    since: Instant,
    front: Option<Arc<Front>>,
    members: watch::Receiver<Arc<[Member]>>,
}

/// A port is closed when this is dropped.
struct Open {
    targets: watch::Sender<Targets>,
    _closing: DropGuard,
}

impl Ports {
    /// Follows the labels until `stop` is cancelled, and then lets the calls in progress finish.
    pub(super) async fn serve(self, limits: Limits, stop: CancellationToken) {
        let (ports, limits) = (Arc::new(self), Limits { connections: MAX_HTTP_CONNECTIONS, ..limits });
        let (mut descriptions, mut members) = (ports.compose.descriptions(), ports.channel.members());
        let (mut open, mut servers) = (BTreeMap::<u16, Open>::new(), JoinSet::new());
        let mut claims = BTreeMap::<u16, Claims>::new();
        loop {
            let mut wanted = BTreeMap::<u16, Wards>::new();
            for (name, description) in descriptions.borrow_and_update().iter() {
                let Some((protocol, port)) = description.port else { continue };
                let wards = wanted.entry(port).or_default();
                if protocol == Protocol::Http { &mut wards.of_http } else { &mut wards.of_grpc }
                    .push(name.clone());
            }
            open.retain(|port, _| wanted.contains_key(port));
            claims.retain(|port, _| wanted.contains_key(port));
            let known = members.borrow_and_update().clone();
            let mut problems = BTreeMap::new();
            for (port, mut wards) in wanted {
                problems.extend(share_port(
                    port,
                    &mut wards.of_http,
                    claims.entry(port).or_default(),
                    &known,
                ));
                if let Some(open) = open.get(&port) {
                    if open.targets.borrow().wards != wards {
                        open.targets.send_replace(ports.targets(wards));
                    }
                    continue;
                }
                match listen(port).await {
                    Ok(listener) => {
                        let (closing, (targets, seen)) =
                            (stop.child_token(), watch::channel(ports.targets(wards)));
                        servers.spawn(ports.clone().serve_port(listener, seen, limits, closing.clone()));
                        open.insert(port, Open { targets, _closing: closing.drop_guard() });
                    }
                    Err(error) => {
                        let why = format!(
                            "wardkeep cannot listen on port {port}: {error}; let the service use another port"
                        );
                        problems.extend(
                            [wards.of_grpc, wards.of_http]
                                .concat()
                                .into_iter()
                                .map(|ward| (ward, why.clone())),
                        );
                    }
                }
            }
            ports.compose.set_port_problems(problems);
            tokio::select! {
                Ok(()) = descriptions.changed() => {}
                Ok(()) = members.changed() => {}
                Some(_) = servers.join_next() => {}
                () = stop.cancelled() => break,
            }
        }
        while servers.join_next().await.is_some() {}
    }

    fn targets(&self, wards: Wards) -> Targets {
        let assignment = Assignment::Entrance { wards: wards.of_http.clone(), node: None };
        let front = (!wards.of_http.is_empty())
            .then(|| Front::new(self.router.clone(), &self.channel, assignment, self.settings.clone()));
        Targets { wards, since: Instant::now(), front, members: self.channel.members() }
    }

    async fn serve_port(
        self: Arc<Self>,
        listener: TcpListener,
        targets: watch::Receiver<Targets>,
        limits: Limits,
        stop: CancellationToken,
    ) {
        let listener = self.threads.serve(listener, None);
        let service =
            tower::service_fn(move |request| self.call(&targets.borrow(), request).map(Ok::<_, Infallible>));
        http2::serve_protocols(
            Protocols::GrpcAndHttp,
            Strangers::Welcome,
            listener,
            service,
            limits,
            stop,
            None,
        )
        .await;
    }

    fn call(&self, targets: &Targets, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let peer = request.extensions().get().and_then(TcpConnectInfo::remote_addr);
        let calls = peer.and_then(|peer| self.compose.caller(peer.ip().to_canonical()));
        if !is_grpc(&request) {
            return match &targets.front {
                Some(front) => front.call_from(request, calls),
                None => ready(plain_http::only_grpc(&request)).boxed(),
            };
        }
        match admit(&targets.wards.of_grpc, &targets.members.borrow(), &request) {
            Ok(()) => self.router.call_from(request, calls.as_ref()),
            Err(refusal) if refusal.code() == Code::Unavailable => {
                let wards = targets.wards.of_grpc.clone();
                let mut members = targets.members.clone();
                let deadline = targets.since + WAIT_FOR_START;
                let router = self.router.clone();
                Box::pin(async move {
                    while let Ok(Ok(())) = timeout_at(deadline, members.changed()).await {
                        if admit(&wards, &members.borrow(), &request).is_ok() {
                            return router.call_from(request, calls.as_ref()).await;
                        }
                    }
                    refusal.into_http()
                })
            }
            Err(refusal) => ready(refusal.into_http()).boxed(),
        }
    }
}

async fn listen(port: u16) -> std::io::Result<TcpListener> {
    match TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await {
        Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
        }
        both => both,
    }
}

fn offers(members: &[Member]) -> impl Iterator<Item = &Offer> + Clone {
    members.iter().flat_map(|member| &member.offers)
}

/// The `hosts` with which each HTTP ward already serves on a port.
type Claims = BTreeMap<String, Vec<String>>;

/// Takes out the HTTP wards that might get the requests of one that already serves. Returns the problem of each that cannot be told from another.
fn share_port(
    port: u16,
    wards: &mut Vec<String>,
    claims: &mut Claims,
    members: &[Member],
) -> Vec<(String, String)> {
    let known = Claims::from_iter(
        offers(members).filter(|it| wards.contains(&it.ward)).map(|it| (it.ward.clone(), it.hosts.clone())),
    );
    claims.retain(|ward, hosts| wards.contains(ward) && known.get(ward).is_none_or(|now| now == hosts));
    // Of wards that start together, none is the first.
    if claims.is_empty() && known.len() < wards.len() {
        return Vec::new();
    }

    let mut problems = Vec::new();
    wards.retain(|ward| {
        if claims.contains_key(ward) {
            return true;
        }
        let Some(hosts) = known.get(ward) else { return false };
        let clashes = |(other, its_hosts): &(&String, &Vec<String>)| {
            *other != ward && (*its_hosts == hosts || its_hosts.iter().any(|host| hosts.contains(host)))
        };
        let Some((other, _)) = claims.iter().chain(&known).find(clashes) else {
            claims.insert(ward.clone(), hosts.clone());
            return true;
        };
        let why = format!(
            "it shares port {port} with {other}; \
             give one of them the label wardkeep.hosts, with names of its own"
        );
        problems.push((ward.clone(), why));
        !claims.contains_key(other)
    });
    problems
}

/// Whether a port with these gRPC wards passes a call on.
fn admit(wards: &[String], members: &[Member], request: &Request<Body>) -> Result<(), Status> {
    let (service, of_grpc) =
        (service_of(request), offers(members).filter(|it| ward_of(&it.service).is_none()));
    let is_here = |offer: &Offer| wards.contains(&offer.ward);
    let offering = |service: &str| of_grpc.clone().find(|it| it.service == service);
    let is_allowed = match service {
        _ if wards.is_empty() => false,
        "grpc.health.v1.Health" => !request.uri().path().ends_with("/List"),
        // It describes the services of all ports.
        _ if service.starts_with("grpc.reflection.") => of_grpc.clone().all(is_here),
        _ => offering(service).or_else(|| offering(ANY_SERVICE)).is_some_and(is_here),
    };
    if is_allowed {
        Ok(())
    } else if offering(service).is_none()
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
    fn a_newcomer_gets_no_requests_of_the_ward_that_serves() {
        let mut claims = Claims::new();
        let mut share = |wards: &[&str], offered: &[(&str, &[&str])]| {
            let mut node = Member::new("main", "http://unused");
            for (ward, hosts) in offered {
                node = node.offering(format!("http+{ward}"));
                let offer = node.offers.last_mut().unwrap();
                offer.ward = ward.to_string();
                offer.hosts = hosts.iter().map(ToString::to_string).collect();
            }
            let mut wards = wards.iter().map(ToString::to_string).collect();
            let problems = share_port(80, &mut wards, &mut claims, &[node]);
            format!("{}; {}", wards.join(" "), String::from_iter(problems.into_iter().map(|(ward, _)| ward)))
        };
        let both = ["admin", "web"];
        assert_eq!(share(&both, &[("admin", &[])]), "admin web; ");
        assert_eq!(share(&["web"], &[("web", &[])]), "web; ");
        assert_eq!(share(&both, &[("web", &[])]), "web; ");
        assert_eq!(share(&both, &[("web", &[]), ("admin", &["admin.test"])]), "admin web; ");
        assert_eq!(share(&both, &[("web", &[]), ("admin", &[])]), "web; admin");
    }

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
