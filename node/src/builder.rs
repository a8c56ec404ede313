//! Builds a node from its [`settings`], once they have passed the [`checks`]: opens its listener and connects its parts.

mod checks;
mod settings;

use std::{
    fmt,
    net::{SocketAddr, TcpListener as StdListener},
    path::Path,
    sync::{Arc, atomic::AtomicBool},
};

use chrono::Utc;
use tokio::{net::TcpListener, runtime::Handle, sync::mpsc, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use wardkeep_process::{inheritance::Inheritance, output_files, state_dir::StateDir};
use wardkeep_proto::{
    Error,
    context::ServedBy,
    descriptors::Methods,
    machine_name, new_id,
    supervisors::Supervisors,
    timestamp,
    tls::{Tls, is_loopback},
    v1::{self, offers_server::OffersServer, replica_server::ReplicaServer},
};
use wardkeep_server::{
    accepting_compressed,
    error::ServerError,
    error_buffer::ErrorBuffer,
    health::Health,
    http2::{Ending, Limits, inherit_or_open, resolve},
    process_state::raise_file_limit,
    services::Services,
    systemd::Systemd,
    upgrade::{files, first_process},
    well_formed::Place,
    wire,
};
use wardkeep_steward::GroupSpec;

use crate::{
    attempts::{AttemptRegistry, Replica},
    config::ConfigFile,
    control::{Leadership, RuntimeWatch, Setup, Snapshots, Symbolizer, Tracebacks, offers::Offers, session},
    error::NodeError,
    kept::{Kept, OwnRules},
    node::{Node, NodeHandle, OWNER_REQUEST_QUEUE},
    overload::{ConfiguredLimits, Tenants},
    reexec,
    request::{Audience, NodeLayer, RouteTable, Routing},
    restart_hook::RestartHook,
    trial::candidate,
    ward::{Home, Ward, WardTable, rules},
};

/// The name under which a successor inherits the listener.
const LISTENER: &str = "node";

/// Builds a [`Node`]. Created by [`Node::builder`].
#[must_use = "a node does nothing until it is bound and run"]
pub struct NodeBuilder {
    /// What the node tells about itself, as far as it is known before it starts. Without a `uri`, clients
    /// reach it at the address that it listens on.
    info: v1::NodeInfo,
    supervisor: Option<String>,
    dial: Option<wardkeep_proto::tls::Connector>,
    tls: Option<Arc<dyn Tls>>,
    wards: Vec<Ward>,
    groups: Vec<GroupSpec>,
    descriptors: Vec<&'static [u8]>,
    layers: Vec<NodeLayer>,
    limits: Limits,
    insecure: bool,
    restartable: bool,
    before_restart: RestartHook,
    is_part_of_up: bool,
    /// What the file of `wardkeep up` has for its supervisor.
    limits_of_file: v1::CallLimits,
    notifies_systemd: bool,
    check_flag: Option<&'static str>,
    audience: Audience,
    tenants: Option<Tenants>,
    config: Option<ConfigFile>,
    trial: String,
    inheritance: Option<Box<Inheritance>>,
    state_dir: Option<std::path::PathBuf>,
    earlier_file: Option<String>,
    output_dir: Option<std::path::PathBuf>,
    #[cfg(any(test, feature = "testing"))]
    pub(crate) hooks: crate::control::hooks::Hooks,
}

impl fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeBuilder")
            .field("name", &self.info.name)
            .field("supervisor", &self.supervisor)
            .field("wards", &self.wards)
            .field("groups", &self.groups)
            .finish_non_exhaustive()
    }
}

impl NodeBuilder {
    /// Checks everything that [`Self::bind`] checks, except whether the address is free.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::bind`].
    pub async fn check(self, address: &str) -> Result<(), Error> {
        resolve(address, self.insecure || self.tls.is_some()).await?;
        // The address of its supervisor may only be given when it is started.
        self.check_counts().map_err(NodeError::Misconfigured)?;
        let cannot = |source| ServerError::CannotListen { address: "any port".to_owned(), source };
        self.listen_on(StdListener::bind("127.0.0.1:0").map_err(cannot)?).map(drop)
    }

