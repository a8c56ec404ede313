//! Nodes and supervisors in the test's process.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use tokio::{sync::watch, task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use wardkeep_node::{NodeBuilder, NodeHandle, NodeSnapshot};
use wardkeep_proto::{
    Error,
    v1::{Ward, WardState},
};

use crate::{PATIENCE, free_address, isolation::share_cores, ports::single_connection, until_free};

/// A node, a supervisor or another server that runs in a task. If it is dropped, it ends at once.
pub struct Running {
    stop: CancellationToken,
    run: JoinSet<Result<(), Error>>,
}

impl Running {
    /// Starts it. It has to end when the token is cancelled.
    pub fn new<F>(run: impl FnOnce(CancellationToken) -> F) -> Self
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        share_cores();
        let stop = CancellationToken::new();
        Self { run: JoinSet::from_iter([run(stop.clone())]), stop }
    }

    /// Asks it to shut down in order, like SIGTERM.
    pub fn tell_to_stop(&self) {
        self.stop.cancel();
    }

    /// Waits until it has ended, and fails if it ended with an error.
    pub async fn ended(&mut self) {
        self.run.join_next().await.expect("it has ended before").unwrap().unwrap();
    }

    /// Shuts it down in order.
    pub async fn stop(mut self) {
        self.tell_to_stop();
        self.ended().await;
    }

    /// Ends it at once, without a goodbye.
    pub async fn kill(mut self) {
        self.run.shutdown().await;
    }
}

/// A node in the test's process.
pub struct LocalNode {
    /// Controls the node.
    pub handle: NodeHandle,
    /// The node makes snapshots only while there is a receiver.
    snapshots: watch::Receiver<Arc<NodeSnapshot>>,
    /// Stops the node.
    pub run: Running,
}

impl LocalNode {
    /// Starts a node on a free port.
    pub async fn start(builder: NodeBuilder) -> Self {
        Self::start_at(builder, &free_address()).await
    }

    /// Starts a node at this address.
    pub async fn start_at(builder: NodeBuilder, address: &str) -> Self {
        share_cores();
        until_free(address).await;
        let node = builder.bind(address).await.unwrap();
        let handle = node.handle();
        let run = Running::new(|stop| node.run_until(stop.cancelled_owned()));
        Self { snapshots: handle.snapshots(), handle, run }
    }

    /// The URI of the node.
    pub fn uri(&self) -> String {
        format!("http://{}", self.handle.local_addr())
    }

    /// A [single connection](single_connection) to the node.
    pub async fn channel(&self) -> Channel {
        single_connection(self.handle.local_addr()).await
    }

    /// The state of the node.
    pub fn now(&self) -> Arc<NodeSnapshot> {
        self.snapshots.borrow().clone()
    }

    /// Waits until the node is in a state for which `so` returns true, and returns that state.
    pub async fn until(&self, mut so: impl FnMut(&NodeSnapshot) -> bool) -> Arc<NodeSnapshot> {
        let mut snapshots = self.snapshots.clone();
        match timeout(PATIENCE, snapshots.wait_for(|now| so(now))).await {
            Ok(now) => now.expect("the node has ended").clone(),
            Err(_) => panic!("not reached; the node is at {:#?}", self.now()),
        }
    }

    /// Waits for this long, and fails if the node gets into a state for which `so` returns true.
    pub async fn never(&self, time: Duration, so: impl FnMut(&NodeSnapshot) -> bool) {
        let (mut snapshots, mut so) = (self.snapshots.clone(), so);
        let seen = timeout(time, snapshots.wait_for(|now| so(now))).await;
        assert!(seen.is_err(), "the node is at {:#?}", self.now());
    }

    /// Waits until a ward runs in this incarnation or a later one.
    pub async fn running(&self, ward: &str, incarnation: u64) -> Ward {
        let runs = |ward: &Ward| ward.incarnation >= incarnation && ward.state() == WardState::Running;
        let now = self.until(|now| runs(find(now, ward))).await;
        find(&now, ward).clone()
    }

    /// Waits until all wards run.
    pub async fn all_running(&self) {
        let runs = |ward: &Ward| ward.state() == WardState::Running;
        self.until(|now| !now.wards.is_empty() && now.wards.iter().all(runs)).await;
    }

    /// Shuts the node down in order.
    pub async fn stop(self) {
        self.run.stop().await;
    }
}

/// A ward of a node, or an empty one if the node has none with this name.
pub fn find<'a>(now: &'a NodeSnapshot, ward: &str) -> &'a Ward {
    static NONE: LazyLock<Ward> = LazyLock::new(Ward::default);
    now.wards.iter().find(|it| it.spec.as_ref().is_some_and(|spec| spec.name == ward)).unwrap_or(&NONE)
}
