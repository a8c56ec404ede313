//! How the owner of a node declares its wards: [`Ward`], and the settings of each kind.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use tonic::{body::Body, server::NamedService};
use tower::{BoxError, Service};
use wardkeep_process::{Program, Serve};
use wardkeep_proto::{Error, descriptors::Methods, protocol::http::hosts, v1};
use wardkeep_server::wire;
use wardkeep_steward::{Restart, WardSpec};

use crate::{
    overload::Priority,
    serving::Offer,
    ward::{
        CacheLimits, Concurrency, OnPanic, Route, ServiceDescription, ServiceFactory, WardContext,
        rules::Rules, task,
    },
};

/// One supervised unit of a node: a tonic service, a background task or an external program.
///
/// Create one with [`Ward::service`], [`Ward::task`] or [`Ward::process`]. Each kind has its own settings.
/// [`NodeBuilder::ward`](crate::NodeBuilder::ward) accepts all three.
#[derive(Clone)]
pub struct Ward {
    pub(crate) name: Arc<str>,
    /// Shared by wards that differ only by name. The name in it is not used.
    pub(crate) spec: Arc<WardSpec>,
    pub(crate) rules: Arc<Rules>,
    pub(crate) work: Work,
}

/// What an incarnation of the ward runs.
#[derive(Clone)]
pub(crate) enum Work {
    Task(Arc<dyn task::Launch>),
    Service(Arc<ServiceFactory>, Arc<ServiceDescription>),
    /// With the services that it was last seen to offer.
    Process(Arc<Program>, Arc<Offer>),
}

