//! Deploys over three simulated nodes with 100 calls a second, of which a fifth are writes.

use fastrand::Rng;
use wardkeep_proto::{
    duration,
    v1::{DifferenceKind, FieldTrial, MethodTrial},
};
use wardkeep_server::{latency::bucket_of, wire::to_duration};

use super::*;

const TICK: Duration = Duration::from_millis(250);
const METHODS: [&str; 2] = ["/a.B/Read", "/a.B/Write"];

/// How a release behaves. The shares are those of reads and of writes.
#[derive(Clone, Copy, Default)]
struct Conduct {
    failures: [f64; 2],
    slowness: f64,
    /// The share of calls that take 100 ms more.
    hiccups: f64,
    /// The share of replies with a random value in one field.
    noise: f64,
    wrong: f64,
    /// The share of reads that take 30 ms more at first. It halves with each 700 calls.
    cold: f64,
}

impl Conduct {
    /// An ordinary service, which is not perfect either.
    fn any(rng: &mut Rng) -> Self {
        let mut often = |most: f64| if rng.bool() { 0.0 } else { most * rng.f64().powi(2) };
        Self {
            failures: [often(0.05), often(0.05)],
            slowness: 1.0,
            hiccups: often(0.1),
            noise: often(1.0),
            wrong: 0.0,
            cold: 0.0,
        }
    }

    /// Counts a call, for the new release or the old one. Returns its answer, unless it has failed.
    fn call(&self, method: usize, counts: &mut MethodTrial, is_new: bool, rng: &mut Rng) -> Option<u8> {
        let calls = if is_new { &mut counts.new } else { &mut counts.old }.get_or_insert_default();
        let mut millis = 4.0 * self.slowness * (rng.f64() + rng.f64() - 1.0).exp();
        if rng.f64() < self.hiccups {
            millis += 100.0;
        }
        if self.cold > 0.0 && method == 0 && rng.f64() < self.cold * (-(calls.calls as f64) / 1e3).exp() {
            millis += 30.0;
        }
        let bucket = bucket_of(Duration::from_secs_f64(millis / 1e3));
        calls.buckets.resize(calls.buckets.len().max(usize::from(bucket) + 1), 0);
        calls.buckets[usize::from(bucket)] += 1;
        if is_new {
            counts.buckets_in_order.push(bucket);
            counts.timed_for.get_or_insert_default();
        }
        let has_failed = rng.f64() < self.failures[method];
        (calls.calls, calls.failures) = (calls.calls + 1, calls.failures + u64::from(has_failed));
        (!has_failed).then(|| self.answer(rng))
    }

    fn answer(&self, rng: &mut Rng) -> u8 {
        if rng.f64() < self.wrong { 9 } else { u8::from(rng.f64() < self.noise && rng.bool()) }
    }
}

struct Node {
    old: Conduct,
    new: Conduct,
    trial: Trial,
    /// Callers that got a failure or a wrong answer from the new release.
    harmed: u32,
    /// The share of requests to which both releases give one of two answers at random.
    live_share: f64,
}

