//! A term: the time in which a supervisor leads, with one epoch.
//!
//! One task, the `fleet`, owns all state and makes all decisions. Sessions of nodes (`attend`), the `operator` API and
//! the `launcher` send it messages. It publishes immutable snapshots ([`v1::Fleet`] and the view of the directory) and a
//! log of events. Each term begins with what is in the store.

use std::{path::PathBuf, sync::Arc};

use futures_util::FutureExt as _;
use tokio::{
    sync::{Notify, Semaphore, mpsc, watch},
    task::{JoinError, JoinSet},
};
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use wardkeep_config::file::{ConfigFile, SupervisorConfig};
use wardkeep_proto::{
    Error,
    error::Bug,
    tls::Tls,
    v1::{
        self, bulk_jobs_server::BulkJobsServer, deploy_reviews_server::DeployReviewsServer,
        deploys_server::DeploysServer, jobs_server::JobsServer, operator_server::OperatorServer,
        requests_server::RequestsServer, stewardship_server::StewardshipServer,
        upgrades_server::UpgradesServer,
    },
};
use wardkeep_server::{error_buffer::ErrorBuffer, services::Services};

use crate::{
    api::{self, attend, operator, relay::Role},
    certificates::Certificates,
    election::lease::Lease,
    error::NAME,
    fleet::{
        fatal_requests::FatalRequests,
        launchers::Launchers,
        messages::FleetMessage,
        outbox::Outbox,
        snapshots::Snapshots,
        state::{Fleet, Settings},
    },
    history::{self, store::Retention},
    jobs::{self, JobStats},
    launcher::{self, process::Children},
    notify,
    part_of_up::PartOfUp,
};

/// Maximum number of messages that wait for the fleet task. When the queue is full, sessions stop reading
/// from their nodes, so heartbeats are late, not lost. Each session has one more place, reserved when it
/// begins, for the message that it has ended.
const FLEET_QUEUE: usize = 1_024;

/// What a supervisor has whether it leads or not.
#[derive(Default)]
pub(crate) struct Lasting {
    /// The configuration as it was last applied.
    pub(crate) config: watch::Sender<SupervisorConfig>,
    pub(crate) file: Option<ConfigFile>,
    pub(crate) data_dir: Option<PathBuf>,
    /// Most nodes that are connected at the same time.
    pub(crate) sessions: usize,
    pub(crate) certificates: Option<Arc<Certificates>>,
    /// Where processes of this machine reach it.
    pub(crate) local_uri: String,
    /// See [`Settings::open_to`].
    pub(crate) open_to: &'static str,
    pub(crate) up: Option<PartOfUp>,
    /// Notified at SIGHUP.
    pub(crate) reload: Arc<Notify>,
    pub(crate) error_buffer: ErrorBuffer,
    /// The directory: its own, or a copy of the leader's.
    pub(crate) view: watch::Sender<Arc<v1::DirectoryView>>,
    /// Has a receiver for each client that watches it.
    pub(crate) watchers: watch::Sender<()>,
    pub(crate) role: watch::Sender<Role>,
    /// Its `store` is empty unless that is shared.
    pub(crate) leadership: watch::Sender<v1::Leadership>,
    /// The inbox of the fleet task, while it leads.
    pub(crate) fleet: watch::Sender<Option<mpsc::Sender<FleetMessage>>>,
}

impl Lasting {
    pub(crate) fn config(&self) -> SupervisorConfig {
        self.config.borrow().clone()
    }

    pub(crate) fn tls(&self) -> Option<Arc<dyn Tls>> {
        self.certificates.as_ref().map(|it| Arc::new(it.own.clone()) as Arc<dyn Tls>)
    }

    /// Changes the role. That ends the calls which were passed on to the last leader.
    pub(crate) fn set_role(&self, role: Role) {
        self.role.send_if_modified(|now| {
            !matches!((std::mem::replace(now, role), &*now), (Role::Waits, Role::Waits))
        });
    }
}

/// A term that can begin: its store is open.
pub(crate) struct Term {
    pub(crate) epoch: u64,
    pub(crate) history: history::Opened,
    pub(crate) jobs: Option<jobs::Opened>,
    /// The key with which nodes hash requests.
    pub(crate) request_key: Vec<u8>,
    /// `None`: there is no other supervisor.
    pub(crate) lease: Option<Lease>,
}

