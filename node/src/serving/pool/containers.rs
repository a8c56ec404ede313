//! The pool's part for copies that are containers: it follows what compose does, and carries out the [plan](container_plan).

mod changes;
mod diagnosis;
mod migration;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use chrono::{DateTime, Utc};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep},
};
use wardkeep_process::{
    Protocol,
    containers::{Change, Container, Engine, Health, Role, Service, State, same_run},
};
use wardkeep_proto::v1;

use self::diagnosis::{Diagnosis, MAX_STARTS, TIME_TO_RECOVER, diagnose};
use super::{
    LAST_CALLS, LOOK_INTERVAL, Member, Pool, Progress, SLOW_START,
    backoff::Backoff,
    kind::{Kind, Outlook},
    problems::SHOWN_FOR,
};
use crate::{
    serving::{
        container::gate,
        container_plan::{self, Seen},
        health::{self, Event},
        offer::Offer,
        plan::Stage,
        run::Launch,
    },
    ward::WardEvent,
};

/// Time between two looks while all is well. The engine's news wake the pool at once.
const CALM_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// How long calls wait for a container that is on its way, and how long if none is.
const HOLD_IF_EXPECTED: Duration = Duration::from_secs(30);
const HOLD: Duration = Duration::from_secs(3);

/// A container that ignores its stop signal gets no calls for so long before it is killed.
const LAST_MOMENTS: Duration = Duration::from_secs(2);

/// The restarts of a container are forgotten when it has been well for so long.
const WELL_FOR: Duration = Duration::from_mins(1);

/// How a change of the container with this ID has ended.
type Outcome = (String, Result<(), String>);

/// What the pool remembers of a container.
#[derive(Default)]
struct Record {
    /// The run for which a copy has been made: its start and its address.
    adopted: Option<(DateTime<Utc>, Option<SocketAddr>)>,
    /// It is carried out when the container has no copy any more.
    change: Option<Change>,
    is_being_changed: bool,
    /// A restart of the ward includes it.
    is_asked: bool,
    /// When it was restarted, until it is well.
    restarted_at: Option<Instant>,
    /// Counts its restarts.
    backoff: Backoff,
    /// A time in the latest run in which it has been well.
    well_at: Option<DateTime<Utc>>,
    /// Counted in steps, because the node may be paused with it.
    paused_for: Duration,
    /// Since when it needs a restart because of a neighbour's.
    left_behind_at: Option<Instant>,
    /// When it last had a dependency that was unwell.
    excused_at: Option<Instant>,
    /// What is wrong with it. The text follows its name.
    trouble: Option<String>,
}

pub(super) struct Containers {
    engine: Arc<dyn Engine>,
    service: Arc<Service>,
    records: BTreeMap<String, Record>,
    updates: watch::Receiver<Arc<Service>>,
    /// What the engine has been asked to do, and what it has just done.
    errands: FuturesUnordered<BoxFuture<'static, Outcome>>,
    outcome: Option<Outcome>,
    /// The node knows the service of this incarnation.
    is_announced: bool,
    /// Since when no copy takes calls.
    unready_since: Option<Instant>,
    /// The last change that the engine has refused.
    refusal: Option<(String, Instant)>,
    /// The container that is stopped for a migration gets the successor with this image if that is sent. If it is dropped, it runs again.
    go_on: Option<(String, oneshot::Sender<()>)>,
    looked_at: Instant,
    is_calm: bool,
}

impl Containers {
    pub(super) fn new(engine: &Arc<dyn Engine>) -> Self {
        Self {
            engine: engine.clone(),
            service: engine.service().borrow().clone(),
            records: BTreeMap::new(),
            updates: engine.service(),
            errands: FuturesUnordered::new(),
            outcome: None,
            is_announced: false,
            unready_since: None,
            refusal: None,
            go_on: None,
            looked_at: Instant::now(),
            is_calm: false,
        }
    }

    /// Those of the service itself.
    fn own(&self) -> impl Iterator<Item = &Container> {
        self.service.containers.iter().filter(|it| it.role != Role::Candidate)
    }

