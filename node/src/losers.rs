//! Tells a replica that is stuck from one that is only slower, when all its calls are cancelled as losers. Callers pass the time.
//!
//! If a replica has answered nothing for a while, one loser at a time runs on. A slower replica finishes it. At a stuck one it ages
//! like any other call, until that is a stall.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;
use wardkeep_proto::sync::Mutex;

/// A loser runs on after so many in a row, over so much time. A replica that pauses for less keeps its losers cancelled.
const MIN_LOSERS: u32 = 3;
const MIN_SILENCE: Duration = Duration::from_secs(3);
/// After a loser has finished, the next one waits for this many times as long. So they keep a tenth of one worker busy.
const REST: u32 = 10;
/// `status` names a replica whose losers have run on for this long without an answer.
const SHOWN_AFTER: Duration = Duration::from_secs(10);
/// What is known ends this long after the last loser. The results of a ward are kept a little longer.
const MEMORY: Duration = Duration::from_mins(10);

/// The losers of one process, or of one incarnation of Rust code.
#[derive(Debug, Default)]
pub(crate) struct Losers {
    /// There has been none since the last answer. It spares most answers the lock.
    is_answering: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    has_answered: bool,
    silence: Option<Silence>,
    /// Set while a loser runs on.
    running_since: Option<Instant>,
    rests_until: Option<Instant>,
}

/// The losers since the last answer.
#[derive(Debug)]
struct Silence {
    first: Instant,
    last: Instant,
    losers: u32,
    /// For how long those have run on that have ended without an answer.
    in_vain: Duration,
}

/// The right of one loser to run on.
#[derive(Debug)]
pub(crate) struct RunOn(pub(crate) Arc<Losers>);

impl Drop for RunOn {
    fn drop(&mut self) {
        self.0.state.lock().running_since = None;
    }
}

impl Losers {
    /// The replica has finished a call, if only with an error.
    #[inline]
    pub(crate) fn answered(&self, now: impl FnOnce() -> Instant) {
        if self.is_answering.load(Relaxed) {
            return;
        }
        let mut state = self.state.lock();
        self.is_answering.store(true, Relaxed);
        state.has_answered = true;
        state.silence = None;
        if let Some(since) = state.running_since {
            let now = now();
            state.rests_until = Some(now + (now - since) * REST);
        }
    }

    /// Counts a loser, and says whether it is to run on.
    pub(crate) fn lost(self: &Arc<Self>, now: Instant) -> Option<RunOn> {
        let state = &mut *self.state.lock();
        self.is_answering.store(false, Relaxed);
        state.silence.take_if(|silence| now - silence.last > MEMORY);
        let beginning = Silence { first: now, last: now, losers: 0, in_vain: Duration::ZERO };
        let silence = state.silence.get_or_insert(beginning);
        silence.last = now;
        silence.losers = silence.losers.saturating_add(1);

        let is_silent = silence.losers >= MIN_LOSERS && now - silence.first >= MIN_SILENCE;
        if !is_silent || state.running_since.is_some() || Some(now) < state.rests_until {
            return None;
        }
        state.running_since = Some(now);
        Some(RunOn(self.clone()))
    }

    /// A loser has had this much time, and has not finished.
    pub(crate) fn ran_in_vain(&self, time: Duration) {
        if let Some(silence) = &mut self.state.lock().silence {
            silence.in_vain += time;
        }
    }

    /// Whether a replica that has been well has used up this stall timeout, with losers whose deadlines were shorter.
    pub(crate) fn have_used_up(&self, stall_timeout: Duration) -> bool {
        let state = self.state.lock();
        state.has_answered && state.silence.as_ref().is_some_and(|silence| silence.in_vain >= stall_timeout)
    }

    /// For how long it has answered nothing, once that is worth saying. A call may take its `fair_time`.
    pub(crate) fn unanswered_for(&self, now: Instant, fair_time: Duration) -> Option<Duration> {
        let state = self.state.lock();
        let silence = state.silence.as_ref().filter(|silence| now - silence.last <= MEMORY)?;
        let running = state.running_since.map_or(Duration::ZERO, |since| now - since.max(silence.first));
        (silence.in_vain + running >= SHOWN_AFTER.max(fair_time)).then(|| now - silence.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The first of these seconds in which a loser runs on, with one loser in each.
    fn first_run(
        losers: &Arc<Losers>,
        start: Instant,
        mut seconds: std::ops::Range<u32>,
    ) -> Option<(u32, RunOn)> {
        seconds.find_map(|second| Some((second, losers.lost(start + SECOND * second)?)))
    }

    #[test]
    fn the_losers_of_a_replica_that_sometimes_answers_are_all_cancelled() {
        let losers = Arc::default();
        let start = Instant::now();
        for second in (0..60).step_by(3) {
            assert!(first_run(&losers, start, second..second + 3).is_none());
            losers.answered(Instant::now);
        }
    }

    #[test]
    fn a_slower_replica_finishes_few_losers_and_is_not_named() {
        let losers = Arc::default();
        let start = Instant::now();
        let (second, run) = first_run(&losers, start, 0..9).unwrap();
        assert_eq!(second, 3);
        losers.answered(|| start + SECOND * 5);
        drop(run);

        assert_eq!(first_run(&losers, start, 5..99).unwrap().0, 25);
        assert_eq!(losers.unanswered_for(start + SECOND * 26, SECOND), None);
    }

    #[test]
    fn a_stuck_replica_has_one_loser_at_a_time_and_is_named_until_it_answers() {
        let losers = Arc::default();
        let start = Instant::now();
        let _run = first_run(&losers, start, 0..9).unwrap();
        assert!(first_run(&losers, start, 4..14).is_none());
        assert_eq!(losers.unanswered_for(start + SECOND * 14, SECOND), Some(SECOND * 14));

        losers.answered(Instant::now);
        assert_eq!(losers.unanswered_for(start + SECOND * 14, SECOND), None);
    }

    #[test]
    fn short_runs_add_up_to_a_stall_only_at_a_replica_that_has_been_well() {
        for has_been_well in [true, false] {
            let losers = Arc::<Losers>::default();
            if has_been_well {
                losers.answered(Instant::now);
            }
            losers.lost(Instant::now());
            losers.ran_in_vain(SECOND);
            assert!(!losers.have_used_up(SECOND * 2));
            losers.ran_in_vain(SECOND);
            assert_eq!(losers.have_used_up(SECOND * 2), has_been_well);
        }
    }
}
