//! The heartbeats of a ward: its pulses and its units of work.
//!
//! A heartbeat is an atomic store or add in the ward's own memory. It needs no lock, no clock and no timer.
//! It allocates only once, at the first unit of work.
//!
//! The age of the oldest unit of work comes from a ring of time slices. A unit counts in the slice in which
//! it began. One sweeper moves the rings of all wards on. The oldest slice that still counts a unit gives the
//! age, to within one slice.

use std::{
    num::NonZeroU32,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use wardkeep_steward::WorkBeat;

/// Slices in the ring. A slice is an eighth of the stall timeout, so the ring spans two stall timeouts.
const SLICES: usize = 16;

/// Index of a unit that counts in no slice, because it is paused.
const PAUSED: usize = usize::MAX;

/// Length of the shortest slice.
const SHORTEST_SLICE: Duration = Duration::from_millis(20);

/// Length of a slice if the ward has no stall timeout.
const DEFAULT_SLICE: Duration = Duration::from_secs(1);

/// The heartbeat counters of one incarnation. Each incarnation has its own, so that the work of an abandoned
/// one does not count against the next.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    pulses: AtomicU32,
    /// Number of futures that wait and are not being polled now. While it is above 0, the ward counts as
    /// pulsing.
    waits: AtomicU32,
    stall_timeout_ms: Option<NonZeroU32>,
    /// Created at the first unit of work: many wards never do any.
    work: OnceLock<Arc<Ring>>,
}

#[derive(Debug, Default)]
struct Ring {
    begun: AtomicU64,
    ended: AtomicU64,
    /// Units in progress, by the slice in which they began.
    slices: [AtomicU32; SLICES],
    current: AtomicUsize,
}

impl Heartbeat {
    pub(crate) fn new(stall_timeout: Option<Duration>) -> Self {
        let millis = |time: Duration| NonZeroU32::new(time.as_millis().max(1).try_into().unwrap_or(u32::MAX));
        Self { stall_timeout_ms: stall_timeout.and_then(millis), ..Self::default() }
    }

    pub(crate) fn stall_timeout(&self) -> Option<Duration> {
        self.stall_timeout_ms.map(|millis| Duration::from_millis(millis.get().into()))
    }

    fn slice(&self) -> Duration {
        self.stall_timeout().map_or(DEFAULT_SLICE, |timeout| SHORTEST_SLICE.max(timeout / 8))
    }

    /// Counts a pulse. A load and a store are several times cheaper than an atomic add. If two threads pulse
    /// at the same instant, only one pulse may count, which is enough.
    #[inline]
    pub(crate) fn pulse(&self) {
        self.pulses.store(self.pulses.load(Relaxed).wrapping_add(1), Relaxed);
    }

    /// A guard for a future that only waits.
    pub(crate) fn wait(&self) -> WaitGuard<'_> {
        WaitGuard { heart: self, waits: false }
    }

    /// Begins a unit of work; it ends when the guard is dropped.
    pub(crate) fn work(&self) -> WorkGuard {
        let ring = self.work.get_or_init(Arc::default);
        let slice = ring.enter();
        ring.begun.fetch_add(1, Relaxed);
        WorkGuard { ring: ring.clone(), slice: AtomicUsize::new(slice) }
    }

    /// Number of pulses, and of units of work that have begun and ended.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn totals(&self) -> (u32, u64, u64) {
        let work = self.work.get().map(|ring| (ring.begun.load(Relaxed), ring.ended.load(Relaxed)));
        let (begun, ended) = work.unwrap_or_default();
        (self.pulses.load(Relaxed), begun, ended)
    }
}

impl Ring {
    fn enter(&self) -> usize {
        let slice = self.current.load(Relaxed) % SLICES;
        self.slices[slice].fetch_add(1, Relaxed);
        slice
    }

    fn leave(&self, slice: usize) {
        if slice != PAUSED {
            self.slices[slice].fetch_sub(1, Relaxed);
        }
    }
}

/// Makes the ward count as pulsing between the polls of a future, without a timer. During a poll it does not,
/// so a poll that never returns is noticed.
#[derive(Debug)]
pub(crate) struct WaitGuard<'a> {
    heart: &'a Heartbeat,
    waits: bool,
}

impl WaitGuard<'_> {
    /// Sets whether the future is waiting for its next poll.
    pub(crate) fn set(&mut self, waits: bool) {
        match (self.waits, waits) {
            (false, true) => drop(self.heart.waits.fetch_add(1, Relaxed)),
            (true, false) => {
                // A wait that began and ended between two sweeps is a pulse, too.
                self.heart.pulse();
                self.heart.waits.fetch_sub(1, Relaxed);
            }
            _ => {}
        }
        self.waits = waits;
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.set(false);
    }
}

/// One unit of work in progress: it ends when this is dropped.
#[derive(Debug)]
#[must_use = "the unit of work ends when this is dropped"]
pub(crate) struct WorkGuard {
    ring: Arc<Ring>,
    /// The slice it counts in, or [`PAUSED`].
    slice: AtomicUsize,
}

