//! A channel without sockets and clock.
//!
//! It drives the same state machines as [`wardkeep_transport::call`]: the race, the members' health and the budgets make
//! all decisions.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use wardkeep_balance::{
    FATAL, Stats,
    endpoint::{Candidate, Choice, Labels, MemberHealth, PickContext, Room, choose, costs, utilisation},
    load::Departure,
    policy::{AttemptBudget, CallInfo, HedgingLimits, Plan, Reading, ReplicationPolicy, Rules, rules},
    race::{Decision, Event, Outcome, Race, Record},
};
use wardkeep_transport::call::Window;

use crate::SentOnce;

/// What a channel has done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Calls begun.
    pub calls: u64,
    /// Attempts begun.
    pub attempts: u64,
    /// Attempts withdrawn because another one had begun.
    pub withdrawn: u64,
    /// Calls begun at each load level: with the full policy, with hedging, and with a single attempt.
    pub levels: [u64; 3],
}

/// A simulated channel. Its members are numbers.
pub struct Pilot {
    plan: Plan,
    budget: AttemptBudget,
    stats: Stats,
    rounds: u32,
    /// The window wants instants. This is the one at which the simulation begins.
    epoch: Instant,
    /// By method.
    windows: BTreeMap<u64, Window>,
    members: Vec<MemberHealth>,
    labels: Labels,
    turn: u64,
    /// A member was put on probation, and the calls in progress do not know it yet.
    pub(super) has_suspicion: bool,
    pub(super) tally: Tally,
}

/// A call in progress.
pub(super) struct Flight {
    race: Race<usize>,
    rules: Rules,
    pub(super) method: u64,
    started: Duration,
    allowed: Duration,
    sent: Vec<Sent>,
    /// What the simulation has to do next.
    pub(super) actions: Vec<SimAction>,
}

impl Flight {
    pub(super) fn is_tied(&self) -> bool {
        self.rules.tied.is_some()
    }
}

/// An attempt. `ended` is how long it took, and whether its answer was good. `None` while it runs.
struct Sent {
    at: Duration,
    ended: Option<(Duration, bool)>,
}

/// What the simulation does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SimAction {
    /// Send this attempt to this member.
    Send(u32, usize),
    /// Cancel this attempt.
    Cancel(u32),
    /// The call has ended: true if with a success, false if with an error. `Cancel` for the attempts that still
    /// ran comes before this.
    End(bool),
}

impl Pilot {
    /// Creates a channel with this policy and this number of members.
    pub fn new(policy: ReplicationPolicy, hedging_limits: HedgingLimits, members: usize) -> Self {
        let plan = Plan {
            is_sequential: false,
            once: None,
            policy,
            has_default_policy: false,
            fatal: None,
            retry: None,
            timeout: None,
            reading: Reading::Whole,
            unary: true,
        };
        Self {
            plan,
            budget: AttemptBudget::new(hedging_limits, None),
            stats: Stats::default(),
            rounds: hedging_limits.rounds,
            epoch: Instant::now(),
            windows: BTreeMap::new(),
            members: vec![MemberHealth::default(); members],
            labels: Labels::default(),
            turn: 0,
            has_suspicion: false,
            tally: Tally::default(),
        }
    }

    /// Makes all calls behave like calls that must not be repeated.
    #[must_use]
    pub fn sent_once(mut self) -> Self {
        self.plan.once = Some(SentOnce::NotIdempotent);
        self
    }

    /// Starts a call of a method that may take as long as `allowed`.
    pub(super) fn begin(&mut self, now: Duration, method: u64, allowed: Duration) -> Flight {
        let asking = PickContext { method, repeatable: self.plan.repeatable(), at: now };
        let members = self.members.len();
        self.members.iter_mut().for_each(|it| it.considered(members));
        let looks = Vec::from_iter(self.members.iter().map(|it| it.look(asking)));
        let candidates: Vec<Candidate<'_>> = (looks.iter().zip(costs(&looks, now, self.turn, 0)))
            .map(|(look, cost)| Candidate { labels: &self.labels, class: look.class, cost })
            .collect();
        let Choice { order, equals } = choose(&candidates, self.turn);
        self.turn += 1;
        let window = self.windows.entry(method).or_insert_with(|| Window::new(self.epoch));
        let call = CallInfo { method, began_at: now };
        let level = self.budget.begin_call(call, utilisation(&looks), self.plan.policy.width().0);
        self.tally.calls += 1;
        self.tally.levels[level as usize] += 1;
        let window = std::cell::RefCell::new(window);
        let percentile = |percent| window.borrow_mut().percentile(self.epoch + now, percent);
        let rules = Rules {
            call,
            rounds: self.rounds,
            until: allowed,
            ..rules::of(&self.plan, level, FATAL, percentile)
        };
        let race = Race::new(rules, order, equals);
        let mut flight =
            Flight { race, rules, method, started: now, allowed, sent: Vec::new(), actions: Vec::new() };
        let decision = flight.race.begin();
        self.apply(now, &mut flight, decision);
        flight
    }

