//! The supervisor daemon: a steward for wards on remote nodes, a directory for clients, and an API for
//! operators.
//!
//! One task, the `fleet`, owns all state and makes all decisions. Sessions of nodes (`attend`), the
//! `operator` API and the `launcher` send it messages. It publishes immutable snapshots
//! ([`wardkeep_proto::v1::Fleet`] and the view of the directory) and a log of events.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::{BoxFuture, OptionFuture};
use tokio::{
    net::TcpListener,
    sync::{Notify, Semaphore, mpsc, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use wardkeep_node::{ErrorBuffer, Peer, Services};
use wardkeep_proto::{
    Error,
    error::Bug,
    tls::Tls,
    v1::{
        self, certificates_server::CertificatesServer, directory_server::DirectoryServer,
        jobs_server::JobsServer, operator_server::OperatorServer, stewardship_server::StewardshipServer,
    },
};
use wardkeep_server::http2::{self, Limits, Listener};
use wardkeep_steward::{Config, GroupSpec};

use crate::{
    api::{self, access, attend, directory, metrics, operator},
    certificates::Certificates,
    config::file::{self, HISTORY_AGE, HISTORY_BYTES, MANDATE_GRACE, MEMORY_WINDOW},
    console, epoch,
    error::NAME,
    fleet::{
        fatal_requests::{self, FatalRequests},
        launchers::Launchers,
        messages::FleetMessage,
        outbox::Outbox,
        snapshots::Snapshots,
        state::{Fleet, Settings},
    },
    history::{self, store::Retention},
    jobs::{self, JobStats, Jobs},
    launcher::{self, process::Children},
    notify,
};

pub use crate::{
    config::file::SupervisorConfig,
    error::SupervisorError,
    launcher::{
        COMMAND_TIMEOUT,
        docker::SOCKET,
        spec::{Launch, LaunchKind},
    },
};

/// Maximum number of messages that wait for the fleet task. When the queue is full, sessions stop reading
/// from their nodes, so heartbeats are late, not lost. Each session has one more place, reserved when it
/// begins, for the message that it has ended.
const FLEET_QUEUE: usize = 1_024;

/// Default limit of nodes that are connected at the same time.
const MAX_SESSIONS: usize = 4_096;

/// Configures a supervisor. Made by [`Supervisor::builder`].
#[derive(Debug)]
#[must_use = "a supervisor does nothing until it is bound and run"]
pub struct SupervisorBuilder {
    settings: SupervisorConfig,
    data_dir: Option<PathBuf>,
    limits: Limits,
    sessions: usize,
    insecure: bool,
    public_metrics: bool,
    certificates: Option<Arc<Certificates>>,
    config: Option<file::ConfigFile>,
    http: Option<Http>,
}

/// The listener for metrics.
#[derive(Debug)]
struct Http {
    address: String,
    /// If the address is in use, run without metrics instead of failing.
    if_free: bool,
}

impl SupervisorBuilder {
    /// Applies a configuration. It replaces the steward settings, groups, launchers and retention that were
    /// set before.
    pub fn as_configured(mut self, now: SupervisorConfig) -> Self {
        let seed = self.settings.steward.seed;
        self.settings = now;
        self.seed(seed)
    }

    /// Applies the configuration from a file, and lets operators apply later changes of the file.
    ///
    /// `file` is the path that operators are shown, and `now` is the parsed content. `read` reads the file
    /// again when an operator runs `wardkeep config apply`. It may block. Its error is one line that says
    /// what is wrong with the file.
    pub fn configured(
        mut self,
        file: impl Into<String>,
        now: SupervisorConfig,
        read: impl Fn() -> Result<SupervisorConfig, String> + Send + Sync + 'static,
    ) -> Self {
        self.config = Some(file::ConfigFile { path: file.into(), read: Arc::new(read) });
        self.as_configured(now)
    }

    /// Sets the seed for the jitter of restart pauses.
    pub fn seed(mut self, seed: u64) -> Self {
        self.settings.steward.seed = seed;
        self
    }

    /// Sets timeouts and limits of the steward. Replaces the seed, too.
    pub fn steward(mut self, config: Config) -> Self {
        self.settings.steward = config;
        self
    }

    /// Sets how long a node waits without a session before it supervises its own wards (default: 2 s).
    pub fn mandate_grace(mut self, grace: Duration) -> Self {
        self.settings.mandate_grace = grace;
        self
    }

    /// Sets how long a program's memory must grow steadily before `wardkeep status` reports it (default: 2
    /// min).
    pub fn memory_window(mut self, window: Duration) -> Self {
        self.settings.memory_window = window;
        self
    }

    /// Declares a group. It overrides groups that nodes declare under the same name.
    pub fn group(mut self, group: GroupSpec) -> Self {
        self.settings.groups.push(group);
        self
    }

    /// Adds a node that this supervisor launches. [`LaunchKind`] lists the ways to do that.
    pub fn launch(mut self, launch: Launch) -> Self {
        self.settings.launches.push(launch);
        self
    }

    /// Sets the directory for the history, the epoch and files of launched nodes. Without one, the history is
    /// in memory and ends with the supervisor.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(dir.into());
        self
    }

    /// Limits age and size of the history (default: 30 days, 256 MiB).
    pub fn history(mut self, max_age: Duration, max_bytes: u64) -> Self {
        self.settings.history = (max_age, max_bytes);
        self
    }

    /// Sets limits for connections and requests of peers.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Limits how many nodes can be connected at the same time (default: 4,096). Others are refused.
    pub fn sessions(mut self, most: usize) -> Self {
        // Keeps the capacity of the fleet's queue well below the maximum of tokio's channels, which panic
        // above it.
        self.sessions = most.min(1 << 20);
        self
    }

    /// Serves the page over HTTP at this address, and Prometheus metrics under `/metrics`.
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.http = Some(Http { address: address.into(), if_free: false });
        self
    }

    /// Like [`http`](Self::http). If the address is not available, logs a warning and runs without metrics.
    pub fn http_if_free(mut self, address: impl Into<String>) -> Self {
        self.http = Some(Http { address: address.into(), if_free: true });
        self
    }

    /// Allows listening on addresses that other machines can reach. Nothing is encrypted, and everyone who
    /// connects can make changes.
    pub fn insecure(mut self) -> Self {
        self.insecure = true;
        self
    }

    /// Uses mutual TLS with the certificate in this directory. If it has an authority (`wardkeep tls init`), machines can
    /// join, and their certificates are renewed.
    ///
    /// # Errors
    /// Fails if the files cannot be used, or if the certificate is not that of a supervisor.
    pub fn tls(mut self, dir: &Path) -> Result<Self, Error> {
        self.certificates = Some(Certificates::open(dir)?);
        Ok(self)
    }

    /// Lets everyone who reaches the HTTP port read the metrics, also without TLS.
    pub fn public_metrics(mut self) -> Self {
        self.public_metrics = true;
        self
    }

    /// Opens the listeners and the history, and chooses the epoch.
    ///
    /// # Errors
    /// Fails if it cannot listen on an address, if the data directory cannot be written or is in use, or if
    /// the history is damaged or from a later version.
    pub async fn bind(self, address: &str) -> Result<Supervisor, Error> {
        let any_address = self.insecure || self.certificates.is_some();
        let (listener, address) = open(address, any_address).await?;
        let epoch = epoch::next(self.data_dir.as_deref())?;
        let history = history::open(self.data_dir.as_deref()).await?;
        let jobs = match &self.data_dir {
            Some(dir) => Some(Jobs::open(dir).await?),
            None => None,
        };
        // Last, so that a supervisor that cannot start prints its error without a warning about metrics.
        let http = match &self.http {
            None => None,
            Some(Http { address, if_free }) => {
                match open(address, any_address || self.public_metrics).await {
                    Err(error) if *if_free => {
                        tracing::warn!(
                            "{error}, so there are no metrics; use --http-listen with another address or \"off\""
                        );
                        None
                    }
                    opened => Some(opened?.0),
                }
            }
        };
        Ok(Supervisor {
            builder: self,
            listener,
            http,
            address,
            epoch,
            history,
            jobs,
            reload: Arc::default(),
        })
    }
}

