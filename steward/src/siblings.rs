//! Finds the one that fails where its siblings succeed: a copy of a program, or a ward among its replicas.
//!
//! A verdict takes two steps. A member is *suspected* as soon as its latest calls are clearly worse than those of its
//! siblings to the same methods. That may be chance, the beginning of an outage, or one caller's bad requests. So it
//! becomes an *outlier* only by calls after that moment, which it and its siblings get at the same time. If most of them
//! fail, the cause is shared, and there is no outlier. Latency counts only for calls that started after that moment.
//! Otherwise a member that has just restarted would look fast, because only its short polls have finished.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use crate::types::Time;

/// Most siblings that a member is compared with, most suspects at a time, and most methods of a member.
const MAX_SIBLINGS: usize = 32;
const MAX_SUSPECTS: usize = 8;
const MAX_METHODS: usize = 64;

/// Older calls count less: by their age, and when there are more than this many.
const HALF_LIFE: Duration = Duration::from_mins(1);
const MEMORY_CALLS: f64 = 200.0;

/// Bad calls, and the G statistic, that a suspect and an outlier need. Chance gives a G of 14 once in 10,000
/// comparisons, and one of 30 once in 40 million.
const SUSPICION: (f64, f64) = (3.0, 14.0);
const OUTLIER_PROOF: (f64, f64) = (2.0, 30.0);

/// A member is clearly worse if its share of bad calls is this many times that of its siblings.
const CLEARLY: f64 = 4.0;

/// The time from which calls are slow, if they usually take this long: five times as long, and at least 20 ms longer. Less can be
/// noise of the machine. `usual` is a median: of their siblings, or of their own past.
pub fn slow_after(usual: Duration) -> Duration {
    usual.saturating_mul(5).max(usual.saturating_add(Duration::from_millis(20)))
}

/// The factor by which one call moves the running median.
const MEDIAN_STEP: f64 = 1.05;

/// Siblings come back from a shared outage one after the other. Nobody becomes an outlier for this long after it.
const CALM_AFTER_SHARED: Duration = Duration::from_secs(10);

/// A member that is much newer than its siblings may be slow for this long, while it warms up.
const WARM_UP: Duration = Duration::from_mins(1);

/// A replacement that becomes an outlier within this time is not replaced again.
const HEIR_FOR: Duration = Duration::from_mins(10);

/// A suspicion ends after this many calls without proof, or this long after the last bad call.
const MAX_TRIAL_CALLS: f64 = 300.0;
const MAX_TRIAL: Duration = Duration::from_mins(15);

/// After so many good calls in a row, the bad calls of a suspect have to go on for the whole time again.
const BREAK_CALLS: f64 = 10.0;

/// The calls of siblings may be reported this much later than those of a suspect.
const REPORT_LAG: Duration = Duration::from_secs(2);

/// What is wrong with a member's calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Symptom {
    /// They fail.
    Failures,
    /// They take many times as long.
    Slowness,
}

impl Symptom {
    /// How long the bad calls must go on after the suspicion. Shorter trouble ends by itself.
    fn persistence(self) -> Duration {
        match self {
            Self::Failures => Duration::from_secs(5),
            Self::Slowness => Duration::from_secs(10),
        }
    }
}

/// Why a member is a suspect or an outlier. Only calls to the methods on which it is worse count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Evidence {
    /// What makes a call bad.
    pub symptom: Symptom,
    /// The member's bad calls, and all its calls.
    pub own: (u64, u64),
    /// The same for the siblings that it was compared with.
    pub others: (u64, u64),
    /// Number of those siblings.
    pub siblings: usize,
}

impl std::fmt::Display for Evidence {
    /// "failed 48 of 50 calls, the other three 0 of 412".
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let verb = if self.symptom == Symptom::Failures { "failed" } else { "was many times slower in" };
        let words = ["one", "two", "three", "four", "five", "six", "seven", "eight", "nine"];
        let many =
            words.get(self.siblings.wrapping_sub(1)).map_or(self.siblings.to_string(), |it| (*it).into());
        let ((bad, calls), (their_bad, their_calls)) = (self.own, self.others);
        write!(f, "{verb} {bad} of {calls} calls, the other {many} {their_bad} of {their_calls}")
    }
}

/// What is known against a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// Nothing.
    Good,
    /// It should get only a few calls, which decide about it.
    Suspected(Evidence),
    /// It should be replaced.
    Convicted(Evidence),
    /// It is an outlier, and so was the member that it has replaced. Another replacement would not help.
    Hopeless(Evidence),
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    bad: f64,
    calls: f64,
}

