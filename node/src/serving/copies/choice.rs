//! Which copy gets a call, and whether there is room for a hedge.

use std::{hash::Hasher as _, sync::Arc, time::Duration};

use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_balance::{
    endpoint::{PickContext, Standing, costs, pick},
    load::Places,
};
use wardkeep_process::{ProcessStats, state_dir::hasher};
use wardkeep_proto::{
    affinity::{Affinity, is_crowded},
    protocol::http::is_http,
    stable_hash::hash,
};

use super::{
    CallInProgress, Copies, Endpoint, Lease, State,
    turns::{Choice, Turn},
};
use crate::serving::avoidance::Tests;

/// Whether a copy has what a call asks for. Copies differ while a new release replaces the old one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Offers {
    Method,
    Service,
    Neither,
}

/// The earlier ones get a call first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    /// It is avoided, and this call tests it.
    DueForTest,
    Well,
    /// It does worse than the others.
    Avoided,
    Unwell,
    /// It has another attempt of the request, or has just had one.
    HasHadRequest,
}

/// One moment, on the clock and by [`Copies::now`].
#[derive(Clone, Copy)]
struct Now {
    instant: Instant,
    elapsed: Duration,
}

/// What the choice of a copy depends on, beside the call itself.
struct Choosing<'a> {
    ready: &'a [Arc<Endpoint>],
    now: Now,
    /// The number of the call.
    turn: usize,
    /// The calls in the line of all copies.
    waiting: usize,
    /// The request of which the call is a further attempt.
    repeats: Option<Uuid>,
    /// It has been admitted for a free worker, which may be one of the copy that has its request.
    is_hedge: bool,
}

impl Choosing<'_> {
    fn may_test(&self, state: &State) -> bool {
        state.avoidance.is_some()
            && self.repeats.is_none()
            && state.tests.is_turn(self.turn, self.ready.len())
    }

    fn condition(&self, state: &State) -> Condition {
        state.condition(self.now, self.repeats, self.may_test(state))
    }

    /// The best copy whose number is not among `tried`.
    fn best(&self, call: &CallInProgress, tried: &[u64]) -> Option<&Arc<Endpoint>> {
        // Equally good ones take turns.
        let (last, first) = self.ready.split_at(self.turn.checked_rem(self.ready.len())?);
        let mut untried = first.iter().chain(last).filter(|endpoint| !tried.contains(&endpoint.number));
        match call.affinity {
            _ if self.ready.len() == 1 => untried.next(),
            None => self.cheapest(call, untried),
            Some(Affinity::Cache(key)) => {
                let all = self.ready.iter().map(|endpoint| endpoint.state().calls.len()).sum();
                untried.min_by_key(|endpoint| {
                    (self.rank_for_cache(&endpoint.state(), &call.method, all), endpoint.rank(key))
                })
            }
            Some(Affinity::Session { key, home }) => {
                let home = home.map(|home| home.copy);
                untried.min_by_key(|endpoint| (self.rank_for_session(endpoint, home), endpoint.rank(key)))
            }
        }
    }

    /// Of the copies that are equally fit for a call, the one that a channel would choose among such members.
    fn cheapest<'a>(
        &self,
        call: &CallInProgress,
        mut copies: impl Iterator<Item = &'a Arc<Endpoint>> + Clone,
    ) -> Option<&'a Arc<Endpoint>> {
        let (method, at) = (hash(call.method.as_bytes()), self.now.elapsed);
        let asking = PickContext { method, repeatable: call.request.is_some(), at };
        let look = |endpoint: &Arc<Endpoint>| {
            let state = &mut *endpoint.state();
            state.routing.set_silent(at, state.health.is_silent());
            state.routing.considered(self.ready.len());
            let look = state.routing.look(asking);
            let lacks_room = self.is_hedge && state.room(self.now) == 0;
            let offers = state.offers(&call.method);
            ((offers, state.is_withheld, lacks_room, self.condition(state), look.class), look)
        };
        let (ranks, looks): (Vec<_>, Vec<_>) = copies.clone().map(look).unzip();
        let costs = costs(&looks, at, self.turn as u64, self.waiting);
        copies.nth(pick::best(ranks.into_iter().zip(costs))?)
    }

    /// `all` calls are in progress at the copies together.
    fn rank_for_cache(&self, state: &State, path: &str, all: usize) -> impl Ord + use<> {
        let is_busy = state.routing.standing(self.now.elapsed) == Standing::Probation
            || state.routing.occupancy.is_full()
            || is_crowded(state.calls.len(), all, self.ready.len());
        (state.offers(path), state.is_withheld, self.condition(state), is_busy)
    }

    fn rank_for_session(&self, endpoint: &Endpoint, home: Option<u32>) -> impl Ord + use<> {
        let state = endpoint.state();
        let is_home = home == Some(endpoint.id());
        let has_inherited = home.is_some() && home == state.predecessor;
        let condition = state.condition_for_session(self.now, self.may_test(&state) && home.is_none());
        (state.is_withheld, condition, !is_home, !has_inherited)
    }
}

