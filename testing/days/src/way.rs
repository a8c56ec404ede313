//! Plays a day through one balancer, in simulated time. For wardkeep, that is the real proxy, node and supervisor.

use std::{
    convert::Infallible,
    future::pending,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    task::{JoinSet, LocalSet},
    time::{Instant, sleep},
};
use tonic::transport::Endpoint;
use wardkeep::{
    supervisor::Supervisor,
    testing::{Disk, problems, simulated_proxy},
};
use wardkeep_measure::days::{
    Day, Protocol, Request,
    caller::{self, Reply},
    server::Site,
};
use wardkeep_node::{Node, Program, Serve, Ward};
use wardkeep_proto::v1::{GetFleetRequest, NodeInfo, operator_client::OperatorClient};
use wardkeep_server::boxed_service::BoxedService;

use crate::{
    Result, control,
    engine::{SimulatedEngine, WorkProto},
    network::Network,
};

/// The time before the first request, in which everything starts.
const START: Duration = Duration::from_secs(4);
/// How often `status` is asked.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Way {
    #[value(skip)]
    Control,
    /// The control without turns. Deadlines come from its replies: if they fitted the luck of the control itself, an equally good
    /// balancer would miss more of them.
    #[value(skip)]
    Yesterday,
    /// `wardkeep up`.
    Up,
    /// `wardkeep proxy --member`.
    Proxy,
    /// The control, with its turns in reverse. It shows how much two runs differ by chance.
    Chance,
}

/// How a day has gone.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) replies: Vec<Reply>,
    pub(crate) work: Duration,
    pub(crate) attempts: u64,
    pub(crate) restarts: usize,
    /// The first problem in `status`.
    pub(crate) alarm: Option<String>,
}

impl Way {
    pub(crate) fn play(self, day: &Day) -> Result<Outcome> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        LocalSet::new().block_on(&runtime, async {
            // `RUST_LOG` shows the log of a day.
            let _log = wardkeep_node::telemetry::init_brief("days", "off")?;
            let site = Site::new(day.servers);
            let network = Network::default();
            let (copies, _servers) = listen(day, &site, &network);
            let least_connections = async |step| {
                sleep(START).await;
                control::play(day, site.clone(), step).await
            };
            let mut outcome = Outcome::default();
            outcome.replies = match self {
                Self::Control => least_connections(1).await,
                Self::Yesterday => least_connections(0).await,
                Self::Chance => least_connections(copies.len() - 1).await,
                Self::Up => Box::pin(up(day, &network, &copies, &mut outcome)).await?,
                Self::Proxy => proxy(day, &network, members(day, &copies), None).await?,
            };
            let (work, attempts) = site.finish().await;
            Ok(Outcome { work, attempts, ..outcome })
        })
    }
}

/// Returns the addresses of the copies, and the tasks that serve them.
fn listen(day: &Day, site: &Arc<Site>, network: &Network) -> (Vec<SocketAddr>, JoinSet<()>) {
    let mut servers = JoinSet::new();
    let start = |copy| {
        let (mut listener, address) = network.listen();
        let site = site.clone();
        servers.spawn(async move {
            let mut connections = JoinSet::new();
            while let Some(io) = listener.0.recv().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(site.clone().serve(copy, io));
            }
        });
        address
    };
    ((0..day.servers.copies).map(start).collect(), servers)
}

/// The keys of a proxy in front of plain servers.
fn members(day: &Day, copies: &[SocketAddr]) -> String {
    format!("members = {:?}\n{}", Vec::from_iter(copies.iter().map(ToString::to_string)), day.keys())
}

async fn proxy(
    day: &Day,
    network: &Network,
    file: String,
    node: Option<(NodeInfo, BoxedService)>,
) -> Result<Vec<Reply>> {
    let node = node.map(|(info, service)| (info.into(), service));
    let (port, running) = simulated_proxy(&file, &|channel| channel.connector(network.clone()), node)
        .map_err(|error| error.to_string())?;
    let protocol = day.servers.protocol;
    let send = |request: Request| {
        let port = port.clone();
        async move {
            let Some(message) = request.message(protocol, "localhost") else { return false };
            caller::is_success(protocol, port.serve(message).await).await
        }
    };
    let mut daemons = JoinSet::new();
    daemons.spawn_local(running);
    sleep(START).await;
    Ok(caller::play(day, send).await)
}

/// Notes restarts and alarms in `outcome`.
async fn up(
    day: &Day,
    network: &Network,
    copies: &[SocketAddr],
    outcome: &mut Outcome,
) -> Result<Vec<Reply>> {
    let (listener, address) = network.listen();
    let directory = format!("http://{address}");
    let supervisor =
        Supervisor::builder().simulated(listener, address, &Disk::default(), || Duration::ZERO)?;

    let engine = SimulatedEngine::new(network.clone(), copies);
    let mut program = Program::new("app").serves(Serve::default()).in_containers(engine.clone());
    if let Some(workers) = day.declared_workers() {
        program = program.workers(u16::try_from(workers)?.try_into()?);
    }
    let (program, keys) = match day.servers.protocol {
        Protocol::Http => {
            (program.speaks(wardkeep_node::Protocol::Http1), "protocol = 'http'\nservices = ['app']")
        }
        Protocol::Grpc => (program.described_by(WorkProto), ""),
    };
    let node = Node::builder("main")
        .without_processes()
        .ward(Ward::process("app", program))
        .supervisor(&directory)
        .connector(network.clone());
    let (listener, address) = network.listen();
    let node = wardkeep_node::testing::bind(node, listener, address)?;

    let playing = proxy(day, network, format!("directory = '{directory}'\n{keys}"), Some(node.in_process()));
    let (stop_node, stopped) = oneshot::channel::<()>();
    let mut daemons = JoinSet::new();
    daemons.spawn_local(supervisor.run_until(pending()));
    daemons.spawn_local(wardkeep_node::testing::run(node, async { _ = stopped.await }));
    let replies = tokio::select! {
        biased;
        ended = daemons.join_next() => return Err(format!("a daemon has ended: {ended:?}").into()),
        Err(error) = watch_status(network, directory, &mut outcome.alarm) => return Err(error),
        replies = playing => replies,
    };
    outcome.restarts = engine.restarts.load(Relaxed);
    // Otherwise the node of the next day would report that this one has died.
    drop(stop_node);
    daemons.join_next().await;
    replies
}

async fn watch_status(network: &Network, address: String, alarm: &mut Option<String>) -> Result<Infallible> {
    sleep(START).await;
    let started = Instant::now();
    let mut supervisor =
        OperatorClient::new(Endpoint::new(address)?.connect_with_connector(network.clone()).await?);
    while alarm.is_none() {
        sleep(LOOK_INTERVAL).await;
        let fleet = supervisor.poll_fleet(GetFleetRequest {}).await?.into_inner();
        if fleet.wards.is_empty() || fleet.proxies.is_empty() {
            return Err("the supervisor has not heard of the ward or the proxy".into());
        }
        *alarm =
            problems(&fleet).first().map(|problem| format!("after {:.0?}, {problem}", started.elapsed()));
    }
    pending().await
}
