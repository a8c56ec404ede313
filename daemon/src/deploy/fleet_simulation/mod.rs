//! A fleet under random deploys, undos, joins, crashes, restarts, changes of files and changes of leader.
//!
//! The book, the rules for releases and the findings of `status` are the real ones. Nodes are a [model](node).

mod node;

use std::{collections::BTreeSet, time::Duration};

use chrono::{DateTime, Utc};
use fastrand::Rng;
use wardkeep_proto::{
    duration, timestamp,
    v1::{self, DeployOutcome as Outcome, DeployRequest, DeployStage as Stage, Fleet},
};
use wardkeep_report::{
    problems::{Finding, findings},
    releases::{restart_refusal, withheld},
};
use wardkeep_server::deploys::{Subject, is_undo};

use self::node::{Node, Release, WARD};
use super::{
    book::{Book, Effect},
    undo::{self, Undo},
};

const SUBJECT: Subject<'_> = Subject::Ward(WARD);

/// As long as the shortest stage, so that a deploy takes few steps.
const TICK: Duration = Duration::from_secs(4);

const STEPS: usize = 120;

#[derive(Clone, Default)]
struct World {
    book: Book,
    history: Vec<v1::Event>,
    nodes: Vec<Node>,
    /// The latest snapshot.
    fleet: Fleet,
    now: DateTime<Utc>,
    /// Makes names, folders and contents that were not there before.
    counter: u64,
    /// What an observer knows: the new release of the deploy in progress, and what deploys have said about each.
    on_trial: Option<Release>,
    passed: Option<Release>,
    rejected: Vec<Release>,
    log: Vec<String>,
}

impl World {
    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// All machines have the same files.
    fn join(&mut self, rng: &mut Rng) {
        let (folders, link) =
            self.nodes.first().map_or(([(0, 0)].into(), 0), |it| (it.folders.clone(), it.link));
        let (mut node, number) = (Node::default(), self.next());
        node.name = format!("node{number}x");
        node.variables = if rng.bool() { number } else { 0 };
        node.folders = folders;
        node.link = link;
        node.start();
        self.nodes.push(node);
    }

    fn snapshot(&mut self) {
        let node = |node: &Node| v1::Node {
            info: Some(v1::NodeInfo { name: node.name.clone(), ..Default::default() }),
            attending: node.is_up(),
            verdict: if node.is_up() { v1::Verdict::Healthy } else { v1::Verdict::Unreachable }.into(),
            ..Default::default()
        };
        self.fleet = Fleet {
            at: Some(timestamp(self.now)),
            nodes: self.nodes.iter().map(node).collect(),
            wards: self.nodes.iter().map(Node::ward).collect(),
            ..Default::default()
        };
        self.book.describe(&mut self.fleet);
    }

    fn carry_out(&mut self) {
        for effect in self.book.take_effects() {
            let (at, mut up) = (Some(timestamp(self.now)), self.nodes.iter_mut().filter(|it| it.is_up()));
            match effect {
                Effect::Order { node, order } => {
                    up.find(|it| it.name == node).into_iter().for_each(|it| it.follow(*order.clone()))
                }
                Effect::Undo(_) => {}
                Effect::Tell { node, releases } => {
                    up.filter(|it| it.name == node).for_each(|it| it.service = Some(releases.clone()))
                }
                Effect::RecordReleases(releases) => {
                    self.history.push(v1::Event { at, releases: Some(releases.into()), ..Default::default() })
                }
                Effect::Record { deploy, .. } => {
                    self.observe(&deploy);
                    self.history.push(v1::Event { at, deploy: Some(deploy), ..Default::default() });
                }
            }
        }
    }

