//! What the health checks say about each member and its services, and which services are checked. Pure.
//!
//! As in gRFC A17, a member is ready only once a check has said so. It is checked as a whole, and for each service that it
//! gets calls to.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::Member;

/// Most services that are checked because they are called. Callers choose the names, and each costs a check a second.
const MAX_CALLED: usize = 64;
/// Longer than the names of real services.
const MAX_NAME_BYTES: usize = 256;
/// A service that is not called for this long is no longer checked. Its next call waits for one check.
const FORGET_AFTER: Duration = Duration::from_secs(300);
/// How long the first calls to a service wait for all members once one is ready. Quorums and affinity need them all, but
/// a member that hangs must not hold up the calls.
pub(super) const WAIT_FOR_REST: Duration = Duration::from_millis(200);

/// What the latest check says about a member, or about one of its services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Health {
    /// The first check has not ended.
    #[default]
    Pending,
    Serving,
    /// It has no health service, or does not let us use it.
    NoHealthService,
    /// Its health service does not know the name.
    UnknownName,
    /// It has not answered in time, or has no room for the check.
    Busy,
    NotServing,
    /// It cannot be reached.
    Down,
}

impl Health {
    pub(super) fn takes_calls(self) -> bool {
        !matches!(self, Self::Pending | Self::NotServing | Self::Down)
    }

    pub(super) fn is_trouble(self) -> bool {
        matches!(self, Self::Busy | Self::NotServing | Self::Down)
    }

    /// The health after a check has found this. Silence makes no member ready.
    pub(super) fn after(self, found: Self) -> Self {
        if found == Self::Busy && !self.takes_calls() { Self::NotServing } else { found }
    }
}

/// Which first checks the calls to a service should wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// No member is ready, but one may be in a moment.
    First,
    /// A member is ready, and others may follow.
    Rest,
    Nothing,
}

/// The checks of one member.
#[derive(Default)]
struct Report {
    whole: Health,
    services: BTreeMap<String, Health>,
}

impl Report {
    /// The health for calls to a service, or with an empty name as a whole. `None` if it is not checked for that.
    fn of(&self, service: &str) -> Option<Health> {
        if service.is_empty() {
            return Some(self.whole);
        }
        let health = *self.services.get(service)?;
        Some(if self.whole.takes_calls() { health } else { self.whole })
    }

    /// Follows these services from now on. Their health cannot be asked for in every state of the member.
    fn follow<'a>(&mut self, services: impl Iterator<Item = &'a String>) {
        let before = std::mem::take(&mut self.services);
        for service in services {
            let health = match (self.whole, before.get(service).copied().unwrap_or_default()) {
                (Health::NoHealthService, _) | (Health::Busy, Health::Pending) => Health::NoHealthService,
                (Health::Pending | Health::NotServing | Health::Down, _) => Health::Pending,
                (_, health) => health,
            };
            self.services.insert(service.clone(), health);
        }
    }
}

/// When a service was called.
struct Called {
    first: Instant,
    last: Instant,
}

/// The checks of all members.
#[derive(Default)]
pub(super) struct Checks {
    /// By the name of the member.
    reports: HashMap<String, Report>,
    called: BTreeMap<String, Called>,
    /// Whether a first check has not ended. It saves most calls a look at the reports.
    has_pending: bool,
}

impl Checks {
    /// Notes a call to a service. Returns whether that service is new.
    pub(super) fn call(&mut self, service: &str, now: Instant) -> bool {
        if let Some(called) = self.called.get_mut(service) {
            called.last = now;
            return false;
        }
        let is_of_grpc = service.starts_with("grpc.health.") || service.starts_with("grpc.reflection.");
        if service.is_empty() || service.len() > MAX_NAME_BYTES || is_of_grpc || !self.make_room() {
            return false;
        }
        self.called.insert(service.to_owned(), Called { first: now, last: now });
        true
    }

