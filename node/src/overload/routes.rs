//! Finds the routes of a ward that are overloaded. Pure: callers pass the time.
//!
//! Long calls alone are no overload: they may be long polls, or wait for an outside API. A route is overloaded if its calls
//! take longer than they did, pile up, and are lost because callers give up or deadlines pass.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_proto::load::Queueing;

/// Callers choose the names, so all further routes share one record.
const MAX_ROUTES: usize = 256;
/// The moving averages are of about so many calls.
const MEMORY: f64 = 16.0;
/// Some callers always leave. This share takes five losses in a row.
const LOST_SHARE: f64 = 0.25;
/// Calls pile up if there are this many times as many as usual. Callers that poll in a loop never do.
const PILE_UP: f64 = 3.0;

/// The calls of one HTTP route or gRPC method.
#[derive(Debug, Default)]
pub(super) struct Route {
    queueing: Queueing,
    /// Those that wait or are in progress: now, and when a call that took its usual time has arrived.
    pub(super) calls: usize,
    usual_calls: f64,
    lost_share: f64,
    /// How long those callers have waited who gave up without a deadline.
    pub(super) patience: Option<Duration>,
    pub(super) is_overloaded: bool,
}

impl Route {
    /// Counts an answer. The call had found `others` at its arrival. Returns whether it was slow.
    pub(super) fn answered(&mut self, now: Duration, took: Duration, others: usize) -> bool {
        self.queueing.answered(now, took);
        if !self.queueing.is_longer_than_usual(took) && !self.is_overloaded {
            self.usual_calls += (others as f64 - self.usual_calls) / MEMORY;
        }
        self.queueing.is_slow(took)
    }

    /// Counts a call whose caller has gone. Returns whether it would usually have been answered by then.
    pub(super) fn abandoned(&mut self, took: Duration, has_deadline: bool) -> bool {
        self.queueing.failed(took);
        let is_lost = self.queueing.is_longer_than_usual(took);
        if is_lost && !has_deadline {
            self.patience = Some(self.patience.map_or(took, |known| (known * 3 + took) / 4));
        }
        is_lost
    }

    /// Counts the end of a call. Once a ward `is_known` to be overloaded, one loss shows that this route is affected.
    pub(super) fn judge(&mut self, is_lost: bool, is_known: bool) {
        self.lost_share += (f64::from(u8::from(is_lost)) - self.lost_share) / MEMORY;
        let piles_up = self.calls as f64 > (self.usual_calls + 1.0) * PILE_UP;
        let is_proven = is_known || piles_up && self.lost_share > LOST_SHARE;
        self.is_overloaded |= is_lost && is_proven && self.queueing.has_queue();
    }
}

#[derive(Debug, Default)]
pub(super) struct Routes(BTreeMap<u64, Route>);

impl Routes {
    /// The key of the record in which the calls with this hash of a path count.
    pub(super) fn key(&mut self, hash: u64) -> u64 {
        if self.0.len() < MAX_ROUTES || self.0.contains_key(&hash) {
            return hash;
        }
        self.0.retain(|_, route| route.calls > 0);
        if self.0.len() < MAX_ROUTES { hash } else { 0 }
    }

    pub(super) fn get(&mut self, key: u64) -> &mut Route {
        self.0.entry(key).or_default()
    }

    pub(super) fn end_overload(&mut self) {
        for route in self.0.values_mut() {
            route.is_overloaded = false;
            route.patience = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Duration = Duration::from_millis(100);

    /// A route that had `usual_calls` at a time now has 100. They take `slowdown` times as long, and one in `every` is lost.
    fn is_overloaded(usual_calls: usize, slowdown: u32, every: u32, is_known: bool) -> bool {
        let mut route = Route::default();
        for _ in 0..100 {
            route.answered(Duration::ZERO, USUAL, usual_calls);
        }
        route.calls = 100;
        let took = USUAL * slowdown + USUAL / 2;
        for call in 0..100 {
            let is_lost = call % every == 0 && route.abandoned(took, true);
            if !is_lost {
                route.answered(Duration::ZERO, took, route.calls);
            }
            route.judge(is_lost, is_known);
        }
        route.is_overloaded
    }

    #[test]
    fn a_route_is_overloaded_if_its_calls_are_slower_and_pile_up_and_many_are_lost() {
        assert!(is_overloaded(2, 10, 2, false));
        assert!(!is_overloaded(100, 10, 2, false), "long polls in a loop, whose events have become rare");
        assert!(!is_overloaded(2, 10, 20, false), "a burst that a few callers leave");
        assert!(!is_overloaded(2, 1, 2, false), "a burst of impatient callers at a server with room");
    }

    #[test]
    fn once_the_ward_is_overloaded_one_loss_at_a_slower_route_is_enough() {
        assert!(is_overloaded(100, 10, 20, true));
        assert!(!is_overloaded(100, 1, 20, true));
    }
}
