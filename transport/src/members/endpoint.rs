//! The endpoint to one member: its connections, its health and its calls in flight.

use std::{
    future::pending,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use http::HeaderMap;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tonic::Status;
use tower::ServiceExt as _;
use uuid::Uuid;
use wardkeep_balance::{
    Cost, Stats,
    endpoint::{Condition, MemberHealth, Room, Sample},
    load::{Departure, Occupancy, Places},
    policy::HedgingLimits,
};
use wardkeep_proto::{
    attempt::LocalNode,
    checked::Checked,
    headers::{LOAD, find_header},
    sync::Mutex,
};

use crate::{
    Member, check,
    connection::{
        AnyChannel, BoxFuture, ConnectError, ConnectHttp, Dialer, HttpServer, Peer, Pool, StatusChannel,
        Stream, Tasks, Withdrawals,
        endpoint::{Pings, address},
    },
};

/// The time that a member has to show that the directory is wrong about its death.
const HANDSHAKE_WITHIN: Duration = Duration::from_millis(500);

/// What all endpoints of a channel share.
#[derive(Clone)]
pub struct ChannelShared {
    pub dialer: Dialer,
    /// Set if the user's members speak plain HTTP.
    pub connect_http: Option<ConnectHttp>,
    /// Set if the member with a channel of the user is the node in this process.
    pub local_node: Option<Arc<dyn LocalNode>>,
    pub stats: Arc<Stats>,
    pub hedging_limits: HedgingLimits,
    /// Grows each time a member becomes suspected.
    pub suspicions: watch::Sender<u64>,
    /// A member with a limit has a free worker again.
    pub worker_freed: Arc<Notify>,
    pub tasks: Tasks,
    pub created: Instant,
}

impl ChannelShared {
    /// Time since the channel was built. The modules without a clock count it like this.
    pub(crate) fn since_created(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.created)
    }
}

/// The endpoint to one member. It lives while the member stays at its address, or while a call uses it.
pub struct Endpoint {
    pub peer: Arc<Peer>,
    /// That of `peer`, for the records of requests.
    pub name: Arc<str>,
    /// Its address, if it is one of those that a name stands for.
    pub(crate) record: Option<SocketAddr>,
    /// The user's channel to the member. Without one, connections of our own are used.
    pub(crate) custom: Option<AnyChannel>,
    /// Set if it is the node in this process.
    pub(crate) local_node: Option<Arc<dyn LocalNode>>,
    /// Set if it speaks plain HTTP.
    pub http_server: Option<Arc<dyn HttpServer>>,
    /// If the member's address is invalid, this is the reason.
    pool: Result<Arc<Pool>, ConnectError>,
    channel_shared: ChannelShared,
    /// Counts the headers of its replies, and the further parts of those that are passed on as they come.
    pub signs_of_life: AtomicU64,
    pub(crate) wins: Arc<AtomicU64>,
    /// Attempts that were started.
    pub(crate) attempts: AtomicU64,
    /// The member was removed, or has another address now.
    pub has_left: AtomicBool,
    /// Set if its health is checked. Again and again while the member is frozen, it says for how long.
    pub frozen: OnceLock<watch::Sender<Duration>>,
    /// Whether the member is a wardkeep node. The directory or one of its replies has said so.
    is_node: AtomicBool,
    /// Created when it is first needed.
    withdrawals: OnceLock<Withdrawals>,
    /// What is known about the member from earlier calls.
    pub(crate) health: Mutex<MemberHealth>,
    contact: Mutex<Contact>,
}

/// What was known about a member when [`Endpoint::check_reachable`] last looked.
#[derive(Clone, Copy, Default)]
struct Contact {
    attempts: u64,
    signs_of_life: u64,
    lost_at: Option<Instant>,
}

