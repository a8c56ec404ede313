//! The calls that wait for admission, in the order in which they are admitted.
//!
//! Important calls come first. Among calls of the same importance, tenants take turns: the turn of each call comes
//! one step after that of the tenant's call before it, and the earliest turn is next (start-time fair queueing,
//! Goyal et al., SIGCOMM 1996). A tenant that sends many calls soon has late turns. So its calls wait, and they are
//! the first to be refused. Others notice nothing of it.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use http::HeaderMap;
use wardkeep_proto::headers::{PRIORITY, find_header};

/// Who is calling.
#[derive(Clone, Debug)]
pub struct Tenant {
    name: Arc<str>,
    /// How much of a busy ward it gets, in comparison with others.
    share: f64,
}

impl Tenant {
    pub fn new(name: &str, share: f64) -> Self {
        Self { name: name.into(), share }
    }
}

/// How important a call is. A ward that is overloaded refuses the least important calls first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// Refused last.
    Critical,
    /// The default.
    #[default]
    Normal,
    /// Work that can wait, such as reports and imports.
    Batch,
    /// A further copy of a call that another node has got as well. Refused first.
    Copy,
}

impl Priority {
    /// The priority that a request asks for, if any. `attempt` is its number among those of the same call.
    #[doc(hidden)]
    pub fn of(headers: &HeaderMap, attempt: u32, is_retry: bool) -> Option<Self> {
        if attempt > 1 && !is_retry {
            return Some(Self::Copy);
        }
        Self::named(find_header(headers, &PRIORITY)?.to_str().ok()?)
    }

    /// Reads `critical`, `normal` or `batch`.
    pub fn named(word: &str) -> Option<Self> {
        match word {
            "critical" => Some(Self::Critical),
            "normal" => Some(Self::Normal),
            "batch" => Some(Self::Batch),
            _ => None,
        }
    }
}

/// The step between two turns of a tenant with a share of 1.
const STEP: f64 = 1e6;

/// Where a call stands in the queue. The smallest one is next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    priority: Priority,
    turn: u64,
    request: u64,
    arrival: u64,
}

impl Position {
    /// Among equal calls, those of the request with the lowest number come first.
    pub(crate) fn with(self, request: u64) -> Self {
        Self { request, ..self }
    }
}

