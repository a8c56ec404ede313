//! Jobs in a small world in which everything fails: nodes, connections, the disk, the answers of commits and the
//! supervisor. Operators change limits, and drain and restart nodes. It runs in virtual time, and each seed is another
//! world. `WARDKEEP_SEEDS=10000 cargo test --workspace --lib simulated_jobs` runs more.

use std::collections::HashSet;

use fastrand::Rng;
use wardkeep_proto::error::Code;
use wardkeep_report::words::runs;

use super::{take::MOST_LOSSES, *};
use crate::jobs::{sql::SqlJobs, store::Delivery};

const SERVICE: &str = "a.B";

/// The fewest tries that a queue or a job has.
const FEWEST_TRIES: u32 = 2;

/// A process of a node. A new one takes its place when it dies.
#[derive(Default)]
struct Node {
    boot: u32,
    is_cut_off: bool,
    /// It drains, and restarts when its jobs have ended, or at this time.
    restarts_by: Option<DateTime<Utc>>,
    /// By the ID of the call.
    runs: HashMap<String, Run>,
}

struct Run {
    job: v1::Job,
    ends: DateTime<Utc>,
    succeeds: bool,
    /// The connection to its node was lost, and nobody has asked for its reply since.
    is_lost: bool,
}

/// A job that the supervisor has sent to a node, and that has not ended yet.
struct Sent {
    job: v1::Job,
    /// Known if only the disk keeps it from being stored.
    outcome: Option<Outcome>,
}

struct World {
    random: Rng,
    now: DateTime<Utc>,
    store: Option<JobBook>,
    nodes: [Node; 3],
    sent: Vec<Sent>,
    /// The jobs that the supervisor has confirmed.
    stored: HashSet<String>,
    /// Those that it has not. Their callers add them again.
    in_doubt: Vec<v1::NewJob>,
    /// Jobs that ran while something broke.
    disturbed: HashSet<String>,
    concurrency: u32,
    /// How often each job has begun.
    begun: HashMap<String, u32>,
    deaths: u32,
    is_peaceful: bool,
}

fn lost() -> Outcome {
    failed(OUTCOME_UNKNOWN, Code::Unavailable)
}

fn failed(reason: &str, code: Code) -> Outcome {
    let (domain, kind) = ("wardkeep.node".into(), reason.into());
    let error = v1::Error { code: code as i32, domain, kind, ..Default::default() };
    Outcome::Failed { error: wardkeep_proto::Error::from_proto(error), begun: true }
}

impl World {
    fn new(seed: u64, store: SqlJobs) -> Self {
        let now = DateTime::UNIX_EPOCH + chrono::TimeDelta::days(20_000);
        let mut store = JobBook::open(store, now).unwrap();
        let (name, concurrency) = ("q".into(), Some(5));
        store
            .change_queue(
                v1::ChangeQueueRequest { name, concurrency, ..Default::default() },
                DateTime::UNIX_EPOCH,
            )
            .unwrap();
        Self {
            random: Rng::with_seed(seed),
            now,
            store: Some(store),
            nodes: Default::default(),
            sent: Vec::new(),
            stored: HashSet::new(),
            in_doubt: Vec::new(),
            disturbed: HashSet::new(),
            concurrency: 5,
            begun: HashMap::new(),
            deaths: 0,
            is_peaceful: false,
        }
    }

    fn chance(&mut self, percent: u32) -> bool {
        !self.is_peaceful && self.random.u32(..100) < percent
    }

    fn store(&mut self) -> &mut JobBook {
        self.store.as_mut().unwrap()
    }

    /// Does work in a transaction. `None` if it was not written, or if nobody knows that it was.
    fn write<T>(&mut self, work: impl FnOnce(&mut JobBook) -> Result<T, StoreError>) -> Option<T> {
        self.store().begin().unwrap();
        // A supervisor that loses the answer of a commit gives up its lease, whether the commit was stored or not.
        let (is_full, dies) = (self.chance(3), self.chance(3));
        let is_full = is_full || dies && self.chance(30);
        let done = self.store().atomically(|book| {
            let done = work(book).unwrap();
            if is_full { Err(StoreError::of("the disk is full")) } else { Ok(done) }
        });
        self.store().commit().unwrap();
        if self.chance(10) {
            let (summary, store) = self.store().summary_and_store().unwrap();
            summary.assert_matches(store);
        }
        if dies {
            self.supervisor_dies();
        }
        done.ok().filter(|_| !dies)
    }

    fn supervisor_dies(&mut self) {
        self.deaths += 1;
        self.sent.clear();
        let store = self.store.take().unwrap().store;
        self.store = Some(JobBook::open(store, self.now).unwrap());
        let running = Vec::from_iter(self.store().summary().unwrap().running.keys().cloned());
        self.disturbed.extend(running);
    }

