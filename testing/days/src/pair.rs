//! A calm day and its troubled twin.

use wardkeep_measure::days::{Day, Trouble};

use crate::{
    Result,
    control::Control,
    habits,
    help::{Controls, Help},
    repeatable::Balancer,
    score::Score,
    way::Way,
};

/// A small service has two or three copies, and fewer requests a second than this.
const SMALL_RATE: f64 = 5.0;

pub(crate) struct Pair {
    pub(crate) number: u64,
    pub(crate) calm: Day,
    pub(crate) troubled: Day,
}

/// A pair through one way.
pub(crate) struct Played {
    pub(crate) way: Way,
    pub(crate) is_small: bool,
    pub(crate) load: f64,
    pub(crate) score: Score,
    pub(crate) trouble: Option<Trouble>,
    pub(crate) help: Help,
}

/// Half of the seeds give a small service, a quarter a larger one with room, and a quarter a busy one.
pub(crate) fn day_without_deadlines(seed: u64) -> Day {
    let mut day = match seed % 4 {
        0 | 2 => Day::generate_quiet(seed, 2..4, 0.5..SMALL_RATE),
        1 => Day::generate_quiet(seed, 2..9, SMALL_RATE..200.0),
        _ => Day::generate(seed),
    };
    habits::add(&mut day, seed);
    day
}

impl Pair {
    pub(crate) fn generate(seed: u64) -> Result<Self> {
        let mut day = day_without_deadlines(seed);
        day.add_deadlines(seed, &Balancer::Control(Control::YESTERDAY).play(&day)?.replies);
        Ok(Self::of(seed, day))
    }

    /// If the day has a trouble already, that is the twin's.
    pub(crate) fn of(number: u64, day: Day) -> Self {
        let troubled = if day.trouble.is_some() { day.clone() } else { day.troubled_twin(number) };
        Self { number, calm: Day { trouble: None, ..day }, troubled }
    }

    pub(crate) fn play(&self, ways: &[Way]) -> Result<Vec<Played>> {
        let Self { number, calm, troubled } = self;
        let control = Balancer::Control(Control::PLAIN).play(calm)?;
        let controls = Controls::play(troubled, calm, &control.replies)?;
        let play = |&way: &Way| {
            let ours = Balancer::Ours(way).play(calm)?;
            let score = Score::new(*number, calm, ours, &control);
            Ok(Played {
                way,
                is_small: (2..=3).contains(&calm.servers.copies) && calm.rate() < SMALL_RATE,
                load: calm.load(),
                score,
                trouble: troubled.trouble,
                help: controls.judge(troubled, &Balancer::Ours(way).play(troubled)?.replies),
            })
        };
        ways.iter().filter(|way| way.can_play(calm)).map(play).collect()
    }
}