impl Node {
    fn call(&mut self, rng: &mut Rng) {
        let (method, Self { old, new, trial, harmed, live_share }) = (usize::from(rng.u8(..5) == 0), self);
        let is_live = *live_share > 0.0 && rng.f64() < *live_share;
        let [old, new] =
            [*old, *new].map(|it| if is_live { Conduct { noise: 1.0, wrong: 0.0, ..it } } else { it });
        let all = match trial.stage() {
            Stage::Shadow if method == 1 => return trial.other_calls += 1,
            Stage::Shadow => &mut trial.shadow,
            Stage::Canary => &mut trial.canary,
            Stage::Roll => &mut trial.rolled,
            _ => return,
        };
        if all.is_empty() {
            *all = METHODS.map(|name| MethodTrial { name: name.to_owned(), ..Default::default() }).into();
        }
        let counts = &mut all[method];
        if trial.stage == Stage::Shadow as i32 {
            trial.shadowable_calls += 1;
            let answers = old.call(0, counts, false, rng).zip(new.call(0, counts, true, rng));
            counts.not_compared += u64::from(answers.is_none());
            if let Some((first, theirs)) = answers.filter(|(first, theirs)| first != theirs) {
                counts.fields.resize(
                    1,
                    FieldTrial {
                        name: "width".into(),
                        kind: DifferenceKind::Values.into(),
                        reversals: Some(0),
                        ..Default::default()
                    },
                );
                let field = &mut counts.fields[0];
                if let Some(other) = (0..3).map(|_| old.answer(rng)).find(|again| *again != first) {
                    field.noise += 1;
                    *field.reversals.get_or_insert(0) +=
                        u64::from(other == theirs && old.answer(rng) == theirs);
                } else {
                    field.differences += 1;
                    field.confirmed |= (0..4).all(|_| new.answer(rng) == theirs);
                }
            }
        } else if trial.stage == Stage::Roll as i32 || rng.u8(..10) == 0 {
            let answer = new.call(method, counts, true, rng);
            // A read that fails in the canary goes to an old copy.
            *harmed += u32::from(
                answer == Some(9) || answer.is_none() && (method == 1 || trial.stage == Stage::Roll as i32),
            );
        } else {
            old.call(method, counts, false, rng);
        }
    }
}

struct Run {
    deploy: Deploy,
    nodes: Vec<Node>,
    now: DateTime<Utc>,
    rng: Rng,
    calls_per_tick: u32,
}

impl Run {
    /// `flaw` makes the new release of the old one, on the node with this index.
    fn new(seed: u64, is_perfect: bool, flaw: impl Fn(usize, Conduct) -> Conduct) -> Self {
        let (mut rng, now) = (Rng::with_seed(seed), DateTime::UNIX_EPOCH);
        let old =
            if is_perfect { Conduct { slowness: 1.0, ..Default::default() } } else { Conduct::any(&mut rng) };
        let nodes = (0..3)
            .map(|i| Node { old, new: flaw(i, old), trial: Trial::default(), harmed: 0, live_share: 0.0 })
            .collect();
        let targets = ["a", "b", "c"].map(|node| (node.to_owned(), "w".to_owned())).into();
        Self {
            deploy: begin("d".into(), DeployRequest::default(), targets, now),
            nodes,
            now,
            rng,
            calls_per_tick: 25,
        }
    }

    /// `silent` is the index of a node that does not report.
    fn tick(&mut self, silent: Option<usize>) {
        self.now += TICK;
        for _ in 0..self.calls_per_tick {
            self.nodes[self.rng.usize(..3)].call(&mut self.rng);
        }
        for (i, Node { trial, .. }) in self.nodes.iter_mut().enumerate().filter(|(i, _)| Some(*i) != silent) {
            let DeployTarget { node, ward, stage, .. } = self.deploy.targets[i].clone();
            if trial.attempt != self.deploy.attempt {
                *trial =
                    Trial { deploy: "d".into(), attempt: self.deploy.attempt, ward, ..Default::default() };
            }
            for time in
                trial.shadow.iter_mut().chain(&mut trial.canary).filter_map(|it| it.timed_for.as_mut())
            {
                *time = duration(to_duration(Some(*time)).unwrap() + TICK);
            }
            trial.reached = std::mem::replace(&mut trial.stage, stage) == stage;
            heard(&mut self.deploy, &node, trial.clone(), self.now);
        }
        advance(&mut self.deploy, self.now, |_| false);
    }

    fn until(&mut self, stage: Stage, current: u32) {
        while (self.deploy.stage(), self.deploy.current) != (stage, current) {
            assert_ne!(self.deploy.stage(), Stage::End);
            self.tick(None);
        }
    }

    fn finish(&mut self) -> Outcome {
        while self.deploy.stage() != Stage::End {
            assert!(self.seconds() < 1_000, "{:?}", self.deploy.stage());
            self.tick(None);
        }
        self.deploy.outcome()
    }

    fn seconds(&self) -> i64 {
        self.now.timestamp()
    }
}