    fn add(&mut self) {
        let id = wardkeep_proto::new_id().to_string();
        let key = if self.random.bool() { self.random.u32(..3).to_string() } else { String::new() };
        let wait = chrono::TimeDelta::seconds(self.random.i64(0..20));
        let new = v1::NewJob {
            id: id.clone(),
            method: format!("{SERVICE}/C"),
            queue: "q".into(),
            key,
            priority: self.random.i32(1..=3),
            repeatable: self.random.bool(),
            not_before: self.random.bool().then(|| timestamp(self.now + wait)),
            tries: if self.chance(20) { FEWEST_TRIES } else { 0 },
            ..Default::default()
        };
        self.in_doubt.push(new);
    }

    fn add_again(&mut self) {
        let (new, now) = (self.in_doubt.clone(), self.now);
        if !new.is_empty() && self.write(|store| store.add(new, now)).is_some() {
            self.stored.extend(self.in_doubt.drain(..).map(|job| job.id));
        }
    }

    /// Sets limits, of which some would keep jobs waiting for days.
    fn limit(&mut self, is_generous: bool) {
        let mut rate = || {
            let rates = [(0, 1), (50, 1), (2, 10), (1, 36_000)];
            let (jobs, seconds) = rates[self.random.usize(..if is_generous { 2 } else { 4 })];
            Some(v1::JobRate { jobs, per: Some(prost_types::Duration { seconds, nanos: 0 }) })
        };
        let (rate, key_rate, now) = (rate(), rate(), self.now);
        let (concurrency, tries) = (Some(self.random.u32(1..8)), Some(self.random.u32(FEWEST_TRIES..12)));
        let paused = Some(self.chance(10));
        let change = v1::ChangeQueueRequest {
            name: "q".into(),
            paused,
            concurrency,
            rate,
            key_rate,
            tries,
            ..Default::default()
        };
        self.write(|store| store.change_queue(change, now));
        self.concurrency = self.store().summary().unwrap().queue("q").concurrency;
    }

    /// Restarts the nodes whose drain is over.
    fn restart(&mut self) {
        for number in 0..self.nodes.len() {
            let node = &self.nodes[number];
            let is_idle = node.runs.values().all(|run| run.ends <= self.now);
            if node.restarts_by.is_some_and(|by| is_idle || by <= self.now) {
                self.breaks(number, true);
            }
        }
    }

    /// The connection between the supervisor and this node breaks. If the node has died, its runs have ended.
    fn breaks(&mut self, node: usize, dies: bool) {
        let broken = &mut self.nodes[node];
        if dies {
            *broken = Node { boot: broken.boot + 1, ..Default::default() };
        } else {
            broken.is_cut_off = true;
            broken.runs.values_mut().for_each(|run| run.is_lost = true);
        }
        for sent in self.sent.iter_mut().filter(|sent| sent.job.node == node.to_string()) {
            if sent.outcome.is_none() {
                self.disturbed.insert(sent.job.id.clone());
                sent.outcome = Some(lost());
            }
        }
    }

    fn deliver(&mut self) {
        let (mut offers, now) = (Offers::default(), self.now);
        for (number, node) in self.nodes.iter().enumerate().filter(|(_, node)| !node.is_cut_off) {
            let place = (number.to_string(), node.boot.to_string());
            offers.boots.insert(place.0.clone(), place.1.clone());
            match node.restarts_by {
                Some(_) => offers.draining.push(place),
                None => offers.ready.entry(SERVICE.to_owned()).or_default().push(place),
            }
        }
        let Some((taken, _)) = self.write(|store| store.take(&offers, now)) else { return };
        let has_begun = taken.iter().any(|delivery| !delivery.job.may_run);
        for Delivery { job, .. } in taken {
            let node = job.node.parse::<usize>().unwrap();
            let outcome = self.arrives(node, &job);
            self.sent.push(Sent { job, outcome });
        }
        let queue = self.store().queues().unwrap().into_iter().find(|queue| queue.name == "q").unwrap();
        let running = queue.counts.iter().filter(|count| count.state() == JobState::Running);
        assert!(
            !has_begun || running.map(|count| count.jobs).sum::<u64>() <= self.concurrency.into(),
            "too many run"
        );
    }

    /// A job arrives at its node. Returns how the call ends if it does so at once.
    fn arrives(&mut self, node: usize, job: &v1::Job) -> Option<Outcome> {
        if let Some(run) = self.nodes[node].runs.get_mut(&job.call_id) {
            run.is_lost = false;
            return None;
        }
        if job.may_run {
            return Some(failed("NOTHING_TO_JOIN", Code::NotFound));
        }
        let all = self.nodes.iter().flat_map(|node| node.runs.values());
        for other in all.filter(|run| !run.is_lost && run.ends > self.now) {
            assert_ne!(other.job.id, job.id, "it runs twice at the same time");
            let same_key = !job.key.is_empty() && other.job.key == job.key;
            assert!(!same_key, "two jobs with the same key run at the same time");
        }
        let begun = self.begun.entry(job.id.clone()).or_default();
        *begun += 1;
        assert!(job.repeatable || *begun == 1, "it must not be repeated");
        let longest = if self.random.u32(..10) == 0 { 200_000 } else { 30_000 };
        let takes = chrono::TimeDelta::milliseconds(self.random.i64(1..longest));
        let succeeds = self.random.u32(..100) < 80;
        let run = Run { job: job.clone(), ends: self.now + takes, succeeds, is_lost: false };
        self.nodes[node].runs.insert(job.call_id.clone(), run);
        None
    }

