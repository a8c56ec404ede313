//! Builds a node: checks its settings, opens its listener and connects its parts.

use std::{
    collections::HashSet,
    convert::Infallible,
    fmt,
    net::{SocketAddr, TcpListener as StdListener},
    path::Path,
    sync::{Arc, atomic::AtomicBool},
};

use bytes::Bytes;
use chrono::Utc;
use futures_util::FutureExt as _;
use http::{Request, Response};
use tokio::{net::TcpListener, runtime::Handle, sync::mpsc, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::{BoxError, Layer, Service, service_fn, util::BoxCloneSyncService};
use wardkeep_process::{inheritance::Inheritance, output_files, state_dir::StateDir};
use wardkeep_proto::{
    Error,
    context::ServedBy,
    descriptors::Methods,
    identity::{Identity, Role},
    machine_name, new_id,
    supervisors::Supervisors,
    timestamp,
    tls::{Tls, is_loopback},
    v1::{self, offers_server::OffersServer, replica_server::ReplicaServer},
};
use wardkeep_server::{
    accepting_compressed,
    boxed_service::Serve as _,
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
    config::{ConfigFile, NodeConfig},
    control::{
        Leadership, RuntimeWatch, Setup, Snapshots, Symbolizer, Tracebacks, check_ward, offers::Offers,
        session,
    },
    error::NodeError,
    kept::{Kept, OwnRules},
    node::{Node, NodeHandle, OWNER_REQUEST_QUEUE},
    overload::{ConfiguredLimits, Tenants},
    reexec,
    request::{Audience, NodeLayer, RouteTable, Routing, Wards},
    restart_hook::RestartHook,
    trial::candidate,
    ward::{Ward, WardTable, rules},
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
    /// Sets the machine that the node counts as, by default the host's name. Replicated calls prefer nodes on
    /// different machines.
    pub fn machine(mut self, machine: impl Into<String>) -> Self {
        self.info.machine = machine.into();
        self
    }

    /// Sets the zone that the node counts as. Replicated calls prefer nodes in different zones.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.info.zone = zone.into();
        self
    }

    /// Adds a free-form label.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.info.labels.insert(key.into(), value.into());
        self
    }

    /// Sets the supervisor that decides about the wards of this node: `http://host:port`, or `https://` with
    /// [TLS](Self::tls). Without a
    /// supervisor, the node restarts its own wards.
    pub fn supervisor(mut self, uri: impl Into<String>) -> Self {
        self.supervisor = Some(uri.into());
        self
    }

    /// Opens connections to the supervisor with this connector instead of TCP.
    pub fn connector<C>(mut self, connector: C) -> Self
    where
        C: tower::Service<http::Uri> + Clone + Send + Sync + 'static,
        C::Response: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
        C::Future: Send,
        C::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        self.dial = Some(wardkeep_proto::tls::boxed(connector));
        self
    }

    /// Uses mutual TLS. Pass `wardkeep_tls::Credentials` that are for a node with this name.
    ///
    /// The node can then listen on addresses that other machines reach. Callers need a certificate, and a ward that
    /// [allows](crate::ServiceWard::allow) them. Root and the node's own user on this machine need neither.
    pub fn tls(mut self, credentials: impl Tls) -> Self {
        self.tls = Some(Arc::new(credentials));
        self
    }

    /// Sets the URI at which clients reach the node, if that is not the address it listens on. `{hostname}`
    /// is replaced by the name of this machine. By default, a node that listens on all addresses advertises
    /// the name of this machine. An IP address of either family may stand in brackets.
    pub fn advertise(mut self, uri: impl Into<String>) -> Self {
        self.info.uri = wardkeep_proto::endpoint::without_ipv4_brackets(&with_hostname(&uri.into()));
        self
    }

    /// Says that something else replaces this node under a new name, as Kubernetes does with pods. Once it is gone,
    /// the supervisor forgets it, unless no other node hosts one of its wards.
    pub fn ephemeral(mut self) -> Self {
        self.info.ephemeral = true;
        self
    }

    /// Lets the node repeat, refuse and replace nothing by its own judgement, and record what it would have done. It still
    /// restarts wards that have ended, and keeps the limits and timeouts that you have set. Clients have their own policies.
    pub fn observe(mut self) -> Self {
        self.info.observes = true;
        self
    }

    /// Adds a ward. Wards start in the order in which you add them, and stop in reverse order. A ward waits for an
    /// earlier one to be ready only in a `rest_for_one` group, or with [`after`](crate::TaskWard::after).
    pub fn ward(mut self, ward: impl Into<Ward>) -> Self {
        self.wards.push(ward.into());
        self
    }

    /// Adds a group, whose wards share a restart strategy.
    pub fn group(mut self, group: GroupSpec) -> Self {
        self.groups.push(group);
        self
    }

    /// Adds the wards and groups of a configuration file to those that you add here.
    ///
    /// `file` is the path that operators are shown, and `now` is the parsed content. `read` reads the file
    /// again when an operator runs `wardkeep config apply`. It may block. Its error is one line that says
    /// what is wrong with the file.
    pub fn configured(
        mut self,
        file: impl Into<String>,
        now: NodeConfig,
        read: impl Fn() -> Result<NodeConfig, String> + Send + Sync + 'static,
    ) -> Self {
        self.wards.extend(now.wards.iter().cloned());
        self.groups.extend(now.groups.iter().cloned());
        self.info.config_file = file.into();
        self.config = Some(ConfigFile { now, read: Arc::new(read) });
        self
    }

    /// Adds an encoded `FileDescriptorSet`. Server reflection serves it, and the node reads from it which
    /// methods may be repeated.
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        self.descriptors.push(encoded);
        self
    }

    /// Puts a tower layer around all service wards, as [`Server::layer`](tonic::transport::Server::layer)
    /// does. All wards share one instance of the layer. The layer that you add first is the outermost.
    ///
    /// Health checks, reflection and the services that wardkeep's own clients use are not inside the layer.
    /// They still answer when a limit is reached or a token is missing.
    ///
    /// A handler runs within the layer's future, so it has the layer's span and task-local values.
    ///
    /// ```
    /// use tower::limit::ConcurrencyLimitLayer;
    /// use wardkeep_node::Node;
    ///
    /// let node = Node::builder("greeter-1").layer(ConcurrencyLimitLayer::new(1_000));
    /// ```
    ///
    /// To put a layer around a single ward, see [`Ward::service`].
    pub fn layer<L, B>(mut self, layer: L) -> Self
    where
        L: Layer<BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>> + Send + 'static,
        L::Service: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>
            + Clone
            + Send
            + Sync
            + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.layers.push(Box::new(move |wards| {
            let layered = layer.layer(wards);
            Wards::new(service_fn(move |request| layered.serve(request).map(Ok)))
        }));
        self
    }

    /// Sets the limits that protect the node from its peers.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Sets who can call the node, which decides how much callers see of an error. By default, callers are
    /// trusted. With [TLS](Self::tls), this is about the role `client`. Other roles are always trusted, and callers without
    /// a certificate never.
    pub fn audience(mut self, audience: Audience) -> Self {
        self.audience = audience;
        self
    }

    /// Distinguishes tenants, so that none of them can use up what others need. By default, all calls are treated
    /// alike.
    ///
    /// Callers that are not [trusted](Self::audience) cannot say for whom they call: they are one tenant together.
    ///
    /// If the supervisor's file has tenants, it takes precedence.
    pub fn tenants(mut self, tenants: Tenants) -> Self {
        self.tenants = Some(tenants);
        self
    }

    /// Starts the node as a candidate: it takes no ordinary calls until `wardkeep deploy --node` admits it. It stays
    /// admitted for as long as its program and `release` are the same. An empty `release` or `"0"` starts an ordinary
    /// node. Default: the variable `WARDKEEP_TRIAL`.
    pub fn on_trial(mut self, release: impl Into<String>) -> Self {
        self.trial = release.into();
        self
    }

    /// Sets the folder in which the node keeps the outcome of deploys. Default: `nodes` in systemd's `StateDirectory`,
    /// in `$XDG_STATE_HOME/wardkeep` or in `~/.local/state/wardkeep`.
    ///
    /// It also keeps the access rules of its supervisor there, and which wards an operator has stopped. A node that has
    /// no file and whose supervisor is on loopback does that only if you set a folder.
    pub fn state_dir(mut self, dir: impl Into<std::path::PathBuf>) -> Self {
        self.state_dir = Some(dir.into());
        self
    }

    /// Keeps the output of programs on disk, in `NODE/WARD.log` in this folder, so that `wardkeep ward logs --since` finds it
    /// after a restart of the node. [`Program::keeps_output_on_disk`](crate::Program::keeps_output_on_disk) sets how much.
    pub fn output_dir(mut self, dir: impl Into<std::path::PathBuf>) -> Self {
        self.output_dir = Some(dir.into());
        self
    }

    /// Lets the supervisor restart this process in place: after a drain, the same program starts with the
    /// same arguments and PID. The supervisor does so when a group of this node's wards has used up its
    /// restarts, or when the node has leaked too many threads. See [`Escalate`](wardkeep_steward::Escalate).
    ///
    /// Use it for programs that are a node and little else, because the process loses everything it has in
    /// memory. Without it, such a group is quarantined at once. `wardkeep node restart` needs this or
    /// [`before_restart`](Self::before_restart).
    pub fn restartable(mut self) -> Self {
        self.restartable = true;
        self
    }

    /// Sets what the program does before a restart in place, such as `wardkeep node restart`. [`Node::run_until`] does not
    /// return then, so the code after it does not run. Stop your other servers here, and flush what you have buffered.
    ///
    /// `shut_down` runs when the wards have stopped, and gets as much time as they had. It may complete the future that
    /// you have given to `run_until`: from then on, only SIGTERM and SIGINT call the restart off.
    ///
    /// ```
    /// use tokio_util::{sync::CancellationToken, task::TaskTracker};
    /// use wardkeep_node::{Node, NodeBuilder};
    ///
    /// fn node(stop: CancellationToken, tasks: TaskTracker) -> NodeBuilder {
    ///     Node::builder("shop-1").before_restart(async move {
    ///         stop.cancel();
    ///         tasks.close();
    ///         tasks.wait().await;
    ///     })
    /// }
    /// ```
    pub fn before_restart(mut self, shut_down: impl Future<Output = ()> + Send + 'static) -> Self {
        self.before_restart = RestartHook::new(Box::pin(shut_down));
        self
    }

    /// Declares a command-line flag with which this program only checks whether it could run (see
    /// [`Self::check`]).
    ///
    /// Before a restart in place, the node runs the program with its own arguments and this flag. The program
    /// has to exit with status 0 if it could run. Otherwise it exits with another status and prints the
    /// reason as one line to standard error; the node is then not restarted and keeps running.
    pub fn check_flag(mut self, flag: &'static str) -> Self {
        self.check_flag = Some(flag);
        self
    }

    /// The node continues with the state that it had when its file was at this path.
    #[doc(hidden)]
    pub fn earlier_file(mut self, path: String) -> Self {
        self.earlier_file = Some(path);
        self
    }

    /// The process also has a supervisor and a proxy, so the node refuses to restart it.
    #[doc(hidden)]
    pub fn part_of_up(mut self) -> Self {
        self.is_part_of_up = true;
        self
    }

    /// That `wardkeep up` has joined the fleet of another one.
    #[doc(hidden)]
    pub fn joined(mut self) -> Self {
        self.info.joined = true;
        self
    }

    /// What the supervisor is expected to say, because it has the same file.
    #[doc(hidden)]
    pub fn limits_of_file(mut self, limits: v1::CallLimits) -> Self {
        self.limits_of_file = limits;
        self
    }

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

    /// Tells systemd when the node is ready and when it stops, and feeds its watchdog, for a unit with `Type=notify` and
    /// `WatchdogSec`. Without systemd, this changes nothing.
    pub fn notifies_systemd(mut self) -> Self {
        self.notifies_systemd = true;
        self
    }

    /// Allows the node to listen on a non-loopback address, although the traffic is not encrypted.
    pub fn insecure(mut self) -> Self {
        self.insecure = true;
        self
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
        let calls = Arc::new(AttemptRegistry::default());
        let attempts = calls.clone();
        let replica = accepting_compressed!(ReplicaServer::new(Replica(calls.clone())));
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
            calls,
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
        let mut host = WardTable::new(
            name.clone(),
            Handle::current(),
            wards,
            error_buffer.clone(),
            call_limits,
            self.info.observes,
        );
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

    /// Fails if the node has more of something than a supervisor accepts.
    fn check_counts(&self) -> Result<(), String> {
        let services = self.wards.iter().map(|ward| ward.services().len()).max().unwrap_or_default();
        for (what, count, most) in [
            ("labels", self.info.labels.len(), wire::MOST_ENTRIES),
            ("services in one ward", services, wire::MOST_ENTRIES),
            ("groups", self.groups.len(), wire::MOST_WARDS),
        ] {
            if count > most {
                return Err(format!(
                    "node {} has {count} {what}, and a supervisor accepts {most}",
                    self.info.name
                ));
            }
        }
        Ok(())
    }

    /// Applies the rules of the supervisor here. Otherwise the node would start, and the supervisor would
    /// refuse each of its sessions.
    fn check_settings(&self) -> Result<(), String> {
        let v1::NodeInfo { name, machine, zone, labels, .. } = &self.info;
        if let Some(own) = self.tls.as_ref().map(|tls| tls.identity()) {
            if own != Identity::new(own.domain(), Role::Node, name).map_err(|bad| bad.to_string())? {
                return Err(format!(
                    "this node is named {name}, but its certificate is for {own}; use the name in the certificate, or \
                     run `wardkeep join TOKEN --name {name}` with a token for a node"
                ));
            }
            if self.info.uri.starts_with("http://") {
                return Err(format!(
                    "node {name} has a certificate, so it must advertise https://, not {}",
                    self.info.uri
                ));
            }
        }
        wire::check_name("node", name)?;
        if self.supervisor.is_some() {
            self.check_counts()?;
        }
        let labels = labels.iter().flat_map(|(key, value)| [("label", key), ("label", value)]);
        for (what, text) in [("machine", machine), ("zone", zone)].into_iter().chain(labels) {
            wire::check_text(what, text).map_err(|why| format!("node {name}: {why}"))?;
        }
        self.groups.iter().try_for_each(wire::check_group)?;
        let mut names = HashSet::new();
        for ward in &self.wards {
            check_ward(ward)?;
            if !names.insert(ward.name()) {
                return Err(format!("node {name} has two wards named {}", ward.name()));
            }
        }
        Ok(())
    }
}