impl Endpoint {
    /// `custom` is the user's channel to the member, if there is one.
    pub(crate) fn new(member: &Member, custom: Option<AnyChannel>, channel_shared: &ChannelShared) -> Self {
        // gRPC's own clients send this authority over a Unix socket.
        let uri = if member.socket().is_some() { "http://localhost" } else { &member.uri };
        let uri = address(uri).map_err(ConnectError::new);
        let http_server = match (&channel_shared.connect_http, &uri) {
            (Some(connect), Ok(uri)) if custom.is_none() && !member.is_listed && !member.is_node => {
                Some(connect(member, channel_shared.dialer.for_member(member, uri).into_connect(uri.clone())))
            }
            _ => None,
        };
        Self {
            peer: Arc::new(Peer {
                name: member.name.clone(),
                uri: member.uri.clone(),
                trusted: member.trusted,
            }),
            record: member.address,
            name: member.name.as_str().into(),
            http_server,
            local_node: custom.as_ref().and(channel_shared.local_node.clone()),
            custom,
            pool: uri
                .map(|uri| Arc::new(Pool::new(uri.clone(), channel_shared.dialer.for_member(member, &uri)))),
            channel_shared: channel_shared.clone(),
            signs_of_life: AtomicU64::new(0),
            wins: channel_shared.stats.wins_of(&member.name),
            attempts: AtomicU64::new(0),
            has_left: AtomicBool::new(false),
            frozen: OnceLock::new(),
            is_node: AtomicBool::new(member.is_node && member.trusted),
            withdrawals: OnceLock::new(),
            health: Mutex::new(MemberHealth::new(member.workers)),
            contact: Mutex::default(),
        }
    }

    /// Waits until a request can be sent over a connection of our own.
    ///
    /// # Errors
    /// Fails if no connection to the member can be opened.
    pub(crate) async fn stream(&self) -> Result<Stream, ConnectError> {
        let pool = self.pool.as_ref().map_err(Clone::clone)?;
        let pings = if self.is_node() { Pings::Quick } else { Pings::Allowed };
        pool.here().stream(Some(pings)).await
    }

    /// Whether the member answers the handshake of a new connection.
    pub async fn is_alive(&self) -> bool {
        let Ok(pool) = &self.pool else { return false };
        self.http_server.is_some() || pool.handshake().await.is_ok()
    }

    /// Tries to connect if the member has been asked since the last check, and has not replied. A hedge mostly wins before an
    /// attempt finds out why. The error says why, and since when. One that `may_be_away` is not checked.
    pub(crate) async fn check_reachable(&self, may_be_away: bool) -> Result<(), (ConnectError, Instant)> {
        let now = Contact {
            attempts: self.attempts.load(Relaxed),
            signs_of_life: self.signs_of_life.load(Relaxed),
            lost_at: None,
        };
        let before = std::mem::replace(&mut *self.contact.lock(), now);
        let was_asked = now.attempts > before.attempts || before.lost_at.is_some();
        if may_be_away || self.custom.is_some() || !was_asked || now.signs_of_life > before.signs_of_life {
            return Ok(());
        }

        let since = before.lost_at.unwrap_or_else(Instant::now);
        let Ok(Err(why)) = tokio::time::timeout(self.send_timeout(), self.stream()).await else {
            return Ok(());
        };
        self.contact.lock().lost_at = Some(since);
        Err((why, since))
    }

    /// When it has last answered a call.
    pub fn call_answered_at(&self) -> Instant {
        self.channel_shared.created + self.health.lock().occupancy.answered_at()
    }

    /// A channel for calls of our own. Each uses the connection that other calls use at that time.
    fn channel(self: &Arc<Self>) -> AnyChannel {
        let link = Arc::downgrade(self);
        AnyChannel::new(tower::service_fn(move |request| {
            let link = link.upgrade();
            async move {
                let link = link.ok_or("the member was removed")?;
                link.stream().await?.send(request)?.await
            }
        }))
    }

