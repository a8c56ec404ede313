//! Decides when a member that was slow is tried again. Pure: callers pass the time.
//!
//! A member that is avoided gets no calls that could correct its record, and a cold start only ends with calls. So the first tries
//! come quickly. Each may be a slow call for a user, so the pauses grow: with the tries, and with the calls that go elsewhere.

use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// After this many tries, each pause is one step longer.
const QUICK_TRIES: u32 = 10;
const STEP: Duration = Duration::from_millis(250);
/// What each missed turn adds. At 500 calls a second, the tries are then too few to show in the 99.9th percentile.
const STEP_OF_A_TURN: Duration = Duration::from_millis(2);
/// However few calls there are, the tries are at most half of the member's share.
const TURNS_FOR_A_TRY: f64 = 2.0;
/// The pauses begin again after this time without a try. It is longer than any probation.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recheck {
    /// How many of its turns have gone to other members since it was last asked.
    missed_turns: f64,
    /// Its calls and missed turns since the first try, and the time of the latest try.
    calls: u32,
    all_missed_turns: f64,
    tried_at: Option<Duration>,
}

impl Recheck {
    /// A call is about to choose among this many members.
    pub(crate) fn considered(&mut self, members: usize) {
        self.missed_turns += 1.0 / members as f64;
    }

    /// `is_try`: the member gets this call only to see whether it has recovered.
    pub(crate) fn asked(&mut self, now: Duration, is_try: bool) {
        if !self.is_recent(now) {
            self.calls = 0;
            self.all_missed_turns = 0.0;
        }
        if is_try {
            self.tried_at = Some(now);
            self.all_missed_turns += self.missed_turns;
        }
        self.calls = self.calls.saturating_add(1);
        self.missed_turns = 0.0;
    }

    pub(crate) fn is_passed_over(&self) -> bool {
        self.missed_turns >= TURNS_FOR_A_TRY
    }

    /// How long to wait for the next try.
    pub(crate) fn pause(&self, now: Duration) -> Duration {
        if !self.is_recent(now) {
            return FIRST_PAUSE;
        }
        let for_tries = STEP.saturating_mul(self.calls.saturating_sub(QUICK_TRIES));
        FIRST_PAUSE + for_tries + STEP_OF_A_TURN.saturating_mul(self.all_missed_turns as u32)
    }

    fn is_recent(&self, now: Duration) -> bool {
        self.tried_at.is_some_and(|at| now.saturating_sub(at) < FORGOTTEN_AFTER)
    }
}
