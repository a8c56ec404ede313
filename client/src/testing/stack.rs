//! Simulates a stack of several tiers in virtual time. Each server calls the next tier through a channel of its own.
//!
//! The programs are ordinary ones. They have a timeout for their calls, fail if one of those does, and pass on no deadline.
//! The last tier works in a database with a fixed number of places, and a queue without a limit.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use wardkeep_balance::race::{self, Outcome};
use wardkeep_proto::error::Code;

use crate::testing::{
    Dice, Pilot,
    channel::{Flight, SimAction},
};

const ONE_WAY: Duration = Duration::from_micros(200);
/// The standard deviation of the logarithm of the time of a query.
const SIGMA: f64 = 0.3;

/// What goes wrong for a while.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Trigger {
    /// Queries take this many times as long.
    Slow(u32),
    /// This share of the queries fails, after the work.
    Fails(f64),
    /// Users make this many times as many calls.
    Rush(f64),
    /// One server of the last tier fails this share of its calls.
    OneFails(f64),
}

#[derive(Clone, Debug)]
pub(super) struct Stack {
    /// For each tier: the timeout of calls to it.
    pub(super) timeouts: Vec<Duration>,
    /// In each tier.
    pub(super) servers: usize,
    /// Calls that the first tier makes at once for each of its own, if it is not the last.
    pub(super) fan_out: usize,
    /// Of the database.
    pub(super) places: usize,
    pub(super) query: Duration,
    /// The share of the database's capacity that the users' calls need.
    pub(super) load: f64,
    /// The share of the users' calls that the last tier answers from a cache.
    pub(super) cached: f64,
    /// What a program answers if its own call has failed.
    pub(super) code: Code,
    pub(super) trigger: Trigger,
    pub(super) during: Range<Duration>,
}

/// A call of a user.
#[derive(Clone, Copy)]
pub(super) struct UserCall {
    pub(super) began: Duration,
    pub(super) is_good: bool,
    /// Calls that the last tier got for it.
    pub(super) at_last_tier: u32,
}

/// A call, and the number of its attempt.
type Key = (u64, u32);

enum Event {
    /// At this server of the tier that the call is for.
    Arrives(Key, Request, usize),
    QueryEnds(Key),
    Heard(Key, Outcome),
    Due(u64),
    Suspicion(u64),
    Expires(u64),
}

#[derive(Clone, Copy)]
struct Request {
    tier: usize,
    user_call: usize,
    is_cached: bool,
}

struct Call {
    flight: Flight,
    pilot: usize,
    request: Request,
    /// The attempt whose handler has made this call. `None` for a user.
    parent: Option<Key>,
    due: Option<Duration>,
}

struct Run<'a> {
    stack: &'a Stack,
    dice: Dice,
    /// The users' first, then one for each server of each tier but the last.
    pilots: Vec<Pilot>,
    events: BTreeMap<(Duration, u64), Event>,
    calls: BTreeMap<u64, Call>,
    /// For each handler: how many of its calls it still waits for.
    handlers: BTreeMap<Key, usize>,
    busy_places: usize,
    /// With the time that each query needs.
    queue: VecDeque<(Key, Duration)>,
    user_calls: Vec<UserCall>,
    number: u64,
    now: Duration,
}

impl Stack {
    /// Calls of users a second.
    pub(super) fn rate(&self) -> f64 {
        let mean = self.query.as_secs_f64() * (SIGMA * SIGMA / 2.0).exp();
        let fan_out = if self.timeouts.len() > 1 { self.fan_out } else { 1 };
        self.load * self.places as f64 / mean / fan_out as f64 / (1.0 - self.cached)
    }

    /// Makes calls until `end`. `pilot` creates a channel to a tier. The seed decides when users call, and for what.
    pub(super) fn run(&self, seed: u64, end: Duration, pilot: impl Fn(usize) -> Pilot) -> Vec<UserCall> {
        let inner = (1..self.timeouts.len()).flat_map(|tier| std::iter::repeat_n(tier, self.servers));
        let mut run = Run {
            stack: self,
            dice: Dice::new(!seed),
            pilots: std::iter::once(0).chain(inner).map(pilot).collect(),
            events: BTreeMap::new(),
            calls: BTreeMap::new(),
            handlers: BTreeMap::new(),
            busy_places: 0,
            queue: VecDeque::new(),
            user_calls: Vec::new(),
            number: 0,
            now: Duration::ZERO,
        };
        let (mut users, mut at) = (Dice::new(seed), Duration::ZERO);
        while at < end {
            run.until(at);
            let request =
                Request { tier: 0, user_call: run.user_calls.len(), is_cached: users.chance(self.cached) };
            run.user_calls.push(UserCall { began: at, is_good: false, at_last_tier: 0 });
            run.call(0, request, None);
            let rush = if let Some(Trigger::Rush(times)) = run.trigger() { times } else { 1.0 };
            at += users.until_next(self.rate() * rush);
        }
        run.until(end + self.timeouts[0]);
        run.user_calls
    }
}

