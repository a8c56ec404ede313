//! A running node: its start, its handle and its end.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot, watch},
};
use wardkeep_proto::{Error, attempt::LocalNode, v1};
use wardkeep_server::{
    http2::{self, Limits},
    panics, upgrade,
};

use crate::{
    attempts::in_flight::AttemptsInFlight,
    control::{self, Answer, NodeSnapshot, OwnerRequest, Setup},
    error::NodeError,
    outgoing::way_out::{self, WayOut},
    request::Router,
    ward::Ward,
};

/// Capacity of the queue of owner requests. The control loop takes them out at once, so it rarely holds any.
pub(crate) const OWNER_REQUEST_QUEUE: usize = 16;

/// A node that is bound to its address and ready to run. Start it with [`Node::run_until`].
///
/// ```no_run
/// use std::time::Duration;
/// use wardkeep_node::{Node, Program, Ward, shutdown_signal};
///
/// # async fn example() -> Result<(), wardkeep_proto::Error> {
/// let node = Node::builder("worker-1")
///     .supervisor("http://127.0.0.1:7400")
///     .ward(Ward::task("tick", |context| async move {
///         while !context.is_cancelled() {
///             context.sleep(Duration::from_secs(60)).await;
///         }
///         Ok(())
///     }).pulse_timeout(Duration::from_secs(2)))
///     .ward(Ward::process("sidecar", Program::new("sleep").arg("3600")))
///     .bind("127.0.0.1:0")
///     .await?;
/// node.run_until(shutdown_signal()).await
/// # }
/// ```
#[must_use = "a node does nothing until it runs"]
pub struct Node<L = TcpListener> {
    pub(crate) setup: Box<Setup>,
    pub(crate) listener: L,
    pub(crate) router: Router,
    pub(crate) limits: Limits,
    pub(crate) tls: Option<Arc<dyn wardkeep_proto::tls::Tls>>,
    pub(crate) handle: NodeHandle,
}

/// Observes and controls a running node from within its process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    pub(crate) owner_requests: mpsc::Sender<OwnerRequest>,
    /// Shared by all handles, and cloned for each caller of [`NodeHandle::snapshots`]. See `Snapshots`.
    pub(crate) snapshot: Arc<watch::Receiver<Arc<NodeSnapshot>>>,
    pub(crate) address: SocketAddr,
}

impl NodeHandle {
    /// The address that the node listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The state of the node, updated after each change. A node with thousands of wards may combine several
    /// changes in one update.
    ///
    /// Snapshots are made only while somebody holds a receiver. The first receiver may therefore start with
    /// an old snapshot. It gets the current one within 50 ms.
    pub fn snapshots(&self) -> watch::Receiver<Arc<NodeSnapshot>> {
        (*self.snapshot).clone()
    }

    /// Waits until all wards run, except those that only an operator starts. Until then, calls to them are
    /// refused. Returns at once if the node has ended.
    pub async fn ready(&self) {
        let runs = |ward: &v1::Ward| {
            ward.state() == v1::WardState::Running || ward.spec.as_ref().is_some_and(|spec| spec.manual_start)
        };
        let ready = |now: &Arc<NodeSnapshot>| (now.alone || now.attending) && now.wards.iter().all(runs);
        drop(self.snapshots().wait_for(ready).await);
    }

    /// Makes the node refuse new calls (`true`) or accept them again (`false`). The change is in effect when
    /// this returns. Waits until the node runs. Does nothing if the node has ended.
    pub async fn drain(&self, on: bool) {
        // An error means that the node has ended.
        let _ = self.ask(|answer| OwnerRequest::Drain(on, answer)).await;
    }

    /// Adds a ward to the running node and starts it, unless only operators may start it. It comes last in
    /// the start order. Clients can call its services from then on. Waits until the node runs.
    ///
    /// A restart of the node in place forgets the ward. The program has to add it again.
    ///
    /// # Errors
    /// Fails if the node already hosts a ward of this name or one with the same service, if it has as many
    /// wards as its supervisor accepts, if the settings of the ward contradict each other, or if the node has
    /// ended.
    pub async fn add(&self, ward: impl Into<Ward>) -> Result<(), Error> {
        self.ask(|answer| OwnerRequest::Add(Box::new(ward.into()), answer)).await
    }

    /// Stops a ward and removes it from the node. Returns when the ward has ended, or when it did not stop in
    /// time and was abandoned. Dropping this future does not cancel the removal.
    ///
    /// # Errors
    /// Fails if the node hosts no such ward, if the ward is already being removed, or if the node has ended.
    pub async fn remove(&self, ward: &str) -> Result<(), Error> {
        self.ask(|answer| OwnerRequest::Remove(ward.to_owned(), answer)).await
    }

