//! The type [`Steward`]: takes one event and a time, returns actions.
//!
//! A step first handles the event. Then it *settles*: it does everything that is due, continues the plans of
//! groups, and recomputes the wake-up time of whatever was touched.
//!
//! Everything that can end in a verdict is measured in *active time*. This is real time minus the periods in
//! which the steward itself was late, so that nobody is blamed for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use crate::{
    state::{Group, Memory, Node, Origin, Table, Tries, Wait, Ward, seconds},
    timing::{Agenda, Alarms, Budget, Detector, Key, NEVER, SUSPICION_PHI, deviations, nanos},
    types::{
        Action, Asked, Cause, Config, Event, GroupSpec, GroupView, Member, NodeName, NodeView, Note, PERIOD,
        Reach, Retry, Time, Verdict, WardId, WardRules, WardSpec, WardView, What,
    },
};

/// Upper bound for the rounds of a step. A few are enough. The limit only guards against a bug that would
/// make it loop.
const MAX_SETTLE_ROUNDS: usize = 64;

/// Superseded alarms are removed when there are more than this, plus one for every eight wards.
const MAX_STALE_ALARMS: usize = 1_024;

/// Decides which nodes and wards are unhealthy, what to restart, and when to give up. See the [crate
/// documentation](crate).
#[derive(Debug)]
pub struct Steward {
    pub(crate) config: Config,
    /// Standard deviations at which silence becomes a verdict. See [`deviations`].
    pub(crate) deviations: f64,
    /// Standard deviations at which silence makes a node suspected.
    pub(crate) suspicion_deviations: f64,
    /// Incremented when a node becomes suspected, and when it no longer is.
    pub(crate) suspicions: u64,
    pub(crate) now: Time,
    /// Total time in which the steward was late: the difference between real time and active time.
    pub(crate) time_away: Duration,
    /// Set when most nodes fell silent together. All nodes may then be silent for twice as long.
    pub(crate) patience_doubled: bool,
    pub(crate) nodes: BTreeMap<NodeName, Node>,
    /// The node in the same process as the steward.
    pub(crate) own_node: Option<NodeName>,
    pub(crate) wards: Table,
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    pub(crate) budget: Budget,
    /// Wards that wait for the restart budget of the fleet, by ticket.
    pub(crate) queue: BTreeMap<u64, WardId>,
    pub(crate) next_ticket: u64,
    /// Whether the note "budget spent" has been sent.
    pub(crate) budget_spent_noted: bool,
    pub(crate) next_rank: u64,
    pub(crate) agenda: Agenda,
    alarms: Alarms,
    /// Places of wards whose alarms must be recomputed.
    touched: Vec<u32>,
    pub(crate) touched_nodes: BTreeSet<NodeName>,
    /// Groups whose plans may be able to continue.
    pub(crate) dirty: BTreeSet<Arc<str>>,
    pub(crate) out: Vec<Action>,
    pub(crate) memory: Memory,
    /// When any node of the fleet was last restarted by escalation.
    pub(crate) escalated: Option<Time>,
    /// Only of wards whose rules differ from the default.
    pub(crate) rules: BTreeMap<WardId, WardRules>,
    /// Starts that wait for another ward.
    pub(crate) waits: BTreeMap<WardId, Wait>,
    /// Whether quarantined wards are tried again.
    pub(crate) retries: bool,
    pub(crate) tries: BTreeMap<Member, Tries>,
    /// Tries whose wake-up time must be recomputed.
    pub(crate) touched_tries: BTreeSet<Member>,
    /// Tries that another steward has planned, until their wards appear.
    pub(crate) expected_retries: BTreeMap<Member, Retry>,
}

