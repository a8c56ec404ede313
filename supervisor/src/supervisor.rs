//! The supervisor daemon: a steward for wards on remote nodes, a directory for clients, and an API for
//! operators.
//!
//! This module opens its listeners and its store. Everything else happens while it leads: all the time if it is the only
//! one, and while it holds the lease if it has a [`SharedStore`].

use std::{
    convert::Infallible,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use tokio::{
    net::TcpListener,
    sync::{Notify, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use tonic_health::{ServingStatus, server::HealthReporter};
use tower::service_fn;
use wardkeep_proto::{
    Error, machine_name,
    supervisors::LEADERSHIP,
    v1::{certificates_server::CertificatesServer, directory_server::DirectoryServer},
};
use wardkeep_server::{
    error_buffer::ErrorBuffer,
    http2::{self, Limits, Listener},
    peer::Peer,
    services::Services,
};
use wardkeep_steward::{Config, GroupSpec};
use wardkeep_tls::authority::AuthorityFile;

use crate::{
    self,
    api::{
        self, access, directory, metrics,
        relay::{Relay, Role},
    },
    certificates::Certificates,
    config::file::{self, HISTORY_AGE, HISTORY_BYTES, MANDATE_GRACE, MEMORY_WINDOW},
    console, epoch,
    error::NAME,
    fleet::fatal_requests,
    history, http1,
    jobs::{self, Jobs},
    launcher::spec::check_shared,
    term::{Lasting, Term, task_failed},
};

pub use crate::{
    config::file::SupervisorConfig,
    error::SupervisorError,
    launcher::{
        COMMAND_TIMEOUT,
        docker::SOCKET,
        spec::{Launch, LaunchKind},
    },
    shared_store::SharedStore,
};

/// Default limit of nodes that are connected at the same time.
const MAX_SESSIONS: usize = 4_096;

/// Configures a supervisor. Made by [`Supervisor::builder`].
#[derive(Debug)]
#[must_use = "a supervisor does nothing until it is bound and run"]
pub struct SupervisorBuilder {
    settings: SupervisorConfig,
    data_dir: Option<PathBuf>,
    store: Option<SharedStore>,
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

    /// Keeps history and jobs in a store that other supervisors share, and not in the data directory.
    pub fn store(mut self, store: SharedStore) -> Self {
        self.store = Some(store);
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
    pub fn tls(self, dir: &Path) -> Result<Self, Error> {
        self.tls_of(AuthorityFile::of(dir))
    }

    /// Like [`tls`](Self::tls), with an authority that may be [in a store](SharedStore::authority).
    ///
    /// # Errors
    /// Like [`tls`](Self::tls).
    pub fn tls_of(mut self, authority: AuthorityFile) -> Result<Self, Error> {
        self.certificates = Some(Certificates::open(authority)?);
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
        let engine = match self.store.clone() {
            Some(store) => {
                check_shared(&self.settings.launches).map_err(SupervisorError::BadStore)?;
                Engine::Shared(store)
            }
            None => {
                let dir = self.data_dir.as_deref();
                let (epoch, history) = (epoch::next(dir)?, history::open(dir).await?);
                let jobs = OptionFuture::from(dir.map(Jobs::open)).await.transpose()?;
                Engine::own(epoch, history, jobs, dir)
            }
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
        Ok(Supervisor { builder: self, listener, http, address, engine, reload: Arc::default() })
    }
}

async fn open(address: &str, insecure: bool) -> Result<(TcpListener, SocketAddr), Error> {
    let listener = http2::open(address, insecure).await?;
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
    pub(crate) engine: Engine,
    pub(crate) reload: Arc<Notify>,
}

/// Where a supervisor keeps its state.
pub(crate) enum Engine {
    /// It is the only one, so it has a single term. The epoch locks its data directory.
    Own(Box<Term>, epoch::Epoch),
    Shared(SharedStore),
}

impl Engine {
    pub(crate) fn own(
        epoch: epoch::Epoch,
        history: history::Opened,
        jobs: Option<jobs::Opened>,
        data_dir: Option<&Path>,
    ) -> Self {
        let term = Term {
            epoch: epoch.number,
            history,
            jobs,
            request_key: fatal_requests::key(data_dir),
            lease: None,
        };
        Self::Own(Box::new(term), epoch)
    }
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
            store: None,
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
        let Self { builder, listener, http, address, engine, reload } = self;
        let open_to = access::open_to(address, builder.insecure).filter(|_| builder.certificates.is_none());
        let lasting = Lasting {
            config: builder.settings.into(),
            file: builder.config,
            data_dir: builder.data_dir,
            sessions: builder.sessions,
            certificates: builder.certificates,
            local_uri: local_uri(address),
            open_to: open_to.unwrap_or_default(),
            reload,
            error_buffer: ErrorBuffer::new(),
            view: Default::default(),
            role: Default::default(),
            leadership: Default::default(),
            fleet: Default::default(),
        };
        let (tls, error_buffer) = (lasting.tls(), lasting.error_buffer.clone());
        let epoch = if let Engine::Own(term, _) = &engine { Some(term.epoch) } else { None };
        tracing::info!(%address, epoch, tls = tls.is_some().then_some(true), "supervisor up");
        if let Some(address) = metrics_at {
            tracing::info!("the page is at {}/, metrics at http://{address}/metrics", local_uri(address));
        }
        let stop = CancellationToken::new();
        let (health, relay) = services(&lasting, &stop)?;
        let service = service_fn(move |request| relay.serve(request).map(Ok));
        // Without a certificate, the page is for those who could ask the same over gRPC.
        let may_look: fn(Peer) -> bool = match &tls {
            Some(_) => Peer::is_own,
            None if builder.public_metrics && !builder.insecure => |peer| matches!(peer, Peer::User(_)),
            None => |_| true,
        };
        // The page calls as an unknown user, who may only look.
        let looking = access::guarded(service.clone(), false, error_buffer.clone())?;
        let pages = console::read_only(Arc::new(looking), may_look, stop.clone());
        let service = access::guarded(service, open_to.is_some(), error_buffer.clone())?;

        let (mut serving, limits) = (JoinSet::new(), builder.limits);
        serving.spawn(http2::serve(listener, service, limits, stop.clone(), tls.clone()).map(drop));
        if let Some(http) = http {
            let access = crate::http1::Access {
                tls: tls.clone(),
                public_metrics: builder.public_metrics,
                error_buffer,
            };
            let fleet = lasting.fleet.subscribe();
            let measure = move || metrics::http::of_fleet(fleet.borrow().clone());
            serving.spawn(metrics::http::serve(
                http,
                "supervisor",
                measure,
                Some(pages),
                access,
                limits,
                stop.clone(),
            ));
        }

        let certificates = lasting.certificates.clone().map(|it| it.follow(lasting.fleet.subscribe()));
        let showing = show_role(health, lasting.role.subscribe());
        let watching = async {
            let died = tokio::select! {
                () = shutdown => None,
                () = stop.cancelled() => None,
                died = serving.join_next() => died,
                never = showing => match never {},
                Some(never) = OptionFuture::from(certificates) => match never {},
            };
            tracing::info!("supervisor shutting down");
            stop.cancel();
            while serving.join_next().await.is_some() {}
            died.map_or(Ok(()), |died| Err(task_failed(died)))
        };
        let leading = async {
            // Watches of the directory end when this is dropped.
            let (lasting, _stop) = (lasting, stop.clone().drop_guard());
            match engine {
                Engine::Own(term, _lock) => term.run(&lasting, stop.cancelled()).await,
                Engine::Shared(store) => {
                    let own = advertised(store.advertise.as_deref(), address, tls.is_some());
                    store.run(&lasting, own, &stop).await
                }
            }
        };
        let (watched, led) = tokio::join!(watching, leading);
        watched.and(led)
    }
}

/// Tells those who choose between supervisors what this one does.
async fn show_role(health: HealthReporter, mut role: watch::Receiver<Role>) -> Infallible {
    loop {
        let status = match *role.borrow_and_update() {
            Role::Leads(_) => ServingStatus::Serving,
            Role::Follows(_) => ServingStatus::NotServing,
            Role::Waits => ServingStatus::Unknown,
        };
        health.set_service_status(LEADERSHIP, status).await;
        if role.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Where other supervisors reach this one.
fn advertised(given: Option<&str>, listens: SocketAddr, has_tls: bool) -> String {
    let place = match given {
        Some(given) => given.rsplit("://").next().unwrap_or(given).replace("{hostname}", machine_name()),
        None if listens.ip().is_unspecified() => format!("{}:{}", machine_name(), listens.port()),
        None => listens.to_string(),
    };
    format!("{}://{place}", if has_tls { "https" } else { "http" })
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

/// The gRPC services of the supervisor, and what sets its health.
fn services(lasting: &Lasting, stop: &CancellationToken) -> Result<(HealthReporter, Relay), Error> {
    let (reporter, health) = tonic_health::server::health_reporter();
    let certificates =
        api::certificates::Api { certificates: lasting.certificates.clone(), stop: stop.clone() };
    let own = Services::new()
        .with(health.accept_compressed(Gzip).max_decoding_message_size(http2::SMALL_REQUEST_BYTES))
        .with(DirectoryServer::new(directory::Watch(lasting.view.subscribe())).accept_compressed(Gzip))
        .with(CertificatesServer::new(certificates))
        .reflecting(&[wardkeep_proto::FILE_DESCRIPTOR_SET])?
        .recording(lasting.error_buffer.clone());
    let relay = Relay {
        own: Arc::new(own.into_service(NAME)),
        role: lasting.role.subscribe(),
        leadership: lasting.leadership.subscribe(),
        error_buffer: lasting.error_buffer.clone(),
    };
    Ok((reporter, relay))
}
