//! The builder of a replicated channel. Settings are checked when the channel is built.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::{Request, Response, Uri};
use tokio::{runtime::Handle, sync::watch, time::Instant};
use tonic::body::Body;
use tower::{Layer, Service, ServiceExt as _};
use wardkeep_balance::{
    Codes, Stats,
    endpoint::Diversity,
    policy::{AttemptBudget, HedgingLimits, Methods, ReplicationPolicy, Throttle, service_config},
};
use wardkeep_proto::{
    Error,
    attempt::LocalNode,
    error::Code,
    supervisors::Supervisors,
    sync::Mutex,
    text::clean,
    tls::{ClientTls, Connector, Tls, boxed},
    v1,
};
use wardkeep_transport::{
    call::{KnownMethods, Settings, Shared, body},
    connection::{
        AnyChannel, BoxError, Connect, ConnectHttp, Dialer, HttpServer, Pool, StatusChannel, Tasks,
        endpoint::Pings,
    },
    members::{ChannelShared, Members},
};

use crate::{
    CallObserver, ConfigError, Member, Replicated, WellFormedLayer,
    error_reports::ErrorReports,
    record_queries::{FindRecords, answer_queries},
    roster::{
        Roster,
        directory::Follower,
        list::{self, List},
    },
};

/// Builds a [`Replicated`] channel.
#[must_use]
#[derive(Clone, Default)]
pub struct ReplicatedBuilder {
    members: Vec<(Member, Option<AnyChannel>)>,
    directory: Option<(String, String)>,
    stored_directory: v1::DirectoryView,
    is_joined_entrance: bool,
    find_records: Option<FindRecords>,
    dial: Option<Connector>,
    tls: Option<Arc<dyn Tls>>,
    member_tls: Option<Arc<dyn ClientTls>>,
    connect_http: Option<ConnectHttp>,
    local_node: Option<Arc<dyn LocalNode>>,
    starts_in_order: bool,
    keeps_members: bool,
    checks_health: bool,
    connects_each_runtime: bool,
    affinity: Option<String>,
    descriptors: Vec<Vec<u8>>,
    diversity: Diversity,
    service_config: Option<String>,
    /// From the service config.
    throttle: Option<Throttle>,
    /// From the service config.
    health_name: Option<String>,
    methods: Methods,
    settings: Settings,
}

impl ReplicatedBuilder {
    /// Sets the members. If you also follow a [directory](Self::directory), they are used until its first
    /// view arrives.
    ///
    /// A member with the address `dns:///host:port` stands for all addresses of the host. They are looked up again every 5 s,
    /// and stay as they are if that fails. They have TLS if you set [`tls`](Self::tls) or [`member_tls`](Self::member_tls).
    pub fn members(mut self, members: impl IntoIterator<Item = Member>) -> Self {
        self.members = members.into_iter().map(|member| (member, None)).collect();
        self
    }

    /// Keeps the [members](Self::members) beside those of the directory. They get the calls to services that no node of the
    /// directory offers, and all calls until it has answered.
    pub fn keep_members(mut self) -> Self {
        self.keeps_members = true;
        self
    }

    /// Asks each of the [members](Self::members) once a second for its health, and for that of the services that it gets
    /// calls to (`grpc.health.v1`). It is ready once a check says so, and until one fails. One that stops answering is
    /// suspected. A server without that service is ready while it answers. The `healthCheckConfig` of the
    /// [service config](Self::service_config) may give the name that stands for the whole server.
    ///
    /// If a member answers neither checks nor new connections for about 10 s, its streams end with `UNAVAILABLE`.
    pub fn check_health(mut self) -> Self {
        self.checks_health = true;
        self
    }

    /// Gives each runtime that makes calls its own connections. The runtimes must live as long as the channel.
    #[doc(hidden)]
    pub fn connections_for_each_runtime(mut self) -> Self {
        self.connects_each_runtime = true;
        self
    }

    /// Passes on the status of a trusted server that is not a node as that server wrote it, and only adds an ID.
    #[doc(hidden)]
    pub fn keep_statuses(mut self) -> Self {
        self.settings.keeps_statuses = true;
        self
    }

