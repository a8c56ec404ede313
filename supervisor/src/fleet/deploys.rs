//! Runs deploys: finds their nodes, passes reports to [`crate::deploy`], records each stage and sends its orders.
//!
//! An event has the state of its deploy, so the history is all that the next supervisor needs.

use std::{collections::BTreeSet, time::Duration};

use chrono::{DateTime, Utc};
use tokio::time::Instant;
use wardkeep_proto::{
    date, new_id, timestamp,
    v1::{self, DeployOutcome as Outcome, DeployStage as Stage, command::Kind},
};
use wardkeep_steward::{Cause, Event, Phase, WardId};

use crate::{
    deploy::{self, FRESH_FOR},
    error::SupervisorError,
    fleet::{node_record::NodeRecord, state::Fleet},
    report::{deploys, format::list, services, words::word},
};

/// Time between two looks at the deploys, and between two orders that are not confirmed.
const INTERVAL: Duration = Duration::from_millis(250);

/// Most deploys in progress, and most that are kept after their end.
const MAX_DEPLOYS: usize = 32;

/// The oldest first.
#[derive(Default)]
pub(crate) struct Deploys {
    pub(crate) all: Vec<v1::Deploy>,
    next_look: Option<Instant>,
}

fn is_running(deploy: &v1::Deploy) -> bool {
    deploy.stage() != Stage::End
}

impl Deploys {
    /// Restores the deploys from the events of earlier supervisors.
    pub(crate) fn recall(events: &[v1::Event], now: DateTime<Utc>) -> Self {
        let mut deploys = Self::default();
        for deploy in events.iter().filter_map(|event| event.deploy.as_deref()) {
            match deploys.all.iter_mut().find(|it| it.id == deploy.id) {
                Some(known) => known.clone_from(deploy),
                None => deploys.add(deploy.clone()),
            }
        }
        deploys.all.iter_mut().filter(|it| is_running(it)).for_each(|it| deploy::resume(it, now));
        deploys
    }

    fn add(&mut self, deploy: v1::Deploy) {
        let ended = self.all.iter().filter(|it| !is_running(it)).count();
        if let Some(oldest) = self.all.iter().position(|it| !is_running(it)).filter(|_| ended >= MAX_DEPLOYS)
        {
            self.all.remove(oldest);
        }
        self.all.push(deploy);
    }

    /// The index of the deploy in progress that is about a ward of this name, or about this node as a whole.
    fn running(&self, node: &str, ward: &str) -> Option<usize> {
        let is_it = |it: &v1::DeployTarget| it.ward == ward && (!ward.is_empty() || it.node == node);
        self.all.iter().position(|deploy| is_running(deploy) && deploy.targets.iter().any(is_it))
    }

    /// For operators: without the reports of single nodes.
    pub(crate) fn view(&self) -> Vec<v1::Deploy> {
        self.all.iter().map(without_reports).collect()
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        self.next_look.filter(|_| self.all.iter().any(is_running))
    }
}