    /// Keeps its own account of which releases have passed, from the outcomes alone.
    fn observe(&mut self, deploy: &v1::Deploy) {
        self.log.push(format!("  {}", wardkeep_report::deploys::state(deploy)));
        if deploy.stage() != Stage::End {
            return;
        }
        if is_undo(deploy) {
            if deploy.outcome() == Outcome::Passed {
                self.rejected.extend(self.on_trial.filter(|it| Some(*it) == self.passed));
                self.passed = None;
            }
        } else if deploy.outcome() == Outcome::Passed {
            self.passed = self.on_trial;
            self.rejected.retain(|it| Some(*it) != self.on_trial);
        } else if deploy.from_release < deploy.to_release && deploy.outcome() == Outcome::Worse {
            self.rejected.extend(self.on_trial.filter(|it| Some(*it) != self.passed));
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        for node in self.nodes.iter_mut().filter(|it| it.is_up()) {
            node.review();
            let Some(trial) = node.report() else { continue };
            let is_running = self.book.running(SUBJECT).is_some_and(|it| it.id == trial.deploy);
            let undoes = self.book.running(SUBJECT).is_some_and(is_undo);
            if let Some(marks) =
                if undoes { &trial.old_release } else { &trial.new_release }.as_ref().filter(|_| is_running)
            {
                self.on_trial =
                    Some(Release { folder: marks.settings & 0xffff_ffff, content: marks.content });
            }
            self.book.heard(&node.name, trial, self.now);
        }
        self.snapshot();
        self.book.advance(&self.fleet, self.now);
        self.carry_out();
        self.snapshot();
    }

    fn begin(&mut self, request: DeployRequest, nodes: Vec<String>) {
        let targets = nodes.into_iter().map(|node| (node, WARD.to_owned())).collect();
        let deploy = super::begin(format!("{:08}", self.next()), request, targets, self.now);
        self.on_trial = None;
        self.book.begin(deploy, "", "");
    }

    fn deploy(&mut self, rng: &mut Rng) {
        if self.book.running(SUBJECT).is_none() && self.nodes.iter().any(Node::is_up) {
            let watch = (rng.u8(..4) == 0).then(|| duration(5 * TICK));
            let request = DeployRequest {
                ward: WARD.into(),
                warm_up: Some(Default::default()),
                watch,
                ..Default::default()
            };
            self.begin(
                request,
                self.nodes.iter().filter(|it| it.is_up()).map(|it| it.name.clone()).collect(),
            );
        }
    }

    fn undo(&mut self) {
        let request = DeployRequest { ward: WARD.into(), undo: true, ..Default::default() };
        if self.book.running(SUBJECT).is_some() {
            self.book.stop_for_undo(SUBJECT, "asked for", "", self.now);
        } else if let Undo::Nodes(nodes) = undo::decide(&self.book, &request, &self.fleet) {
            self.begin(request, nodes);
        }
        self.carry_out();
    }

    /// Nodes read their files at the beginning of a deploy. An operator leaves them alone until it has ended.
    fn change_files(&mut self, rng: &mut Rng) -> &'static str {
        let (number, first) = (self.next(), self.nodes[0].clone());
        let content = 2 * number + u64::from(rng.bool());
        let other = rng.choice(first.folders.keys().copied()).unwrap();
        let (mut folders, mut link) = (first.folders, first.link);
        let what = match rng.u8(..10) {
            0 | 1 if other != link => {
                folders.remove(&other);
                "delete a folder"
            }
            _ if self.book.running(SUBJECT).is_some() => "nothing",
            2 => {
                folders.insert(link, content);
                "overwrite the files"
            }
            3 => {
                link = other;
                "move the link back"
            }
            _ => {
                folders.insert(number, content);
                link = number;
                "make a new folder"
            }
        };
        for node in &mut self.nodes {
            node.folders.clone_from(&folders);
            node.link = link;
        }
        what
    }

    fn change_leader(&mut self, rng: &mut Rng) {
        let current = self.book.releases(WARD);
        let nodes_know = current.is_some() && self.nodes.iter().all(|it| it.service.as_ref() == current);
        // More than a day may have passed.
        if nodes_know && self.book.running(SUBJECT).is_none() && rng.bool() {
            self.history.clear();
        }
        self.book = Book::recall(&self.history, self.now);
        self.nodes.iter_mut().for_each(Node::lose_supervisor);
    }

    /// Returns whether it has done anything.
    fn step(&mut self, rng: &mut Rng) -> bool {
        let index = rng.usize(..self.nodes.len());
        let is_idle = self.book.running(SUBJECT).is_none();
        let node = &mut self.nodes[index];
        let what = match rng.u8(..60) {
            0..8 if !node.is_up() => {
                node.start();
                "start"
            }
            8..12 if node.is_up() => {
                let copy = node.new_copy();
                node.copies[rng.usize(..2)] = copy;
                "crash a copy"
            }
            12 => {
                node.stop();
                "kill"
            }
            13..15 if is_idle && node.is_up() => {
                let force = rng.u8(..4) == 0;
                if force || restart_refusal(&self.fleet.wards[index]).is_none() {
                    node.restart(force);
                }
                if force { "force a restart" } else { "restart" }
            }
            15 if self.nodes.len() < 4 => {
                self.join(rng);
                "join"
            }
            16..24 => self.change_files(rng),
            24..36 => {
                self.deploy(rng);
                "deploy"
            }
            36 | 37 => {
                self.undo();
                "undo"
            }
            38 => {
                self.change_leader(rng);
                "change the leader"
            }
            _ => return false,
        };
        self.log.push(format!("{what} ({}, files: {:?})", self.nodes[index].name, self.nodes[0].in_files()));
        self.carry_out();
        self.snapshot();
        true
    }

