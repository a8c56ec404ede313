//! All deploys of a fleet, and the releases of its services. It says what has to be recorded and ordered, and does neither.

use std::{collections::BTreeMap, time::Duration};

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{
    date, timestamp,
    v1::{
        Deploy, DeployOutcome as Outcome, DeployRequest, DeployStage as Stage, DeployTarget, Event, Fleet,
        ReleaseState, ServiceReleases, Trial, TrialOrder, UndoCheck, Ward, WardState,
    },
};
use wardkeep_report::{
    names::{find_node, replicas, short_name},
    releases::{is_reachable, of_ward},
};
use wardkeep_server::deploys::{Subject, is_undo, is_watched, releases::judge};

use super::{
    FRESH_FOR, callers, followers, is_admitting, is_follower,
    kept_release::{brought_by, keeps_rejected},
    parts, parts_mut, place, release_command, releases, review, since,
    watch::Watch,
};

/// Most deploys in progress, and most that are kept after their end.
pub(crate) const MAX_DEPLOYS: usize = 32;

/// Most services whose releases are kept. Beyond that, the one that has not changed for longest is left to its nodes.
const MAX_SERVICES: usize = 4_096;

/// A supervisor recalls the events of one day, so releases that matter are recorded again before that.
const RECORDED_FOR: Duration = Duration::from_hours(12);

/// What the supervisor has to do. Orders follow once the records before them are stored.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    /// Add the state of a deploy to the history.
    Record { deploy: Box<Deploy>, reason: String, actor: String },
    /// Add the releases of a service to the history.
    RecordReleases(ServiceReleases),
    /// Give a node its part of a stage.
    Order { node: String, order: Box<TrialOrder> },
    /// Tell a node the releases of a service.
    Tell { node: String, releases: ServiceReleases },
    /// Begin the undo that a watch asks for.
    Undo(Box<DeployRequest>),
}

#[derive(Clone, Default)]
struct Service {
    releases: ServiceReleases,
    /// `None` if they are known only from nodes.
    recorded_at: Option<DateTime<Utc>>,
}

/// See the [module](self).
#[derive(Clone, Default)]
pub(crate) struct Book {
    /// The oldest first.
    deploys: Vec<Deploy>,
    services: BTreeMap<String, Service>,
    /// By the ID of their deploy.
    watches: BTreeMap<String, Watch>,
    effects: Vec<Effect>,
}

pub(crate) fn is_running(deploy: &Deploy) -> bool {
    deploy.stage() != Stage::End
}

fn without_reports(deploy: &Deploy) -> Deploy {
    let mut deploy = deploy.clone();
    for target in parts_mut(&mut deploy) {
        target.trial = None;
        target.heard_at = None;
    }
    deploy.shadow.iter_mut().chain(&mut deploy.canary).for_each(|method| method.buckets_in_order.clear());
    deploy
}

impl Book {
    /// Restores it from the events of earlier supervisors.
    pub(crate) fn recall(events: &[Event], now: DateTime<Utc>) -> Self {
        let mut book = Self::default();
        for event in events {
            if let Some(releases) = event.releases.as_deref() {
                let service = Service { releases: releases.clone(), recorded_at: date(event.at) };
                book.services.insert(releases.ward.clone(), service);
            }
            let Some(deploy) = event.deploy.as_deref() else { continue };
            match book.deploys.iter_mut().find(|it| it.id == deploy.id) {
                Some(known) => known.clone_from(deploy),
                None => book.add(deploy.clone()),
            }
        }
        book.deploys.iter_mut().filter(|it| is_running(it)).for_each(|it| super::resume(it, now));
        book
    }

    fn add(&mut self, deploy: Deploy) {
        let ended = self.deploys.iter().filter(|it| !is_running(it)).count();
        if ended >= MAX_DEPLOYS
            && let Some(oldest) = self.deploys.iter().position(|it| !is_running(it))
        {
            self.deploys.remove(oldest);
        }
        self.deploys.push(deploy);
    }

