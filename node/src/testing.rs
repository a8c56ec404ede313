//! Tools to test your wards without sleeps. Enable them with the feature `testing`.
//!
//! * [`TestContext`] is the context of a single ward. Use it to test a worker alone and to read its
//!   heartbeats.
//! * [`TestNode`] runs a whole node within your test, with the real steward and the real restarts. If the
//!   test pauses time (`#[tokio::test(start_paused = true)]`, with tokio's feature `test-util`), hours pass
//!   in milliseconds, and every run is the same.
//! * [`serve`] runs a whole node in one task, with its server and its session with a supervisor, over any
//!   transport. Use it to simulate a cluster.
//!
//! ```
//! use std::time::Duration;
//! use wardkeep_node::{Node, Ward, testing::TestNode};
//!
//! # let test = async {
//! let worker = Ward::task("worker", |context| async move {
//!     while !context.is_cancelled() {
//!         context.sleep(Duration::from_secs(60)).await;
//!     }
//!     Ok(())
//! });
//! let node = Node::builder("test").ward(worker.pulse_timeout(Duration::from_secs(3)));
//! TestNode::run(node, async |node| {
//!     node.runs("worker", 1).await;
//!     // It pulses often enough.
//!     node.stays_so(Duration::from_secs(600)).await;
//! })
//! .await;
//! # };
//! # let mut runtime = tokio::runtime::Builder::new_current_thread();
//! # runtime.enable_all().start_paused(true).build().unwrap().block_on(test);
//! ```