impl WorkGuard {
    /// Pauses the unit, because it waits for its caller and not for the ward. It has no age until
    /// [`WorkGuard::renew`] or [`WorkGuard::resume`].
    pub(crate) fn pause(&self) {
        self.ring.leave(self.slice.swap(PAUSED, Relaxed));
    }

    /// Resets the age of the unit, because it has made progress.
    pub(crate) fn renew(&self) {
        let slice = self.ring.enter();
        self.ring.leave(self.slice.swap(slice, Relaxed));
    }

    /// Like [`renew`](Self::renew), for another thread than that of the unit: one that is paused meanwhile stays so.
    pub(crate) fn renew_unless_paused(&self) {
        let slice = self.ring.enter();
        let replace = |before| (before != PAUSED).then_some(slice);
        self.ring.leave(self.slice.try_update(Relaxed, Relaxed, replace).unwrap_or(slice));
    }

    /// Whether the unit counts in this slice of this heartbeat.
    pub(crate) fn is_in(&self, heart: &Heartbeat, slice: usize) -> bool {
        self.slice.load(Relaxed) == slice
            && heart.work.get().is_some_and(|ring| Arc::ptr_eq(ring, &self.ring))
    }

    /// Ends a pause, with a new age. A unit that is not paused keeps its age.
    pub(crate) fn resume(&self) {
        if self.slice.load(Relaxed) == PAUSED {
            self.renew();
        }
    }
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        self.pause();
        self.ring.ended.fetch_add(1, Relaxed);
    }
}

/// What the sweeper remembers about the heartbeats of one incarnation.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    pulses: u32,
    work: Option<Box<SliceTimes>>,
}

/// When each slice of a ring was closed, and the totals of the last report.
#[derive(Debug)]
struct SliceTimes {
    closed_at: [Duration; SLICES],
    opened_at: Duration,
    swept_at: Duration,
    begun: u64,
    ended: u64,
}

impl Sweep {
    /// Opens the next slice if the current one is old enough. Does nothing for a ward that has never worked.
    pub(crate) fn advance(&mut self, heart: &Heartbeat, now: Duration) {
        let Some(ring) = heart.work.get() else { return };
        let first = self.work.is_none();
        let times = self.work.get_or_insert_with(|| {
            Box::new(SliceTimes {
                closed_at: [now; SLICES],
                opened_at: now,
                swept_at: now,
                begun: 0,
                ended: 0,
            })
        });
        times.swept_at = now;
        // The first slice is closed at once, so that the units in it have an age from now on.
        if !first && now.saturating_sub(times.opened_at) < heart.slice() {
            return;
        }
        let current = ring.current.load(Relaxed) % SLICES;
        let free = (1..SLICES).map(|i| (current + i) % SLICES).find(|i| ring.slices[*i].load(Relaxed) == 0);
        // No slice is free: some units are older than two stall timeouts. They stay the oldest, and new units
        // count in the current slice.
        let Some(next) = free else { return };
        times.closed_at[current] = now;
        times.opened_at = now;
        ring.current.store(next, Relaxed);
    }

    /// Age of the oldest unit in progress. It is too low by less than one slice.
    pub(crate) fn oldest(&self, heart: &Heartbeat, now: Duration) -> Option<Duration> {
        let ring = heart.work.get()?;
        let current = ring.current.load(Relaxed) % SLICES;
        let closed_at = |i: usize| self.work.as_ref().map_or(now, |times| times.closed_at[i]);
        (0..SLICES)
            .filter(|i| ring.slices[*i].load(Relaxed) > 0)
            .map(|i| if i == current { Duration::ZERO } else { now.saturating_sub(closed_at(i)) })
            .max()
    }

    /// Lets the units in progress count for the next incarnation, with their age.
    pub(crate) fn hand_over(&mut self, from: &Heartbeat, to: &Heartbeat) {
        to.work.get_or_init(|| from.work.get_or_init(Arc::default).clone());
        // The next report says that they have begun.
        self.work.iter_mut().for_each(|times| times.begun = times.ended);
    }

    /// The slices whose units are older than `age`, the oldest first.
    pub(crate) fn overdue_slices(&self, heart: &Heartbeat, age: Duration) -> Vec<usize> {
        let Some((ring, times)) = heart.work.get().zip(self.work.as_ref()) else { return Vec::new() };
        let closed =
            (0..SLICES).filter(|i| *i != ring.current.load(Relaxed) && ring.slices[*i].load(Relaxed) > 0);
        let mut overdue =
            Vec::from_iter(closed.filter(|i| times.swept_at.saturating_sub(times.closed_at[*i]) > age));
        overdue.sort_by_key(|i| times.closed_at[*i]);
        overdue
    }

    /// Resets the age of all units in these slices.
    pub(crate) fn renew(&mut self, slices: &[usize]) {
        if let Some(times) = &mut self.work {
            slices.iter().for_each(|slice| times.closed_at[*slice] = times.swept_at);
        }
    }

    /// Whether the ward has pulsed since the last call, or is waiting.
    pub(crate) fn pulsed(&mut self, heart: &Heartbeat) -> bool {
        let pulses = heart.pulses.load(Relaxed);
        std::mem::replace(&mut self.pulses, pulses) != pulses || heart.waits.load(Relaxed) > 0
    }