impl Count {
    fn share(self) -> f64 {
        if self.calls > 0.0 { self.bad / self.calls } else { 0.0 }
    }

    fn plus(self, other: Self) -> Self {
        Self { bad: self.bad + other.bad, calls: self.calls + other.calls }
    }

    /// Adds newer calls to these, of which the share `left` still counts.
    fn then(self, left: f64, newer: Self) -> Self {
        let left = left.min((MEMORY_CALLS - newer.calls).max(0.0) / self.calls.max(1.0));
        Self { bad: self.bad * left, calls: self.calls * left }.plus(newer)
    }

    /// The log-likelihood of these calls at their own share of bad ones.
    fn likelihood(self) -> f64 {
        let term = |part: f64| if part > 0.0 { part * (part / self.calls).ln() } else { 0.0 };
        term(self.bad) + term(self.calls - self.bad)
    }

    fn rounded(self) -> (u64, u64) {
        (self.bad.round() as u64, self.calls.round() as u64)
    }
}

/// The latest calls of one member to one method, for one symptom.
#[derive(Clone, Copy, Debug, Default)]
struct Recent {
    all: Count,
    /// Since bad calls have become frequent.
    run: Count,
    at: Time,
}

impl Recent {
    fn add(&mut self, now: Time, count: Count, least_share: f64) {
        let left = (-now.saturating_sub(self.at).div_duration_f64(HALF_LIFE)).exp2();
        (self.all, self.run, self.at) = (self.all.then(left, count), self.run.then(left, count), now);
        if self.run.share() < least_share / 2.0 {
            self.run = Count::default();
        }
    }

    /// What speaks for the member now.
    fn latest(&self) -> Count {
        if self.run.bad >= SUSPICION.0 - 0.5 { self.run } else { self.all }
    }
}

#[derive(Debug, Default)]
struct Method {
    /// By symptom.
    recent: [Recent; 2],
    /// Of its answers, in seconds. 0: there was none.
    median: f64,
    /// How long its latest answer took.
    latest_answer: Option<Duration>,
}

#[derive(Debug)]
struct Member {
    joined: Time,
    methods: BTreeMap<Arc<str>, Method>,
}

#[derive(Debug)]
struct Trial<K> {
    evidence: Evidence,
    is_outlier: bool,
    began: Time,
    /// When the trial began, or the bad calls began again.
    since: Time,
    /// When the suspect last had a bad call, and its good calls since then to methods that have had bad ones.
    last_bad: Time,
    good_since: f64,
    /// The calls since the trial began, by method and member.
    calls: BTreeMap<Arc<str>, BTreeMap<K, Count>>,
}

impl<K> Trial<K> {
    fn new(now: Time, evidence: Evidence, is_outlier: bool) -> Self {
        let calls = BTreeMap::new();
        Self { evidence, is_outlier, began: now, since: now, last_bad: now, good_since: 0.0, calls }
    }
}

/// The outcome of a comparison.
enum Finding {
    /// With the G statistic.
    Worse(Evidence, f64),
    Shared,
    Nothing,
}

/// Members that do the same work, and what their calls say about them. Pure: the same calls at the same times give
/// the same standings.
#[derive(Debug)]
pub struct Siblings<K> {
    tolerated: f64,
    members: BTreeMap<K, Member>,
    trials: BTreeMap<K, Trial<K>>,
    /// Members that have replaced an outlier, and when.
    heirs: BTreeMap<K, Time>,
    /// By method: calls that take longer are slow. In seconds.
    slow_after: BTreeMap<Arc<str>, f64>,
    shared_at: Option<Time>,
}

impl<K> Default for Siblings<K> {
    fn default() -> Self {
        let (members, trials, heirs, slow_after) = Default::default();
        Self { tolerated: 0.1, members, trials, heirs, slow_after, shared_at: None }
    }
}

impl<K: Clone + Ord> Siblings<K> {
    /// Sets the share of its calls, from 0 to 1, that a member may fail without a suspicion. Default: 0.1.
    pub fn tolerate(&mut self, share: f64) {
        self.tolerated = share;
    }

    fn least_share(&self, symptom: Symptom) -> f64 {
        if symptom == Symptom::Failures { self.tolerated } else { 0.5 }
    }

