//! A supervisor in the test's process, with real nodes, and fake ones that send whatever the test wants.

use std::{pin::Pin, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;
use wardkeep::supervisor::{Supervisor, SupervisorBuilder};
pub use wardkeep_kit::*;
use wardkeep_node::{Node, NodeBuilder, ServiceWard, TaskWard, Ward};
use wardkeep_proto::{
    Error,
    v1::{
        self,
        directory_client::DirectoryClient,
        directory_server::{Directory, DirectoryServer},
        node_message::Kind as Up,
        steward_message::Kind as Down,
        stewardship_client::StewardshipClient,
    },
};
use wardkeep_steward::Config;

/// A supervisor that notices failures quickly, but tolerates a busy machine.
pub fn quick() -> SupervisorBuilder {
    Supervisor::builder().mandate_grace(Duration::from_secs(60)).steward(Config {
        pulse_interval: Duration::from_millis(50),
        silence_floor: Duration::from_millis(800),
        silence_ceiling: Duration::from_millis(1_500),
        ..Config::default()
    })
}

/// A supervisor in the test's process.
pub struct Sup {
    view: FleetView,
    /// The address of its metrics.
    pub http: Option<std::net::SocketAddr>,
    pub running: Running,
}

impl std::ops::Deref for Sup {
    type Target = FleetView;

    fn deref(&self) -> &FleetView {
        &self.view
    }
}

pub async fn supervisor(builder: SupervisorBuilder) -> Sup {
    supervisor_at(builder, &wardkeep_kit::free_address()).await
}

pub async fn supervisor_at(builder: SupervisorBuilder, address: &str) -> Sup {
    show_log();
    wardkeep_kit::until_free(address).await;
    let supervisor = builder.bind(address).await.unwrap();
    let (uri, http) = (format!("http://{}", supervisor.local_addr()), supervisor.http_addr());
    let running = Running::new(|stop| supervisor.run_until(stop.cancelled_owned()));
    Sup { view: FleetView::of(&uri).await, http, running }
}

/// Runs a test with this supervisor. Fails if the test hangs.
pub fn with(builder: SupervisorBuilder, test: impl AsyncFnOnce(Sup)) -> impl Future<Output = ()> {
    within(async { test(supervisor(builder).await).await })
}

impl Sup {
    /// Stops it, and starts the next one at the same address.
    pub async fn replaced(self, next: SupervisorBuilder) -> Sup {
        let address = self.uri.trim_start_matches("http://").to_owned();
        self.running.stop().await;
        supervisor_at(next, &address).await
    }

    pub async fn directory(&self, service: &str) -> Streaming<v1::DirectoryView> {
        let mut client = DirectoryClient::new(connect(&self.uri).await);
        let request = v1::WatchDirectoryRequest { service: service.into() };
        client.watch(request).await.unwrap().into_inner()
    }
}

pub fn of_ward(node: &str, ward: &str) -> v1::WardRequest {
    v1::WardRequest {
        node: node.into(),
        ward: ward.into(),
        reason: "a test".into(),
        actor: "ana@ops".into(),
        ..Default::default()
    }
}

pub fn of_node(node: &str) -> v1::NodeRequest {
    v1::NodeRequest {
        node: node.into(),
        reason: "a test".into(),
        actor: "ana@ops".into(),
        ..Default::default()
    }
}

/// A request with a deadline.
pub fn timed<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

pub fn error(status: &Status) -> Error {
    Error::from_status(status)
}

// --- real nodes ---

pub fn attending(sup: &Sup, name: &str) -> NodeBuilder {
    Node::builder(name).supervisor(&sup.uri)
}

/// A task that runs until it is stopped.
pub fn calm(name: &str) -> TaskWard {
    Ward::task(name.to_owned(), |context| async move {
        context.cancelled().await;
        Ok(())
    })
    .grace(Duration::from_millis(200))
}

/// A task whose incarnation N panics as soon as `poke` is at least N.
pub fn fragile(name: &str, poke: &watch::Sender<u64>) -> TaskWard {
    let poke = poke.subscribe();
    Ward::task(name.to_owned(), move |context| {
        let mut poke = poke.clone();
        async move {
            let incarnation = context.incarnation();
            tokio::select! {
                () = context.cancelled() => Ok(()),
                _ = poke.wait_for(|poked| *poked >= incarnation) => panic!("poked for the {incarnation}. time"),
            }
        }
    })
    .grace(Duration::from_millis(200))
}

/// A service that never answers.
pub struct Hanging;

/// The name of the hanging service.
pub const HANGING: &str = "wardkeep.v1.Directory";

#[tonic::async_trait]
impl Directory for Hanging {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<v1::DirectoryView, Status>> + Send>>;

    async fn watch(
        &self,
        _: Request<v1::WatchDirectoryRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        std::future::pending().await
    }
}

pub fn hanging(name: &str) -> ServiceWard {
    Ward::service(name.to_owned(), |_| DirectoryServer::new(Hanging))
        .stall_timeout(Duration::from_millis(300))
        .grace(Duration::from_millis(100))
}

// --- fake nodes ---

pub fn hello(name: &str, wards: &[&str]) -> v1::Hello {
    let ward = |ward: &&str| v1::Ward {
        node: name.into(),
        spec: Some(v1::WardSpec {
            name: (*ward).into(),
            services: vec![format!("example.{ward}")],
            ..Default::default()
        }),
        state: v1::WardState::Running.into(),
        incarnation: 1,
        ..Default::default()
    };
    v1::Hello {
        protocol: 1,
        node: Some(v1::NodeInfo {
            name: name.into(),
            machine: "test".into(),
            boot_id: Uuid::now_v7().to_string(),
            pid: 4_711,
            uri: "http://127.0.0.1:1".into(),
            ..Default::default()
        }),
        wards: wards.iter().map(ward).collect(),
        ..Default::default()
    }
}

/// A session with the supervisor, in which the test plays the node.
pub struct FakeNode {
    up: mpsc::Sender<v1::NodeMessage>,
    pub down: Streaming<v1::StewardMessage>,
}

impl FakeNode {
    /// Opens a session with any first message.
    pub async fn open(uri: &str, first: Option<Up>) -> Result<Self, Status> {
        let (up, queue) = mpsc::channel(8);
        if let Some(kind) = first {
            up.send(v1::NodeMessage { kind: Some(kind) }).await.unwrap();
        }
        let client = StewardshipClient::new(connect(uri).await);
        let mut client = client.max_encoding_message_size(usize::MAX);
        let down = client.attend(ReceiverStream::new(queue)).await?.into_inner();
        Ok(Self { up, down })
    }

    /// Connects like a real node, which claims its name first, because a session that has just ended may
    /// still hold it. Returns after the Welcome.
    pub async fn attend(sup: &Sup, hello: v1::Hello) -> Result<(Self, v1::Welcome), Status> {
        let claim = v1::ClaimNameRequest { node: hello.node.clone(), ..Default::default() };
        Box::pin(async { StewardshipClient::new(connect(&sup.uri).await).claim_name(claim).await }).await?;
        Box::pin(Self::attend_unasked(sup, hello)).await
    }

    /// Connects without claiming the name first.
    pub async fn attend_unasked(sup: &Sup, hello: v1::Hello) -> Result<(Self, v1::Welcome), Status> {
        let mut node = Self::open(&sup.uri, Some(Up::Hello(hello))).await?;
        match node.down.message().await? {
            Some(v1::StewardMessage { kind: Some(Down::Welcome(welcome)) }) => Ok((node, welcome)),
            other => panic!("no welcome but {other:?}"),
        }
    }

    pub async fn send(&self, kind: Up) {
        // This fails if the session has ended.
        let _ = self.up.send(v1::NodeMessage { kind: Some(kind) }).await;
    }

    pub async fn report(&self) {
        self.send(Up::Report(v1::Report::default())).await;
    }

    pub async fn change(&self, slot: u32, incarnation: u64, state: v1::WardState) {
        let change = v1::WardChange { slot, incarnation, state: state.into(), ..Default::default() };
        self.send(Up::WardChange(change)).await;
    }

    pub async fn ended(&self, slot: u32, incarnation: u64, exit: v1::Exit) {
        self.send(Up::WardChange(v1::WardChange {
            slot,
            incarnation,
            state: v1::WardState::Stopped.into(),
            exit: Some(exit),
            ..Default::default()
        }))
        .await;
    }

    /// Waits for the next command. Sends reports meanwhile, so that the node stays healthy.
    pub async fn command(&mut self) -> v1::Command {
        let mut pulse = tokio::time::interval(Duration::from_millis(50));
        loop {
            tokio::select! {
                message = self.down.message() => match message.unwrap().expect("the session ended").kind {
                    Some(Down::Command(command)) => return command,
                    Some(Down::Legacy(_)) => {}
                    other => panic!("no command but {other:?}"),
                },
                _ = pulse.tick() => self.report().await,
            }
        }
    }

    /// Waits for a ping, and answers it.
    pub async fn answer_ping(&mut self) {
        loop {
            if let Some(Down::Ping(ping)) =
                self.down.message().await.unwrap().expect("the session ended").kind
            {
                return self.send(Up::Pong(v1::Pong { id: ping.id })).await;
            }
        }
    }

    /// Waits until the session ends, and returns its status, or `None` if it ended without one.
    pub async fn end(&mut self) -> Option<Status> {
        loop {
            match self.down.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(status) => return Some(status),
            }
        }
    }

    /// Sends reports until the returned value is dropped.
    pub fn keep_reporting(&self) -> Reporter {
        let up = self.up.clone();
        Reporter(tokio::task::spawn(async move {
            let mut pulse = tokio::time::interval(Duration::from_millis(50));
            loop {
                pulse.tick().await;
                let kind = Some(Up::Report(v1::Report::default()));
                if up.send(v1::NodeMessage { kind }).await.is_err() {
                    return;
                }
            }
        }))
    }
}

pub struct Reporter(JoinHandle<()>);

impl Drop for Reporter {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Collects views until `fits` is true for one.
pub async fn view_until(
    views: &mut Streaming<v1::DirectoryView>,
    fits: impl Fn(&v1::DirectoryView) -> bool,
) -> Vec<v1::DirectoryView> {
    let mut seen = Vec::new();
    loop {
        let view = views.next().await.expect("the directory ended").unwrap();
        let done = fits(&view);
        seen.push(view);
        if done {
            return seen;
        }
    }
}

pub fn offers(view: &v1::DirectoryView) -> Vec<(String, u64, bool)> {
    let offers = view.members.iter().flat_map(|member| &member.offers);
    offers.map(|offer| (offer.ward.clone(), offer.incarnation, offer.ready)).collect()
}