    /// A channel for questions to the member, whose replies are [`Checked`]. It is that of the user, if there is one.
    pub fn checked_channel(self: &Arc<Self>) -> StatusChannel {
        let channel = self.custom.clone().unwrap_or_else(|| self.channel());
        StatusChannel::new(Checked(channel).map_err(Status::from_error))
    }

    /// Completes when the member is found to be frozen, and has been silent for so long. `None` if its health is not checked.
    pub(crate) fn until_frozen(&self, patience: Duration) -> Option<BoxFuture<()>> {
        let frozen = self.frozen.get()?.clone();
        Some(Box::pin(async move {
            let mut silence = frozen.subscribe();
            while silence.changed().await.is_ok() && *silence.borrow() < patience {}
        }))
    }

    /// Completes once the directory has given the member up, and it takes no new connection. One that only drains takes them.
    pub(crate) async fn until_dead(&self) -> ConnectError {
        let mut suspicions = self.channel_shared.suspicions.subscribe();
        loop {
            let is_given_up = self.health.lock().reported == Condition::Unhealthy;
            if is_given_up && tokio::time::timeout(HANDSHAKE_WITHIN, self.is_alive()).await != Ok(true) {
                return ConnectError::new("it is listed as dead, and takes no new connection");
            }
            // `self` has the sender.
            _ = suspicions.changed().await;
        }
    }

    /// How long a channel of the user may take to start sending before another member is asked.
    pub(crate) fn send_timeout(&self) -> Duration {
        // It opens connections itself. This is a little longer, so that its own error comes first.
        self.channel_shared.dialer.timeout.saturating_add(Duration::from_millis(100))
    }

    /// Records what an attempt of a method says about the member's health.
    pub(crate) fn record(&self, now: Instant, method: u64, sample: Sample) {
        if self.health.lock().record(self.channel_shared.since_created(now), method, sample) {
            self.channel_shared.stats.ejected.fetch_add(1, Relaxed);
            tracing::debug!(node = self.peer.name, ?sample, "member put on probation");
            self.channel_shared.suspicions.send_modify(|n| *n += 1);
        }
    }

    /// See [`MemberHealth::asked`].
    pub(crate) fn asked(&self, now: Instant, is_first: bool) {
        self.attempts.fetch_add(1, Relaxed);
        self.health.lock().asked(self.channel_shared.since_created(now), is_first);
    }

    /// Sets what the directory says about the member.
    pub fn set_reported(&self, reported: Condition) {
        let before = std::mem::replace(&mut self.health.lock().reported, reported);
        if before < reported {
            self.channel_shared.suspicions.send_modify(|n| *n += 1);
        }
    }

    /// Makes a healthy member suspected, until the directory says something new.
    pub fn suspect(&self) {
        let mut health = self.health.lock();
        if health.reported == Condition::Healthy {
            health.reported = Condition::Suspected;
            drop(health);
            self.channel_shared.suspicions.send_modify(|n| *n += 1);
        }
    }

    /// The member's condition, as the directory or its own record says.
    pub(crate) fn condition(&self, now: Instant) -> Condition {
        self.health.lock().condition(self.channel_shared.since_created(now))
    }

    /// The headers of a reply have arrived. `ours`: they are from a wardkeep node.
    pub(crate) fn answered(&self, ours: bool) {
        self.signs_of_life.fetch_add(1, Relaxed);
        if ours && !self.is_node.swap(true, Relaxed) {
            // It has answered any checks itself, and not with a worker of its program.
            self.health.lock().occupancy.forget_workers();
        }
    }

    /// Whether the member is known to be a wardkeep node.
    pub(crate) fn is_node(&self) -> bool {
        self.is_node.load(Relaxed)
    }

