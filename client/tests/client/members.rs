//! Members that are given by name, that change, and whose health is checked.

use std::{convert::Infallible, sync::Arc};

use tokio::{net::TcpListener, task::JoinSet};
use tonic::{
    Code, Status,
    body::Body,
    transport::{Server, server::TcpIncoming},
};
use tonic_health::{ServingStatus, server::health_reporter};
use tower::{ServiceExt as _, service_fn};
use wardkeep_client::{Member, Replicated, ResponseExt as _};
use wardkeep_proto::Error;

use crate::common::*;

async fn winner(channel: &Replicated) -> String {
    get_fleet(channel).await.unwrap().winner().unwrap().node.clone()
}

#[tokio::test]
async fn each_address_of_a_name_is_a_member_that_is_called_by_the_name() {
    let server = Puppet::start(async |request| whole(&fleet(request.uri().host().unwrap()))).await;
    let address = server.uri.trim_start_matches("http://");
    let channel =
        builder([Member::new("all", address.replace("127.0.0.1", "dns:///localhost"))]).build().unwrap();
    within(channel.members().wait_for(|members| members.iter().any(|it| it.name == address))).await.unwrap();
    let reply = get_fleet(&channel).await.unwrap();
    assert_eq!(reply.winner().unwrap().node, address);
    assert_eq!(reply.into_inner(), fleet("localhost"));
}

#[tokio::test]
async fn a_new_list_keeps_the_connections_of_members_that_stay_and_an_invalid_one_changes_nothing() {
    let (a, b) = (Puppet::good("a").await, Puppet::good("b").await);
    let channel = builder([a.member("a")]).build().unwrap();
    assert_eq!(winner(&channel).await, "a");
    channel.set_members([a.member("a"), b.member("b").offering("other.Service")]).unwrap();
    assert_eq!((winner(&channel).await.as_str(), b.asked(), channel.stats().connections), ("a", 0, 1));
    channel.set_members([a.member("a"), b.member("b").offering("wardkeep.v1.Operator")]).unwrap();
    assert_eq!((winner(&channel).await.as_str(), a.asked()), ("b", 2));
    assert_eq!(channel.set_members([Member::new("c", "dns:///c")]).unwrap_err().reason(), "BAD_ADDRESS");
    assert_eq!(winner(&channel).await, "b");
    channel.set_members([]).unwrap();
    assert_eq!(Error::from_status(&get_fleet(&channel).await.unwrap_err()).reason(), "NO_MEMBERS");
}

