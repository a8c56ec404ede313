//! The health of one copy: what its checks, its calls and its container's engine have shown. Pure.
//!
//! Only [`Health::apply`] changes it. By its checks, a copy is in one of these [`Phase`]s:
//!
//! ```text
//! Starting ── a check passes ──► Ready ◄── a check passes ──┐
//!                                  │ a check fails          │
//!                                  ▼                        │
//!                               Failing ◄──► Frozen ────────┤
//!                                  └──► GivenUp ─► Frozen ──┘
//! ```
//!
//! [`frozen`](super::frozen) tells the last three apart. A container is also in one of the states of [`Engine`].

use std::time::Duration;

use tokio::time::Instant;
use wardkeep_proto::affinity::MAX_SILENCE;

use super::upstream::Fault;

/// A copy has just failed if it has had a fault in a call within this time.
const JUST_FAILED: Duration = Duration::from_secs(2);

/// A copy keeps its sessions while its checks have failed for less than this. One failed check logs nobody out.
const FAILED_CHECKS_FOR: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// It has never passed a check.
    #[default]
    Starting,
    Ready,
    /// It has been ready, and its checks fail.
    Failing,
    /// It neither answers nor uses the processor, and has no work to excuse that.
    Frozen,
    /// It has looked frozen for long enough to be replaced, and is left running for its calls.
    GivenUp,
}

/// What the engine says about a container. A process is always `Fine`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Engine {
    #[default]
    Fine,
    /// Its `HEALTHCHECK` fails, or has not passed yet. It gets calls only if no other can take them.
    Doubted,
    Paused,
    /// It has got its stop signal, or has ended. Calls had better wait for another container.
    Stopping,
    /// It has answered a new connection since that signal, and the pool has yet to hear of it.
    AnswersAfterSignal,
    /// It gets calls while it stops.
    ServesAfterSignal,
}

/// What can happen to a copy.
#[derive(Clone, Debug)]
pub(super) enum Event {
    CheckPassed,
    CheckFailed(Fault),
    CallFailed(Fault),
    /// It answers a new connection, if only by refusing it.
    Answered,
    /// A copy that is silent has been looked at.
    LookedAt {
        seems_frozen: bool,
    },
    GivenUp,
    /// Its checks have failed for so long that its container is to be restarted, for this reason.
    Broken(String),
    /// Why its container is not ready, whatever a check would say.
    Gated(Option<Fault>),
    EngineSaid(Engine),
    /// Its container is being stopped, and may be killed in a moment if it `is_late`.
    Stopping {
        is_late: bool,
    },
}

/// A fault, and when it was first seen.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) fault: Fault,
    pub(super) since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Health {
    phase: Phase,
    engine: Engine,
    /// `None` while it is ready, and before its first check.
    of_checks: Option<Failure>,
    of_last_call: Option<Failure>,
    restart_reason: Option<String>,
    gate: Option<Fault>,
}

impl Health {
    pub(super) fn apply(&mut self, event: Event, now: Instant) {
        match event {
            Event::CheckPassed => {
                self.phase = Phase::Ready;
                self.of_checks = None;
                self.restart_reason = None;
            }
            Event::CheckFailed(fault) => {
                let since = self.of_checks.as_ref().map_or(now, |earlier| earlier.since);
                self.of_checks = Some(Failure { fault, since });
                if self.phase == Phase::Ready {
                    self.phase = Phase::Failing;
                }
            }
            Event::CallFailed(fault) => self.of_last_call = Some(Failure { fault, since: now }),
            Event::Answered => self.change(&[Phase::Frozen, Phase::GivenUp], Phase::Failing),
            Event::LookedAt { seems_frozen: true } => {
                self.change(&[Phase::Failing, Phase::GivenUp], Phase::Frozen)
            }
            Event::LookedAt { seems_frozen: false } => self.change(&[Phase::Frozen], Phase::Failing),
            Event::GivenUp => self.change(&[Phase::Failing], Phase::GivenUp),
            Event::Broken(why) if self.of_checks.is_some() => self.restart_reason = Some(why),
            Event::Broken(_) => {}
            Event::Gated(gate) => self.gate = gate,
            Event::EngineSaid(engine) => self.engine = engine,
            Event::Stopping { is_late } => {
                let has_answered =
                    matches!(self.engine, Engine::AnswersAfterSignal | Engine::ServesAfterSignal);
                let serves =
                    has_answered && !is_late && self.of_checks.is_none() && !self.has_just_failed(now);
                self.engine = if serves { Engine::ServesAfterSignal } else { Engine::Stopping };
            }
        }
    }

    fn change(&mut self, from: &[Phase], to: Phase) {
        if from.contains(&self.phase) {
            self.phase = to;
        }
    }

    pub(super) fn has_been_ready(&self) -> bool {
        self.phase != Phase::Starting
    }

    pub(super) fn is_ready(&self) -> bool {
        self.phase == Phase::Ready
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.phase == Phase::Frozen
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.phase == Phase::GivenUp
    }

    /// Why its checks fail.
    pub(super) fn failed_checks(&self) -> Option<&Failure> {
        self.of_checks.as_ref()
    }

    /// Whether its latest check has had no answer.
    pub(super) fn is_silent(&self) -> bool {
        self.of_checks.as_ref().is_some_and(|it| it.fault == Fault::Silent)
    }

    pub(super) fn last_failed_call(&self) -> Option<&Failure> {
        self.of_last_call.as_ref()
    }

    pub(super) fn has_just_failed(&self, now: Instant) -> bool {
        self.of_last_call.as_ref().is_some_and(|it| now < it.since + JUST_FAILED)
    }

    /// Whether its engine has anything against it.
    pub(super) fn is_doubted(&self) -> bool {
        self.engine != Engine::Fine
    }

