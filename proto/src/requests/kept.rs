//! Keeps the latest requests, and the remarkable ones for longer.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use crate::v1::RequestOutcome;

/// Where a request goes when it is no longer recent. It is pushed out only by others of its own kind. Slow ones are kept by
/// their order of magnitude, so that long polls leave room for a hiccup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Shelf {
    Failed,
    Refused,
    Cancelled,
    Repeated,
    TenthsOfSeconds,
    Seconds,
    TensOfSeconds,
}

impl Shelf {
    const COUNT: usize = Self::TensOfSeconds as usize + 1;

    /// `None` for an ordinary request.
    pub fn of(outcome: RequestOutcome, is_repeated: bool, took: Duration) -> Option<Self> {
        let of_answer = match took.as_secs() {
            0 if is_repeated => Some(Self::Repeated),
            0 => (took >= super::SLOW).then_some(Self::TenthsOfSeconds),
            1..10 => Some(Self::Seconds),
            10.. => Some(Self::TensOfSeconds),
        };
        match outcome {
            RequestOutcome::Failed => Some(Self::Failed),
            RequestOutcome::Refused => Some(Self::Refused),
            RequestOutcome::Cancelled => Some(Self::Cancelled),
            RequestOutcome::Answered | RequestOutcome::Unspecified => of_answer,
        }
    }
}

/// A record.
pub trait Keep {
    /// See [`Shelf::of`].
    fn shelf(&self) -> Option<Shelf>;

    /// How many places it takes.
    fn places(&self) -> usize {
        1
    }
}

impl<T: Keep> Keep for Arc<T> {
    fn shelf(&self) -> Option<Shelf> {
        T::shelf(self)
    }

    fn places(&self) -> usize {
        T::places(self)
    }
}

#[derive(Debug)]
struct Ring<T> {
    records: VecDeque<T>,
    places: usize,
}

impl<T: Keep> Ring<T> {
    fn add(&mut self, record: T, most: usize, mut pushed_out: impl FnMut(T)) {
        self.places += record.places();
        while self.places > most
            && let Some(oldest) = self.records.pop_front()
        {
            self.places -= oldest.places();
            pushed_out(oldest);
        }
        self.records.push_back(record);
    }
}

/// Has `RECENT` places for the latest records, and `EACH` on each [`Shelf`].
#[derive(Debug)]
pub struct Kept<T, const RECENT: usize, const EACH: usize> {
    recent: Ring<T>,
    shelves: [Ring<T>; Shelf::COUNT],
}

impl<T, const RECENT: usize, const EACH: usize> Default for Kept<T, RECENT, EACH> {
    fn default() -> Self {
        let empty = || Ring { records: VecDeque::new(), places: 0 };
        Self { recent: empty(), shelves: std::array::from_fn(|_| empty()) }
    }
}

impl<T: Keep, const RECENT: usize, const EACH: usize> Kept<T, RECENT, EACH> {
    /// Adds the record of a request that has just ended.
    pub fn add(&mut self, record: T) {
        self.recent.add(record, RECENT, |old| {
            if let Some(shelf) = old.shelf() {
                self.shelves[shelf as usize].add(old, EACH, drop);
            }
        });
    }

    /// The latest records without a gap, the oldest first.
    pub fn recent(&self) -> &VecDeque<T> {
        &self.recent.records
    }

    /// All records, in no order.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.shelves.iter().chain([&self.recent]).flat_map(|ring| &ring.records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An outcome, and milliseconds.
    impl Keep for (RequestOutcome, u64) {
        fn shelf(&self) -> Option<Shelf> {
            Shelf::of(self.0, false, Duration::from_millis(self.1))
        }
    }

    #[test]
    fn a_flood_pushes_out_only_its_own_kind() {
        let mut kept = Kept::<_, 8, 4>::default();
        let rare = [(RequestOutcome::Failed, 1), (RequestOutcome::Answered, 700)];
        rare.into_iter().for_each(|it| kept.add(it));
        for flood in
            [(RequestOutcome::Answered, 30_000), (RequestOutcome::Refused, 0), (RequestOutcome::Answered, 1)]
        {
            (0..1_000).for_each(|_| kept.add(flood));
        }
        assert!(rare.iter().all(|it| kept.all().any(|other| other == it)));
        assert_eq!(kept.all().count(), 2 + 4 + 4 + 8);
    }
}
