//! Plays a day through one balancer, in simulated time. For wardkeep, that is the real proxy, node and supervisor.

use std::{
    convert::Infallible,
    future::pending,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::header::{COOKIE, SET_COOKIE};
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
    processes::{self, Process},
    visitors::Visitors,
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
    pub(crate) logouts: usize,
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
            let (copies, _servers) = processes::start(day, &site, &network, START);
            let visitors = Arc::new(if day.habits.has_sessions {
                Visitors::with_sessions_at(&copies)
            } else {
                Visitors::default()
            });
            let least_connections = async |step| {
                sleep(START).await;
                control::play(day, site.clone(), copies.clone(), visitors.clone(), step).await
            };
            let mut outcome = Outcome::default();
            outcome.replies = match self {
                Self::Control => least_connections(1).await,
                Self::Yesterday => least_connections(0).await,
                Self::Chance => least_connections(copies.len() - 1).await,
                Self::Up => Box::pin(up(day, &network, &copies, &visitors, &mut outcome)).await?,
                Self::Proxy => proxy(day, &network, &visitors, members(day, &copies), None).await?,
            };
            let (work, attempts) = site.finish().await;
            Ok(Outcome { work, attempts, logouts: visitors.logouts.load(Relaxed), ..outcome })
        })
    }
}

/// The keys of a proxy in front of plain servers.
fn members(day: &Day, copies: &[Arc<Process>]) -> String {
    format!("members = {:?}\n{}", Vec::from_iter(copies.iter().map(|it| it.address.to_string())), day.keys())
}

async fn proxy(
    day: &Day,
    network: &Network,
    visitors: &Arc<Visitors>,
    file: String,
    node: Option<(NodeInfo, BoxedService)>,
) -> Result<Vec<Reply>> {
    let node = node.map(|(info, service)| (info.into(), service));
    let file = format!("sticky = {}\n{file}", day.habits.has_sessions);
    let (port, running) = simulated_proxy(&file, &|channel| channel.connector(network.clone()), node)
        .map_err(|error| error.to_string())?;
    let protocol = day.servers.protocol;
    let send = |request: Request| {
        let port = port.clone();
        let visitors = visitors.clone();
        let visit = visitors.begin();
        async move {
            let Some(mut message) = request.message(protocol, "localhost") else { return false };
            let cookie = visit.session.as_ref().and_then(|session| session.cookie.clone());
            message.headers_mut().extend(cookie.map(|cookie| (COOKIE, cookie)));

            let reply = port.serve(message).await;
            if let Some(copy) = reply.headers().get("copy").and_then(|it| it.to_str().ok()?.parse().ok()) {
                visitors.answered(visit, copy, reply.headers().get(SET_COOKIE).cloned());
            }
            caller::is_success(protocol, reply).await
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
    copies: &[Arc<Process>],
    visitors: &Arc<Visitors>,
    outcome: &mut Outcome,
) -> Result<Vec<Reply>> {
    let (listener, address) = network.listen();
    let directory = format!("http://{address}");
    let supervisor =
        Supervisor::builder().simulated(listener, address, &Disk::default(), || Duration::ZERO)?;

    let engine = SimulatedEngine::new(network.clone(), &Vec::from_iter(copies.iter().map(|it| it.address)));
    let _exits = JoinSet::from_iter(
        copies.iter().enumerate().map(|(copy, it)| engine.clone().follow(copy, it.clone())),
    );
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

    let playing =
        proxy(day, network, visitors, format!("directory = '{directory}'\n{keys}"), Some(node.in_process()));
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
