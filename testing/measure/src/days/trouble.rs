//! Makes the troubled twin of a calm day.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};
use wardkeep_client::testing::Dice;

use super::{
    Day, Habits, Hang, Route,
    generate::{between, magnitude, millis},
};

/// Gives the trouble other dice than the traffic of the same seed.
const SALT: u64 = 0x0074_726f_7562_6c65;
/// Hangs take at most this share of the workers. More would be an overload.
const HANGING_LOAD: f64 = 0.1;
/// The servers of an overloaded day answer at most so many requests a second, which keeps it quick to play.
const MAX_CAPACITY: f64 = 40.0;
/// An overload lasts for so many deadlines.
const OVERLOAD_DEADLINES: u32 = 15;

/// What goes wrong. If it is about one copy, that is the first, and a restart cures it.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Trouble {
    /// This `share` of the requests has a [`Hang`] that `lasts` so long.
    Hangs { share: f64, lasts: Duration },
    /// The copies take turns to stop: one in `every` interval, for a time that `lasts` so long.
    Pauses { lasts: Duration, every: Duration },
    /// `from` this time on, a copy takes so many `times` as long.
    Slow { from: Duration, times: u32 },
    /// `from` this time on, a copy fails `one_in` so many requests.
    Fails { from: Duration, one_in: u64 },
    /// `from` this time on, a copy begins requests and finishes none.
    Deadlocks { from: Duration },
    /// A copy is killed `at` this time, and is back after a pause that `lasts` so long.
    Dies { at: Duration, lasts: Duration },
    /// `from` this time on, the `load` is this multiple of the `capacity`, in requests a second. All callers have the `deadline`.
    Overload { from: Duration, load: f64, capacity: f64, deadline: Duration },
}

impl Trouble {
    /// One word for its kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Hangs { .. } => "hangs",
            Self::Pauses { .. } => "pauses",
            Self::Slow { .. } => "slowness",
            Self::Fails { .. } => "failures",
            Self::Deadlocks { .. } => "deadlock",
            Self::Dies { .. } => "death",
            Self::Overload { .. } => "overload",
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.kind())?;
        match self {
            Self::Hangs { share, lasts } => write!(f, "of {lasts:.1?} in {:.1} %", share * 100.0),
            Self::Pauses { lasts, every } => write!(f, "of {lasts:.1?} every {every:.1?}"),
            Self::Slow { from, times } => write!(f, "of {times} times from {from:.0?}"),
            Self::Fails { from, one_in } => write!(f, "of 1 in {one_in} from {from:.0?}"),
            Self::Deadlocks { from } => write!(f, "from {from:.0?}"),
            Self::Dies { at, lasts } => write!(f, "at {at:.0?} for {lasts:.0?}"),
            Self::Overload { from, load, deadline, .. } => {
                write!(f, "of {:.0} % from {from:.0?}, with a deadline of {deadline:.1?}", load * 100.0)
            }
        }
    }
}

impl Day {
    /// The mean cost of its pages.
    pub fn usual_time(&self) -> Duration {
        let pages = self.requests.iter().filter(|request| request.order.route == Route::Page);
        pages.clone().map(|request| request.order.cost).sum::<Duration>() / pages.count().max(1) as u32
    }

    /// The same day with one trouble. Only an overload changes the requests.
    pub fn troubled_twin(&self, seed: u64) -> Self {
        let dice = &mut Dice::new(seed ^ SALT);
        let from = millis(self.lasts().as_secs_f64() * between(dice, 0.1, 0.5));
        let lasts = millis((self.usual_time().as_secs_f64() * magnitude(dice, 20.0, 400.0)).min(60.0));

        let mut twin = self.clone();
        twin.trouble = Some(match (dice.number() % 9, self.servers.slots()) {
            (0, _) => {
                let lasts = lasts.min(self.lasts() / 10);
                Trouble::Pauses { lasts, every: lasts * between(dice, 3.0, 8.0) as u32 }
            }
            (1, _) => Trouble::Slow { from, times: between(dice, 10.0, 40.0) as u32 },
            (2, _) => Trouble::Fails { from, one_in: 1 + dice.number() % 4 },
            (3, _) => Trouble::Deadlocks { from },
            (4, _) => Trouble::Dies { at: from, lasts: millis(between(dice, 1.0, 20.0)) },
            (5, Some(slots)) => twin.overload(dice, slots),
            _ => twin.add_hangs(dice, lasts),
        });
        // A copy that is dead or stuck cannot exit in order.
        if matches!(twin.trouble, Some(Trouble::Deadlocks { .. } | Trouble::Dies { .. })) {
            twin.habits.recycles_after = None;
        }
        twin
    }

    fn add_hangs(&mut self, dice: &mut Dice, lasts: Duration) -> Trouble {
        let slots = self.servers.slots().map_or(f64::INFINITY, |slots| slots as f64);
        let share = magnitude(dice, 0.01, 0.12).min(slots * HANGING_LOAD / self.rate() / lasts.as_secs_f64());
        for (id, request) in self.requests.iter_mut().enumerate() {
            if request.order.route != Route::Poll && dice.chance(share) {
                request.order.hang = Some(Hang { id, lasts });
            }
        }
        Trouble::Hangs { share, lasts }
    }

    /// Replaces the requests. On a third of these days, the overload is there from the start.
    fn overload(&mut self, dice: &mut Dice, slots: usize) -> Trouble {
        const SIGMA: f64 = 0.4;
        let mean = self.usual_time().as_secs_f64().max(slots as f64 / MAX_CAPACITY).min(1.0);
        let median = Duration::from_secs_f64(mean / (SIGMA * SIGMA / 2.0).exp());
        let capacity = slots as f64 / mean;
        let deadline = millis((mean * 20.0).max(1.0));
        let load = magnitude(dice, 1.25, 3.0);
        let from = if dice.chance(0.33) { Duration::ZERO } else { deadline * 3 };

        self.habits = Habits::default();
        self.traits = vec![format!("mean {:?}", millis(mean))];
        self.requests.clear();
        let mut at = Duration::ZERO;
        while at < from + deadline * OVERLOAD_DEADLINES {
            at += dice.until_next(capacity * if at < from { 0.5 } else { load });
            self.add(at.as_secs_f64(), Route::Page, dice.lognormal(median, SIGMA).as_secs_f64());
        }
        self.requests.iter_mut().for_each(|request| request.deadline = Some(deadline));
        Trouble::Overload { from, load, capacity, deadline }
    }
}