    fn wanted(&self) -> usize {
        let is_changing = |it: &Container| self.records.get(&it.id).is_some_and(|it| it.change.is_some());
        self.own().filter(|it| it.role == Role::Member && (it.state.is_wanted() || is_changing(it))).count()
    }

    /// How many of the service's own have processes.
    fn alive(&self) -> usize {
        self.own().filter(|it| matches!(it.state, State::Running | State::Paused)).count()
    }

    /// Whether a roll to this image is complete.
    fn all_have(&self, image: &str) -> bool {
        self.records.values().all(|it| it.change.is_none())
            && self.own().all(|it| it.role == Role::Member && (it.image == image || !it.state.is_wanted()))
    }

    /// Whether a restart of the ward goes on.
    fn is_restarting(&self) -> bool {
        self.records
            .values()
            .any(|it| it.is_asked || it.change == Some(Change::Restart) || it.restarted_at.is_some())
    }

    fn holds_calls(&self) -> bool {
        let is_expected = self.wanted() > 0 || self.own().any(|it| it.state == State::Created);
        self.unready_since
            .is_none_or(|since| since.elapsed() < if is_expected { HOLD_IF_EXPECTED } else { HOLD })
    }

    fn problem(&self) -> Option<String> {
        let refusal = self.refusal.clone().filter(|(_, at)| at.elapsed() < SHOWN_FOR).map(|(why, _)| why);
        let trouble = |it: &Container| {
            Some(format!("container {} {}", it.name, self.records.get(&it.id)?.trouble.as_ref()?))
        };
        self.service.problem.clone().or(refusal).or_else(|| self.own().find_map(trouble))
    }

    fn message(&self) -> v1::Containers {
        v1::Containers {
            tag: self.service.tag.clone(),
            stopped: self.own().filter(|it| it.role == Role::Member).count().saturating_sub(self.wanted())
                as u32,
            hold_calls: self.holds_calls(),
            of_compose_v1: self.service.is_of_compose_v1,
        }
    }

    /// Takes in what the engine says, and decides the next change.
    fn look(&mut self, pool: &mut Pool) {
        let was_off = self.wanted() == 0;
        let copies_before = pool.members.len();
        let service = self.updates.borrow().clone();
        self.service = service.clone();
        self.records
            .retain(|id, record| record.is_being_changed || service.containers.iter().any(|it| it.id == *id));

        let step = std::mem::replace(&mut self.looked_at, Instant::now()).elapsed().min(CALM_LOOK_INTERVAL);
        let mut seen = Vec::new();
        for container in service.containers.iter().filter(|it| it.role != Role::Candidate) {
            let record = self.records.entry(container.id.clone()).or_default();
            record.paused_for =
                if container.state == State::Paused { record.paused_for + step } else { Duration::ZERO };
            pool.adopt(container, record);
            seen.push(pool.examine(container, record, &service));
        }
        let mut has_news = pool.members.len() != copies_before;
        for member in &pool.members {
            has_news |=
                member.endpoint.container().is_some_and(|known| member.observe(same_run(&service, known)));
        }

        let takes_calls = pool.takes_calls();
        if takes_calls || !self.stand_ins(pool).is_empty() {
            self.unready_since = None;
        } else if self.unready_since.is_none() || was_off && self.wanted() > 0 {
            self.unready_since = Some(Instant::now());
        }
        let is_quiet =
            |it: &Seen<'_>| !it.is_changing && (it.is_ready || it.container.state == State::Stopped);
        self.is_calm =
            seen.iter().all(is_quiet) && pool.trial.is_none() && (takes_calls || !self.holds_calls());
        if seen.iter().all(|it| it.is_ready || !it.container.state.is_wanted()) {
            pool.failed_start = None;
        }

        pool.outlook = self.outlook(pool);
        self.follow_migration(pool, &seen);
        let next =
            if pool.gap.awaits_release { None } else { container_plan::next(&seen, pool.image_to_roll()) };
        match next {
            Some((id, Change::Replace(image))) if pool.run.program.protocol == Protocol::None => {
                let is_starting = |it: &Seen<'_>| it.container.image == image && !it.is_ready;
                if !pool.is_in_first_seconds() && !seen.iter().any(is_starting) {
                    self.decide(pool, id, Change::StopAndReplace(image));
                }
            }
            Some((id, Change::Replace(image))) if pool.replaces_stopped_container(self.wanted()) => {
                self.decide(pool, id, Change::StopAndReplace(image));
            }
            Some((id, change)) => self.decide(pool, id, change),
            None => {}
        }
        if has_news || !takes_calls {
            pool.publish_ready();
        }
    }

