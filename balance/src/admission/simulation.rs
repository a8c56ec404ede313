//! Overload in virtual time: services of different kinds, under loads from half to ten times what they can do.

mod tests;

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    time::Duration,
};

use Step::{Compute, Share, Wait};
use Time::{Fixed, Mixed, Random};
use fastrand::Rng;

use super::waiting::{Position, Tenant};
use crate::admission::rules::{Admission, Arrival, CallInfo, Decision, End, Limit, Ticket};

/// What a call does, step by step. Times are in seconds.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Computes.
    Compute(Time),
    /// Uses the service's shared resource, such as a lock or a pool of database connections.
    Share(Time),
    /// Waits for something that has no limit.
    Wait(Time),
}

#[derive(Clone, Copy, Debug)]
enum Time {
    Fixed(f64),
    /// Exponentially distributed, with this mean.
    Random(f64),
    /// This long for one call in five, and a hundredth of it for the others.
    Mixed(f64),
}

#[derive(Clone, Debug)]
struct Service {
    threads: usize,
    /// How many calls can use the shared resource at a time.
    shares: usize,
    steps: Vec<Step>,
    /// From when to when the shared resource is slower, and by which factor.
    slow: Option<(f64, f64, f64)>,
    /// Another ward on the same threads: how long each of its calls computes, and the share of one thread that it
    /// uses.
    neighbour: Option<(f64, f64)>,
}

impl Service {
    fn new(threads: usize, shares: usize, steps: &[Step]) -> Self {
        Self { threads, shares, steps: steps.to_vec(), slow: None, neighbour: None }
    }

    /// Calls per second that it can carry.
    fn capacity(&self) -> f64 {
        let mean = |(Time::Fixed(mean) | Time::Random(mean) | Time::Mixed(mean))| mean;
        let (mut computing, mut sharing) = (0.0, 0.0);
        for step in &self.steps {
            match *step {
                Step::Compute(time) => computing += mean(time),
                Step::Share(time) => sharing += mean(time),
                Step::Wait(_) => {}
            }
        }
        f64::min(self.threads as f64 / computing, self.shares as f64 / sharing)
    }
}

/// A pool of threads, or the shared resource: serves in order of arrival.
struct Resource {
    free: usize,
    /// Calls and the time they need. `None` is a call to the neighbour.
    queue: VecDeque<(Option<usize>, f64)>,
}

struct Call {
    /// Index of its tenant.
    tenant: usize,
    arrived: f64,
    /// Set while the ward counts it.
    ticket: Option<Ticket>,
    has_begun: bool,
    step: usize,
    waits: Option<Position>,
    gone: bool,
}

enum Event {
    Arrives,
    NeighbourArrives,
    /// The caller of a call has waited long enough.
    GivesUp(usize),
    /// A call has finished its step. The number is the resource that it used.
    Ends(Option<usize>, Option<usize>),
}

struct Simulation {
    service: Service,
    rng: Rng,
    now: f64,
    events: BinaryHeap<Reverse<(u64, u64)>>,
    scheduled: Vec<Option<Event>>,
    calls: Vec<Call>,
    resources: [Resource; 2],
    admission: Admission<usize>,
    /// The last handler that computed for long had its first turn.
    long_beginning: bool,
    /// Who calls, and how many calls come from each of them for each call of the others. Nobody in particular if
    /// this is empty.
    tenants: Vec<(Tenant, usize)>,
    /// Callers call again as soon as they have an answer, and not before.
    callers_wait: bool,
    /// After this time, callers give up.
    patience: Option<Time>,
    /// They say so in a deadline.
    has_deadlines: bool,
    /// The service finishes what it has accepted, as most programs do.
    ignores_cancellation: bool,
    /// When each call that was answered had arrived, and how long that took.
    answered: Vec<(f64, f64)>,
    /// Number of answered calls of each tenant.
    served: Vec<usize>,
    refused: Vec<f64>,
}

const THREADS: usize = 0;

const SHARED: usize = 1;