    /// Records calls of a member that have ended, of which some have failed by its fault.
    pub fn called(&mut self, now: Time, member: &K, method: &str, calls: u64, failures: u64) {
        let count = Count { bad: failures.min(calls) as f64, calls: calls as f64 };
        self.add(now..now, member, method, Symptom::Failures, count);
    }

    /// Notes how long a member took for an answer, whether or not that says something about its speed.
    pub fn answered(&mut self, now: Time, member: &K, method: &str, took: Duration) {
        if let Some(method) = self.method(now, member, method) {
            method.latest_answer = Some(took);
        }
    }

    /// Whether the latest answer of each sibling took longer than this. Then they would have missed such a deadline,
    /// too, and have only had more patient callers.
    pub fn others_need_longer(&self, member: &K, method: &str, time: Duration) -> bool {
        let others = self.members.iter().filter(|(other, _)| *other != member);
        let quickest = others.filter_map(|(_, other)| other.methods.get(method)?.latest_answer).min();
        quickest.is_some_and(|took| took > time)
    }

    /// Whether a call that has taken this long counts against its member.
    pub fn is_slow(&self, method: &str, took: Duration) -> bool {
        self.slow_after.get(method).is_some_and(|limit| took.as_secs_f64() > *limit)
    }

    /// Records how long one call took. If it was not `answered`, it would have taken longer. Only members whose calls
    /// are timed can be outliers for slowness.
    pub fn timed(&mut self, now: Time, member: &K, method: &str, took: Duration, answered: bool) {
        let seconds = took.as_secs_f64().max(1e-6);
        if let Some(Method { median, .. }) = self.method(now, member, method)
            && answered
        {
            let step = if seconds > *median { MEDIAN_STEP } else { 1.0 / MEDIAN_STEP };
            *median = if *median > 0.0 { *median * step } else { seconds };
        }
        let is_slow = self.is_slow(method, took);
        if answered || is_slow {
            self.add_time(now.saturating_sub(took)..now, member, method, is_slow);
        }
    }

    /// Records a call that was cancelled after it `took` so long, because a sibling has begun the same request later and
    /// answered it first. It counts as slow: it has ended before its own time could show that.
    pub fn overtaken(&mut self, now: Time, member: &K, method: &str, took: Duration) {
        self.add_time(now.saturating_sub(took)..now, member, method, true);
    }

    fn add_time(&mut self, during: Range<Time>, member: &K, method: &str, is_slow: bool) {
        if self.slow_after.contains_key(method) {
            let count = Count { bad: u8::from(is_slow).into(), calls: 1.0 };
            self.add(during, member, method, Symptom::Slowness, count);
        }
    }

    fn method(&mut self, now: Time, member: &K, name: &str) -> Option<&mut Method> {
        let new = || Member { joined: now, methods: BTreeMap::new() };
        let methods = &mut self.members.entry(member.clone()).or_insert_with(new).methods;
        if !methods.contains_key(name) && methods.len() < MAX_METHODS {
            methods.insert(name.into(), Method::default());
        }
        methods.get_mut(name)
    }

    fn add(&mut self, during: Range<Time>, member: &K, name: &str, symptom: Symptom, count: Count) {
        let now = during.end;
        let least = self.least_share(symptom);
        let Some(method) = self.method(now, member, name).filter(|_| count.calls > 0.0) else { return };
        method.recent[symptom as usize].add(now, count, least);
        let was_bad = method.recent[symptom as usize].all.bad >= 0.5;
        for (suspect, trial) in &mut self.trials {
            if trial.evidence.symptom != symptom || during.start < trial.began {
                continue;
            }
            let counts = trial.calls.entry(name.into()).or_default();
            if counts.len() < MAX_SIBLINGS || suspect == member || counts.contains_key(member) {
                let sum = counts.entry(member.clone()).or_default();
                *sum = sum.plus(count);
            }
            if suspect == member && count.bad > 0.0 {
                trial.since = if trial.good_since >= BREAK_CALLS { now } else { trial.since };
                (trial.last_bad, trial.good_since) = (now, 0.0);
            } else if suspect == member && was_bad {
                trial.good_since += count.calls;
            }
        }
        // Calls that fail have no time, so they would never end a suspicion of slowness.
        let gives_way = |trial: &Trial<K>| {
            symptom == Symptom::Failures && trial.evidence.symptom != symptom && !trial.is_outlier
        };
        if count.bad > 0.0 && self.trials.get(member).is_none_or(gives_way) {
            self.suspect(now, member, symptom);
        }
    }

