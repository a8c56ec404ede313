//! The pool's part for copies that are containers: it follows what compose does, and carries out the [plan](container_plan).

mod diagnosis;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use chrono::{DateTime, Utc};
use futures_util::FutureExt as _;
use tokio::time::Instant;
use wardkeep_proto::v1;

use self::diagnosis::{Diagnosis, MAX_STARTS, TIME_TO_RECOVER, diagnose};
use super::{LAST_CALLS, LOOK_INTERVAL, Member, Pool, Progress, SLOW_START, problems::SHOWN_FOR};
use crate::{
    process::{
        containers::{Change, Container, Engine, Health, Role, Service, State},
        output::Source,
    },
    serving::{
        container::{gate, same_run},
        container_plan::{self, Seen},
        plan::Stage,
        run::Launch,
        upstream::Fault,
    },
};

/// Time between two looks while all is well. The engine's news wake the pool at once.
const CALM_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// How long calls wait for a container that is on its way, and how long if none is.
const HOLD_IF_EXPECTED: Duration = Duration::from_secs(30);
const HOLD: Duration = Duration::from_secs(3);

/// A container that ignores its stop signal gets no calls for so long before it is killed.
const LAST_MOMENTS: Duration = Duration::from_secs(2);

/// The pause after a restart doubles up to the longest, until the container has been well for [`WELL_FOR`].
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
const WELL_FOR: Duration = Duration::from_secs(60);

/// How a change of the container with this ID has ended.
pub(super) type Outcome = (String, Result<(), String>);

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
    /// Restarts since it was last well for long.
    restarts: u32,
    not_before: Option<Instant>,
    /// Counted in steps, because the node may be paused with it.
    paused_for: Duration,
    /// When it last had a dependency that was unwell.
    excused_at: Option<Instant>,
    /// What is wrong with it. The text follows its name.
    trouble: Option<String>,
}

pub(super) struct Containers {
    engine: Arc<dyn Engine>,
    service: Arc<Service>,
    records: BTreeMap<String, Record>,
    /// See [`Order::Redescribed`](super::Order::Redescribed).
    pub(super) is_redescribed: bool,
    /// Since when no copy takes calls.
    unready_since: Option<Instant>,
    /// The last change that the engine has refused.
    refusal: Option<(String, Instant)>,
    looked_at: Instant,
    is_calm: bool,
}

impl Containers {
    pub(super) fn new(engine: &Arc<dyn Engine>) -> Self {
        Self {
            engine: engine.clone(),
            service: engine.service().borrow().clone(),
            records: BTreeMap::new(),
            is_redescribed: false,
            unready_since: None,
            refusal: None,
            looked_at: Instant::now(),
            is_calm: false,
        }
    }

    /// An incarnation begins. If it `takes_over` from another, somebody wants the containers restarted.
    pub(super) fn begin(&mut self, takes_over: bool) {
        let is_asked = takes_over && !std::mem::take(&mut self.is_redescribed);
        self.unready_since = None;
        for record in self.records.values_mut() {
            (record.is_asked, record.not_before) = (is_asked, None);
            record.adopted = record.adopted.filter(|_| is_asked);
        }
    }

    /// Those of the service itself.
    fn own(&self) -> impl Iterator<Item = &Container> {
        self.service.containers.iter().filter(|it| it.role != Role::Candidate)
    }

    pub(super) fn wanted(&self) -> usize {
        let is_changing = |it: &Container| self.records.get(&it.id).is_some_and(|it| it.change.is_some());
        self.own().filter(|it| it.role == Role::Member && (it.state.is_wanted() || is_changing(it))).count()
    }

    /// How many of the service's own have processes.
    pub(super) fn alive(&self) -> usize {
        self.own().filter(|it| matches!(it.state, State::Running | State::Paused)).count()
    }

    /// Whether a roll to this image is complete.
    pub(super) fn all_have(&self, image: &str) -> bool {
        self.records.values().all(|it| it.change.is_none())
            && self.own().all(|it| it.role == Role::Member && (it.image == image || !it.state.is_wanted()))
    }