    /// Listens on `address` (`host:port`; port 0 lets the system choose a port). If this process has
    /// inherited a socket, from systemd or from its own previous image, the node uses that socket and ignores
    /// `address`. Raises the soft limit of open files of this process to the hard one.
    ///
    /// # Errors
    /// Fails if two wards have the same name or service, if the address is invalid or in use, or if it is not
    /// a loopback address and neither [`NodeBuilder::tls`] nor [`NodeBuilder::insecure`] is set.
    pub async fn bind(mut self, address: &str) -> Result<Node, Error> {
        let mut before = reexec::Handover::default();
        let listener = match reexec::inherited() {
            Some(listener) => {
                before = reexec::Handover::inherited();
                let cannot = |source| ServerError::CannotListen { address: address.to_owned(), source };
                files::keep(LISTENER, &listener).map_err(cannot)?;
                listener
            }
            None => inherit_or_open(LISTENER, address, self.insecure || self.tls.is_some()).await?,
        };
        self.inheritance = Box::pin(Inheritance::take()).await.map(Box::new);
        let mut node = self.listen_on(listener)?;
        node.setup.host.hold_as_before(&before.held);
        node.setup.info.cut_off = before.cut_off;
        node.setup.draining.store(before.draining, std::sync::atomic::Ordering::Relaxed);
        Ok(node)
    }

    /// Uses a listener that is already open.
    ///
    /// # Errors
    /// Fails for the same reasons as [`NodeBuilder::bind`].
    pub fn listen_on(self, listener: StdListener) -> Result<Node, Error> {
        raise_file_limit();
        let cannot = |source| ServerError::CannotListen { address: "the given listener".to_owned(), source };
        let address = listener.local_addr().map_err(cannot)?;
        let plan = reexec::Plan::new(listener.try_clone().map_err(cannot)?, self.check_flag);
        let plan = plan.map_err(cannot)?;
        listener.set_nonblocking(true).map_err(cannot)?;
        let listener = TcpListener::from_std(listener).map_err(cannot)?;
        self.serve_on(listener, address, plan)
    }

