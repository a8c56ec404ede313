//! Members that are given by name, that change, and whose health is checked.

use std::sync::Arc;

use tokio::{net::TcpListener, task::JoinSet};
use tonic::transport::{Server, server::TcpIncoming};
use tonic_health::{ServingStatus, server::health_reporter};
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

#[tokio::test]
async fn a_member_that_leaves_and_returns_keeps_the_channel_of_the_user() {
    let service = tower::service_fn(async |_| Ok::<_, tonic::Status>(whole(&fleet("own"))));
    let member = Member::new("a", "dns:///only-a-label");
    let channel = builder([]).member_over(member.clone(), service).build().unwrap();
    channel.set_members([]).unwrap();
    channel.set_members([member]).unwrap();
    assert_eq!(get_fleet(&channel).await.unwrap().into_inner(), fleet("own"));
}