    /// Returns whether there is room for another name. Names that no member knows cannot keep out those of real services.
    fn make_room(&mut self) -> bool {
        if self.called.len() < MAX_CALLED {
            return true;
        }
        let is_known = |service: &str| {
            let mut all = self.reports.values().filter_map(|report| report.services.get(service));
            all.any(|health| matches!(health, Health::Serving | Health::NotServing))
        };
        let unknown = self.called.iter().filter(|(service, _)| !is_known(service));
        let oldest = unknown.min_by_key(|(_, called)| called.last).map(|(service, _)| service.clone());
        oldest.is_some_and(|service| self.called.remove(&service).is_some())
    }

    /// Forgets the services that are no longer called. Returns whether there were any.
    pub(super) fn forget_idle(&mut self, now: Instant) -> bool {
        let before = self.called.len();
        self.called.retain(|_, called| now.saturating_duration_since(called.last) < FORGET_AFTER);
        self.called.len() < before
    }

    /// Takes the health of a member's service, or with an empty name of the whole member. Returns whether it is new.
    pub(super) fn record(&mut self, member: &str, service: &str, health: Health) -> bool {
        let Some(report) = self.reports.get_mut(member) else { return false };
        let known =
            if service.is_empty() { Some(&mut report.whole) } else { report.services.get_mut(service) };
        known.is_some_and(|known| std::mem::replace(known, health) != health)
    }

    /// The services that a member can be asked about now, and their health so far.
    pub(super) fn services_of(&self, member: &str) -> BTreeMap<String, Health> {
        match self.reports.get(member) {
            Some(Report { whole: Health::Serving | Health::UnknownName, services }) => services.clone(),
            _ => BTreeMap::new(),
        }
    }

    pub(super) fn are_all_well(&self) -> bool {
        !self.reports.values().any(|report| report.whole.is_trouble())
    }

    /// Marks the members that are not ready or suspected. Forgets what it knows about others than these.
    pub(super) fn apply(&mut self, members: &mut [Member], is_checked: impl Fn(&Member) -> bool) {
        let offered: HashSet<String> =
            members.iter().flat_map(|it| &it.offers).map(|it| it.service.clone()).collect();
        let mut before = std::mem::take(&mut self.reports);
        self.has_pending = false;
        for member in members.iter_mut().filter(|member| is_checked(member)) {
            let mut report = before.remove(&member.name).unwrap_or_default();
            if member.takes_any_service() {
                report.follow(self.called.keys().filter(|service| !offered.contains(*service)));
            } else {
                report.follow(member.offers.iter().map(|offer| &offer.service));
            }
            let has = |health| report.whole == health || report.services.values().any(|it| *it == health);
            member.ready &= report.whole.takes_calls();
            member.offers.iter_mut().for_each(|offer| offer.running = report.whole == Health::NotServing);
            member.is_silent = !member.suspected && has(Health::Busy);
            member.suspected |= member.is_silent;
            let unready = report.services.iter().filter(|(_, health)| !health.takes_calls());
            member.unready_for = unready.map(|(service, _)| service.clone()).collect();
            self.has_pending |=
                has(Health::Pending) && !matches!(report.whole, Health::NotServing | Health::Down);
            self.reports.insert(member.name.clone(), report);
        }
    }

    /// What calls to a service should wait for. An empty name stands for any service.
    pub(super) fn awaited(&self, service: &str) -> Awaited {
        let all = || self.reports.values().filter_map(|report| report.of(service));
        if !self.has_pending || !all().any(|health| health == Health::Pending) {
            return Awaited::Nothing;
        }
        if all().any(Health::takes_calls) { Awaited::Rest } else { Awaited::First }
    }

    /// Whether a service got its first call a moment ago. Later calls do not wait for a member that joins.
    pub(super) fn is_new(&self, service: &str, now: Instant) -> bool {
        self.called.get(service).is_some_and(|called| now < called.first + WAIT_FOR_REST)
    }

