//! What the supervisor knows about a node and its wards in addition to the steward: addresses, the node's
//! clock, signs of life and resource use.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use chrono::{DateTime, Utc};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tonic::Status;
use uuid::Uuid;
use wardkeep_proto::{duration, v1};
use wardkeep_report::names::short_name;
use wardkeep_server::wire;
use wardkeep_steward::{Beats, GroupSpec, Phase, Slots, Steward, Verdict, WardId, WardView};

use crate::{
    fleet::{
        clock::Clock,
        memory_growth::Trend,
        messages::{ConfigRequest, OutputAnswer, SessionId},
    },
    history::store::{HoldKey, KnownNode},
};

/// All known nodes, by name.
pub(crate) type Nodes = BTreeMap<Arc<str>, NodeRecord>;

/// The open session of a node. `None` if it is disconnected or unknown.
pub(crate) fn session<'a>(nodes: &'a Nodes, node: &str) -> Option<&'a Session> {
    nodes.get(node)?.session.as_ref()
}

pub(crate) fn is_unreachable(steward: &Steward, node: &str) -> bool {
    steward.node(node).is_some_and(|view| view.verdict == Verdict::Unreachable)
}

/// The steward's view of a ward, if the ward is running or starting.
pub(crate) fn live_ward<'a>(steward: &'a Steward, ward: &WardId) -> Option<WardView<'a>> {
    steward.ward(ward).filter(|view| matches!(view.phase, Phase::Running | Phase::Starting))
}

/// How long after the loss of a node a delayed `Hello` from an earlier boot may still arrive.
const LATE_HELLO_WINDOW: Duration = Duration::from_secs(15);

/// One node, connected or not.
#[derive(Default)]
pub(crate) struct NodeRecord {
    pub(crate) info: v1::NodeInfo,
    pub(crate) boot: Uuid,
    pub(crate) session: Option<Session>,
    /// Wards by slot. The node numbers the slots for each session.
    pub(crate) wards: BTreeMap<u32, WardRecord>,
    slots: HashMap<Arc<str>, u32>,
    /// Lowest slot that a joining ward may have. No slot is used twice in a session.
    pub(crate) next_slot: u32,
    /// The steward's slot for the next ward that joins.
    next_steward_slot: u32,
    /// The groups that the node declares.
    pub(crate) groups: Vec<GroupSpec>,
    pub(crate) draining: bool,
    pub(crate) leaked_threads: u32,
    pub(crate) resident_bytes: u64,
    pub(crate) shortages: Option<v1::Shortages>,
    pub(crate) memory_growth: Option<v1::MemoryGrowth>,
    memory: Option<(Instant, Trend)>,
    pub(crate) last_report_at: Option<DateTime<Utc>>,
    pub(crate) clock: Clock,
    /// Since when it has been disconnected.
    pub(crate) away_since: Option<DateTime<Utc>>,
    /// Whether it said goodbye for good, or its container was stopped or removed.
    pub(crate) left: bool,
    /// How long after its goodbye it may still be working.
    pub(crate) stops_within: Option<Duration>,
    /// The engine did not know the container that its launcher names, although the node was running.
    pub(crate) has_unknown_container: bool,
    /// Whether it is known from an earlier supervisor only. The steward knows nothing about its wards until
    /// it connects.
    pub(crate) recalled: bool,
    /// Sequence number of the latest event that was imported from the node's own steward. Each boot counts
    /// from the beginning.
    pub(crate) last_history_sequence: u64,
    /// When its last session ended without a goodbye.
    pub(crate) lost_at: Option<Instant>,
    /// `None` until the node has reported them.
    pub(crate) releases: Option<v1::ReleaseHashes>,
}

/// One ward of a node.
pub(crate) struct WardRecord {
    pub(crate) name: Arc<str>,
    pub(crate) ward: v1::Ward,
    activity: Activity,
    /// Its slot as the steward counts: wards are numbered in the order in which they were reported.
    steward_slot: u32,
    progress: Progress,
    /// Memory of a running program, and when it was first measured.
    memory: Option<Box<(Instant, Trend)>>,
}