    /// Lets runs end.
    fn end_runs(&mut self) {
        let done = || Outcome::Done { reply: Vec::new(), served_by: String::new() };
        for sent in &mut self.sent {
            let node = &self.nodes[sent.job.node.parse::<usize>().unwrap()];
            let run = node.runs.get(&sent.job.call_id).filter(|run| run.ends <= self.now);
            if let Some(run) = run.filter(|_| sent.outcome.is_none()) {
                sent.outcome = Some(if run.succeeds { done() } else { failed("BROKEN", Code::Internal) });
            }
        }
        // Nodes forget what has failed, so that it can be tried again.
        let now = self.now;
        self.nodes.iter_mut().for_each(|node| node.runs.retain(|_, run| run.succeeds || run.ends > now));
    }

    /// Stores how jobs have ended.
    fn collect(&mut self) {
        let (deaths, now) = (self.deaths, self.now);
        for sent in std::mem::take(&mut self.sent) {
            if let Some(outcome) = &sent.outcome
                && self.write(|store| store.ended(&sent.job, outcome, now)).is_some()
            {
                continue;
            }
            if self.deaths != deaths {
                return;
            }
            self.sent.push(sent);
        }
    }

    fn step(&mut self) {
        self.now += chrono::TimeDelta::milliseconds(self.random.i64(1..3_000));
        self.end_runs();
        self.restart();
        if self.chance(60) {
            self.add();
        }
        self.add_again();
        if self.chance(5) {
            self.limit(false);
        }
        if self.chance(4) {
            let by = self.now + chrono::TimeDelta::seconds(self.random.i64(1..240));
            self.nodes[self.random.usize(..3)].restarts_by.get_or_insert(by);
        }
        let node = self.random.usize(..3);
        if self.is_peaceful || self.chance(30) {
            self.nodes[node].is_cut_off = false;
        } else if self.chance(10) {
            let dies = self.random.bool();
            self.breaks(node, dies);
        }
        self.deliver();
        self.collect();
    }

    fn waiting(&mut self) -> u64 {
        let queues = self.store().queues().unwrap();
        let counts = queues.iter().flat_map(|queue| &queue.counts);
        let goes_on = [JobState::Waiting, JobState::Running, JobState::Failed];
        counts.filter(|count| goes_on.contains(&count.state())).map(|count| count.jobs).sum()
    }
}

fn run(seed: u64, store: SqlJobs) {
    let mut world = World::new(seed, store);
    for _ in 0..120 {
        world.step();
    }
    world.is_peaceful = true;
    world.add_again();
    world.limit(true);
    let latest = world.now + chrono::TimeDelta::hours(3);
    while world.waiting() > 0 {
        if world.now > latest {
            let goes_on = [JobState::Waiting, JobState::Running, JobState::Failed].map(i32::from).into();
            let stuck = v1::ListJobsRequest { states: goes_on, ..Default::default() };
            panic!("stuck: {:#?}", world.store().list(&stuck, None).unwrap().jobs);
        }
        world.step();
    }
    let counts = world.store().store.counts().unwrap();
    assert_eq!(
        counts.iter().map(|(_, count)| count.jobs as usize).sum::<usize>(),
        world.stored.len(),
        "doubles"
    );
    for id in std::mem::take(&mut world.stored) {
        let job = world.store().store.jobs(&[&id]).unwrap().pop().expect("no job is lost");
        if !world.disturbed.contains(&id) {
            assert!(!has_unknown_outcome(&job), "nothing has hidden its outcome: {job:?}");
            assert_eq!(runs(&job), world.begun.get(&id).copied().unwrap_or_default(), "{job:?}");
        }
        match job.state() {
            JobState::Done => assert!(world.begun.contains_key(&id), "it has never begun"),
            JobState::Cancelled => assert_eq!(job.why, REPLACED),
            JobState::Dead => {
                let is_given_up = job.failures >= FEWEST_TRIES || job.losses >= MOST_LOSSES;
                assert!(!job.repeatable || is_given_up, "{job:?}");
            }
            state => panic!("{state:?}"),
        }
    }
}

#[test]
fn simulated_jobs_are_neither_lost_nor_stuck_nor_run_twice_at_once() {
    let seeds = std::env::var("WARDKEEP_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(20);
    let one = std::env::var("WARDKEEP_SEED").ok().and_then(|seed| seed.parse().ok());
    for seed in one.map_or(0..seeds, |seed: u64| seed..seed + 1) {
        let ended = std::panic::catch_unwind(|| run(seed, SqlJobs::in_memory()));
        assert!(ended.is_ok(), "see above; to run only this world: WARDKEEP_SEED={seed}");
    }
}

#[cfg(feature = "postgres")]
#[test]
fn the_same_holds_with_postgresql() {
    let Some(server) = wardkeep_kit::Postgres::start() else { return };
    for seed in 0..wardkeep_kit::scaled(1, 3) {
        run(seed, SqlJobs::on(crate::database::postgres::tests::empty(&server)));
    }
}
