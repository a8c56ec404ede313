//! Which HTTP service gets a request, and under which name.

use std::{
    collections::BTreeMap,
    mem::DropGuard,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use http::{Method, StatusCode, Uri};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use wardkeep_client::{Member, Offer};
use wardkeep_proto::{
    Error,
    protocol::{
        http::{
            hosts, is_declared_safe, is_excepted,
            routes::{self, Routes},
            service, ward_of,
        },
        service_of,
    },
    sync::Mutex,
};

use super::{problem::Refusal, slugs::Slugs};
use crate::{requests::Recording, route};

/// For so long after a service has lost its last ready member, requests wait for the next one. That covers a start and a restart.
/// In a longer outage they fail at once.
const WAIT_FOR_READY: Duration = Duration::from_secs(5);

/// A path that does not exist is refused sooner.
const LONG_WAIT: Duration = Duration::from_millis(900);
/// Most services that are remembered after they have gone.
const MAX_TARGETS: usize = 4_096;

/// The wards that a port serves, beside the members that the user has named.
#[derive(Clone)]
pub(crate) enum Assignment {
    /// If there are several, `Host` chooses by their `hosts`.
    Entrance {
        wards: Vec<String>,
        /// Also the wards of this node that have `hosts`.
        node: Option<String>,
    },
    /// All, each under its own name.
    WayOut,
}

impl Assignment {
    fn has(&self, member: &Member, offer: &Offer) -> bool {
        let Some(ward) = ward_of(&offer.service) else { return false };
        let Self::Entrance { wards, node } = self else { return true };
        let is_plain_server = offer.ward.is_empty();
        is_plain_server
            || wards.iter().any(|name| name == ward)
            || node.as_ref() == Some(&member.name) && !offer.hosts.is_empty()
    }
}

#[derive(Default)]
struct Target {
    hosts: Vec<String>,
    once: Vec<String>,
    /// What each of its wards declares.
    safe: Vec<String>,
    routes: Routes,
    slugs: Slugs,
    is_sticky: bool,
    is_offered: bool,
    /// A member can answer, though it may fail its checks. Its maintenance page is better than a wait.
    is_running: bool,
    /// `None` while a member is ready for it.
    unready_since: Option<Instant>,
}

/// Where a request goes.
#[derive(Default)]
pub(super) struct Found {
    /// That of its call.
    pub(super) path: Uri,
    /// A pattern of the ward says that it is sent only once.
    pub(super) is_excepted: bool,
    /// A pattern of the ward says that a token in its address does no harm.
    pub(super) is_declared_safe: bool,
    /// The ward wants sticky sessions.
    pub(super) is_sticky: bool,
    /// Its service and its route, if that has no name yet.
    unnamed: Option<(String, String)>,
}

impl Found {
    pub(super) fn ward(&self) -> &str {
        ward_of(service_of(self.path.path())).unwrap_or_default()
    }
}

/// What a request can do now.
enum Step {
    Done(Result<Found, Refusal>),
    WaitUntil(Instant),
}

struct Table {
    members: watch::Receiver<Arc<[Member]>>,
    /// By service. One that has gone stays, so that its hosts do not lead to another.
    targets: BTreeMap<String, Target>,
    /// There is no directory, and the node itself knows its wards.
    has_own_node: bool,
}

pub(super) struct Targets {
    assignment: Assignment,
    table: Mutex<Table>,
    created: Instant,
}

impl Targets {
    pub(super) fn new(mut members: watch::Receiver<Arc<[Member]>>, assignment: Assignment) -> Self {
        members.mark_changed();
        let table = Mutex::new(Table { members, targets: BTreeMap::new(), has_own_node: false });
        Self { assignment, table, created: Instant::now() }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        let mut table = self.table.lock();
        if table.members.has_changed().unwrap_or(false) {
            table.follow(&self.assignment);
        }
        table
    }

    /// Finds the service for a host, and waits a moment if that is not ready.
    pub(super) async fn find(
        &self,
        host: &str,
        method: &Method,
        path: &str,
        recording: &Recording,
    ) -> Result<Found, Refusal> {
        let route = routes::fold(method, path);
        loop {
            let (until, mut members) = {
                let mut table = self.table();
                match self.step(&mut table, host, &route, path, recording) {
                    Step::Done(found) => return found,
                    Step::WaitUntil(until) => (until, table.members.clone()),
                }
            };
            if let Ok(Err(_)) = Box::pin(timeout_at(until, members.changed())).await {
                return Err(gone(host));
            }
        }
    }

    fn step(&self, table: &mut Table, host: &str, route: &str, path: &str, recording: &Recording) -> Step {
        let waits = |since: Instant| Some(since + WAIT_FOR_READY).filter(|until| Instant::now() < *until);
        let (is_complete, has_own_node) = (table.is_complete(&self.assignment), table.has_own_node);
        let Some((service, target)) = table.choose(&self.assignment, host, is_complete) else {
            return match (&self.assignment, is_complete) {
                (Assignment::WayOut, _) if has_own_node && hosts::is_name(host) => {
                    Step::Done(of_own_node(host))
                }
                (_, true) => Step::Done(Err(misdirected(&self.assignment))),
                (_, false) => {
                    waits(self.created).map_or_else(|| Step::Done(Err(gone(host))), Step::WaitUntil)
                }
            };
        };
        let (call_path, is_named) = target.routes.path(&target.slugs.fold(route));
        recording.routed(&call_path);
        if !target.is_running
            && let Some(until) = target.unready_since.and_then(waits)
        {
            return Step::WaitUntil(until);
        }
        if !target.is_offered {
            return Step::Done(Err(gone(service)));
        }
        Step::Done(Ok(Found {
            path: call_path,
            is_excepted: is_excepted(&target.once, path),
            is_declared_safe: is_declared_safe(&target.safe, path),
            is_sticky: target.is_sticky,
            unnamed: (!is_named).then(|| (service.clone(), route.to_owned())),
        }))
    }

    /// The program has answered a request. Unless that was with 4xx, its route exists. If that had no name, returns the
    /// path that it has now.
    pub(super) fn answered(&self, found: Found, status: StatusCode) -> Option<Uri> {
        self.name(found.unnamed?, status)
    }

    /// Gives a route its name if its caller leaves after a long wait. Otherwise long polls that are never answered would be compared
    /// with the quick requests of other routes that have no name, and count as an overload.
    ///
    /// Keep the result while a request waits for its reply, and dismiss it then.
    pub(super) fn waiting<'a>(&'a self, found: &'a Found) -> DropGuard<(), impl FnOnce(())> {
        let unnamed = found.unnamed.as_ref().map(|route| (route, Instant::now()));
        DropGuard::new((), move |()| {
            if let Some((route, since)) = unnamed
                && since.elapsed() >= LONG_WAIT
            {
                self.name(route.clone(), StatusCode::OK);
            }
        })
    }

    fn name(&self, (service, route): (String, String), status: StatusCode) -> Option<Uri> {
        if status.is_client_error() {
            return None;
        }
        let mut table = self.table();
        let Target { routes, slugs, .. } = table.targets.get_mut(&service)?;

        // Many sites redirect any path to their login.
        if !status.is_redirection() && slugs.learn(&slugs.fold(&route)) {
            routes.retain(|named| slugs.fold(named) == named);
        }
        let route = slugs.fold(&route);
        routes.answered(route.to_string(), self.created.elapsed());
        Some(routes.path(&route).0)
    }
}