#[derive(Debug)]
struct Waiting<T> {
    call: T,
    tenant: Option<Tenant>,
    /// When it arrived, in seconds.
    since: f64,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct WaitingCalls<T> {
    calls: BTreeMap<Position, Waiting<T>>,
    /// Calls that let all others pass, each until this time.
    aside: BTreeMap<Position, (Duration, Waiting<T>)>,
    arrivals: u64,
    /// The turn of the call that was admitted last.
    turn: u64,
    /// The latest turn of each tenant that had to wait since the queue was empty.
    latest: HashMap<Arc<str>, u64>,
}

fn step(tenant: &Tenant) -> u64 {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let step = (STEP / tenant.share) as u64;
    step.max(1)
}

impl<T> WaitingCalls<T> {
    pub(crate) fn new() -> Self {
        Self { calls: BTreeMap::new(), aside: BTreeMap::new(), arrivals: 0, turn: 0, latest: HashMap::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.calls.len() + self.aside.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Where a call would stand that arrives now.
    pub(crate) fn position(&mut self, priority: Priority, tenant: Option<&Tenant>) -> Position {
        self.arrivals += 1;
        let turn = tenant.map_or(self.turn, |tenant| {
            let latest = self.latest.get(&tenant.name).copied().unwrap_or_default();
            latest.max(self.turn) + step(tenant)
        });
        Position { priority, turn, request: 0, arrival: self.arrivals }
    }

    /// Whether this position is behind all calls that wait.
    pub(crate) fn is_last(&self, position: Position) -> bool {
        self.calls.last_key_value().is_none_or(|(last, _)| position > *last)
    }

    /// The call that is next, unless all have been set aside.
    pub(crate) fn first(&self) -> Option<&T> {
        self.calls.first_key_value().map(|(_, waiting)| &waiting.call)
    }

    /// Lets all other calls pass the [first](Self::first), until this time.
    pub(crate) fn set_first_aside(&mut self, until: Duration) {
        self.aside.extend(self.calls.pop_first().map(|(position, waiting)| (position, (until, waiting))));
    }

    /// Gives the calls whose time aside is over their positions back.
    pub(crate) fn bring_back(&mut self, now: Duration) {
        while let Some(first) = self.aside.first_entry().filter(|first| first.get().0 <= now) {
            let (position, (_, waiting)) = first.remove_entry();
            self.calls.insert(position, waiting);
        }
    }

    /// Of the calls that were set aside, the newest is most likely to have a caller at its end.
    fn take_newest_aside(&mut self) -> Option<(Position, Waiting<T>)> {
        self.aside.pop_last().map(|(position, (_, waiting))| (position, waiting))
    }

    /// Adds a call that has arrived at this time, in seconds.
    pub(crate) fn push(&mut self, position: Position, since: f64, tenant: Option<Tenant>, call: T) {
        if let Some(tenant) = &tenant {
            self.latest.insert(tenant.name.clone(), position.turn);
        }
        self.calls.insert(position, Waiting { call, tenant, since });
    }

    /// Takes the call that is next, and the time at which it arrived.
    pub(crate) fn next(&mut self) -> Option<(f64, T)> {
        let (position, waiting) = self.calls.pop_first().or_else(|| self.take_newest_aside())?;
        self.turn = self.turn.max(position.turn);
        if self.is_empty() {
            self.latest.clear();
        }
        Some((waiting.since, waiting.call))
    }

    /// Takes the call that is refused if there is no room for all.
    pub(crate) fn last(&mut self) -> Option<T> {
        let (_, waiting) = self.take_newest_aside().or_else(|| self.calls.pop_last())?;
        self.give_back_turn(&waiting);
        Some(waiting.call)
    }

    /// The call has had no turn, so the next one of its tenant gets it.
    fn give_back_turn(&mut self, waiting: &Waiting<T>) {
        if self.is_empty() {
            self.latest.clear();
        } else if let Some(tenant) = &waiting.tenant
            && let Some(latest) = self.latest.get_mut(&tenant.name)
        {
            *latest = latest.saturating_sub(step(tenant));
        }
    }

    /// For each tenant whose calls wait, how many do, and when the first of them arrived, in seconds. The first of
    /// all comes first.
    pub(crate) fn by_tenant(&self) -> Vec<(Arc<str>, u32, f64)> {
        let mut tenants: HashMap<&Arc<str>, (u32, f64)> = HashMap::new();
        for waiting in self.calls.values().chain(self.aside.values().map(|(_, waiting)| waiting)) {
            if let Some(tenant) = &waiting.tenant {
                let (calls, first) = tenants.entry(&tenant.name).or_insert((0, waiting.since));
                *calls += 1;
                *first = first.min(waiting.since);
            }
        }
        let listed = tenants.into_iter().map(|(tenant, (calls, first))| (tenant.clone(), calls, first));
        let mut listed: Vec<_> = listed.collect();
        listed.sort_by(|(name, _, first), (other, _, later)| first.total_cmp(later).then(name.cmp(other)));
        listed
    }

    /// Removes a call that no longer waits.
    pub(crate) fn remove(&mut self, position: Position) -> Option<T> {
        let waiting = self.calls.remove(&position).or_else(|| Some(self.aside.remove(&position)?.1))?;
        self.give_back_turn(&waiting);
        Some(waiting.call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(calls: &[(Priority, Option<&Tenant>, &'static str)]) -> WaitingCalls<&'static str> {
        let mut queue = WaitingCalls::new();
        for (priority, tenant, call) in calls {
            let position = queue.position(*priority, *tenant);
            queue.push(position, 0.0, tenant.cloned(), *call);
        }
        queue
    }

    fn order(mut queue: WaitingCalls<&'static str>) -> Vec<&'static str> {
        std::iter::from_fn(|| queue.next().map(|(_, call)| call)).collect()
    }

    #[test]
    fn important_calls_come_first_and_all_others_in_order_of_arrival() {
        use Priority::{Batch, Copy, Critical, Normal};
        let calls = [(Copy, "c"), (Batch, "b"), (Normal, "n1"), (Critical, "!"), (Normal, "n2")];
        let queue = queue(&calls.map(|(priority, call)| (priority, None, call)));
        assert_eq!(order(queue), ["!", "n1", "n2", "b", "c"]);
    }

    #[test]
    fn tenants_take_turns_by_their_shares_and_the_greediest_is_refused_first() {
        let [greedy, modest, big] =
            [("greedy", 1.0), ("modest", 1.0), ("big", 2.0)].map(|(name, share)| Tenant::new(name, share));
        let (g, m, b) = (Some(&greedy), Some(&modest), Some(&big));
        let normal = Priority::Normal;
        let calls = [(g, "g1"), (g, "g2"), (g, "g3"), (m, "m1"), (b, "b1"), (b, "b2"), (b, "b3")];
        let mut queue = queue(&calls.map(|(tenant, call)| (normal, tenant, call)));
        assert_eq!(queue.last(), Some("g3"));
        let waiting = queue.by_tenant();
        assert_eq!(waiting, [("big".into(), 3, 0.0), ("greedy".into(), 2, 0.0), ("modest".into(), 1, 0.0)]);
        let again = queue.position(normal, g);
        assert!(queue.is_last(again));
        assert_eq!(order(queue), ["b1", "g1", "m1", "b2", "b3", "g2"]);
    }

    #[test]
    fn a_tenant_whose_callers_give_up_does_not_lose_its_turns() {
        let [hasty, patient] = ["hasty", "patient"].map(|name| Tenant::new(name, 1.0));
        let mut queue =
            queue(&[(Priority::Normal, Some(&patient), "p1"), (Priority::Normal, Some(&patient), "p2")]);
        for _ in 0..10 {
            let position = queue.position(Priority::Normal, Some(&hasty));
            queue.push(position, 0.0, Some(hasty.clone()), "gone");
            queue.remove(position);
        }
        let position = queue.position(Priority::Normal, Some(&hasty));
        queue.push(position, 0.0, Some(hasty), "h");
        assert_eq!(order(queue), ["p1", "h", "p2"]);
    }

    #[test]
    fn a_retry_keeps_its_priority_and_a_further_copy_does_not() {
        let headers = HeaderMap::from_iter([(PRIORITY, "critical".parse().unwrap())]);
        assert_eq!(Priority::of(&headers, 1, false), Some(Priority::Critical));
        assert_eq!(Priority::of(&headers, 2, false), Some(Priority::Copy));
        assert_eq!(Priority::of(&headers, 2, true), Some(Priority::Critical));
    }
}
