//! Holds the fleet's decisions until they are on disk. Only then do they take effect.
//!
//! What happens in one turn of the fleet's loop is drafted and handed to the writer as one write. When that
//! write is confirmed, its effects are carried out in order: messages to nodes, events to followers, answers
//! to operators. If the disk fails, or does not answer for [`DISK_TIMEOUT`], effects are carried out without
//! waiting for it, and an event says so. A supervisor that shares its store never does that: it gives up its lease.
//!
//! An intent ([`PendingCommand`]) is a decision whose effect has not been seen yet. The history keeps it
//! until it is closed, so that the next supervisor can continue it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use chrono::{DateTime, Utc};
use tokio::{sync::broadcast, time::Instant};
use wardkeep_proto::{Error, timestamp, v1};
use wardkeep_server::metrics::Histogram;

use crate::{
    election::lease::Lease,
    failpoint,
    fleet::{
        messages::{Accepted, SessionId},
        tally::WRITE_BUCKETS,
    },
    history::{
        pending::{CommandKind, Lane, PendingCommand},
        queue::Failing,
        store::{Away, Change, HoldKey, KnownNode, State, Write},
        writer::History,
    },
    launcher::LauncherCommand,
};

/// How long effects wait for the disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// How many events a follower may lag behind. A slower one misses some, and notices that by the sequence
/// numbers.
const MAX_FOLLOWER_LAG: usize = 1_024;

/// Something to do once the decision behind it is written.
pub(crate) enum Effect {
    /// A message for a node. Dropped if the session has ended by then.
    Send { session: SessionId, message: Box<v1::steward_message::Kind> },
    /// A command for the launcher.
    Launcher(LauncherCommand),
    /// Tell an operator whether the request was accepted.
    Answer { to: Accepted, accepted: Result<(), Error> },
}

/// A write that is not confirmed yet, and what follows from it.
struct OutboxEntry {
    ticket: u64,
    since: Instant,
    events: Vec<Arc<v1::Event>>,
    effects: Vec<Effect>,
    failpoints: Failpoints,
}