    pub(crate) fn deploys(&self) -> &[Deploy] {
        &self.deploys
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Deploy> {
        self.deploys.iter().find(|it| it.id == id)
    }

    pub(crate) fn releases(&self, ward: &str) -> Option<&ServiceReleases> {
        self.services.get(ward).map(|service| &service.releases)
    }

    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    fn index_of_running(&self, subject: Subject<'_>) -> Option<usize> {
        self.deploys.iter().position(|deploy| {
            // Followers take part, too, and so do the wards that send their calls to a node on trial.
            let takes_part =
                matches!(subject, Subject::Ward(name) if parts(deploy).any(|it| it.ward == name));
            is_running(deploy) && (Subject::of(deploy) == subject || takes_part)
        })
    }

    /// The deploy in progress in which wards of this name, or this node as a whole, take part.
    pub(crate) fn running(&self, subject: Subject<'_>) -> Option<&Deploy> {
        self.index_of_running(subject).map(|index| &self.deploys[index])
    }

    pub(crate) fn any_running(&self) -> Option<&Deploy> {
        self.deploys.iter().find(|deploy| is_running(deploy))
    }

    /// Adds a deploy that has just begun.
    pub(crate) fn begin(&mut self, deploy: Deploy, reason: &str, actor: &str) {
        self.add(deploy);
        self.record(self.deploys.len() - 1, reason, actor);
    }

    /// Makes the deploy in progress go back, unless it is doing so already. An undo is.
    pub(crate) fn stop_for_undo(
        &mut self,
        subject: Subject<'_>,
        reason: &str,
        actor: &str,
        now: DateTime<Utc>,
    ) {
        let Some(index) = self.index_of_running(subject) else { return };
        let deploy = &mut self.deploys[index];
        if is_undo(deploy) || is_admitting(deploy) {
            return;
        }
        deploy.stopped_by_undo = true;
        if deploy.stage() != Stage::Back {
            let before = deploy.stage();
            super::stop(deploy, Outcome::Aborted, format!("an undo was {reason}"), now);
            self.update_releases(index, before, &Fleet::default(), now);
            self.record(index, "", actor);
        }
    }

    /// An operator is looking at the changes of a deploy, or has decided about them.
    pub(crate) fn review(&mut self, id: &str, accept: Option<bool>, actor: &str, now: DateTime<Utc>) {
        let Some(index) = self.deploys.iter().position(|it| it.id == id) else { return };
        if review::attend(&mut self.deploys[index], accept, now) {
            let decision = if accept == Some(true) { "accepted" } else { "declined" };
            self.record(index, &format!("its changes were {decision}"), actor);
        }
    }

    fn record(&mut self, index: usize, reason: &str, actor: &str) {
        let mut deploy = without_reports(&self.deploys[index]);
        // Until the roll, the next supervisor begins again.
        if deploy.stage() < Stage::Roll {
            deploy.shadow.clear();
            deploy.canary.clear();
        }
        self.effects.push(Effect::Record {
            deploy: deploy.into(),
            reason: reason.to_owned(),
            actor: actor.to_owned(),
        });
    }

    /// Changes the releases of a service, and records them if that made a difference.
    fn change(&mut self, ward: &str, now: DateTime<Utc>, change: impl FnOnce(&mut ServiceReleases)) {
        let before = self.releases(ward).cloned().unwrap_or_default();
        let mut releases = before.clone();
        change(&mut releases);
        if releases == before || releases.releases.is_empty() {
            return;
        }
        let after_last =
            date(before.changed_at).and_then(|at| at.checked_add_signed(TimeDelta::milliseconds(1)));
        releases.changed_at = Some(timestamp(after_last.map_or(now, |at| at.max(now))));
        ward.clone_into(&mut releases.ward);
        self.effects.push(Effect::RecordReleases(releases.clone()));
        self.keep(Service { releases, recorded_at: Some(now) });
    }

    fn keep(&mut self, service: Service) {
        self.services.insert(service.releases.ward.clone(), service);
        if self.services.len() > MAX_SERVICES
            && let Some(oldest) = self.services.values().min_by_key(|it| date(it.releases.changed_at))
        {
            self.services.remove(&oldest.releases.ward.clone());
        }
    }

    /// Completes a snapshot for operators and clients: its deploys, and which release each copy runs. Releases that the
    /// history lacks are taken from the node that has the latest.
    pub(crate) fn describe(&mut self, fleet: &mut Fleet) {
        for ward in &mut fleet.wards {
            let stored = ward.copies.as_mut().and_then(|it| it.releases.as_mut()?.of_service.take());
            let Some(releases) = stored.filter(|it| it.ward == short_name(ward)) else { continue };
            let is_older = |it: &Service| {
                it.recorded_at.is_none() && date(it.releases.changed_at) < date(releases.changed_at)
            };
            if self.services.get(&releases.ward).is_none_or(is_older) {
                self.keep(Service { releases, recorded_at: None });
            }
        }
        let mut in_use = BTreeMap::new();
        for ward in &mut fleet.wards {
            let Some(service) = self.releases(short_name(ward)) else { continue };
            in_use.insert(&service.ward, service);
            let Some(own) = ward.copies.as_mut().and_then(|it| it.releases.as_deref_mut()) else { continue };
            for release in
                own.running.iter_mut().chain(&mut own.in_files).chain(&mut own.kept).chain(&mut own.previous)
            {
                judge(service, &ward.node, release);
            }
        }
        fleet.releases = in_use.into_values().cloned().collect();
        fleet.deploys = self.deploys.iter().map(without_reports).collect();
    }

    /// Advances the deploys, and repeats what nodes have not confirmed. `fleet` has been [described](Self::describe).
    pub(crate) fn advance(&mut self, fleet: &Fleet, now: DateTime<Utc>) {
        for index in 0..self.deploys.len() {
            if is_running(&self.deploys[index]) {
                self.advance_one(index, fleet, now);
            }
        }
        self.watch(fleet, now);
        fleet.releases.iter().for_each(|it| self.maintain(&it.ward, now));
        for ward in fleet.wards.iter().filter(|it| it.copies.is_some()) {
            self.inform(ward, fleet);
            self.take_back(ward, fleet);
        }
    }

    fn watch(&mut self, fleet: &Fleet, now: DateTime<Utc>) {
        let watched = Vec::from_iter(self.deploys.iter().filter(|it| is_watched(it, &self.deploys, now)));
        self.watches.retain(|id, _| watched.iter().any(|it| it.id == *id));
        // The snapshot has to show the release that has passed.
        if !self.is_described(fleet) {
            return;
        }
        for deploy in watched {
            if self.index_of_running(Subject::of(deploy)).is_some() {
                continue;
            }
            let watch =
                self.watches.entry(deploy.id.clone()).or_insert_with(|| Watch::begin(deploy, fleet, now));
            if let Some(check) = watch.suspicion(deploy, fleet, now) {
                self.effects.push(Effect::Undo(undo_request(deploy, check).into()));
            }
        }
    }

    fn advance_one(&mut self, index: usize, fleet: &Fleet, now: DateTime<Utc>) {
        let deploy = &mut self.deploys[index];
        let before = place(deploy);
        callers::add_up(deploy, fleet);
        super::advance(deploy, now, |node| find_node(fleet, node).is_none());
        if (before.0, deploy.stage()) == (Stage::Prepare, Stage::Start)
            && !is_undo(deploy)
            && let Subject::Ward(ward) = Subject::of(deploy)
            && let Some(why) =
                self.services.get(ward).and_then(|it| releases::objection(&it.releases, deploy))
        {
            super::stop(deploy, Outcome::Aborted, why, now);
        }
        if (before.0, deploy.stage()) == (Stage::Prepare, Stage::Start) {
            release_command::assign(deploy);
        }
        note_copies_outside(deploy, fleet);
        if place(deploy) != before {
            self.update_releases(index, before.0, fleet, now);
            self.record(index, "", "");
        }
        let deploy = &self.deploys[index];
        for target in parts(deploy).filter(|it| !it.left_out || !is_running(deploy)) {
            if super::report(target).is_none() || since(target.heard_at, now) > FRESH_FOR {
                self.effects.push(Effect::Order {
                    node: target.node.clone(),
                    order: order_for(deploy, target, fleet).into(),
                });
            }
        }
        if !is_running(deploy) {
            self.deploys[index] = without_reports(deploy);
        }
    }

    /// A deploy has left the stage `before`.
    fn update_releases(&mut self, index: usize, before: Stage, fleet: &Fleet, now: DateTime<Utc>) {
        let mut deploy = self.deploys[index].clone();
        self.update_releases_of(&mut deploy, before, fleet, now);
        for name in followers::names(&deploy) {
            let mut of_name = followers::as_deploy(&deploy, &name);
            self.update_releases_of(&mut of_name, before, fleet, now);
            followers::note_numbers(&mut deploy, &name, &of_name);
        }
        self.deploys[index] = deploy;
    }

    fn update_releases_of(&mut self, deploy: &mut Deploy, before: Stage, fleet: &Fleet, now: DateTime<Utc>) {
        let Subject::Ward(ward) = Subject::of(deploy) else { return };
        let ward = ward.to_owned();
        let is_target = |it: &&Ward| deploy.targets.iter().any(|target| target.node == it.node);
        let others = Vec::from_iter(running(fleet, &ward, deploy.from_release).filter(|it| !is_target(it)));
        self.change(&ward, now, |service| match deploy.stage() {
            Stage::Start | Stage::Roll if before == Stage::Prepare => releases::register(service, deploy),
            Stage::End => releases::conclude(service, deploy, !others.is_empty(), now),
            _ => {}
        });
        let is_for_all = deploy.request.as_ref().is_some_and(|it| it.nodes.is_empty());
        if is_undo(deploy) && deploy.outcome() == Outcome::Passed && is_for_all {
            for other in others {
                let why = if is_reachable(fleet, &other.node) {
                    "it has no earlier release"
                } else {
                    "it is not connected"
                };
                deploy.not_back.push(format!("{}: {why}", other.node));
            }
        }
    }

    /// Ends a trial whose deploy is not known any more, and keeps rejections in the part of the history that is recalled.
    fn maintain(&mut self, ward: &str, now: DateTime<Utc>) {
        let Some(Service { releases: known, recorded_at }) = self.services.get_mut(ward) else { return };
        let has_rejected = known.releases.iter().any(|it| it.state() == ReleaseState::Rejected);
        if has_rejected && recorded_at.is_some_and(|at| at + RECORDED_FOR < now) {
            *recorded_at = Some(now);
            self.effects.push(Effect::RecordReleases(known.clone()));
        }
        if known.on_trial != 0 && !self.deploys.iter().any(|it| it.id == known.deploy && is_running(it)) {
            let lost = Deploy { id: known.deploy.clone(), to_release: known.on_trial, ..Default::default() };
            self.change(ward, now, |service| releases::conclude(service, &lost, false, now));
        }
    }

    /// Tells a node the releases of a ward's service, unless it has them.
    fn inform(&mut self, ward: &Ward, fleet: &Fleet) {
        let Some((own, service)) = of_ward(ward).zip(self.releases(short_name(ward))) else { return };
        if own.known_at != service.changed_at && is_reachable(fleet, &ward.node) {
            self.effects.push(Effect::Tell { node: ward.node.clone(), releases: service.clone() });
        }
    }

    /// Makes a node go back that was away when its release was stopped or undone.
    fn take_back(&mut self, ward: &Ward, fleet: &Fleet) {
        let Some(id) = brought_by(ward) else { return };
        let was_stopped =
            self.deploys.iter().any(|it| it.id == id && !is_undo(it) && !it.not_back.is_empty());
        let can_go_back = of_ward(ward).is_some_and(|it| it.previous.is_some());
        let is_idle = self.running(Subject::Ward(short_name(ward))).is_none() && self.is_described(fleet);
        if (was_stopped || keeps_rejected(ward) && can_go_back) && is_idle && is_reachable(fleet, &ward.node)
        {
            let order = TrialOrder {
                deploy: id.to_owned(),
                ward: short_name(ward).to_owned(),
                stage: Stage::Back.into(),
                outcome: Outcome::Aborted.into(),
                ..Default::default()
            };
            self.effects.push(Effect::Order { node: ward.node.clone(), order: order.into() });
        }
    }

    /// Whether a snapshot was described with the releases as they are now.
    fn is_described(&self, fleet: &Fleet) -> bool {
        fleet
            .releases
            .iter()
            .all(|seen| self.releases(&seen.ward).is_some_and(|it| it.changed_at == seen.changed_at))
    }

    /// Takes a node's report. If its deploy is over or unknown, the node goes back, unless that deploy has passed.
    pub(crate) fn heard(&mut self, node: &str, trial: Trial, now: DateTime<Utc>) {
        let (deploy, attempt, ward) = (trial.deploy.clone(), trial.attempt, trial.ward.clone());
        let is_over = trial.reached || !trial.failure.is_empty() || !trial.obstacle.is_empty();
        let is_going_back = trial.stage() == Stage::Back;
        let subject = if ward.is_empty() { Subject::Node(node) } else { Subject::Ward(&ward) };
        if let Some(index) = self.index_of_running(subject)
            && super::heard(&mut self.deploys[index], node, trial, now)
        {
            return;
        }
        if is_going_back && !is_over {
            return;
        }
        let known = self.get(&deploy);
        let outcome = known.map_or(Outcome::Aborted, Deploy::outcome);
        let DeployRequest { candidate, undo, .. } =
            known.and_then(|it| it.request.clone()).unwrap_or_default();
        let stage = if is_going_back || outcome == Outcome::Passed { Stage::End } else { Stage::Back }.into();
        let order = TrialOrder {
            deploy,
            attempt,
            ward,
            stage,
            outcome: outcome.into(),
            candidate,
            undo,
            ..Default::default()
        };
        self.effects.push(Effect::Order { node: node.to_owned(), order: order.into() });
    }
}

fn undo_request(watched: &Deploy, check: UndoCheck) -> DeployRequest {
    let DeployRequest { ward, nodes, .. } = watched.request.clone().unwrap_or_default();
    DeployRequest { ward, nodes, undo: true, check: Some(check), ..Default::default() }
}

/// The wards of a service that have a copy of this release.
fn running<'a>(fleet: &'a Fleet, name: &str, number: u32) -> impl Iterator<Item = &'a Ward> {
    let runs =
        move |ward: &Ward| of_ward(ward).is_some_and(|own| own.running.iter().any(|it| it.number == number));
    fleet.wards.iter().filter(move |ward| number > 0 && short_name(ward) == name && runs(ward))
}