impl Ward {
    /// Declares a service ward: any tonic server, with or without interceptors and tower layers. The factory
    /// creates a new server for each incarnation.
    ///
    /// To add layers, use tonic's [`LayerExt::named_layer`](tonic::service::LayerExt::named_layer), which
    /// keeps the name of the service. Layers are part of the ward: their time counts as work, the call's
    /// deadline applies to them, and their panics are contained.
    ///
    /// ```
    /// use tonic::{Request, Status, service::LayerExt as _};
    /// use tower::{ServiceBuilder, limit::ConcurrencyLimitLayer};
    /// use wardkeep_node::Ward;
    /// # use tonic_health::pb::health_server::HealthServer as GreeterServer;
    /// # fn greeter() -> tonic_health::server::HealthService {
    /// #     tonic_health::server::HealthService::from_health_reporter(Default::default())
    /// # }
    ///
    /// fn check_token(request: Request<()>) -> Result<Request<()>, Status> {
    ///     match request.metadata().get("authorization") {
    ///         Some(token) if token == "Bearer secret" => Ok(request),
    ///         _ => Err(Status::unauthenticated("no valid token")),
    ///     }
    /// }
    ///
    /// let guarded = Ward::service("guarded", |_| GreeterServer::with_interceptor(greeter(), check_token));
    /// let limited = Ward::service("limited", |_| {
    ///     let layers = ServiceBuilder::new().layer(ConcurrencyLimitLayer::new(64));
    ///     layers.named_layer(GreeterServer::new(greeter()))
    /// });
    /// ```
    ///
    /// By default the ward is permanent, has no stall timeout, and has a grace of 5 s.
    pub fn service<S, B, F>(name: impl Into<Arc<str>>, factory: F) -> ServiceWard
    where
        F: Fn(WardContext) -> S + Send + Sync + 'static,
        S: Service<http::Request<Body>, Response = http::Response<B>, Error: Into<BoxError>, Future: Send>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let factory: ServiceFactory = Arc::new(move |context| Arc::new(factory(context)));
        let description = ServiceDescription { names: vec![S::NAME.to_owned()], ..Default::default() };
        ServiceWard(Self::new(name, Work::Service(Arc::new(factory), Arc::new(description))))
    }

    /// Declares a task ward: a background loop. `Ok` means that it is done, `Err` or a panic that it failed.
    /// It should return soon after [`WardContext::cancelled`] completes.
    ///
    /// By default the ward is permanent: it is restarted even after `Ok`.
    pub fn task<F, Fut>(name: impl Into<Arc<str>>, factory: F) -> TaskWard
    where
        F: Fn(WardContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), Error>> + Send + 'static,
    {
        TaskWard(Self::new(name, Work::Task(Arc::new(task::Factory(factory)))))
    }

    /// Declares a process ward: an external program. It runs in a process group of its own.
    pub fn process(name: impl Into<Arc<str>>, program: Program) -> ProcessWard {
        let pulse_timeout = program.default_pulse_timeout();
        let name = name.into();
        let offer = if program.is_http() { Offer::of_http(&name) } else { Offer::default() };
        let mut ward = Self::new(name, Work::Process(Arc::new(program), Arc::new(offer)));
        ward.spec = Arc::new(WardSpec { pulse_timeout, in_process: false, ..WardSpec::new("") });
        ProcessWard(ward)
    }

    fn new(name: impl Into<Arc<str>>, work: Work) -> Self {
        Self { name: name.into(), spec: Arc::new(WardSpec::new("")), rules: Rules::shared(), work }
    }

    /// Creates the route that leads calls to the ward; `None` if it answers none.
    ///
    /// # Errors
    /// Says in one line why the ward cannot deduplicate its calls.
    pub(crate) fn route(&self, methods: &Methods) -> Result<Option<Arc<Route>>, String> {
        let route = match (&self.work, self.program().and_then(|program| program.serve.as_ref())) {
            (Work::Service(_, service), _) => Route::new(self.name.clone(), service, methods),
            (_, Some(serve)) => {
                Route::new(self.name.clone(), &ServiceDescription::of_program(serve), methods)
            }
            _ => return Ok(None),
        };
        let route = route.map_err(|what| format!("ward {}: {what}", self.name()))?;
        route.record.rules.store(self.rules.clone());
        Ok(Some(route))
    }

    /// `None` if it answers no calls.
    pub(crate) fn access_rules(&self) -> Option<Vec<v1::AccessRule>> {
        match (&self.work, self.serve()) {
            (Work::Service(_, service), _) => Some(service.allow.clone()),
            (_, serve) => Some(ServiceDescription::of_program(serve?).allow),
        }
    }

    /// See [`ServiceWard::descriptors`].
    pub(crate) fn described(&self) -> Vec<&[u8]> {
        match &self.work {
            Work::Service(_, service) => service.descriptors.clone(),
            Work::Process(_, offer) => offer.descriptors.iter().map(|set| &**set).collect(),
            Work::Task(_) => Vec::new(),
        }
    }

    pub(crate) fn program(&self) -> Option<&Arc<Program>> {
        if let Work::Process(program, _) = &self.work { Some(program) } else { None }
    }

    /// Set if it is a program that serves.
    pub(crate) fn serve(&self) -> Option<&Serve> {
        self.program()?.served()
    }

    /// Whether it is a program with copies: one that serves, or has `copies` or `release_with`.
    pub(crate) fn has_pool(&self) -> bool {
        self.program().is_some_and(|program| program.serve.is_some())
    }

    /// Whether a schedule or an operator starts it for one piece of work. A restart would do that work twice.
    pub(crate) fn runs_on_demand(&self) -> bool {
        self.spec.manual_start && self.spec.restart != Restart::Permanent && self.serve().is_none()
    }

    /// Whether it runs only to do one piece of work, so that a deploy lets it finish.
    pub(crate) fn runs_once(&self) -> bool {
        self.spec.restart == Restart::Temporary || self.runs_on_demand()
    }

    pub(crate) fn is_http(&self) -> bool {
        self.program().is_some_and(|program| program.is_http())
    }

    pub(crate) fn answers_calls(&self) -> bool {
        matches!(self.work, Work::Service(..)) || self.serve().is_some()
    }

    /// The ward's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Checks that the settings make sense. A node does this for all its wards.
    ///
    /// # Errors
    /// Says what is wrong, in one line that begins with the ward's name.
    pub fn check(&self) -> Result<(), String> {
        self.check_settings().map_err(|what| format!("ward {}: {what}", self.name()))
    }

    fn check_settings(&self) -> Result<(), String> {
        let WardSpec { pulse_timeout, stall_timeout, start_timeout, .. } = &*self.spec;
        let limits = [
            ("pulse_timeout", pulse_timeout),
            ("stall_timeout", stall_timeout),
            ("start_timeout", start_timeout),
        ];
        if let Some((what, _)) = limits.into_iter().find(|(_, limit)| **limit == Some(Duration::ZERO)) {
            return Err(format!("{what} must be greater than zero; leave it out for no limit"));
        }
        self.rules.check(self.is_http())?;
        if self.is_http() && !hosts::is_name(&self.name) {
            return Err(
                "the name of an HTTP ward is a host name, so use only letters, digits, - and _".to_owned()
            );
        }
        match &self.work {
            Work::Process(program, _) => {
                program.check(*pulse_timeout)?;
                match program.served() {
                    Some(serve) => Ok(ServiceDescription::of_program(serve).check()?),
                    None if stall_timeout.is_some() => {
                        Err("stall_timeout is about calls, so it needs `serve`; or use pulse_timeout".into())
                    }
                    None => Ok(()),
                }
            }
            Work::Service(_, service) => service.check().map_err(str::to_owned),
            Work::Task(_) => Ok(()),
        }
    }

    /// Full names of the gRPC services that it answers.
    pub(crate) fn services(&self) -> &[String] {
        match &self.work {
            Work::Service(_, service) => &service.names,
            Work::Process(_, offer) => &offer.services,
            Work::Task(_) => &[],
        }
    }

    /// The specification for stewards, with the ward's own name in it.
    pub(crate) fn named_spec(&self) -> WardSpec {
        let spec = WardSpec { name: self.name.clone(), ..(*self.spec).clone() };
        // These two apply to each copy, and not to the ward.
        if self.has_pool() { WardSpec { pulse_timeout: None, start_timeout: None, ..spec } } else { spec }
    }

    /// The same for a supervisor.
    pub(crate) fn spec_message(&self) -> v1::WardSpec {
        let Rules { after, quarantine_retry, max_failure_rate, replace_failing, safe, idempotent, .. } =
            &*self.rules;
        let is_http = self.is_http();
        v1::WardSpec {
            after: after.clone(),
            waits_without_limit: self.rules.waits_without_limit,
            ready_when_done: self.is_ready_when_done(),
            stays_quarantined: !quarantine_retry,
            max_failure_rate: self.answers_calls().then_some(*max_failure_rate),
            kept_when_failing: !replace_failing,
            safe: if is_http { Vec::new() } else { safe.clone() },
            safe_paths: if is_http { safe.clone() } else { Vec::new() },
            idempotent: idempotent.clone(),
            once: self.rules.once.clone(),
            hosts: self.rules.hosts.clone(),
            sticky: self.rules.sticky,
            release_with: self.rules.release_with.clone().unwrap_or_default(),
            ..wire::ward_spec_message(&self.named_spec(), self.kind(), self.services())
        }
    }

    /// Whether a steward has to know more of it than its specification.
    pub(crate) fn has_rules(&self) -> bool {
        !self.rules.after.is_empty() || !self.rules.quarantine_retry || self.is_ready_when_done()
    }

    /// Whether it is meant to finish, and counts as running from its first moment.
    pub(crate) fn is_ready_when_done(&self) -> bool {
        self.spec.restart != Restart::Permanent
            && match &self.work {
                Work::Task(_) => true,
                Work::Service(..) => false,
                Work::Process(it, _) => !it.notify && it.probe.is_none() && it.served().is_none(),
            }
    }

    pub(crate) fn kind(&self) -> v1::WardKind {
        match &self.work {
            Work::Task(_) => v1::WardKind::Task,
            Work::Service(..) => v1::WardKind::Service,
            Work::Process(..) => v1::WardKind::Process,
        }
    }
}

