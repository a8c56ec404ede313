//! The ports that the labels of compose services name. Each leads only to the services that are labelled for it.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};
use wardkeep_client::Member;
use wardkeep_config::proxy::Protocol;
use wardkeep_containers::Compose;
use wardkeep_server::{
    http2::{Limits, Strangers},
    upgrade::{self, files, listeners},
};

use super::{
    http::{self as plain_http, Assignment, Front},
    label_gate::{LabelGate, offers},
    port::Port,
    quick_stop::QuickStop,
    requests::Records,
    route::Router,
    threads::Threads,
};

/// What all ports share.
pub(super) struct Ports {
    pub(super) compose: Arc<Compose>,
    pub(super) router: Arc<Router>,
    pub(super) threads: Arc<Threads>,
    pub(super) records: Arc<Records>,
    pub(super) quick_stop: Option<QuickStop>,
    pub(super) settings: plain_http::Settings,
}

/// The wards of a port.
#[derive(Clone, Default, PartialEq)]
struct Wards {
    of_grpc: Vec<String>,
    of_http: Vec<String>,
}

/// A port is closed when this is dropped.
struct Open {
    wards: Wards,
    port: watch::Sender<Port>,
    _closing: DropGuard,
}

impl Ports {
    /// Follows the labels until `stop` is cancelled, and then lets the calls in progress finish.
    pub(super) async fn serve(self, limits: Limits, stop: CancellationToken) {
        let mut descriptions = self.compose.descriptions();
        let mut members = self.router.channel.members();
        let mut open = BTreeMap::<u16, Open>::new();
        let mut servers = JoinSet::new();
        let mut claims = BTreeMap::<u16, Claims>::new();
        loop {
            let mut wanted = BTreeMap::<u16, Wards>::new();
            for (name, description) in descriptions.borrow_and_update().iter() {
                let Some((protocol, port)) = description.port else { continue };
                let wards = wanted.entry(port).or_default();
                if protocol == Protocol::Http { &mut wards.of_http } else { &mut wards.of_grpc }
                    .push(name.clone());
            }
            // The successor is about to inherit the listeners.
            if !upgrade::is_leaving() {
                open.keys()
                    .filter(|port| !wanted.contains_key(port))
                    .for_each(|port| files::forget(&listener_name(*port)));
                open.retain(|port, _| wanted.contains_key(port));
            }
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
                if let Some(open) = open.get_mut(&port) {
                    if open.wards != wards {
                        open.port.send_replace(self.port(&wards));
                        open.wards = wards;
                    }
                    continue;
                }
                match listeners::inherit_or(&listener_name(port), listen(port)).await {
                    Ok(listener) => {
                        let closing = stop.child_token();
                        let (sender, current) = watch::channel(self.port(&wards));
                        servers.spawn(Port::serve(
                            current,
                            self.threads.serve(listener, None, Some(self.records.clone())),
                            limits,
                            closing.clone(),
                        ));
                        open.insert(port, Open { wards, port: sender, _closing: closing.drop_guard() });
                    }
                    Err(error) => {
                        let why = format!(
                            "wardkeep cannot listen on port {port}: {error}; let the service use another port"
                        );
                        for ward in wards.of_grpc.into_iter().chain(wards.of_http) {
                            problems.insert(ward, why.clone());
                        }
                    }
                }
            }
            self.compose.set_port_problems(problems);
            tokio::select! {
                Ok(()) = descriptions.changed() => {}
                Ok(()) = members.changed() => {}
                Some(_) = servers.join_next() => {}
                () = stop.cancelled() => break,
                () = upgrade::retired() => break,
            }
        }
        while servers.join_next().await.is_some() {}
    }

    fn port(&self, wards: &Wards) -> Port {
        let assignment = Assignment::Entrance { wards: wards.of_http.clone(), node: None };
        let front = (!wards.of_http.is_empty())
            .then(|| Front::new(self.router.clone(), assignment, self.settings.clone()));
        let gate = LabelGate {
            compose: self.compose.clone(),
            wards: wards.of_grpc.clone(),
            since: Instant::now(),
            members: self.router.channel.members(),
        };
        Port {
            router: Some(self.router.clone()),
            front,
            gate: Some(gate),
            quick_stop: self.quick_stop.clone(),
            strangers: Strangers::Welcome,
            tls: None,
        }
    }
}

fn listener_name(port: u16) -> String {
    format!("port {port}")
}

async fn listen(port: u16) -> std::io::Result<TcpListener> {
    match TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await {
        Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
        }
        both => both,
    }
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
}
