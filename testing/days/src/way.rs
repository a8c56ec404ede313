//! Plays a day through the real proxy, node, supervisor or client.

use std::{
    convert::Infallible,
    future::pending,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::header::{COOKIE, SET_COOKIE};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::transport::Endpoint;
use wardkeep::{
    supervisor::Supervisor,
    testing::{Disk, problems, simulated_proxy},
};
use wardkeep_client::{HedgeDelay, Member, Replicated, ReplicatedBuilder, ReplicationPolicy};
use wardkeep_measure::days::{
    Day, Protocol, Request,
    caller::{self, Reply},
};
use wardkeep_node::{Describe as _, Node, Program, Serve, Ward};
use wardkeep_proto::attempt::LocalNode;
use wardkeep_proto::v1::{GetFleetRequest, NodeInfo, operator_client::OperatorClient};

use crate::{
    Result,
    control::Control,
    engine::{SimulatedEngine, WorkProto},
    network::Network,
    processes::Process,
    stage::{self, Outcome, START, Stage},
};

/// How often `status` is asked.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Deserialize, Serialize)]
pub(crate) enum Way {
    /// `wardkeep up`.
    Up,
    /// `wardkeep proxy --member`.
    Proxy,
    /// The Rust client with its default policy, which sends each safe call twice while the servers are idle.
    Client,
    /// The Rust client with the adaptive delay.
    Hedged,
    /// The control, whose turns begin at the next copy. It shows how much two runs differ by chance.
    Chance,
}

impl Way {
    /// The Rust client speaks only gRPC, and has no sessions.
    pub(crate) fn can_play(self, day: &Day) -> bool {
        day.servers.protocol == Protocol::Grpc || !self.is_rust_client()
    }

    fn is_rust_client(self) -> bool {
        matches!(self, Self::Client | Self::Hedged)
    }

    pub(crate) fn play(self, day: &Day) -> Result<Outcome> {
        let call_with = |channel| stage::play(day, async |stage| client(day, stage, channel).await);
        match self {
            Self::Up => stage::play(day, async |stage| Box::pin(up(day, stage)).await),
            Self::Proxy => stage::play(day, async |stage| {
                Ok(proxy(day, stage, members(day, &stage.copies), None).await?.into())
            }),
            Self::Client => call_with(Replicated::builder()),
            Self::Hedged => call_with(
                Replicated::builder()
                    .policy(ReplicationPolicy::Hedged { delay: HedgeDelay::Adaptive, max_attempts: 4 }),
            ),
            Self::Chance => Control { first_turn: 1, ..Control::PLAIN }.play(day),
        }
    }
}

async fn client(day: &Day, stage: &Stage, channel: ReplicatedBuilder) -> Result<Outcome> {
    let mut members = Vec::new();
    for copy in &stage.copies {
        let member = Member::new(copy.address.to_string(), format!("http://{}", copy.address));
        members.push(match day.declared_workers() {
            Some(workers) => member.with_workers(u16::try_from(workers)?.try_into()?),
            None => member,
        });
    }
    let (descriptors, _) = WorkProto.describe("".as_ref())?;
    let channel =
        channel.members(members).descriptors(&descriptors).connector(stage.network.clone()).build()?;

    let send = |request: Request| {
        let sent = request.message(Protocol::Grpc, "localhost").map(|message| channel.send(message));
        async move {
            let Some(sent) = sent else { return false };
            let Ok(reply) = sent.await else { return false };
            caller::is_success(Protocol::Grpc, reply).await
        }
    };
    sleep(START).await;
    Ok(caller::play(day, send).await.into())
}

/// The keys of a proxy in front of plain servers.
fn members(day: &Day, copies: &[Arc<Process>]) -> String {
    format!("members = {:?}\n{}", Vec::from_iter(copies.iter().map(|it| it.address.to_string())), day.keys())
}

async fn proxy(
    day: &Day,
    Stage { network, visitors, .. }: &Stage,
    file: String,
    node: Option<(NodeInfo, Arc<dyn LocalNode>)>,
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

async fn up(day: &Day, stage: &Stage) -> Result<Outcome> {
    let Stage { site, network, copies, .. } = stage;
    let (listener, address) = network.listen();
    let directory = format!("http://{address}");
    let supervisor =
        Supervisor::builder().simulated(listener, address, &Disk::default(), || Duration::ZERO)?;

    let engine = SimulatedEngine::new(
        network.clone(),
        site.clone(),
        &Vec::from_iter(copies.iter().map(|it| it.address)),
    );
    let _exits = JoinSet::from_iter(
        copies.iter().enumerate().map(|(copy, it)| engine.clone().follow(copy, it.clone())),
    );
    let mut program = Program::new("app").serves(Serve::default());
    program.engine = Some(engine.clone());
    if let Some(workers) = day.declared_workers() {
        program = program.workers(u16::try_from(workers)?.try_into()?);
    }
    let keys = match day.servers.protocol {
        Protocol::Http => {
            program.protocol = wardkeep_node::Protocol::Http1;
            "protocol = 'http'\nservices = ['app']"
        }
        Protocol::Grpc => {
            program.describe = Some(Arc::new(WorkProto));
            ""
        }
    };
    let node = Node::builder("main")
        .without_processes()
        .ward(Ward::process("app", program))
        .supervisor(&directory)
        .connector(network.clone());
    let (listener, address) = network.listen();
    let node = wardkeep_node::testing::bind(node, listener, address)?;

    let playing = proxy(day, stage, format!("directory = '{directory}'\n{keys}"), Some(node.in_process()));
    let (stop_node, stopped) = oneshot::channel::<()>();
    let mut daemons = JoinSet::new();
    daemons.spawn_local(supervisor.run_until(pending()));
    daemons.spawn_local(wardkeep_node::testing::run(node, async { _ = stopped.await }));
    let mut alarm = None;
    let replies = tokio::select! {
        biased;
        ended = daemons.join_next() => return Err(format!("a daemon has ended: {ended:?}").into()),
        Err(error) = watch_status(network, directory, &mut alarm) => return Err(error),
        replies = playing => replies,
    };
    let restarts = engine.restarts.load(Relaxed);
    // Otherwise the node of the next day would report that this one has died.
    drop(stop_node);
    daemons.join_next().await;
    Ok(Outcome { replies: replies?, restarts, alarm, ..Outcome::default() })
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
