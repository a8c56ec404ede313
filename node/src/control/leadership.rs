//! Whose steward is in charge of the wards of this node: its own or its supervisor's. It is always exactly
//! one, or none while the node shuts down.
//!
//! The node's own steward is in charge from the start until a supervisor welcomes the node. It takes over
//! again when the session has been lost for longer than the grace period that the supervisor has set. This
//! module has no clock and does no I/O.

use std::time::Duration;

use wardkeep_proto::cut;
use wardkeep_server::wire;
use wardkeep_steward::{
    Action, Config, Event, GroupSpec, Member, Memory, NodeName, Phase, Steward, WardId, WardReport,
};

use crate::ward::{HostedWard, Ward};

/// Most events that are kept for the next supervisor.
const HISTORY: usize = 256;

/// Longest text of an event, in bytes.
const LONGEST_TEXT: usize = 1_024;

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Leadership {
    node: NodeName,
    pub(crate) boot: u128,
    /// The groups that the node declares.
    pub(crate) groups: Vec<GroupSpec>,
    holder: Holder,
    /// Highest epoch of a supervisor that this node has accepted. Lower ones are refused.
    pub(crate) epoch: u64,
    /// How long the node waits for a lost supervisor before its own steward takes over.
    grace: Duration,
    /// What the node's own steward has done, for the next supervisor.
    pub(crate) history: Vec<wardkeep_proto::v1::Event>,
    /// The sequence number of the latest event.
    pub(crate) sequence: u64,
    /// The groups and the restart counts that the supervisor has passed on, in case the node's own steward
    /// takes over.
    pub(crate) legacy: (Vec<GroupSpec>, Memory),
}

/// Who is in charge.
#[derive(Default)]
enum Holder {
    Own(Box<Steward>),
    Supervisor {
        /// When the session was lost. `None` while there is one.
        lost_at: Option<Duration>,
    },
    /// The node is shutting down, and nothing may be started.
    #[default]
    Nobody,
}

impl Leadership {
    pub(crate) fn new(node: NodeName, boot: u128, groups: Vec<GroupSpec>) -> Self {
        Self { node, boot, groups, grace: Duration::from_secs(2), ..Self::default() }
    }

    /// The node's own steward, if it is in charge.
    fn own(&self) -> Option<&Steward> {
        match &self.holder {
            Holder::Own(steward) => Some(steward),
            Holder::Supervisor { .. } | Holder::Nobody => None,
        }
    }

    pub(crate) fn is_own(&self) -> bool {
        self.own().is_some()
    }

    /// Puts the node's own steward in charge of the wards, in the state in which they are.
    pub(crate) fn take_over(
        &mut self,
        now: Duration,
        wards: Vec<WardReport>,
        hosted: &[HostedWard],
    ) -> Vec<Action> {
        // The lower half of a boot ID is random.
        let config = Config { seed: self.boot as u64, ..Config::default() };
        let (groups, memory) = self.legacy.clone();
        let mut steward = Steward::new(config).with_retries().with_groups(groups).with_memory(memory);
        for (hosted, next) in hosted.iter().filter_map(|hosted| Some((hosted, hosted.next_try()?))) {
            let ward = WardId::new(self.node.clone(), hosted.ward.name());
            steward.expect_retry(Member::Ward(ward), next.retry(now));
        }
        self.holder = Holder::Own(Box::new(steward));
        for hosted in hosted.iter().filter(|hosted| hosted.ward.has_rules()) {
            self.set_rules(&hosted.ward);
        }
        let (node, groups) = (self.node.clone(), self.groups.clone());
        self.step(now, Event::NodeAttached { node, boot: self.boot, wards, groups })
    }

    /// Leaves the first starts to a supervisor that is about to welcome the node. If it does not, the node's own
    /// steward takes over as it does from one that is lost.
    pub(crate) fn await_supervisor(&mut self, now: Duration) {
        self.holder = Holder::Supervisor { lost_at: Some(now) };
    }

    /// Tells the node's own steward the rules of a ward, before it learns of the ward.
    pub(crate) fn set_rules(&mut self, ward: &Ward) {
        if let Holder::Own(steward) = &mut self.holder {
            let rules = wire::ward_rules(&self.node, &ward.spec_message());
            steward.set_rules(&WardId::new(self.node.clone(), ward.name()), rules);
        }
    }

    /// If the node's own steward will try a quarantined ward again: the tries so far, and the time until the next.
    pub(crate) fn next_try(&self, ward: &WardId, now: Duration) -> Option<(u32, Duration)> {
        self.own()?.next_try(ward, now)
    }

    /// Whether the node's own steward lets the start of this ward wait for another.
    pub(crate) fn waits(&self, ward: &WardId) -> bool {
        self.own().is_some_and(|steward| steward.waits_for(ward).is_some())
    }