impl Steward {
    /// Creates a steward that knows no nodes, wards or groups yet.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            deviations: deviations(config.phi_threshold),
            suspicion_deviations: deviations(SUSPICION_PHI),
            suspicions: 0,
            now: Time::ZERO,
            time_away: Duration::ZERO,
            patience_doubled: false,
            nodes: BTreeMap::new(),
            own_node: None,
            wards: Table::default(),
            groups: BTreeMap::new(),
            budget: Budget::new(&config),
            queue: BTreeMap::new(),
            next_ticket: 0,
            budget_spent_noted: false,
            next_rank: 0,
            agenda: Agenda::default(),
            alarms: Alarms::default(),
            touched: Vec::new(),
            touched_nodes: BTreeSet::new(),
            dirty: BTreeSet::new(),
            out: Vec::new(),
            memory: Memory::default(),
            escalated: None,
            rules: BTreeMap::new(),
            waits: BTreeMap::new(),
            retries: false,
            tries: BTreeMap::new(),
            touched_tries: BTreeSet::new(),
            expected_retries: BTreeMap::new(),
        }
    }

    /// Adds groups from the configuration. They take precedence over what nodes declare under the same name.
    #[must_use]
    pub fn with_groups(mut self, groups: impl IntoIterator<Item = GroupSpec>) -> Self {
        for spec in groups {
            self.describe(spec, Origin::Configured);
        }
        self
    }

    /// Replaces the settings. The restart budget and the seed stay as they were.
    pub fn configure(&mut self, config: Config) {
        let kept = self.config;
        let (restart_burst, restart_refill, seed) = (kept.restart_burst, kept.restart_refill, kept.seed);
        self.config = Config { restart_burst, restart_refill, seed, ..config };
        self.deviations = deviations(config.phi_threshold);
        if kept.pulse_interval != config.pulse_interval {
            // The report intervals seen so far say nothing about the new interval.
            for node in self.nodes.values_mut() {
                node.detector = Detector::default();
            }
        }
        for place in self.wards.places() {
            self.touch(place);
        }
        self.touched_nodes.extend(self.nodes.keys().cloned());
        self.reindex();
    }

    /// Handles an event and returns the actions to carry out, in this order. If `now` is earlier than in the
    /// last step, the time of the last step is used.
    pub fn step(&mut self, now: Time, event: Event) -> Vec<Action> {
        self.step_with(now, |steward| steward.handle(event))
    }

    /// Restarts a running ward because of its results. This uses the restart budget of the fleet, but does not count
    /// towards the ward's own limit. Like [`step`](Self::step), it returns what to do. There is no [`Action::Stop`]
    /// among that if the budget is spent, or if the ward does not run or is temporary.
    pub fn replace(&mut self, now: Time, ward: &WardId, cause: Cause) -> Vec<Action> {
        self.step_with(now, |steward| steward.replace_ward(ward, cause))
    }

    /// Takes one restart from the budget of the fleet, for a part of a ward that its node replaces. Returns false if the
    /// budget is spent, or if wards wait for it.
    pub fn take_restart(&mut self, now: Time) -> bool {
        self.queue.is_empty() && self.budget.take(now.max(self.now))
    }

    fn step_with(&mut self, now: Time, handle: impl FnOnce(&mut Self)) -> Vec<Action> {
        let now = now.max(self.now);
        self.compensate_lateness(now);
        self.now = now;
        handle(self);
        self.settle();
        mem::take(&mut self.out)
    }

    /// When to send [`Event::Tick`] at the latest. Always later than the last step. `None` if nothing is
    /// pending.
    pub fn next_wake(&self) -> Option<Time> {
        self.first_due().map(|at| at.max(self.now.saturating_add(Duration::from_millis(1))))
    }

    fn first_due(&self) -> Option<Time> {
        self.agenda.first().into_iter().chain(self.alarms.first()).min()
    }

    /// All wards, ordered by node and start order.
    pub fn wards(&self, now: Time) -> impl Iterator<Item = WardView<'_>> {
        let (now, time_away) = (now.max(self.now), self.time_away);
        self.nodes.values().flat_map(move |node| {
            let unreachable = node.verdict == Verdict::Unreachable;
            let wards = node.order.iter().filter_map(|place| self.wards.at(*place));
            wards.map(move |ward| view(ward, unreachable, now, time_away))
        })
    }

    /// One ward, as of the last step.
    pub fn ward(&self, id: &WardId) -> Option<WardView<'_>> {
        let unreachable = self.nodes.get(&id.node).is_some_and(|node| node.verdict == Verdict::Unreachable);
        self.wards.get(id).map(|ward| view(ward, unreachable, self.now, self.time_away))
    }

    /// All nodes, ordered by name.
    pub fn nodes(&self) -> impl Iterator<Item = NodeView<'_>> {
        self.nodes.iter().map(node_view)
    }

    /// One node, as of the last step.
    pub fn node(&self, name: &str) -> Option<NodeView<'_>> {
        self.nodes.get_key_value(name).map(node_view)
    }

    /// A counter that changes each time a node becomes suspected, or no longer is. There is no other
    /// notification of this.
    pub fn suspicions(&self) -> u64 {
        self.suspicions
    }

    /// All groups, ordered by name.
    pub fn groups(&self, now: Time) -> impl Iterator<Item = GroupView<'_>> {
        let now = now.max(self.now);
        self.groups.values().map(move |group| group.view(&self.wards, now))
    }

    /// One group by name.
    pub fn group(&self, name: &str, now: Time) -> Option<GroupView<'_>> {
        self.groups.get(name).map(|group| group.view(&self.wards, now.max(self.now)))
    }

    /// The current settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn active_now(&self) -> Time {
        self.now.saturating_sub(self.time_away)
    }

    pub(crate) fn to_real(&self, active_now: Time) -> Time {
        active_now.saturating_add(self.time_away)
    }

    pub(crate) fn note(&mut self, node: Option<&NodeName>, ward: Option<&WardId>, what: What, cause: Cause) {
        let incarnation = ward.and_then(|id| self.wards.get(id)).map_or(0, |ward| ward.incarnation);
        let (node, ward) = (node.or(ward.map(|id| &id.node)).cloned(), ward.cloned());
        self.out.push(Action::Note(Note { node, ward, incarnation, what, cause, reach: None }));
    }

    /// Adds a note about a decision that `ward` led to. It is inserted `at` this place among the actions,
    /// before the actions that follow from the decision.
    pub(crate) fn note_reach(&mut self, at: usize, ward: &WardId, what: What, cause: Cause, reach: Reach) {
        let incarnation = self.wards.get(ward).map_or(0, |ward| ward.incarnation);
        let (node, ward, reach) = (Some(ward.node.clone()), Some(ward.clone()), Some(Box::new(reach)));
        self.out.insert(at, Action::Note(Note { node, ward, incarnation, what, cause, reach }));
    }

    /// Whether commands can reach this node, so that its wards can be judged and restarted.
    pub(crate) fn ready(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(Node::is_ready)
    }

    /// Returns a ward to change it. Its alarm is recomputed, and the plans of its groups are looked at again.
    pub(crate) fn ward_mut(&mut self, id: &WardId) -> Option<&mut Ward> {
        let place = self.wards.place(id)?;
        self.touch(place);
        self.touch_tries(id);
        let ward = self.wards.at_mut(place)?;
        let mut next = ward.shared_spec.group.as_ref();
        while let Some(name) = next {
            self.dirty.insert(name.clone());
            next = self.groups.get(name).and_then(|group| group.parent.as_ref());
        }
        Some(ward)
    }

    /// Marks a ward whose alarm must be recomputed.
    pub(crate) fn touch(&mut self, place: u32) {
        if let Some(ward) = self.wards.at_mut(place)
            && !std::mem::replace(&mut ward.touched, true)
        {
            self.touched.push(place);
        }
    }

    pub(crate) fn node_mut(&mut self, name: &str) -> Option<&mut Node> {
        let (key, _) = self.nodes.get_key_value(name)?;
        self.touched_nodes.insert(key.clone());
        self.nodes.get_mut(name)
    }

    /// If the steward was late for something that was due, adds that time to `time_away`: it could not hear
    /// the nodes then, so it must not count as their silence.
    fn compensate_lateness(&mut self, now: Time) {
        let gap = now.saturating_sub(self.now);
        let late = self.first_due().map_or(Duration::ZERO, |due| now.saturating_sub(due));
        // A long gap without anything due is not lateness.
        if gap > self.config.own_lateness && late > self.config.own_lateness / 10 {
            self.time_away = self.time_away.saturating_add(gap);
            let cause = Cause::because(format!("the steward itself did not run for {}", seconds(gap)));
            self.note(None, None, What::DoubtsItself { patience: gap }, cause);
            self.touched_nodes.extend(self.nodes.keys().cloned());
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::NodeAttached { node, boot, wards, groups } => self.attach(&node, boot, wards, groups),
            Event::NodeDetached { node, departure } => self.detach(&node, departure),
            Event::NodeRemembered { node, left } => self.remember_node(&node, left),
            Event::NodeForgotten { node } => {
                if self.nodes.get(&node).is_some_and(|node| !node.attached) {
                    self.forget(&node);
                }
            }
            Event::WardJoined { node, ward } => self.join(&node, ward),
            Event::WardLeft { ward } => self.leave(&ward),
            Event::GroupDescribed { group, by } => self.redescribe(group, by),
            Event::GroupWithdrawn { group, by } => self.withdraw(&group, by.as_ref()),
            Event::NodeLaunchable { node, takes, awaited } => self.launchable(&node, takes, awaited),
            Event::NodeUnlaunchable { node } => self.unlaunchable(&node),
            Event::LaunchNode { node, cause } => self.asked_launch(&node, cause),
            Event::NodeLaunched { node } => self.launched(&node),
            Event::LaunchFailed { node, cause } => self.launch_failed(&node, cause),
            Event::RestartTold { ward, group, counts_for, inner_groups, at } => {
                self.restart_told(&ward, group.as_ref(), counts_for.as_ref(), &inner_groups, at);
            }
            Event::NodeSlept { node, slept } => {
                self.nodes.entry(node.clone()).and_modify(|node| node.slept = slept);
                self.extend_pulses(&node, slept);
            }
            Event::NodeRestartable { node } => self.restartable(&node),
            Event::ThreadsLeaked { node, threads } => self.threads_leaked(&node, threads),
            Event::NodeProcessExited { node, cause } => self.process_exited(&node, &cause),
            Event::Report { node, runtime_lag, beats } => self.report(&node, runtime_lag, &beats),
            Event::WardRunning { ward, incarnation } => self.running(&ward, incarnation),
            Event::WardStarting { ward, incarnation } => self.starting(&ward, incarnation),
            Event::StartExtended { ward, incarnation, by } => self.start_extended(&ward, incarnation, by),
            Event::WardExited { ward, incarnation, kind, cause } => {
                self.exited(&ward, incarnation, kind, cause);
            }
            Event::StartWard { ward, cause } => self.asked(&ward, Asked::Start, cause),
            Event::StartGroup { group, cause } => self.asked_group_start(&group, &cause),
            Event::StopWard { ward, cause } => self.asked(&ward, Asked::Stop, cause),
            Event::RestartWard { ward, cause } => self.asked(&ward, Asked::Restart, cause),
            Event::Tick => {}
        }
    }

    fn settle(&mut self) {
        for _ in 0..MAX_SETTLE_ROUNDS {
            for key in self.agenda.take_due(self.now) {
                match key {
                    Key::Budget => {}
                    Key::Group(name) => {
                        self.dirty.insert(name);
                    }
                    Key::Node(name) => {
                        self.wake_node(&name);
                        self.touched_nodes.insert(name);
                    }
                    Key::Retry(unit) => self.wake_tries(unit),
                }
            }
            self.wake_wards();
            self.start_queued();
            while let Some(group) = self.dirty.pop_first() {
                let wake = self.drive(&group);
                self.agenda.set(Key::Group(group), wake);
            }
            self.end_waits();
            self.reindex();
            if self.dirty.is_empty() && self.first_due().is_none_or(|at| at > self.now) {
                break;
            }
        }
    }

    /// Checks the wards whose alarms have gone off, and wakes those for which something is due.
    fn wake_wards(&mut self) {
        let (now, alarm) = (self.now, nanos(self.now));
        let (mut due, mut again, mut awaiting_report) = (Vec::new(), Vec::new(), Vec::new());
        let mut of_node: Option<(&NodeName, Option<&Node>)> = None;
        while let Some((at, place)) = self.alarms.next_due(alarm) {
            // The alarm has been superseded.
            let Some(ward) = self.wards.at(place).filter(|ward| ward.alarm == at) else { continue };
            // Wards of one node are mostly due together, so the last node is cached.
            let node = match of_node {
                Some((name, node)) if Arc::ptr_eq(name, &ward.id.node) => node,
                _ => self.nodes.get(&ward.id.node),
            };
            of_node = Some((&ward.id.node, node));
            let wake = node.and_then(|node| self.wake_of(place, ward, node));
            match wake {
                Some(wake) if wake > now => again.push((place, nanos(wake))),
                Some(_) if node.is_some_and(|node| self.awaits_report(place, ward, node)) => {
                    awaiting_report.push((ward.id.node.clone(), place));
                }
                Some(_) => due.push(ward.id.clone()),
                None => again.push((place, NEVER)),
            }
        }
        for (place, at) in again {
            self.set_alarm(place, at);
        }
        for (node, place) in awaiting_report {
            self.set_alarm(place, NEVER);
            if let Some(node) = self.nodes.get_mut(&node) {
                node.awaiting_report.push(place);
            }
        }
        for id in due {
            if let Some(ward) = self.wards.get_mut(&id) {
                ward.alarm = NEVER;
            }
            self.wake_ward(&id);
            // Recompute the alarm even if nothing was done.
            self.ward_mut(&id);
        }
    }

    fn set_alarm(&mut self, place: u32, at: u64) {
        let Some(ward) = self.wards.at_mut(place) else { return };
        ward.alarm = at;
        if at == NEVER {
            return;
        }
        self.alarms.add(at, place);
        if self.alarms.len() > self.wards.len() / 8 * 9 + MAX_STALE_ALARMS {
            let wards = &self.wards;
            self.alarms.retain(|(at, place)| wards.at(place).is_some_and(|ward| ward.alarm == at));
        }
    }

    fn reindex(&mut self) {
        for place in mem::take(&mut self.touched) {
            let Some(ward) = self.wards.at_mut(place) else { continue };
            ward.touched = false;
            let Some(ward) = self.wards.at(place) else { continue };
            let node = self.nodes.get(&ward.id.node);
            let wake = node.and_then(|node| self.wake_of(place, ward, node)).map_or(NEVER, nanos);
            // An alarm that is too early is corrected when it goes off.
            if wake < ward.alarm {
                self.set_alarm(place, wake);
            }
        }
        self.reindex_tries();
        for name in mem::take(&mut self.touched_nodes) {
            let at = self.node_wake(&name);
            self.agenda.set(Key::Node(name), at);
        }
        let at = (!self.queue.is_empty()).then(|| self.budget.next(self.now));
        self.agenda.set(Key::Budget, at);
    }

    /// Starts queued wards as far as the restart budget of the fleet allows.
    fn start_queued(&mut self) {
        if self.queue.is_empty() && self.budget_spent_noted && self.budget.is_full(self.now) {
            self.budget_spent_noted = false;
        }
        while self.budget.next(self.now) <= self.now
            && let Some((_, id)) = self.queue.pop_first()
        {
            let ready = self.ready(&id.node);
            let Some(pending) = self.ward_mut(&id).and_then(|ward| ward.pending.as_mut()) else { continue };
            pending.ticket = None;
            let cause = pending.cause.clone();
            // If the node has disconnected, no budget is used. The ward is queued again when the node is
            // back.
            if ready && self.budget.take(self.now) {
                self.start(&id, cause, true);
            }
        }
    }
}

