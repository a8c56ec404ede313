//! The supervisor daemon: a steward for wards on remote nodes, a directory for clients, and an API for
//! operators.
//!
//! This module opens its listeners and its store. Everything else happens while it leads: all the time if it is the only
//! one, and while it holds the lease if it has a [`SharedStore`].

mod builder;

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc, watch},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use tower::service_fn;
use wardkeep_config::launch::check_shared;
pub use wardkeep_config::{
    file::SupervisorConfig,
    launch::{COMMAND_TIMEOUT, Launch, LaunchKind, SOCKET},
};
use wardkeep_console::web;
use wardkeep_proto::{
    Error,
    endpoint::reachable,
    machine_name,
    supervisors::LEADERSHIP,
    v1::{self, certificates_server::CertificatesServer, directory_server::DirectoryServer},
};
use wardkeep_server::{
    health::{Health, ServingStatus},
    http2::{self, Listener},
    peer::Peer,
    services::Services,
    systemd, upgrade, web_port,
};
use wardkeep_tls::authority::AuthorityFile;

use crate::{
    api::{
        self, access, directory, metrics,
        relay::{Relay, Role, why_no_leader},
    },
    certificates::Certificates,
    epoch,
    error::NAME,
    fleet::{
        fatal_requests,
        messages::{FleetMessage, ask},
    },
    history,
    jobs::{self, Jobs},
    join_secrets,
    part_of_up::PartOfUp,
    supervisor::builder::Http,
    term::{Lasting, Term, task_failed},
};
pub use crate::{error::SupervisorError, shared_store::SharedStore, supervisor::builder::SupervisorBuilder};

/// The successor cannot start before, and a node that is frozen never closes its connection.
const LAST_CALLS_AT_UPGRADE: Duration = Duration::from_secs(1);

// The steps that can fail are not in builder.rs, because the group of an error depends on the file that raises it.
impl SupervisorBuilder {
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