    /// The work since the last call; `None` for a ward that has never worked.
    pub(crate) fn work_beat(&mut self, slot: u32, heart: &Heartbeat, now: Duration) -> Option<WorkBeat> {
        let ring = heart.work.get()?;
        self.advance(heart, now);
        let oldest = self.oldest(heart, now);
        let times = self.work.as_mut()?;
        // Reads `ended` first: a unit that begins and ends between the two loads must not make `ended` exceed
        // `begun`.
        let ended = ring.ended.load(Relaxed);
        let begun = ring.begun.load(Relaxed);
        let less = |new: u64, old: u64| u32::try_from(new.saturating_sub(old)).unwrap_or(u32::MAX);
        let (new_begun, new_ended) = (less(begun, times.begun), less(ended, times.ended));
        (times.begun, times.ended) = (begun, ended);
        Some(WorkBeat { slot, begun: new_begun, ended: new_ended, oldest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    impl Heartbeat {
        fn in_progress(&self) -> u64 {
            let (_, begun, ended) = self.totals();
            begun - ended
        }
    }

    fn sweep_to(sweep: &mut Sweep, heart: &Heartbeat, from: u32, to: u32) {
        for t in from..=to {
            sweep.advance(heart, t * MS);
        }
    }

    #[test]
    fn the_oldest_unit_is_known_to_within_one_slice_and_never_overestimated() {
        let heart = Heartbeat::new(Some(Duration::from_millis(800)));
        let mut sweep = Sweep::default();
        sweep_to(&mut sweep, &heart, 0, 250);
        let old = heart.work();
        for t in 250..2_000u32 {
            drop(heart.work());
            sweep.advance(&heart, t * MS);
            let age = sweep.oldest(&heart, t * MS).unwrap();
            let truth = (t - 250) * MS;
            assert!(age <= truth && truth - age <= 101 * MS, "at {t}: {age:?} for {truth:?}");
        }
        drop(old);
        assert_eq!(sweep.oldest(&heart, 2_000 * MS), None);
    }

    #[test]
    fn a_unit_that_waits_for_its_caller_has_no_age_and_one_that_progresses_a_new_one() {
        let heart = Heartbeat::new(Some(Duration::from_millis(160)));
        let mut sweep = Sweep::default();
        let unit = heart.work();
        unit.pause();
        unit.pause();
        sweep_to(&mut sweep, &heart, 0, 1_000);
        assert_eq!((sweep.oldest(&heart, 1_000 * MS), heart.in_progress()), (None, 1));
        unit.resume();
        sweep_to(&mut sweep, &heart, 1_000, 1_300);
        unit.resume();
        assert!(sweep.oldest(&heart, 1_300 * MS).unwrap() >= 250 * MS);
        unit.renew();
        assert!(sweep.oldest(&heart, 1_300 * MS).unwrap() < 50 * MS);
        drop(unit);
        assert_eq!((sweep.oldest(&heart, 1_300 * MS), heart.in_progress()), (None, 0));
    }

    #[test]
    fn many_long_units_at_once_stay_the_oldest_and_all_are_counted() {
        let heart = Heartbeat::new(Some(Duration::from_millis(160)));
        let mut sweep = Sweep::default();
        let mut held = Vec::new();
        for t in 0..2_000u32 {
            if t % 10 == 0 {
                held.push(heart.work());
            }
            sweep.advance(&heart, t * MS);
        }
        assert!(sweep.oldest(&heart, 2_000 * MS).unwrap() >= 1_900 * MS);
        assert_eq!(heart.in_progress(), 200);
        held.clear();
        assert_eq!(heart.in_progress(), 0);
    }

    #[test]
    fn a_ward_pulses_while_it_waits_but_not_while_what_it_waits_for_is_polled() {
        let heart = Heartbeat::new(None);
        let mut sweep = Sweep::default();
        let mut wait = heart.wait();
        assert!(!sweep.pulsed(&heart));
        wait.set(true);
        assert!(sweep.pulsed(&heart) && sweep.pulsed(&heart));
        wait.set(false);
        assert!(sweep.pulsed(&heart), "it has waited since the last look");
        assert!(!sweep.pulsed(&heart), "a poll that does not return");
        wait.set(true);
        drop(wait);
        assert!(sweep.pulsed(&heart) && !sweep.pulsed(&heart));
    }

    #[test]
    fn a_beat_tells_only_what_is_new() {
        let heart = Heartbeat::new(None);
        let mut sweep = Sweep::default();
        heart.pulse();
        let work = heart.work();
        let first = sweep.work_beat(0, &heart, MS).unwrap();
        assert_eq!((first.begun, first.ended, sweep.pulsed(&heart)), (1, 0, true));
        assert!(first.oldest.is_some());
        drop(work);
        let second = sweep.work_beat(0, &heart, MS).unwrap();
        assert_eq!((second.begun, second.ended, second.oldest), (0, 1, None));
        assert!(sweep.work_beat(0, &heart, MS) == Some(WorkBeat::default()) && !sweep.pulsed(&heart));
    }
}