    /// Every copy that takes calls runs the current release, or `status` names its node. One that runs a rejected release is a
    /// problem, and takes calls only if no other can.
    fn check(&self) -> Result<(), String> {
        let Some(service) = self.book.releases(WARD) else { return Ok(()) };
        let current =
            service.releases.iter().find(|it| it.number == service.current).ok_or("nothing is current")?;
        let is_current = |content: u64| current.marks.iter().any(|it| it.content == content);
        if let Some(passed) = self.passed.filter(|it| !is_current(it.content) && !self.rejected.contains(it))
        {
            return Err(format!("{passed:?} has passed, and is not current"));
        }
        let (found, without_calls) = (findings(&self.fleet), withheld(&self.fleet));
        let names = |all: &[Finding], node: &Node| {
            all.iter().any(|it| {
                it.kind.starts_with("release") && it.text.contains(&node.name) && it.text.contains(" runs ")
            })
        };
        let deploy = self.book.running(SUBJECT);
        let mut unwanted = BTreeSet::new();
        for node in self.nodes.iter().filter(|it| it.is_up()) {
            let is_deployed = deploy.is_some_and(|it| it.targets.iter().any(|it| it.node == node.name));
            let is_rejected = |it: Release| {
                self.rejected.contains(&it)
                    && !node.is_forced(it)
                    && !(is_deployed && self.on_trial == Some(it))
            };
            if node.copies.iter().any(|it| is_rejected(it.release)) && !names(&found.problems, node) {
                return Err(format!("the rejected release of {} is no problem: {found:?}", node.name));
            }
            if without_calls.iter().any(|it| it.node == node.name) {
                continue;
            }
            for copy in node.serving() {
                let is_named = is_deployed || names(&found.problems, node) || names(&found.notices, node);
                if !is_current(copy.release.content) && !is_named {
                    return Err(format!("{} serves {copy:?} unseen: {found:?}", node.name));
                }
                // A node learns of a rejection with its next order.
                if node.service.as_ref() == Some(service) && deploy.is_none() {
                    unwanted.insert(
                        is_rejected(copy.release)
                            || !is_current(copy.release.content)
                                && self.is_rejected_by_book(node, copy.release),
                    );
                }
            }
        }
        if unwanted.len() > 1 { Err("a rejected release serves beside another".to_owned()) } else { Ok(()) }
    }

    fn is_rejected_by_book(&self, node: &Node, release: Release) -> bool {
        let wards = self.fleet.wards.iter().filter(|it| it.node == node.name);
        let mut running = wards.flat_map(wardkeep_report::releases::running);
        running.any(|it| {
            it.standing() == v1::ReleaseStanding::Rejected
                && it.marks.as_ref().is_some_and(|it| it.content == release.content)
        })
    }

    /// What the copies run once everything is over.
    fn settle(&mut self) -> Vec<Vec<u64>> {
        self.nodes.iter_mut().filter(|it| !it.is_up()).for_each(Node::start);
        let mut calm = 0;
        for _ in 0..200 {
            self.tick();
            calm = if self.book.running(SUBJECT).is_some() { 0 } else { calm + 1 };
            if calm == 3 {
                return self
                    .nodes
                    .iter()
                    .map(|node| node.copies.iter().map(|it| it.release.content).collect())
                    .collect();
            }
        }
        panic!("it does not settle:\n{}", self.log.join("\n"));
    }
}

fn run(seed: u64) -> Result<(), String> {
    let (mut rng, mut world) = (Rng::with_seed(seed), World::default());
    (0..rng.usize(1..3)).for_each(|_| world.join(&mut rng));
    world.snapshot();
    let with_log = |why: String, world: &World| format!("seed {seed}: {why}\n{}", world.log.join("\n"));
    for _ in 0..rng.usize(10..STEPS) {
        if world.step(&mut rng) {
            world.check().map_err(|why| with_log(why, &world))?;
        }
        world.tick();
        world.check().map_err(|why| with_log(why, &world))?;
    }
    world.nodes.iter_mut().filter(|it| !it.is_up()).for_each(Node::start);
    world.tick();
    world.log.push("the last undo".to_owned());
    world.undo();
    let mut twice = world.clone();
    (0..rng.usize(..12)).for_each(|_| twice.tick());
    twice.log.push("the last undo again".to_owned());
    twice.snapshot();
    twice.undo();
    let (after_one, after_two) = (world.settle(), twice.settle());
    if after_one != after_two {
        return Err(with_log(format!("one undo leaves {after_one:?}, and two leave {after_two:?}"), &twice));
    }
    twice.check().map_err(|why| with_log(why, &twice))
}

#[test]
fn whatever_happens_no_other_release_serves_unseen_and_two_undos_are_one() {
    let seeds = wardkeep_kit::scaled(50, 10_000);
    let half =
        |first: u64| Vec::from_iter((first..seeds).step_by(2).filter_map(|seed| run(seed).err()).take(50));
    let mut failed = std::thread::scope(|scope| {
        let odd = scope.spawn(|| half(1));
        [half(0), odd.join().unwrap()].concat()
    });
    failed.sort_by_key(String::len);
    assert!(
        failed.is_empty(),
        "{} seeds fail. The shortest:\n{}",
        failed.len(),
        failed[..failed.len().min(5)].join("\n\n")
    );
}
