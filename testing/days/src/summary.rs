//! Sums up many pairs of days, by size of service.

use std::fmt;

use crate::{
    help::{Goodput, Help, Victims},
    pair::Played,
    score::Score,
    way::Way,
};

/// The goal for rescues is about days with at most this load.
const LIGHT_LOAD: f64 = 0.3;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Better {
    Lower,
    Higher,
    /// The figure only explains others.
    Neither,
}

/// One row of a summary.
pub(crate) struct Figure {
    pub(crate) name: String,
    /// NaN if no day counts for it.
    pub(crate) value: f64,
    pub(crate) better: Better,
    goal: Option<f64>,
}

impl Figure {
    fn new(name: &str, better: Better, value: f64) -> Self {
        Self { name: name.to_owned(), value, better, goal: None }
    }

    fn goal(self, goal: f64) -> Self {
        Self { goal: Some(goal), ..self }
    }

    /// By how much it is worse than another value.
    pub(crate) fn worse_than(&self, other: f64) -> f64 {
        match self.better {
            Better::Lower => self.value - other,
            Better::Higher => other - self.value,
            Better::Neither => 0.0,
        }
    }

    fn misses_goal(&self) -> bool {
        self.goal.is_some_and(|goal| self.worse_than(goal) > 0.0)
    }
}

fn with_goals_if(goals_apply: bool, figures: Vec<Figure>) -> Vec<Figure> {
    if goals_apply {
        return figures;
    }
    figures.into_iter().map(|it| Figure { goal: None, ..it }).collect()
}

fn mean_percent(shares: impl Iterator<Item = f64> + Clone) -> f64 {
    shares.clone().sum::<f64>() * 100.0 / shares.count() as f64
}

fn harm(days: &[&Played]) -> Vec<Figure> {
    let scores = || days.iter().map(|day| &day.score);
    let sum = |of: fn(&Score) -> usize| scores().map(of).sum::<usize>() as f64;
    let lower = |name, value| Figure::new(name, Better::Lower, value);
    vec![
        Figure::new("pairs of days", Better::Neither, days.len() as f64),
        lower("calm: lost requests", sum(|it| it.lost)).goal(0.0),
        lower("calm: restarts", sum(|it| it.restarts)).goal(0.0),
        lower("calm: logouts", sum(|it| it.logouts)).goal(0.0),
        lower("calm: false alarms", sum(|it| it.has_false_alarm().into())).goal(0.0),
        lower("calm: missed deadlines", sum(|it| it.missed)),
        Figure::new("calm: the control's missed deadlines", Better::Neither, sum(|it| it.missed_by_control)),
    ]
}

/// The goals are for hedging. The Rust client's default policy pays with twice the work on purpose.
fn costs(days: &[&Played]) -> Vec<Figure> {
    let mean = |of: fn(&Score) -> f64| mean_percent(days.iter().map(|day| of(&day.score)));
    let lower = |name, value| Figure::new(name, Better::Lower, value);
    vec![
        lower("calm: slower days, %", mean(|it| u8::from(it.is_worse()).into())).goal(1.0),
        lower("calm: extra work, %", mean(|it| it.extra_work)).goal(10.0),
        lower("calm: mean, % of the control's", mean(|it| it.mean)),
    ]
}

fn rescues(days: &[&Played]) -> Vec<Figure> {
    let rescued = |name: &str, counts: &dyn Fn(&Played) -> bool, control: fn(&Victims) -> usize| {
        let mut ours = 0;
        let mut theirs = 0;
        for day in days.iter().filter(|day| counts(day)) {
            if let Help::Rescue(victims) = day.help {
                let (by_us, by_control) = victims.rescued_beside(control(&victims));
                ours += by_us;
                theirs += by_control;
            }
        }
        Figure::new(name, Better::Higher, ours as f64 * 100.0 / theirs as f64)
    };
    let is_light = |day: &Played| day.load <= LIGHT_LOAD;

    let mut figures = vec![rescued("rescued, %", &is_light, |it| it.with_room).goal(90.0)];
    for kind in ["hangs", "pauses", "slowness", "failures", "deadlock", "death"] {
        let has_kind = |day: &Played| is_light(day) && day.trouble.is_some_and(|it| it.kind() == kind);
        figures.push(rescued(&format!("rescued from {kind}, %"), &has_kind, |it| it.with_room));
    }
    figures.push(rescued("rescued beside hedges without room, %", &is_light, |it| it.unlimited));
    figures.push(rescued("rescued above 30 % load, %", &|day| !is_light(day), |it| it.with_room));
    figures
}

/// The goals need a queue, which a node and a proxy have. The Rust client leaves that to its servers.
fn overload(days: &[&Played]) -> Vec<Figure> {
    let overloaded = days.iter().filter_map(|day| match day.help {
        Help::Overload(goodput) => Some(goodput),
        Help::Rescue(_) => None,
    });
    let mean = |of: fn(Goodput) -> f64| mean_percent(overloaded.clone().map(of));
    let best_control = mean(|it| it.best_control);
    vec![
        Figure::new("overload: successes, % of capacity", Better::Higher, mean(|it| it.ours))
            .goal(best_control * 0.9),
        Figure::new("overload: those of the best control", Better::Neither, best_control),
        Figure::new("overload: p99, % of the deadline", Better::Lower, mean(|it| it.p99)).goal(100.0 / 3.0),
    ]
}

/// All days of one way.
pub(crate) struct Summary {
    pub(crate) way: Way,
    pub(crate) small: Vec<Figure>,
    pub(crate) larger: Vec<Figure>,
    all: Vec<Figure>,
}

impl Summary {
    pub(crate) fn new(way: Way, days: &[Played]) -> Self {
        let figures = |counts: fn(&Played) -> bool| {
            let days = Vec::from_iter(days.iter().filter(|day| day.way == way && counts(day)));
            let calm = with_goals_if(way != Way::Client, costs(&days));
            let overload = with_goals_if(matches!(way, Way::Up | Way::Proxy), overload(&days));
            [harm(&days), calm, rescues(&days), overload].into_iter().flatten().collect()
        };
        Self {
            way,
            small: figures(|day| day.is_small),
            larger: figures(|day| !day.is_small),
            all: figures(|_| true),
        }
    }

    pub(crate) fn meets_goals(&self) -> bool {
        !self.all.iter().any(Figure::misses_goal)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:40}{:>8}{:>8}{:>8}{:>8}", format!("{:?}", self.way), "small", "larger", "all", "goal")?;
        for ((small, larger), all) in self.small.iter().zip(&self.larger).zip(&self.all) {
            write!(f, "\n  {:38}", all.name)?;
            for value in [small.value, larger.value, all.value].into_iter().chain(all.goal) {
                if value.is_nan() {
                    write!(f, "{:>8}", "-")?
                } else {
                    write!(f, "{:8}", (value * 10.0).round() / 10.0)?
                }
            }
            if all.misses_goal() {
                write!(f, " missed")?;
            }
        }
        Ok(())
    }
}
