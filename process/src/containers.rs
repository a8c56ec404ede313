//! What a node needs of a container engine, for a ward whose copies are the containers of a compose service.
//!
//! The node has no client of an engine. The program that runs it provides the [`Engine`].
//!
//! That engine is in `containers/src/` (decision 16). `config/src/containers.rs` makes wards of its labels, and
//! `proxy/src/labelled.rs` opens their ports. `node/src/serving/pool/kind.rs` is the pool's one seam between processes
//! and containers.

use std::{
    any::Any,
    collections::BTreeSet,
    fmt, io,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use chrono::{DateTime, Utc};
use futures_util::future::BoxFuture;
use tokio::{io::DuplexStream, net::TcpStream, sync::watch, time::Instant};
use wardkeep_proto::{tls::Io, v1::TrialOrder};

/// The node's `CopyCalls`. An engine only keeps it, and finds it again by the address of a caller.
pub type CallCounter = Weak<dyn Any + Send + Sync>;

/// The engine, for one service. Its errors are one line each. When a change has been made, [`Engine::service`] shows it.
pub trait Engine: fmt::Debug + Send + Sync + 'static {
    /// The containers as they are now.
    fn service(&self) -> watch::Receiver<Arc<Service>>;

    /// Does something with a container.
    fn change(&self, id: &str, change: Change) -> BoxFuture<'static, Result<(), String>>;

    /// Looks at what a deploy of the image with this name would do. Without a name, it is that of the service.
    fn plan_deploy(&self, _image: Option<String>) -> BoxFuture<'static, Result<DeployPlan, String>> {
        Box::pin(async { Err("its engine cannot deploy".to_owned()) })
    }

    /// Brings [`Service::images`] up to date. Otherwise that follows the engine's events, which can be late.
    fn look_at_images(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Starts a [candidate](Role::Candidate), and returns its ID. A `command` takes the place of that of the service.
    fn start_candidate(&self, image: &str, command: &[String]) -> BoxFuture<'static, Result<String, String>>;

    /// Passes on the stdout and stderr of this run of a container, until it ends.
    fn output(&self, container: &Container, to: [DuplexStream; 2]) -> BoxFuture<'static, ()>;

    /// What a container uses now.
    fn usage(&self, id: &str) -> BoxFuture<'static, Option<Usage>>;

    /// Says who counts the calls that a container makes.
    fn count_calls_in(&self, id: &str, calls: CallCounter);

    /// Opens a connection to a container. A simulation has a network of its own.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        Box::pin(connect_tcp(address))
    }
}

pub async fn connect_tcp(address: SocketAddr) -> io::Result<Box<dyn Io>> {
    let stream = wardkeep_server::open_files::spare_reserve(TcpStream::connect(address).await?)?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// What can be done with a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Start it again after a crash.
    Start,
    /// Stop it in order, and start it again.
    Restart,
    /// Start a [successor](Role::Successor) with this image.
    Replace(String),
    /// Stop it, start a successor with this image, and remove it. The two never run at the same time.
    StopAndReplace(String),
    /// The first half of that, for a migration: make the successor, and stop it. [`Self::StopAndReplace`] or [`Self::Resume`] follows.
    StopFor(String),
    /// Start it again, and remove the successor that has never run.
    Resume,
    /// Stop and remove it, but not its volumes. Its successor gets its name.
    Remove,
}

/// What a deploy will do.
#[derive(Clone, Debug)]
pub struct DeployPlan {
    /// The name of the new image.
    pub name: String,
    /// Its ID.
    pub image: String,
    /// Where it differs from `docker compose up -d`, in sentences.
    pub notes: Vec<String>,
}

/// A compose service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Service {
    /// In the order of their names.
    pub containers: Vec<Container>,
    /// The name of its image.
    pub tag: String,
    /// The ID of the image that has this name now.
    pub tagged: Option<String>,
    /// The IDs of all images.
    pub images: Arc<BTreeSet<String>>,
    /// What is wrong with its labels, its port or the engine, and the remedy.
    pub problem: Option<String>,
    /// A service that it depends on, if that is stopped or unwell.
    pub waits_for: Option<String>,
    /// Why it cannot run twice.
    pub exclusive: Option<String>,
    /// The path of a volume to which it can write.
    pub writable: Option<String>,
    /// Compose 1 has made it.
    pub is_of_compose_v1: bool,
}

impl Service {
    /// Whether one of its own containers has this image, and is meant to run.
    pub fn runs(&self, image: &str) -> bool {
        self.containers
            .iter()
            .any(|it| it.role != Role::Candidate && it.image == image && it.state.is_wanted())
    }

