//! Which copy gets a call, and whether there is room for a hedge.

use std::{
    hash::Hasher as _,
    sync::{Arc, PoisonError},
    time::Duration,
};

use uuid::Uuid;

use super::{CallInProgress, Copies, Lease, State, Worker};
use crate::{fatal_requests::hasher, process::ProcessStats, serving::upstream::Fault};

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
    Withheld,
}

impl State {
    fn works_on(&self, request: Uuid) -> bool {
        self.calls.values().any(|call| call.request.is_some_and(|(id, _)| id == request))
    }

    fn has_had(&self, request: Uuid) -> bool {
        self.works_on(request) || self.ended.contains(&request)
    }

    fn is_silent(&self) -> bool {
        matches!(self.unhealthy, Some((Fault::Silent, _)))
    }

    fn offers(&self, path: &str) -> Offers {
        match &self.offer {
            Some(offer) if offer.methods.get(path).is_some() => Offers::Method,
            Some(offer) if offer.services.iter().any(|name| path.split('/').nth(1) == Some(name)) => {
                Offers::Service
            }
            _ => Offers::Neither,
        }
    }

    /// `repeats` is the request of which the call is a further attempt. The call `may_test` a copy that is avoided.
    fn condition(&self, now: Duration, repeats: Option<Uuid>, may_test: bool) -> Condition {
        // A check needs a worker, too. The load of a busy copy says how long it has been silent.
        let is_only_busy = self.is_silent() && self.occupancy.may_delay_checks(now) && !self.is_frozen;
        if self.is_withheld {
            return Condition::Withheld;
        }
        if repeats.is_some_and(|request| self.has_had(request)) {
            return Condition::HasHadRequest;
        }
        if self.unhealthy.is_some() && !is_only_busy || self.doubt.is_some() || self.has_just_failed() {
            return Condition::Unwell;
        }
        let Some(avoidance) = self.avoidance else { return Condition::Well };
        // A call that had to wait for another would say nothing about the copy.
        let is_due = self.last_call.is_none_or(|at| at.elapsed() >= avoidance.pause)
            && self.calls.values().all(|call| call.streams);
        if may_test && is_due { Condition::DueForTest } else { Condition::Avoided }
    }

    fn free_workers(&self, now: Duration) -> usize {
        let is_well = self.condition(now, None, false) == Condition::Well && !self.is_silent();
        if is_well { self.occupancy.free(now) } else { 0 }
    }
}

impl Worker {
    /// Whether it is known to do no work.
    fn is_stopped(&self) -> bool {
        self.group().is_some_and(ProcessStats::is_leader_stopped) || self.state().doubt.is_some()
    }
}

impl Copies {
    /// Whether a hedge finds a free worker at another copy than its request's, and so many `workers` are free in all.
    pub(crate) fn have_room_for_hedge(&self, request: Uuid, workers: usize) -> bool {
        let now = self.now();
        let ready = self.ready.borrow().clone().unwrap_or_default();
        let (own, others): (Vec<_>, Vec<_>) = ready.iter().partition(|it| it.state().works_on(request));
        let free =
            |copies: &[&Arc<Worker>]| copies.iter().map(|it| it.state().free_workers(now)).sum::<usize>();
        if free(&others) > 0 && free(&others) + free(&own) >= workers {
            return true;
        }
        !own.is_empty() && !others.is_empty() && own.iter().all(|worker| worker.is_stopped())
    }

    /// Completes if a signal has stopped this copy, and another one that is not among `tried` is well.
    pub(in crate::serving) async fn until_stopped(&self, worker: &Worker, tried: &[u64]) {
        let can_take_over = |other: &Arc<Worker>| {
            other.number != worker.number
                && !tried.contains(&other.number)
                && other.state().unhealthy.is_none()
        };
        loop {
            worker.stopped.notified().await;
            if self.ready.borrow().iter().flatten().any(can_take_over) {
                return;
            }
        }
    }

    /// Gives a call to the best copy whose number is not among `tried`. It has so much time `left`.
    pub(in crate::serving) fn lease(
        self: &Arc<Self>,
        path: &str,
        tried: &[u64],
        call: CallInProgress,
        left: Option<Duration>,
    ) -> Option<Lease> {
        let ready = self.ready.borrow();
        let ready = ready.as_ref()?;
        let mut turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        // Equally good ones take turns.
        let (last, first) = ready.split_at(turn.checked_rem(ready.len())?);
        let untried = first.iter().chain(last).filter(|worker| !tried.contains(&worker.number));
        let repeats = call.request.filter(|(_, attempt)| *attempt > 1).map(|(request, _)| request);
        // However few calls there are, most go to the others.
        let may_test = repeats.is_none() && turn.is_multiple_of(2 * ready.len() + 1);
        *turn = turn.wrapping_add(1);

        let are_all_busy = ready.iter().all(|worker| worker.state().free_workers(call.sent) == 0);
        let worker = match call.affinity {
            None => untried.min_by_key(|worker| {
                let state = worker.state();
                let load = (state.occupancy.load(call.sent, state.is_silent()) * 100.0) as u64;
                let helps_out = are_all_busy && state.avoidance.is_some_and(|it| it.helps_out);
                let condition = match state.condition(call.sent, repeats, may_test) {
                    Condition::Avoided if helps_out => Condition::Well,
                    condition => condition,
                };
                (state.offers(path), condition, state.occupancy.is_full(), load)
            })?,
            // Rendezvous hashing: if a copy leaves, only its own keys move.
            Some(key) => untried.min_by_key(|worker| {
                let state = worker.state();
                (
                    state.offers(path),
                    state.condition(call.sent, repeats, false),
                    hasher([key, worker.number]).finish(),
                )
            })?,
        };
        let method = (ready.len() > 1).then(|| path.into());
        Some(Lease::new(self.clone(), worker.clone(), call, method, left, are_all_busy))
    }
}