fn node_view<'a>((name, node): (&'a NodeName, &'a Node)) -> NodeView<'a> {
    NodeView {
        name,
        boot: node.boot,
        attached: node.attached,
        verdict: node.verdict,
        suspected: node.suspected && node.verdict == Verdict::Healthy,
        last_heard: node.heard,
    }
}

fn view(ward: &Ward, unreachable: bool, now: Time, time_away: Duration) -> WardView<'_> {
    let (work, failures, active_now) =
        (ward.work.as_deref(), ward.failures.as_deref(), now.saturating_sub(time_away));
    WardView {
        id: &ward.id,
        spec: WardSpec { name: ward.id.ward.clone(), ..ward.spec().clone() },
        phase: ward.phase,
        verdict: if unreachable { Verdict::Unreachable } else { ward.verdict },
        incarnation: ward.incarnation,
        restarts: ward.restarts,
        recent: failures.map_or(0, |failures| failures.restarts.recent(now, PERIOD)),
        last_error_id: failures.and_then(|failures| failures.last_error_id.as_ref()),
        in_progress: work.map_or(0, |work| work.in_progress),
        work_ended: work.map_or(0, |work| work.ended),
        oldest_work: ward.oldest_work(active_now),
        suspected: !unreachable && ward.is_suspected(active_now),
        restart_due: ward.pending.as_ref().and_then(|pending| pending.due),
    }
}
