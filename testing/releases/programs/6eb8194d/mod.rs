//! Programs written against release 6eb8194d. Do not edit them.

mod client;
mod first_service;
mod greeter;
mod node;

use std::time::Duration;

use tokio::task::JoinSet;
use wardkeep_node::{NodeBuilder, NodeHandle};
use wardkeep_proto::Error;

/// Nodes that run until the test ends.
type Running = JoinSet<Result<(), Error>>;

/// Starts a node, and waits until it is ready.
async fn start(running: &mut Running, node: NodeBuilder) -> NodeHandle {
    let node = node.bind("127.0.0.1:0").await.unwrap();
    let handle = node.handle();
    running.spawn(node.run_until(std::future::pending()));
    tokio::time::timeout(Duration::from_secs(60), handle.ready()).await.unwrap();
    handle
}