    /// Builds the node on any kind of listener. `plan` says how to restart the process in place.
    pub(crate) fn serve_on<L>(
        mut self,
        listener: L,
        address: SocketAddr,
        plan: reexec::Plan,
    ) -> Result<Node<L>, Error> {
        self.check_settings().map_err(NodeError::Misconfigured)?;
        self.sort_wards().map_err(|error| NodeError::Misconfigured(error.what))?;
        let name: Arc<str> = self.info.name.as_str().into();
        if self.supervisor.is_some() && self.wards.len() > wire::MOST_WARDS {
            return Err(NodeError::TooManyWards { node: self.info.name, most: wire::MOST_WARDS }.into());
        }
        let keeps_word = self.keeps_word_of_supervisor();
        let with_rules = |ward: &Ward| ward.access_rules().map(|rules| (ward.name().to_owned(), rules));
        let own_rules = OwnRules {
            wards: self.wards.iter().filter_map(with_rules).collect(),
            of_supervisor: self.limits_of_file,
        };
        let supervisor = self
            .supervisor
            .map(|uri| session::Supervisor::new(&uri, self.dial, self.tls.clone()))
            .transpose()?;

        let of_wards = self.wards.iter().flat_map(Ward::described);
        let methods =
            Methods::read(self.descriptors.iter().copied().chain(of_wards)).map_err(ServerError::from)?;
        let with_route = |ward: Ward| {
            let route = ward.route(&methods)?;
            Ok((ward, route))
        };
        let wards: Result<Vec<_>, _> = self.wards.into_iter().map(with_route).collect();
        let wards = wards.map_err(NodeError::Misconfigured)?;
        let health = Health::default();
        let attempts = Arc::new(AttemptRegistry::default());
        let replica = accepting_compressed!(ReplicaServer::new(Replica(attempts.clone())));
        let (owner_requests, inbox) = mpsc::channel(OWNER_REQUEST_QUEUE);
        let mut built_in = Services::new().with(health.clone()).with(replica);
        // Strangers must not learn the names of wards.
        let serves_offers =
            supervisor.is_some() && (self.tls.is_some() || self.audience == Audience::Trusted);
        if serves_offers {
            built_in = built_in.with(OffersServer::new(Offers::new(owner_requests.clone())));
        }
        let routes = RouteTable::new(self.info.name.clone(), built_in, self.descriptors.clone());
        routes.lead_to(wards.iter().map(|(ward, route)| (ward, route.as_ref())))?;

        let draining = Arc::new(AtomicBool::new(false));
        let (shadowed, error_buffer) = (Arc::<arc_swap::ArcSwapOption<_>>::default(), ErrorBuffer::new());
        let call_limits = ConfiguredLimits::new(self.tenants).map_err(NodeError::Misconfigured)?;
        let call_limits = Arc::new(call_limits);
        let router = Routing {
            place: Place::new(ServedBy::new(name.clone(), "", 0), error_buffer.clone()),
            routes: routes.table(),
            draining: draining.clone(),
            shadowed: shadowed.clone(),
            audience: Audience::Trusted,
            calls: attempts.clone(),
            limits: call_limits.clone(),
            layered: None,
        };
        let router = router.behind(self.layers, self.audience);
        let predecessor = self.inheritance.as_ref().and_then(|it| it.state.as_ref().ok()).map(|it| &it.info);
        let boot = predecessor.and_then(|it| it.boot_id.parse().ok()).unwrap_or_else(new_id);
        if self.info.uri.is_empty() {
            self.info.uri = reached_at(address, self.tls.as_deref());
        }
        let file = self.earlier_file.as_ref().unwrap_or(&self.info.config_file);
        let state = StateDir::new(self.state_dir, &self.info.name, file);
        let state = if self.is_part_of_up { state.in_project() } else { state };
        if let Some(predecessor) = predecessor {
            self.info.release.clone_from(&predecessor.release);
            self.info.on_trial = predecessor.on_trial;
        } else if !matches!(&*self.trial, "" | "0") && supervisor.is_some() {
            // Without a supervisor, nobody could admit it.
            self.info.release = candidate::release(&self.trial);
            self.info.on_trial =
                candidate::pass(&state).read().is_none_or(|it| it != self.info.release.as_bytes());
        }
        let info = v1::NodeInfo {
            deploys: true,
            serves_offers,
            takes_joined_entrances: self.tls.is_some(),
            boot_id: boot.to_string(),
            pid: first_process::pid(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_at: predecessor.map_or_else(|| Some(timestamp(Utc::now())), |it| it.started_at),
            ..self.info
        };
        let (snapshots, snapshot) = Snapshots::new();
        let handle = NodeHandle { owner_requests, snapshot, address };
        let (home, events) =
            Home::new(name.clone(), Handle::current(), error_buffer.clone(), call_limits, self.info.observes);
        let mut host = WardTable::new(home, events, wards);
        if keeps_word {
            let (kept, limits) = Kept::read(&state, &own_rules);
            host.home.limits.obey(limits);
            host.kept = kept;
            // A successor gets the holds from its predecessor.
            if predecessor.is_none() {
                host.hold_stopped_wards();
            }
        }
        host.home.guard.set_node(state.owner());
        host.state = state;
        host.stores_links = self.is_part_of_up;
        host.slots().into_iter().for_each(|slot| host.follow_service(slot));
        if let Some(dir) = self.output_dir.map(|dir| dir.join(&*name)) {
            output_files::check(&dir).map_err(NodeError::Misconfigured)?;
            host.keep_output_in(dir);
        }
        let setup = Box::new(Setup {
            host,
            shadowed,
            routes,
            config: self.config,
            leadership: Leadership::new(name, boot.as_u128(), self.groups),
            supervisor,
            draining,
            health,
            snapshots,
            owner_requests: inbox,
            runtime: RuntimeWatch::start(),
            reexec: Arc::new(plan),
            restartable: self.restartable,
            before_restart: self.before_restart,
            is_part_of_up: self.is_part_of_up,
            upgrade_orders: None,
            inheritance: self.inheritance.map(|it| *it),
            systemd: self.notifies_systemd.then(Systemd::of_this_process).flatten(),
            ending: Ending::default(),
            server: JoinSet::new(),
            shutdown: CancellationToken::new(),
            origin: Instant::now(),
            attempts,
            symbolizer: Symbolizer::default(),
            tracebacks: Tracebacks::default(),
            error_buffer,
            info,
            #[cfg(any(test, feature = "testing"))]
            hooks: self.hooks,
        });
        Ok(Node { setup, listener, router, limits: self.limits, tls: self.tls, handle })
    }

    /// Whether it is the same node at its next start. One with only a name, beside its supervisor, is mostly part of a test.
    fn keeps_word_of_supervisor(&self) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if self.hooks.is_simulated {
            return false;
        }
        let Some(Ok(supervisors)) = self.supervisor.as_deref().map(Supervisors::parse) else { return false };
        self.state_dir.is_some()
            || Path::new(&self.info.config_file).is_file()
            || !is_loopback(supervisors.first())
    }

    /// Moves each ward behind those that it starts after.
    fn sort_wards(&mut self) -> Result<(), rules::OrderError> {
        let wards: Vec<_> = self.wards.iter().collect();
        let order = rules::checked_order(&wards, &self.groups)?;
        if !order.is_sorted() {
            self.wards = order.into_iter().map(|position| wards[position].clone()).collect();
        }
        Ok(())
    }
}

/// The URI to advertise for a listener. The unspecified address (`0.0.0.0`, `::`) is of no use to other
/// machines, so the first host in the certificate or the name of this machine replaces it.
fn reached_at(address: SocketAddr, tls: Option<&dyn Tls>) -> String {
    let scheme = if tls.is_some() { "https" } else { "http" };
    if !address.ip().is_unspecified() {
        return format!("{scheme}://{address}");
    }
    match tls.and_then(Tls::host).unwrap_or_else(|| machine_name().to_owned()) {
        six if six.contains(':') => format!("{scheme}://[{six}]:{}", address.port()),
        host => format!("{scheme}://{host}:{}", address.port()),
    }
}