    /// Handles the outcome of an attempt; `None` says that its member has begun the work. The message may also
    /// say how busy the member is.
    pub(super) fn receive(
        &mut self,
        now: Duration,
        flight: &mut Flight,
        attempt: u32,
        outcome: Option<Outcome>,
        load: Option<f64>,
    ) {
        let sent = &mut flight.sent[attempt as usize - 1];
        if sent.ended.is_some() {
            return;
        }
        let member = *flight.race.member(attempt);
        if let Some(load) = load {
            self.members[member].told_load(now, load);
        }
        let event = outcome.map_or(Event::Began(attempt), |outcome| Event::Ended(attempt, outcome));
        if let Some(outcome) = outcome {
            let took = now.saturating_sub(sent.at);
            sent.ended = Some((took, matches!(outcome, Outcome::Good { .. })));
            let departure =
                if matches!(outcome, Outcome::Good { .. }) { Departure::Answered } else { Departure::Ended };
            self.members[member].occupancy.end(now, sent.at, departure);
            let record = Record::ended(&flight.rules, attempt, took, outcome, None);
            self.record(now, flight, attempt, took, record);
        }
        self.step(now, flight, event);
    }

    /// When [`Event::Due`] must be passed to [`Pilot::step`].
    pub(super) fn wake_at(&self, flight: &Flight) -> Option<Duration> {
        flight.race.wake_at().map(|at| flight.started + at)
    }

    /// Lets the race decide what follows from an event.
    pub(super) fn step(&mut self, now: Duration, flight: &mut Flight, event: Event) {
        let condition = |member: &usize| self.members[*member].condition(now);
        let room = |member: &usize| Room { free: self.members[*member].room(now), is_node: false };
        let decision =
            flight.race.step(now - flight.started, event, &mut self.budget, &self.stats, condition, room);
        self.apply(now, flight, decision);
    }

    /// Ends a call whose deadline has passed.
    pub(super) fn expire(&mut self, now: Duration, flight: &mut Flight) {
        flight.race.close_account(now - flight.started, None, &mut self.budget);
        self.end(now, flight, None, Some(flight.allowed));
    }

    fn apply(&mut self, now: Duration, flight: &mut Flight, decision: Decision) {
        match decision {
            Decision::Start(n) => (0..n).for_each(|_| self.send(now, flight)),
            Decision::Again(_) => self.send(now, flight),
            Decision::Withdraw(attempts) => {
                self.tally.withdrawn += attempts.len() as u64;
                attempts.into_iter().for_each(|n| self.cancel(now, flight, n, None, None));
            }
            Decision::Deliver(attempt) => {
                let winner = flight.sent[attempt as usize - 1].ended;
                self.end(now, flight, winner, None);
            }
            Decision::GiveUp => self.end(now, flight, None, None),
            Decision::Wait => {}
        }
    }

    fn send(&mut self, now: Duration, flight: &mut Flight) {
        flight.sent.push(Sent { at: now, ended: None });
        let attempt = flight.sent.len() as u32;
        let member = *flight.race.member(attempt);
        self.tally.attempts += 1;
        self.members[member].asked(now, attempt as usize <= flight.rules.first);
        self.members[member].occupancy.begin(now);
        flight.actions.push(SimAction::Send(attempt, member));
    }

    /// Ends a call, and cancels the attempts that still run. `winner` is how long the winner took, and whether
    /// its answer was good: the caller may also get a member's error. `expired`: see [`Record::cancelled`].
    fn end(
        &mut self,
        now: Duration,
        flight: &mut Flight,
        winner: Option<(Duration, bool)>,
        expired: Option<Duration>,
    ) {
        let (won, good) = winner.unzip();
        for attempt in 1..=flight.sent.len() as u32 {
            self.cancel(now, flight, attempt, won, expired);
        }
        flight.actions.push(SimAction::End(good == Some(true)));
    }

    /// Cancels an attempt if it still runs.
    fn cancel(
        &mut self,
        now: Duration,
        flight: &mut Flight,
        attempt: u32,
        won: Option<Duration>,
        expired: Option<Duration>,
    ) {
        let sent = &mut flight.sent[attempt as usize - 1];
        if sent.ended.is_none() {
            let took = now.saturating_sub(sent.at);
            sent.ended = Some((took, false));
            let occupancy = &mut self.members[*flight.race.member(attempt)].occupancy;
            occupancy.end(now, sent.at, Departure::Abandoned);
            // There are no checks here.
            occupancy.release(sent.at);
            let record = Record::cancelled(&flight.rules, attempt, took, won, expired);
            self.record(now, flight, attempt, took, Some(record));
            flight.actions.push(SimAction::Cancel(attempt));
        }
    }

    /// Records the end of an attempt.
    fn record(
        &mut self,
        now: Duration,
        flight: &Flight,
        attempt: u32,
        took: Duration,
        record: Option<Record>,
    ) {
        let member = &mut self.members[*flight.race.member(attempt)];
        if let Some(Record { sample, is_timed }) = record {
            self.has_suspicion |= member.record(now, flight.method, sample);
            if is_timed && let Some(window) = self.windows.get_mut(&flight.method) {
                window.record(self.epoch + now, took);
            }
        }
    }
}
