//! The help that wardkeep gives on a troubled day, beside the controls.

use std::{fmt, time::Duration};

use wardkeep_measure::days::{Day, Route, Trouble, caller::Reply};

use crate::{
    Result,
    control::{Control, Hedge},
    repeatable::Balancer,
};

/// The fixed delays that are tried, as percentiles of the calm day's pages. A lower one would hedge more than a tenth of them.
const PERCENTILES: [usize; 3] = [90, 95, 99];
/// An overload is judged from so many deadlines after its start: 5 s, with a deadline of 1 s.
const SETTLES_IN: u32 = 5;

/// What the controls make of a troubled day.
pub(crate) struct Controls {
    /// The replies of least connections on the calm twin.
    calm: Vec<Reply>,
    plain: Vec<Reply>,
    /// With the day's best delay: if each hedge has to leave a worker free, and if not.
    with_room: Vec<Reply>,
    unlimited: Vec<Reply>,
}

impl Controls {
    pub(crate) fn play(day: &Day, calm_day: &Day, calm: &[Reply]) -> Result<Self> {
        let pages = calm_day.requests.iter().zip(calm).filter(|(it, _)| it.order.route == Route::Page);
        let mut times = Vec::from_iter(pages.map(|(_, reply)| reply.took));
        times.sort_unstable();

        let plain = Balancer::Control(Control::PLAIN).play(day)?.replies;
        let best = |needs_room| -> Result<Vec<Reply>> {
            let mut best = plain.clone();
            for &delay in PERCENTILES.iter().filter_map(|it| times.get(times.len() * it / 100)) {
                if victims(day, calm, &best) == 0 {
                    break;
                }
                let control = Control { hedge: Some(Hedge { delay, needs_room }), ..Control::PLAIN };
                let replies = Balancer::Control(control).play(day)?.replies;
                if victims(day, calm, &replies) < victims(day, calm, &best) {
                    best = replies;
                }
            }
            Ok(best)
        };
        Ok(Self { calm: calm.to_vec(), with_room: best(true)?, unlimited: best(false)?, plain })
    }

    pub(crate) fn judge(&self, day: &Day, ours: &[Reply]) -> Help {
        let Some(Trouble::Overload { from, capacity, deadline, .. }) = day.trouble else {
            let [plain, with_room, unlimited, ours] =
                [&self.plain, &self.with_room, &self.unlimited, ours].map(|it| victims(day, &self.calm, it));
            return Help::Rescue(Victims { plain, with_room, unlimited, ours });
        };

        // When the load stops, requests that are still waiting are served late instead of refused. That is the end of a burst.
        let lasting = from + deadline * SETTLES_IN..day.lasts() - deadline;
        let served = |replies: &[Reply]| {
            let late = day
                .requests
                .iter()
                .zip(replies)
                .filter(|(it, reply)| lasting.contains(&it.at) && reply.is_served);
            Vec::from_iter(late.map(|(_, reply)| reply.took))
        };
        let possible = capacity * (lasting.end - lasting.start).as_secs_f64();
        let best = served(&self.with_room).len().max(served(&self.unlimited).len());
        let mut times = served(ours);
        times.sort_unstable();
        Help::Overload(Goodput {
            ours: times.len() as f64 / possible,
            best_control: best as f64 / possible,
            p99: times.get(times.len() * 99 / 100).map_or(1.0, |time| time.div_duration_f64(deadline)),
        })
    }
}

/// Counts the safe requests that the trouble has made fail, or has delayed by half of what it can.
fn victims(day: &Day, calm: &[Reply], replies: &[Reply]) -> usize {
    let delay: Duration = match day.trouble {
        Some(Trouble::Overload { .. }) => return replies.iter().filter(|reply| !reply.is_served).count(),
        Some(Trouble::Hangs { lasts, .. } | Trouble::Pauses { lasts, .. }) => lasts,
        Some(Trouble::Slow { times, .. }) => day.usual_time() * times,
        _ => day.usual_time() * 30,
    };
    let all = day.requests.iter().map(|request| request.order.route).zip(calm.iter().zip(replies));
    all.filter(|(route, (calm, _))| matches!(route, Route::Page | Route::Report) && calm.is_served)
        .filter(|(_, (calm, reply))| !reply.is_served || reply.took > calm.took + delay / 2)
        .count()
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Help {
    Rescue(Victims),
    Overload(Goodput),
}

/// The [`victims`] of each of the [`Controls`], and of wardkeep. They are counted and not matched, because a bad copy gets other
/// requests from each balancer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Victims {
    pub(crate) plain: usize,
    pub(crate) with_room: usize,
    pub(crate) unlimited: usize,
    pub(crate) ours: usize,
}

impl Victims {
    /// How many we rescue, of how many that a control with so many `victims` rescues. A good day makes up for no other.
    pub(crate) fn rescued_beside(&self, victims: usize) -> (usize, usize) {
        let theirs = self.plain - victims;
        (self.plain.saturating_sub(self.ours).min(theirs), theirs)
    }
}

/// The successes during an overload, as shares of the capacity, and their p99 as a share of the deadline.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Goodput {
    pub(crate) ours: f64,
    pub(crate) best_control: f64,
    pub(crate) p99: f64,
}

impl Help {
    pub(crate) fn is_enough(&self) -> bool {
        match self {
            Self::Rescue(victims) => {
                let (ours, theirs) = victims.rescued_beside(victims.with_room);
                ours * 10 >= theirs * 9
            }
            Self::Overload(it) => it.ours >= it.best_control * 0.9 && it.p99 <= 1.0 / 3.0,
        }
    }
}

impl fmt::Display for Help {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rescue(Victims { plain, with_room, unlimited, ours }) => {
                write!(
                    f,
                    "victims {ours} (control {plain}, hedged into room {with_room}, hedged freely {unlimited})"
                )
            }
            Self::Overload(Goodput { ours, best_control, p99 }) => {
                write!(
                    f,
                    "successes {ours:.2} of capacity (best control {best_control:.2}), p99 {p99:.2} of the deadline"
                )
            }
        }
    }
}