fn seconds(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

impl Simulation {
    fn new(service: Service, limit: Limit, seed: u64) -> Self {
        let resource = |free| Resource { free, queue: VecDeque::new() };
        let mut simulation = Self {
            rng: Rng::with_seed(seed),
            now: 0.0,
            events: BinaryHeap::new(),
            scheduled: Vec::new(),
            calls: Vec::new(),
            resources: [resource(service.threads), resource(service.shares)],
            admission: Admission::new(limit, None),
            long_beginning: false,
            tenants: Vec::new(),
            callers_wait: false,
            patience: None,
            has_deadlines: false,
            ignores_cancellation: false,
            served: vec![0; 16],
            answered: Vec::new(),
            refused: Vec::new(),
            service,
        };
        simulation.schedule(0.0, Event::Arrives);
        if simulation.service.neighbour.is_some() {
            simulation.schedule(0.0, Event::NeighbourArrives);
        }
        simulation
    }

    fn schedule(&mut self, after: f64, event: Event) {
        let at = seconds(self.now + after).as_nanos() as u64;
        self.events.push(Reverse((at, self.scheduled.len() as u64)));
        self.scheduled.push(Some(event));
    }

    fn draw(&mut self, time: Time) -> f64 {
        match time {
            Time::Fixed(time) => time,
            Time::Mixed(time) => {
                if self.rng.u8(..5) == 0 {
                    time
                } else {
                    time / 100.0
                }
            }
            Time::Random(mean) => -(1.0 - self.rng.f64()).ln() * mean,
        }
    }

    /// Runs until the given time. `load` is the number of calls that arrive per second.
    fn run(&mut self, until: f64, load: f64) {
        while let Some(&Reverse((at, event))) = self.events.peek() {
            if at as f64 / 1e9 > until {
                break;
            }
            self.events.pop();
            self.now = at as f64 / 1e9;
            match self.scheduled[event as usize].take() {
                Some(Event::Arrives) => {
                    if !self.callers_wait {
                        let next = self.draw(Time::Random(load.recip()));
                        self.schedule(next, Event::Arrives);
                    }
                    self.arrive();
                }
                Some(Event::NeighbourArrives) => {
                    let (time, share) = self.service.neighbour.unwrap();
                    let next = self.draw(Time::Random(time / share));
                    self.schedule(next, Event::NeighbourArrives);
                    self.acquire(THREADS, None, time);
                }
                Some(Event::GivesUp(call)) => self.give_up(call),
                Some(Event::Ends(call, resource)) => {
                    if let Some(resource) = resource {
                        self.resources[resource].free += 1;
                        if let Some((next, time)) = self.next(resource) {
                            self.acquire(resource, next, time);
                        }
                    }
                    if let Some(call) = call {
                        self.calls[call].step += 1;
                        self.go_on(call);
                    }
                }
                None => {}
            }
        }
        self.now = until;
    }

    fn arrive(&mut self) {
        let call = self.calls.len();
        let parts: usize = self.tenants.iter().map(|(_, part)| part).sum();
        let mut part = self.rng.usize(..parts.max(1));
        let found = self.tenants.iter().position(|(_, own)| {
            let found = part < *own;
            part = part.saturating_sub(*own);
            found
        });
        let tenant = found.unwrap_or_default();
        self.calls.push(Call {
            tenant,
            arrived: self.now,
            ticket: None,
            has_begun: false,
            step: 0,
            waits: None,
            gone: false,
        });
        let mut info = CallInfo::default();
        if let Some(patience) = self.patience {
            let patience = self.draw(patience);
            self.schedule(patience, Event::GivesUp(call));
            info.timeout = self.has_deadlines.then(|| seconds(patience));
        }
        let tenant = self.tenants.get(tenant).map(|(tenant, _)| tenant);
        match self.admission.arrive(seconds(self.now), info, tenant, || call) {
            Arrival::Admitted(ticket) => self.start(call, ticket),
            Arrival::Waits(position) => self.calls[call].waits = Some(position),
            Arrival::Refused => self.refuse(call),
        }
        self.admit();
    }

    fn give_up(&mut self, call: usize) {
        if std::mem::replace(&mut self.calls[call].gone, true) {
            return;
        }
        if self.callers_wait {
            self.schedule(0.0001, Event::Arrives);
        }
        if let Some(position) = self.calls[call].waits.take() {
            return self.admission.give_up(seconds(self.now), position);
        }
        if !self.ignores_cancellation {
            for Resource { queue, .. } in &mut self.resources {
                if let Some(at) = queue.iter().position(|(waits, _)| *waits == Some(call)) {
                    queue.remove(at);
                }
            }
        }
        self.end(call, End::Abandoned);
    }

    fn start(&mut self, call: usize, ticket: Ticket) {
        self.calls[call].waits = None;
        self.calls[call].ticket = Some(ticket);
        self.go_on(call);
    }

    fn end(&mut self, call: usize, end: End) {
        self.admission.end(seconds(self.now), &self.calls[call].ticket.take().unwrap(), end);
        self.admit();
    }

    fn refuse(&mut self, call: usize) {
        self.calls[call].gone = true;
        self.refused.push(self.now);
        if self.callers_wait {
            self.schedule(0.001, Event::Arrives);
        }
    }

    fn admit(&mut self) {
        while let Some(decision) = self.admission.next_decision() {
            match decision {
                Decision::Admit(call, ticket) => self.start(call, ticket),
                Decision::Refuse(call) => self.refuse(call),
            }
        }
    }

    /// Whether a call, or one to the neighbour, has not had its first turn yet.
    fn begins(&self, call: Option<usize>) -> bool {
        call.is_none_or(|call| !self.calls[call].has_begun)
    }

    /// Takes the next call from a queue. For threads, `request::turns` has the rules.
    fn next(&mut self, resource: usize) -> Option<(Option<usize>, f64)> {
        let queue = &self.resources[resource].queue;
        let first = || queue.iter().position(|(call, _)| self.begins(*call)).unwrap_or_default();
        let at = if resource == THREADS && !self.long_beginning { first() } else { 0 };
        self.resources[resource].queue.remove(at)
    }

    fn acquire(&mut self, resource: usize, call: Option<usize>, time: f64) {
        if self.resources[resource].free == 0 {
            return self.resources[resource].queue.push_back((call, time));
        }
        self.resources[resource].free -= 1;
        if resource == THREADS && time >= 0.001 {
            self.long_beginning = self.begins(call);
        }
        let slow = self.service.slow.filter(|(from, to, _)| (*from..*to).contains(&self.now));
        let time = time * slow.filter(|_| resource == SHARED).map_or(1.0, |slow| slow.2);
        if let Some(call) = call {
            self.calls[call].has_begun = true;
        }
        self.schedule(time, Event::Ends(call, Some(resource)));
    }

    /// Begins the next step of a call, or ends it.
    fn go_on(&mut self, call: usize) {
        if self.calls[call].gone && !self.ignores_cancellation {
            return;
        }
        match self.service.steps.get(self.calls[call].step).copied() {
            Some(Step::Compute(time)) => {
                let time = self.draw(time);
                self.acquire(THREADS, Some(call), time);
            }
            Some(Step::Share(time)) => {
                let time = self.draw(time);
                self.acquire(SHARED, Some(call), time);
            }
            Some(Step::Wait(time)) => {
                self.calls[call].has_begun = true;
                let time = self.draw(time);
                self.schedule(time, Event::Ends(Some(call), None));
            }
            None if self.calls[call].gone => {}
            None => {
                let Call { tenant, arrived, .. } = self.calls[call];
                self.calls[call].gone = true;
                self.served[tenant] += 1;
                self.answered.push((arrived, self.now - arrived));
                self.end(call, End::Answered);
                if self.callers_wait {
                    self.schedule(0.0001, Event::Arrives);
                }
            }
        }
    }

    /// Calls that arrived within these seconds and were answered, per second, and how long the given share of
    /// them took at most.
    fn answered(&self, from: f64, to: f64, share: f64) -> (f64, f64) {
        let arrived = self.answered.iter().filter(|(arrived, _)| (from..to).contains(arrived));
        let mut times: Vec<_> = arrived.map(|(_, time)| *time).collect();
        times.sort_by(f64::total_cmp);
        let last = (times.len() as f64 * share) as usize;
        let slowest = times.get(last.min(times.len().saturating_sub(1))).copied();
        (times.len() as f64 / (to - from), slowest.unwrap_or(f64::INFINITY))
    }
}
