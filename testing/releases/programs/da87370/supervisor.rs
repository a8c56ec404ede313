//! From the README, docs/jobs.md and the example `code-search`, which embeds a supervisor.

use std::{collections::BTreeMap, path::Path, time::Duration};

use wardkeep::supervisor::{Launch, LaunchKind, SOCKET, Supervisor};
use wardkeep_client::{Job, Jobs, Replicated, ReplicationPolicy, ResponseExt as _, endpoint};
use wardkeep_node::GroupSpec;
use wardkeep_proto::v1::{GetFleetRequest, JobPriority, WardRequest, operator_client::OperatorClient};

use super::{
    Running,
    shop::{
        self,
        pb::{self, Text, shop_client::ShopClient},
        text,
    },
    soon, start,
};

/// Starts a supervisor with one node, and returns the supervisor's address.
async fn fleet(running: &mut Running, dir: &Path) -> String {
    let supervisor = Supervisor::builder()
        .data_dir(dir)
        .history(Duration::from_secs(3_600), 16 << 20)
        .mandate_grace(Duration::from_secs(60))
        .group(GroupSpec::new("store"))
        .http("127.0.0.1:0")
        .bind("127.0.0.1:0")
        .await
        .unwrap();
    assert!(supervisor.http_addr().is_some());
    let address = format!("http://{}", supervisor.local_addr());
    running.spawn(supervisor.run_until(std::future::pending()));
    start(running, shop::node("a").supervisor(&address)).await;
    address
}

#[tokio::test]
async fn a_client_finds_a_ward_and_an_operator_restarts_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut running = Running::new();
    let address = fleet(&mut running, dir.path()).await;
    let channel = Replicated::builder()
        .directory(&address, "acme.Shop")
        .descriptors(pb::DESCRIPTORS)
        .policy(ReplicationPolicy::All(3))
        .build()
        .unwrap();
    soon(channel.members().wait_for(|all| all.iter().any(|member| member.ready))).await.unwrap();
    let reply = ShopClient::new(channel).find(text("place")).await.unwrap();
    assert_eq!((reply.winner().map_or("?", |w| &w.node), reply.get_ref().text.as_str()), ("a", "a/shop/1"));

    let mut operator = OperatorClient::new(endpoint(&address).unwrap().connect_lazy());
    let request = WardRequest { node: "a".into(), ward: "shop".into(), ..Default::default() };
    operator.restart_ward(request).await.unwrap();
    let fleet = operator.get_fleet(GetFleetRequest::default()).await.unwrap().into_inner();
    assert_eq!(fleet.wards[0].incarnation, 2);
}

#[tokio::test]
async fn a_job_is_stored_and_carried_out() {
    let dir = tempfile::tempdir().unwrap();
    let mut running = Running::new();
    let jobs = Jobs::at(&fleet(&mut running, dir.path()).await).unwrap();
    let job = Job::call("acme.Shop/Order", &text("tea"))
        .key("order-17")
        .queue("orders")
        .priority(JobPriority::Normal)
        .after(Duration::from_millis(1))
        .timeout(Duration::from_secs(60))
        .repeatable();
    let id = jobs.add(job).await.unwrap();
    assert_eq!(soon(jobs.result::<Text>(id)).await.unwrap().text, "ordered tea");
}

#[tokio::test]
async fn a_supervisor_launches_a_process() {
    let dir = tempfile::tempdir().unwrap();
    let started = dir.path().join("started");
    let launch = Launch {
        node: "a".to_owned(),
        how: LaunchKind::Process,
        program: "touch".into(),
        args: vec![started.clone().into()],
        env: BTreeMap::new(),
        socket: SOCKET.into(),
    };
    let supervisor = Supervisor::builder().launch(launch).bind("127.0.0.1:0").await.unwrap();
    let has_started = async {
        while !started.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(soon(supervisor.run_until(has_started)).await.is_ok());
}
