//! Finds out how many calls a ward should work on at a time.
//!
//! A ward has no limit until it is overloaded. There are two signs of that:
//!
//! * All its calls begin late, although they have been admitted, and the ward itself keeps the threads busy.
//!   The limit then becomes the number of calls that have begun.
//! * Nearly all calls take much longer than before, more of them are in progress, and yet no more of them end. They wait
//!   for something that the ward cannot see, such as a lock or a database. The limit then becomes what was
//!   enough when the ward was calm.
//!
//! Both are only guesses. While calls wait, trials correct them: the ward works for a moment with another
//! limit, and keeps it if that costs no throughput (fewer calls at a time), or if it brings some (more calls).
//! Response times never set the limit, because they also change with what callers ask for. Limits that follow
//! them creep up or choke the service (Netflix concurrency-limits issues 134 and 137).
//!
//! The ideas are those of WeChat's DAGOR (Zhou et al., SoCC 2018: the time that calls wait before their work
//! begins) and Uber's Cinnamon (does more concurrency still bring more throughput?).

/// Calls waited for so much of the time that the limit decided how many ended.
const CONTENDED: f64 = 0.6;

/// So many more calls than usual can be in progress by chance.
const FEW_CALLS: f64 = 8.0;

/// While this share of calls is quick, the ward may have so many slow ones in progress.
const OVERTAKING: f64 = 0.2;

const SLOW_CALLS: f64 = 256.0;

/// So many calls tell how long they usually take.
const MANY_CALLS: f64 = 10.0;

const BIG_STEP_UP: f64 = 2.0;

const STEP_DOWN: f64 = 0.67;

const STEP_UP: f64 = 1.5;

/// How much the throughput has to change with the limit: it is expected to grow by this power. 1 would be a ward
/// whose calls do not hinder each other, 0 one that gains nothing.
const EXPECTED_GAIN: f64 = 0.2;

/// Older results of a limit count less, once it has this many.
const REMEMBERED_CALLS: f64 = 500.0;

/// Calls after which a trial ends, even if the difference is within the noise.
const LONG_TRIAL_CALLS: f64 = 80.0;

/// A limit that was confirmed is left alone for this long, in seconds, times the number of trials that have
/// confirmed it.
const REST: f64 = 0.5;

const MAX_CONFIRMATIONS: u32 = 4;

/// If trials show that late beginnings were no reason to limit calls, they are ignored this many times.
const IGNORED_SIGNS: u32 = 20;

/// What was measured during a short time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// Its length in seconds.
    pub(crate) span: f64,
    /// Number of calls that ended.
    pub(crate) ended: f64,
    /// Mean number of calls in progress.
    pub(crate) inside: f64,
    /// How long the calls that ended have taken since their work began, in seconds. A mean.
    pub(crate) duration: f64,
    /// How long it took after their admission until their work began, in seconds. A mean.
    pub(crate) delay: f64,
    /// Share of the time during which calls waited for admission.
    pub(crate) waited: f64,
    /// Share of the latest calls that took at most twice as long as usual, or a small part of the mean.
    pub(crate) quick: f64,
}

impl Window {
    /// Calls per second.
    pub(crate) fn throughput(&self) -> f64 {
        self.ended / self.span
    }

    /// How many calls at a time this throughput takes, by Little's law. Unlike `inside`, it leaves out calls that have
    /// just begun to pile up.
    fn needed(&self) -> f64 {
        self.throughput() * self.duration
    }
}

/// A limit, and what it has brought.
#[derive(Clone, Copy, Debug)]
struct Level {
    limit: f64,
    ended: f64,
    span: f64,
}

impl Level {
    fn new(limit: f64) -> Self {
        Self { limit: limit.round().max(1.0), ended: 0.0, span: 0.0 }
    }

    fn add(&mut self, window: &Window) {
        self.ended += window.ended;
        self.span += window.span;
        self.forget(REMEMBERED_CALLS);
    }

    /// Makes the result count for this many calls at most.
    fn forget(&mut self, calls: f64) {
        let kept = (calls / self.ended).min(1.0);
        self.ended *= kept;
        self.span *= kept;
    }

    fn throughput(&self) -> f64 {
        self.ended / self.span
    }
}

/// Compares two limits.
#[derive(Clone, Copy, Debug)]
struct Trial {
    current: Level,
    other: Level,
    /// Whether the other limit applies at the moment.
    on_other: bool,
    /// Seconds until the trial begins.
    rest: f64,
    /// How many trials in a row have confirmed the current limit.
    confirmations: u32,
    /// The current limit is a guess, made because calls began late.
    guessed: bool,
}

