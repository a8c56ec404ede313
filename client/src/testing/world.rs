//! Simulates servers as queues, and the calls that channels send to them, in virtual time.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    ops::Range,
    time::Duration,
};

use wardkeep_balance::{
    endpoint::mix,
    race::{self, Outcome, Pushback},
};
use wardkeep_proto::error::Code;

use crate::testing::channel::{Flight, Pilot, SimAction, Tally};

/// Time constant of the moving average with which a server reports its load.
const LOAD_WINDOW: Duration = Duration::from_millis(250);
/// A server reports that it is full when as many requests wait as it has slots, and this many more. Nodes do
/// the same.
const EXTRA_WAITING: usize = 7;

/// A server. It works on requests in the order in which they arrive.
#[derive(Clone, Copy, Debug, Default)]
pub struct Server {
    /// How many requests it works on at a time.
    pub slots: usize,
    /// How many requests may wait. Further ones are refused.
    pub queue: usize,
    /// Whether its replies say how busy it is.
    pub tells_load: bool,
}

/// A call to make.
#[derive(Clone, Copy, Debug)]
pub struct Calls {
    /// When it is made.
    pub at: Duration,
    /// The channel that makes it, by the order of [`World::add`].
    pub by: usize,
    /// Any number. It comes back as [`Seen::tag`].
    pub tag: u64,
}

/// A call that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    /// The tag of the call.
    pub tag: u64,
    /// When it ended.
    pub at: Duration,
    /// Time from the call to its reply; `None` if there was no good reply in time.
    pub took: Option<Duration>,
}

/// The reply of a member that has no room.
const FULL: Outcome = Outcome::Refused {
    code: Code::ResourceExhausted,
    pushback: Some(Pushback::After(Duration::from_millis(10))),
    unbegun: false,
};
const FAILED: Outcome = Outcome::Refused { code: Code::Internal, pushback: None, unbegun: false };

/// A call, and the number of its attempt.
type Key = (u64, u32);

#[derive(Clone, Copy, Debug)]
enum Event {
    Reaches(usize, Key, bool),
    /// The work on a request ends, with this reply or because it was cancelled.
    Ends(usize, Key, Option<Outcome>),
    /// A message from a member: the outcome, or `None` when it begins the work of a tied attempt. It may also
    /// say how busy the member is.
    Heard(Key, Option<Outcome>, Option<f64>),
    Due(u64),
    Expires(u64),
}

/// What is wrong with a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ill {
    /// It fails every request at once.
    Fails,
    /// It fails this percentage of the requests at once.
    FailsSome(u64),
    /// It begins its requests only when the illness is over.
    Pauses,
    /// It never answers.
    Hangs,
}

#[derive(Default)]
struct Queue {
    server: Server,
    ill: Vec<(Range<Duration>, Ill)>,
    begun: u64,
    running: Vec<Key>,
    waiting: VecDeque<(Key, bool)>,
    busy: Duration,
    mean: f64,
    looked: Duration,
}

impl Queue {
    /// Updates the average load. Must be called before the number of running requests changes.
    fn look(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.looked);
        let share = self.running.len() as f64 / self.server.slots as f64;
        self.mean += (share - self.mean) * (1.0 - (-passed.as_secs_f64() / LOAD_WINDOW.as_secs_f64()).exp());
        self.busy += passed * u32::try_from(self.running.len()).unwrap_or(u32::MAX);
        self.looked = now;
    }

    /// The load as nodes report it (`wardkeep-load`).
    fn load(&self) -> f64 {
        self.mean.max((self.waiting.len() as f64 / (self.server.slots + EXTRA_WAITING) as f64).min(1.0))
    }
}

struct Call {
    flight: Flight,
    by: usize,
    tag: u64,
    began: Duration,
    ends: Duration,
    due: Option<Duration>,
    /// The server of each attempt.
    at: Vec<usize>,
}

/// Channels, servers, and the network between them.
pub struct World<S> {
    queues: Vec<Queue>,
    pilots: Vec<(Pilot, Vec<usize>)>,
    one_way: Duration,
    service: S,
    /// For each method: how many times the service time its calls take.
    methods: Vec<u32>,
    /// By the time at which they happen. Those of the same time keep the order in which they were planned.
    events: BTreeMap<(Duration, u64), Event>,
    calls: HashMap<u64, Call>,
    number: u64,
    now: Duration,
}