impl fmt::Debug for Ward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ward")
            .field("name", &self.name)
            .field("kind", &self.kind())
            .field("spec", &self.spec)
            .field("services", &self.services())
            .finish()
    }
}

/// A service ward and its settings. Create it with [`Ward::service`].
#[derive(Clone, Debug)]
#[must_use = "a ward does nothing until a node hosts it"]
pub struct ServiceWard(Ward);

/// A task ward and its settings. Create it with [`Ward::task`].
#[derive(Clone, Debug)]
#[must_use = "a ward does nothing until a node hosts it"]
pub struct TaskWard(Ward);

/// A process ward and its settings. Create it with [`Ward::process`].
#[derive(Clone, Debug)]
#[must_use = "a ward does nothing until a node hosts it"]
pub struct ProcessWard(Ward);

/// Settings that all kinds have.
macro_rules! common_settings {
    ($($kind:ident),+) => {$(
        impl $kind {
            fn set_spec(mut self, set: impl FnOnce(&mut WardSpec)) -> Self {
                set(Arc::make_mut(&mut self.0.spec));
                self
            }

            fn set_rules(mut self, set: impl FnOnce(&mut Rules)) -> Self {
                set(Arc::make_mut(&mut self.0.rules));
                self
            }

            /// Lets each start of the ward wait until these wards are ready, or have finished with success. The wards
            /// share no fate: if one of them fails, this one runs on. A node stops its wards in reverse order.
            ///
            /// A task, or a program that does not say when it is ready, is ready at once if it is permanent.
            /// Otherwise it has to finish. Write `NODE/WARD` for a ward of another node. The wait for that ends after
            /// 30 s.
            ///
            /// ```
            /// # fn example(api: wardkeep_node::ServiceWard) {
            /// let api = api.after(["db", "migrate"]);
            /// # }
            /// ```
            pub fn after(self, wards: impl IntoIterator<Item: Into<String>>) -> Self {
                self.set_rules(|rules| rules.after.extend(wards.into_iter().map(Into::into)))
            }

            /// Lets it wait for a ward of another node as for one of its own, while that node is connected.
            #[doc(hidden)]
            pub fn waits_without_limit(self) -> Self {
                self.set_rules(|rules| rules.waits_without_limit = true)
            }

            /// Sets whether the ward is tried again when it is quarantined: after 10 s, then at doubling pauses of up
            /// to 5 minutes. With `false`, the ward and its group stay down until an operator starts them, as in OTP.
            /// Default: `true`.
            pub fn quarantine_retry(self, retry: bool) -> Self {
                self.set_rules(|rules| rules.quarantine_retry = retry)
            }

            /// Puts the ward into a group. The group has the default strategy and limits, unless you declare
            /// it with [`NodeBuilder::group`](crate::NodeBuilder::group).
            pub fn group(self, name: impl Into<Arc<str>>) -> Self {
                self.set_spec(|spec| spec.group = Some(name.into()))
            }

            /// Sets when the ward is restarted. Default: [`Restart::Permanent`].
            pub fn restart(self, restart: Restart) -> Self {
                self.set_spec(|spec| spec.restart = restart)
            }

            /// Restarts the ward if it is not ready this long after its start. Default: no limit.
            pub fn start_timeout(self, timeout: Duration) -> Self {
                self.set_spec(|spec| spec.start_timeout = Some(timeout))
            }

            /// Sets how long the ward may take to stop before it is aborted or killed. Default: 5 s.
            pub fn grace(self, grace: Duration) -> Self {
                self.set_spec(|spec| spec.grace = grace)
            }

            /// Makes the end of this ward count for the automatic shutdown of its group. Only for transient
            /// and temporary wards.
            pub fn significant(self) -> Self {
                self.set_spec(|spec| spec.significant = true)
            }

            /// Leaves the start to an operator. By default the ward starts with its node.
            pub fn manual_start(self) -> Self {
                self.set_spec(|spec| spec.manual_start = true)
            }
        }

        impl From<$kind> for Ward {
            fn from(ward: $kind) -> Self {
                ward.0
            }
        }
    )+};
}