    /// Compares the latest calls of a member with those of its siblings.
    fn suspect(&mut self, now: Time, member: &K, symptom: Symptom) {
        let Some(own) = self.members.get(member) else { return };
        let after = self.members.range(member..).skip(1).chain(self.members.range(..member));
        let siblings: Vec<_> = after.take(MAX_SIBLINGS).collect();
        let methods = own.methods.iter().map(|(name, method)| {
            let of = |sibling: &(&K, &Member)| {
                Some(sibling.1.methods.get(name)?.recent[symptom as usize].latest())
            };
            (method.recent[symptom as usize].run, siblings.iter().filter_map(of).collect())
        });
        match self.compare(symptom, methods) {
            Finding::Shared => self.shared_at = Some(now),
            Finding::Worse(evidence, g) if evidence.own.0 as f64 >= SUSPICION.0 && g >= SUSPICION.1 => {
                if self.trials.contains_key(member) || self.make_room_for_suspect(symptom) {
                    self.trials.insert(member.clone(), Trial::new(now, evidence, false));
                }
            }
            Finding::Worse(..) | Finding::Nothing => {}
        }
    }

    /// At most half of the members are suspects. One that is only slow gives way to one that fails: it still answers.
    fn make_room_for_suspect(&mut self, symptom: Symptom) -> bool {
        if self.trials.len() < (self.members.len() / 2).min(MAX_SUSPECTS) {
            return true;
        }
        if symptom != Symptom::Failures {
            return false;
        }
        let slow = self.trials.iter().filter(|(_, trial)| trial.evidence.symptom == Symptom::Slowness);
        let least_proven = slow.min_by_key(|(_, trial)| trial.is_outlier).map(|(member, _)| member.clone());
        least_proven.is_some_and(|member| self.trials.remove(&member).is_some())
    }

    /// The rule. For each method, it gets the calls of a member and those of each sibling.
    fn compare(&self, symptom: Symptom, methods: impl Iterator<Item = (Count, Vec<Count>)>) -> Finding {
        let (mut own_sum, mut others_sum) = (Count::default(), Count::default());
        let (mut g, mut most_siblings, mut is_shared) = (0.0, 0, false);
        for (own, siblings) in methods.filter(|(own, _)| own.share() > self.least_share(symptom)) {
            let (bad, well): (Vec<Count>, Vec<_>) =
                siblings.iter().partition(|other| other.bad > 0.0 && other.share() * CLEARLY > own.share());
            if bad.len() + 1 > well.len() {
                is_shared |= !bad.is_empty() && own.bad >= SUSPICION.0;
                continue;
            }
            // Others that are as bad count against the member, unless they are suspects, too.
            let counted = if self.trials.len() > bad.len() { &well } else { &siblings };
            let others = counted.iter().fold(Count::default(), |sum, other| sum.plus(*other));
            if own.share() > others.share() {
                // Each further method is another chance to look bad.
                g += 2.0 * (own.likelihood() + others.likelihood() - own.plus(others).likelihood());
                g -= if own_sum.calls > 0.0 { 3.0 } else { 0.0 };
                (own_sum, others_sum) = (own_sum.plus(own), others_sum.plus(others));
                most_siblings = most_siblings.max(counted.len());
            }
        }
        if own_sum.calls > 0.0 {
            let (own, others) = (own_sum.rounded(), others_sum.rounded());
            Finding::Worse(Evidence { symptom, own, others, siblings: most_siblings }, g)
        } else if is_shared {
            Finding::Shared
        } else {
            Finding::Nothing
        }
    }

    /// Decides which suspects are outliers. Call it about ten times a second, or after each batch of calls.
    pub fn judge(&mut self, now: Time) {
        self.measure_slowness();
        self.heirs.retain(|heir, at| now.saturating_sub(*at) < HEIR_FOR || self.trials.contains_key(heir));
        for suspect in self.trials.keys().cloned().collect::<Vec<_>>() {
            self.judge_one(now, &suspect);
        }
    }

