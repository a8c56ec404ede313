//! The state that all calls of a channel share.

use std::{
    collections::HashMap,
    sync::{Arc, PoisonError, RwLock, atomic::Ordering::Acquire},
    time::Duration,
};

use http::{HeaderMap, HeaderName};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use wardkeep_balance::{
    Codes, FATAL, Stats,
    endpoint::{PickContext, affinity},
    policy::{AttemptBudget, HedgingLimits, Methods, Plan, ReplicationPolicy},
};
use wardkeep_proto::{affinity::Affinity, protocol::http::is_http, sync::Mutex};

use crate::{
    CallError, CallObserver,
    call::{Timings, Window},
    connection::{Tasks, endpoint::CONNECT_TIMEOUT},
    members::{CallTargets, Members, PickRequest, Source},
};

/// Default limit for a request that is buffered to be replicated, and for the part of a reply that is
/// buffered before it wins.
const MAX_BYTES: usize = 16 << 20;

/// The settings of a channel that its calls need. `ReplicatedBuilder` describes
/// them.
#[derive(Clone)]
pub struct Settings {
    pub fatal: Codes,
    pub default_deadline: Option<Duration>,
    /// This is also how long a call waits for the first view of the directory.
    pub connect_timeout: Duration,
    pub max_request_bytes: usize,
    pub max_reply_bytes: usize,
    pub attempt_timeout: Option<Duration>,
    pub affinity: Option<HeaderName>,
    pub hedging_limits: HedgingLimits,
    pub observer: Option<Arc<dyn CallObserver>>,
    pub keeps_statuses: bool,
    pub shares_allowance: bool,
    pub observes: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            fatal: FATAL,
            default_deadline: None,
            connect_timeout: CONNECT_TIMEOUT,
            max_request_bytes: MAX_BYTES,
            max_reply_bytes: MAX_BYTES,
            attempt_timeout: None,
            affinity: None,
            hedging_limits: HedgingLimits::default(),
            observer: None,
            keeps_statuses: false,
            shares_allowance: false,
            observes: false,
        }
    }
}

/// Methods that are remembered. The latencies of all further ones are mixed.
const MAX_METHODS: usize = 1_024;

/// What all calls of a method share.
pub struct Method {
    /// `/package.Service/Method`.
    pub path: Arc<str>,
    /// The hash of the path.
    pub(crate) key: u64,
    pub plan: Plan,
    /// The descriptors say that its replies are a stream.
    pub(crate) streams_replies: bool,
    pub(crate) timings: Timings,
    /// For the route of an HTTP service: what its safe requests share. All others are sent once.
    pub if_safe: Option<Arc<Method>>,
}

impl Method {
    fn new(path: &str, plan: Plan, timings: Timings) -> Self {
        let key = affinity::hash(path.as_bytes());
        Self { path: path.into(), key, plan, streams_replies: false, timings, if_safe: None }
    }
}

/// The methods that were called.
pub struct KnownMethods {
    pub called: HashMap<Arc<str>, Arc<Method>>,
    /// What their plans are made from.
    pub declared: Methods,
    /// The value of [`Members::declarations`] when the plans were made.
    pub declarations: u64,
}

/// What calls need. Running calls keep it alive after the last handle of the channel is dropped.
pub struct Shared {
    pub members: Arc<Members>,
    pub source: watch::Receiver<Source>,
    pub settings: Settings,
    pub stats: Arc<Stats>,
    pub methods: RwLock<KnownMethods>,
    /// Lock it before the health of a member.
    pub budget: Mutex<AttemptBudget>,
    pub tasks: Tasks,
}

impl Shared {
    pub fn method(&self, path: &str) -> Arc<Method> {
        let latest = self.members.declarations.load(Acquire);
        {
            let known = self.methods.read().unwrap_or_else(PoisonError::into_inner);
            if known.declarations == latest
                && let Some(method) = known.called.get(path)
            {
                return method.clone();
            }
        }
        let KnownMethods { called: methods, declared, declarations } =
            &mut *self.methods.write().unwrap_or_else(PoisonError::into_inner);
        let fresh = || Arc::new(Mutex::new(Window::new(Instant::now())));
        let method = |path: &str, timings| {
            let streams_replies = declared.shapes.get(path).is_some_and(|shape| shape.server_streaming);
            let plan = declared.plan_for_wards(path, self.members.declared(path));
            Arc::new(Method { streams_replies, ..Method::new(path, plan, timings) })
        };
        if std::mem::replace(declarations, latest) != latest {
            for (path, known) in methods.iter_mut().filter(|(path, _)| !is_http(path)) {
                *known = method(path, known.timings.clone());
            }
        }
        if is_http(path) {
            // A proxy names few routes at a time, but they change.
            if methods.len() >= 2 * MAX_METHODS {
                methods.retain(|path, _| !is_http(path));
            }
            let requests = |is_safe| Method::new(path, declared.plan_for_http(is_safe), fresh());
            let route = || Arc::new(Method { if_safe: Some(Arc::new(requests(true))), ..requests(false) });
            return methods.entry(path.into()).or_insert_with(route).clone();
        }
        if methods.len() < MAX_METHODS {
            return methods.entry(path.into()).or_insert_with(|| method(path, fresh())).clone();
        }
        let others = methods.entry("".into()).or_insert_with(|| method("", fresh()));
        method(path, others.timings.clone())
    }

    /// Whether a call with these headers belongs to one member.
    pub(crate) fn affinity(&self, method: &Method, headers: &HeaderMap) -> Option<Affinity> {
        if is_http(&method.path) {
            return Affinity::read(headers);
        }
        let value = headers.get(self.settings.affinity.as_ref()?)?;
        Some(Affinity::Cache(affinity::hash(value.as_bytes())))
    }

    /// The members to ask. `None` if none is known.
    pub(crate) fn pick(
        &self,
        method: &Method,
        affinity: Option<Affinity>,
        policy: ReplicationPolicy,
        now: Instant,
    ) -> Option<CallTargets> {
        let at = self.members.channel_shared.since_created(now);
        let asking = PickContext { method: method.key, repeatable: method.plan.repeatable(), at };
        self.members.pick(&method.path, PickRequest { asking, affinity, policy })
    }

    /// Waits in the line of these `targets` until `pick` finds a free worker, or for as long as that is worth it.
    pub(crate) async fn wait_for_worker(
        &self,
        targets: CallTargets,
        pick: impl Fn() -> Option<CallTargets>,
    ) -> CallTargets {
        let patience = targets.first().health.lock().occupancy.patience();
        let freed = &self.members.channel_shared.worker_freed;
        let with_worker = targets.line().wait(freed, patience, || pick().filter(|it| !it.are_full())).await;
        with_worker.or_else(pick).unwrap_or(targets)
    }

    /// Like [`Self::pick`], but waits for the first view of the directory, or for the first look-up of names.
    pub(crate) async fn wait_for_members(
        &self,
        method: &Method,
        affinity: Option<Affinity>,
        policy: ReplicationPolicy,
    ) -> Result<CallTargets, CallError> {
        let pick = || self.pick(method, affinity, policy, Instant::now());
        let mut source = self.source.clone();
        // The result does not matter. The next pick shows whether there are members now.
        let _ =
            timeout(self.settings.connect_timeout, source.wait_for(|source| source.seen || pick().is_some()))
                .await;
        let why = || self.source.borrow().why_none.clone();
        pick().ok_or_else(|| CallError::NoMembers { method: method.path.to_string(), why: why() })
    }
}
