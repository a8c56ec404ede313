//! What goes wrong in each row.

use std::time::Duration;

use nix::sys::signal::Signal;
use wardkeep_client::testing::Dice;

use super::server::Conduct;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Trouble {
    Calm,
    FewHiccups,
    ManyHiccups,
    Pauses,
    OneIsSlow,
    OneFails,
    Unlike,
    OneFreezes,
    OneIsKilled,
    OneOfEleven,
    Crowd,
    BusyCrowd,
    Overload,
    TwoMethods,
    Python,
    LongCalls,
    FewThreads,
    SlowEverywhere,
    SlowEverywhereWithFewThreads,
}

use Trouble::*;

/// The troubles and their names.
pub(super) const ALL: [(Trouble, &str); 19] = [
    (Calm, "calm"),
    (FewHiccups, "2 % of calls take 100 ms more"),
    (ManyHiccups, "10 % of calls take 100 ms more"),
    (Pauses, "each second one server pauses for 200 ms"),
    (OneIsSlow, "one is 10 times slower"),
    (OneFails, "one fails 30 % of its calls"),
    (Unlike, "unlike servers, about 80 % busy"),
    (OneFreezes, "one is frozen for 5 s"),
    (OneIsKilled, "one is killed"),
    (OneOfEleven, "one of 11 takes 2 s for half of the run"),
    (Crowd, "24 clients, 60 % busy"),
    (BusyCrowd, "24 clients, 85 % busy"),
    (Overload, "125 % load"),
    (TwoMethods, "a method of 1 ms beside one of 200 ms"),
    (Python, "Python, one is 10 times slower"),
    (LongCalls, "calls of 50 ms, 1 % take 500 ms more"),
    (FewThreads, "two threads each, 2 % of calls take 180 ms more"),
    (SlowEverywhere, "5 % of requests take 10 times longer everywhere"),
    (SlowEverywhereWithFewThreads, "the same with four threads each"),
];

pub(super) const ABOUT: &str = "Three servers wait for 4 ms (lognormal, σ = 0.3, plus about 1 ms of timers), and get 500 calls a \
    second. A server with worker slots runs one call in each, and queues the rest. *Unlike* servers have 1, 2 and 4 \
    slots, take 8 ms a call, and get 600 calls a second. *24 clients*, each with its own proxy, share 12 servers \
    with 2 slots and 40 ms a call. At *125 %*, three servers have 2 slots and 12 ms a call. Of *two methods*, every \
    fourth call is of the slow one, and only the fast one counts. \
    *Python* (grpcio) gets 300 calls a second. Servers with *threads* finish cancelled calls. They take 18 ms a call, and are a third \
    busy; for *calls of 50 ms*, they have eight threads.";

impl Trouble {
    /// The servers, which differ from the `usual` one. `warm_up` comes before the run, which takes `lasts`.
    pub(super) fn servers(self, usual: &Conduct, warm_up: Duration, lasts: Duration) -> Vec<Conduct> {
        let server = |number| {
            let python_seconds = (self == Python).then(|| self.seconds());
            let usual = Conduct { number, python_seconds, ..usual.clone() };
            let threads = |places| Conduct { places, ignores_cancels: true, ..usual.clone() };
            match self {
                FewHiccups => Conduct { hiccups: 0.02, ..usual },
                ManyHiccups => Conduct { hiccups: 0.1, ..usual },
                OneIsSlow | Python if number == 0 => Conduct { slowness: 10.0, ..usual },
                OneFails if number == 0 => Conduct { failures: 0.3, ..usual },
                Unlike => Conduct { places: 1 << number, ..usual },
                OneOfEleven if number == 0 => {
                    let call = |at: Duration| (at.as_secs_f64() * self.rate()) as u64;
                    Conduct { stalls: call(warm_up + lasts / 4)..call(warm_up + lasts * 3 / 4), ..usual }
                }
                Crowd | BusyCrowd | Overload => Conduct { places: 2, ..usual },
                LongCalls => Conduct { hiccups: 0.01, hiccup: Duration::from_millis(500), ..threads(8) },
                FewThreads => Conduct { hiccups: 0.02, hiccup: Duration::from_millis(180), ..threads(2) },
                SlowEverywhereWithFewThreads => threads(4),
                _ => usual,
            }
        };
        let many = match self {
            OneOfEleven => 11,
            Crowd | BusyCrowd => 12,
            _ => 3,
        };
        (0..many).map(server).collect()
    }

    /// Several ways at once would use up two cores, and the row would measure that.
    pub(super) fn needs_whole_machine(self) -> bool {
        matches!(self, Crowd | BusyCrowd | Python)
    }

    pub(super) fn clients(self) -> usize {
        if matches!(self, Crowd | BusyCrowd) { 24 } else { 1 }
    }

    /// Calls a second. Capacities allow for the mean of the lognormal time, and 1 ms of timers.
    pub(super) fn rate(self) -> f64 {
        let capacity = |places: f64| places / (self.seconds() * 1.046 + 0.001);
        match self {
            Unlike => 600.0,
            Crowd => capacity(24.0) * 0.6,
            BusyCrowd => capacity(24.0) * 0.85,
            Overload => capacity(6.0) * 1.25,
            Python => 300.0,
            LongCalls | SlowEverywhereWithFewThreads => 140.0,
            FewThreads => 85.0,
            _ => 500.0,
        }
    }

    /// The median time of the calls that count.
    pub(super) fn seconds(self) -> f64 {
        match self {
            Unlike => 0.008,
            Crowd | BusyCrowd => 0.04,
            Overload => 0.012,
            TwoMethods => 0.001,
            LongCalls => 0.05,
            FewThreads | SlowEverywhereWithFewThreads => 0.018,
            _ => 0.004,
        }
    }

    /// The median time of the next call that counts, at whichever server.
    pub(super) fn draw_seconds(self, dice: &mut Dice) -> f64 {
        let is_long = matches!(self, SlowEverywhere | SlowEverywhereWithFewThreads) && dice.chance(0.05);
        if is_long { self.seconds() * 10.0 } else { self.seconds() }
    }

    /// Whether a late call would be quicker at another server.
    pub(super) fn can_hedges_help(self) -> bool {
        !matches!(self, Calm | TwoMethods | SlowEverywhere | SlowEverywhereWithFewThreads)
    }

    /// The signals of a run that takes `lasts`: when, and for which server.
    pub(super) fn signals(self, lasts: Duration) -> Vec<(Duration, usize, Signal)> {
        let stop = |at, server, long| [(at, server, Signal::SIGSTOP), (at + long, server, Signal::SIGCONT)];
        let pause =
            |second| stop(Duration::from_secs(second), second as usize % 3, Duration::from_millis(200));
        match self {
            Pauses => (0..lasts.as_secs()).flat_map(pause).collect(),
            OneFreezes => stop(lasts / 4, 0, Duration::from_secs(5)).into(),
            OneIsKilled => vec![(lasts / 2, 0, Signal::SIGKILL)],
            _ => Vec::new(),
        }
    }
}