async fn open(address: &str, insecure: bool) -> Result<(TcpListener, SocketAddr), Error> {
    let listener = wardkeep_node::open(address, insecure).await?;
    let cannot = |source| SupervisorError::CannotListen { address: address.to_owned(), source };
    listener.set_nonblocking(true).map_err(cannot)?;
    let address = listener.local_addr().map_err(cannot)?;
    Ok((TcpListener::from_std(listener).map_err(cannot)?, address))
}

/// A supervisor that is listening and ready to run. See [`run_until`](Self::run_until).
#[must_use = "a supervisor does nothing until it runs"]
pub struct Supervisor<L = TcpListener> {
    pub(crate) builder: SupervisorBuilder,
    pub(crate) listener: L,
    pub(crate) http: Option<TcpListener>,
    pub(crate) address: SocketAddr,
    pub(crate) epoch: epoch::Epoch,
    pub(crate) history: history::Opened,
    pub(crate) jobs: Option<(Jobs, mpsc::Receiver<v1::Job>)>,
    pub(crate) reload: Arc<Notify>,
}

impl Supervisor {
    /// Creates a builder with default settings.
    pub fn builder() -> SupervisorBuilder {
        SupervisorBuilder {
            settings: SupervisorConfig {
                mandate_grace: MANDATE_GRACE,
                memory_window: MEMORY_WINDOW,
                block_after_deaths: file::BLOCK_AFTER_DEATHS,
                history: (HISTORY_AGE, HISTORY_BYTES),
                ..SupervisorConfig::default()
            },
            data_dir: None,
            limits: Limits::default(),
            sessions: MAX_SESSIONS,
            insecure: false,
            public_metrics: false,
            certificates: None,
            config: None,
            http: None,
        }
    }

