//! Runs service wards: a tonic server behind a route.
//!
//! A stop first removes the route, so that no new calls arrive. Calls in progress may finish within the
//! grace, and are dropped after it. Work that does not return even then is abandoned.

use std::{
    collections::HashMap,
    future::{pending, ready},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use tokio::time::timeout;
use tonic::body::Body;
use wardkeep_process::Serve;
use wardkeep_proto::{
    descriptors::{Method, Methods},
    patterns,
    protocol::grpc::method_of,
    sync::Mutex,
    v1,
};
use wardkeep_server::{boxed_service::BoxedService, panics::Contained, wire};

use crate::{
    allow::AllowList,
    error::NodeError,
    overload::{CallQueue, Limit, Priority, QueueSettings, Refusal},
    results::Results,
    serving::Copies,
    ward::{
        ABORT_TIMEOUT, CacheLimits, Ended, Incarnation, Panicked, ReplyCache, StopSignal, WardContext,
        rules::Rules, stop_order,
    },
};

/// How long calls may take to finish after a panic has ended their incarnation.
const DRAIN_TIMEOUT_AFTER_PANIC: Duration = Duration::from_secs(5);

/// Creates the tonic server of an incarnation.
pub(crate) type ServiceFactory = Arc<dyn Fn(WardContext) -> BoxedService + Send + Sync>;

/// The settings of a ward that answers calls.
#[derive(Clone, Default)]
pub(crate) struct ServiceDescription {
    /// Full names of the gRPC services that it answers.
    pub(crate) names: Vec<String>,
    /// See [`ServiceWard::descriptors`](crate::ServiceWard::descriptors).
    pub(crate) descriptors: Vec<&'static [u8]>,
    pub(crate) on_panic: OnPanic,
    pub(crate) concurrency: Concurrency,
    pub(crate) queue: Option<usize>,
    pub(crate) workers: Option<usize>,
    pub(crate) max_wait: Option<Duration>,
    pub(crate) dedupe: Option<CacheLimits>,
    pub(crate) allow: Vec<v1::AccessRule>,
    /// By the name of a method, without its service.
    pub(crate) priorities: HashMap<String, Priority>,
}

impl ServiceDescription {
    /// The settings of a program that serves.
    pub(crate) fn of_program(serve: &Serve) -> Self {
        let for_all = serve.allow.clone().map(|callers| (String::new(), callers));
        let rules = for_all.into_iter().chain(serve.allow_method.clone());
        Self {
            allow: rules.map(|(method, callers)| v1::AccessRule { method, callers }).collect(),
            concurrency: serve.concurrency.map_or(Concurrency::Adaptive, Concurrency::Limited),
            queue: serve.queue,
            dedupe: serve.dedupe.map(|window| CacheLimits { window, entries: 10_000, bytes: 16 << 20 }),
            ..Self::default()
        }
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        match (self.concurrency, self.queue) {
            (Concurrency::Limited(0), _) => Err("a concurrency of 0 admits no calls"),
            (Concurrency::Adaptive | Concurrency::Unlimited, Some(_)) => {
                Err("it has a queue but no concurrency limit; set both")
            }
            _ if self.dedupe.is_some_and(|limits| limits.entries == 0 || limits.window.is_zero()) => {
                Err("dedupe needs a window greater than zero and room for at least one call")
            }
            _ => Ok(()),
        }
    }

    /// The priorities of its methods. `configured` takes precedence.
    fn priorities(&self, configured: Option<&v1::ServiceLimits>) -> HashMap<String, Priority> {
        let words = configured.into_iter().flat_map(|limits| &limits.priorities);
        let configured = words.filter_map(|(method, word)| Some((method.clone(), Priority::named(word)?)));
        self.priorities.clone().into_iter().chain(configured).collect()
    }

    /// How many calls the ward works on at a time; `None` if any number. `configured` takes precedence.
    fn queue_settings(
        &self,
        configured: Option<&v1::ServiceLimits>,
        observes: bool,
    ) -> Option<QueueSettings> {
        let (concurrency, queue) = match configured.filter(|it| it.adaptive || it.concurrency.is_some()) {
            None => (self.concurrency, self.queue),
            Some(limits) => {
                let concurrency = match limits.concurrency {
                    None => Concurrency::Adaptive,
                    Some(0) => Concurrency::Unlimited,
                    Some(calls) => Concurrency::Limited(calls as usize),
                };
                (concurrency, limits.queue.map(|calls| calls as usize))
            }
        };
        let limit = match concurrency {
            Concurrency::Limited(calls) => Limit::Fixed { calls, queue: queue.unwrap_or(calls) },
            Concurrency::Unlimited if self.workers.is_none() => return None,
            Concurrency::Adaptive | Concurrency::Unlimited => Limit::Adaptive,
        };
        Some(QueueSettings { limit, workers: self.workers, max_wait: self.max_wait, observes })
    }
}

/// How many calls a service ward works on at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Concurrency {
    /// As many as help.
    #[default]
    Adaptive,
    Limited(usize),
    Unlimited,
}