common_settings!(ServiceWard, TaskWard, ProcessWard);

/// Settings of the kinds that answer calls.
macro_rules! result_settings {
    ($($kind:ident),+) => {$(
        impl $kind {
            /// Sets the share of its calls, from 0 to 1, that the ward may fail. Above that it is a problem in
            /// `wardkeep status`, and may be [replaced](Self::replace_failing). With 1 it never is. Default: 0.1.
            pub fn max_failure_rate(self, share: f64) -> Self {
                self.set_rules(|rules| rules.max_failure_rate = share)
            }

            /// Sets whether the ward is restarted when it fails calls that the wards of the same name on other nodes
            /// answer. The same goes for a copy of a program among the other copies. Default: `true`.
            pub fn replace_failing(self, replace: bool) -> Self {
                self.set_rules(|rules| rules.replace_failing = replace)
            }

            /// Declares that the methods that match these patterns have no side effects: `*/Get*`, `shop.Cart/List`.
            /// Proxies and clients with a directory hedge and repeat them, and a deploy shadows them.
            pub fn safe(self, patterns: impl IntoIterator<Item: Into<String>>) -> Self {
                self.set_rules(|rules| rules.safe.extend(patterns.into_iter().map(Into::into)))
            }

            /// Like [`safe`](Self::safe), for methods that change something, but may be carried out more than once. They
            /// are retried when the earlier attempt has certainly ended, and are neither hedged nor shadowed.
            pub fn idempotent(self, patterns: impl IntoIterator<Item: Into<String>>) -> Self {
                self.set_rules(|rules| rules.idempotent.extend(patterns.into_iter().map(Into::into)))
            }
        }
    )+};
}

result_settings!(ServiceWard, ProcessWard);

