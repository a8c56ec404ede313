//! `[[notify]]`: runs programs when what `status` calls wrong begins and ends.
//!
//! [`Recipient`] decides what to tell and when, and is pure. [`run`] looks at the fleet and runs the programs.

mod recipient;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tokio::{
    fs,
    sync::watch,
    time::{Instant, sleep},
};
use wardkeep_config::file::SupervisorConfig;
use wardkeep_proto::v1;
use wardkeep_report::{alarms::Diagnosis, format::now};
use wardkeep_server::error_buffer::ErrorBuffer;
use wardkeep_server::whole_file;

use self::recipient::{Recipient, SavedProblem};
use crate::{error::SupervisorError, fleet::errors::report, launcher::command::run_to_end};

/// Time between two looks at the fleet.
const INTERVAL: Duration = Duration::from_millis(500);

/// In the data directory: the problems whose end each program has yet to be told.
const FILE: &str = "notified.json";

/// By the name of the program.
type Saved = BTreeMap<String, Vec<SavedProblem>>;

/// Tells the programs of `[[notify]]` about the problems of the fleet. Dropping the future kills those that run.
pub(crate) async fn run(
    config: watch::Receiver<SupervisorConfig>,
    fleet: impl Fn() -> v1::Fleet,
    data_dir: Option<PathBuf>,
    failures: watch::Sender<Vec<String>>,
    errors: ErrorBuffer,
) -> ! {
    let file = data_dir.map(|dir| dir.join(FILE));
    let (mut recipients, mut running) =
        (load(file.as_deref()).await.unwrap_or_default(), FuturesUnordered::new());
    loop {
        let entries = config.borrow().notify.clone();
        recipients.retain(|name, it| it.is_being_told() || entries.iter().any(|entry| entry.name == *name));
        failures.send_replace(recipients.values().filter_map(|it| it.failure.clone()).collect());
        let fleet = if entries.is_empty() { v1::Fleet::default() } else { fleet() };
        let wrong = Diagnosis::of(&fleet).alarms;
        // The owner has asked for the shutdown, and the problems that vanish with its wards have not ended.
        let is_stopping = fleet.supervisor.as_ref().is_some_and(|it| !it.stop_waits_for.is_empty());
        for entry in if is_stopping { Vec::new() } else { entries } {
            let recipient = recipients.entry(entry.name.clone()).or_default();
            if let Some((program, args)) = entry.command.split_first()
                && let Some(message) = recipient.step(&entry, &wrong, Instant::now(), now(&fleet))
            {
                let mut command = crate::launcher::command::detached(program);
                command.args(args);
                running.push(
                    run_to_end(command, format!("{message}\n"), entry.timeout).map(|ran| (entry.name, ran)),
                );
            }
        }
        let mut ended =
            running.by_ref().chain(futures_util::stream::pending()).take_until(Box::pin(sleep(INTERVAL)));
        while let Some((name, ran)) = ended.next().await {
            let failure = ran.err().map(|why| format!("[[notify]] {name} fails: {why}"));
            let recipient = recipients.entry(name).or_default();
            recipient.ran(failure.is_none(), Instant::now());
            recipient.failure.clone_from(&failure);
            if let Some(why) = failure {
                report(SupervisorError::NotNotified(why).into(), &errors);
            } else if let Some(file) = &file
                && let Err(error) = save(file, &recipients).await
            {
                tracing::warn!(%error, "cannot write {}; the next supervisor may repeat notifications", file.display());
            }
        }
    }
}

/// What the last supervisor has told.
async fn load(file: Option<&Path>) -> Option<BTreeMap<String, Recipient>> {
    let (saved, now): (Saved, _) =
        (serde_json::from_slice(&fs::read(file?).await.ok()?).ok()?, Instant::now());
    Some(saved.into_iter().map(|(name, told)| (name, Recipient::restored(told, now))).collect())
}

async fn save(file: &Path, recipients: &BTreeMap<String, Recipient>) -> io::Result<()> {
    let saved: Saved = recipients.iter().map(|(name, it)| (name.clone(), it.saved())).collect();
    let content = serde_json::to_vec(&saved)?;
    let file = file.to_owned();
    tokio::task::spawn_blocking(move || whole_file::replace(&file, &content, whole_file::READABLE)).await?
}