/// What happens to a service ward when a handler panics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnPanic {
    /// Only the call fails, with an error that is logged and counted. The ward goes on, so a request that
    /// always panics cannot take the service down for everyone.
    #[default]
    Contain,
    /// The call fails and the ward counts as crashed. A new incarnation takes over at once, and calls in
    /// progress may finish. Use it if the state of your service cannot be trusted after a panic.
    Restart,
}

/// Leads calls to the current incarnation of a service ward.
pub(crate) struct Route {
    pub(crate) ward: Arc<str>,
    /// Who may call it, as its program says.
    pub(crate) allow: AllowList,
    /// The names of its methods. Empty if no descriptors have them.
    methods: Vec<String>,
    /// `None` while the ward does not run.
    pub(crate) current: ArcSwapOption<Live>,
    pub(crate) record: Arc<ServiceRecord>,
}

/// What all incarnations of a service ward share.
#[derive(Default)]
pub(crate) struct ServiceRecord {
    /// If there is one, an incarnation does not repeat the calls of those before it.
    pub(crate) reply_cache: Option<Arc<ReplyCache>>,
    /// Calls that go on without their callers. See [`DETACHED`](wardkeep_proto::headers::DETACHED).
    pub(crate) detached: OnceLock<Arc<ReplyCache>>,
    /// What descriptors say about its methods. Those of a program change with its version.
    pub(crate) methods: ArcSwap<Methods>,
    /// Number of replies that came from an aborted incarnation. They were dropped.
    pub(crate) fenced: AtomicU64,
    pub(crate) results: Mutex<Results>,
    /// Those of the ward. A change applies without a restart.
    pub(crate) rules: ArcSwap<Rules>,
    /// The patterns of the rules that the log has warned of.
    idle_patterns: Mutex<Vec<String>>,
    /// Whether there is an interceptor. Each call looks, so this needs no lock.
    is_intercepted: AtomicBool,
    interceptor: Mutex<Option<Arc<dyn Intercept>>>,
}

/// Gets the admitted calls of a ward in place of its service, during a deploy.
pub(crate) trait Intercept: Send + Sync {
    fn serve(self: Arc<Self>, live: &Live, request: Request<Body>) -> BoxFuture<'static, Response<Body>>;
}

impl ServiceRecord {
    pub(crate) fn intercept(&self, by: Option<Arc<dyn Intercept>>) {
        self.is_intercepted.store(by.is_some(), Relaxed);
        *self.interceptor.lock() = by;
    }

    #[inline]
    pub(crate) fn interceptor(&self) -> Option<Arc<dyn Intercept>> {
        let locked = || self.interceptor.lock().clone();
        self.is_intercepted.load(Relaxed).then(locked)?
    }

    pub(crate) fn method(&self, path: &str) -> Option<Method> {
        self.methods.load().get(path).copied()
    }

    /// Whether the descriptors or a pattern of the ward say that a call may be carried out more than once.
    pub(crate) fn may_repeat(&self, path: &str) -> bool {
        self.rules.load().may_repeat(path, self.method(path))
    }

    /// Whether a pattern of the ward says that a method has no side effects.
    pub(crate) fn is_declared_safe(&self, path: &str) -> bool {
        patterns::any_matches(&self.rules.load().safe, path)
    }

    /// Those of these methods that a pattern would let clients repeat.
    pub(crate) fn sent_once(&self, paths: &[String]) -> Vec<String> {
        let is_upload = |path: &str| self.method(path).is_some_and(|method| method.client_streaming);
        paths.iter().filter(|path| !self.may_repeat(path) && !is_upload(path)).cloned().collect()
    }
}