/// Failpoints of a write: one before it is handed to the writer, and one after it is on disk.
type Failpoints = BTreeSet<[&'static str; 2]>;

pub(crate) struct Outbox {
    pub(crate) history: History,
    followers: broadcast::Sender<Arc<v1::Event>>,
    pub(crate) intents: PendingCommands,
    holds: BTreeMap<HoldKey, bool>,
    /// Sequence number of the last event.
    pub(crate) last: u64,
    draft: Write,
    effects: Vec<Effect>,
    failpoints: Failpoints,
    waiting: VecDeque<OutboxEntry>,
    /// Set while the disk does not answer: when the oldest write was handed over, and its ticket.
    stuck: Option<(DateTime<Utc>, u64)>,
    /// Whether the last event about the state of the history said that it is not written.
    failure_reported: bool,
    /// The file of the history. `None`: in memory only.
    path: Option<PathBuf>,
    /// How long decisions have waited for the disk.
    pub(crate) write_latency: Histogram,
    /// `None`: there is no other supervisor.
    pub(crate) lease: Option<Lease>,
}

impl Outbox {
    /// Continues with the state that an earlier supervisor left. `path` is the file of the history, if it has
    /// one.
    pub(crate) fn new(
        history: History,
        followers: broadcast::Sender<Arc<v1::Event>>,
        state: &State,
        path: Option<PathBuf>,
        lease: Option<Lease>,
    ) -> Self {
        Self {
            history,
            followers,
            intents: PendingCommands::new(state.intents.clone(), state.last_intent),
            holds: state.holds.iter().cloned().collect(),
            last: state.last_sequence,
            draft: Write::default(),
            effects: Vec::new(),
            failpoints: Failpoints::new(),
            waiting: VecDeque::new(),
            stuck: None,
            failure_reported: false,
            path,
            write_latency: Histogram::new(WRITE_BUCKETS),
            lease,
        }
    }

    /// The channel on which followers get events.
    pub(crate) fn followers() -> broadcast::Sender<Arc<v1::Event>> {
        broadcast::Sender::new(MAX_FOLLOWER_LAG)
    }

    // --- drafting ---

    /// Adds an event and gives it the next sequence number.
    pub(crate) fn event(&mut self, mut event: v1::Event) {
        self.last += 1;
        event.sequence = self.last;
        self.draft.events.push(Arc::new(event));
    }

    /// Adds an error that was reported.
    pub(crate) fn error(&mut self, error: Arc<v1::Error>) {
        self.draft.errors.push((Utc::now().timestamp_millis(), error));
    }

    /// Notes that a node is connected, and which wards it hosts now.
    pub(crate) fn attends(&mut self, node: KnownNode) {
        self.draft.changes.push(Change::Attends(Box::new(node)));
    }

    /// Notes that a node has disconnected. `for_good`: it does not intend to come back.
    pub(crate) fn away(&mut self, node: &str, for_good: bool) {
        let away = Away { at: Utc::now().timestamp_millis(), for_good };
        self.draft.changes.push(Change::Away { node: node.to_owned(), away });
    }

    /// Adds something to do once the current draft is written.
    pub(crate) fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Opens an intent.
    pub(crate) fn intend(&mut self, intent: PendingCommand) {
        if restarts(intent.aim) {
            self.failpoints.insert(["restart-decided", "restart-written"]);
        }
        let changes = self.intents.open(intent);
        self.draft.changes.extend(changes);
    }

    /// Closes an intent, because its effect was seen or is no longer expected.
    pub(crate) fn settle(&mut self, node: &str, ward: &str, lane: Lane, outcome: impl Into<String>) {
        let Some(PendingCommand { id, aim, .. }) = self.intents.take(node, ward, lane) else { return };
        if restarts(aim) {
            self.failpoints.insert(["restart-closing", "restart-closed"]);
        }
        let at = Utc::now().timestamp_millis();
        self.draft.changes.push(Change::Close { id, at, outcome: outcome.into() });
    }

    /// Notes that a ward has to stay down, whoever is its steward.
    pub(crate) fn hold(&mut self, node: &str, ward: &str, quarantined: bool) {
        let ward = (node.to_owned(), ward.to_owned());
        if self.holds.insert(ward.clone(), quarantined) != Some(quarantined) {
            self.draft.changes.push(Change::Hold { ward, quarantined });
        }
    }

    /// Notes that a ward may run again.
    pub(crate) fn release(&mut self, node: &str, ward: &str) {
        let ward = (node.to_owned(), ward.to_owned());
        if self.holds.remove(&ward).is_some() {
            self.draft.changes.push(Change::Release { ward });
        }
    }

    /// Whether a ward has to stay down.
    pub(crate) fn is_held(&self, node: &str, ward: &str) -> bool {
        self.holds.contains_key(&(node.to_owned(), ward.to_owned()))
    }

    /// Forgets a node, with its intents and the holds on its wards.
    pub(crate) fn forget(&mut self, node: &str) {
        for intent in self.intents.of_node(node) {
            self.settle(node, &intent.ward, intent.aim.lane(), "its node was forgotten");
        }
        let holds = self.holds.extract_if(.., |(name, _), _| name == node);
        self.draft.changes.extend(holds.map(|(ward, _)| Change::Release { ward }));
        self.draft.changes.push(Change::Forget { node: node.to_owned() });
    }

    // --- writing ---

    /// Hands the draft to the writer.
    pub(crate) fn commit(&mut self) {
        if self.draft.is_empty() && self.effects.is_empty() {
            return;
        }
        let failpoints = std::mem::take(&mut self.failpoints);
        failpoints.iter().for_each(|[before, _]| failpoint::reach(before));
        let write = std::mem::take(&mut self.draft);
        let events = write.events.clone();
        let ticket = self.history.push(write);
        let effects = std::mem::take(&mut self.effects);
        self.waiting.push_back(OutboxEntry { ticket, since: Instant::now(), events, effects, failpoints });
    }

    /// When the oldest write has waited for too long.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.waiting.front().map(|waiting| waiting.since + self.patience())
    }

    fn patience(&self) -> Duration {
        self.lease.as_ref().map_or(DISK_TIMEOUT, |lease| DISK_TIMEOUT.max(lease.length() * 2 / 3))
    }

    /// Whether this supervisor may decide.
    pub(crate) fn has_authority(&self) -> bool {
        self.lease.as_ref().is_none_or(|lease| lease.why_ended().is_none())
    }

    /// The effects that may be carried out now. Their events have been sent to followers.
    pub(crate) fn ready(&mut self) -> Vec<Effect> {
        let progress = self.history.progress();
        if self.stuck.is_some_and(|(_, owed)| progress.written >= owed) {
            tracing::info!("history: the disk answers again");
            self.stuck = None;
        }
        let mut ready = Vec::new();
        while let Some(first) = self.waiting.front() {
            let written = first.ticket <= progress.written;
            let late = first.since.elapsed() >= self.patience();
            if let Some(lease) = self.lease.as_ref().filter(|_| !written || !self.has_authority()) {
                if late {
                    let why = progress.failing.as_ref().map_or("it takes too long", |failing| &failing.why);
                    lease.give_up(format!("it cannot write the history: {why}"));
                }
                break;
            }
            if late && !written && progress.failing.is_none() && self.stuck.is_none() {
                tracing::error!(
                    "history: the disk has not answered for {DISK_TIMEOUT:?}; the supervisor keeps working \
                     from memory"
                );
                self.stuck = Some((Utc::now() - first.since.elapsed(), first.ticket));
            }
            if !(written || progress.failing.is_some() || self.stuck.is_some()) {
                break;
            }
            let Some(waiting) = self.waiting.pop_front() else { break };
            if !waiting.events.is_empty() {
                self.write_latency.observe(waiting.since.elapsed());
            }
            waiting.failpoints.iter().for_each(|[_, after]| failpoint::reach(after));
            for event in waiting.events {
                // Sending fails if nobody follows.
                let _ = self.followers.send(event);
            }
            ready.extend(waiting.effects);
        }
        ready
    }

    /// Since when the history has not been written, and why. `None` if it is being written.
    pub(crate) fn failing(&self) -> Option<Failing> {
        let why = "the disk does not answer".to_owned();
        let stuck = self.stuck.map(|(since, _)| Failing { since, why });
        self.history.progress().failing.or(stuck)
    }

    /// Text for an event if the history has stopped being written, or is written again.
    pub(crate) fn status_change(&mut self) -> Option<String> {
        let failing = self.failing();
        if failing.is_some() == std::mem::replace(&mut self.failure_reported, failing.is_some()) {
            return None;
        }
        Some(match failing {
            Some(Failing { why, .. }) if self.lease.is_some() => {
                format!("the history is not written: {why}; decisions wait")
            }
            Some(Failing { why, .. }) => {
                format!("the history is not written: {why}; the supervisor keeps working from memory")
            }
            None => match self.history.progress().dropped {
                0 => "the history is written again, nothing is missing".to_owned(),
                lost => format!(
                    "the history is written again; {lost} events or errors have been lost since the supervisor \
                     started"
                ),
            },
        })
    }

    /// The state of the history, for snapshots.
    pub(crate) fn status(&self) -> v1::History {
        let (progress, failing) = (self.history.progress(), self.failing());
        v1::History {
            durable: self.path.is_some(),
            path: self.path.as_ref().map_or_default(|path| path.display().to_string()),
            bytes: progress.used,
            max_bytes: self.history.retention.borrow().max_bytes,
            not_written_since: failing.as_ref().map(|failing| timestamp(failing.since)),
            not_written_why: failing.map_or_default(|failing| failing.why),
            dropped: progress.dropped,
        }
    }

    /// Writes what is left, and closes the history.
    pub(crate) async fn close(mut self) {
        self.commit();
        self.history.close().await;
    }
}

