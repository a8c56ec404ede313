//! Stops nodes one after the other while clients send calls that must not be repeated. `WARDKEEP_STOPS` sets
//! the number of stops; the default is 6.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use futures_util::future::join_all;
use wardkeep_client::{Member, Replicated};
use wardkeep_node::Node;
use wardkeep_proto::{Error, v1::operator_client::OperatorClient};

use crate::support::*;

/// Concurrent calls.
const CALLERS: usize = 32;
/// Calls between two stops.
const CALLS: u64 = 200;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_fails_and_each_is_carried_out_once_while_nodes_are_stopped() {
    let stops = std::env::var("WARDKEEP_STOPS").map_or(6, |n| n.parse().unwrap());
    let insides = Insides::default();
    let builder = |name: usize| {
        let node = Node::builder(format!("n{name}")).ward(trouble(&insides));
        node.descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET)
    };
    let mut nodes = join_all((0..3).map(|name| LocalNode::start(builder(name)))).await;
    join_all(nodes.iter().map(|node| node.running("trouble", 1))).await;
    let members = nodes.iter().enumerate().map(|(i, node)| Member::new(format!("n{i}"), node.uri()));
    // Without descriptors each call is sent once.
    let channel = Replicated::from_static_members(members);

    let (answered, over) = (AtomicU64::new(0), AtomicBool::new(false));
    let call = async || {
        let mut client = OperatorClient::new(channel.clone());
        let mut failures = Vec::new();
        while !over.load(SeqCst) {
            match client.start_ward(make("moment")).await {
                Ok(_) => _ = answered.fetch_add(1, SeqCst),
                Err(status) => failures.push(Error::from_status(&status).what().to_owned()),
            }
        }
        failures
    };
    let calls = join_all((0..CALLERS).map(|_| call()));
    let stop = async {
        for turn in 0..stops {
            insides.returned.reaches(insides.returned.get() + CALLS).await;
            let name = turn % nodes.len();
            let address = nodes[name].handle.local_addr().to_string();
            nodes[name].run.tell_to_stop();
            nodes[name].run.ended().await;
            nodes[name] = LocalNode::start_at(builder(name), &address).await;
        }
        over.store(true, SeqCst);
    };
    let (failures, ()) = tokio::join!(calls, stop);
    let failures = failures.concat();
    assert!(failures.is_empty(), "{} of {answered:?} failed: {:?}", failures.len(), &failures[..1]);
    let answered = answered.into_inner();
    assert_eq!((insides.started.get(), insides.returned.get()), (answered, answered));
}
