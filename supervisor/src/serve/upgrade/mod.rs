//! Upgrades a daemon in place, at SIGUSR2 or at the order of its supervisor (decision 22).
//!
//! [`successor`] checks and starts the next process, and [`parent`] is what the first one does afterwards.
//!
//! This file has the steps in order. `server/src/upgrade/` has what belongs to the whole process.
//! `node/src/control/upgrade.rs` says what is in the way, `process/src/handover.rs` is the format in which programs are
//! handed over, and `proxy/src/handover.rs` takes over the callers.

pub(super) mod parent;
mod successor;

use std::{
    convert::Infallible,
    future::pending,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::future::OptionFuture;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::{sleep, timeout},
};
use wardkeep_config::input;
use wardkeep_node::{NodeHandle, Upgrader};
use wardkeep_proto::{
    Error,
    backoff::doubling,
    v1::{UpgradeOrder, UpgradeOutcome as Outcome},
};
use wardkeep_report::upgrades;
use wardkeep_server::{
    systemd,
    upgrade::{
        self, Phase,
        files::{self, Manifest},
        first_process,
    },
};

pub(super) use self::successor::pass_check;
use self::{
    parent::Parent,
    successor::{SAME_PROGRAM, Successor},
};
use crate::cli::args::VERSION;

/// Its lines are shown also by `up`, which logs only warnings otherwise.
const TARGET: &str = "wardkeep::upgrade";

/// The note that tells a successor why it runs the old program.
const FAILURE: &str = "failure";

/// A successor has opened all its ports so long after it has taken over.
const LAST_PORTS: Duration = Duration::from_millis(200);

/// After the grace, for closing connections and writing the access log.
const LAST_WORK: Duration = Duration::from_secs(4);

/// Between starts of the old program, if that fails, too. Somebody may have to mend a file or free the disk.
const PAUSES: std::ops::RangeInclusive<Duration> = Duration::from_millis(200)..=Duration::from_secs(5);

/// What a daemon has besides its listeners and its node.
pub(super) trait Daemon {
    /// The error says in one line why a successor cannot follow.
    async fn check(&self) -> Result<(), String> {
        Ok(())
    }

    /// Ends what only one process can have. This cannot be undone.
    async fn release(&self, _: &mut Manifest) {}

    /// Adds what a successor needs to go on as this process has.
    fn add_way_back(&self, _: &mut Manifest) {}
}

impl Daemon for () {}

pub(super) struct Upgrades {
    /// `None` in other programs than `wardkeep`.
    signal: Option<Signal>,
    is_successor: bool,
    /// `None` for a proxy.
    pub(super) node: Option<Upgrader>,
    /// That of the node.
    file: Option<PathBuf>,
    /// The time for requests in progress, if the user has set it.
    grace: Option<Duration>,
    parent: Parent,
}

impl Upgrades {
    /// From now on, SIGUSR2 does not end the process.
    pub(super) fn new(file: Option<PathBuf>, grace: Option<Duration>) -> Self {
        Self {
            signal: upgrade::is_enabled().then(|| signal(SignalKind::user_defined2()).ok()).flatten(),
            is_successor: upgrade::phase() == Phase::Starting,
            node: None,
            file,
            grace,
            parent: Parent::default(),
        }
    }

    /// Runs until `serving` ends. After an upgrade, it does not return.
    pub(super) async fn during(
        self,
        daemon: &impl Daemon,
        serving: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let serving = async {
            let ended = serving.await;
            give_up_if_failed(&ended);
            if upgrade::is_leaving() { pending().await } else { ended }
        };
        tokio::select! {
            ended = serving => ended,
            never = Box::pin(self.run(daemon)) => match never {},
        }
    }

    async fn run(mut self, daemon: &impl Daemon) -> Infallible {
        if self.is_successor {
            upgrade::taken_over().await;
            let restarted = self.node.as_mut().and_then(|node| node.restarted_because.take());
            match (files::take_text(FAILURE), restarted) {
                (Some(why), _) => self.report(Outcome::Failed, why).await,
                (None, Some(why)) => self.report(Outcome::Restarted, why).await,
                (None, None) => self.report(Outcome::Done, String::new()).await,
            }
            sleep(LAST_PORTS).await;
            files::close_unused();
        }
        loop {
            let order = tokio::select! {
                Some(Some(())) = OptionFuture::from(self.signal.as_mut().map(Signal::recv)) => UpgradeOrder::default(),
                Some(Some(order)) = OptionFuture::from(self.node.as_mut().map(|node| node.orders.recv())) => order,
                else => pending().await,
            };
            match self.begin(daemon, order).await {
                Ok(begun) => {
                    let Err(why) = self.hand_over(daemon, begun).await;
                    upgrade::cancel_handover();
                    self.report(Outcome::Failed, why).await;
                }
                Err(why) => self.report(Outcome::Refused, why).await,
            }
        }
    }