/// Notes the nodes on which the new release runs although the deploy has not put it there.
fn note_copies_outside(deploy: &mut Deploy, fleet: &Fleet) {
    let Subject::Ward(name) = Subject::of(deploy) else { return };
    if is_undo(deploy) || deploy.to_release == deploy.from_release {
        return;
    }
    let has_rolled = |node: &str| deploy.targets.iter().any(|it| it.node == node && it.rolled);
    let nodes = running(fleet, name, deploy.to_release).map(|ward| &ward.node);
    let new =
        Vec::from_iter(nodes.filter(|node| !has_rolled(node) && !deploy.elsewhere.contains(node)).cloned());
    deploy.elsewhere.extend(new);
}

fn may_run(fleet: &Fleet, ward: &Ward) -> bool {
    let has_left = find_node(fleet, &ward.node).is_some_and(|it| it.left);
    !has_left && ward.state() != WardState::Stopped
}

fn order_for(deploy: &Deploy, target: &DeployTarget, fleet: &Fleet) -> TrialOrder {
    let DeployRequest {
        candidate, undo, shadowed_methods, warm_up, share_volumes, diff, image, check, ..
    } = deploy.request.clone().unwrap_or_default();
    let on_trial = fleet.nodes.iter().filter_map(|it| it.info.as_ref()).find(|it| it.name == candidate);
    let sources = if target.node == candidate { &deploy.targets[1..] } else { &[] };
    let ends = deploy.targets.first().into_iter().chain(deploy.targets.last());
    let follows = is_follower(deploy, target);
    let asset_nodes = ends
        .filter(|it| it.node != target.node && candidate.is_empty() && !follows)
        .map(|it| it.node.clone());
    TrialOrder {
        deploy: deploy.id.clone(),
        attempt: deploy.attempt,
        ward: target.ward.clone(),
        stage: target.stage,
        outcome: deploy.outcome,
        undo,
        shadowed_methods,
        warm_up,
        share_volumes,
        diff,
        image: if follows { target.image.clone() } else { image },
        follows,
        is_only_node: replicas(fleet, &target.ward).filter(|it| may_run(fleet, it)).count() <= 1,
        stops_first: deploy.stops_first && !follows,
        check,
        requests: Vec::new(),
        own_requests: true,
        release_command: release_command::order(deploy, target).into(),
        asset_nodes: asset_nodes.collect(),
        candidate_uri: on_trial.map_or_default(|it| it.uri.clone()),
        candidate,
        release: deploy.release.clone(),
        sources: sources.iter().map(|it| it.node.clone()).collect(),
    }
}
