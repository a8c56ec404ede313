//! Programs written against release da87370. Do not edit them.

mod client;
mod errors;
mod first_service;
mod greeter;
mod node;
mod paths;
mod shop;
mod supervisor;
mod tls;

use std::time::Duration;

use tokio::task::JoinSet;
use wardkeep_node::{NodeBuilder, NodeHandle};
use wardkeep_proto::Error;

/// Nodes and supervisors that run until the test ends.
type Running = JoinSet<Result<(), Error>>;

/// Starts a node, and waits until it is ready.
async fn start(running: &mut Running, node: NodeBuilder) -> NodeHandle {
    let node = node.bind("127.0.0.1:0").await.unwrap();
    let handle = node.handle();
    running.spawn(node.run_until(std::future::pending()));
    soon(handle.ready()).await;
    handle
}

fn uri(node: &NodeHandle) -> String {
    format!("http://{}", node.local_addr())
}

async fn soon<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), event).await.unwrap()
}