    /// Finds all that can be known in advance. If it fails, nothing has changed.
    async fn begin(&mut self, daemon: &impl Daemon, order: UpgradeOrder) -> Result<Prepared, String> {
        let cannot = |error| format!("cannot prepare the upgrade: {error}");
        let program = if order.same_program {
            SAME_PROGRAM.into()
        } else {
            first_process::installed_program().map_err(cannot)?
        };
        successor::check(&program).await?;
        daemon.check().await?;
        self.parent.prepare().map_err(cannot)?;

        let (manifest, of_wards) = match &self.node {
            Some(node) => node.begin(|| self.file.as_deref().map(input::file).transpose()).await?,
            None => (upgrade::begin_handover().ok_or("it is stopping")?, Duration::ZERO),
        };
        Ok(Prepared { program, manifest, grace: self.grace.unwrap_or(upgrade::GRACE.max(of_wards)) })
    }

    /// Returns only if this process goes on.
    async fn hand_over(&mut self, daemon: &impl Daemon, prepared: Prepared) -> Result<Infallible, String> {
        let Prepared { program, mut manifest, grace } = prepared;
        first_process::become_predecessor();
        first_process::add_to(&mut manifest);
        manifest.add_kept_files();
        if self.node.is_some() {
            self.parent.begin_handover_of_node();
        }

        let replace = async {
            daemon.release(&mut manifest).await;
            let Some(node) = &self.node else { return Successor::start(&program, &manifest).await };
            let mut manifest = node.hand_over(manifest).await?;
            match Successor::start(&program, &manifest).await {
                Ok(successor) => Ok(successor),
                Err(why) => {
                    manifest.add_note(FAILURE, why);
                    daemon.add_way_back(&mut manifest);
                    Ok(go_back(&manifest).await)
                }
            }
        };
        let successor = tokio::select! {
            started = replace => started?,
            never = systemd::report("", async || {}) => never,
        };

        let finished = timeout(grace.saturating_add(LAST_WORK), upgrade::retire(grace));
        std::mem::take(&mut self.parent).follow(successor, finished).await
    }

    async fn report(&self, outcome: Outcome, why: String) {
        let text = upgrades::outcome(outcome, VERSION, &why);
        if outcome == Outcome::Done {
            tracing::info!(target: TARGET, "upgrade: {text}");
        } else {
            tracing::warn!(target: TARGET, "upgrade: {text}");
        }
        if let Some(node) = &self.node {
            node.report(outcome, why).await;
        }
    }
}

/// An upgrade that has passed its checks.
struct Prepared {
    program: PathBuf,
    manifest: Manifest,
    grace: Duration,
}

/// Starts the old program as the successor. This process serves until that succeeds, but heals nothing.
async fn go_back(manifest: &Manifest) -> Successor {
    let mut failures = 0;
    loop {
        match Successor::start(SAME_PROGRAM.as_ref(), manifest).await {
            Ok(successor) => return successor,
            Err(why) => {
                tracing::error!(target: TARGET, "upgrade: nothing is supervised until this is mended: {why}")
            }
        }
        let stop = wardkeep_node::signalled([SignalKind::terminate(), SignalKind::interrupt()]);
        if timeout(doubling(PAUSES, failures), stop).await.is_ok() {
            // Nobody can stop the programs in order. They end with this process.
            std::process::exit(1);
        }
        failures += 1;
    }
}

/// The text with which a node starts.
pub(super) fn text_at_start(file: &Path) -> Result<String, String> {
    files::take_text(Upgrader::FILE_NOTE).map_or_else(|| input::file(file), Ok)
}

/// Call it when a part of a daemon has ended.
pub(super) fn give_up_if_failed(ended: &Result<(), Error>) {
    if let Err(error) = ended {
        upgrade::give_up_if_starting(&error.to_string());
    }
}

/// In a successor: returns when its node has the programs, and a steward.
pub(super) async fn until_adopted(node: &NodeHandle) {
    if upgrade::phase() == Phase::Starting
        && node.snapshots().wait_for(|now| now.attending || now.alone).await.is_err()
    {
        // The node has failed, which ends the process.
        pending().await
    }
}