    /// Lets calls in while a container is expected, so that they can wait for it.
    fn set_route(&mut self, pool: &mut Pool) {
        let is_off = self.wanted() == 0;
        pool.copies.are_stopped.store(is_off, Relaxed);
        if is_off && !self.holds_calls() {
            pool.run.route.current.store(None);
        } else if pool.run.route.current.load().is_none() {
            pool.open();
        }
        if !self.is_announced && pool.run.program.is_http() {
            self.is_announced = true;
            let offer = Offer::of_http(&pool.run.route.ward);
            pool.tell(WardEvent::Offers(pool.run.incarnation.slot, Arc::new(offer)));
        }
    }
}

impl Kind for Containers {
    fn news(&mut self, is_down: bool) -> BoxFuture<'_, ()> {
        let interval = if self.is_calm || is_down { CALM_LOOK_INTERVAL } else { LOOK_INTERVAL };
        Box::pin(async move {
            tokio::select! {
                Ok(()) = self.updates.changed() => {}
                Some(outcome) = self.errands.next() => self.outcome = Some(outcome),
                () = sleep(interval) => {}
            }
        })
    }

    fn begin(&mut self, renews: bool) {
        self.unready_since = None;
        self.is_announced = false;
        for record in self.records.values_mut() {
            record.is_asked = renews;
            record.backoff.end_pause();
            if !renews {
                record.adopted = None;
            }
        }
    }

    fn follow(&mut self, pool: &mut Pool) {
        if let Some(outcome) = self.outcome.take() {
            self.errand_ended(pool, outcome);
        }
        if !pool.is_up() {
            return;
        }
        self.look(pool);
        self.set_route(pool);
        self.begin_changes(pool);
        if self.wanted() == 0 {
            pool.incident = None;
            pool.last_failures = [None; 2];
            if pool.image_to_roll().is_some() {
                pool.end_trial(Progress::Hindered("its containers have been stopped".to_owned()));
            }
        }
    }

    fn outlook(&self, pool: &Pool) -> Outlook {
        Outlook {
            wanted: self.wanted(),
            ready_after_roll: pool
                .image_to_roll()
                .is_none_or(|image| self.all_have(image) && !pool.is_in_first_seconds())
                .then(|| self.alive()),
            has_started: !self.is_restarting(),
            holds_calls: self.holds_calls(),
            stand_ins: self.stand_ins(pool),
            restarts_in_place: true,
            // It lacks the names of its service.
            keeps_candidate: false,
            problem: self.problem(),
            report: Some(self.message()),
        }
    }
}

impl Member {
    fn has_container(&self, id: &str) -> bool {
        self.endpoint.container().is_some_and(|it| it.id == id)
    }

    /// Notes what the engine says. `now` is `None` if this run has ended. Returns whether that changes who gets calls.
    fn observe(&self, now: Option<&Container>) -> bool {
        let event = match now.map(|it| (it.state, &it.health)) {
            None => Event::EngineSaid(health::Engine::Stopping),
            Some((State::Stopping(until), _)) => {
                Event::Stopping { is_late: Instant::now() + LAST_MOMENTS > until }
            }
            Some((State::Paused, _)) => Event::EngineSaid(health::Engine::Paused),
            Some((_, Health::Failing(_) | Health::Starting)) => Event::EngineSaid(health::Engine::Doubted),
            Some((_, Health::Fine)) => Event::EngineSaid(health::Engine::Fine),
        };
        let health = &mut self.endpoint.state().health;
        let took_calls = health.takes_calls();
        health.apply(event, Instant::now());
        health.takes_calls() != took_calls
    }

    pub(super) fn is_well(&self) -> bool {
        let state = self.endpoint.state();
        self.stage == Stage::Ready && !state.health.is_doubted() && state.health.is_ready()
    }
}