    /// See [`Replicated::health_of`](crate::Replicated::health_of).
    pub(super) fn health_of(&self, service: &str, members: &[Member]) -> Option<bool> {
        let is_offered = members.iter().any(|member| member.answers(service).is_some());
        let gets_calls = |member: &&Member| {
            if is_offered { member.answers(service).is_some() } else { member.takes_any_service() }
        };
        let members = Vec::from_iter(members.iter().filter(gets_calls));
        if members.is_empty() || members.iter().any(|member| member.is_listed) {
            return None;
        }
        let ready = Vec::from_iter(members.into_iter().filter(|member| member.ready));
        let does_not_know = |member: &&Member| {
            self.reports.get(&member.name).and_then(|report| report.of(service)) == Some(Health::UnknownName)
        };
        if !is_offered && !ready.is_empty() && ready.iter().all(does_not_know) {
            return None;
        }
        Some(ready.iter().any(|member| member.is_ready_for(service)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Health::*, *};

    /// Two members for any service, and one for the service `Named`.
    fn members(checks: &mut Checks) -> Vec<Member> {
        let mut members =
            vec![Member::new("a", "u"), Member::new("b", "u"), Member::new("c", "u").offering("Named")];
        checks.apply(&mut members, |_| true);
        members
    }

    /// Records a check, and returns whether `a` and `b` are ready for the service `S`.
    fn found(checks: &mut Checks, member: &str, service: &str, health: Health) -> [bool; 2] {
        checks.record(member, service, health);
        let members = members(checks);
        [0, 1].map(|n| members[n].is_ready_for("S"))
    }

    #[test]
    fn calls_wait_for_the_first_checks_of_their_service_and_again_after_an_outage() {
        let checks = &mut Checks::default();
        assert!(checks.call("S", Instant::now()));
        assert!(members(checks).iter().all(|member| !member.ready));
        assert_eq!(found(checks, "a", "", Serving), [false, false]);
        assert_eq!([checks.awaited("S"), checks.awaited("")], [Awaited::First, Awaited::Rest]);
        assert_eq!(found(checks, "a", "S", UnknownName), [true, false]);
        assert_eq!(checks.awaited("S"), Awaited::Rest);
        assert_eq!(found(checks, "b", "", NoHealthService), [true, true]);
        assert_eq!([checks.awaited("S"), checks.awaited("Named")], [Awaited::Nothing, Awaited::First]);
        assert_eq!(found(checks, "a", "", Down), [false, true]);
        assert_eq!(found(checks, "a", "", Serving), [false, true]);
        assert_eq!(found(checks, "a", "S", Serving), [true, true]);
    }

    #[test]
    fn silence_makes_no_member_ready_and_takes_none_away() {
        assert_eq!([Pending, Down, NotServing].map(|before| before.after(Busy).takes_calls()), [false; 3]);
        assert_eq!(
            [Serving, NoHealthService, Busy].map(|before| before.after(Busy).takes_calls()),
            [true; 3]
        );
    }

    #[test]
    fn a_name_is_unknown_only_if_all_ready_members_say_so() {
        let checks = &mut Checks::default();
        checks.call("S", Instant::now());
        members(checks);
        let mut health = |member, service, health| {
            checks.record(member, service, health);
            let members = members(checks);
            checks.health_of("S", &members)
        };
        assert_eq!(health("a", "", Serving), Some(false));
        assert_eq!(health("a", "S", UnknownName), None);
        assert_eq!(health("b", "", NoHealthService), Some(true));
        assert_eq!(health("a", "S", NotServing), Some(true));
        assert_eq!(health("b", "", Down), Some(false));
    }

    #[test]
    fn made_up_names_keep_no_service_from_being_checked_and_idle_ones_are_forgotten() {
        let (checks, start) = (&mut Checks::default(), Instant::now());
        checks.call("S", start);
        members(checks);
        found(checks, "a", "", Serving);
        found(checks, "a", "S", NotServing);
        for n in 0..1_000 {
            assert!(checks.call(&format!("made.Up{n}"), start + Duration::from_millis(n + 1)));
        }
        members(checks);
        let services = checks.services_of("a");
        assert_eq!((services.len(), services["S"]), (MAX_CALLED, NotServing));
        checks.call("S", start + FORGET_AFTER);
        assert!(checks.forget_idle(start + FORGET_AFTER + Duration::from_secs(2)));
        assert_eq!(Vec::from_iter(checks.called.keys()), ["S"]);
    }
}