    /// Whether a restart of the ward goes on.
    pub(super) fn is_restarting(&self) -> bool {
        self.records
            .values()
            .any(|it| it.is_asked || it.change == Some(Change::Restart) || it.restarted_at.is_some())
    }

    pub(super) fn holds_calls(&self) -> bool {
        let is_expected = self.wanted() > 0 || self.own().any(|it| it.state == State::Created);
        self.unready_since
            .is_none_or(|since| since.elapsed() < if is_expected { HOLD_IF_EXPECTED } else { HOLD })
    }

    pub(super) fn look_interval(&self) -> Duration {
        if self.is_calm { CALM_LOOK_INTERVAL } else { LOOK_INTERVAL }
    }

    pub(super) fn problem(&self) -> Option<String> {
        let refusal = self.refusal.clone().filter(|(_, at)| at.elapsed() < SHOWN_FOR).map(|(why, _)| why);
        let trouble = |it: &Container| {
            Some(format!("container {} {}", it.name, self.records.get(&it.id)?.trouble.as_ref()?))
        };
        self.service.problem.clone().or(refusal).or_else(|| self.own().find_map(trouble))
    }

    pub(super) fn message(&self) -> v1::Containers {
        v1::Containers {
            tag: self.service.tag.clone(),
            stopped: self.own().filter(|it| it.role == Role::Member).count().saturating_sub(self.wanted())
                as u32,
            hold_calls: self.holds_calls(),
            of_compose_v1: self.service.is_of_compose_v1,
        }
    }
}

impl Member {
    fn has_container(&self, id: &str) -> bool {
        self.worker.container().is_some_and(|it| it.id == id)
    }

    /// Notes what the engine says. `now` is `None` if this run has ended. Returns whether that changes who gets calls.
    fn observe(&self, now: Option<&Container>) -> bool {
        let mut state = self.worker.state();
        let not_ready = |why: &str| Some(Fault::NotReady(why.to_owned()));
        let (doubt, is_stopping, takes_no_calls) = match now.map(|it| (it.state, &it.health)) {
            None => (not_ready("has ended"), true, true),
            Some((State::Stopping(until), _)) => {
                let is_over = state.has_just_failed()
                    || state.unhealthy.is_some()
                    || Instant::now() + LAST_MOMENTS > until;
                (not_ready("is being stopped"), true, is_over || state.takes_no_calls)
            }
            Some((State::Paused, _)) => (not_ready("is paused"), false, true),
            Some((_, Health::Failing(how))) => (Some(Fault::Unhealthy(how.clone())), false, false),
            Some((_, Health::Starting)) => (not_ready("has not passed its HEALTHCHECK yet"), false, false),
            Some((_, Health::Fine)) => (None, false, false),
        };
        (state.doubt, state.is_stopping) = (doubt, is_stopping);
        std::mem::replace(&mut state.takes_no_calls, takes_no_calls) != takes_no_calls
    }

    fn is_well(&self) -> bool {
        let state = self.worker.state();
        self.stage == Stage::Ready && state.doubt.is_none() && state.unhealthy.is_none()
    }
}

