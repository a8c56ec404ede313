//! Runs deploys: finds their nodes, and records and orders what [`crate::deploy::book`] says.
//!
//! An event has the state of its deploy, or the releases of its service, so the history is all that the next supervisor needs.

use std::{collections::BTreeSet, time::Duration};

use chrono::{DateTime, Utc};
use tokio::time::Instant;
use wardkeep_proto::{
    date, new_id,
    v1::{self, DeployOutcome as Outcome, DeployStage as Stage, command::Kind},
};
use wardkeep_report::{
    deploys,
    format::{list, quoted, some},
    releases, services,
    words::word,
};
use wardkeep_server::deploys::{Subject, is_undo, undo_check};
use wardkeep_steward::{Cause, Event, Phase, WardId};

use crate::{
    deploy::{
        self,
        book::{Effect, MAX_DEPLOYS, is_running},
        followers,
        undo::{self, Undo},
    },
    error::SupervisorError,
    fleet::{effects::new_event, node_record::NodeRecord, state::Fleet},
};

/// Time between two looks at the deploys, and between two orders that are not confirmed.
const INTERVAL: Duration = Duration::from_millis(250);

fn refused(why: String) -> SupervisorError {
    SupervisorError::NotDeployed(why)
}

impl Fleet {
    /// It follows the monotonic clock, so a clock that is set ends no stage.
    fn deploy_time(&self) -> DateTime<Utc> {
        date(Some(self.started_at)).unwrap_or_default() + self.origin.elapsed()
    }

    /// Begins a deploy, or stops one for an undo. Returns its ID.
    pub(crate) fn start_deploy(
        &mut self,
        mut request: v1::DeployRequest,
        cause: &Cause,
        actor: String,
    ) -> Result<String, SupervisorError> {
        let (now, subject) = (self.deploy_time(), Subject::asked_for(&request));
        self.check_not_a_follower(&request)?;
        if request.undo
            && let Some(running) = self.deploys.running(subject)
            && undo::is_about(&request, running)
        {
            if deploy::is_admitting(running) {
                return Err(refused(format!(
                    "node {} has passed; to take it out of service, drain it",
                    deploys::subject(running)
                )));
            }
            let id = running.id.clone();
            self.deploys.stop_for_undo(subject, &cause.reason, &actor, now);
            self.carry_out_deploys();
            return Ok(id);
        }
        self.check_not_deployed(subject)?;
        let targets = match subject {
            Subject::Node(_) => self.sources(&request)?,
            Subject::Ward(name) if request.undo => {
                self.wards_of(&request)?;
                self.publish_snapshot();
                match undo::decide(&self.deploys, &request, &self.snapshots.latest()) {
                    Undo::Nodes(nodes) => nodes.into_iter().map(|node| (node, name.to_owned())).collect(),
                    Undo::Done(id) => return Ok(id),
                    Undo::Refused(why) => return Err(refused(why)),
                }
            }
            Subject::Ward(_) => self.targets(&request)?,
        };
        for (node, ward) in &targets {
            if !ward.is_empty() {
                self.check_not_deployed(Subject::Ward(ward))?;
            }
            self.reachable_node(node)?;
        }
        let followers = self.followers(&request, &targets)?;
        if self.deploys.deploys().iter().filter(|it| is_running(it)).count() >= MAX_DEPLOYS {
            return Err(SupervisorError::Full { what: "deploys at a time", most: MAX_DEPLOYS });
        }
        let specs =
            targets.iter().filter_map(|(node, ward)| self.nodes.get(&**node)?.ward(ward)?.spec.as_ref());
        let methods: BTreeSet<_> = specs.flat_map(|spec| spec.methods.iter().cloned()).collect();
        check_methods(&request, &methods)?;
        let release = self.nodes.get(&*request.candidate).map_or_default(|it| it.info.release.clone());
        request.actor.clone_from(&actor);
        let supplied = std::mem::take(&mut request.requests);
        let supplied_requests = supplied.len() as u32;
        let mut begun = deploy::begin(new_id().to_string(), request, targets, now);
        deploy::add_followers(&mut begun, followers);
        begun.failed_before = match undo_check(&begun) {
            Some(check) => self.deploys.get(&check.deploy).map_or_default(|it| it.failed_before.clone()),
            None => deploy::watch::failing_methods(Subject::of(&begun).name(), &self.snapshots.latest()),
        };
        let id = begun.id.clone();
        self.deploy_contents.begin(&id, supplied);
        let begun = v1::Deploy { methods: Vec::from_iter(methods), release, supplied_requests, ..begun };
        self.deploys.begin(begun, &cause.reason, &actor);
        self.carry_out_deploys();
        Ok(id)
    }