impl Route {
    /// # Errors
    /// Says in one line which setting does not fit the methods of the ward.
    pub(crate) fn new(
        ward: Arc<str>,
        service: &ServiceDescription,
        methods: &Methods,
    ) -> Result<Arc<Self>, String> {
        let ServiceDescription { names, dedupe, .. } = service;
        let reply_cache = dedupe.map(|limits| ReplyCache::new(limits, names, methods)).transpose()?;
        let record = ServiceRecord {
            reply_cache,
            methods: ArcSwap::from_pointee(methods.clone()),
            ..ServiceRecord::default()
        };
        let allow = AllowList::new(&service.allow).map_err(|why| format!("allow: {why}"))?;
        let methods =
            names.iter().flat_map(|service| methods.of(service)).map(|(path, _)| method_of(path).to_owned());
        let route = Self {
            ward,
            allow,
            methods: methods.collect(),
            current: ArcSwapOption::empty(),
            record: Arc::new(record),
        };
        if let Some(name) = route.unknown_method(service.priorities.keys().chain(route.allow.methods())) {
            return Err(format!("it has no method {name:?}, only {}", route.methods.join(", ")));
        }
        Ok(Arc::new(route))
    }

    /// The paths of the methods of these services, unless a supervisor would refuse them.
    pub(crate) fn listed_methods(&self, services: &[String]) -> Vec<String> {
        let methods = self.record.methods.load();
        let paths: Vec<_> =
            services.iter().flat_map(|service| methods.of(service)).map(|(path, _)| path).collect();
        let fits = paths.len() <= wire::MOST_LISTED_METHODS
            && paths.iter().all(|it| wire::check_text("", it).is_ok());
        paths.into_iter().filter(|_| fits).map(str::to_owned).collect()
    }

    /// Logs the patterns of the ward that match none of its methods, each once.
    pub(crate) fn warn_of_idle_patterns(&self, services: &[String]) {
        let (methods, rules) = (self.record.methods.load(), self.record.rules.load());
        let is_described = |service: &String| methods.of(service).next().is_some();
        if rules.safe.is_empty() && rules.idempotent.is_empty()
            || services.is_empty()
            || !services.iter().all(is_described)
        {
            return;
        }
        let paths =
            Vec::from_iter(services.iter().flat_map(|service| methods.of(service)).map(|(path, _)| path));
        let mut warned = self.record.idle_patterns.lock();
        let all = rules.safe.iter().chain(&rules.idempotent);
        let idle =
            Vec::from_iter(all.filter(|it| !paths.iter().any(|path| patterns::matches(it, path))).cloned());
        for pattern in idle.iter().filter(|it| !warned.contains(it)) {
            let example = paths.first().map_or("", |path| path.trim_start_matches('/'));
            tracing::warn!(ward = %self.ward, "the pattern {pattern:?} matches none of its methods, such as {example:?}");
        }
        *warned = idle;
    }

    /// The first of these names that is certainly not a method of the ward.
    fn unknown_method<'a>(&self, mut names: impl Iterator<Item = &'a String>) -> Option<&'a String> {
        names.find(|name| {
            name.contains(['/', '.']) || !self.methods.is_empty() && !self.methods.contains(name)
        })
    }
}

/// An incarnation that answers calls, and its settings.
pub(crate) struct Live {
    pub(crate) incarnation: Arc<Incarnation>,
    pub(crate) service: BoxedService,
    pub(crate) on_panic: OnPanic,
    pub(crate) call_queue: Option<Arc<CallQueue>>,
    priorities: HashMap<String, Priority>,
    /// The reply to calls for which the queue has no room.
    pub(crate) refusal: Refusal,
    /// Whether each call runs in a task of its own.
    pub(crate) isolated: bool,
    /// Set if the ward is a program.
    pub(crate) copies: Option<Arc<Copies>>,
    pub(crate) record: Arc<ServiceRecord>,
}

impl Live {
    /// Whether `service` is our own, and passes calls on to a program.
    pub(crate) fn forwards(&self) -> bool {
        self.copies.is_some()
    }

    /// For how long the ward has answered nothing, not even its losers. Several copies each speak for themselves.
    pub(crate) fn unanswered_for(&self) -> Option<Duration> {
        let fair_time = self.record.results.lock().fair_time();
        match &self.copies {
            Some(copies) => copies.only_copy()?.unanswered_for(fair_time),
            None => self.incarnation.calls().unanswered_for(fair_time),
        }
    }

    /// The priority of calls to this path that do not ask for one.
    pub(crate) fn priority(&self, path: &str) -> Priority {
        if self.priorities.is_empty() {
            return Priority::Normal;
        }
        self.priorities.get(method_of(path)).copied().unwrap_or_default()
    }

    /// Counts a reply that was dropped because the incarnation had been aborted.
    pub(crate) fn fence(&self) {
        self.record.fenced.fetch_add(1, Relaxed);
    }
}