    fn judge_one(&mut self, now: Time, suspect: &K) {
        let Some(trial) = self.trials.get(suspect) else { return };
        let symptom = trial.evidence.symptom;
        let methods = || {
            trial.calls.values().filter_map(|counts| {
                let others = counts.iter().filter(|(member, _)| *member != suspect);
                Some((*counts.get(suspect)?, others.map(|(_, count)| *count).collect()))
            })
        };
        let own = methods().fold(Count::default(), |sum, (own, _): (_, Vec<_>)| sum.plus(own));
        let accused = trial.evidence.own.0 as f64 / trial.evidence.own.1.max(1) as f64;
        let finding = self.compare(symptom, methods());
        let is_complete = now.saturating_sub(trial.since) >= REPORT_LAG;
        // It has had far fewer bad calls than it was accused of, lately or in all.
        let is_cleared = match finding {
            _ if trial.good_since * accused >= 5.0 => true,
            Finding::Worse(..) => false,
            Finding::Shared => true,
            Finding::Nothing => is_complete && own.calls * accused >= 16.0,
        };
        let is_proven = matches!(finding, Finding::Worse(evidence, g) if evidence.own.0 as f64 >= OUTLIER_PROOF.0 && g >= OUTLIER_PROOF.1);
        match finding {
            Finding::Worse(evidence, _) if is_proven && self.is_ripe(now, suspect, trial) => {
                self.trials.insert(suspect.clone(), Trial::new(now, evidence, true));
            }
            _ if is_cleared
                || is_complete && own.calls >= MAX_TRIAL_CALLS && !is_proven
                || now.saturating_sub(trial.last_bad) > MAX_TRIAL =>
            {
                if matches!(finding, Finding::Shared) {
                    self.shared_at = Some(now);
                } else if let Some(member) = self.members.get_mut(suspect) {
                    member
                        .methods
                        .values_mut()
                        .for_each(|it| it.recent[symptom as usize] = Recent::default());
                }
                self.trials.remove(suspect);
            }
            _ => {}
        }
    }

    /// Whether the bad calls of a suspect have gone on for long enough.
    fn is_ripe(&self, now: Time, suspect: &K, trial: &Trial<K>) -> bool {
        let symptom = trial.evidence.symptom;
        let calm = self.shared_at.map_or(Time::ZERO, |at| at.saturating_add(CALM_AFTER_SHARED));
        let joined = self.members.get(suspect).map_or(now, |member| member.joined);
        let is_newer = self.members.values().any(|other| other.joined + symptom.persistence() < joined);
        let warms_up = symptom == Symptom::Slowness && is_newer && now.saturating_sub(joined) < WARM_UP;
        trial.last_bad >= trial.since.saturating_add(symptom.persistence()).max(calm) && !warms_up
    }

    fn measure_slowness(&mut self) {
        let mut medians = BTreeMap::<_, Vec<f64>>::new();
        for (name, method) in self.members.values().take(MAX_SIBLINGS).flat_map(|member| &member.methods) {
            if method.median > 0.0 {
                medians.entry(name.clone()).or_default().push(method.median);
            }
        }
        let limit = |(name, mut medians): (Arc<str>, Vec<f64>)| {
            medians.sort_by(f64::total_cmp);
            let usual = medians[(medians.len() - 1) / 2];
            (name, Duration::try_from_secs_f64(usual).map_or(usual, |usual| slow_after(usual).as_secs_f64()))
        };
        self.slow_after = medians.into_iter().map(limit).collect();
    }

    /// What is known against a member.
    pub fn standing(&self, member: &K) -> Standing {
        match self.trials.get(member) {
            None => Standing::Good,
            Some(trial) if !trial.is_outlier => Standing::Suspected(trial.evidence),
            Some(trial) if self.heirs.contains_key(member) => Standing::Hopeless(trial.evidence),
            Some(trial) => Standing::Convicted(trial.evidence),
        }
    }

    /// The members whose standing is not good.
    pub fn suspects(&self) -> impl Iterator<Item = &K> {
        self.trials.keys()
    }

    /// Notes that `heir` takes the place of an outlier. It begins without a record, also if it has the same
    /// name.
    pub fn replaces(&mut self, now: Time, heir: K) {
        self.remove(&heir);
        self.heirs.insert(heir, now);
    }

    /// Forgets the calls of a member.
    pub fn remove(&mut self, member: &K) {
        self.members.remove(member);
        self.trials.remove(member);
    }

    /// Forgets the members that no longer exist. Returns whether any is left.
    pub fn retain(&mut self, exists: impl Fn(&K) -> bool) -> bool {
        self.members.retain(|member, _| exists(member));
        self.trials.retain(|member, _| exists(member));
        !self.members.is_empty()
    }
}
