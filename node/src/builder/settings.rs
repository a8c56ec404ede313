//! The settings of a node, and their defaults.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Request, Response};
use tonic::body::Body;
use tower::{BoxError, Layer, Service, service_fn, util::BoxCloneSyncService};
use wardkeep_proto::{machine_name, tls::Tls, v1};
use wardkeep_server::{boxed_service::Serve as _, http2::Limits};
use wardkeep_steward::GroupSpec;

use super::NodeBuilder;
use crate::{
    config::{ConfigFile, NodeConfig},
    node::Node,
    overload::Tenants,
    request::{Audience, Wards},
    restart_hook::RestartHook,
    trial::candidate,
    ward::Ward,
};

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
}

fn with_hostname(text: &str) -> String {
    text.replace("{hostname}", machine_name())
}