    pub(crate) fn review_deploy(&mut self, request: &v1::ReviewRequest, actor: &str) -> v1::Review {
        self.deploys.review(&request.deploy, request.accept, actor, self.deploy_time());
        self.carry_out_deploys();
        v1::Review { examples: self.deploy_contents.examples(&request.deploy) }
    }

    /// Fails while it takes part in a deploy.
    pub(crate) fn check_not_deployed(&self, subject: Subject<'_>) -> Result<(), SupervisorError> {
        let Some(other) = self.deploys.running(subject) else { return Ok(()) };
        let (subject, state, command) =
            (deploys::subject(other), deploys::state(other), deploys::command(other));
        if is_undo(other) {
            return Err(refused(format!("an undo of {subject} is in progress ({state}); wait for it")));
        }
        Err(refused(format!(
            "a deploy of {subject} is in progress ({state}); wait for it, or stop it: {command} --undo"
        )))
    }

    fn check_not_a_follower(&self, request: &v1::DeployRequest) -> Result<(), SupervisorError> {
        let mut specs = self.nodes.values().filter_map(|it| it.ward(&request.ward)?.spec.as_ref());
        let Some(service) = specs.find_map(|spec| some(&spec.release_with)) else { return Ok(()) };
        let undo = if request.undo { " --undo" } else { "" };
        Err(refused(format!(
            "{} is released with {service}: wardkeep deploy {}{undo}",
            request.ward,
            quoted(service)
        )))
    }

    /// The wards that are released with those of a request.
    fn followers(
        &mut self,
        request: &v1::DeployRequest,
        targets: &[(String, String)],
    ) -> Result<Vec<v1::DeployTarget>, SupervisorError> {
        self.publish_snapshot();
        let mut followers = followers::choose(request, targets, &self.snapshots.latest());
        followers
            .retain(|it| self.nodes.get(&*it.node).is_some_and(|node| !node.left && !node.info.on_trial));
        for follower in followers.iter().filter(|it| !it.left_out) {
            self.check_not_deployed(Subject::Ward(&follower.ward))?;
            self.reachable_node(&follower.node)?;
        }
        Ok(followers)
    }

    /// The wards that a request names, each with its node.
    fn wards_of(&self, request: &v1::DeployRequest) -> Result<Vec<(&String, &v1::Ward)>, SupervisorError> {
        let name = &request.ward;
        let is_chosen = |it: &&NodeRecord| match &request.nodes[..] {
            [] => !it.left && !it.info.on_trial,
            nodes => nodes.contains(&it.info.name),
        };
        let wards = Vec::from_iter(
            self.nodes.values().filter(is_chosen).filter_map(|it| Some((&it.info.name, it.ward(name)?))),
        );
        let takes_part = |node: &String| {
            let all = self.nodes.get(node.as_str()).into_iter().flat_map(|it| it.wards.values());
            all.filter_map(|it| it.ward.spec.as_ref())
                .any(|spec| spec.name == *name || spec.release_with == *name)
        };
        if let Some(node) = request.nodes.iter().find(|node| !takes_part(node)) {
            return Err(SupervisorError::NoSuchWard { node: node.clone(), ward: name.clone() });
        }
        if wards.is_empty() {
            return Err(refused(format!("no node has a ward named {name}")));
        }
        for (node, ward) in &wards {
            if ward
                .spec
                .as_ref()
                .is_none_or(|spec| spec.kind() != v1::WardKind::Process || spec.max_failure_rate.is_none())
            {
                let how = "to try a whole node, start it with WARDKEEP_TRIAL=1 and run `wardkeep deploy --node NAME`";
                return Err(refused(format!("{node}/{name} is not a program with `serve`; {how}")));
            }
        }
        Ok(wards)
    }

