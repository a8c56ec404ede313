//! What is new for nodes and their members in this release.

use std::{num::NonZeroU16, time::Duration};

use tokio::task::JoinSet;
use wardkeep_client::Member;
use wardkeep_node::{Program, Serve};

use super::greeter;

#[tokio::test]
async fn a_node_that_only_observes_is_a_member_with_declared_workers() {
    let node = greeter::node("a").observe().bind("127.0.0.1:0").await.unwrap();
    let handle = node.handle();
    let mut running = JoinSet::new();
    running.spawn(node.run_until(std::future::pending()));
    tokio::time::timeout(Duration::from_secs(60), handle.ready()).await.unwrap();

    let member = Member::new("a", format!("http://{}", handle.local_addr())).with_workers(NonZeroU16::MIN);
    assert!(member.offering("greeter.v1.Greeter").is_ready_for("greeter.v1.Greeter"));
}

/// It only has to compile.
#[expect(dead_code)]
fn one_queue(serve: Serve) -> Program {
    Program::new("shop").serves(serve).workers(NonZeroU16::MIN).max_wait(Duration::from_secs(5)).stop_first()
}