impl CallInProgress {
    fn belongs_to(&self, request: Uuid) -> bool {
        self.request.is_some_and(|(id, _)| id == request)
    }
}

impl State {
    fn attempt_of(&self, request: Uuid) -> Option<&CallInProgress> {
        self.calls.values().find(|call| call.belongs_to(request))
    }

    fn works_on(&self, request: Uuid) -> bool {
        self.attempt_of(request).is_some()
    }

    fn is_tested_by(&self, request: Uuid, now: Now) -> bool {
        let is_on_probation = self.routing.standing(now.elapsed) != Standing::Good;
        self.attempt_of(request).is_some_and(|call| is_on_probation || self.tests.latest == Some(call.sent))
    }

    fn has_had(&self, request: Uuid) -> bool {
        self.works_on(request) || self.ended.contains(&request)
    }

    pub(super) fn is_suspected_of_slowness(&self) -> bool {
        self.avoidance.is_some_and(|it| it.helps_out)
    }

    fn offers(&self, path: &str) -> Offers {
        match &self.offer {
            // Its copies have the same service, whatever their release.
            Some(_) if is_http(path) => Offers::Service,
            Some(offer) if offer.methods.get(path).is_some() => Offers::Method,
            Some(offer) if offer.services.iter().any(|name| path.split('/').nth(1) == Some(name)) => {
                Offers::Service
            }
            _ => Offers::Neither,
        }
    }

    /// `repeats` is the request of which the call is a further attempt. The call `may_test` a copy that is avoided.
    fn condition(&self, now: Now, repeats: Option<Uuid>, may_test: bool) -> Condition {
        if repeats.is_some_and(|request| self.has_had(request)) {
            return Condition::HasHadRequest;
        }
        // The load of a busy copy says how long it has been silent.
        if self.health.is_unwell(|| self.routing.occupancy.may_delay_checks(now.elapsed)) {
            return Condition::Unwell;
        }
        let Some(avoidance) = self.avoidance else { return Condition::Well };
        // A call that had to wait for another would say nothing about the copy.
        let is_due = self.tested_at.is_none_or(|at| now.instant >= at + avoidance.pause)
            && self.calls.values().all(|call| call.streams)
            && !self.routing.occupancy.is_full();
        if may_test && is_due {
            Condition::DueForTest
        } else if avoidance.helps_out {
            Condition::Well
        } else {
            Condition::Avoided
        }
    }

    /// If it is only suspected, its sessions decide about it.
    fn condition_for_session(&self, now: Now, may_test: bool) -> Condition {
        let is_outlier = self.avoidance.is_some_and(|it| it.is_outlier);
        if self.health.keeps_sessions(now.instant) && !is_outlier {
            return Condition::Well;
        }
        match self.condition(now, None, may_test) {
            Condition::DueForTest => Condition::DueForTest,
            _ => Condition::Unwell,
        }
    }

    /// It may be suspected of slowness. A few hiccups in a row do that, and that is when the others need it for their hedges.
    fn is_well(&self, now: Now) -> bool {
        self.condition(now, None, false) == Condition::Well
            && self.routing.standing(now.elapsed) == Standing::Good
            && !self.health.is_silent()
            && !self.is_withheld
    }

    fn has_free_worker(&self, now: Now) -> bool {
        self.routing.occupancy.free_as_remembered(now.elapsed) > 0
            && self.avoidance.is_none()
            && self.is_well(now)
    }

    fn room(&self, now: Now) -> usize {
        if self.is_well(now) { self.routing.occupancy.room(now.elapsed) } else { 0 }
    }
}

impl Endpoint {
    /// Its place in the order of a key, by rendezvous hashing: if a copy leaves, only its own keys move.
    fn rank(&self, key: u64) -> u64 {
        hasher([key, self.id().into()]).finish()
    }

    /// Whether it is known to do no work, or is given up.
    fn is_stopped(&self) -> bool {
        if self.group().is_some_and(ProcessStats::is_leader_stopped) {
            return true;
        }
        let state = self.state();
        state.health.is_doubted() || state.health.is_given_up()
    }
}

impl Copies {
    fn moment(&self, elapsed: Duration) -> Now {
        Now { instant: self.origin.0 + elapsed, elapsed }
    }