fn gone(name: &str) -> Refusal {
    Error::from(route::Refusal::Gone(ward_of(name).unwrap_or("its ward").to_owned())).into()
}

fn misdirected(assignment: &Assignment) -> Refusal {
    let line = match assignment {
        Assignment::Entrance { .. } => "This server has no site with that name.",
        Assignment::WayOut => "WARDKEEP_PROXY leads only to HTTP wards. Put the name of one into Host.",
    };
    Refusal::Request(StatusCode::MISDIRECTED_REQUEST, line)
}

fn of_own_node(ward: &str) -> Result<Found, Refusal> {
    let mut routes = Routes::new(&service(ward)).ok_or_else(|| misdirected(&Assignment::WayOut))?;
    Ok(Found { path: routes.path("").0, ..Found::default() })
}

impl Table {
    fn follow(&mut self, assignment: &Assignment) {
        let members = self.members.borrow_and_update().clone();
        self.has_own_node = members.iter().any(Member::takes_any_service);
        let mut offered = BTreeMap::<&str, Vec<(&Offer, bool)>>::new();
        for member in members.iter() {
            for offer in member.offers.iter().filter(|offer| assignment.has(member, offer)) {
                offered.entry(&offer.service).or_default().push((offer, member.ready && offer.ready));
            }
        }
        if self.targets.len() > MAX_TARGETS {
            self.targets.retain(|_, target| target.is_offered);
        }
        for service in offered.keys() {
            if !self.targets.contains_key(*service)
                && let Some(routes) = Routes::new(service)
            {
                self.targets.insert((*service).to_owned(), Target { routes, ..Target::default() });
            }
        }
        for (service, target) in &mut self.targets {
            let offers = offered.get(service.as_str()).map_or(&[][..], Vec::as_slice);
            let is_ready = offers.iter().any(|(_, is_ready)| *is_ready);
            target.unready_since =
                if is_ready { None } else { target.unready_since.or(Some(Instant::now())) };
            target.is_offered = !offers.is_empty();
            target.is_running = offers.iter().any(|(offer, _)| offer.running);
            if target.is_offered {
                target.is_sticky = offers.iter().any(|(offer, _)| offer.sticky);
                target.hosts = union(offers.iter().map(|(offer, _)| &offer.hosts));
                target.once = union(offers.iter().map(|(offer, _)| &offer.once));
                target.safe = union(offers.iter().map(|(offer, _)| &offer.safe));
                target.safe.retain(|pattern| offers.iter().all(|(offer, _)| offer.safe.contains(pattern)));
            }
        }
    }