    /// Opens the listeners and the history, and chooses the epoch.
    ///
    /// # Errors
    /// Fails if it cannot listen on an address, if the data directory cannot be written or is in use, or if
    /// the history is damaged or from a later version.
    pub async fn bind(self, address: &str) -> Result<Supervisor, Error> {
        let any_address = self.insecure || self.certificates.is_some();
        let (listener, address) = open("supervisor", address, any_address).await?;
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
                match open("web UI", address, any_address || self.public_metrics).await {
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

async fn open(name: &str, address: &str, insecure: bool) -> Result<(TcpListener, SocketAddr), Error> {
    let listener = http2::inherit_or_open(name, address, insecure).await?;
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
    /// Leads or stands by until `stop`. Boxed, so that it is compiled here and not for each kind of listener.
    fn lead(
        self,
        lasting: Lasting,
        address: SocketAddr,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            // Watches of the directory end when `lasting` is dropped.
            let _stop = stop.clone().drop_guard();
            match self {
                Self::Own(term, _lock) => term.run(&lasting, stop.cancelled()).await,
                Self::Shared(store) => {
                    let own = advertised(store.advertise.as_deref(), address, lasting.tls().is_some());
                    store.run(&lasting, own, &stop).await
                }
            }
        })
    }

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
        let view = watch::Sender::default();
        let lasting = Lasting {
            up: builder
                .stop_waits_for
                .map(|it| PartOfUp::new(builder.own_node, builder.project, view.subscribe(), it)),
            view,
            config: watch::Sender::new(builder.settings),
            file: builder.config,
            data_dir: builder.data_dir,
            sessions: builder.sessions,
            certificates: builder.certificates,
            local_uri: local_uri(address),
            open_to: open_to.unwrap_or_default(),
            reload,
            ..Lasting::default()
        };
        let (tls, error_buffer) = (lasting.tls(), lasting.error_buffer.clone());
        let epoch = if let Engine::Own(term, _) = &engine { Some(term.epoch) } else { None };
        tracing::info!(%address, epoch, tls = tls.is_some().then_some(true), "supervisor up");
        if let Some(address) = metrics_at {
            tracing::info!("the web UI is at {}/, metrics at http://{address}/metrics", local_uri(address));
        }
        let stop = CancellationToken::new();
        let (health, relay) = services(&lasting, &stop)?;
        let service = service_fn(move |request| relay.serve(request).map(Ok));
        // Without a certificate, the page is for those who could ask the same over gRPC.
        let may_look: fn(Peer) -> bool =
            if tls.is_none() && open_to.is_some() && (builder.insecure || !builder.public_metrics) {
                |_| true
            } else {
                Peer::is_own
            };
        // The page calls as an unknown user, who may only look.
        let looking = access::guarded(service.clone(), false, error_buffer.clone())?;
        let pages = web::read_only(Arc::new(looking), may_look, stop.clone());
        let service = access::guarded(service, open_to.is_some(), error_buffer.clone())?;

        let (mut serving, limits) = (JoinSet::new(), builder.limits);
        serving.spawn(http2::serve(listener, service, limits, stop.clone(), tls.clone()).map(drop));
        if let Some(http) = http {
            let access =
                web_port::Access { tls: tls.clone(), public_metrics: builder.public_metrics, error_buffer };
            let fleet = lasting.fleet.subscribe();
            let is_alone = epoch.is_some();
            let stopping = stop.clone();
            let measure = move || {
                let mut fleet = fleet.clone();
                let stopping = stopping.clone();
                async move {
                    // With a store of its own it is never a standby, and leads a moment after it listens.
                    if is_alone {
                        stopping.run_until_cancelled(fleet.wait_for(Option::is_some)).await;
                    }
                    let fleet = fleet.borrow().clone();
                    metrics::of_fleet(fleet).await
                }
            };
            serving.spawn(wardkeep_server::metrics::http::serve(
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
        let filling = lasting.certificates.clone();
        let filling =
            filling.map(|it| join_secrets::keep_filled(builder.join_secrets, it, lasting.fleet.subscribe()));
        let leadership = matches!(engine, Engine::Shared(_)).then(|| lasting.leadership.subscribe());
        let showing = show_role(health.clone(), lasting.role.subscribe(), leadership);
        let fleet = lasting.fleet.subscribe();
        let notifying = builder.notifies_systemd.then(|| systemd::report::<!, _>("", || answers(&fleet)));
        let watching = async {
            let died = tokio::select! {
                () = shutdown => None,
                () = stop.cancelled() => None,
                died = serving.join_next() => died,
                never = showing => never,
                Some(never) = OptionFuture::from(notifying) => never,
                Some(never) = OptionFuture::from(certificates) => never,
                Some(never) = OptionFuture::from(filling) => never,
            };
            tracing::info!("supervisor shutting down");
            builder.notifies_systemd.then(systemd::stopping);
            health.close();
            stop.cancel();
            tokio::select! {
                () = async { while serving.join_next().await.is_some() {} } => {}
                () = sleep(LAST_CALLS_AT_UPGRADE), if upgrade::is_leaving() => {}
            }
            died.map_or(Ok(()), |died| Err(task_failed(died)))
        };
        let leading = engine.lead(lasting, address, stop.clone());
        let (watched, led) = tokio::join!(watching, leading);
        watched.and(led)
    }
}

/// Tells those who choose between supervisors what this one does. One with a shared store, and so with a `leadership`, is
/// not serving while it reaches no leader.
async fn show_role(
    health: Health,
    mut role: watch::Receiver<Role>,
    mut leadership: Option<watch::Receiver<v1::Leadership>>,
) -> ! {
    loop {
        let status = match *role.borrow_and_update() {
            Role::Leads(_) => ServingStatus::Serving,
            Role::Follows(_) => ServingStatus::NotServing,
            Role::Waits => ServingStatus::Unknown,
        };
        let why = leadership
            .as_mut()
            .map(|seen| format!("no supervisor leads: {}", why_no_leader(&seen.borrow_and_update())));
        health.set(LEADERSHIP, status);
        health.set_problem(why.as_deref().filter(|_| status == ServingStatus::Unknown));
        tokio::select! {
            Ok(()) = role.changed() => {}
            Some(Ok(())) = OptionFuture::from(leadership.as_mut().map(watch::Receiver::changed)) => {}
            else => std::future::pending::<!>().await,
        }
    }
}

/// Completes when the task that makes the decisions has had a turn, or at once if this supervisor does not lead.
async fn answers(fleet: &watch::Receiver<Option<mpsc::Sender<FleetMessage>>>) {
    let inbox = fleet.borrow().clone();
    if let Some(inbox) = inbox {
        ask(&inbox, |answer| FleetMessage::Ping { answer }).await;
    }
}

/// Where other supervisors reach this one.
fn advertised(given: Option<&str>, listens: SocketAddr, has_tls: bool) -> String {
    let place = match given {
        Some(given) => given.rsplit("://").next().unwrap_or(given).replace("{hostname}", machine_name()),
        None if listens.ip().is_unspecified() => format!("{}:{}", machine_name(), listens.port()),
        None => listens.to_string(),
    };
    let has_port = place.contains(':') && !place.ends_with(']');
    let place = if has_port { place } else { format!("{place}:{}", listens.port()) };
    let place = wardkeep_proto::endpoint::without_ipv4_brackets(&place);
    format!("{}://{place}", if has_tls { "https" } else { "http" })
}

/// Where processes of this machine reach a listener.
#[doc(hidden)]
pub fn local_uri(address: SocketAddr) -> String {
    format!("http://{}", reachable(address))
}

/// The gRPC services of the supervisor, and what sets its health.
fn services(lasting: &Lasting, stop: &CancellationToken) -> Result<(Health, Relay), Error> {
    let health = Health::default();
    let certificates = api::certificates::Api {
        project: lasting.up.as_ref().and_then(|up| up.project.clone()),
        certificates: lasting.certificates.clone(),
        stop: stop.clone(),
        leadership: lasting.leadership.subscribe(),
    };
    let watch = directory::Watch { view: lasting.view.subscribe(), watchers: lasting.watchers.clone() };
    let own = Services::new()
        .with(health.clone())
        .with(DirectoryServer::new(watch).accept_compressed(Gzip))
        .with(CertificatesServer::new(certificates))
        .reflecting_for(
            &[wardkeep_proto::FILE_DESCRIPTOR_SET],
            |name| ![v1::replica_server::SERVICE_NAME, v1::offers_server::SERVICE_NAME].contains(&name),
            Arc::new(Vec::new),
        )?
        .recording(lasting.error_buffer.clone());
    let relay = Relay {
        up: lasting.up.clone(),
        own: Arc::new(own.into_service(NAME)),
        role: lasting.role.subscribe(),
        leadership: lasting.leadership.subscribe(),
        error_buffer: lasting.error_buffer.clone(),
    };
    Ok((health, relay))
}