    /// Whether the node's own steward has decided to restart this ward and is waiting for the pause before
    /// the restart to end.
    pub(crate) fn will_restart(&self, ward: &str) -> bool {
        let view = self.own().and_then(|steward| steward.ward(&WardId::new(self.node.clone(), ward)));
        view.is_some_and(|view| view.phase == Phase::Backoff)
    }

    /// Puts a supervisor in charge that has welcomed the node. Returns false if the node has seen a higher
    /// epoch, or is shutting down.
    pub(crate) fn hand_over(&mut self, epoch: u64, grace: Duration) -> bool {
        if epoch < self.epoch || matches!(self.holder, Holder::Nobody) {
            return false;
        }
        self.epoch = epoch;
        self.grace = grace;
        // The Hello had them, except for the newest. Those the supervisor has seen for itself.
        self.history.clear();
        // The new supervisor sends its own.
        self.legacy = Default::default();
        self.holder = Holder::Supervisor { lost_at: None };
        true
    }

    /// Notes that the session with the supervisor has ended.
    pub(crate) fn session_lost(&mut self, now: Duration) {
        if let Holder::Supervisor { lost_at } = &mut self.holder {
            lost_at.get_or_insert(now);
        }
    }

    /// Whether the supervisor has been lost for so long that the node's own steward has to [take
    /// over](Self::take_over).
    pub(crate) fn grace_is_over(&self, now: Duration) -> bool {
        matches!(self.holder, Holder::Supervisor { lost_at: Some(at) } if now.saturating_sub(at) >= self.grace)
    }

    /// Puts nobody in charge, because the node is shutting down. Nothing is started from now on.
    pub(crate) fn resign(&mut self) {
        self.holder = Holder::Nobody;
    }

    /// Passes an event to the node's own steward and returns what it decides. Does nothing if that steward is
    /// not in charge.
    pub(crate) fn step(&mut self, now: Duration, event: Event) -> Vec<Action> {
        match &mut self.holder {
            Holder::Own(steward) => steward.step(now, event),
            Holder::Supervisor { .. } | Holder::Nobody => Vec::new(),
        }
    }

    /// When the node's own steward needs its next [`Event::Tick`].
    pub(crate) fn next_wake(&self) -> Option<Duration> {
        self.own()?.next_wake()
    }

    /// Adds an event to the history for the next supervisor. Drops the oldest event if the history is full.
    pub(crate) fn remember(&mut self, mut event: wardkeep_proto::v1::Event) {
        cut(&mut event.text, LONGEST_TEXT);
        self.sequence += 1;
        event.sequence = self.sequence;
        if self.history.len() == HISTORY {
            self.history.remove(0);
        }
        self.history.push(event);
    }

    /// The period in which restarts of a group are counted. `None` if the node's own steward is not in
    /// charge.
    pub(crate) fn period(&self, group: &str) -> Option<Duration> {
        Some(self.own()?.group(group, Duration::ZERO)?.spec.period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn leadership() -> Leadership {
        let mut leadership = Leadership::new("n".into(), 1, Vec::new());
        leadership.take_over(Duration::ZERO, Vec::new(), &[]);
        leadership
    }

    #[test]
    fn a_node_decides_for_itself_until_it_is_welcomed_and_again_after_the_grace() {
        let mut leadership = leadership();
        assert!(leadership.is_own());
        assert!(leadership.hand_over(7, 2 * SECOND));
        assert!(!leadership.is_own());
        leadership.session_lost(10 * SECOND);
        leadership.session_lost(11 * SECOND);
        assert!(!leadership.grace_is_over(11 * SECOND));
        assert!(leadership.grace_is_over(12 * SECOND));
        leadership.take_over(12 * SECOND, Vec::new(), &[]);
        assert!(leadership.is_own());
    }

    #[test]
    fn a_supervisor_of_a_lower_epoch_is_not_obeyed() {
        let mut leadership = leadership();
        assert!(leadership.hand_over(7, SECOND));
        assert!(!leadership.hand_over(6, SECOND));
        assert!(leadership.hand_over(7, SECOND));
        assert_eq!(leadership.epoch, 7);
    }

    #[test]
    fn a_supervisor_gets_the_history_once() {
        let mut leadership = leadership();
        let event = |text: &str| wardkeep_proto::v1::Event { text: text.into(), ..Default::default() };
        leadership.remember(event("in the Hello"));
        leadership.remember(event("after the Hello, also sent as a change of the ward"));
        assert!(leadership.hand_over(7, SECOND));
        assert!(leadership.history.is_empty());
        leadership.take_over(SECOND, Vec::new(), &[]);
        leadership.remember(event("without the supervisor"));
        assert_eq!(leadership.history[0].sequence, 3);
    }

    #[test]
    fn a_leaving_node_takes_no_new_authority() {
        let mut leadership = leadership();
        leadership.resign();
        assert!(!leadership.hand_over(9, SECOND));
        leadership.session_lost(SECOND);
        assert!(!leadership.grace_is_over(100 * SECOND));
    }
}