impl ServiceWard {
    /// Restarts the ward if a unit of work is older than this. Default: no limit.
    ///
    /// A call is one unit of work. Time that it waits for its caller does not count, and each message of a
    /// streamed response resets its age. So a stream must send a message at least this often.
    ///
    /// With a stall timeout, each call runs in a task of its own, which costs a few microseconds. Its caller
    /// then gets an answer when the ward is replaced, even if the handler blocks its thread.
    pub fn stall_timeout(self, timeout: Duration) -> Self {
        self.set_spec(|spec| spec.stall_timeout = Some(timeout))
    }

    /// Sets what happens when a handler panics. Default: [`OnPanic::Contain`].
    pub fn on_panic(self, what: OnPanic) -> Self {
        self.set(|service| service.on_panic = what)
    }

    /// Limits how many calls the ward works on at the same time.
    ///
    /// By default the ward finds its limit itself. It has none until it is overloaded. Then it works on as many
    /// calls at a time as bring throughput, and lets the others wait. If callers keep sending too many, it refuses
    /// what would have to wait long. Set a number if you know one that must not be exceeded, for example because
    /// each call needs much memory.
    ///
    /// Further calls wait in a queue, which is as long as this limit unless you set [`queue`](Self::queue).
    /// When the queue is full, calls fail with `RESOURCE_EXHAUSTED` and a hint when to try again.
    ///
    /// A streamed response counts until its end, and blocking work ([`WardContext::blocking`]) until it
    /// returns. A waiting call is not work yet: it cannot stall the ward, and its handler never runs if the
    /// caller leaves or the deadline passes.
    pub fn concurrency(self, calls: usize) -> Self {
        self.set(|service| service.concurrency = Concurrency::Limited(calls))
    }

    /// Lets the ward work on any number of calls at the same time, even if it is overloaded.
    pub fn unlimited(self) -> Self {
        self.set(|service| service.concurrency = Concurrency::Unlimited)
    }

    /// Limits how many calls may wait. They are admitted in order of arrival. With 0, no call waits. Requires
    /// a [`concurrency`](Self::concurrency) limit.
    pub fn queue(self, calls: usize) -> Self {
        self.set(|service| service.queue = Some(calls))
    }

    /// Sets who may call the ward on a node with [TLS](crate::NodeBuilder::tls), by role and name. A name can end in `*`.
    /// Default: `operator/*`. Rules for this ward in the supervisor's file replace all that you set here.
    ///
    /// On a node without TLS, only root and the node's own user may call a ward that has rules.
    ///
    /// ```
    /// # fn example(orders: wardkeep_node::ServiceWard) {
    /// let orders = orders.allow(["client/web-*", "operator/*"]).allow_method("Refund", ["client/billing"]);
    /// # }
    /// ```
    pub fn allow(self, callers: impl IntoIterator<Item: Into<String>>) -> Self {
        self.allow_method("", callers)
    }

    /// Sets who may call one method, such as `"Refund"`. It replaces [`allow`](Self::allow) for that method.
    pub fn allow_method(self, method: &str, callers: impl IntoIterator<Item: Into<String>>) -> Self {
        let rule = v1::AccessRule {
            method: method.to_owned(),
            callers: callers.into_iter().map(Into::into).collect(),
        };
        self.set(|service| service.allow.push(rule))
    }

    /// Sets the priority of calls to a method, such as `"BuildReport"`. An overloaded ward refuses the least
    /// important calls first. Trusted callers can ask for another priority. Default: [`Priority::Normal`].
    pub fn priority(self, method: impl Into<String>, priority: Priority) -> Self {
        self.set(|service| _ = service.priorities.insert(method.into(), priority))
    }

    /// Runs a call only once, even if clients send it several times.
    ///
    /// Calls with the same ID (see [`CALL_ID`](wardkeep_proto::headers::CALL_ID)), method and request share
    /// one run, and all of them get its reply. A call that arrives within `window` after a success gets the
    /// stored reply, even if the ward has been restarted since. The same ID with another request is refused
    /// (`INVALID_ARGUMENT`). A call that failed may be tried again.
    ///
    /// The ward remembers at most `max_entries` calls and `max_bytes` of replies:
    ///
    /// * To make room for a reply, it drops the oldest reply. If that call arrives again, it is refused
    ///   (`ALREADY_EXISTS`).
    /// * To make room for a call, it forgets the oldest call that has ended. If none has, it refuses the new
    ///   one (`RESOURCE_EXHAUSTED`).
    /// * It refuses requests that are longer than `max_bytes` (`RESOURCE_EXHAUSTED`).
    ///
    /// Streaming methods, methods marked `NO_SIDE_EFFECTS` and calls without an ID always run. The service
    /// must be in [the node's descriptors](crate::NodeBuilder::descriptors) or in [its
    /// own](Self::descriptors).
    pub fn dedupe(self, window: Duration, max_entries: usize, max_bytes: usize) -> Self {
        let limits = CacheLimits { window, entries: max_entries, bytes: max_bytes };
        self.set(|service| service.dedupe = Some(limits))
    }