impl Term {
    /// Leads until `until` completes.
    ///
    /// # Errors
    /// Fails if one of its tasks ends early or panics.
    pub(crate) async fn run(self, lasting: &Lasting, until: impl Future<Output = ()>) -> Result<(), Error> {
        let Self { epoch, history: history::Opened { start, state, path }, jobs, request_key, lease } = self;
        let (config, error_buffer, (jobs, dispatch)) =
            (lasting.config(), &lasting.error_buffer, jobs.unzip());
        let (to_fleet, inbox) = mpsc::channel(FLEET_QUEUE.saturating_add(lasting.sessions));
        let (orders, launch_orders) = mpsc::channel(64);
        let (containers, container_requests) = mpsc::channel(launcher::CONTAINER_QUEUE);
        let picture = watch::Sender::new(Arc::new(v1::Fleet::default()));
        let followers = Outbox::followers();
        let (max_age, max_bytes) = config.history;
        let history = start(Retention { max_age, max_bytes });
        let job_stats =
            jobs.as_ref().map_or_else(|| watch::channel(JobStats::default()).1, |jobs| jobs.stats.clone());
        let (trends, notify_failures) = (watch::Sender::default(), watch::Sender::default());
        let operator = operator::Api {
            up: lasting.up.clone(),
            trends: trends.subscribe(),
            notify_failures: notify_failures.subscribe(),
            leadership: lasting.leadership.subscribe(),
            fleet: to_fleet.clone(),
            snapshot: picture.subscribe(),
            history: history.reader(),
            followers: followers.downgrade(),
            seats: Arc::new(Semaphore::new(operator::MAX_READERS)),
            config: lasting.file.as_ref().map(|file| file.read.clone()),
            jobs: job_stats.clone(),
            certificates: lasting.certificates.clone(),
        };
        let reloads = operator.clone().reloads(lasting.reload.clone());
        let recording = operator::trends::record(picture.subscribe(), trends);
        let published = operator.clone();
        let notifying = notify::run(
            lasting.config.subscribe(),
            move || published.published(),
            lasting.data_dir.clone(),
            notify_failures,
            error_buffer.clone(),
        );
        let limits = Some(crate::node_limits::for_nodes(config.limits.clone()));
        let rules = watch::Sender::new(v1::RequestRules { key: request_key, limits, ..Default::default() });
        let attend =
            attend::Attend::new(to_fleet.clone(), lasting.sessions, error_buffer.clone(), rules.subscribe());
        let stop = CancellationToken::new();
        let job_api = api::jobs::Api {
            jobs: jobs.clone(),
            fleet: to_fleet.clone(),
            view: lasting.view.subscribe(),
            error_buffer: error_buffer.clone(),
            stop: stop.clone(),
        };
        let services = Services::new()
            .with(StewardshipServer::new(attend).accept_compressed(Gzip))
            .with(DeployReviewsServer::new(operator.clone()).accept_compressed(Gzip))
            .with(UpgradesServer::new(operator.clone()).accept_compressed(Gzip))
            .with(DeploysServer::new(operator.clone()).accept_compressed(Gzip))
            .with(
                RequestsServer::new(api::requests::Api::new(operator.clone(), stop.clone()))
                    .accept_compressed(Gzip),
            )
            .with(OperatorServer::new(operator).accept_compressed(Gzip))
            .with(BulkJobsServer::new(job_api.clone()).accept_compressed(Gzip))
            .with(JobsServer::new(job_api).accept_compressed(Gzip))
            .recording(error_buffer.clone());

        let (mut tasks, mut deciding) = (JoinSet::new(), JoinSet::new());
        let children = Children::new(lasting.data_dir.clone(), lasting.local_uri.clone());
        tasks.spawn(launcher::run(
            config.launches.clone(),
            children,
            launch_orders,
            container_requests,
            to_fleet.clone(),
            stop.clone(),
        ));
        if let Some((jobs, dispatch)) = jobs.zip(dispatch) {
            let credentials = lasting.certificates.as_ref().map(|it| it.own.clone());
            let fleet = to_fleet.clone();
            // If the queue is full, the schedule asks again at its next look.
            let start_ward = move |schedule, run| {
                _ = fleet.try_send(FleetMessage::StartScheduled(Box::new((schedule, run))))
            };
            let scheduling = jobs::schedules::run(
                jobs.clone(),
                lasting.config.subscribe(),
                lasting.view.subscribe(),
                picture.subscribe(),
                start_ward,
                credentials.clone(),
            );
            tasks.spawn(stop.clone().run_until_cancelled_owned(scheduling).map(drop));
            tasks.spawn(jobs::deliver::run(
                jobs,
                dispatch,
                lasting.view.subscribe(),
                lasting.config.subscribe(),
                credentials,
                lease.clone(),
                stop.clone(),
            ));
        }
        let fatal_requests = FatalRequests::new(rules, config.block_after_deaths);
        let settings = Settings {
            epoch,
            launchers: Launchers::new(config.launches.clone(), containers),
            config,
            own_node: lasting.up.as_ref().map(|up| up.own_node.clone()),
            file: lasting.file.clone(),
            open_to: lasting.open_to,
            error_buffer: error_buffer.clone(),
            jobs: job_stats,
            applied: lasting.config.clone(),
        };
        let outbox = Outbox::new(history, followers, &state, path, lease);
        let snapshots = Snapshots::new(picture, lasting.view.clone(), lasting.watchers.clone());
        deciding.spawn(Fleet::new(settings, state, outbox, snapshots, orders, fatal_requests).run(inbox));
        lasting.fleet.send_replace(Some(to_fleet.clone()));
        lasting.set_role(Role::Leads(Arc::new(services.into_service(NAME))));

        let died = tokio::select! {
            () = until => None,
            died = tasks.join_next() => died,
            died = deciding.join_next() => died,
            () = reloads => None,
            never = recording => never,
            never = notifying => never,
        };
        stop.cancel();
        lasting.fleet.send_replace(None);
        // When the fleet task ends, all sessions and watch streams end with it.
        let _ = to_fleet.send(FleetMessage::Shutdown).await;
        deciding.join_next().await;
        while tasks.join_next().await.is_some() {}
        died.map_or(Ok(()), |died| Err(task_failed(died)))
    }
}

/// The error for a task that has ended although it should still run.
pub(crate) fn task_failed(ended: Result<(), JoinError>) -> Error {
    Bug::because(match ended {
        Ok(()) => "a task of the supervisor ended too early".to_owned(),
        Err(panic) => format!("a task of the supervisor failed: {panic}"),
    })
}