impl Pool {
    pub(super) fn follow_containers(&mut self) {
        let Some(mut all) = self.containers.take() else { return };
        let (before, was_off) = ((all.holds_calls(), self.members.len()), all.wanted() == 0);
        all.service = all.engine.service().borrow().clone();
        let service = all.service.clone();
        all.records
            .retain(|id, record| record.is_being_changed || service.containers.iter().any(|it| it.id == *id));
        let step = std::mem::replace(&mut all.looked_at, Instant::now()).elapsed().min(CALM_LOOK_INTERVAL);
        let (mut seen, mut has_news) = (Vec::new(), false);
        for container in service.containers.iter().filter(|it| it.role != Role::Candidate) {
            let record = all.records.entry(container.id.clone()).or_default();
            record.paused_for =
                if container.state == State::Paused { record.paused_for + step } else { Duration::ZERO };
            self.adopt(container, record);
            seen.push(self.examine(container, record, &service));
        }
        for member in &self.members {
            has_news |=
                member.worker.container().is_some_and(|known| member.observe(same_run(&service, known)));
        }
        let next = container_plan::next(&seen, self.image_to_roll());
        let takes_calls = self.ready().any(|it| !it.worker.state().takes_no_calls);
        all.unready_since = if takes_calls { None } else { all.unready_since.or(Some(Instant::now())) };
        let is_off = all.wanted() == 0;
        if was_off && !is_off {
            all.unready_since = all.unready_since.map(|_| Instant::now());
        }
        let is_quiet =
            |it: &Seen<'_>| !it.is_changing && (it.is_ready || it.container.state == State::Stopped);
        all.is_calm =
            seen.iter().all(is_quiet) && self.trial.is_none() && (takes_calls || !all.holds_calls());
        has_news |= before != (all.holds_calls(), self.members.len()) || !takes_calls;
        if seen.iter().all(|it| it.is_ready || !it.container.state.is_wanted()) {
            self.failed_start = None;
        }
        if is_off {
            (self.incident, self.last_failures) = (None, [None; 2]);
        }
        self.copies.are_stopped.store(is_off, Relaxed);
        if is_off && !all.holds_calls() {
            self.run.route.current.store(None);
        } else if was_off && !is_off && self.run.route.current.load().is_none() {
            self.open();
        }
        self.containers = Some(all);
        if let Some((id, change)) = next {
            self.decide(id, change);
        }
        if has_news {
            self.publish_ready();
        }
        self.begin_changes();
    }

    /// Makes a copy for a run of a container that has none. A run that has crashed already gets one for its error.
    fn adopt(&mut self, container: &Container, record: &mut Record) {
        let has_crashed = container.crash.as_ref().is_some_and(|(at, _)| *at >= container.started_at);
        let is_known = record.adopted.is_some_and(|(at, address)| {
            at == container.started_at && (address == container.address || !container.state.is_alive())
        });
        let is_leaving = matches!(record.change, Some(Change::Restart | Change::Remove));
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
            |it: &&Member| it.worker.container().is_some_and(|it| it.started_at == container.started_at);
        self.members
            .iter()
            .filter(is_this_run)
            .rfind(|it| it.stage != Stage::Leaving && it.has_container(&container.id))
    }

