//! From the README, the examples and the docs of `wardkeep-node`.

use std::time::Duration;

use wardkeep_client::endpoint;
use wardkeep_node::{
    Configuration, Ledger, Node, OnPanic, Program, Ward, WardContext,
    server::{Limits, Listener},
    testing::{self, TestNode},
};
use wardkeep_proto::Error;

use super::{
    Running,
    errors::Shelf,
    search::{
        Search,
        my_api::{self, search_client::SearchClient, search_server::SearchServer},
        query,
    },
    soon, start, uri,
};

async fn refresh_loop(context: WardContext) -> Result<(), Error> {
    while !context.is_cancelled() {
        context.pulse();
        context.work().done();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_node_hosts_wards_of_three_kinds() {
    let search = Ward::service("search", |_| SearchServer::new(Search))
        .stall_timeout(Duration::from_secs(60))
        .on_panic(OnPanic::Restart)
        .concurrency(4)
        .queue(8)
        .dedupe(Duration::from_secs(60), 100, 1 << 20);
    let node = Node::builder("search-1")
        .label("data_path", "trigram")
        .descriptors(my_api::FILE_DESCRIPTOR_SET)
        .limits(Limits { message_bytes: 1_000, ..Limits::default() })
        .configured("node.toml", Configuration::default(), || Ok(Configuration::default()))
        .ward(search)
        .ward(Ward::task("refresh", refresh_loop).pulse_timeout(Duration::from_secs(60)))
        .ward(Ward::process("solver", Program::new("sleep").arg("3600")));
    let mut running = Running::new();
    let node = start(&mut running, node).await;
    assert_eq!(node.snapshots().borrow().wards.len(), 3);

    let mut client = SearchClient::new(endpoint(&uri(&node)).unwrap().connect_lazy());
    assert_eq!(client.find(query("echo")).await.unwrap().into_inner().text, "from a program\n");
    assert!(client.find(query(&"x".repeat(2_000))).await.is_err());
    node.remove("solver").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_ward_is_tested_in_simulated_time() {
    let worker = Ward::task("worker", refresh_loop).pulse_timeout(Duration::from_secs(3));
    TestNode::run(Node::builder("test").ward(worker), async |node| {
        assert_eq!(node.runs("worker", 1).await.restarts, 0);
        node.stays_so(Duration::from_secs(60)).await;
    })
    .await;
}

#[tokio::test]
async fn a_node_runs_on_any_listener() {
    async fn serve(listener: impl Listener, address: std::net::SocketAddr) -> Result<(), Error> {
        testing::serve(Node::builder("test"), listener, address, async {}).await
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    assert!(soon(Box::pin(serve(listener, address))).await.is_ok());
}

#[test]
fn a_ledger_keeps_errors() {
    let ledger = Ledger::new();
    ledger.write(&Shelf::Full(7).into());
    assert_eq!(ledger.take().unwrap().records[0].kind, "SHELF_FULL");
}