    /// Lets the first call go to the first member, as tests may want. Otherwise the turns begin at a random one.
    pub fn start_in_order(mut self) -> Self {
        self.starts_in_order = true;
        self
    }

    /// For a proxy: a caller that repeats a call itself gets one attempt, and hears how many servers have lost it.
    #[doc(hidden)]
    pub fn share_allowance(mut self) -> Self {
        self.settings.shares_allowance = true;
        self
    }

    /// Whether each call runs only once, and its record says what would have been sent. A quorum cannot work then.
    #[doc(hidden)]
    pub fn only_observe(mut self, observes: bool) -> Self {
        self.settings.observes = observes;
        self
    }

    /// The [members](Self::members) speak plain HTTP. `connect` gets each of them, and a function that opens connections to it.
    #[doc(hidden)]
    pub fn http_members(
        mut self,
        connect: impl Fn(&Member, Connect) -> Arc<dyn HttpServer> + Send + Sync + 'static,
    ) -> Self {
        self.connect_http = Some(Arc::new(connect));
        self
    }

    /// Adds the node in this process, which needs no connection. Do not add other members with [`Self::member_over`].
    #[doc(hidden)]
    pub fn local_node(mut self, member: Member, node: Arc<dyn LocalNode>) -> Self {
        self.local_node = Some(node.clone());
        let serve = move |call| node.serve(call, None).map(Ok::<_, Infallible>);
        self.member_over(member, tower::service_fn(serve))
    }

    /// Sends calls with the same value of this header to the same member, and their hedges to the same second one. That
    /// holds while the member is well and not overloaded, and for all clients that have the same names for their members.
    pub fn affinity(mut self, header: &str) -> Self {
        self.affinity = Some(header.to_owned());
        self
    }