    /// Adds a node to launch, like [`SupervisorBuilder::launch`]. Use this one if the launched program needs
    /// the address of this supervisor, which may be known only after [`bind`](SupervisorBuilder::bind).
    pub fn launch(mut self, launch: Launch) -> Self {
        self.builder.settings.launches.push(launch);
        self
    }
}

impl<L: Listener> Supervisor<L> {
    /// The address that the supervisor listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Notify this to make the supervisor apply its configuration file again, like `wardkeep config apply`.
    /// The result is in the log.
    pub fn reload(&self) -> Arc<Notify> {
        self.reload.clone()
    }

    /// The address for metrics, if they are served.
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.http.as_ref().and_then(|listener| listener.local_addr().ok())
    }

    /// Runs until `shutdown` completes. Then it stops the nodes that it launched. Other nodes keep running
    /// and supervise their own wards.
    ///
    /// # Errors
    /// Fails if the gRPC services cannot be built, or if a task of the supervisor ends early or panics.
    pub fn run_until<'a>(
        self,
        shutdown: impl Future<Output = ()> + Send + 'a,
    ) -> BoxFuture<'a, Result<(), Error>> {
        // Boxed so that this code is compiled here, and not once more in each crate that calls it.
        Box::pin(self.run(Box::pin(shutdown)))
    }

    async fn run(self, shutdown: BoxFuture<'_, ()>) -> Result<(), Error> {
        let metrics_at = self.http_addr();
        let Self { builder, listener, http, address, epoch, history, jobs, reload } = self;
        let (jobs, lost_jobs) = jobs.unzip();
        let certificates = builder.certificates;
        let credentials = certificates.as_ref().map(|it| it.own.clone());
        let tls = credentials.clone().map(|own| Arc::new(own) as Arc<dyn Tls>);
        tracing::info!(%address, epoch = epoch.number, tls = tls.is_some().then_some(true), "supervisor up");
        if let Some(address) = metrics_at {
            tracing::info!("the page is at {}/, metrics at http://{address}/metrics", local_uri(address));
        }
        let (to_fleet, inbox) = mpsc::channel(FLEET_QUEUE.saturating_add(builder.sessions));
        let (orders, launch_orders) = mpsc::channel(64);
        let picture = watch::Sender::new(Arc::new(v1::Fleet::default()));
        let view = watch::Sender::new(Arc::new(v1::DirectoryView::default()));
        let followers = Outbox::followers();
        let history::Opened { start, state, path } = history;
        let (max_age, max_bytes) = builder.settings.history;
        let history = start(Retention { max_age, max_bytes });
        let job_stats =
            jobs.as_ref().map_or_else(|| watch::channel(JobStats::default()).1, |jobs| jobs.stats.clone());
        let (trends, notify_failures) = (watch::Sender::default(), watch::Sender::default());
        let notify = watch::Sender::new(builder.settings.notify.clone());
        let operator = operator::Api {
            trends: trends.subscribe(),
            notify_failures: notify_failures.subscribe(),
            fleet: to_fleet.clone(),
            snapshot: picture.subscribe(),
            history: history.reader(),
            followers: followers.downgrade(),
            seats: Arc::new(Semaphore::new(operator::MAX_READERS)),
            config: builder.config.as_ref().map(|config| config.read.clone()),
            jobs: job_stats.clone(),
            certificates: certificates.clone(),
        };
        let reloads = operator.reloads(reload);
        let error_buffer = ErrorBuffer::new();
        let recording = operator::trends::record(picture.subscribe(), trends);
        let published = operator.clone();
        let notifying = notify::run(
            notify.subscribe(),
            move || published.published(),
            builder.data_dir.clone(),
            notify_failures,
            error_buffer.clone(),
        );
        let key = fatal_requests::key(builder.data_dir.as_deref());
        let rules = watch::Sender::new(v1::RequestRules {
            key,
            blocked: Vec::new(),
            limits: Some(builder.settings.limits.clone()),
        });
        let attend =
            attend::Attend::new(to_fleet.clone(), builder.sessions, error_buffer.clone(), rules.subscribe());
        let open_to = access::open_to(address, builder.insecure).filter(|_| tls.is_none());
        let (stop_server, stop_launcher) = (CancellationToken::new(), CancellationToken::new());
        let job_api = api::jobs::Api {
            jobs: jobs.clone(),
            fleet: to_fleet.clone(),
            error_buffer: error_buffer.clone(),
            stop: stop_launcher.clone(),
        };
        let following = OptionFuture::from(certificates.clone().map(|it| it.follow(to_fleet.clone())));
        let certificates = api::certificates::Api { certificates, stop: stop_launcher.clone() };
        let http_access = api::http1::Access {
            tls: tls.clone(),
            public_metrics: builder.public_metrics,
            error_buffer: error_buffer.clone(),
        };
        let service = services(attend, operator, job_api, certificates, &view)?
            .recording(error_buffer.clone())
            .into_service(NAME);
        // Without a certificate, the page is for those who could ask the same over gRPC.
        let may_look: fn(Peer) -> bool = match &tls {
            Some(_) => Peer::is_own,
            None if builder.public_metrics && !builder.insecure => |peer| matches!(peer, Peer::User(_)),
            None => |_| true,
        };
        // The page calls as an unknown user, who may only look.
        let looking = access::guarded(service.clone(), false, error_buffer.clone())?;
        let pages = console::read_only(Arc::new(looking), may_look, stop_server.clone());
        let service = access::guarded(service, open_to.is_some(), error_buffer.clone())?;

        let mut tasks = JoinSet::new();
        tasks.spawn(launcher::run(
            builder.settings.launches.clone(),
            Children::new(builder.data_dir.clone(), local_uri(address)),
            launch_orders,
            to_fleet.clone(),
            stop_launcher.clone(),
        ));
        if let Some((jobs, lost)) = jobs.zip(lost_jobs) {
            let stop = stop_launcher.clone();
            tasks.spawn(jobs::deliver::run(jobs, lost, view.subscribe(), credentials, stop));
        }
        let settings = Settings {
            epoch: epoch.number,
            launchers: Launchers::new(builder.settings.launches.clone()),
            config: builder.settings,
            file: builder.config,
            open_to: open_to.unwrap_or_default(),
            error_buffer,
            jobs: job_stats,
            notify,
        };
        let outbox = Outbox::new(history, followers, &state, path, max_bytes);
        let fatal_requests = FatalRequests::new(rules, settings.config.block_after_deaths);
        let fleet =
            Fleet::new(settings, state, outbox, Snapshots::new(picture, view), orders, fatal_requests);
        tasks.spawn(fleet.run(inbox));
        let mut serving = JoinSet::new();
        let stop = stop_server.clone();
        let limits = builder.limits;
        serving.spawn(async move { drop(http2::serve(listener, service, limits, stop, tls).await) });
        if let Some(http) = http {
            let fleet = to_fleet.clone();
            serving.spawn(metrics::http::serve(
                http,
                "supervisor",
                move || metrics::http::of_fleet(fleet.clone()),
                Some(pages),
                http_access,
                limits,
                stop_server.clone(),
            ));
        }

        let died = tokio::select! {
            () = shutdown => None,
            died = tasks.join_next() => died,
            died = serving.join_next() => died,
            () = reloads => None,
            never = recording => match never {},
            never = notifying => match never {},
            Some(never) = following => match never {},
        };
        tracing::info!("supervisor shutting down");
        stop_launcher.cancel();
        // When the fleet task ends, all sessions and watch streams end with it.
        let _ = to_fleet.send(FleetMessage::Shutdown).await;
        stop_server.cancel();
        drop(to_fleet);
        while serving.join_next().await.is_some() {}
        while tasks.join_next().await.is_some() {}
        drop(epoch);
        match died {
            None => Ok(()),
            Some(died) => Err(Bug::because(match died {
                Ok(()) => "a task of the supervisor ended too early".to_owned(),
                Err(panic) => format!("a task of the supervisor failed: {panic}"),
            })),
        }
    }
}

/// Where processes of this machine reach a listener.
fn local_uri(mut address: SocketAddr) -> String {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    format!("http://{address}")
}

/// The gRPC services of the supervisor.
fn services(
    attend: attend::Attend,
    operator: operator::Api,
    jobs: api::jobs::Api,
    certificates: api::certificates::Api,
    view: &watch::Sender<Arc<v1::DirectoryView>>,
) -> Result<Services, Error> {
    let (_, health) = tonic_health::server::health_reporter();
    Services::new()
        .with(health.accept_compressed(Gzip).max_decoding_message_size(http2::SMALL_REQUEST_BYTES))
        .with(StewardshipServer::new(attend).accept_compressed(Gzip))
        .with(DirectoryServer::new(directory::Watch(view.subscribe())).accept_compressed(Gzip))
        .with(OperatorServer::new(operator).accept_compressed(Gzip))
        .with(JobsServer::new(jobs).accept_compressed(Gzip))
        .with(CertificatesServer::new(certificates))
        .reflecting(&[wardkeep_proto::FILE_DESCRIPTOR_SET])
}