    fn examine<'a>(&self, container: &'a Container, record: &mut Record, service: &Service) -> Seen<'a> {
        let copy = self.copy_of(container);
        if let Some(copy) = copy {
            // If our own restart has left nobody to serve, the HEALTHCHECK must not prolong that.
            let is_needed =
                record.restarts > 0 && container.address.is_some() && self.ready().next().is_none();
            let is_new = container.role != Role::Member;
            copy.worker.state().gate =
                gate(container, self.run.program.protocol, is_new).filter(|_| !is_needed);
        }
        let is_ready = container.state == State::Running && copy.is_some_and(Member::is_well);
        if is_ready
            && copy.and_then(|it| it.ready.as_ref()).is_some_and(|(since, _)| since.elapsed() > WELL_FOR)
        {
            record.restarts = 0;
        }
        let is_settled =
            is_ready || container.state != State::Running || matches!(container.health, Health::Failing(_));
        let slow = self.run.spec.start_timeout.unwrap_or(SLOW_START);
        record.restarted_at = record.restarted_at.filter(|at| !is_settled && at.elapsed() < slow);
        record.is_asked &= container.state.is_alive();
        if service.waits_for.is_some()
            || copy.is_some_and(|it| it.worker.outgoing.is_held_up(TIME_TO_RECOVER))
        {
            record.excused_at = Some(Instant::now());
        }
        let Diagnosis { what, restart } =
            diagnose(container, copy, record, service, &self.run.route.record.rules.load());
        record.trouble = what;
        // The copy of a run that has crashed is about to say why.
        let is_ending = copy.is_some() && !container.state.is_alive();
        let is_given_up = container.state == State::Crashed && record.restarts >= MAX_STARTS;
        Seen {
            container,
            is_ready,
            is_changing: record.change.is_some(),
            is_coming_back: record.restarted_at.is_some(),
            is_due: record.not_before.is_none_or(|at| Instant::now() >= at) && !is_ending && !is_given_up,
            restart,
        }
    }

    /// Notes a change, and lets the copy of its container finish its calls if the change ends that.
    fn decide(&mut self, id: &str, change: Change) {
        let Some(record) = self.containers.as_mut().and_then(|all| all.records.get_mut(id)) else { return };
        let (trouble, is_paused) = (record.trouble.clone(), !record.paused_for.is_zero());
        let is_asked = std::mem::take(&mut record.is_asked);
        if matches!(change, Change::Start | Change::Restart) && !is_asked {
            let pause = FIRST_PAUSE.saturating_mul(1 << record.restarts.min(16)).min(LONGEST_PAUSE);
            (record.restarts, record.not_before) = (record.restarts + 1, Some(Instant::now() + pause));
        }
        record.change = Some(change.clone());
        let copy = self.members.iter().position(|it| it.stage != Stage::Leaving && it.has_container(id));
        let Some(index) = copy.filter(|_| matches!(change, Change::Restart | Change::Remove)) else { return };
        let (worker, run) = (self.members[index].worker.clone(), self.run.clone());
        let grace = if is_paused || worker.state().is_frozen { Duration::ZERO } else { run.spec.grace };
        if change == Change::Remove {
            self.pass_on_sessions(index);
        }
        self.retire(index, grace, if trouble.is_some() { grace } else { LAST_CALLS.max(grace) }, false);
        self.publish_offer();
        if let Some((what, container)) = trouble.filter(|_| change == Change::Restart).zip(worker.container())
        {
            let source = Source {
                ward: &run.incarnation.ward,
                incarnation: run.incarnation.number,
                copy: worker.number,
            };
            let ended =
                run.not_serving(format!("container {}", container.name), what, run.tail.last_words(source));
            let exit = v1::CopyExit { copy: worker.number, ..Default::default() };
            self.copy_failed(&format!("{worker} is restarted; it"), exit, Some(worker.started.at), ended);
        }
    }

    /// Gives the engine the changes whose containers have finished their calls.
    fn begin_changes(&mut self) {
        let Some(all) = &mut self.containers else { return };
        for (id, record) in all.records.iter_mut().filter(|(_, it)| !it.is_being_changed) {
            let Some(change) = record.change.clone() else { continue };
            let container = all.service.containers.iter().find(|it| it.id == *id && it.state.is_wanted());
            let is_successor =
                |it: &Container| it.role == Role::Successor(id.clone()) && it.state == State::Running;
            let is_needed = container.is_some_and(|it| it.role == Role::Member)
                && !all.service.containers.iter().any(is_successor);
            let is_drained = !self.members.iter().any(|it| it.has_container(id));
            let is_due = change != Change::Remove
                || all.refusal.as_ref().is_none_or(|(_, at)| at.elapsed() > FIRST_PAUSE);
            if container.is_none() && change != Change::Remove {
                // Somebody has stopped it meanwhile.
                record.change = None;
            } else if is_needed && change == Change::Remove {
                // Its successor has ended while it finished its calls.
                (record.change, record.adopted) = (None, None);
            } else if is_due && (is_drained || matches!(change, Change::Replace(_))) {
                record.is_being_changed = true;
                let id = id.clone();
                self.errands.push(all.engine.change(&id, change).map(|ended| (id, ended)).boxed());
            }
        }
    }

    pub(super) fn errand_ended(&mut self, (id, ended): Outcome) {
        let Some(all) = &mut self.containers else { return };
        let Some(record) = all.records.get_mut(&id) else { return };
        record.is_being_changed = false;
        match (record.change.take(), ended) {
            (Some(Change::Replace(_)), Err(why)) => self.end_trial(Progress::Hindered(why)),
            (change, Err(why)) => {
                all.refusal = Some((why, Instant::now()));
                // Its successor stays, so it has to go. Any other is taken as it is.
                record.change = change.filter(|it| *it == Change::Remove);
                record.adopted = record.adopted.filter(|_| record.change.is_some());
            }
            (Some(Change::Start | Change::Restart), Ok(())) => record.restarted_at = Some(Instant::now()),
            _ => {}
        }
    }
}
