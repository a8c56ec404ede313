//! Shows the servers of a day to a node as containers. Those have the pool, the checks and the results of programs.

use std::{
    collections::BTreeSet,
    future::ready,
    io,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use prost::Message as _;
use tokio::{io::DuplexStream, sync::watch, time::sleep};
use wardkeep_measure::days::{
    PROTO,
    server::{Condition, Site},
};
use wardkeep_node::{
    Describe,
    containers::{CallCounter, Change, Container, Engine, Service, State, Usage},
};
use wardkeep_proto::tls::Io;

use crate::{
    network::Network,
    processes::{Phase, Process, RESTART_PAUSE},
};

#[derive(Debug)]
pub(crate) struct SimulatedEngine {
    network: Network,
    site: Arc<Site>,
    service: watch::Sender<Arc<Service>>,
    pub(crate) restarts: AtomicUsize,
}

impl SimulatedEngine {
    pub(crate) fn new(network: Network, site: Arc<Site>, copies: &[SocketAddr]) -> Arc<Self> {
        let container = |address: &SocketAddr| Container {
            id: address.to_string(),
            name: format!("app-{}", address.port()),
            address: Some(*address),
            ..Container::default()
        };
        let service = Service { containers: copies.iter().map(container).collect(), ..Service::default() };
        Arc::new(Self { network, site, service: watch::Sender::new(service.into()), restarts: 0.into() })
    }

    /// Shows the exits of a copy as Docker does with `restart: always`.
    pub(crate) async fn follow(self: Arc<Self>, copy: usize, process: Arc<Process>) {
        let mut phase = process.phase.subscribe();
        while phase.wait_for(|phase| *phase == Phase::Exited).await.is_ok() {
            self.service.send_modify(|service| {
                let container = &mut Arc::make_mut(service).containers[copy];
                container.state = State::Restarting;
                container.is_exit_clean = self.site.condition(copy) != Condition::Dead;
                let status = if container.is_exit_clean { 0 } else { 137 };
                container.crash = Some((container.started_at, format!("exit status {status}")));
            });
            process.until_not(Phase::Exited).await;
            self.service.send_modify(|service| {
                let container = &mut Arc::make_mut(service).containers[copy];
                container.state = State::Running;
                container.started_at += Duration::from_secs(1);
            });
        }
    }
}

impl Engine for SimulatedEngine {
    fn service(&self) -> watch::Receiver<Arc<Service>> {
        self.service.subscribe()
    }

    fn change(&self, id: &str, _: Change) -> BoxFuture<'static, Result<(), String>> {
        self.restarts.fetch_add(1, Relaxed);
        let copy = self.service.borrow().containers.iter().position(|it| it.id == id);
        let site = self.site.clone();
        let service = self.service.clone();
        Box::pin(async move {
            let copy = copy.ok_or("there is no such container")?;
            site.set_condition(copy, Condition::Dead);
            sleep(RESTART_PAUSE).await;
            site.set_condition(copy, Condition::Healthy);
            service.send_modify(|it| Arc::make_mut(it).containers[copy].started_at += Duration::from_secs(1));
            Ok(())
        })
    }

    fn start_candidate(&self, _: &str, _: &[String]) -> BoxFuture<'static, Result<String, String>> {
        ready(Err("a day has no deploys".to_owned())).boxed()
    }

    fn output(&self, _: &Container, _: [DuplexStream; 2]) -> BoxFuture<'static, ()> {
        ready(()).boxed()
    }

    /// The servers only wait, which is the case that looks most like a frozen one.
    fn usage(&self, _: &str) -> BoxFuture<'static, Option<Usage>> {
        ready(Some(Usage { tasks: 1, cpu: Duration::ZERO, memory: 0, disk: 0 })).boxed()
    }

    fn count_calls_in(&self, _: &str, _: CallCounter) {}

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        ready(self.network.connect(address.port()).map(|io| Box::new(io) as Box<dyn Io>)).boxed()
    }
}

#[derive(Debug)]
pub(crate) struct WorkProto;

impl Describe for WorkProto {
    fn describe(&self, _: &Path) -> Result<(Vec<u8>, BTreeSet<String>), String> {
        let files = protox::compile([PROTO], Path::new(PROTO).parent()).map_err(|error| error.to_string())?;
        Ok((files.encode_to_vec(), ["days.Work".to_owned()].into()))
    }
}
