//! Jobs in a small world in which everything fails: nodes, connections, the disk and the supervisor. It runs in virtual
//! time, and each seed is another world. `WARDKEEP_SEEDS=10000 cargo test -p wardkeep --release simulated` runs more.

use std::collections::HashSet;

use fastrand::Rng;
use wardkeep_proto::error::Code;

use super::{take::MOST_LOSSES, *};
use crate::jobs::{retry::MOST_FAILURES, sql::SqlJobs, store::Delivery};

const SERVICE: &str = "a.B";

const CONCURRENCY: u32 = 5;

/// A process of a node. A new one takes its place when it dies.
#[derive(Default)]
struct Node {
    boot: u32,
    is_cut_off: bool,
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
    fn new(seed: u64, store: Box<dyn Store>) -> Self {
        let now = DateTime::UNIX_EPOCH + chrono::TimeDelta::days(20_000);
        let mut store = JobBook::open(store, now).unwrap();
        let (name, concurrency) = ("q".into(), Some(CONCURRENCY));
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
        let (is_full, dies) = (self.chance(3), self.chance(3));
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
            ..Default::default()
        };
        let now = self.now;
        if self.write(|store| store.add(vec![new], now)).is_some() {
            self.stored.insert(id);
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
            sent.outcome.get_or_insert_with(lost);
        }
    }

    fn deliver(&mut self) {
        let here = |(number, node): (usize, &Node)| {
            (!node.is_cut_off).then(|| (number.to_string(), node.boot.to_string()))
        };
        let places = self.nodes.iter().enumerate().filter_map(here).collect();
        let (offers, now) = (Offers::of(SERVICE, places), self.now);
        let Some((taken, _)) = self.write(|store| store.take(&offers, now)) else { return };
        for Delivery { job, .. } in taken {
            let node = job.node.parse::<usize>().unwrap();
            let outcome = self.arrives(node, &job);
            self.sent.push(Sent { job, outcome });
        }
        let queue = self.store().queues().unwrap().into_iter().find(|queue| queue.name == "q").unwrap();
        let running = queue.counts.iter().filter(|count| count.state() == JobState::Running);
        assert!(running.map(|count| count.jobs).sum::<u64>() <= CONCURRENCY.into(), "too many run");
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
        let takes = chrono::TimeDelta::milliseconds(self.random.i64(1..30_000));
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
        if self.chance(60) {
            self.add();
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

fn run(seed: u64, store: Box<dyn Store>) {
    let mut world = World::new(seed, store);
    for _ in 0..120 {
        world.step();
    }
    world.is_peaceful = true;
    let latest = world.now + chrono::TimeDelta::hours(3);
    while world.waiting() > 0 {
        if world.now > latest {
            let goes_on = [JobState::Waiting, JobState::Running, JobState::Failed].map(i32::from).into();
            let stuck = v1::ListJobsRequest { states: goes_on, ..Default::default() };
            panic!("stuck: {:#?}", world.store().list(&stuck).unwrap().jobs);
        }
        world.step();
    }
    for id in std::mem::take(&mut world.stored) {
        let job = world.store().store.jobs(&[&id]).unwrap().pop().expect("no job is lost");
        match job.state() {
            JobState::Done => assert!(world.begun.contains_key(&id), "it has never begun"),
            JobState::Cancelled => assert_eq!(job.why, REPLACED),
            JobState::Dead => {
                let is_given_up = job.failures >= MOST_FAILURES || job.losses >= MOST_LOSSES;
                assert!(!job.repeatable || is_given_up, "{job:?}");
            }
            state => panic!("{state:?}"),
        }
    }
}

#[test]
fn simulated_jobs_are_neither_lost_nor_stuck_nor_run_twice_at_once() {
    let seeds = std::env::var("WARDKEEP_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(100);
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
    for seed in 0..3 {
        run(seed, SqlJobs::on(crate::database::postgres::tests::empty(&server)));
    }
}