    /// Starts to withdraw an attempt in band. The future returns what it has cost, or `None` if its stream must
    /// be reset.
    ///
    /// Returns `None` if this is not possible: the member is not known to be a wardkeep node, or the channel
    /// is the user's and may lead to another server.
    pub(crate) fn withdraw(
        self: &Arc<Self>,
        call_id: Uuid,
        attempt: u32,
        has_lost: bool,
    ) -> Option<BoxFuture<Option<Cost>>> {
        let channel_shared = &self.channel_shared;
        if !channel_shared.hedging_limits.in_band || !self.is_node() || self.custom.is_some() {
            return None;
        }
        if self.withdrawals.get().is_none() {
            let channel = StatusChannel::new(self.channel().map_err(Status::from_error));
            let (withdrawals, run) = Withdrawals::new(channel);
            // If two calls create it at the same time, the second one is dropped, which ends its task.
            if channel_shared.tasks.run(run) {
                let _ = self.withdrawals.set(withdrawals);
            }
        }
        Some(self.withdrawals.get()?.withdraw(call_id, attempt, has_lost))
    }

    /// Reads from the trailers of a reply how busy the member is, from 0 to 1 (`wardkeep-load`).
    pub(crate) fn record_load(&self, trailers: &HeaderMap) {
        let load = find_header(trailers, &LOAD).and_then(|load| load.to_str().ok()?.parse().ok());
        if let Some(load) = load.filter(|load| self.peer.trusted && (0.0..=1.0).contains(load)) {
            self.told_load(load);
        }
    }

    pub(crate) fn told_load(&self, load: f64) {
        let at = self.channel_shared.since_created(Instant::now());
        self.health.lock().told_load(at, load);
    }

    pub(crate) fn room(&self, now: Instant) -> Room {
        Room {
            free: self.health.lock().room(self.channel_shared.since_created(now)),
            is_node: self.is_node(),
        }
    }

    /// `None` if it may have any number of workers.
    pub(crate) fn places(&self) -> Option<Places> {
        self.health.lock().occupancy.places(self.channel_shared.since_created(Instant::now()))
    }

    /// Runs beside an attempt. If that has taken the member's last known worker, a check looks for another.
    pub(crate) async fn look_for_worker(self: &Arc<Self>) -> ! {
        // A node counts its workers itself, and a channel of the user may lead to any number of servers.
        if self.is_node() || self.custom.is_some() {
            pending::<!>().await;
        }
        check::look_for_worker(self).await
    }

    /// Counts an attempt. Another one of its call has been running for this `delay`.
    pub(crate) fn enter(
        self: &Arc<Self>,
        now: Instant,
        delay: Duration,
        departure: Departure,
        is_session: bool,
    ) -> InFlight {
        let sent = self.channel_shared.since_created(now);
        let mut health = self.health.lock();
        health.occupancy.begin_after(sent, delay);
        health.occupancy.has_sessions |= is_session;
        drop(health);
        InFlight { link: self.clone(), sent, departure }
    }
}

impl check::Server for Arc<Endpoint> {
    fn now(&self) -> Duration {
        self.channel_shared.since_created(Instant::now())
    }

    fn with_occupancy<T>(&self, work: impl FnOnce(&mut Occupancy) -> T) -> T {
        work(&mut self.health.lock().occupancy)
    }

    fn ask(&self) -> futures_util::future::BoxFuture<'_, bool> {
        Box::pin(async {
            let is_answered = match &self.http_server {
                Some(server) => server.ping().await,
                None => check::ask_grpc(self.checked_channel()).await,
            };
            // A node answers without a worker of its program.
            is_answered && !self.is_node()
        })
    }

    fn spawn(&self, check: BoxFuture<()>) {
        self.channel_shared.tasks.run(check);
    }

    fn worker_freed(&self) -> &Notify {
        &self.channel_shared.worker_freed
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

/// Counts an attempt as in flight at its member until it is dropped.
pub(crate) struct InFlight {
    pub(crate) link: Arc<Endpoint>,
    sent: Duration,
    /// How the attempt ends if this is dropped now.
    pub(crate) departure: Departure,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        check::end_request(&self.link, self.sent, self.departure);
    }
}