    /// Says why its containers cannot be replaced now.
    pub fn check_deploy(&self, order: &TrialOrder, stops_first: bool) -> Result<(), String> {
        if let Some(why) = &self.exclusive {
            let what = if order.follows { "be replaced" } else { "run twice" };
            return Err(format!("it cannot {what}, because {why}"));
        }
        if !self.containers.iter().any(|it| it.state.is_wanted()) {
            return Err("none of its containers runs; start them with compose".to_owned());
        }

        let has_trial = !order.undo && !order.follows && !stops_first;
        match &self.writable {
            Some(path) if has_trial && !order.share_volumes => Err(format!(
                "the new release would write to the volume at {path} beside the old one, before it has passed; if that is safe, add --share-volumes"
            )),
            _ => Ok(()),
        }
    }
}

/// One container of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Container {
    /// The engine's.
    pub id: String,
    /// As `docker ps` shows it.
    pub name: String,
    /// The ID of its image.
    pub image: String,
    /// Its first process, on the engine's machine.
    pub pid: i32,
    /// When its latest run began.
    pub started_at: DateTime<Utc>,
    /// Where it serves. `None` if it does not run, or shares no network with us.
    pub address: Option<SocketAddr>,
    /// Whether it runs.
    pub state: State,
    /// What its `HEALTHCHECK` says.
    pub health: Health,
    /// The time between two runs of that. Zero if it has none.
    pub check_interval: Duration,
    /// How long its quickest recent run has taken.
    pub check_time: Duration,
    /// When it is last known to have passed. That may have been in an earlier run.
    pub passed_check_at: Option<DateTime<Utc>>,
    /// A service that is back from a restart. This one uses its network, or has asked to be restarted with it.
    pub needs_restart_after: Option<String>,
    /// Who has made it.
    pub role: Role,
    /// When it last ended without being stopped, and how: "exit status 1".
    pub crash: Option<(DateTime<Utc>, String)>,
    /// That was with the exit status 0.
    pub is_exit_clean: bool,
    /// The engine has sent it SIGSTOP, and no SIGCONT since.
    pub is_stopped_by_signal: bool,
}

/// Whether a container runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It has not been started yet.
    Created,
    /// It runs.
    #[default]
    Running,
    /// `docker pause` has frozen it.
    Paused,
    /// It has been asked to end, and is killed at about this time.
    Stopping(Instant),
    /// It has crashed, and its restart policy starts it again.
    Restarting,
    /// It has crashed or was killed, and the engine leaves it at that.
    Crashed,
    /// It has crashed more often than its restart policy allows.
    GivenUp,
    /// It has ended in order, although nobody has stopped it. It may be a task, which must not run again.
    Ended,
    /// Somebody has stopped it, or may have.
    Stopped,
}

impl State {
    /// Whether it is meant to run.
    pub fn is_wanted(self) -> bool {
        !matches!(self, Self::Created | Self::Stopping(_) | Self::Stopped)
    }

    /// Whether it has processes.
    pub fn is_alive(self) -> bool {
        matches!(self, Self::Running | Self::Paused | Self::Stopping(_))
    }
}

/// What the `HEALTHCHECK` of a container says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// It passes, or there is none.
    #[default]
    Fine,
    /// It has not passed yet.
    Starting,
    /// It fails, like this.
    Failing(String),
}

/// Who has made a container, and what for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Compose, or a deploy in its place.
    #[default]
    Member,
    /// It is on trial. Compose does not count it, and its service's name does not lead to it.
    Candidate,
    /// It is about to take the place of the container with this ID.
    Successor(String),
}

/// What a container uses.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Processes and threads.
    pub tasks: u32,
    /// Since its start.
    pub cpu: Duration,
    /// In bytes, without files that are cached.
    pub memory: u64,
    /// The bytes that it has read and written since its start.
    pub disk: u64,
}

/// The ID of an image or a container, as `docker` shows it.
pub fn short_id(id: &str) -> &str {
    let digits = id.trim_start_matches("sha256:");
    digits.get(..12).unwrap_or(digits)
}

/// The container of a copy, while that run of it lasts.
pub fn same_run<'a>(service: &'a Service, known: &Container) -> Option<&'a Container> {
    let now = service.containers.iter().find(|it| it.id == known.id)?;
    let is_same = now.started_at == known.started_at && now.address == known.address && now.state.is_alive();
    is_same.then_some(now)
}