impl Pool {
    fn takes_calls(&self) -> bool {
        self.ready().any(|it| it.endpoint.state().health.takes_calls())
    }

    /// Makes a copy for a run of a container that has none. A run that has crashed already gets one for its error.
    fn adopt(&mut self, container: &Container, record: &mut Record) {
        let has_crashed = container.crash.as_ref().is_some_and(|(at, _)| *at >= container.started_at);
        let is_known = record.adopted.is_some_and(|(at, address)| {
            at == container.started_at && (address == container.address || !container.state.is_alive())
        });
        let is_leaving = !matches!(record.change, None | Some(Change::Start | Change::Replace(_)));
        if is_known || is_leaving || !(container.state.is_alive() || has_crashed) {
            return;
        }
        record.adopted = Some((container.started_at, container.address));
        // It is of an incarnation with other settings.
        let is_outdated =
            |it: &Member| it.has_container(&container.id) && it.incarnation != self.run.incarnation.number;
        if let Some(index) = self.members.iter().position(|it| it.stage != Stage::Leaving && is_outdated(it))
        {
            self.retire(index, self.run.spec.grace, LAST_CALLS, false);
        }
        if let Ok(member) = self.launch(&self.run.clone(), Launch::Container(container.clone().into())) {
            self.members.push(member);
        }
    }

    fn copy_of(&self, container: &Container) -> Option<&Member> {
        let is_this_run =
            |it: &&Member| it.endpoint.container().is_some_and(|it| it.started_at == container.started_at);
        self.members
            .iter()
            .filter(is_this_run)
            .rfind(|it| it.stage != Stage::Leaving && it.has_container(&container.id))
    }

    fn examine<'a>(&self, container: &'a Container, record: &mut Record, service: &Service) -> Seen<'a> {
        let copy = self.copy_of(container);
        record.well_at = record.well_at.max(container.passed_check_at);
        if let Some(copy) = copy {
            // If nothing better exists, one that has been well before need not wait for its HEALTHCHECK.
            let is_needed =
                record.well_at.is_some() && container.address.is_some() && !self.ready().any(Member::is_well);
            let is_new = container.role != Role::Member;
            let gate = if is_needed { None } else { gate(container, self.run.program.protocol, is_new) };
            copy.endpoint.note(Event::Gated(gate));
        }
        let is_ready = container.state == State::Running && copy.is_some_and(Member::is_well);
        if is_ready && container.health == Health::Fine {
            record.well_at = record.well_at.max(Some(container.started_at));
        }
        let is_stable = is_ready
            && copy.and_then(|it| it.ready.as_ref()).is_some_and(|(since, _)| since.elapsed() > WELL_FOR);
        let has_recycled_itself = container.state == State::Crashed
            && container.is_exit_clean
            && copy.is_some_and(|it| it.endpoint.state().has_answered);
        if is_stable || has_recycled_itself {
            record.backoff = Backoff::default();
        }
        let is_settled =
            is_ready || container.state != State::Running || matches!(container.health, Health::Failing(_));
        let slow = self.run.spec.start_timeout.unwrap_or(SLOW_START);
        record.restarted_at = record.restarted_at.filter(|at| !is_settled && at.elapsed() < slow);
        record.left_behind_at = container
            .needs_restart_after
            .as_ref()
            .map(|_| record.left_behind_at.unwrap_or_else(Instant::now));
        record.is_asked &= container.state.is_alive();
        if service.waits_for.is_some()
            || copy.is_some_and(|it| it.endpoint.outgoing.is_held_up(TIME_TO_RECOVER))
        {
            record.excused_at = Some(Instant::now());
        }
        let Diagnosis { what, restart } = diagnose(container, copy, record, service, &self.run);
        record.trouble = what;
        // The copy of a run that has crashed is about to say why.
        let is_ending = copy.is_some() && !container.state.is_alive();
        let is_given_up = container.state == State::Crashed && record.backoff.failures >= MAX_STARTS;
        Seen {
            container,
            is_ready,
            is_changing: record.change.is_some(),
            is_coming_back: record.restarted_at.is_some(),
            is_due: record.backoff.is_due(Instant::now()) && !is_ending && !is_given_up,
            restart,
        }
    }
}