/// Runs one incarnation until it crashes or is stopped.
pub(crate) async fn run(
    factory: ServiceFactory,
    description: Arc<ServiceDescription>,
    route: Arc<Route>,
    incarnation: Arc<Incarnation>,
    mut stop: StopSignal,
) -> Ended {
    // The factory is the ward's code and may panic or block, so it runs on the wards' runtime.
    let context = WardContext::of_ward(incarnation.clone());
    let mut building = incarnation.home.runtime.spawn(Contained::new(async move { factory(context) }));
    let service = tokio::select! {
        built = &mut building => match built {
            Ok(Ok(service)) => service,
            Ok(Err(panic)) => return Ended::new(v1::ExitKind::Panicked).with_error(panic),
            Err(_) => return Ended::new(v1::ExitKind::Stopped),
        },
        _ = stop_order(&mut stop) => {
            building.abort();
            return match timeout(ABORT_TIMEOUT, &mut building).await {
                Ok(_) => Ended::new(v1::ExitKind::Stopped),
                Err(_) => incarnation.abandon(building),
            };
        }
    };
    let follow_limits = open_route(description, route.clone(), incarnation.clone(), service, None);
    incarnation.report_ready();
    let end = tokio::select! {
        panicked = incarnation.crashed() => Err(panicked),
        order = stop_order(&mut stop) => Ok(order),
        never = follow_limits => never,
    };
    route.current.store(None);
    match end {
        Ok(order) => {
            let (stall, grace) = order.begin(incarnation.inspect()).await;
            incarnation.stop();
            let is_drained = drain(&incarnation, grace).await;
            let ended =
                if is_drained { Ended::new(v1::ExitKind::Stopped) } else { incarnation.abandon(ready(())) };
            ended.after(stall)
        }
        Err(Panicked { error, traceparent }) => {
            incarnation.stop();
            // The next incarnation starts at once. Calls in progress may still finish.
            let leftover = async move {
                if !drain(&incarnation, DRAIN_TIMEOUT_AFTER_PANIC).await {
                    incarnation.count_leaked(ready(())).await;
                }
            };
            let leftover = Some(leftover.boxed());
            Ended { error: Some(error), traceparent, leftover, ..Ended::new(v1::ExitKind::Panicked) }
        }
    }
}

/// Leads the calls of a route to `service` from now on. A program has `copies`. The future applies changes of the supervisor's
/// limits.
pub(crate) fn open_route(
    description: Arc<ServiceDescription>,
    route: Arc<Route>,
    incarnation: Arc<Incarnation>,
    service: BoxedService,
    copies: Option<Arc<Copies>>,
) -> impl Future<Output = !> {
    let isolated = copies.is_none() && incarnation.heart.stall_timeout().is_some();
    let (ward, mut configured) = (route.ward.clone(), incarnation.home.limits.follow());
    let go_live = move |limits: Option<&v1::ServiceLimits>| {
        if let Some(limits) = limits {
            let with_rules = limits.allow.iter().map(|rule| &rule.method).filter(|method| !method.is_empty());
            if let Some(name) = route.unknown_method(limits.priorities.keys().chain(with_rules)) {
                let what = format!(
                    "the supervisor's file has a rule for {name:?}, but ward {} has no such method",
                    route.ward
                );
                WardContext::of_ward(incarnation.clone()).report(NodeError::Misconfigured(what).into());
            }
        }
        let live = Live {
            incarnation: incarnation.clone(),
            service: service.clone(),
            on_panic: description.on_panic,
            call_queue: description.queue_settings(limits, incarnation.home.observes).map(|settings| {
                match &copies {
                    Some(copies) if settings.workers.is_some() => copies.queue(settings),
                    _ => CallQueue::new(settings),
                }
            }),
            priorities: description.priorities(limits),
            refusal: Refusal::default(),
            isolated,
            copies: copies.clone(),
            record: route.record.clone(),
        };
        route.current.store(Some(Arc::new(live)));
    };
    let mut limits = limits_of(&ward, &configured.borrow_and_update());
    go_live(limits.as_ref());
    async move {
        while configured.changed().await.is_ok() {
            let now = limits_of(&ward, &configured.borrow_and_update());
            if now != limits {
                // Calls that have arrived stay in the old queue.
                go_live(now.as_ref());
                limits = now;
            }
        }
        pending().await
    }
}

/// What the supervisor's file says about a ward.
fn limits_of(ward: &str, limits: &v1::CallLimits) -> Option<v1::ServiceLimits> {
    limits.services.iter().find(|limits| limits.ward == ward).cloned()
}

/// Lets calls finish within `grace`, then drops them. Returns false if some work does not end even then.
async fn drain(incarnation: &Incarnation, grace: Duration) -> bool {
    if incarnation.work_ends_within(grace).await {
        return true;
    }
    incarnation.abort();
    incarnation.work_ends_within(ABORT_TIMEOUT).await
}