fn without_reports(deploy: &v1::Deploy) -> v1::Deploy {
    let mut deploy = deploy.clone();
    deploy.targets.iter_mut().for_each(|target| (target.trial, target.heard_at) = (None, None));
    deploy
}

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
        let now = self.deploy_time();
        if let Some(index) = self.deploys.running(&request.candidate, &request.ward).filter(|_| request.undo)
        {
            if deploy::is_admitting(&self.deploys.all[index]) {
                return Err(refused(format!(
                    "node {} has passed; to take it out of service, drain it",
                    request.candidate
                )));
            } else if self.deploys.all[index].stage() != Stage::Back {
                deploy::stop(
                    &mut self.deploys.all[index],
                    Outcome::Aborted,
                    format!("an undo was {}", cause.reason),
                    now,
                );
                self.record_deploy(index, "", &actor);
            }
            return Ok(self.deploys.all[index].id.clone());
        }
        let targets = if request.ward.is_empty() { self.sources(&request)? } else { self.targets(&request)? };
        for (node, ward) in &targets {
            self.check_not_deployed(node, ward)?;
            self.reachable_node(node)?;
            if self.nodes.get(&**node).is_none_or(|record| !record.info.deploys) {
                return Err(refused(format!(
                    "node {node} has an earlier release of wardkeep; upgrade it first"
                )));
            }
        }
        if self.deploys.all.iter().filter(|it| is_running(it)).count() >= MAX_DEPLOYS {
            return Err(SupervisorError::Full { what: "deploys at a time", most: MAX_DEPLOYS });
        }
        let specs =
            targets.iter().filter_map(|(node, ward)| self.nodes.get(&**node)?.ward(ward)?.spec.as_ref());
        let methods: BTreeSet<_> = specs.flat_map(|spec| spec.methods.iter().cloned()).collect();
        check_methods(&request, &methods)?;
        let release =
            self.nodes.get(&*request.candidate).map(|it| it.info.release.clone()).unwrap_or_default();
        request.actor.clone_from(&actor);
        let begun = deploy::begin(new_id().to_string(), request, targets, now);
        let id = begun.id.clone();
        self.deploys.add(v1::Deploy { methods: methods.into_iter().collect(), release, ..begun });
        self.record_deploy(self.deploys.all.len() - 1, &cause.reason, &actor);
        Ok(id)
    }

    /// Fails while a deploy is about wards of this name.
    pub(crate) fn check_not_deployed(&self, node: &str, ward: &str) -> Result<(), SupervisorError> {
        let Some(other) = self.deploys.running(node, ward).map(|index| &self.deploys.all[index]) else {
            return Ok(());
        };
        let (subject, state, command) =
            (deploys::subject(other), deploys::state(other), deploys::command(other));
        Err(refused(format!(
            "a deploy of {subject} is in progress ({state}); wait for it, or stop it: {command} --undo"
        )))
    }

    /// The nodes of a ward's deploy. The busiest is first, because it proves the release soonest.
    fn targets(&self, request: &v1::DeployRequest) -> Result<Vec<(String, String)>, SupervisorError> {
        let name = &request.ward;
        let is_chosen = |it: &&NodeRecord| match &request.nodes[..] {
            [] => !it.left && !it.info.on_trial,
            nodes => nodes.contains(&it.info.name),
        };
        let mut wards = Vec::from_iter(
            self.nodes.values().filter(is_chosen).filter_map(|it| Some((&it.info.name, it.ward(name)?))),
        );
        if let Some(node) = request.nodes.iter().find(|node| !wards.iter().any(|(known, _)| known == node)) {
            return Err(SupervisorError::NoSuchWard { node: node.clone(), ward: name.clone() });
        }
        let made_by = |ward: &v1::Ward| {
            ward.copies.as_ref()?.release.as_ref().map(|it| it.deploy.clone()).filter(|id| !id.is_empty())
        };
        for (node, ward) in &wards {
            self.reachable_node(node)?;
            let phase = self.steward.ward(&WardId::new(node.as_str(), name.as_str())).map(|view| view.phase);
            if ward
                .spec
                .as_ref()
                .is_none_or(|spec| spec.kind() != v1::WardKind::Process || spec.max_failure_rate.is_none())
            {
                let how = "to try a whole node, start it with WARDKEEP_TRIAL=1 and run `wardkeep deploy --node NAME`";
                return Err(refused(format!("{node}/{name} is not a program with `serve`; {how}")));
            } else if phase != Some(Phase::Running) && !request.undo {
                return Err(refused(format!(
                    "{node}/{name} does not run; restart it, or choose other nodes with --node"
                )));
            }
        }
        if request.undo {
            // IDs begin with their time.
            let last = wards.iter().filter_map(|(_, ward)| made_by(ward)).max();
            wards.retain(|(_, ward)| last.is_some() && made_by(ward) == last);
            let is_of_ward =
                |it: &&v1::Deploy| it.request.as_ref().is_some_and(|it| it.ward == *name && !it.undo);
            let latest = self.deploys.all.iter().rfind(is_of_ward);
            if !wards.is_empty()
                && !request.further
                && latest.is_some_and(|it| it.outcome() != Outcome::Passed)
            {
                let how = "to undo the deploy before that one, add --further";
                return Err(refused(format!(
                    "the last deploy of {name} was stopped, and has gone back already; {how}"
                )));
            }
        }
        if wards.is_empty() {
            return Err(refused(if request.undo {
                format!("{name} has no deploy to undo")
            } else {
                format!("no node has a ward named {name}")
            }));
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

    /// Records the stage of a deploy. Its orders follow once that is stored.
    fn record_deploy(&mut self, index: usize, reason: &str, actor: &str) {
        let mut deploy = without_reports(&self.deploys.all[index]);
        let what = if deploy.request.as_ref().is_some_and(|it| it.undo) { "undo" } else { "deploy" };
        let state = if reason.is_empty() { &deploys::state(&deploy) } else { reason };
        let text = format!("{what} of {}: {state}", deploys::subject(&deploy));
        tracing::info!(actor, "{text}");
        // Until the roll, the next supervisor begins again.
        if deploy.stage() < Stage::Roll {
            (deploy.shadow, deploy.canary) = Default::default();
        }
        let v1::DeployTarget { node, ward, .. } =
            deploy.targets.get(deploy.current as usize).cloned().unwrap_or_default();
        let (at, kind, actor) = (Some(timestamp(Utc::now())), v1::EventKind::Deploy.into(), actor.to_owned());
        self.add_event(v1::Event {
            at,
            kind,
            node,
            ward,
            text,
            actor,
            deploy: Some(deploy.into()),
            ..Default::default()
        });
        self.deploys.next_look = None;
    }

    /// Advances the deploys, and repeats the orders that nodes have not confirmed.
    pub(crate) fn continue_deploys(&mut self) {
        if self.deploys.next_look.is_some_and(|at| Instant::now() < at) {
            return;
        }
        let now = self.deploy_time();
        for index in 0..self.deploys.all.len() {
            if !is_running(&self.deploys.all[index]) {
                self.take_back(index);
                continue;
            }
            self.snapshots.counters_changed = true;
            if deploy::advance(&mut self.deploys.all[index], now, |node| !self.nodes.contains_key(node)) {
                self.record_deploy(index, "", "");
            }
            let deploy = self.deploys.all[index].clone();
            let is_confirmed = |it: &&v1::DeployTarget| {
                deploy::report(it).is_some() && deploy::since(it.heard_at, now) <= FRESH_FOR
            };
            for target in deploy.targets.iter().filter(|it| !is_confirmed(it)) {
                let order = self.order_for(&deploy, target);
                self.order_trial(&target.node, order);
            }
            if !is_running(&deploy) {
                self.deploys.all[index] = without_reports(&deploy);
                self.start_undone(&deploy);
            }
        }
        self.deploys.next_look = Some(Instant::now() + INTERVAL);
    }

    /// Makes a node go back that was forgotten during a deploy, and has returned with its release.
    fn take_back(&mut self, index: usize) {
        let deploy = &self.deploys.all[index];
        let has_it = |it: &&v1::DeployTarget| {
            let release = self
                .nodes
                .get(&*it.node)
                .and_then(|node| node.ward(&it.ward)?.copies.as_ref()?.release.as_ref());
            release.is_some_and(|release| release.deploy == deploy.id)
                && self.deploys.running(&it.node, &it.ward).is_none()
        };
        if let Some(target) = deploy.targets.iter().filter(|_| !deploy.not_back.is_empty()).find(has_it) {
            let order = v1::TrialOrder { stage: Stage::Back.into(), ..self.order_for(deploy, target) };
            self.order_trial(&target.node.clone(), order);
        }
    }

    fn order_for(&self, deploy: &v1::Deploy, target: &v1::DeployTarget) -> v1::TrialOrder {
        let v1::DeployRequest { candidate, undo, shadowed_methods, warm_up, .. } =
            deploy.request.clone().unwrap_or_default();
        let sources = deploy.targets.iter().filter(|_| target.ward.is_empty()).skip(1);
        v1::TrialOrder {
            deploy: deploy.id.clone(),
            attempt: deploy.attempt,
            ward: target.ward.clone(),
            stage: target.stage,
            outcome: deploy.outcome,
            undo,
            shadowed_methods,
            warm_up,
            candidate_uri: self.nodes.get(&*candidate).map(|it| it.info.uri.clone()).unwrap_or_default(),
            candidate,
            release: deploy.release.clone(),
            sources: sources.map(|it| it.node.clone()).collect(),
        }
    }

    fn order_trial(&mut self, node: &str, order: v1::TrialOrder) {
        let cause = Cause::because(format!("stage {} of a deploy", word(order.stage())));
        self.command(node, Kind::Trial(order.into()), &cause);
    }

    /// After an undo, a ward that the undone release has got quarantined need not wait for its next try.
    fn start_undone(&mut self, deploy: &v1::Deploy) {
        let is_undone =
            deploy.outcome() == Outcome::Passed && deploy.request.as_ref().is_some_and(|it| it.undo);
        for target in deploy.targets.iter().filter(|_| is_undone) {
            let ward = WardId::new(target.node.as_str(), target.ward.as_str());
            if self.steward.ward(&ward).is_some_and(|view| view.phase == Phase::Quarantined) {
                self.step(Event::StartWard { ward, cause: Cause::because("its last deploy was undone") });
            }
        }
    }

    /// Takes a node's report. If its deploy is over or unknown, the node goes back, unless that deploy has passed.
    pub(crate) fn trial_reported(&mut self, node: &str, trial: v1::Trial) {
        let now = self.deploy_time();
        let (deploy, attempt, ward) = (trial.deploy.clone(), trial.attempt, trial.ward.clone());
        let is_back = trial.stage() == Stage::Back
            && (trial.reached || !trial.failure.is_empty() || !trial.obstacle.is_empty());
        if let Some(index) = self.deploys.running(node, &ward)
            && deploy::heard(&mut self.deploys.all[index], node, trial, now)
        {
            return;
        }
        let known = self.deploys.all.iter().find(|it| it.id == deploy);
        let outcome = known.map_or(Outcome::Aborted, v1::Deploy::outcome);
        let v1::DeployRequest { candidate, undo, .. } =
            known.and_then(|it| it.request.clone()).unwrap_or_default();
        let stage = if is_back || outcome == Outcome::Passed { Stage::End } else { Stage::Back }.into();
        let order = v1::TrialOrder {
            deploy,
            attempt,
            ward,
            stage,
            outcome: outcome.into(),
            candidate,
            undo,
            ..Default::default()
        };
        self.order_trial(node, order);
    }

    /// Admits a node again whose release has passed before, if it could not store that itself.
    pub(crate) fn admit_again(&mut self, node: &str, release: String) {
        let (stage, candidate) = (Stage::Roll.into(), node.to_owned());
        self.order_trial(node, v1::TrialOrder { stage, candidate, release, ..Default::default() });
    }

    /// Lets an operator's restart pick up what is in the files.
    pub(crate) fn forget_release(&mut self, id: &WardId, cause: &Cause) {
        let Some(record) = self.nodes.get(&id.node) else { return };
        let is_kept =
            record.ward(&id.ward).and_then(|it| it.copies.as_ref()).is_some_and(|it| it.release.is_some());
        if let Some(slot) = record.slot(&id.ward).filter(|_| is_kept) {
            self.command(&id.node, Kind::ForgetRelease(v1::ForgetRelease { slot }), cause);
        }
    }
}

/// Fails if a request names a method that the wards certainly lack.
fn check_methods(request: &v1::DeployRequest, known: &BTreeSet<String>) -> Result<(), SupervisorError> {
    let named = request.expected_changes.iter().filter_map(|it| it.split(':').next());
    let mut named = named.chain(request.shadowed_methods.iter().map(String::as_str));
    let Some(unknown) = named.find(|path| !known.is_empty() && !known.contains(*path)) else { return Ok(()) };
    let known = list(known.iter().map(|it| it.trim_start_matches('/')), 8);
    Err(refused(format!("the old release has no method {}, only {known}", unknown.trim_start_matches('/'))))
}