impl Trial {
    /// Stays at `current`, and then tries one that is larger or smaller by this factor.
    fn new(current: Level, factor: f64) -> Self {
        let limit = current.limit;
        let other = match (limit * factor).round() {
            larger if factor > 1.0 => larger.max(limit + 1.0),
            _ if limit < 2.0 => limit + 1.0,
            smaller => smaller.min(limit - 1.0),
        };
        Self {
            current,
            other: Level::new(other),
            on_other: false,
            rest: 0.0,
            confirmations: 0,
            guessed: false,
        }
    }

    /// By Little's law, the ward works on so many calls if they do not hinder each other. Fewer at a time would surely
    /// cost throughput, and many more are probably too many.
    fn aim(&mut self, calm: &Window) {
        let needed = self.current.throughput() * calm.duration;
        let limit = self.current.limit;
        if self.other.limit < limit && needed > 0.0 {
            let is_far = self.confirmations < 2 && limit > 2.0 * needed + 1.0;
            let other = if is_far { 1.6 * needed } else { self.other.limit.max(1.1 * needed) };
            self.other = if other.round() < limit {
                Level::new(other)
            } else {
                Self::new(self.current, STEP_UP).other
            };
        }
    }

    /// Whether the other limit is better; `None` if that is not clear yet.
    fn result(&self) -> Option<bool> {
        let (current, other) = (&self.current, &self.other);
        if current.ended == 0.0 || other.ended == 0.0 {
            return (other.ended >= 20.0).then_some(true);
        }
        let gain = other.throughput() / current.throughput();
        let enough = (other.limit / current.limit).powf(EXPECTED_GAIN).max(0.7);
        // Relative standard deviation, if calls end at random.
        let noise = (current.ended.recip() + other.ended.recip()).sqrt();
        if self.is_big() {
            (other.ended >= 40.0).then_some(gain > enough)
        } else if (gain - enough).abs() > noise {
            Some(gain > enough)
        } else {
            (current.ended.min(other.ended) > LONG_TRIAL_CALLS).then_some(gain > enough)
        }
    }