impl WardRecord {
    fn new(ward: v1::Ward, steward_slot: u32) -> Self {
        let name = short_name(&ward).into();
        let progress = progress(ward.incarnation, ward.state());
        Self { name, ward, activity: Activity::default(), steward_slot, progress, memory: None }
    }
}

/// The latest incarnation that a node has reported, and the stage it has reached. Never goes back within a
/// boot.
type Progress = (u64, Stage);

/// In the order in which an incarnation goes through them.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Stage {
    Starting,
    Running,
    Stopping,
    Ended,
}

fn progress(incarnation: u64, state: v1::WardState) -> Progress {
    let stage = match state {
        v1::WardState::Starting => Stage::Starting,
        v1::WardState::Running => Stage::Running,
        v1::WardState::Stopping => Stage::Stopping,
        _ => Stage::Ended,
    };
    (incarnation, stage)
}

/// When a ward last showed a sign of life. Empty for a ward that neither pulses nor works.
#[derive(Clone, Copy, Default)]
struct Activity {
    last_seen: Option<Instant>,
    /// Age of its oldest unit of work, and when that was reported.
    oldest: Option<(Duration, Instant)>,
}

/// An open session of a node, with the requests that the node has not answered yet. They end with the
/// session: whoever waits for an answer then sees a closed channel.
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) down: mpsc::Sender<Result<v1::StewardMessage, Status>>,
    last_request: u64,
    output_reads: HashMap<u64, oneshot::Sender<OutputAnswer>>,
    config_requests: HashMap<u64, ConfigRequest>,
    /// Where the answers to searches for attempts go.
    searches: HashMap<u64, mpsc::Sender<Vec<v1::EndedAttempt>>>,
}

impl Session {
    pub(crate) fn new(id: SessionId, down: mpsc::Sender<Result<v1::StewardMessage, Status>>) -> Self {
        Self {
            id,
            down,
            last_request: 0,
            output_reads: HashMap::new(),
            config_requests: HashMap::new(),
            searches: HashMap::new(),
        }
    }

    /// Asks the node for attempts, unless it has yet to answer a few such questions. They must not fill its queue.
    pub(crate) fn find_attempts(
        &mut self,
        asked: &v1::FindAttempts,
        answers: &mpsc::Sender<Vec<v1::EndedAttempt>>,
    ) {
        self.searches.retain(|_, answers| !answers.is_closed());
        if self.searches.len() >= 4 || self.down.capacity() < self.down.max_capacity() / 2 {
            return;
        }
        let id = self.next_request();
        let kind = Some(v1::steward_message::Kind::FindAttempts(v1::FindAttempts { id, ..asked.clone() }));
        if self.down.try_send(Ok(v1::StewardMessage { kind })).is_ok() {
            self.searches.insert(id, answers.clone());
        }
    }

    /// The ID for the next command or question.
    pub(crate) fn next_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }

    /// Has `answer` receive the node's output. Returns the ID for the question.
    pub(crate) fn expect_output(&mut self, answer: oneshot::Sender<OutputAnswer>) -> u64 {
        // What remains open belongs to readers that have gone.
        self.output_reads.retain(|_, answer| !answer.is_closed());
        let id = self.next_request();
        self.output_reads.insert(id, answer);
        id
    }

    /// The node was told to apply its configuration file.
    pub(crate) fn expect_config(&mut self, command: u64, wanted: ConfigRequest) {
        // Forget requests whose callers have gone.
        self.config_requests.retain(|_, wanted| !wanted.answer.is_closed());
        self.config_requests.insert(command, wanted);
    }
}

impl NodeRecord {
    pub(crate) fn new(hello: &v1::Hello, boot: Uuid, session: Session, peer: Option<IpAddr>) -> Self {
        let mut record = Self::from_hello(hello, boot);
        record.info.uri = reachable_at(&record.info.uri, peer);
        record.session = Some(session);
        record
    }