#[test]
fn whatever_happens_to_both_releases_a_good_one_is_rarely_stopped() {
    let seeds = wardkeep_kit::scaled(40, 1_000);
    let run = |seed| {
        let mut run = Run::new(seed, false, |_, old| old);
        (run.finish(), run.seconds(), run.deploy.why)
    };
    let mut runs = Vec::from_iter((0..seeds).map(run));
    runs.sort_by_key(|(_, seconds, _)| *seconds);
    let stopped = Vec::from_iter(runs.iter().filter(|(outcome, ..)| *outcome != Outcome::Passed));
    eprintln!(
        "of {seeds}, with a median of {} s, these have not passed: {stopped:?}",
        runs[runs.len() / 2].1
    );
    assert!(stopped.len() * 100 < runs.len() && runs[runs.len() / 2].1 < 60);
}

#[test]
fn bad_releases_are_stopped_and_only_writes_harm_a_few_callers() {
    type Flaw = fn(usize, Conduct) -> Conduct;
    let flaws: [(Flaw, &str, u32); 7] = [
        (|_, old| Conduct { failures: [1.0; 2], ..old }, "fails more calls (Read on a)", 0),
        (|_, old| Conduct { failures: [0.03, 0.0], ..old }, "fails more calls (Read", 0),
        (|_, old| Conduct { failures: [0.0, 1.0], ..old }, "fails more calls (Write", 8),
        (|_, old| Conduct { slowness: 10.0, ..old }, "is slower (Read on a)", 0),
        (|_, old| Conduct { hiccups: 0.2, ..old }, "is slower (Read on a)", 0),
        (|_, old| Conduct { wrong: 0.1, ..old }, "answers differently (Read on a)", 0),
        (|node, old| Conduct { wrong: if node == 2 { 0.3 } else { 0.0 }, ..old }, "(Read on c)", 0),
    ];
    for (seed, (flaw, why, harm)) in (0..5).flat_map(|seed| flaws.map(|flaw| (seed, flaw))) {
        let mut run = Run::new(seed, true, flaw);
        assert_eq!(run.finish(), Outcome::Worse, "{why}, seed {seed}");
        let harmed: u32 = run.nodes.iter().map(|node| node.harmed).sum();
        assert!(run.deploy.why.contains(why) && harmed <= harm, "{}, {harmed}, seed {seed}", run.deploy.why);
    }
}

#[test]
fn a_wrong_answer_is_seen_behind_noise_in_the_same_field() {
    for seed in 0..5 {
        let mut run = Run::new(seed, true, |_, old| Conduct { wrong: 0.3, ..old });
        run.nodes.iter_mut().for_each(|node| node.live_share = 0.3);
        assert_eq!(run.finish(), Outcome::Worse, "seed {seed}");
    }
}

#[test]
fn a_change_waits_for_one_answer_while_the_operator_is_there_and_reaches_no_caller_before() {
    for (answer, outcome) in
        [(Some(true), Outcome::Passed), (Some(false), Outcome::Worse), (None, Outcome::Worse)]
    {
        let mut run = Run::new(0, true, |_, old| Conduct { wrong: 1.0, ..old });
        run.deploy.request.as_mut().unwrap().ask = true;
        while run.seconds() < 300 {
            run.tick(None);
            review::attend(&mut run.deploy, None, run.now);
        }
        assert!(run.deploy.asks_until.is_some() && run.nodes.iter().all(|node| node.harmed == 0));

        review::attend(&mut run.deploy, answer, run.now);
        assert_eq!((run.finish(), run.deploy.attempt), (outcome, 1), "{answer:?}");
    }
}

#[test]
fn accepting_changes_or_a_lack_of_proof_lets_no_failure_pass() {
    for failures in [[1.0, 0.0], [0.0, 1.0]] {
        let mut run = Run { calls_per_tick: 2, ..Run::new(0, true, |_, old| Conduct { failures, ..old }) };
        let request = run.deploy.request.as_mut().unwrap();
        request.accept_changes = true;
        request.allow_unproven = true;
        assert_ne!(run.finish(), Outcome::Passed, "{failures:?}");
    }
}