    /// The nodes of a ward's deploy. The busiest is first, because it proves the release soonest.
    fn targets(&self, request: &v1::DeployRequest) -> Result<Vec<(String, String)>, SupervisorError> {
        let (name, mut wards) = (&request.ward, self.wards_of(request)?);
        for (node, _) in &wards {
            self.reachable_node(node)?;
            let phase = self.steward.ward(&WardId::new(node.as_str(), name.as_str())).map(|view| view.phase);
            if phase != Some(Phase::Running) {
                return Err(refused(format!(
                    "{node}/{name} does not run; restart it, or choose other nodes with --node"
                )));
            }
        }
        let rate = |ward: &v1::Ward| services::results(ward).map_or(0.0, |it| it.per_second);
        let busiest = (0..wards.len()).rev().max_by(|a, b| rate(wards[*a].1).total_cmp(&rate(wards[*b].1)));
        wards[..=busiest.unwrap_or_default()].rotate_right(1);
        Ok(wards.into_iter().map(|(node, _)| (node.clone(), name.clone())).collect())
    }

    /// A node on trial, and the wards of other nodes whose calls it gets: those with the name of one of its own.
    fn sources(&self, request: &v1::DeployRequest) -> Result<Vec<(String, String)>, SupervisorError> {
        let name = self.reachable_node(&request.candidate)?;
        let Some(candidate) = self.nodes.get(&name).filter(|it| it.info.on_trial && !request.undo) else {
            let why = match request.undo {
                true => format!(
                    "node {name} has no deploy in progress; to take it out of service, drain or stop it"
                ),
                false => format!(
                    "node {name} is not on trial; start a new node with WARDKEEP_TRIAL=1, or name a ward"
                ),
            };
            return Err(refused(why));
        };
        let mut targets = vec![(name.to_string(), String::new())];
        for other in self.nodes.values().filter(|it| it.session.is_some() && !it.draining) {
            let specs = other.wards.values().filter_map(|it| it.ward.spec.as_ref());
            let shared = specs.filter(|it| !it.services.is_empty() && candidate.ward(&it.name).is_some());
            targets.extend(shared.map(|spec| (other.info.name.clone(), spec.name.clone())));
        }
        Ok(targets)
    }

    /// Advances the deploys, and repeats the orders that nodes have not confirmed.
    pub(crate) fn continue_deploys(&mut self) {
        if self.next_look_at_deploys.is_some_and(|at| Instant::now() < at) {
            return;
        }
        self.next_look_at_deploys = Some(Instant::now() + INTERVAL);
        self.snapshots.counters_changed |= self.deploys.any_running().is_some();
        self.deploy_contents.follow(self.deploys.deploys());
        self.deploys.advance(&self.snapshots.latest(), self.deploy_time());
        self.carry_out_deploys();
    }

    /// When [`Self::continue_deploys`] has to be called again. Without a deploy, reports of nodes come often enough.
    pub(crate) fn deploys_due(&self) -> Option<Instant> {
        self.deploys.any_running().map(|_| self.next_look_at_deploys.unwrap_or_else(Instant::now))
    }

    fn carry_out_deploys(&mut self) {
        for effect in self.deploys.take_effects() {
            match effect {
                Effect::Record { deploy, reason, actor } => {
                    self.start_undone(&deploy);
                    self.record_deploy(deploy, &reason, actor);
                }
                Effect::RecordReleases(service) => {
                    let event =
                        new_event(v1::EventKind::Deploy, "", &service.ward, releases::summary(&service));
                    self.add_deploy_event(v1::Event { releases: Some(service.into()), ..event });
                }
                Effect::Order { node, order } => self.order_trial(&node, *order),
                Effect::Undo(request) => self.undo_for_watch(*request),
                Effect::Tell { node, releases } => {
                    let cause = Cause::because("they have changed");
                    self.command(&node, Kind::Releases(releases.into()), &cause);
                }
            }
        }
    }

    fn undo_for_watch(&mut self, request: v1::DeployRequest) {
        let ward = request.ward.clone();
        let why = request.check.as_ref().map_or_default(|it| it.why.clone());
        let cause = Cause::because(format!("after the rollout, {why}"));
        if let Err(error) = self.start_deploy(request, &cause, String::new()) {
            let text = format!("deploy of {ward}: {}, but it cannot go back: {error}", cause.reason);
            self.add_deploy_event(new_event(v1::EventKind::Deploy, "", &ward, text));
        }
    }

    fn record_deploy(&mut self, deploy: Box<v1::Deploy>, reason: &str, actor: String) {
        let what = if is_undo(&deploy) { "undo" } else { "deploy" };
        let state = if reason.is_empty() { &deploys::state(&deploy) } else { reason };
        let text = format!("{what} of {}: {state}", deploys::subject(&deploy));
        let v1::DeployTarget { node, ward, .. } =
            deploy.targets.get(deploy.current as usize).cloned().unwrap_or_default();
        let event = new_event(v1::EventKind::Deploy, &node, &ward, text);
        self.add_deploy_event(v1::Event { actor, deploy: Some(deploy), ..event });
    }