    /// Adds an encoded `FileDescriptorSet` that describes this ward. Server reflection offers it while the
    /// node hosts the ward. Use it for wards that you add to a running node;
    /// [`NodeBuilder::descriptors`](crate::NodeBuilder::descriptors) are offered all the time.
    pub fn descriptors(self, encoded: &'static [u8]) -> Self {
        self.set(|service| service.descriptors.push(encoded))
    }

    fn set(mut self, set: impl FnOnce(&mut ServiceDescription)) -> Self {
        if let Work::Service(_, service) = &mut self.0.work {
            set(Arc::make_mut(service));
        }
        self
    }
}

impl TaskWard {
    /// Restarts the ward if a [unit of work](WardContext::work) is older than this. Default: no limit.
    pub fn stall_timeout(self, timeout: Duration) -> Self {
        self.set_spec(|spec| spec.stall_timeout = Some(timeout))
    }

    /// Restarts the ward if it does not pulse at least this often. Default: it need not pulse.
    ///
    /// The ward's code pulses with [`WardContext::pulse`]. It also counts as pulsing while it waits in
    /// [`WardContext::sleep`] or [`WardContext::wait`].
    pub fn pulse_timeout(self, timeout: Duration) -> Self {
        self.set_spec(|spec| spec.pulse_timeout = Some(timeout))
    }
}

impl ProcessWard {
    /// For an HTTP program: patterns of paths whose requests are never hedged, repeated or shadowed.
    #[doc(hidden)]
    pub fn once(self, paths: impl IntoIterator<Item: Into<String>>) -> Self {
        self.set_rules(|rules| rules.once.extend(paths.into_iter().map(Into::into)))
    }

    /// For an HTTP program: the names by which an entrance chooses it.
    #[doc(hidden)]
    pub fn hosts(self, names: impl IntoIterator<Item: Into<String>>) -> Self {
        self.set_rules(|rules| rules.hosts.extend(names.into_iter().map(Into::into)))
    }

    /// For an HTTP program: whether proxies keep each visitor with one copy, by a cookie of their own.
    #[doc(hidden)]
    pub fn sticky(self, sticky: bool) -> Self {
        self.set_rules(|rules| rules.sticky = sticky)
    }

    /// For a program with copies: it is deployed and undone together with this service.
    #[doc(hidden)]
    pub fn release_with(self, service: impl Into<String>) -> Self {
        self.set_rules(|rules| rules.release_with = Some(service.into()))
    }

    /// For a program that serves: how it is deployed.
    #[doc(hidden)]
    pub fn deploy_rules(self, deploy: super::rules::DeployRules) -> Self {
        self.set_rules(|rules| rules.deploy = deploy)
    }

    /// Sets whether a copy of a program that [serves](Program::serves) is replaced when it is frozen: it has neither
    /// answered a new connection nor used the processor for 10 s, and no debugger is attached. Default: `true`.
    pub fn replace_frozen(self, replace: bool) -> Self {
        self.set_rules(|rules| rules.replace_frozen = replace)
    }

    /// Restarts a program that [serves](Program::serves) if a call takes longer than this. The copy that is stuck is
    /// stopped at once, and the others are replaced one by one. Default: no limit.
    pub fn stall_timeout(self, timeout: Duration) -> Self {
        self.set_spec(|spec| spec.stall_timeout = Some(timeout))
    }

    /// Restarts the ward if it does not pulse at least this often. A pulse is `WATCHDOG=1` from the program
    /// (sd_notify), or a successful health probe.
    pub fn pulse_timeout(mut self, timeout: Duration) -> Self {
        Arc::make_mut(&mut self.0.spec).pulse_timeout = Some(timeout);
        if let Work::Process(program, _) = &mut self.0.work {
            Arc::make_mut(program).watchdog = Some(timeout);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_run_outside_of_their_nodes_process() {
        let program = Ward::from(Ward::process("program", Program::new("true")));
        let task = Ward::from(Ward::task("task", async |_| Ok(())));
        assert!(!program.spec.in_process && task.spec.in_process);
    }
}