    /// Adds a member that is reached through a channel of your own: any tower service that takes gRPC
    /// requests, such as a `tonic::transport::Channel` with your layers around it. The member's address only
    /// appears in messages. If you also follow a [directory](Self::directory), its first view replaces this
    /// member.
    pub fn member_over<S, B>(mut self, member: Member, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: http_body::Body<Error: Into<BoxError>> + Send + 'static,
    {
        let service = service.map_response(|reply: Response<B>| reply.map(body)).map_err(Into::into);
        self.members.push((member, Some(AnyChannel::new(service))));
        self
    }

    /// Follows the directory of the supervisor at `uri`: its views replace the members. `service` is the full
    /// name of a gRPC service that the members must offer. An empty name means all members. For several
    /// supervisors that share a store, separate their addresses with commas. The supervisor also gets the errors
    /// that the channel makes itself, so that `wardkeep error show` finds them.
    ///
    /// If the directory cannot be reached, or does not hear a node, the channel asks the nodes themselves. Calls made
    /// before the first view wait for it, for at most the [connect timeout](Self::connect_timeout).
    pub fn directory(mut self, uri: &str, service: &str) -> Self {
        self.directory = Some((uri.to_owned(), service.to_owned()));
        self
    }

    /// Begins with what an earlier process has [stored](Replicated::directory_to_store).
    #[doc(hidden)]
    pub fn stored_directory(mut self, stored: v1::DirectoryView) -> Self {
        self.stored_directory = stored;
        self
    }

    /// For the entrance of a machine that has joined: leaves out the nodes that would not know its callers for strangers.
    #[doc(hidden)]
    pub fn joined_entrance(mut self) -> Self {
        self.is_joined_entrance = true;
        self
    }

    /// Opens connections to the members and the directory through this service instead of TCP.
    pub fn connector<C>(mut self, connector: C) -> Self
    where
        C: Service<Uri, Error: Into<BoxError>, Future: Send> + Clone + Send + Sync + 'static,
        C::Response: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    {
        self.dial = Some(boxed(connector));
        self
    }

    /// Uses mutual TLS for addresses with `https://`, and refuses `http://` on other machines. Pass
    /// `wardkeep_tls::Credentials`. If you build the channel inside a tokio runtime, it also renews the certificate.
    ///
    /// Each member has to prove that it is the node with its name. If the name of a member is its address, its certificate
    /// needs the host of that address instead.
    pub fn tls(mut self, credentials: impl Tls) -> Self {
        self.tls = Some(Arc::new(credentials));
        self
    }

    /// Uses this instead of [`tls`](Self::tls) for [members](Self::members) with `https://` or `dns:///`, whose certificates
    /// are from an authority of their own. Pass a `wardkeep_tls::MemberTls`.
    pub fn member_tls(mut self, tls: impl ClientTls) -> Self {
        self.member_tls = Some(Arc::new(tls));
        self
    }

    /// Sets the policy of idempotent methods. The default is [`ReplicationPolicy::All`]`(2)`, and hedging for the calls
    /// that a handler makes.
    pub fn policy(mut self, policy: ReplicationPolicy) -> Self {
        self.methods.default = Some(policy);
        self
    }

    /// Reads an encoded `FileDescriptorSet`. It says which methods may be repeated (their `idempotency_level`
    /// is `NO_SIDE_EFFECTS` or `IDEMPOTENT`) and which ones stream. You can call this several times.
    pub fn descriptors(mut self, encoded_file_descriptor_set: &[u8]) -> Self {
        self.descriptors.push(encoded_file_descriptor_set.to_vec());
        self
    }

    /// Declares that the method at this path (`/pkg.Service/Method`) changes nothing, so that it is hedged and raced. If you
    /// give [descriptors](Self::descriptors), they must contain the method. Its requests must not be a stream.
    pub fn safe(self, path: &str) -> Self {
        self.idempotent(path).safe_patterns([path.to_owned()])
    }

    /// Like [`safe`](Self::safe), for all methods that match one of these patterns.
    #[doc(hidden)]
    pub fn safe_patterns(mut self, patterns: impl IntoIterator<Item = String>) -> Self {
        self.methods.safe.extend(patterns);
        self
    }

    /// Like [`safe`](Self::safe), for a method that changes something, but may be carried out more than once. It is retried when
    /// the earlier attempt has certainly ended. Attempts overlap only if you also choose a [`policy`](Self::policy): a late one
    /// can then undo a newer write.
    pub fn idempotent(mut self, path: &str) -> Self {
        self.methods.idempotent.insert(path.to_owned());
        self
    }

    /// Like [`idempotent`](Self::idempotent), for all methods that match one of these patterns.
    #[doc(hidden)]
    pub fn idempotent_patterns(mut self, patterns: impl IntoIterator<Item = String>) -> Self {
        self.methods.patterns.extend(patterns);
        self
    }

    /// Gives the method at this path a policy of its own. The policy only applies if the method may be
    /// repeated: your descriptors say so, or you do with [`idempotent`](Self::idempotent).
    pub fn policy_for(mut self, path: &str, policy: ReplicationPolicy) -> Self {
        self.methods.policies.insert(path.to_owned(), policy);
        self
    }

    /// Sets policies, timeouts and throttling from a JSON service config with the vocabulary of gRFC A6:
    /// `methodConfig` with `name`, `hedgingPolicy`, `retryPolicy` and `timeout`, and `retryThrottling`. Other fields are
    /// ignored with one warning.
    ///
    /// If you name a method in full and give it a `hedgingPolicy`, you declare it idempotent. One for a service,
    /// or for everything, applies to those methods that may be repeated. A `retryPolicy` applies to all methods that it
    /// names, idempotent or not. [`policy_for`](Self::policy_for) takes precedence.
    pub fn service_config(mut self, json: &str) -> Self {
        self.service_config = Some(json.to_owned());
        self
    }

    /// Limits the extra load of replication.
    pub fn hedging_limits(mut self, hedging_limits: HedgingLimits) -> Self {
        self.settings.hedging_limits = hedging_limits;
        self
    }

    /// Says how the members that get copies of one call should differ.
    pub fn diversity(mut self, diversity: Diversity) -> Self {
        self.diversity = diversity;
        self
    }

    /// Sets an observer that sees every call, for example to record metrics.
    pub fn observer(mut self, observer: impl CallObserver) -> Self {
        self.settings.observer = Some(Arc::new(observer));
        self
    }

    /// Declares all methods that are not in the descriptors [idempotent](Self::idempotent). None of them may be client-streaming.
    pub fn assume_idempotent(mut self) -> Self {
        self.methods.assume_idempotent = true;
        self
    }

    /// Sets the codes that end a race at once, because every replica would say the same.
    ///
    /// The default is `INVALID_ARGUMENT`, `UNAUTHENTICATED` and `PERMISSION_DENIED`, which depend only on the
    /// request and its caller. `NOT_FOUND`, `ALREADY_EXISTS`, `FAILED_PRECONDITION` and `OUT_OF_RANGE` depend
    /// on a replica's state, and replicas may lag. They reach the caller if every member that was asked says
    /// the same. `UNIMPLEMENTED` may be the answer of an older version.
    pub fn fatal_codes(mut self, codes: impl IntoIterator<Item = Code>) -> Self {
        self.settings.fatal = Codes::of(&codes.into_iter().collect::<Vec<_>>());
        self
    }

    /// Sets the deadline of calls that have none, neither their own nor that of a request being served. By
    /// default such calls have no deadline, as usual in gRPC.
    ///
    /// The deadline covers the whole call, including a streaming reply. Calls that should last longer must
    /// set their own `grpc-timeout`.
    pub fn default_deadline(mut self, deadline: Duration) -> Self {
        self.settings.default_deadline = Some(deadline);
        self
    }

    /// Limits how long one attempt may take. After that, the next member is asked. This applies only to calls
    /// that may be repeated. By default there is no limit.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.settings.attempt_timeout = Some(timeout);
        self
    }