#[test]
fn a_candidate_that_is_getting_faster_is_waited_for() {
    let passes =
        |seed: &u64| Run::new(*seed, true, |_, old| Conduct { cold: 1.0, ..old }).finish() == Outcome::Passed;
    assert!((0..10).filter(passes).count() >= 8);
}

#[test]
fn without_calls_nothing_is_proven_unless_the_operator_does_not_ask_for_that() {
    for (allow_unproven, outcome) in [(false, Outcome::NotProven), (true, Outcome::Passed)] {
        let mut run = Run { calls_per_tick: 0, ..Run::new(0, true, |_, old| old) };
        run.deploy.request.as_mut().unwrap().allow_unproven = allow_unproven;
        assert_eq!((run.finish(), run.deploy.unproven), (outcome, allow_unproven));
    }
}

#[test]
fn at_each_stage_a_new_supervisor_goes_on_and_a_lost_node_makes_it_go_back() {
    for stage in [Stage::Start, Stage::Shadow, Stage::Canary, Stage::Roll] {
        let mut run = Run::new(0, true, |_, old| old);
        run.until(stage, 1);
        run.deploy.targets.iter_mut().for_each(|target| target.trial = None);
        run.now += 10 * SILENCE;
        resume(&mut run.deploy, run.now);
        assert_eq!(run.finish(), Outcome::Passed, "{stage:?}");

        let mut run = Run::new(0, true, |_, old| old);
        run.until(stage, 1);
        (0..200).for_each(|_| run.tick(Some(1)));
        // A node that may have rolled has to come back first.
        assert_eq!(run.deploy.stage(), if stage == Stage::Roll { Stage::Back } else { Stage::End });
        assert_eq!((run.finish(), &*run.deploy.why), (Outcome::Aborted, "node b does not answer"));
    }
}

/// When a run enters each stage, and how it ends.
fn transcript(mut run: Run) -> String {
    let mut text = String::new();
    let mut before = None;
    while run.deploy.stage() != Stage::End {
        run.tick(None);
        let place = (run.deploy.stage(), run.deploy.current);
        if before.replace(place) != Some(place) {
            text += &format!("{:?}/{}@{} ", place.0, place.1, run.now.timestamp_millis());
        }
    }
    format!("{}\n  {:?} {}", text.trim_end(), run.deploy.outcome(), run.deploy.why).trim_end().to_owned()
}

/// After an intended change, `WARDKEEP_REWRITE=1` writes the file again.
#[test]
fn stages_and_verdicts_of_fixed_seeds_are_those_on_record() {
    type Flaw = fn(usize, Conduct) -> Conduct;
    let flaws: [(&str, Flaw); 5] = [
        ("good", |_, old| old),
        ("writes fail", |_, old| Conduct { failures: [0.0, 1.0], ..old }),
        ("slow", |_, old| Conduct { slowness: 10.0, ..old }),
        ("wrong", |_, old| Conduct { wrong: 0.1, ..old }),
        ("wrong on c", |node, old| Conduct { wrong: if node == 2 { 0.3 } else { 0.0 }, ..old }),
    ];
    let requests = [
        ("ward", DeployRequest { ward: "w".into(), ..Default::default() }),
        ("undo", DeployRequest { ward: "w".into(), undo: true, ..Default::default() }),
        ("node", DeployRequest { candidate: "a".into(), ..Default::default() }),
    ];
    let mut text = String::new();
    for (kind, request) in &requests {
        for (name, flaw) in flaws.iter().take(if request.undo { 1 } else { flaws.len() }) {
            for seed in 0..2 {
                let mut run = Run::new(seed, false, flaw);
                let targets = run.deploy.targets.iter().map(|it| (it.node.clone(), it.ward.clone()));
                let mut targets = Vec::from_iter(targets);
                if !request.candidate.is_empty() {
                    targets[0].1.clear();
                }
                run.deploy = begin("d".into(), request.clone(), targets, run.now);
                text += &format!("{kind}, {name}, seed {seed}: {}\n", transcript(run));
            }
        }
    }
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/deploy/simulation.txt");
    if std::env::var_os("WARDKEEP_REWRITE").is_some() {
        std::fs::write(file, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(file).unwrap());
}