    /// Whether so many `workers` are free for a hedge. 0 stands for an attempt that races from the start of its request.
    pub(crate) fn have_room_for_hedge(&self, request: Uuid, workers: usize) -> bool {
        let now = self.moment(self.now());
        let ready = self.ready.borrow().clone().unwrap_or_default();
        if self.line.waiting() > 0 {
            return false;
        }
        if workers == 0 {
            let places = ready.iter().map(|it| it.state().routing.occupancy.places(now.elapsed));
            return places.sum::<Option<Places>>().is_none_or(|places| places.to_race() > 0);
        }
        let (own, others): (Vec<_>, Vec<_>) = ready.iter().partition(|it| it.state().works_on(request));
        let free = |copies: &[&Arc<Endpoint>]| copies.iter().map(|it| it.state().room(now)).sum::<usize>();
        // A call that tests a copy would otherwise have had that worker.
        let is_test = own.iter().any(|endpoint| endpoint.state().is_tested_by(request, now));
        if is_test && free(&others) > 0 || free(&others) + free(&own) >= workers {
            return true;
        }
        !own.is_empty() && !others.is_empty() && own.iter().all(|endpoint| endpoint.is_stopped())
    }

    /// A copy has answered a request in this time. Marks the attempts of it that have taken far longer at other copies.
    pub(super) fn mark_overtaken(&self, request: Uuid, took: Duration) {
        let now = self.now();
        for endpoint in self.ready.borrow().iter().flatten() {
            for call in endpoint.state().calls.values_mut() {
                call.is_overtaken |= call.belongs_to(request) && call.sent + took * 2 < now;
            }
        }
    }

    /// Completes if a signal has stopped this copy or it is given up, and another one that is not among `tried` is well.
    ///
    /// A copy that is given up may be working on the call. To move it is then a repeat, which is not for the node if the `sender_repeats`.
    pub(in crate::serving) async fn until_stopped(
        &self,
        endpoint: &Endpoint,
        tried: &[u64],
        sender_repeats: bool,
    ) {
        let can_take_over = |other: &Arc<Endpoint>| {
            other.number != endpoint.number
                && !tried.contains(&other.number)
                && other.state().health.is_ready()
        };
        loop {
            endpoint.stopped.notified().await;
            // If the call has silenced a second copy, it is just a long one.
            let stays = (sender_repeats || !tried.is_empty()) && endpoint.state().health.is_given_up();
            if !stays && self.ready.borrow().iter().flatten().any(can_take_over) {
                return;
            }
        }
    }

    /// Gives a call to the best copy whose number is not among `tried`. It has so much time `left`.
    pub(in crate::serving) fn lease(
        self: &Arc<Self>,
        tried: &[u64],
        call: CallInProgress,
        left: Option<Duration>,
        waited: Turn<'_>,
    ) -> Option<Choice> {
        let ready = self.ready.borrow();
        let ready = ready.as_ref()?;
        let mut turn = self.turn.lock();
        let now = self.moment(call.sent);
        let choosing = Choosing {
            ready,
            now,
            turn: *turn,
            waiting: self.line.waiting(),
            repeats: call.request.filter(|(_, attempt)| *attempt > 1).map(|(request, _)| request),
            is_hedge: call.is_hedge,
        };
        let are_all_busy = !ready.iter().any(|endpoint| endpoint.state().has_free_worker(now));
        *turn = turn.wrapping_add(1);
        let endpoint = choosing.best(&call, tried)?;

        let mut state = endpoint.state();
        let is_session = call.affinity.and_then(Affinity::session).is_some();
        let occupancy = &mut state.routing.occupancy;
        occupancy.has_sessions |= is_session;
        let is_binding = occupancy.has_sessions && occupancy.declared.is_some();
        if is_binding || call.affinity.is_none() && ready.len() > 1 {
            let line = if is_session { &endpoint.line } else { &self.line };
            let waits = match waited {
                Turn::Overdue => false,
                Turn::FirstIn(own) if Arc::ptr_eq(own, line) => occupancy.is_full(),
                Turn::FirstIn(_) | Turn::Arrived => occupancy.is_full() || line.waiting() > 0,
            };
            if waits {
                return Some(Choice::WaitIn(line.clone(), (!is_binding).then(|| occupancy.patience())));
            }
        }
        if state.avoidance.is_none() {
            state.tests = Tests::default();
        } else if choosing.condition(&state) == Condition::DueForTest {
            state.tests.count(call.sent);
        }
        drop(state);

        let first_sent = choosing.repeats.and_then(|request| {
            ready.iter().filter_map(|it| Some(it.state().attempt_of(request)?.sent)).min()
        });
        let delay = call.sent.saturating_sub(first_sent.unwrap_or(call.sent));
        Some(Choice::Leased(Lease::new(
            self.clone(),
            endpoint.clone(),
            call,
            ready.len() > 1,
            left,
            are_all_busy,
            delay,
        )))
    }
}