impl Run<'_> {
    fn trigger(&self) -> Option<Trigger> {
        self.stack.during.contains(&self.now).then_some(self.stack.trigger)
    }

    fn plan(&mut self, at: Duration, event: Event) {
        self.number += 1;
        self.events.insert((at, self.number), event);
    }

    fn until(&mut self, end: Duration) {
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.handle(event);
        }
        self.now = end;
    }

    fn handle(&mut self, event: Event) {
        let now = self.now;
        match event {
            Event::Arrives(key, request, server) => self.serve(key, request, server),
            Event::QueryEnds(key) => {
                let fails = matches!(self.trigger(), Some(Trigger::Fails(share)) if self.dice.chance(share));
                self.reply(key, !fails);
                self.busy_places -= 1;
                self.begin_query();
            }
            Event::Heard((id, attempt), outcome) => {
                self.steer(id, |pilot, call| {
                    pilot.receive(now, &mut call.flight, attempt, Some(outcome), None)
                });
            }
            Event::Due(id) => self.steer(id, |pilot, call| {
                if call.due.take_if(|due| *due == now).is_some() {
                    pilot.step(now, &mut call.flight, race::Event::Due);
                }
            }),
            Event::Suspicion(id) => {
                self.steer(id, |pilot, call| pilot.step(now, &mut call.flight, race::Event::Suspicion));
            }
            Event::Expires(id) => self.steer(id, |pilot, call| pilot.expire(now, &mut call.flight)),
        }
    }

    fn call(&mut self, pilot: usize, request: Request, parent: Option<Key>) {
        self.number += 1;
        let (id, allowed) = (self.number, self.stack.timeouts[request.tier]);
        let flight = self.pilots[pilot].begin(self.now, 0, allowed);
        self.calls.insert(id, Call { flight, pilot, request, parent, due: None });
        self.plan(self.now + allowed, Event::Expires(id));
        self.steer(id, |_, _| {});
    }

    /// Tells the channel of a call what has happened, and carries out what it decides.
    fn steer(&mut self, id: u64, tell: impl FnOnce(&mut Pilot, &mut Call)) {
        let Some(mut call) = self.calls.remove(&id) else { return };
        let (now, pilot) = (self.now, call.pilot);
        tell(&mut self.pilots[pilot], &mut call);
        let mut has_ended = false;
        for action in std::mem::take(&mut call.flight.actions) {
            match action {
                SimAction::Send(attempt, server) => {
                    self.plan(now + ONE_WAY, Event::Arrives((id, attempt), call.request, server));
                }
                SimAction::Cancel(_) => {}
                SimAction::End(is_good) => {
                    has_ended = true;
                    self.call_ended(&call, is_good);
                }
            }
        }
        if !has_ended {
            let wake = self.pilots[pilot].wake_at(&call.flight).map(|at| at.max(now));
            if let Some(at) = wake.filter(|_| wake != call.due) {
                self.plan(at, Event::Due(id));
            }
            call.due = wake;
            self.calls.insert(id, call);
        }
        if std::mem::take(&mut self.pilots[pilot].has_suspicion) {
            let others = self.calls.iter().filter(|(_, call)| call.pilot == pilot);
            for id in Vec::from_iter(others.map(|(id, _)| *id)) {
                self.plan(now, Event::Suspicion(id));
            }
        }
    }

    fn call_ended(&mut self, call: &Call, is_good: bool) {
        let Some(parent) = call.parent else {
            self.user_calls[call.request.user_call].is_good = is_good;
            return;
        };
        let Some(open) = self.handlers.get_mut(&parent) else { return };
        *open -= 1;
        if *open == 0 || !is_good {
            self.handlers.remove(&parent);
            self.reply(parent, is_good);
        }
    }

    fn serve(&mut self, key: Key, request: Request, server: usize) {
        let Stack { timeouts, servers, fan_out, .. } = self.stack;
        if request.tier + 1 < timeouts.len() {
            let calls = if request.tier == 0 { *fan_out } else { 1 };
            self.handlers.insert(key, calls);
            for _ in 0..calls {
                let pilot = 1 + request.tier * servers + server;
                self.call(pilot, Request { tier: request.tier + 1, ..request }, Some(key));
            }
            return;
        }
        self.user_calls[request.user_call].at_last_tier += 1;
        if server == 0 && matches!(self.trigger(), Some(Trigger::OneFails(share)) if self.dice.chance(share))
        {
            self.reply(key, false);
        } else if request.is_cached {
            self.reply(key, true);
        } else {
            // The first query for a call takes the same time in each run, so that runs can be compared.
            let query =
                u64::from(self.user_calls[request.user_call].at_last_tier) << 32 | request.user_call as u64;
            self.queue.push_back((key, Dice::new(query).lognormal(self.stack.query, SIGMA)));
            self.begin_query();
        }
    }

    fn begin_query(&mut self) {
        if self.busy_places == self.stack.places {
            return;
        }
        let Some((key, took)) = self.queue.pop_front() else { return };
        self.busy_places += 1;
        let slowness = if let Some(Trigger::Slow(times)) = self.trigger() { times } else { 1 };
        self.plan(self.now + took * slowness, Event::QueryEnds(key));
    }

    fn reply(&mut self, key: Key, is_good: bool) {
        let failure = Outcome::Refused { code: self.stack.code, pushback: None, unbegun: false };
        let outcome = if is_good { Outcome::Good { answer: 0 } } else { failure };
        self.plan(self.now + ONE_WAY, Event::Heard(key, outcome));
    }
}