    /// Limits how long it may take to open a connection. The default is 2 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.settings.connect_timeout = timeout;
        self
    }

    /// Limits the size of a request that may be replicated, in bytes. The default is 16 MiB. Larger requests
    /// fail with `RESOURCE_EXHAUSTED`. Requests that are sent once have no limit here.
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.settings.max_request_bytes = bytes;
        self
    }

    /// Limits how much of a reply is buffered before it wins, in bytes. The default is 16 MiB. Each attempt
    /// may use this much memory.
    pub fn max_reply_bytes(mut self, bytes: usize) -> Self {
        self.settings.max_reply_bytes = bytes;
        self
    }

    /// Turns these settings into a tower layer over channels of your own. Members and a directory that you
    /// have set are ignored.
    ///
    /// # Errors
    /// Fails if the descriptors or the service config cannot be read, or if a policy is invalid.
    pub fn into_layer(mut self) -> Result<ReplicatedLayer, Error> {
        (self.members, self.directory) = (Vec::new(), None);
        self.check()?;
        Ok(ReplicatedLayer(self))
    }

    /// For a proxy: lets the supervisor of the directory ask for the records of its requests.
    #[doc(hidden)]
    pub fn records(mut self, find: FindRecords) -> Self {
        self.find_records = Some(find);
        self
    }

    /// Checks the settings and builds the channel. Connections are opened when calls need them. If you have
    /// set a directory, the channel starts to follow it now.
    ///
    /// # Errors
    /// Fails if
    /// * an address is invalid,
    /// * the descriptors or the service config cannot be read,
    /// * a policy is invalid, or is for a method that does not exist,
    /// * a member is listed twice,
    /// * there are neither members nor a directory,
    /// * there is a directory, a name to look up or a health check, and this is not called inside a tokio runtime.
    pub fn build(mut self) -> Result<Replicated, Error> {
        self.check()?;
        if (self.checks_health || !self.list().names().is_empty()) && Handle::try_current().is_err() {
            return Err(ConfigError::NoRuntime.into());
        }
        let Some((uri, service)) = self.directory.clone() else {
            return if self.members.is_empty() {
                Err(ConfigError::NoMembers.into())
            } else {
                Ok(self.assemble())
            };
        };
        let supervisors = Supervisors::parse(&uri)?;
        let stored = std::mem::take(&mut self.stored_directory);
        let is_joined_entrance = self.is_joined_entrance;
        let find_records = self.find_records.take();
        let reports = Arc::new(ErrorReports::default());
        let replicated =
            Replicated { errors: Some((reports.clone(), reports.clone().recorder())), ..self.assemble() };
        let Shared { members, tasks, .. } = &*replicated.shared;

        let address = supervisors.first().clone();
        let dialer = members.channel_shared.dialer.for_supervisors(supervisors);
        let new_pool = move || Arc::new(Pool::new(address.clone(), dialer.clone()));

        let pool = new_pool();
        let for_errors = to_supervisor(&uri, move || pool.clone());
        tasks.run(reports.clone().send_proxy_reports(for_errors.clone()));
        if let Some(find) = find_records {
            tasks.run(answer_queries(for_errors.clone(), find, replicated.members()));
        }
        tasks.run(reports.send(for_errors, uri.clone()));

        // Each watch has a connection of its own, because another supervisor may be the best by now.
        let channel = to_supervisor(&uri, new_pool);
        let roster = replicated.roster.clone();
        let follower = Follower { channel, uri, service, roster, stored, is_joined_entrance };
        if !tasks.run(follower.follow()) {
            return Err(ConfigError::NoRuntime.into());
        }
        Ok(replicated)
    }

    /// Checks the settings, and reads the descriptors and the service config.
    fn check(&mut self) -> Result<(), ConfigError> {
        let methods = &mut self.methods;
        for descriptors in std::mem::take(&mut self.descriptors) {
            methods.read(&descriptors).map_err(ConfigError::Descriptors)?;
        }
        if let Some(json) = self.service_config.take() {
            let config = service_config::parse(&json).map_err(ConfigError::ServiceConfig)?;
            methods.config.extend(config.methods);
            self.throttle = config.throttle;
            self.health_name = config.health_name;
            let ignored = Vec::from_iter(config.ignored.into_iter().chain(methods.unknown_in_config()));
            if !ignored.is_empty() {
                tracing::warn!("service config: ignored {:.1000}", clean(&ignored.join(", ")));
            }
        }
        methods.check().map_err(ConfigError::Policy)?;
        if let Some((_, service)) = &self.directory
            && service.contains(|c: char| c == '/' || c.is_whitespace())
        {
            return Err(ConfigError::Service(service.clone()));
        }
        for path in methods.in_vain() {
            tracing::warn!(
                method = path,
                "this method is client-streaming: each call is sent once, whatever its policy"
            );
        }
        if let Some(header) = self.affinity.take() {
            self.settings.affinity = Some(header.parse().map_err(|_| ConfigError::Affinity(header))?);
        }
        let List { given, labels, .. } = self.list();
        list::check(&given, &labels)
    }

    /// What is known about the members at the start.
    fn list(&self) -> List {
        let mut list = List::default();
        list.given = self.members.iter().map(|(member, _)| member.clone()).collect();
        list.labels = self
            .members
            .iter()
            .filter(|(_, custom)| custom.is_some())
            .map(|(it, _)| it.uri.clone())
            .collect();
        list.health_name.clone_from(&self.health_name);
        list.waits_for_names = !list.names().is_empty() && Handle::try_current().is_ok();
        (list.keeps_given, list.has_tls) =
            (self.keeps_members, self.tls.is_some() || self.member_tls.is_some());
        list.directory =
            self.directory.as_ref().map(|(uri, _)| format!("the directory {uri} has not answered yet"));
        list
    }

    /// Builds the channel without checks, and does not follow its directory. Attempts to a member with an invalid
    /// address fail.
    fn assemble(self) -> Replicated {
        let list = self.list();
        let settings = self.settings;
        let limits = settings.hedging_limits;
        let stats = Arc::new(Stats::default());
        let mut dialer = Dialer::new(self.dial, settings.connect_timeout, limits.cancels, stats.clone());
        let tasks = Tasks::default();
        if let Some(renewing) = self.tls.as_ref().map(|tls| tls.keep_renewed(None)) {
            tasks.run(async { match renewing.await {} });
        }
        (dialer.tls, dialer.member_tls) = (self.tls, self.member_tls);
        dialer.connects_each_runtime = self.connects_each_runtime;
        let channel_shared = ChannelShared {
            worker_freed: Arc::default(),
            dialer,
            connect_http: self.connect_http,
            local_node: self.local_node,
            stats: stats.clone(),
            hedging_limits: limits,
            suspicions: watch::Sender::default(),
            tasks: tasks.clone(),
            created: Instant::now(),
        };
        let _stop = Arc::new(tasks.stop.clone().drop_guard());
        let members = Arc::new(Members::new(channel_shared, self.diversity, self.members));
        if !self.starts_in_order {
            // Otherwise all programs that make one call would ask the same member.
            members.turn.store(fastrand::u32(..).into(), std::sync::atomic::Ordering::Relaxed);
        }
        let roster = Roster::new(list, members.clone(), self.checks_health);
        let shared = Shared {
            members,
            source: roster.source.subscribe(),
            settings,
            budget: Mutex::new(AttemptBudget::new(limits, self.throttle)),
            stats,
            methods: KnownMethods { called: Default::default(), declared: self.methods, declarations: 0 }
                .into(),
            tasks,
        };
        Replicated { shared: Arc::new(shared), roster, errors: None, _stop }
    }
}

