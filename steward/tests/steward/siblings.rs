//! The rule for results, in simulated pools: how fast it finds a broken sibling, and that no healthy one becomes an outlier.

use std::{ops::Range, time::Duration};

use wardkeep_steward::{Siblings, Standing};

const METHODS: [&str; 3] = ["/s/Get", "/s/List", "/s/Put"];

/// When the trouble begins, and how long a story lasts at most. In seconds.
const ONSET: f64 = 20.0;
const END: f64 = 140.0;

struct Dice(u64);

impl Dice {
    /// From 0 to 1, by SplitMix64.
    fn roll(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((z ^ (z >> 31)) >> 11) as f64 / (1_u64 << 53) as f64
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[(self.roll() * all.len() as f64) as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    /// Member 0 fails this share of its calls.
    Broken(f64),
    /// Member 0 takes 20 times as long.
    Slow,
    /// All fail this share of their calls for so many seconds, again and again. They recover up to 3 s apart.
    Outages(f64, f64),
    /// A caller sends bursts of requests that fail anywhere. They go to member 0, unless that is avoided.
    Poison,
    None,
}

struct Pool {
    dice: Dice,
    siblings: Siblings<usize>,
    members: usize,
    trouble: Trouble,
    /// Calls a second, and the share of them that fails anyway.
    rate: f64,
    noise: f64,
    /// Results arrive once a second, as at a supervisor. Nobody is avoided then.
    is_reported: bool,
    /// Calls and failures by member and method that have yet to be reported.
    unreported: Vec<[(u64, u64); 3]>,
    last_test: Vec<f64>,
    turn: usize,
}

impl Pool {
    fn new(seed: u64, is_reported: bool, trouble: impl FnOnce(&mut Dice) -> Trouble) -> Self {
        let mut dice = Dice(seed);
        let (members, rate) = (dice.one_of(&[2, 3, 4, 4, 8]), dice.one_of(&[5.0, 20.0, 50.0]));
        // Few pools are busy, because each of their calls is simulated.
        let rate = if seed % 50 < 2 { 40.0 * rate } else { rate };
        let (noise, trouble) = (dice.one_of(&[0.0, 0.0, 0.001, 0.01, 0.03]), trouble(&mut dice));
        let (unreported, last_test) = (vec![Default::default(); members], vec![0.0; members]);
        let siblings = Siblings::default();
        Self { dice, siblings, members, trouble, rate, noise, is_reported, unreported, last_test, turn: 0 }
    }

    /// As a node chooses: a suspect gets one call in 400 ms at most, and only on its turn.
    fn choose(&mut self, now: f64, favourite: Option<usize>) -> usize {
        self.turn += 1;
        let is_good = |member: &usize| self.is_reported || self.siblings.standing(member) == Standing::Good;
        let due = (0..self.members).find(|member| !is_good(member) && now - self.last_test[*member] >= 0.4);
        if let Some(suspect) = due.filter(|_| self.turn.is_multiple_of(2 * self.members + 1)) {
            self.last_test[suspect] = now;
            return suspect;
        }
        let good: Vec<_> = (0..self.members).filter(is_good).collect();
        favourite.filter(is_good).unwrap_or_else(|| self.dice.one_of(&good))
    }

    fn call(&mut self, now: f64) {
        let since = now - ONSET;
        let is_poison =
            self.trouble == Trouble::Poison && since > 0.0 && since % 15.0 < 4.0 && self.dice.roll() < 0.5;
        let member = self.choose(now, (is_poison && !self.is_reported).then_some(0));
        let share = match self.trouble {
            _ if is_poison => 1.0,
            Trouble::Broken(share) if since > 0.0 && member == 0 => share,
            Trouble::Outages(share, long)
                if since > 0.0 && since % (long + 25.0) < long + (member % 4) as f64 =>
            {
                share
            }
            _ => 0.0,
        };
        let has_failed = self.dice.roll() < share.max(self.noise);
        let (at, method) = (Duration::from_secs_f64(now), self.dice.one_of(&[0, 0, 0, 0, 1, 1, 2]));
        if self.is_reported {
            let (calls, failures) = &mut self.unreported[member][method];
            (*calls, *failures) = (*calls + 1, *failures + u64::from(has_failed));
            return;
        }
        self.siblings.called(at, &member, METHODS[method], 1, has_failed.into());
        // Methods differ, and one call in twenty takes far longer than usual.
        let slowed = self.trouble == Trouble::Slow && since > 0.0 && member == 0 || self.dice.roll() < 0.05;
        let took = [0.005, 0.05, 0.01][method] * (0.5 + self.dice.roll()) * if slowed { 20.0 } else { 1.0 };
        if !has_failed {
            self.siblings.timed(at, &member, METHODS[method], Duration::from_secs_f64(took), true);
        }
    }

    /// The first member that becomes an outlier, and how many seconds after the onset.
    fn run(mut self) -> Option<(usize, f64)> {
        let mut next_call = 0.0;
        for tick in 1..(END * 4.0) as usize {
            let now = tick as f64 / 4.0;
            while next_call < now {
                self.call(next_call);
                next_call -= (1.0 - self.dice.roll()).ln() / self.rate;
            }
            let at = Duration::from_secs_f64(now);
            for member in (0..self.members).filter(|member| self.is_reported && member % 4 == tick % 4) {
                for (method, (calls, failures)) in
                    METHODS.iter().zip(std::mem::take(&mut self.unreported[member]))
                {
                    self.siblings.called(at, &member, method, calls, failures);
                }
            }
            self.siblings.judge(at);
            let is_outlier =
                |member: &&usize| matches!(self.siblings.standing(member), Standing::Convicted(_));
            if let Some(member) = self.siblings.suspects().find(is_outlier) {
                return Some((*member, now - ONSET));
            }
        }
        None
    }
}

/// Half of the pools are copies on a node, and half are replicas at a supervisor.
fn seeds() -> impl Iterator<Item = (u64, bool)> {
    // In these four, a burst of poison meets a copy that is suspected by chance.
    let rare = [1_200, 6_400, 9_750, 9_950].into_iter().filter(|_| !wardkeep_kit::long());
    (0..wardkeep_kit::scaled(100, 20_000)).chain(rare).map(|seed| (seed, seed % 2 == 1))
}

#[test]
fn no_healthy_sibling_becomes_an_outlier_under_noise_shared_outages_and_poison() {
    let trouble = |dice: &mut Dice| {
        let outages = Trouble::Outages(dice.one_of(&[0.2, 0.5, 1.0]), dice.one_of(&[0.3, 2.0, 12.0, 60.0]));
        dice.one_of(&[Trouble::None, Trouble::Poison, outages, outages])
    };
    let outlier_of = |(seed, is_reported)| {
        let pool = Pool::new(seed, is_reported, trouble);
        let story =
            format!("seed {seed}: {:?}, {} members, {} calls/s", pool.trouble, pool.members, pool.rate);
        pool.run().map(|found| format!("{story}: {found:?}"))
    };
    let outliers: Vec<_> = seeds().filter_map(outlier_of).collect();
    println!("healthy siblings that became outliers: {} in {} pools", outliers.len(), seeds().count());
    assert_eq!(outliers, [""; 0]);
}

#[test]
fn a_broken_sibling_is_found_and_never_another() {
    // The least share that is found within two minutes, and the longest median.
    for (trouble, least, most) in
        [(Trouble::Broken(1.0), 0.97, 12.0), (Trouble::Broken(0.3), 0.9, 25.0), (Trouble::Slow, 0.97, 15.0)]
    {
        let seeds = seeds()
            .filter(|(seed, _)| seed % 3 == 0)
            .filter(|(_, reported)| trouble != Trouble::Slow || !reported);
        let mut times = Vec::new();
        for (seed, is_reported) in seeds {
            let found = Pool::new(seed, is_reported, |_| trouble).run();
            assert!(found.is_none_or(|(member, after)| member == 0 && after > 0.0), "seed {seed}: {found:?}");
            times.push(found.map_or(f64::INFINITY, |(_, after)| after));
        }
        times.sort_by(f64::total_cmp);
        let found = times.iter().filter(|time| time.is_finite()).count();
        let (median, p90) = (times[times.len() / 2], times[times.len() * 9 / 10]);
        println!(
            "{trouble:?}: found in {found} of {} pools, after {median} s (median) and {p90} s (p90)",
            times.len()
        );
        assert!(found as f64 >= least * times.len() as f64 && median <= most);
    }
}

/// Ten calls a second to each of four members for this many seconds, of which those in `broken` fail all.
fn calls(siblings: &mut Siblings<usize>, seconds: Range<u64>, broken: &[usize]) {
    for second in seconds.map(Duration::from_secs) {
        (0..4).for_each(|member| {
            siblings.called(second, &member, "/s/Get", 10, if broken.contains(&member) { 10 } else { 0 })
        });
        siblings.judge(second);
    }
}

#[test]
fn a_replacement_that_is_as_bad_is_not_replaced_until_it_has_been_well() {
    let mut siblings = Siblings::default();
    calls(&mut siblings, 0..10, &[]);
    calls(&mut siblings, 10..16, &[2]);
    let Standing::Convicted(evidence) = siblings.standing(&2) else { panic!("{siblings:?}") };
    assert_eq!(evidence.to_string(), "failed 50 of 50 calls, the other three 0 of 160");
    siblings.replaces(Duration::from_secs(16), 2);
    calls(&mut siblings, 16..3_600, &[2]);
    assert!(matches!(siblings.standing(&2), Standing::Hopeless(_)));
    calls(&mut siblings, 3_600..3_700, &[]);
    assert_eq!(siblings.standing(&2), Standing::Good);
    calls(&mut siblings, 3_700..3_710, &[2]);
    assert!(matches!(siblings.standing(&2), Standing::Convicted(_)));
}

#[test]
fn a_broken_member_becomes_an_outlier_however_many_calls_it_gets() {
    for rate in [10, 100, 1_000, 100_000] {
        let mut siblings = Siblings::default();
        for second in 0..20 {
            let (now, failures) = (Duration::from_secs(second), if second < 10 { 0 } else { rate });
            (0..3).for_each(|member| {
                siblings.called(now, &member, "/s/Get", rate, failures * u64::from(member == 2))
            });
            siblings.judge(now);
        }
        assert!(matches!(siblings.standing(&2), Standing::Convicted(_)), "{rate} calls a second");
    }
}

#[test]
fn half_of_the_members_can_be_outliers_but_not_most_and_none_that_may_fail() {
    let outliers = |broken: &[usize], tolerated| {
        let mut siblings = Siblings::default();
        siblings.tolerate(tolerated);
        calls(&mut siblings, 0..10, &[]);
        calls(&mut siblings, 10..60, broken);
        (0..4).filter(|member| matches!(siblings.standing(member), Standing::Convicted(_))).count()
    };
    assert_eq!([outliers(&[0, 1], 0.1), outliers(&[0, 1, 2], 0.1), outliers(&[0], 1.0)], [2, 0, 0]);
}

/// Both members answer at once for a minute. Then each ends a call each second, which at member 0 has taken `took(second)`.
fn standing_after_slow_calls(took: impl Fn(u64) -> Duration) -> Standing {
    let quick = Duration::from_millis(100);
    let mut siblings = Siblings::default();
    for second in 0..100 {
        let now = Duration::from_secs(second);
        siblings.timed(now, &0, "/s/Poll", if second < 60 { quick } else { took(second) }, true);
        siblings.timed(now, &1, "/s/Poll", quick, true);
        siblings.judge(now);
    }
    siblings.standing(&0)
}

#[test]
fn slow_calls_make_an_outlier_only_if_they_have_begun_after_the_suspicion() {
    let of_new_calls = standing_after_slow_calls(|_| Duration::from_secs(1));
    assert!(matches!(of_new_calls, Standing::Convicted(_)), "{of_new_calls:?}");

    let of_old_polls = standing_after_slow_calls(|second| Duration::from_secs(second - 55));
    assert!(matches!(of_old_polls, Standing::Suspected(_)), "{of_old_polls:?}");
}

/// Each member gets ten calls a second. One is slow, and one may fail.
fn calls_with(siblings: &mut Siblings<usize>, members: usize, tenths: Range<u64>, failing: Option<usize>) {
    for now in tenths.map(|tenth| Duration::from_millis(100 * tenth)) {
        for member in 0..members {
            let has_failed = failing == Some(member);
            siblings.called(now, &member, METHODS[0], 1, has_failed.into());
            let is_slow = member == 0 && now >= Duration::from_secs(10);
            if !has_failed {
                let took = Duration::from_millis(if is_slow { 90 } else { 5 });
                siblings.timed(now, &member, METHODS[0], took, true);
            }
        }
        siblings.judge(now);
    }
}

#[test]
fn a_member_that_fails_takes_the_place_of_a_slow_one_only_if_there_is_no_other() {
    // The slow one is a suspect after 12 s, and an outlier after 30 s.
    for (members, onset, expected) in
        [(2, 120, vec![1]), (3, 120, vec![1]), (3, 300, vec![1]), (4, 120, vec![0, 1])]
    {
        let mut siblings = Siblings::default();
        calls_with(&mut siblings, members, 0..onset, None);
        assert_eq!(Vec::from_iter(siblings.suspects().copied()), [0]);
        assert_eq!(matches!(siblings.standing(&0), Standing::Convicted(_)), onset == 300);

        calls_with(&mut siblings, members, onset..onset + 5, Some(1));
        assert_eq!(Vec::from_iter(siblings.suspects().copied()), expected, "{members} members, at {onset}");
        // The slow one does not take the place back.
        calls_with(&mut siblings, members, onset + 5..onset + 70, Some(1));
        assert!(matches!(siblings.standing(&1), Standing::Convicted(_)));
    }
}

#[test]
fn a_deadline_is_too_short_only_while_each_sibling_needs_longer() {
    let (deadline, slow, quick) = (Duration::from_secs(1), Duration::from_secs(5), Duration::from_millis(10));
    let mut siblings = Siblings::default();
    siblings.answered(Duration::ZERO, &0, "/s/Get", quick);
    assert!(!siblings.others_need_longer(&0, "/s/Get", deadline), "nothing is known of them");

    siblings.answered(Duration::ZERO, &1, "/s/Get", slow);
    siblings.answered(Duration::ZERO, &2, "/s/Get", slow);
    assert!(siblings.others_need_longer(&0, "/s/Get", deadline));
    assert!(!siblings.others_need_longer(&0, "/s/List", deadline));

    siblings.answered(Duration::ZERO, &2, "/s/Get", quick);
    assert!(!siblings.others_need_longer(&0, "/s/Get", deadline));
}