    /// Whether all services that could be meant have been seen.
    fn is_complete(&self, assignment: &Assignment) -> bool {
        match assignment {
            Assignment::Entrance { wards, .. } => {
                let is_seen = |ward: &String| self.targets.keys().any(|it| ward_of(it) == Some(ward));
                !self.targets.is_empty() && wards.iter().all(is_seen)
            }
            Assignment::WayOut => !self.members.borrow().is_empty(),
        }
    }

    fn choose(
        &mut self,
        assignment: &Assignment,
        host: &str,
        is_complete: bool,
    ) -> Option<(&String, &mut Target)> {
        let targets = &mut self.targets;
        if matches!(assignment, Assignment::WayOut) {
            let is_named =
                |service: &str| ward_of(service).is_some_and(|ward| ward.eq_ignore_ascii_case(host));
            return targets.iter_mut().find(|(service, _)| is_named(service));
        }
        if targets.len() == 1 && is_complete {
            return targets.iter_mut().next();
        }
        // The only one without `hosts` gets the rest.
        let has_default =
            is_complete && targets.values().filter(|target| target.hosts.is_empty()).count() == 1;
        let fit = |target: &Target| {
            let fit =
                hosts::fit(&target.hosts, host).or((has_default && target.hosts.is_empty()).then_some(0))?;
            Some((fit, target.is_offered))
        };
        let fitting =
            targets.iter_mut().filter_map(|(service, target)| Some((fit(target)?, (service, target))));
        fitting.max_by_key(|(fit, _)| *fit).map(|(_, chosen)| chosen)
    }
}

fn union<'a>(lists: impl Iterator<Item = &'a Vec<String>>) -> Vec<String> {
    let mut all = Vec::from_iter(lists.flatten().cloned());
    all.sort();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, wards: &[(&str, &[&str])]) -> Member {
        let mut member = Member::new(name, "http://unused");
        for (ward, hosts) in wards {
            member = member.offering(service(ward));
            let offer = member.offers.last_mut().unwrap();
            offer.ward = ward.to_string();
            offer.hosts = hosts.iter().map(ToString::to_string).collect();
        }
        member
    }

    /// The path of the call, or the status of the refusal.
    async fn found(targets: &Targets, host: &str) -> String {
        match targets.find(host, &Method::GET, "/", &Recording::default()).await {
            Ok(found) => found.path.to_string(),
            Err(Refusal::Request(status, _)) => status.as_str().to_owned(),
            Err(_) => "503".to_owned(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_entrance_serves_only_its_wards_and_the_way_out_serves_all_by_name() {
        let main = node("main", &[("shop", &["shop.test"]), ("docs", &["*.docs.test"]), ("admin", &[])]);
        let other = node("other", &[("secret", &["secret.test"])]);
        let members = watch::Sender::new(Arc::from([main, other.clone()]));
        let entrance = |wards: &[&str], node: Option<&str>| {
            let (wards, node) = (wards.iter().map(ToString::to_string).collect(), node.map(str::to_owned));
            Targets::new(members.subscribe(), Assignment::Entrance { wards, node })
        };
        let by_hosts = entrance(&[], Some("main"));
        for (host, expected) in [
            ("Shop.test", "/http+shop/"),
            ("a.docs.test", "/http+docs/"),
            ("admin", "421"),
            ("secret.test", "421"),
        ] {
            assert_eq!(found(&by_hosts, host).await, expected, "{host}");
        }
        assert_eq!(found(&entrance(&["shop"], None), "admin").await, "/http+shop/");
        let with_default = entrance(&["shop", "admin"], None);
        assert_eq!(found(&with_default, "secret").await, "/http+admin/");
        assert_eq!(found(&entrance(&["admin", "not-started"], None), "anything").await, "503");

        let way_out = Targets::new(members.subscribe(), Assignment::WayOut);
        for (host, expected) in [("secret", "/http+secret/"), ("shop.test", "421"), ("example.com", "421")] {
            assert_eq!(found(&way_out, host).await, expected, "{host}");
        }
        // The requests for a ward that has gone do not go to another.
        members.send_replace(Arc::from([node("main", &[("admin", &[])]), other]));
        assert_eq!(found(&with_default, "shop.test").await, "503");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_a_service_that_starts_but_not_through_an_outage() {
        let ready = node("main", &[("shop", &[])]);
        let members = watch::Sender::new(Arc::from([ready.clone().with_ready(false)]));
        let targets = Targets::new(members.subscribe(), Assignment::WayOut);
        let (begun, second) = (Instant::now(), Duration::from_secs(1));
        let start = async {
            tokio::time::sleep(second).await;
            members.send_replace(Arc::from([ready.clone()]));
        };
        tokio::join!(found(&targets, "shop"), start);
        assert_eq!(begun.elapsed(), second);
        members.send_replace(Arc::from([ready.clone().with_ready(false)]));
        found(&targets, "shop").await;
        found(&targets, "shop").await;
        assert_eq!(begun.elapsed(), second + WAIT_FOR_READY);
    }
}
