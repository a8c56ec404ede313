//! The parts of a cluster whose three supervisors share a PostgreSQL database.

use std::{net::SocketAddr, time::Duration};

use tokio::{
    process::Child,
    task::block_in_place,
    time::{Instant, sleep, timeout},
};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use wardkeep_kit::Postgres;
use wardkeep_proto::supervisors::LEADERSHIP;

use crate::{Context as _, Outcome, SuiteError, proxy::Proxy, world::SmallDisk};

/// How long a supervisor may take to say whether it leads. One that is frozen never does.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);

/// What kind of database the supervisors share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// One server.
    Single,
    /// One server whose tables are on a small disk.
    OnSmallDisk,
    /// A primary, whose commits wait for a standby.
    WithStandby,
}

/// See the [module](self).
#[derive(Debug)]
pub struct Shared {
    /// The server that takes writes.
    pub primary: Postgres,
    /// Its standby.
    pub standby: Option<Postgres>,
    /// The disk with its tables. Must stay below the server, which is dropped first.
    pub disk: Option<(SmallDisk, tempfile::TempDir)>,
    /// The three supervisors.
    pub supervisors: Vec<Member>,
    /// The nodes. No supervisor starts them.
    pub nodes: Vec<Child>,
}

/// One of the supervisors.
#[derive(Debug)]
pub struct Member {
    /// The address that it listens on.
    pub address: SocketAddr,
    /// Nodes reach it through this.
    pub from_nodes: Proxy,
    /// It reaches the primary through this.
    pub to_store: Proxy,
    /// Its process, while it runs.
    pub process: Option<Child>,
}

impl Shared {
    /// Starts the database and the proxies, but no supervisor yet.
    ///
    /// # Errors
    /// Fails if PostgreSQL is not installed, or a proxy or a disk cannot be created.
    pub async fn prepare(store: Store, addresses: [SocketAddr; 3], seed: u64) -> Outcome<Self> {
        let primary = block_in_place(|| Postgres::start_in(&std::env::temp_dir(), ""));
        let primary = primary.ok_or_else(|| SuiteError("PostgreSQL is not installed".to_owned()))?;
        let (mut standby, mut disk) = (None, None);
        if store == Store::WithStandby {
            standby = Some(block_in_place(|| primary.standby("")));
            primary.set("synchronous_standby_names", "standby");
        } else if store == Store::OnSmallDisk {
            let dir = tempfile::tempdir().context("a directory")?;
            let small = SmallDisk::mount(dir.path(), 32 << 20)?;
            Postgres::hand_over(dir.path());
            primary.sql(&format!("CREATE TABLESPACE small LOCATION '{}'", dir.path().display()));
            primary.sql_in("postgres", "ALTER DATABASE fleet SET TABLESPACE small");
            disk = Some((small, dir));
        }
        let mut supervisors = Vec::new();
        for address in addresses {
            let proxy = async |to| Proxy::start("127.0.0.1:0", to, seed).await.context("a proxy");
            let (from_nodes, to_store) = (proxy(address).await?, proxy(primary.address).await?);
            supervisors.push(Member { address, from_nodes, to_store, process: None });
        }
        Ok(Self { primary, standby, disk, supervisors, nodes: Vec::new() })
    }

    /// The addresses of all supervisors as one URI.
    pub fn uri(&self, address: fn(&Member) -> SocketAddr) -> String {
        let all: Vec<_> = self.supervisors.iter().map(|member| address(member).to_string()).collect();
        format!("http://{}", all.join(","))
    }

    /// The database as supervisor `n` reaches it.
    pub fn url(&self, n: usize) -> String {
        let standby =
            self.standby.as_ref().map(|standby| format!(",{}", standby.address)).unwrap_or_default();
        format!("postgres://wardkeep@{}{standby}/fleet", self.supervisors[n].to_store.address())
    }

    /// The supervisors that say that they lead.
    pub async fn leaders(&self) -> Vec<usize> {
        let mut leaders = Vec::new();
        for n in 0..self.supervisors.len() {
            if self.health(n).await == Some(ServingStatus::Serving) {
                leaders.push(n);
            }
        }
        leaders
    }

    /// What supervisor `n` says: `Serving` if it leads, `NotServing` if it stands by, `Unknown` if it reaches no leader.
    pub async fn health(&self, n: usize) -> Option<ServingStatus> {
        let endpoint =
            wardkeep_client::node_endpoint(&format!("http://{}", self.supervisors[n].address)).ok()?;
        let mut client = HealthClient::new(endpoint.connect_lazy());
        let asked = client.check(HealthCheckRequest { service: LEADERSHIP.into() });
        Some(timeout(ANSWER_TIMEOUT, asked).await.ok()?.ok()?.into_inner().status())
    }

    /// Waits until `is` accepts the leaders, and returns them.
    ///
    /// # Errors
    /// Fails after `patience`.
    pub async fn until(&self, patience: Duration, is: impl Fn(&[usize]) -> bool) -> Outcome<Vec<usize>> {
        let deadline = Instant::now() + patience;
        loop {
            let leaders = self.leaders().await;
            if is(&leaders) {
                return Ok(leaders);
            }
            if Instant::now() > deadline {
                return Err(SuiteError(format!("after {patience:?}, these supervisors lead: {leaders:?}")));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}