fn with_hostname(text: &str) -> String {
    text.replace("{hostname}", machine_name())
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

impl Node {
    /// Starts building a node. Its name must be unique among the nodes of its supervisor. `{hostname}` in the
    /// name is replaced by the name of this machine, so that identical containers get different names.
    pub fn builder(name: impl Into<String>) -> NodeBuilder {
        NodeBuilder {
            info: v1::NodeInfo {
                name: with_hostname(&name.into()),
                machine: machine_name().to_owned(),
                ..Default::default()
            },
            supervisor: None,
            dial: None,
            tls: None,
            wards: Vec::new(),
            groups: Vec::new(),
            descriptors: Vec::new(),
            layers: Vec::new(),
            limits: Limits::default(),
            insecure: false,
            restartable: false,
            before_restart: RestartHook::default(),
            is_part_of_up: false,
            limits_of_file: v1::CallLimits::default(),
            notifies_systemd: false,
            check_flag: None,
            audience: Audience::Trusted,
            tenants: None,
            config: None,
            trial: std::env::var(candidate::VARIABLE).unwrap_or_default(),
            inheritance: None,
            state_dir: None,
            earlier_file: None,
            output_dir: None,
            #[cfg(any(test, feature = "testing"))]
            hooks: Default::default(),
        }
    }
}