impl<S: FnMut(usize) -> Duration> World<S> {
    /// Creates a world without channels. `one_way` is how long a message travels. `service` returns how long
    /// a server, given by its index, works on its next request.
    pub fn new(servers: impl IntoIterator<Item = Server>, one_way: Duration, service: S) -> Self {
        let queue = |server| Queue { server, ..Default::default() };
        Self {
            queues: servers.into_iter().map(queue).collect(),
            pilots: Vec::new(),
            one_way,
            service,
            methods: vec![1],
            events: BTreeMap::new(),
            calls: HashMap::new(),
            number: 0,
            now: Duration::ZERO,
        }
    }

    /// Adds a channel. Its members are these servers, by their index.
    pub fn add(&mut self, pilot: Pilot, members: Vec<usize>) {
        self.pilots.push((pilot, members));
    }

    /// Gives the servers several methods, whose calls take these multiples of the service time. The tag of a call, modulo
    /// their number, chooses its method.
    pub fn methods(&mut self, multiples: &[u32]) {
        self.methods = multiples.to_vec();
    }

    /// The sum of what all channels have done.
    pub fn tally(&self) -> Tally {
        self.pilots.iter().fold(Tally::default(), |sum, (pilot, _)| {
            let more = pilot.tally;
            Tally {
                calls: sum.calls + more.calls,
                attempts: sum.attempts + more.attempts,
                withdrawn: sum.withdrawn + more.withdrawn,
                levels: [0, 1, 2].map(|i| sum.levels[i] + more.levels[i]),
            }
        })
    }

    /// Makes a server fail or hang for a time.
    pub fn ill(&mut self, server: usize, time: Range<Duration>, ill: Ill) {
        self.queues[server].ill.push((time, ill));
    }

    /// How many requests each server has begun to work on.
    pub fn begun(&self) -> Vec<u64> {
        self.queues.iter().map(|queue| queue.begun).collect()
    }

    /// How long all servers together have worked.
    pub fn busy(&self) -> Duration {
        self.queues.iter().map(|queue| queue.busy).sum()
    }

    /// Makes these calls, and returns when all have ended. They must be in the order of their time. Each has
    /// a deadline after `allowed`. `seen` gets each call when it ends.
    pub fn run(
        &mut self,
        calls: impl IntoIterator<Item = Calls>,
        allowed: Duration,
        mut seen: impl FnMut(Seen),
    ) {
        for call in calls {
            self.until(call.at, &mut seen);
            self.now = self.now.max(call.at);
            self.begin(call, allowed, &mut seen);
        }
        self.until(Duration::MAX, &mut seen);
    }

