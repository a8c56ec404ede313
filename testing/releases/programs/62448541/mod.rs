//! Programs written against release 62448541. Do not edit them.

mod client;
mod errors;
mod node;
mod search;
mod supervisor;

use std::time::Duration;

use tokio::task::JoinSet;
use wardkeep_node::{NodeBuilder, NodeHandle};
use wardkeep_proto::{Error, v1::WardState};

/// Nodes and supervisors that run until the test ends.
type Running = JoinSet<Result<(), Error>>;

/// Starts a node, and waits until all its wards run.
async fn start(running: &mut Running, node: NodeBuilder) -> NodeHandle {
    let node = node.bind("127.0.0.1:0").await.unwrap();
    let handle = node.handle();
    running.spawn(node.run_until(std::future::pending()));
    let mut snapshots = handle.snapshots();
    let up = snapshots
        .wait_for(|now| !now.wards.is_empty() && now.wards.iter().all(|w| w.state() == WardState::Running));
    soon(up).await.unwrap();
    handle
}

fn uri(node: &NodeHandle) -> String {
    format!("http://{}", node.local_addr())
}

async fn soon<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), event).await.unwrap()
}