/// Whether the effect is that something restarts: a ward, or the process of a node.
fn restarts(aim: CommandKind) -> bool {
    aim.is_restart() || aim == CommandKind::RestartNode
}

/// The open intents: at most one per ward, and one per node and [`Lane`].
#[derive(Debug, Default)]
pub(crate) struct PendingCommands {
    open: BTreeMap<(String, String, Lane), PendingCommand>,
    last: u64,
}

impl PendingCommands {
    pub(crate) fn new(open: Vec<PendingCommand>, last: u64) -> Self {
        let key = |intent: &PendingCommand| (intent.node.clone(), intent.ward.clone(), intent.aim.lane());
        Self { open: open.into_iter().map(|intent| (key(&intent), intent)).collect(), last }
    }

    /// Opens an intent. If one with the same aim for the same incarnation is open, it is updated. Any other
    /// open intent about the same subject is closed.
    pub(crate) fn open(&mut self, mut intent: PendingCommand) -> Vec<Change> {
        let key = (intent.node.clone(), intent.ward.clone(), intent.aim.lane());
        let mut changes = Vec::new();
        match self.open.get(&key) {
            Some(old) if old.aim == intent.aim && old.incarnation == intent.incarnation => intent.id = old.id,
            old => {
                if let Some(old) = old {
                    let outcome = "a newer decision replaced it".to_owned();
                    changes.push(Change::Close { id: old.id, at: intent.decided_at, outcome });
                }
                self.last += 1;
                intent.id = self.last;
            }
        }
        changes.push(Change::Open(intent.clone()));
        self.open.insert(key, intent);
        changes
    }

    pub(crate) fn get(&self, node: &str, ward: &str, lane: Lane) -> Option<&PendingCommand> {
        self.open.get(&(node.to_owned(), ward.to_owned(), lane))
    }