    /// Reads the configuration file again and applies the changes, as `wardkeep config apply` does. Returns
    /// before that is done. The result is in the node's log.
    pub async fn reload(&self) {
        // A node that has ended has nothing to apply.
        let _ = self.owner_requests.send(OwnerRequest::Reload(None)).await;
    }

    /// Like [`reload`](Self::reload), and waits until the changes are accepted.
    ///
    /// # Errors
    /// Fails if they are refused, such as during a deploy of their ward.
    #[doc(hidden)]
    pub async fn try_reload(&self) -> Result<(), Error> {
        self.ask(|answer| OwnerRequest::Reload(Some(answer))).await
    }

    async fn ask(&self, request: impl FnOnce(Answer) -> OwnerRequest) -> Result<(), Error> {
        control::ask(&self.owner_requests, request).await.unwrap_or_else(|| Err(NodeError::Ended.into()))
    }
}

impl<L> Node<L> {
    /// How the node describes itself, and a service that takes calls from within this process. They have the rights of
    /// the node's user.
    #[doc(hidden)]
    pub fn in_process(&self) -> (v1::NodeInfo, Arc<dyn LocalNode>) {
        (self.setup.info.clone(), Arc::new(self.router.clone()))
    }
}

impl Node {
    /// A handle that observes and controls the node while it runs.
    pub fn handle(&self) -> NodeHandle {
        self.handle.clone()
    }

    /// The address that the node listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.handle.address
    }

    /// For the records of a proxy in this process.
    #[doc(hidden)]
    pub fn attempts_in_flight(&self) -> AttemptsInFlight {
        AttemptsInFlight(self.setup.attempts.clone())
    }

    /// Gives each program an address for its own calls, which this proxy serves.
    #[doc(hidden)]
    pub fn give_way_out(&self, proxy: Arc<dyn way_out::Proxy>) {
        let _ = self.setup.host.home.way_out.set(WayOut::new(proxy));
    }

    /// Runs the node until `shutdown` completes. Then the node drains: it refuses new calls, lets calls in
    /// progress finish and stops its wards in reverse order. If you drop the future, the node shuts down in
    /// the background.
    ///
    /// If a steward or an operator restarts the node in place, a new image of the program replaces this
    /// process, and this does not return. See [`NodeBuilder::before_restart`](crate::NodeBuilder::before_restart).
    ///
    /// # Errors
    /// Fails if another node with this name is attending the supervisor, or if a restart in place failed. The
    /// node has ended in both cases.
    pub fn run_until<'a>(
        self,
        shutdown: impl Future<Output = ()> + Send + 'a,
    ) -> BoxFuture<'a, Result<(), Error>> {
        // Boxed, so that a program that calls this generic function does not compile the whole node again.
        Box::pin(self.run(Box::pin(shutdown)))
    }

    async fn run(self, shutdown: BoxFuture<'_, ()>) -> Result<(), Error> {
        let Self { mut setup, listener, router, limits, tls, handle } = self;
        panics::install_hook();
        tracing::info!(node = %setup.info.name, address = %handle.address, boot = %setup.info.boot_id, "node up");
        // If this future is dropped, the control loop shuts the node down.
        let running = setup.shutdown.clone().drop_guard();
        let server = http2::serve(listener, router, limits, setup.ending.clone(), tls);
        setup.server.spawn(upgrade::taken_over().then(|()| server).map(drop));
        let mut ended = spawn_control_thread(setup)?;
        let result = tokio::select! {
            result = &mut ended => result,
            () = shutdown => {
                drop(running);
                ended.await
            }
        };
        result.unwrap_or_else(|_| Err(wardkeep_proto::error::Bug::because("the control loop's thread died")))
    }
}

/// Runs the control loop on a thread and a runtime of its own. The receiver gets its result.
fn spawn_control_thread(setup: Box<Setup>) -> Result<oneshot::Receiver<Result<(), Error>>, Error> {
    let cannot = |source| NodeError::CannotStart { program: "the control loop's thread".to_owned(), source };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot)?;
    let (ended, result) = oneshot::channel();
    let run = move || {
        wardkeep_server::open_files::let_thread_use_reserve();
        let result = runtime.block_on(control::run(setup));
        // Blocking threads of this runtime, which may still be reaping programs, must not delay the end.
        runtime.shutdown_timeout(Duration::from_millis(100));
        let _ = ended.send(result);
    };
    std::thread::Builder::new().name("wardkeep-loop".to_owned()).spawn(run).map_err(cannot)?;
    Ok(result)
}
