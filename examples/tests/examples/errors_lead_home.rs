//! The ID in an error that a caller gets leads to the full record, with every machine on the way.

use std::sync::Arc;

use wardkeep::supervisor::Supervisor;
use wardkeep_client::{Member, Replicated, ReplicationPolicy};
use wardkeep_examples::{
    pb::{
        TroubleRequest, trouble_client::TroubleClient, trouble_request::Kind, trouble_server::TroubleServer,
    },
    trouble::{Counters, Relay, Trouble},
};
use wardkeep_kit::{FleetView, LocalNode, Running, within};
use wardkeep_node::{Node, ServiceWard, Ward};
use wardkeep_proto::{Error, v1};

use crate::support::supervise;

/// A supervisor with nodes.
struct Cluster {
    view: FleetView,
    supervisor: Running,
    nodes: Vec<LocalNode>,
}

impl Cluster {
    async fn start() -> Self {
        let (supervisor, uri) = supervise(Supervisor::builder()).await;
        Self { view: FleetView::of(&uri).await, supervisor, nodes: Vec::new() }
    }

    /// Starts a node with one ward, and waits until it is connected to the supervisor. Returns its address.
    async fn node(&mut self, name: &str, ward: impl Into<Ward>) -> String {
        let node = LocalNode::start(Node::builder(name).supervisor(&self.view.uri).ward(ward)).await;
        node.until(|now| now.attending).await;
        let uri = node.uri();
        self.nodes.push(node);
        uri
    }

    async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
        self.supervisor.stop().await;
    }
}

fn client(name: &str, address: &str) -> TroubleClient<Replicated> {
    let channel =
        Replicated::builder().members([Member::new(name, address)]).policy(ReplicationPolicy::Single);
    TroubleClient::new(channel.build().unwrap())
}

fn trouble() -> ServiceWard {
    let counters = Arc::new(Counters::default());
    Ward::service("trouble", move |_| TroubleServer::new(Trouble::new(counters.clone())))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_id_that_a_caller_gets_leads_to_the_stack_across_all_machines() {
    within(async {
        let mut cluster = Cluster::start().await;
        let at_c = cluster.node("c", trouble()).await;
        let onward = Relay::to("c", &at_c).unwrap();
        let relay = Ward::service("relay", move |_| TroubleServer::new(onward.clone()));
        let at_b = cluster.node("b", relay).await;

        for (kind, malformed) in [(Kind::WellFormed, false), (Kind::Panic, true), (Kind::BareStatus, false)] {
            let request = TroubleRequest { kind: kind.into(), depth: 2, ..Default::default() };
            let told = client("b", &at_b).make(request).await.unwrap_err();
            let told = Error::from_status(&told);
            let record = cluster.view.error(told.id()).await;
            assert_eq!(record.malformed, malformed, "{kind:?}");
            assert_eq!((record.node.as_str(), record.ward.as_str()), ("c", "trouble"), "{kind:?}");
            let way: Vec<_> = record.hops.iter().map(|hop| hop.node.as_str()).collect();
            assert_eq!(way, ["", "b", "c"], "{kind:?}: {record:#?}");
            assert!(record.hops.iter().all(|hop| !hop.machine.is_empty() && hop.entered_at.is_some()));
            assert_eq!(record.group_hash, told.group_hash());
        }
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_after_several_attempts_is_found_by_the_id_of_the_last_one() {
    within(async {
        let mut cluster = Cluster::start().await;
        let at_c = cluster.node("c", trouble()).await;
        let drain =
            v1::NodeRequest { node: "c".to_owned(), reason: "a test".to_owned(), ..Default::default() };
        cluster.view.operator.clone().drain_node(drain).await.unwrap();
        // A draining node refuses calls, so the client tries several times.
        let told = client("c", &at_c).make(TroubleRequest::default()).await.unwrap_err();
        let told = Error::from_status(&told);
        let record = cluster.view.error(told.id()).await;
        assert_eq!((record.node.as_str(), record.kind.as_str()), ("c", told.reason()));
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_failure_is_one_group_however_often_it_happens() {
    within(async {
        let mut cluster = Cluster::start().await;
        let at_c = cluster.node("c", trouble()).await;
        let mut last = String::new();
        for _ in 0..5 {
            let request = TroubleRequest { kind: Kind::WellFormed.into(), ..Default::default() };
            let told = client("c", &at_c).make(request).await.unwrap_err();
            Error::from_status(&told).id().clone_into(&mut last);
        }
        cluster.view.error(&last).await;
        let list = cluster.view.operator.clone().list_errors(v1::ListErrorsRequest {}).await.unwrap();
        let groups = list.into_inner().groups;
        assert_eq!(groups.len(), 1, "{groups:#?}");
        assert_eq!((groups[0].count, groups[0].last_id.as_str()), (5, last.as_str()));
        assert_eq!(groups[0].places, ["c/trouble"]);
        cluster.stop().await;
    })
    .await;
}