    pub(crate) fn take(&mut self, node: &str, ward: &str, lane: Lane) -> Option<PendingCommand> {
        self.open.remove(&(node.to_owned(), ward.to_owned(), lane))
    }

    /// Operators' orders for nodes. A node may never have received them.
    pub(crate) fn orders(&self) -> impl Iterator<Item = &PendingCommand> {
        self.open.values().filter(|intent| intent.aim.is_order())
    }

    /// All intents about a node and its wards.
    pub(crate) fn of_node(&self, node: &str) -> Vec<PendingCommand> {
        let from = (node.to_owned(), String::new(), Lane::Ward);
        self.open.range(from..).take_while(|((name, ..), _)| name == node).map(|(_, i)| i.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::oneshot, time::timeout};

    use super::*;
    use crate::history::{disk::Disk, store::Retention};

    /// The history is on a slow disk: each write waits until the test sends a message.
    fn outbox() -> (Outbox, std::sync::mpsc::Sender<()>, broadcast::Receiver<Arc<v1::Event>>) {
        let (answer, waits) = std::sync::mpsc::channel();
        let store = Disk::default().with(Box::new(move |_| {
            // Fails if the test has ended. The write succeeds, so that the writer can end too.
            let _ = waits.recv();
            Ok(())
        }));
        let retention = Retention { max_age: Duration::from_secs(1 << 40), max_bytes: u64::MAX };
        let (history, followers) = (History::start(store, retention, 0), Outbox::followers());
        let follower = followers.subscribe();
        let state = State { last_sequence: 7, ..State::default() };
        let outbox = Outbox::new(history, followers, &state, None, None);
        (outbox, answer, follower)
    }

    fn draft(outbox: &mut Outbox) {
        outbox.event(v1::Event::default());
        outbox.effect(Effect::Answer { to: oneshot::channel().0, accepted: Ok(()) });
        outbox.commit();
    }

    async fn progress(outbox: &mut Outbox) {
        timeout(Duration::from_secs(20), outbox.history.progressed()).await.expect("no progress");
    }

    #[tokio::test]
    async fn nothing_takes_effect_before_it_is_written() {
        let (mut outbox, answer, mut follower) = outbox();
        draft(&mut outbox);
        assert!(outbox.ready().is_empty());
        assert!(follower.try_recv().is_err());
        answer.send(()).unwrap();
        progress(&mut outbox).await;
        assert_eq!(outbox.ready().len(), 1);
        assert_eq!(follower.try_recv().unwrap().sequence, 8);
        assert_eq!(outbox.status_change(), None);
    }

    #[tokio::test]
    async fn a_disk_that_does_not_answer_is_reported_and_holds_up_nothing_after_the_timeout() {
        let (mut outbox, answer, mut follower) = outbox();
        draft(&mut outbox);
        outbox.waiting[0].since -= DISK_TIMEOUT;
        assert!(outbox.due().unwrap() <= Instant::now());
        assert_eq!(outbox.ready().len(), 1);
        assert_eq!(follower.try_recv().unwrap().sequence, 8);
        assert!(
            outbox
                .status_change()
                .unwrap()
                .contains("the disk does not answer; the supervisor keeps working from memory")
        );
        // Until the disk answers, nothing waits for it.
        draft(&mut outbox);
        assert_eq!(outbox.ready().len(), 1);
        let since = outbox.status().not_written_since.unwrap();
        assert!(since.seconds <= Utc::now().timestamp() - 2, "it counts from the oldest write");
        answer.send(()).unwrap();
        progress(&mut outbox).await;
        assert!(outbox.ready().is_empty());
        assert_eq!(outbox.failing().map(|failing| failing.why), None);
        assert_eq!(outbox.status_change().unwrap(), "the history is written again, nothing is missing");
        draft(&mut outbox);
        assert!(outbox.ready().is_empty(), "effects wait for the disk again");
    }

    #[tokio::test]
    async fn a_hold_is_written_once_and_lifted_once() {
        let (mut outbox, _answer, _follower) = outbox();
        for _ in 0..2 {
            outbox.hold("n", "w", true);
        }
        assert!(outbox.is_held("n", "w"));
        outbox.forget("n");
        outbox.release("n", "w");
        let ward = ("n".to_owned(), "w".to_owned());
        assert_eq!(
            outbox.draft.changes,
            [
                Change::Hold { ward: ward.clone(), quarantined: true },
                Change::Release { ward },
                Change::Forget { node: "n".into() }
            ]
        );
    }
}