    /// Whether the other limit is much smaller. Going back to the current one would then cost a lot of time.
    fn is_big(&self) -> bool {
        self.other.limit * 2.0 < self.current.limit
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct AdaptiveLimit {
    /// The last window in which the ward was not overloaded.
    pub(super) calm: Option<Window>,
    /// `None`: there is no limit.
    trial: Option<Trial>,
    ignored_signs: u32,
}

impl AdaptiveLimit {
    /// Most calls that should be in progress; `None` if there is no limit.
    pub(crate) fn get(&self) -> Option<usize> {
        let trial = self.trial?;
        let level = if trial.on_other { trial.other } else { trial.current };
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        Some(level.limit as usize)
    }

    /// All calls of the last moments began late, and the ward itself has kept the threads busy.
    pub(crate) fn begins_late(&mut self, inside: usize, begun: usize) {
        let usual = self.calm.map_or(1.0, |calm| calm.needed() * 1.5);
        let needed = f64::max(begun as f64, usual);
        if needed * 2.0 + FEW_CALLS >= self.get().unwrap_or(usize::MAX).min(inside) as f64 {
            return;
        }
        if self.ignored_signs > 0 {
            self.ignored_signs -= 1;
            return;
        }
        let guess = Level::new(needed * 1.25);
        self.trial = Some(Trial { guessed: true, ..Trial::new(guess, STEP_UP) });
    }

    /// Calls wait, and none ends. They may depend on each other, or those in progress may just take long. So there is
    /// room for more.
    pub(crate) fn admit_more(&mut self, needed: usize) {
        if let Some(limit) = self.get() {
            self.trial = Some(Trial::new(Level::new(limit.max(needed) as f64), BIG_STEP_UP));
        }
    }

    /// Takes the measurements of one window into account.
    pub(crate) fn observe(&mut self, now: &Window) {
        let is_quicker = self.calm.is_none_or(|calm| now.duration < 0.7 * calm.duration);
        if is_quicker && now.ended >= MANY_CALLS {
            self.calm = Some(*now);
        }
        if now.waited >= CONTENDED {
            self.compare(now);
        } else if let Some(trial) = self.suspicion(now) {
            self.trial = Some(trial);
        } else {
            self.loosen(now);
        }
    }

    /// Calls wait all the time, so the throughput shows what a limit is good for.
    fn compare(&mut self, now: &Window) {
        let (Some(trial), Some(calm)) = (&mut self.trial, &self.calm) else { return };
        if trial.on_other { &mut trial.other } else { &mut trial.current }.add(now);
        if trial.rest > 0.0 {
            trial.rest -= now.span;
            return;
        }
        let usual = calm.needed().ceil();
        let is_small = usual > trial.current.limit.max(trial.other.limit);
        if is_small && trial.confirmations == 0 && now.duration < 1.5 * calm.duration {
            // Calls take as long as usual again, so the cause of the overload may have gone.
            trial.other = Level::new(usual);
            trial.on_other = true;
            return;
        }
        let is_up = trial.other.limit > trial.current.limit;
        match trial.result() {
            None => trial.on_other = trial.is_big() || !trial.on_other,
            Some(true) => {
                let gains_much = trial.other.throughput() > 1.3 * trial.current.throughput();
                if is_up && trial.guessed && gains_much {
                    self.ignored_signs = IGNORED_SIGNS;
                }
                let step = if is_up { BIG_STEP_UP } else { STEP_DOWN };
                *trial = Trial { guessed: trial.guessed, ..Trial::new(trial.other, step) };
                trial.aim(calm);
            }
            Some(false) if trial.is_big() => {
                // The best limit lies in between.
                trial.other = Level::new((trial.other.limit * trial.current.limit).sqrt());
                trial.on_other = trial.is_big();
            }
            Some(false) => {
                trial.current.forget(REMEMBERED_CALLS / 5.0);
                let confirmations = (trial.confirmations + 1).min(MAX_CONFIRMATIONS);
                let rest = if confirmations > 1 { REST * f64::from(confirmations) } else { 0.0 };
                let next = Trial::new(trial.current, if is_up { STEP_DOWN } else { STEP_UP });
                *trial = Trial { confirmations, rest, ..next };
                trial.aim(calm);
            }
        }
    }

    /// Finds out whether calls hinder each other although the limit has room for all.
    fn suspicion(&mut self, now: &Window) -> Option<Trial> {
        let calm = self.calm.as_mut()?;
        // Late beginnings have a sign of their own.
        let slow = now.duration > 2.0 * calm.duration && now.delay * 4.0 < now.duration;
        let more_inside = now.inside / calm.inside;
        let more_end = now.throughput() > more_inside.max(1.0).sqrt() * calm.throughput();
        // Calls that wait in one line are all slow. If some overtake, the others may simply take long.
        let harmless = if now.quick > OVERTAKING { SLOW_CALLS } else { FEW_CALLS };
        if slow && now.inside > 3.0 * calm.inside + harmless && !more_end {
            // By Little's law, this many calls were in progress when they did not hinder each other.
            let needed = (now.throughput() * calm.duration).max(calm.needed());
            let current = Level { limit: now.inside.ceil(), ended: now.ended, span: now.span };
            let other = Level::new(f64::max(needed * 1.5, 4.0));
            return Some(Trial { other, on_other: true, ..Trial::new(current, STEP_DOWN) });
        }
        if now.ended < MANY_CALLS {
            return None;
        }
        // What was measured long ago says less and less.
        let duration = now.duration.min(calm.duration * 1.02);
        *calm = Window { duration, ..if now.duration < calm.duration * 1.1 { *now } else { *calm } };
        None
    }

    /// The limit has room for all calls, so it is not needed. It grows, and goes away in the end.
    fn loosen(&mut self, now: &Window) {
        let Some(trial) = &mut self.trial else { return };
        let limit = trial.current.limit;
        if now.waited == 0.0 && now.inside * 8.0 < limit {
            self.trial = None;
        } else {
            *trial = Trial::new(Level::new((limit * 1.5).max(limit + 1.0)), STEP_DOWN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_have_just_begun_to_pile_up_do_not_raise_the_limit() {
        let window = |per_second: f64, inside, duration| Window {
            span: 20.0 / per_second,
            ended: 20.0,
            inside,
            duration,
            delay: 0.0,
            waited: 0.0,
            quick: 0.0,
        };
        let mut limit = AdaptiveLimit::default();
        limit.observe(&window(90.0, 5.4, 0.06));
        // The overload has begun, but the calls that end are still from before.
        limit.observe(&window(100.0, 19.0, 0.06));
        limit.observe(&window(190.0, 140.0, 0.13));
        // 190 calls a second of 60 ms each need 11.4 places.
        assert_eq!(limit.get(), Some(17));

        // Nor are they tried as a limit later.
        limit.trial = Some(Trial::new(Level::new(12.0), STEP_DOWN));
        limit.observe(&Window { waited: 1.0, ..window(190.0, 12.0, 0.063) });
        assert!(limit.get() <= Some(12), "{limit:?}");
    }
}