use std::{
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{sync::watch, time::timeout};
use wardkeep_proto::{Error, v1};
use wardkeep_server::{
    error_buffer::ErrorBuffer,
    http2::{self, Listener},
    panics,
};
use wardkeep_steward::{Cause, Event, WardId};

use crate::{
    builder::NodeBuilder,
    control::{self, NodeSnapshot, OwnerRequest},
    node::{Node, NodeHandle},
    reexec,
    request::Router,
    ward::{Home, Incarnation, WardContext},
};

#[doc(hidden)]
pub use crate::control::hooks::Flaw;

/// Longest time that [`TestNode`] waits for something, by the test's clock.
const WAIT_TIMEOUT: Duration = Duration::from_mins(10);

/// The context of a ward that has no node, for tests of a single worker. It records what the worker does.
#[derive(Debug)]
pub struct TestContext {
    incarnation: Arc<Incarnation>,
}

impl TestContext {
    /// Creates the context for the first incarnation of a ward with this name.
    ///
    /// # Panics
    /// Panics if it is called outside of a tokio runtime.
    pub fn new(ward: &str) -> Self {
        let runtime = tokio::runtime::Handle::current();
        let (home, _) = Home::new("test".into(), runtime, ErrorBuffer::new(), Arc::default(), false);
        Self { incarnation: Incarnation::new(home, ward.into(), 0, 1, None, false) }
    }

    /// The context to pass to the worker.
    pub fn context(&self) -> WardContext {
        WardContext::of_ward(self.incarnation.clone())
    }

    /// Number of pulses so far.
    pub fn pulses(&self) -> u64 {
        self.incarnation.heart.totals().0.into()
    }

    /// Number of units of work that the worker has begun.
    pub fn work_begun(&self) -> u64 {
        self.incarnation.heart.totals().1
    }

    /// Number of units of work that have ended, whether they were done or dropped.
    pub fn work_ended(&self) -> u64 {
        self.incarnation.heart.totals().2
    }

    /// The status that the worker has set.
    pub fn status(&self) -> String {
        self.incarnation.status().map_or_default(|status| status.clone())
    }

    /// The errors that the worker has reported since the last call. They include units of work that were
    /// dropped.
    pub fn errors(&self) -> Vec<Error> {
        taken(&self.incarnation.home.error_buffer)
    }

    /// Asks the worker to stop, as a node does first when it stops a ward.
    pub fn stop(&self) {
        self.incarnation.stop();
    }
}

fn taken(error_buffer: &ErrorBuffer) -> Vec<Error> {
    let messages = std::iter::from_fn(|| error_buffer.take());
    messages.flat_map(|message| message.records).map(Error::from_proto).collect()
}

impl NodeBuilder {
    /// Calls `obeyed` with the epoch of each supervisor that the node accepts, and of each command that it
    /// carries out.
    #[doc(hidden)]
    pub fn on_obeyed(mut self, obeyed: impl Fn(u64) + Send + Sync + 'static) -> Self {
        self.hooks.obeyed = Some(Arc::new(obeyed));
        self
    }

    /// Says that no ward starts a process, so that the node need not look for any.
    #[doc(hidden)]
    pub fn without_processes(mut self) -> Self {
        self.hooks.skips_scans = true;
        self
    }

    /// Builds a fault into the node, to check that a test finds it.
    #[doc(hidden)]
    pub fn flawed(mut self, flaw: Flaw) -> Self {
        self.hooks.flaw = Some(flaw);
        self
    }
}

/// Runs a node until `shutdown` completes, with its server and its session with a supervisor, but in a single
/// task and without threads. With simulated time, every run is the same.
///
/// The node accepts connections from `listener`, and reaches its supervisor through its
/// [connector](NodeBuilder::connector). Stack traces in its errors have no function names, and its runtime counts as idle.
///
/// # Errors
/// Fails for the same reasons as [`NodeBuilder::bind`], and when the node is told to restart in place.
pub async fn serve<L: Listener>(
    builder: NodeBuilder,
    listener: L,
    address: SocketAddr,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Error> {
    run(bind(builder, listener, address)?, shutdown).await
}

/// The first half of [`serve`], for those who need the node before it runs.
#[doc(hidden)]
pub fn bind<L: Listener>(
    mut builder: NodeBuilder,
    listener: L,
    address: SocketAddr,
) -> Result<Node<L>, Error> {
    panics::install_hook();
    builder.hooks.is_simulated = true;
    builder.serve_on(listener, address, reexec::Plan::default())
}

/// The second half of [`serve`].
#[doc(hidden)]
pub async fn run<L: Listener>(node: Node<L>, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
    let Node { mut setup, listener, router, limits, tls, .. } = node;
    setup.symbolizer.without_names = true;
    setup.host.home.utilisation.simulate();
    setup.host.hurries = setup.hooks.has(Flaw::HurriesStops);
    let stop = setup.shutdown.clone();
    let server = http2::serve(listener, router, limits, setup.ending.clone(), tls);
    setup.server.spawn(server.map(drop));
    let mut control = std::pin::pin!(control::run(setup));
    tokio::select! {
        ended = &mut control => ended,
        () = shutdown => {
            stop.cancel();
            control.await
        }
    }
}

/// A node that runs in the test's own runtime, without a listener and without a supervisor.
///
/// Methods that wait for a state fail the test if it does not come within ten minutes by the test's clock.
/// The message shows the last state of the node.
pub struct TestNode {
    handle: NodeHandle,
    snapshots: watch::Receiver<Arc<NodeSnapshot>>,
    router: Router,
    error_buffer: ErrorBuffer,
    name: Arc<str>,
}

impl TestNode {
    /// Starts the node and its wards, runs the test, and shuts the node down.
    ///
    /// # Panics
    /// Panics if the settings of the node are invalid, or if the test panics.
    #[allow(clippy::panic, reason = "this is for tests")]
    pub async fn run<T>(builder: NodeBuilder, test: impl AsyncFnOnce(&Self) -> T) -> T {
        panics::install_hook();
        // Nothing accepts connections here: calls go through `service`.
        let listener =
            TcpListener::bind("127.0.0.1:0").unwrap_or_else(|error| panic!("no loopback: {error}"));
        let node = builder.listen_on(listener).unwrap_or_else(|error| panic!("{error}"));
        let Node { mut setup, router, handle, .. } = node;
        setup.supervisor = None;
        let name = setup.info.name.as_str().into();
        let (snapshots, stop) = (handle.snapshots(), setup.shutdown.clone());
        let node = Self { handle, snapshots, router, error_buffer: setup.error_buffer.clone(), name };
        let mut control = std::pin::pin!(control::run(setup));
        let result = tokio::select! {
            ended = &mut control => panic!("the node has ended: {ended:?}"),
            result = test(&node) => result,
        };
        stop.cancel();
        let _ = control.await;
        result
    }

    /// A service to pass to a generated client. Its calls go to the wards without a network.
    pub fn service(
        &self,
    ) -> impl tower::Service<
        http::Request<tonic::body::Body>,
        Response = http::Response<tonic::body::Body>,
        Error = std::convert::Infallible,
        Future: Send,
    > + Clone
    + Send
    + Sync
    + 'static {
        self.router.clone()
    }

    /// The handle with which a program controls its node.
    pub fn handle(&self) -> NodeHandle {
        self.handle.clone()
    }

    /// The current state of the node.
    pub fn now(&self) -> Arc<NodeSnapshot> {
        self.snapshots.borrow().clone()
    }

    /// Waits until the node is in a state for which `so` returns true, and returns that state.
    ///
    /// # Panics
    /// Panics if that takes longer than ten minutes by the test's clock.
    #[allow(clippy::panic, reason = "this is for tests")]
    pub async fn until(&self, so: impl Fn(&NodeSnapshot) -> bool) -> Arc<NodeSnapshot> {
        let mut snapshots = self.snapshots.clone();
        let seen = timeout(WAIT_TIMEOUT, snapshots.wait_for(|now| so(now))).await;
        match seen {
            Ok(Ok(now)) => now.clone(),
            Ok(Err(_)) => panic!("the node has ended"),
            Err(_) => panic!("the node never reached the expected state; it is now {:#?}", self.now()),
        }
    }

    /// Waits until this incarnation of the ward is running.
    pub async fn runs(&self, ward: &str, incarnation: u64) -> v1::Ward {
        let is = |w: &v1::Ward| {
            w.incarnation == incarnation
                && w.state() == v1::WardState::Running
                && w.spec.as_ref().is_some_and(|spec| spec.name == ward)
        };
        let now = self.until(|now| now.wards.iter().any(is)).await;
        now.wards.iter().find(|ward| is(ward)).cloned().unwrap_or_default()
    }

    /// Lets time pass, and checks that no ward is started, stopped or restarted.
    ///
    /// # Panics
    /// Panics if the incarnation or the state of a ward has changed. The message shows the wards before and
    /// after.
    pub async fn stays_so(&self, long: Duration) {
        let states = |now: &NodeSnapshot| -> Vec<_> {
            now.wards.iter().map(|ward| (ward.incarnation, ward.state())).collect()
        };
        let before = self.now();
        tokio::time::sleep(long).await;
        let after = self.now();
        assert!(states(&before) == states(&after), "{:#?}\nbecame\n{:#?}", before.wards, after.wards);
    }

    /// Asks the steward to stop a ward, as an operator does.
    pub async fn stop_ward(&self, ward: &str) {
        self.ask(Event::StopWard { ward: self.id(ward), cause: Cause::default() }).await;
    }

    /// Asks the steward to start a ward.
    pub async fn start_ward(&self, ward: &str) {
        self.ask(Event::StartWard { ward: self.id(ward), cause: Cause::default() }).await;
    }

    /// Asks the steward to restart a ward.
    pub async fn restart_ward(&self, ward: &str) {
        self.ask(Event::RestartWard { ward: self.id(ward), cause: Cause::default() }).await;
    }

    fn id(&self, ward: &str) -> WardId {
        WardId { node: self.name.clone(), ward: ward.into() }
    }

    async fn ask(&self, event: Event) {
        let _ = self.handle.owner_requests.send(OwnerRequest::Ask(event)).await;
    }

    /// The errors that have occurred on the node since the last call.
    pub fn errors(&self) -> Vec<Error> {
        taken(&self.error_buffer)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{
        StreamExt as _,
        stream::{self, BoxStream},
    };
    use tonic::{Request, Response, Status};
    use wardkeep_proto::v1::{
        directory_client::DirectoryClient,
        directory_server::{Directory, DirectoryServer},
    };
    use wardkeep_steward::{GroupSpec, Strategy};

    use super::*;
    use crate::{error::NodeError, ward::Ward};

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_stops_pulsing_is_restarted_and_one_that_pulses_is_left_alone() {
        let pulses = |context: WardContext, times: u32| async move {
            for _ in 0..times {
                context.pulse();
                tokio::time::sleep(SECOND).await;
            }
            context.cancelled().await;
            Ok(())
        };
        let lazy = Ward::task("lazy", move |context| pulses(context, 5)).pulse_timeout(3 * SECOND);
        let brisk = Ward::task("brisk", move |context| pulses(context, u32::MAX)).pulse_timeout(3 * SECOND);
        TestNode::run(Node::builder("test").ward(lazy).ward(brisk), async |node| {
            node.runs("lazy", 2).await;
            node.runs("lazy", 3).await;
            assert_eq!(node.runs("brisk", 1).await.restarts, 0);
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn hours_pass_in_which_nothing_happens() {
        let idle = Ward::task("idle", |context| async move {
            context.cancelled().await;
            Ok(())
        });
        TestNode::run(Node::builder("test").ward(idle), async |node| {
            node.runs("idle", 1).await;
            node.stays_so(3_600 * SECOND).await;
            node.restart_ward("idle").await;
            node.runs("idle", 2).await;
            node.stop_ward("idle").await;
            node.until(|now| now.wards[0].state() == v1::WardState::Stopped).await;
            node.start_ward("idle").await;
            node.runs("idle", 3).await;
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_that_gives_up_is_restarted_by_the_group_it_is_in() {
        let crashes_twice = Ward::task("crashes", |context| async move {
            tokio::time::sleep(SECOND).await;
            if context.incarnation() <= 2 {
                return Err(NodeError::Cancelled.into());
            }
            context.cancelled().await;
            Ok(())
        });
        let steady = Ward::task("steady", |context| async move {
            context.cancelled().await;
            Ok(())
        });
        let inner = GroupSpec { intensity: 1, parent: Some("outer".into()), ..GroupSpec::new("inner") };
        let outer = GroupSpec { strategy: Strategy::OneForAll, ..GroupSpec::new("outer") };
        let node = Node::builder("test").group(outer).group(inner);
        let node = node.ward(steady.group("outer")).ward(crashes_twice.group("inner"));
        TestNode::run(node, async |node| {
            node.runs("crashes", 3).await;
            node.runs("steady", 2).await;
            node.stays_so(60 * SECOND).await;
        })
        .await;
    }

    /// Takes an hour to answer, and another hour for each view.
    struct Slow;

    #[tonic::async_trait]
    impl Directory for Slow {
        type WatchStream = BoxStream<'static, Result<v1::DirectoryView, Status>>;

        async fn watch(
            &self,
            request: Request<v1::WatchDirectoryRequest>,
        ) -> Result<Response<Self::WatchStream>, Status> {
            assert_eq!(WardContext::of(&request).unwrap().remaining(), None);
            tokio::time::sleep(3_600 * SECOND).await;
            let views = stream::iter(1..=3).then(|version| async move {
                tokio::time::sleep(3_600 * SECOND).await;
                Ok(v1::DirectoryView { version, members: Vec::new() })
            });
            Ok(Response::new(views.boxed()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_without_a_deadline_may_last_for_hours() {
        let slow = Ward::service("slow", |_| DirectoryServer::new(Slow));
        TestNode::run(Node::builder("test").ward(slow), async |node| {
            node.runs("slow", 1).await;
            let mut client = DirectoryClient::new(node.service());
            let mut views = client.watch(v1::WatchDirectoryRequest::default()).await.unwrap().into_inner();
            for version in 1..=3 {
                assert_eq!(views.message().await.unwrap().unwrap().version, version);
            }
            assert!(views.message().await.unwrap().is_none());
        })
        .await;
    }

    #[tokio::test]
    async fn a_unit_of_work_that_is_dropped_undone_is_written_down_unless_the_ward_stops() {
        let test = TestContext::new("worker");
        test.context().work().done();
        assert_eq!((test.work_begun(), test.work_ended(), test.errors().len()), (1, 1, 0));
        drop(test.context().work());
        let errors = test.errors();
        assert_eq!((errors[0].reason(), errors[0].as_proto().ward.as_str()), ("WORK_DROPPED", "worker"));
        test.context().pulse();
        test.context().set_status("busy");
        assert_eq!((test.pulses(), test.status().as_str()), (1, "busy"));
        test.stop();
        drop(test.context().work());
        assert!(test.errors().is_empty());
    }
}