    fn until(&mut self, at: Duration, seen: &mut impl FnMut(Seen)) {
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= at) {
            let ((at, _), event) = next.remove_entry();
            // The deadline of a call that has ended must not move the clock: the next run would begin late.
            if !matches!(event, Event::Expires(id) if !self.calls.contains_key(&id)) {
                self.now = at;
                self.handle(event, seen);
            }
        }
    }

    fn plan(&mut self, at: Duration, event: Event) {
        self.number += 1;
        self.events.insert((at, self.number), event);
    }

    fn begin(&mut self, call: Calls, allowed: Duration, seen: &mut impl FnMut(Seen)) {
        self.number += 1;
        let (id, now) = (self.number, self.now);
        let flight = self.pilots[call.by].0.begin(now, call.tag % self.methods.len() as u64, allowed);
        let ends = now + allowed;
        let (by, tag, began) = (call.by, call.tag, now);
        self.calls.insert(id, Call { flight, by, tag, began, ends, due: None, at: Vec::new() });
        self.plan(ends, Event::Expires(id));
        self.apply(id, seen);
    }

    fn handle(&mut self, event: Event, seen: &mut impl FnMut(Seen)) {
        let now = self.now;
        let id = match event {
            Event::Reaches(server, key, tied) => return self.arrive(server, key, tied),
            Event::Ends(server, key, reply) => return self.end_work(server, key, reply),
            Event::Heard((id, attempt), outcome, load) => {
                let Some(call) = self.calls.get_mut(&id) else { return };
                let pilot = &mut self.pilots[call.by].0;
                pilot.receive(now, &mut call.flight, attempt, outcome, load);
                id
            }
            Event::Due(id) => {
                let Some(call) = self.calls.get_mut(&id).filter(|call| call.due == Some(now)) else { return };
                call.due = None;
                self.pilots[call.by].0.step(now, &mut call.flight, race::Event::Due);
                id
            }
            Event::Expires(id) => {
                let Some(call) = self.calls.get_mut(&id) else { return };
                self.pilots[call.by].0.expire(now, &mut call.flight);
                id
            }
        };
        let by = self.calls.get(&id).map(|call| call.by);
        self.apply(id, seen);
        if let Some(by) = by.filter(|by| std::mem::take(&mut self.pilots[*by].0.has_suspicion)) {
            self.tell_suspicion(by, seen);
        }
    }

    /// Tells the calls of a channel that one of its members was put on probation.
    fn tell_suspicion(&mut self, by: usize, seen: &mut impl FnMut(Seen)) {
        let calls = self.calls.iter().filter(|(_, call)| call.by == by);
        let mut calls: Vec<u64> = calls.map(|(id, _)| *id).collect();
        // The result must not depend on the order of the map.
        calls.sort_unstable();
        for id in calls {
            let Some(call) = self.calls.get_mut(&id) else { continue };
            self.pilots[by].0.step(self.now, &mut call.flight, race::Event::Suspicion);
            self.apply(id, seen);
        }
    }

    /// Carries out what the channel has decided about a call.
    fn apply(&mut self, id: u64, seen: &mut impl FnMut(Seen)) {
        let arrives = self.now + self.one_way;
        let Some(call) = self.calls.get_mut(&id) else { return };
        for action in std::mem::take(&mut call.flight.actions) {
            let Some(call) = self.calls.get_mut(&id) else { return };
            match action {
                SimAction::Send(attempt, member) => {
                    let server = self.pilots[call.by].1[member];
                    call.at.push(server);
                    let tied = call.flight.is_tied();
                    self.plan(arrives, Event::Reaches(server, (id, attempt), tied));
                }
                SimAction::Cancel(attempt) => {
                    let server = call.at[attempt as usize - 1];
                    self.plan(arrives, Event::Ends(server, (id, attempt), None));
                }
                SimAction::End(good) => {
                    let took = good.then_some(self.now.saturating_sub(call.began));
                    seen(Seen { tag: call.tag, at: self.now, took });
                    self.calls.remove(&id);
                }
            }
        }
        let Some(call) = self.calls.get_mut(&id) else { return };
        let wake = self.pilots[call.by].0.wake_at(&call.flight).map(|at| at.max(self.now));
        if wake != call.due && wake.is_none_or(|at| at < call.ends) {
            call.due = wake;
            if let Some(at) = wake {
                self.plan(at, Event::Due(id));
            }
        }
    }

    /// A request has arrived at a server.
    fn arrive(&mut self, server: usize, key: Key, tied: bool) {
        let queue = &mut self.queues[server];
        queue.look(self.now);
        if queue.running.len() < queue.server.slots {
            self.begin_work(server, key, tied);
        } else if queue.waiting.len() < queue.server.queue {
            queue.waiting.push_back((key, tied));
        } else {
            let load = queue.server.tells_load.then_some(1.0);
            self.plan(self.now + self.one_way, Event::Heard(key, Some(FULL), load));
        }
    }

    /// Begins to work on a request.
    fn begin_work(&mut self, server: usize, key: Key, tied: bool) {
        let queue = &mut self.queues[server];
        queue.running.push(key);
        queue.begun += 1;
        let ill = queue.ill.iter().find(|(time, _)| time.contains(&self.now));
        let (until, ill) = ill.map(|(time, ill)| (time.end, *ill)).unzip();
        let is_spared = matches!(ill, Some(Ill::FailsSome(percent)) if mix(queue.begun) % 100 >= percent);
        match ill.filter(|_| !is_spared) {
            ill @ (None | Some(Ill::Pauses)) => {
                let multiple =
                    self.calls.get(&key.0).map_or(1, |call| self.methods[call.flight.method as usize]);
                let ends = ill.and(until).unwrap_or(self.now) + (self.service)(server) * multiple;
                self.plan(ends, Event::Ends(server, key, Some(Outcome::Good { answer: 0 })));
            }
            Some(Ill::Fails | Ill::FailsSome(_)) => {
                self.plan(self.now, Event::Ends(server, key, Some(FAILED)))
            }
            Some(Ill::Hangs) => {}
        }
        if tied {
            self.plan(self.now + self.one_way, Event::Heard(key, None, None));
        }
    }

    /// Ends the work on a request. `reply` goes to its caller; `None` if it was cancelled.
    fn end_work(&mut self, server: usize, key: Key, reply: Option<Outcome>) {
        let queue = &mut self.queues[server];
        queue.look(self.now);
        queue.waiting.retain(|(waiting, _)| *waiting != key);
        // It has not begun, or was cancelled before.
        let Some(at) = queue.running.iter().position(|running| *running == key) else { return };
        queue.running.swap_remove(at);
        let load = queue.server.tells_load.then(|| queue.load());
        let next = queue.waiting.pop_front();
        if let Some(reply) = reply {
            self.plan(self.now + self.one_way, Event::Heard(key, Some(reply), load));
        }
        if let Some((next, tied)) = next {
            self.begin_work(server, next, tied);
        }
    }
}
