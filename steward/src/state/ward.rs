//! The state of a ward, and when it is overdue. "Active" means active time: see `steward.rs`.

use std::{sync::Arc, time::Duration};

use crate::{
    timing::{NEVER, Nanos, Restarts, Streak, nanos},
    types::{Cause, Phase, Restart, Time, Verdict, WardId, WardSpec},
};

/// The state that a ward should be in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    /// Running.
    Up,
    /// Down: an operator stopped it.
    Down,
    /// Down: it ended and its restart type does not restart it, or it waits for its first start.
    Resting,
    /// Down: its group ended. A restart of the group starts it again.
    Ended,
    /// Down: the steward has given up on it.
    Quarantined,
}

/// What to do when a requested stop is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterStop {
    /// Follow the [`Intent`].
    Settle,
    /// Start the ward at once: an operator restarts it.
    Restart,
    /// Continue the plan of its group.
    Plan,
    /// Treat the exit as a failure: the ward was stopped because it had stalled.
    Fail,
}

/// A stop that was decided.
#[derive(Clone, Debug)]
pub(crate) struct StopOrder {
    pub(crate) then: AfterStop,
    pub(crate) grace: Duration,
    pub(crate) cause: Cause,
    /// When the command was sent (active). `None` while the incarnation is unknown or the node is
    /// disconnected.
    pub(crate) sent: Option<Time>,
}

/// A start that was decided.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    /// When to start. `None`: when the plan of its group gets to it.
    pub(crate) due: Option<Time>,
    pub(crate) cause: Cause,
    /// An operator asked for it, so it does not use the restart budget.
    pub(crate) free: bool,
    /// Position in the queue for the restart budget of the fleet.
    pub(crate) ticket: Option<u64>,
}

/// The work of one incarnation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Work {
    pub(crate) in_progress: u64,
    pub(crate) ended: u64,
    /// Age of the oldest unit of work, and when that was reported (active).
    pub(crate) oldest: Option<(Duration, Time)>,
    /// Used while a report is processed: whether it lists this ward.
    pub(crate) listed: bool,
}

/// The failures of a ward.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures {
    /// Failures in a row, for the backoff.
    pub(crate) streak: Streak,
    /// Restarts that count towards the limit of a ward without a group. For other wards, the group counts
    /// them.
    pub(crate) restarts: Restarts,
    pub(crate) last_error_id: Option<Arc<str>>,
    /// How long it had been ready when it last failed.
    pub(crate) ran_for: Duration,
}

/// There may be a million of these. Data that few wards have is therefore boxed, and data that many have in
/// common is shared.
#[derive(Debug)]
pub(crate) struct Ward {
    pub(crate) id: WardId,
    /// The ward's spec, shared by wards that differ only in name. The name in it is not that of the ward.
    pub(crate) shared_spec: Arc<WardSpec>,
    /// Its slot on its node, in start order.
    pub(crate) slot: u32,
    /// When its alarm goes off. This may be earlier than necessary. [`NEVER`] if none is set.
    pub(crate) alarm: Nanos,
    /// Whether its alarm must be recomputed.
    pub(crate) touched: bool,
    pub(crate) phase: Phase,
    pub(crate) intent: Intent,
    pub(crate) verdict: Verdict,
    pub(crate) incarnation: u64,
    /// Whether this incarnation has not ended yet.
    pub(crate) live: bool,
    /// This incarnation has ended on its own, without an error.
    pub(crate) is_done: bool,
    /// When the current phase began (active).
    since: Nanos,
    /// When the incarnation was first reported (active). [`NEVER`] if it was already running when the node
    /// connected.
    began: Nanos,
    pub(crate) restarts: u64,
    /// `None` if it has never failed.
    pub(crate) failures: Option<Box<Failures>>,
    /// `None` if it has done no work.
    pub(crate) work: Option<Box<Work>>,
    pub(crate) order: Option<Box<StopOrder>>,
    pub(crate) pending: Option<Box<Pending>>,
    /// Why it is being started.
    pub(crate) cause: Option<Box<Cause>>,
}

/// A time limit that applies to a ward now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeLimit {
    /// What is limited: `work`, `pulse` or `start`.
    what: &'static str,
    pub(crate) allowed: Duration,
    /// How much of the time was used up at `at` (active).
    used: Duration,
    at: Time,
}