/// A channel whose calls each take a stream from `pool()`. It is quiet, because the [`Follower`] logs when the supervisor is away.
fn to_supervisor(uri: &str, pool: impl Fn() -> Arc<Pool> + Clone + Send + Sync + 'static) -> StatusChannel {
    let send = tower::service_fn(move |request| {
        let pool = pool();
        async move { pool.stream(Some(Pings::Quick)).await?.send(request)?.await }
    });
    StatusChannel::new(WellFormedLayer::of(uri).quiet().layer(send))
}

/// The settings of a [`Replicated`] channel as a tower layer. It wraps a list of members, each with a channel
/// of your own.
///
/// ```
/// use tower::Layer as _;
/// use wardkeep_client::{Member, ReplicationPolicy, Replicated, endpoint};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), wardkeep_proto::Error> {
/// let layer = Replicated::builder()
///     .descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET)
///     .policy(ReplicationPolicy::All(2))
///     .into_layer()?;
/// let own = |uri: &str| {
///     Ok::<_, wardkeep_proto::Error>((Member::new(uri, uri), endpoint(uri)?.connect_lazy()))
/// };
/// let channel = layer.layer(vec![own("http://10.0.0.1:7500")?, own("http://10.0.0.2:7500")?]);
/// # drop(channel);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ReplicatedLayer(ReplicatedBuilder);

impl std::fmt::Debug for ReplicatedLayer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReplicatedLayer")
    }
}

impl<S, B> Layer<Vec<(Member, S)>> for ReplicatedLayer
where
    S: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>,
    S: Clone + Send + Sync + 'static,
    B: http_body::Body<Error: Into<BoxError>> + Send + 'static,
{
    type Service = Replicated;

    fn layer(&self, channels: Vec<(Member, S)>) -> Replicated {
        let over = |builder: ReplicatedBuilder, (member, service)| builder.member_over(member, service);
        channels.into_iter().fold(self.0.clone(), over).assemble()
    }
}

impl Replicated {
    /// Returns a builder for a replicated channel.
    pub fn builder() -> ReplicatedBuilder {
        ReplicatedBuilder::default()
    }

    /// Creates a channel to these members with default settings.
    ///
    /// Without descriptors no method is known to be idempotent, so each call is sent once, and the members
    /// take turns. Calls to a member with an invalid address fail.
    pub fn from_static_members(members: impl IntoIterator<Item = Member>) -> Self {
        Self::builder().members(members).assemble()
    }
}
