//! From the README and the example `code-search`, which embeds a supervisor.

use std::{collections::BTreeMap, time::Duration};

use wardkeep::{
    daemon::{self, Configuration, How, Launch, Supervisor, SupervisorBuilder, SupervisorError},
    serve,
};
use wardkeep_client::{Policy, Replicated, ResponseExt as _, endpoint};
use wardkeep_proto::{
    Error,
    v1::{GetFleetRequest, operator_client::OperatorClient},
};

use super::{
    Running,
    search::{
        self,
        my_api::{self, search_client::SearchClient},
        query,
    },
    soon, start,
};

#[tokio::test]
async fn a_client_finds_nodes_through_an_embedded_supervisor() {
    let dir = tempfile::tempdir().unwrap();
    let builder: SupervisorBuilder = Supervisor::builder()
        .data_dir(dir.path())
        .history(daemon::HISTORY_AGE, daemon::HISTORY_BYTES)
        .mandate_grace(daemon::MANDATE_GRACE);
    let supervisor: Supervisor = builder.bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", supervisor.local_addr());
    let mut running = Running::new();
    running.spawn(supervisor.run_until(std::future::pending()));
    for name in ["a", "b", "c"] {
        start(&mut running, search::node(name).supervisor(&address)).await;
    }

    let channel = Replicated::builder()
        .directory(&address, "my.api.Search")
        .methods(my_api::FILE_DESCRIPTOR_SET)
        .policy(Policy::All(3))
        .build()
        .unwrap();
    let mut members = channel.members();
    soon(members.wait_for(|all| all.iter().filter(|member| member.ready).count() == 3)).await.unwrap();
    let reply = SearchClient::new(channel).find(query("ada")).await.unwrap();
    assert!(["a", "b", "c"].contains(&reply.winner().map_or("?", |w| &w.node)));

    let mut operator = OperatorClient::new(endpoint(&address).unwrap().connect_lazy());
    assert_eq!(operator.get_fleet(GetFleetRequest {}).await.unwrap().into_inner().nodes.len(), 3);
}

#[tokio::test]
async fn a_supervisor_launches_a_process() {
    let dir = tempfile::tempdir().unwrap();
    let started = dir.path().join("started");
    let launch = Launch {
        node: "a".to_owned(),
        how: How::Process,
        program: "touch".into(),
        args: vec![started.clone().into()],
        env: BTreeMap::new(),
        socket: daemon::SOCKET.into(),
    };
    let supervisor = Supervisor::builder().bind("127.0.0.1:0").await.unwrap().launch(launch);
    let has_started = async {
        while !started.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(soon(Box::pin(supervisor.run_until(has_started))).await.is_ok());
}

#[test]
fn defaults_and_errors_have_their_names() {
    let addresses = [serve::SUPERVISOR_ADDRESS, serve::HTTP_ADDRESS, serve::NODE_ADDRESS];
    assert_eq!(addresses, ["127.0.0.1:7400", "127.0.0.1:7480", "127.0.0.1:7500"]);
    assert!(!daemon::COMMAND_TIMEOUT.is_zero());
    assert!(Configuration::default().launches.is_empty());
    assert!(daemon::testing::Disk::default().events().is_empty());
    assert_eq!(Error::from(SupervisorError::NoSuchNode("a".into())).kind(), "NO_SUCH_NODE");
}