/// A deadline counts as missed only when it is exceeded by this.
const MIN_OVERDUE: Duration = Duration::from_millis(1);

impl Ward {
    pub(crate) fn new(id: WardId, shared_spec: Arc<WardSpec>) -> Self {
        let intent = if shared_spec.manual_start { Intent::Resting } else { Intent::Up };
        Self {
            id,
            shared_spec,
            slot: 0,
            alarm: NEVER,
            touched: false,
            phase: Phase::Stopped,
            intent,
            verdict: Verdict::Healthy,
            incarnation: 0,
            live: false,
            is_done: false,
            since: 0,
            began: NEVER,
            restarts: 0,
            failures: None,
            work: None,
            order: None,
            pending: None,
            cause: None,
        }
    }

    pub(crate) fn enter(&mut self, phase: Phase, active_now: Time) {
        self.phase = phase;
        self.since = nanos(active_now);
    }

    /// Moves the start deadline to `by` from now, but never to an earlier time.
    pub(crate) fn extend_start(&mut self, active_now: Time, by: Duration) {
        let allowed = self.spec().start_timeout.unwrap_or_default();
        self.since = self.since.max(nanos(active_now.saturating_add(by).saturating_sub(allowed)));
    }

    pub(crate) fn since(&self) -> Time {
        Duration::from_nanos(self.since)
    }

    pub(crate) fn began(&self) -> Option<Time> {
        (self.began != NEVER).then(|| Duration::from_nanos(self.began))
    }

    /// Records that a new incarnation is running.
    pub(crate) fn begin(&mut self, incarnation: u64, began: Option<Time>) {
        (self.incarnation, self.live, self.began) = (incarnation, true, began.map_or(NEVER, nanos));
        self.is_done = false;
    }

    pub(crate) fn spec(&self) -> &WardSpec {
        &self.shared_spec
    }

    /// Its group. `None` if it is supervised on its own.
    pub(crate) fn group(&self) -> Option<&Arc<str>> {
        self.shared_spec.group.as_ref()
    }

    pub(crate) fn failures_mut(&mut self) -> &mut Failures {
        self.failures.get_or_insert_default()
    }

    /// Records the error with which the ward failed, if there is one.
    pub(crate) fn set_last_error(&mut self, error_id: Option<&Arc<str>>) {
        if let Some(id) = error_id {
            self.failures_mut().last_error_id = Some(id.clone());
        }
    }

    /// Whether the ward is neither running, starting nor stopping.
    pub(crate) fn is_down(&self) -> bool {
        matches!(self.phase, Phase::Stopped | Phase::Backoff | Phase::Quarantined)
    }

    /// Whether a restart of other members also starts this ward. Temporary wards are never started. Transient
    /// ones are, even if they had ended, because others may depend on them (as in OTP). Wards that an
    /// operator stopped are not.
    pub(crate) fn follows_group(&self) -> bool {
        match (self.intent, self.spec().restart) {
            (_, Restart::Temporary) => false,
            (Intent::Up, _) => true,
            (Intent::Resting, Restart::Transient) => self.incarnation > 0 && !self.spec().manual_start,
            _ => false,
        }
    }

    /// Whether a restart of the whole group starts this ward. That is the case also for wards that had ended.
    pub(crate) fn follows_anew(&self) -> bool {
        match self.intent {
            Intent::Up | Intent::Ended => true,
            Intent::Resting => !self.spec().manual_start,
            Intent::Down | Intent::Quarantined => false,
        }
    }

    /// The age of its oldest unit of work, and when that was reported.
    pub(crate) fn oldest(&self) -> Option<(Duration, Time)> {
        self.work.as_ref().and_then(|work| work.oldest)
    }

    /// The age of its oldest unit of work now.
    pub(crate) fn oldest_work(&self, active_now: Time) -> Option<Duration> {
        self.oldest().map(|(age, at)| age.saturating_add(active_now.saturating_sub(at)))
    }

    /// Records that no work is in progress.
    pub(crate) fn clear_work(&mut self) {
        if let Some(work) = &mut self.work {
            (work.in_progress, work.oldest) = (0, None);
        }
    }