    fn add_deploy_event(&mut self, event: v1::Event) {
        tracing::info!(actor = event.actor, "{}", wardkeep_proto::text::clean(&event.text));
        self.add_event(event);
        self.next_look_at_deploys = None;
    }

    fn order_trial(&mut self, node: &str, mut order: v1::TrialOrder) {
        if matches!(order.stage(), Stage::Prepare | Stage::Shadow) {
            order.requests = self.deploy_contents.requests(&order.deploy);
        }
        let cause = Cause::because(format!("stage {} of a deploy", word(order.stage())));
        self.command(node, Kind::Trial(order.into()), &cause);
    }

    /// A ward that another release has got quarantined need not wait for its next try: after an undo, or if it is a follower.
    fn start_undone(&mut self, deploy: &v1::Deploy) {
        let is_undone = deploy.outcome() == Outcome::Passed && is_undo(deploy);
        let why = if is_undone { "its last deploy was undone" } else { "it has another release" };
        let targets = if is_undone { &deploy.targets[..] } else { &[] };
        let followers = deploy.followers.iter().filter(|it| it.rolled && it.reached_at.is_some());
        for target in targets.iter().chain(followers) {
            let ward = WardId::new(target.node.as_str(), target.ward.as_str());
            if self.steward.ward(&ward).is_some_and(|view| view.phase == Phase::Quarantined) {
                self.step(Event::StartWard { ward, cause: Cause::because(why) });
            }
        }
    }

    pub(crate) fn trial_reported(&mut self, node: &str, mut trial: v1::Trial) {
        self.deploy_contents.add_examples(&trial.deploy, std::mem::take(&mut trial.examples));
        self.deploys.heard(node, trial, self.deploy_time());
        self.carry_out_deploys();
    }

    /// Admits a node again whose release has passed before, if it could not store that itself.
    pub(crate) fn admit_again(&mut self, node: &str, release: String) {
        let (stage, candidate) = (Stage::Roll.into(), node.to_owned());
        self.order_trial(node, v1::TrialOrder { stage, candidate, release, ..Default::default() });
    }

    /// Lets an operator's start of a quarantined ward pick up what is in the files, unless a deploy has kept a release.
    pub(crate) fn forget_release_before_first_deploy(&mut self, id: &WardId, cause: &Cause) {
        let is_quarantined = self.steward.ward(id).is_some_and(|view| view.phase == Phase::Quarantined);
        let ward = self.nodes.get(&id.node).and_then(|record| record.ward(&id.ward));
        if is_quarantined
            && ward.and_then(releases::of_ward).is_some_and(|it| it.kept.is_none() && it.known_at.is_none())
        {
            self.forget_release(id, false, cause);
        }
    }

    /// Lets an operator's restart pick up what is in the files. The node holds back a rejected release, unless forced.
    pub(crate) fn forget_release(&mut self, id: &WardId, force: bool, cause: &Cause) {
        let Some(record) = self.nodes.get(&id.node) else { return };
        let copies = record.ward(&id.ward).and_then(|it| it.copies.as_ref());
        let is_kept = copies.is_some_and(|it| {
            it.release.is_some() || it.releases.as_ref().is_some_and(|it| it.known_at.is_some())
        });
        if let Some(slot) = record.slot(&id.ward).filter(|_| is_kept) {
            self.command(&id.node, Kind::ForgetRelease(v1::ForgetRelease { slot, force }), cause);
        }
    }
}

/// Fails if a request names a method that the wards certainly lack.
fn check_methods(request: &v1::DeployRequest, known: &BTreeSet<String>) -> Result<(), SupervisorError> {
    let named = request
        .expected_changes
        .iter()
        .filter(|it| it.starts_with('/') && !wardkeep_proto::protocol::http::is_http(it))
        .filter_map(|it| it.split(':').next());
    let mut named = named.chain(request.shadowed_methods.iter().map(String::as_str));
    let Some(unknown) = named.find(|path| !known.is_empty() && !known.contains(*path)) else { return Ok(()) };
    let known = list(known.iter().map(|it| it.trim_start_matches('/')), 8);
    Err(refused(format!("the old release has no method {}, only {known}", unknown.trim_start_matches('/'))))
}