    /// Whether somebody stops its container, or that has ended.
    pub(super) fn is_stopping(&self) -> bool {
        !matches!(self.engine, Engine::Fine | Engine::Doubted | Engine::Paused)
    }

    /// If not, calls had better wait for another container.
    pub(super) fn takes_calls(&self) -> bool {
        matches!(self.engine, Engine::Fine | Engine::Doubted | Engine::ServesAfterSignal)
    }

    /// Whether it gets calls only if no other can take them. A check needs a worker, so one that `may_be_busy` may be silent.
    pub(super) fn is_unwell(&self, may_be_busy: impl FnOnce() -> bool) -> bool {
        let is_only_busy = || self.is_silent() && !self.is_frozen() && may_be_busy();
        self.of_checks.is_some() && !is_only_busy() || self.is_doubted()
    }

    /// Whether it is alive and in service.
    pub(super) fn keeps_sessions(&self, now: Instant) -> bool {
        let patience = if self.is_silent() { MAX_SILENCE } else { FAILED_CHECKS_FOR };
        let is_out = self.of_checks.as_ref().is_some_and(|it| now > it.since + patience);
        !is_out && !self.is_frozen() && !self.is_doubted()
    }

    /// See [`Event::Broken`].
    pub(super) fn restart_reason(&self) -> Option<&String> {
        self.restart_reason.as_ref()
    }

    /// See [`Event::Gated`]. It matters only until the copy has been ready.
    pub(super) fn gate(&self) -> Option<&Fault> {
        if self.has_been_ready() { None } else { self.gate.as_ref() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: Event = Event::CheckFailed(Fault::Silent);
    const SEEMS_FROZEN: Event = Event::LookedAt { seems_frozen: true };
    const SEEMS_BUSY: Event = Event::LookedAt { seems_frozen: false };

    fn after(events: impl IntoIterator<Item = Event>, now: Instant) -> Health {
        let mut health = Health::default();
        events.into_iter().for_each(|event| health.apply(event, now));
        health
    }

    #[test]
    fn each_event_leads_from_each_phase_to_one_phase() {
        use Phase::{Failing, Frozen, GivenUp, Ready, Starting};
        let table = [
            (Event::CheckPassed, [Ready, Ready, Ready, Ready, Ready]),
            (SILENT, [Starting, Failing, Failing, Frozen, GivenUp]),
            (Event::Answered, [Starting, Ready, Failing, Failing, Failing]),
            (SEEMS_FROZEN, [Starting, Ready, Frozen, Frozen, Frozen]),
            (SEEMS_BUSY, [Starting, Ready, Failing, Failing, GivenUp]),
            (Event::GivenUp, [Starting, Ready, GivenUp, Frozen, GivenUp]),
            (Event::CallFailed(Fault::Closed), [Starting, Ready, Failing, Frozen, GivenUp]),
        ];
        for (event, next) in table {
            for (phase, next) in [Starting, Ready, Failing, Frozen, GivenUp].into_iter().zip(next) {
                let mut health = Health { phase, ..Health::default() };
                health.apply(event.clone(), Instant::now());
                assert_eq!(health.phase, next, "{event:?} in {phase:?}");
            }
        }
    }

    #[test]
    fn a_check_that_passes_ends_a_freeze_and_the_reason_for_a_restart() {
        let now = Instant::now();
        let mut health =
            after([Event::CheckPassed, SILENT, Event::GivenUp, Event::Broken("why".to_owned())], now);
        assert!(health.is_given_up() && health.restart_reason().is_some());

        health.apply(Event::CheckPassed, now);
        health.apply(Event::Broken("late news".to_owned()), now);
        assert!(health.is_ready() && health.restart_reason().is_none() && !health.is_unwell(|| false));
    }

    #[test]
    fn sessions_stay_through_one_failed_check_and_a_minute_of_silence() {
        let now = Instant::now();
        let later = |seconds| now + Duration::from_secs(seconds);
        let mut health = after([Event::CheckPassed, SILENT], now);
        assert!(health.keeps_sessions(later(59)) && !health.keeps_sessions(later(61)));

        health.apply(Event::CheckFailed(Fault::Closed), later(1));
        assert!(health.keeps_sessions(later(1)) && !health.keeps_sessions(later(3)));
        assert!(!after([Event::CheckPassed, SILENT, SEEMS_FROZEN], now).keeps_sessions(now));
    }

    #[test]
    fn a_copy_is_avoided_for_a_moment_after_a_fault_but_not_for_being_busy() {
        let now = Instant::now();
        let failed = after([Event::CheckPassed, Event::CallFailed(Fault::Closed)], now);
        assert!(failed.has_just_failed(now) && !failed.has_just_failed(now + JUST_FAILED));

        let silent = after([Event::CheckPassed, SILENT], now);
        assert!(silent.is_unwell(|| false) && !silent.is_unwell(|| true));
    }

    #[test]
    fn a_container_that_stops_gets_calls_only_from_its_answer_until_its_first_fault() {
        let now = Instant::now();
        let in_time = || Event::Stopping { is_late: false };
        let serving =
            || [Event::CheckPassed, in_time(), Event::EngineSaid(Engine::AnswersAfterSignal), in_time()];
        assert!(!after([Event::CheckPassed, in_time(), in_time()], now).takes_calls());
        assert!(after(serving(), now).takes_calls() && after(serving(), now).is_stopping());

        for end in [Event::CallFailed(Fault::Closed), SILENT, Event::Stopping { is_late: true }] {
            let events = serving().into_iter().chain([end, in_time(), Event::CheckPassed, in_time()]);
            assert!(!after(events, now).takes_calls());
        }
    }
}