    /// The time limit that the ward will exceed next if nothing more arrives. A busy ward is judged by its
    /// work, an idle one by its pulse. While the node's runtime is stalled, only work counts.
    pub(crate) fn time_limit(&self, runtime_stalled: bool, pulsed: Time) -> Option<TimeLimit> {
        let spec = self.spec();
        let (what, allowed, used, at) = match (self.phase, self.oldest()) {
            // The old copies of a program take calls while it starts.
            (phase, Some((age, at)))
                if spec.stall_timeout.is_some()
                    && (phase == Phase::Running
                        || phase == Phase::Starting && self.live && !spec.in_process) =>
            {
                ("work", spec.stall_timeout, age, at)
            }
            _ if runtime_stalled => return None,
            (Phase::Running, _) => ("pulse", spec.pulse_timeout, Duration::ZERO, pulsed),
            (Phase::Starting, _) if self.live => ("start", spec.start_timeout, Duration::ZERO, self.since()),
            _ => return None,
        };
        Some(TimeLimit { what, allowed: allowed?, used, at })
    }

    /// Whether its oldest unit of work has used more than half of its time limit.
    pub(crate) fn is_suspected(&self, active_now: Time) -> bool {
        let well = self.phase == Phase::Running && self.verdict == Verdict::Healthy;
        let allowed = self.spec().stall_timeout.filter(|_| well);
        allowed.zip(self.oldest_work(active_now)).is_some_and(|(allowed, age)| age > allowed / 2)
    }
}

impl TimeLimit {
    /// When it counts as exceeded (active).
    pub(crate) fn ends(&self) -> Time {
        self.at.saturating_add(self.allowed.saturating_sub(self.used)).saturating_add(MIN_OVERDUE)
    }

    pub(crate) fn reason(&self, active_now: Time) -> String {
        let used = self.used.saturating_add(active_now.saturating_sub(self.at));
        format!("{} overdue: {}, allowed {}", self.what, seconds(used), seconds(self.allowed))
    }
}

/// Formats a duration like "1.2 s": at most three decimals, without trailing zeros.
pub(crate) fn seconds(duration: Duration) -> String {
    let text = format!("{}.{:03}", duration.as_secs(), duration.subsec_millis());
    format!("{} s", text.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn running() -> Ward {
        let mut spec = WardSpec::new("w");
        spec.stall_timeout = Some(SECOND);
        spec.pulse_timeout = Some(SECOND * 3);
        let mut ward = Ward::new(WardId::new("n", "w"), spec.into());
        ward.live = true;
        ward.enter(Phase::Running, SECOND * 10);
        ward
    }

    const PULSED: Time = Duration::from_secs(10);

    fn works(ward: &mut Ward, oldest: (Duration, Time)) {
        ward.work = Some(Box::new(Work { oldest: Some(oldest), ..Work::default() }));
    }

    fn judged_by(ward: &Ward, runtime_stalled: bool) -> Option<(&'static str, Time)> {
        ward.time_limit(runtime_stalled, PULSED).map(|limit| (limit.what, limit.ends() - MIN_OVERDUE))
    }

    #[test]
    fn a_busy_ward_is_judged_by_its_work_and_an_idle_one_by_its_pulse() {
        let mut ward = running();
        assert_eq!(judged_by(&ward, false), Some(("pulse", SECOND * 13)));
        works(&mut ward, (SECOND / 2, SECOND * 20));
        assert_eq!(judged_by(&ward, false), Some(("work", SECOND * 20 + SECOND / 2)));
    }

    #[test]
    fn a_stalled_runtime_excuses_the_pulse_but_not_the_work() {
        let mut ward = running();
        assert_eq!(judged_by(&ward, true), None);
        works(&mut ward, (SECOND * 9, SECOND * 20));
        assert_eq!(judged_by(&ward, true), Some(("work", SECOND * 20)));
    }

    #[test]
    fn durations_are_formatted_without_trailing_zeros() {
        assert_eq!(seconds(Duration::from_millis(1_200)), "1.2 s");
        assert_eq!(seconds(SECOND * 10), "10 s");
        assert_eq!(seconds(Duration::from_millis(1)), "0.001 s");
    }
}