    /// Restores a node that an earlier supervisor knew. `began` is the start of this supervisor, and the time
    /// since which the node is missing if the history has no earlier one.
    pub(crate) fn recalled(known: &KnownNode, holds: &BTreeMap<HoldKey, bool>, began: DateTime<Utc>) -> Self {
        let boot = known.hello.node.as_ref().and_then(|info| Uuid::parse_str(&info.boot_id).ok());
        let mut record = Self::from_hello(&known.hello, boot.unwrap_or_default());
        let since = known.away.and_then(|away| DateTime::from_timestamp_millis(away.at));
        record.away_since = Some(since.unwrap_or(began));
        record.left = known.away.is_some_and(|away| away.for_good);
        record.recalled = true;
        for known in record.wards.values_mut() {
            let ward = &mut known.ward;
            ward.node.clone_from(&record.info.name);
            let rests = holds.get(&(ward.node.clone(), known.name.to_string()));
            ward.held = rests.is_some();
            ward.state = match rests {
                None => v1::WardState::Unknown,
                Some(true) => v1::WardState::Quarantined,
                Some(false) => v1::WardState::Stopped,
            }
            .into();
            ward.verdict = v1::Verdict::Unreachable.into();
        }
        record
    }

    /// What the next supervisor has to know about the node.
    pub(crate) fn known(&self) -> KnownNode {
        let ward = |known: &WardRecord| v1::Ward { spec: known.ward.spec.clone(), ..Default::default() };
        let hello = v1::Hello {
            node: Some(self.info.clone()),
            wards: self.wards.values().map(ward).collect(),
            ..Default::default()
        };
        KnownNode { name: self.info.name.clone(), hello, away: None }
    }