#[tokio::test]
async fn a_member_is_ready_while_its_health_service_says_so_or_it_answers_without_one() {
    let ((reporter, health), listener) = (health_reporter(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (uri, mut server) = (format!("http://{}", listener.local_addr().unwrap()), JoinSet::new());
    server.spawn(Server::builder().add_service(health).serve_with_incoming(TcpIncoming::from(listener)));
    reporter.set_service_status("", ServingStatus::NotServing).await;
    let plain = Puppet::good("plain").await;
    let channel =
        builder([Member::new("a", uri), plain.member("plain"), nobody("gone").await]).check_health().build();
    let channel = channel.unwrap();
    let are_ready =
        |wanted: [bool; 3]| move |members: &Arc<[Member]>| members.iter().map(|it| it.ready).eq(wanted);
    within(channel.members().wait_for(are_ready([false, true, false]))).await.unwrap();
    assert_eq!(get_fleet(&channel).await.unwrap().winner().unwrap().attempts, 1);
    reporter.set_service_status("", ServingStatus::Serving).await;
    within(channel.members().wait_for(are_ready([true, true, false]))).await.unwrap();
}

const OPERATOR: &str = "wardkeep.v1.Operator";

/// Starts a member with this health service. It answers all other calls.
async fn checked<S>(servers: &mut JoinSet<()>, name: &'static str, health: S) -> Member
where
    S: tower::Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible, Future: Send>,
    S: Clone + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = Member::new(name, format!("http://{}", listener.local_addr().unwrap()));
    let service = service_fn(move |request: http::Request<Body>| {
        let health = health.clone();
        async move {
            let is_check = request.uri().path().starts_with("/grpc.health.");
            if is_check { health.oneshot(request).await } else { Ok(whole(&fleet(name))) }
        }
    });
    servers.spawn(async {
        Server::builder().serve_with_incoming(service, TcpIncoming::from(listener)).await.unwrap()
    });
    member
}

/// The members that get attempts of ten calls. If none is ready for a second, all get some, so it waits for one first.
async fn asked(channel: &Replicated) -> Vec<String> {
    while channel.health_of(OPERATOR).await == Some(false) {
        within(channel.members().changed()).await.unwrap();
    }
    let before = channel.stats().members;
    for _ in 0..10 {
        get_fleet(channel).await.unwrap();
    }
    let members = channel.stats().members.into_iter();
    members.filter(|(name, stats)| stats.attempts > before[name].attempts).map(|(name, _)| name).collect()
}

#[tokio::test]
async fn a_member_gets_no_call_to_a_service_that_is_not_serving_there() {
    let ((reporter, health), mut servers) = (health_reporter(), JoinSet::new());
    let (ill, well) = (checked(&mut servers, "ill", health).await, Puppet::good("well").await);
    for is_named in [false, true] {
        reporter.set_service_status(OPERATOR, ServingStatus::NotServing).await;
        let members =
            [ill.clone(), well.member("well")].map(|it| if is_named { it.offering(OPERATOR) } else { it });
        let channel = builder(members).check_health().build().unwrap();
        assert_eq!(asked(&channel).await, ["well"]);
        within(channel.members().wait_for(|members| members[0].ready)).await.unwrap();
        assert_eq!(asked(&channel).await, ["well"]);
        reporter.set_service_status(OPERATOR, ServingStatus::Serving).await;
        within(channel.members().wait_for(|members| members[0].is_ready_for(OPERATOR))).await.unwrap();
    }
}

#[tokio::test]
async fn a_member_whose_check_fails_or_has_not_ended_gets_no_call_unless_it_wants_a_token() {
    let mut servers = JoinSet::new();
    let mut members = vec![checked(&mut servers, "mute", service_fn(|_| std::future::pending())).await];
    for (name, code) in
        [("unknown", Code::Unknown), ("late", Code::DeadlineExceeded), ("token", Code::Unauthenticated)]
    {
        let health =
            service_fn(move |_| std::future::ready(Ok(Status::new(code, "no database").into_http())));
        members.push(checked(&mut servers, name, health).await);
    }
    assert_eq!(asked(&builder(members).check_health().build().unwrap()).await, ["token"]);
}

#[tokio::test]
async fn the_service_config_names_what_a_member_is_checked_for() {
    let mut servers = JoinSet::new();
    let ((reporter, knows), (_other, does_not_know)) = (health_reporter(), health_reporter());
    reporter.set_service_status("", ServingStatus::NotServing).await;
    reporter.set_service_status("readiness", ServingStatus::Serving).await;
    let members = [checked(&mut servers, "a", knows).await, checked(&mut servers, "b", does_not_know).await];
    let config = r#"{"healthCheckConfig": {"serviceName": "readiness"}}"#;
    assert_eq!(asked(&builder(members).service_config(config).check_health().build().unwrap()).await, ["a"]);
}

#[tokio::test]
async fn a_member_that_leaves_and_returns_keeps_the_channel_of_the_user() {
    let service = tower::service_fn(async |_| Ok::<_, tonic::Status>(whole(&fleet("own"))));
    let member = Member::new("a", "dns:///only-a-label");
    let channel = builder([]).member_over(member.clone(), service).build().unwrap();
    channel.set_members([]).unwrap();
    channel.set_members([member]).unwrap();
    assert_eq!(get_fleet(&channel).await.unwrap().into_inner(), fleet("own"));
}