    fn from_hello(hello: &v1::Hello, boot: Uuid) -> Self {
        let clock = Clock::new(hello.at, Utc::now());
        let mut info = hello.node.clone().unwrap_or_default();
        info.started_at = clock.to_local(info.started_at);
        let dated =
            |ward: &v1::Ward| v1::Ward { started_at: clock.to_local(ward.started_at), ..ward.clone() };
        let known = hello.wards.iter().map(dated).zip(0..).map(|(ward, slot)| WardRecord::new(ward, slot));
        let wards: BTreeMap<_, _> = slots(hello).zip(known).collect();
        Self {
            slots: wards.iter().map(|(slot, known)| (known.name.clone(), *slot)).collect(),
            next_slot: wards.last_key_value().map_or(0, |(slot, _)| slot.saturating_add(1)),
            next_steward_slot: u32::try_from(wards.len()).unwrap_or(u32::MAX),
            wards,
            groups: hello.groups.iter().map(wire::group_spec).collect(),
            info,
            boot,
            draining: hello.draining,
            clock,
            last_history_sequence: hello.history.iter().map(|event| event.sequence).max().unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Why this `Hello` counts as delayed. `None` if it may be new.
    pub(crate) fn outdated(&self, hello: &v1::Hello, boot: Uuid) -> Option<String> {
        // If a `Hello` from an earlier boot were accepted, the wards of the later boot would count as gone. A
        // node whose clock was set back is refused, too, but only for a moment.
        if boot < self.boot && self.lost_at.is_some_and(|at| at.elapsed() < LATE_HELLO_WINDOW) {
            return Some(format!(
                "its boot ID is older than that of the node which had this name just now; such a Hello counts \
                 as delayed for up to {LATE_HELLO_WINDOW:?}"
            ));
        }
        let behind = |(ward, slot): (&v1::Ward, u32)| {
            // A ward that left and joined again has a new slot, and its incarnations start over.
            let known = self.slot(short_name(ward)).filter(|known| *known >= slot);
            let known = known.and_then(|slot| self.wards.get(&slot));
            known.is_some_and(|known| known.progress > progress(ward.incarnation, ward.state()))
        };
        let is_behind = boot == self.boot && hello.wards.iter().zip(slots(hello)).any(behind);
        is_behind.then(|| "its Hello is older than what it has already reported".to_owned())
    }

    /// Adds a ward, or updates the description of a known one.
    ///
    /// # Errors
    /// Fails with a one-line text if the slot belongs, or did belong, to another ward.
    pub(crate) fn join(&mut self, slot: u32, ward: v1::Ward) -> Result<(), String> {
        let mut known = WardRecord::new(ward, self.next_steward_slot);
        match (self.slots.get(&known.name), self.wards.get(&slot)) {
            (Some(joined), Some(before)) if *joined == slot => {
                (known.activity, known.steward_slot) = (before.activity, before.steward_slot);
                known.ward.results.clone_from(&before.ward.results);
                known.ward.dependencies.clone_from(&before.ward.dependencies);
            }
            (None, None) if slot >= self.next_slot => {
                self.next_slot = slot.saturating_add(1);
                self.next_steward_slot += 1;
            }
            _ => return Err(format!("ward {} joins in slot {slot}, which is not free", known.name)),
        }
        self.slots.insert(known.name.clone(), slot);
        self.wards.insert(slot, known);
        Ok(())
    }

    /// Removes the ward in a slot, if there is one, and returns its name.
    pub(crate) fn leave(&mut self, slot: u32) -> Option<Arc<str>> {
        let known = self.wards.remove(&slot)?;
        self.slots.remove(&known.name);
        Some(known.name)
    }

    pub(crate) fn ward(&self, name: &str) -> Option<&v1::Ward> {
        self.wards.get(&self.slot(name)?).map(|known| &known.ward)
    }

    /// Whether the node's last word on this ward is that it starts.
    pub(crate) fn is_starting(&self, name: &str) -> bool {
        let known = self.slot(name).and_then(|slot| self.wards.get(&slot));
        known.is_some_and(|known| matches!(known.progress, (_, Stage::Starting)))
    }

    /// Takes over the signs of life in a report, and converts its slots to those of the steward. The steward
    /// does not count wards that left before the session began, and wards that have left since are removed
    /// from the report.
    pub(crate) fn apply_report(&mut self, beats: &mut Beats) {
        let now = Instant::now();
        let wards = &mut self.wards;
        let mut pulsed = Slots::default();
        for run in beats.pulsed.runs() {
            for (_, known) in wards.range_mut(run.clone()) {
                known.activity.last_seen = Some(now);
                pulsed.push(known.steward_slot);
            }
        }
        beats.pulsed = pulsed;
        beats.worked.retain_mut(|beat| {
            let Some(WardRecord { activity, steward_slot, .. }) = wards.get_mut(&beat.slot) else {
                return false;
            };
            if beat.begun > 0 || beat.ended > 0 {
                activity.last_seen = Some(now);
            }
            activity.oldest = beat.oldest.map(|age| (age, now));
            beat.slot = *steward_slot;
            true
        });
    }

    /// The node has answered a request for output.
    pub(crate) fn answer_output(&mut self, output: v1::Output) {
        let session = self.session.as_mut();
        if let Some(answer) = session.and_then(|session| session.output_reads.remove(&output.id)) {
            let _ = answer.send(Ok((self.boot, output)));
        }
    }

    /// The request that led to this command, if the node was to apply its configuration file.
    pub(crate) fn take_config_request(&mut self, command: u64) -> Option<ConfigRequest> {
        self.session.as_mut()?.config_requests.remove(&command)
    }

    /// The latest signs of life of a ward, or of the node alone.
    pub(crate) fn evidence(&self, ward: Option<&str>) -> v1::Evidence {
        let activity = ward.and_then(|ward| self.wards.get(&self.slot(ward)?)).map(|known| known.activity);
        let oldest =
            activity.and_then(|activity| activity.oldest).map(|(age, at)| age.saturating_add(at.elapsed()));
        let silent = self.last_report_at.and_then(|at| (Utc::now() - at).to_std().ok());
        v1::Evidence {
            last_pulse: activity.and_then(|activity| activity.last_seen).map(|at| duration(at.elapsed())),
            oldest_work: oldest.map(duration),
            last_report: silent.map(duration),
        }
    }

    /// The group of a ward. Empty if it is in none.
    pub(crate) fn group(&self, ward: &str) -> String {
        let spec = self.ward(ward).and_then(|ward| ward.spec.as_ref());
        spec.map_or_default(|spec| spec.group.clone())
    }

    pub(crate) fn slot(&self, ward: &str) -> Option<u32> {
        self.slots.get(ward).copied()
    }

    /// Notes whether the node has to keep a ward down.
    pub(crate) fn hold(&mut self, ward: &str, held: bool) {
        if let Some(known) = self.slot(ward).and_then(|slot| self.wards.get_mut(&slot)) {
            known.ward.held = held;
        }
    }

    /// Takes over the calls of services, and the resource use of programs. Memory growth is measured in a time window of length
    /// `window`.
    pub(crate) fn apply_usages(&mut self, usages: v1::Usages, window: Duration) {
        for measured in usages.wards {
            let Some(known) = self.wards.get_mut(&measured.slot) else { continue };
            // A program that serves has both, but they are measured at different times.
            if let Some(calls) = measured.calls {
                let refusing_since = self.clock.to_local(calls.refusing_since);
                known.ward.calls = Some(v1::CallLoad { refusing_since, ..calls });
            }
            if let Some(mut results) = measured.results {
                for part in results.all.iter_mut().chain(&mut results.methods).chain(&mut results.copies) {
                    part.failing_since = self.clock.to_local(part.failing_since);
                    part.failure
                        .iter_mut()
                        .for_each(|it| it.occurred_at = self.clock.to_local(it.occurred_at));
                }
                known.ward.results = Some(results);
            }
            if let Some(mut dependencies) = measured.dependencies {
                for part in dependencies.methods.iter_mut().filter_map(|it| it.results.as_mut()) {
                    part.failing_since = self.clock.to_local(part.failing_since);
                }
                known.ward.dependencies = Some(dependencies);
            }
            let Some(mut usage) = measured.usage else { continue };
            let before = known.ward.usage.take();
            usage.at = self.clock.to_local(usage.at);
            usage.cpu_cores = before.and_then(|before| cores(&before, &usage));
            let (since, trend) =
                &mut **known.memory.get_or_insert_with(|| Box::new((Instant::now(), Trend::new(window))));
            known.ward.memory_growth = trend.add(since.elapsed(), usage.resident_bytes);
            known.ward.usage = Some(usage);
        }
    }

    /// Applies a measurement of the node's own memory.
    pub(crate) fn apply_memory(&mut self, bytes: u64, window: Duration) {
        let (since, trend) = self.memory.get_or_insert_with(|| (Instant::now(), Trend::new(window)));
        (self.resident_bytes, self.memory_growth) = (bytes, trend.add(since.elapsed(), bytes));
    }

    /// Passes on the attempts that the node has found.
    pub(crate) fn answer_search(&mut self, mut found: v1::FoundAttempts) {
        let Some(answers) = self.session.as_mut().and_then(|it| it.searches.remove(&found.id)) else {
            return;
        };
        for attempt in &mut found.attempts {
            (attempt.node, attempt.arrived_at) =
                (self.info.name.clone(), self.clock.to_local(attempt.arrived_at));
        }
        // The operator may have given up.
        let _ = answers.try_send(found.attempts);
    }

    /// Applies a change that the node has reported about a ward, and returns its name. `None` if no ward has the slot.
    pub(crate) fn apply(&mut self, change: &v1::WardChange) -> Option<Arc<str>> {
        let known = self.wards.get_mut(&change.slot)?;
        let before = std::mem::replace(&mut known.progress, progress(change.incarnation, change.state()));
        let ward = &mut known.ward;
        // A ward that is starting may report its status several times. Only the first report is the
        // beginning.
        let begins = change.state() == v1::WardState::Starting && before.0 != change.incarnation;
        ward.status.clone_from(&change.status);
        // More containers need more memory.
        if ward.copies.as_ref().map(|it| it.wanted) != change.copies.as_ref().map(|it| it.wanted) {
            (ward.memory_growth, known.memory) = (None, None);
        }
        ward.copies.clone_from(&change.copies);
        ward.crashes.clone_from(&change.crashes);
        ward.links.clone_from(&change.links);
        ward.fenced_replies = change.fenced_replies;
        if begins || change.state() == v1::WardState::Stopped {
            (ward.usage, ward.calls, ward.memory_growth, known.memory) = (None, None, None, None);
        }
        if begins {
            known.activity = Activity::default();
            ward.started_at = self.clock.to_local(change.at);
            ward.held = false;
            ward.failed = false;
        }
        if let Some(exit) = &change.exit {
            ward.failed = !matches!(exit.kind(), v1::ExitKind::Done | v1::ExitKind::Stopped);
        }
        let of_copy =
            change.copy_exit.as_ref().filter(|it| it.is_unclean_stop).and_then(|it| it.error.as_ref());
        if let Some(error) = change.exit.as_ref().and_then(|exit| exit.error.as_ref()).or(of_copy) {
            ward.last_error_id.clone_from(&error.id);
            let brief = v1::Error { id: error.id.clone(), what: error.what.clone(), ..Default::default() };
            ward.last_exit_error = Some(Box::new(brief));
        }
        Some(known.name.clone())
    }
}

/// The average number of CPU cores that a program used between two measurements. `None` if the process has
/// changed, or the node's clock was set back.
pub(crate) fn cores(before: &v1::ProcessUsage, now: &v1::ProcessUsage) -> Option<f64> {
    let at = |usage: &v1::ProcessUsage| SystemTime::try_from(usage.at?).ok();
    let cpu = |usage: &v1::ProcessUsage| Duration::try_from(usage.cpu?).ok();
    let elapsed = at(now)?.duration_since(at(before)?).ok().filter(|elapsed| !elapsed.is_zero())?;
    let used = cpu(now)?.checked_sub(cpu(before)?).filter(|_| before.pid == now.pid)?;
    Some(used.as_secs_f64() / elapsed.as_secs_f64())
}

/// The slots of the wards in a `Hello`. If it does not list them, wards are numbered from 0.
pub(crate) fn slots(hello: &v1::Hello) -> impl Iterator<Item = u32> {
    let count = u32::try_from(hello.wards.len()).unwrap_or(u32::MAX);
    let positions = if hello.slots.is_empty() { 0..count } else { 0..0 };
    positions.chain(hello.slots.iter().copied())
}

/// Replaces an unspecified address (`0.0.0.0` or `[::]`) by the one that the node's session comes from.
pub(crate) fn reachable_at(uri: &str, peer: Option<IpAddr>) -> String {
    let (Ok(parsed), Some(peer)) = (uri.parse::<http::Uri>(), peer) else { return uri.to_owned() };
    let host = parsed.host().unwrap_or_default();
    if !matches!(host, "0.0.0.0" | "[::]" | "::") {
        return uri.to_owned();
    }
    let port = parsed.port_u16().unwrap_or(80);
    format!("{}://{}", parsed.scheme_str().unwrap_or("http"), std::net::SocketAddr::new(peer, port))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// One node, with an open session.
    pub(crate) fn connected(name: &str) -> Nodes {
        let info = v1::NodeInfo { name: name.to_owned(), ..Default::default() };
        let session = Some(Session::new(SessionId::next(), mpsc::channel(1).0));
        Nodes::from([(name.into(), NodeRecord { info, session, ..Default::default() })])
    }
}
