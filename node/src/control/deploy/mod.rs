//! The node's part of deploys. The supervisor says in which stage each has to be, and the node reports how far it is.
//!
//! [`ward`] carries out the stages of a program, and [`node`] those of a node that is on trial. [`tap`] connects a
//! ward's calls to either kind of candidate. [`release_command`] comes before a candidate. A [`follower`] has none. [`page_check`]
//! stands in for the shadow of a ward that cannot run twice.

mod follower;
mod node;
mod page_check;
mod release_command;
mod tap;
mod ward;

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::watch, task::JoinSet, time::Instant};
use wardkeep_proto::v1::{self, DeployStage as Stage, node_message::Kind as Up};

pub(crate) use self::release_command::ReleaseCommands;
use wardkeep_process::containers::DeployPlan;

use self::{page_check::PageCheck, tap::Tapped, ward::Version};
use crate::{
    config::NodeConfig,
    control::ControlLoop,
    serving::{Order, Progress},
    trial::Mode,
    ward::HostedWard,
};

const REPORT_INTERVAL: Duration = Duration::from_millis(250);

const NOT_PREPARED: &str = "it has not read its files yet";

/// By the name of the ward. That of the node itself is empty.
pub(crate) type Deploys = BTreeMap<String, Part>;

/// What this node is in a deploy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// One of its wards gets a new release.
    Ward,
    /// It shadows the calls of a ward to another node, which is on trial.
    Source,
    /// It is on trial itself.
    Candidate,
}

/// What the node's file says now, and what the engine would do. An undo has neither.
type Prepared = (Option<NodeConfig>, Option<DeployPlan>);

/// This node's part of one deploy.
#[derive(Default)]
pub(crate) struct Part {
    order: v1::TrialOrder,
    /// Without the counts.
    report: v1::Trial,
    next_report: Duration,
    reading: JoinSet<Result<Prepared, String>>,
    new: Option<Version>,
    /// Set when the copies are replaced.
    old: Option<Version>,
    progress: Option<watch::Receiver<Progress>>,
    /// For containers: the images that they had when it began, and the new one.
    images: Vec<String>,
    tapped: Option<Tapped>,
    page_check: PageCheck,
    /// When a process of the new release was started here.
    tried_at: Option<Instant>,
    /// How often a copy of the earlier release has failed while the ward went back to it.
    setbacks: u32,
    /// When the latest order came.
    ordered_at: Duration,
    /// For a node on trial: the sum of its wards' incarnations when they were all ready.
    incarnations: Option<u64>,
    /// For a follower: its latest incarnation when it got the new release.
    rolled_in: Option<u64>,
}

impl Part {
    fn role(&self) -> Role {
        match (self.order.ward.is_empty(), self.order.candidate.is_empty()) {
            (true, _) => Role::Candidate,
            (false, true) => Role::Ward,
            (false, false) => Role::Source,
        }
    }

    fn set_mode(&self, mode: Mode) {
        self.tapped.iter().for_each(|tapped| tapped.tap.set(mode));
    }

    fn is_stopped(&self) -> bool {
        !self.report.failure.is_empty() || !self.report.obstacle.is_empty()
    }
}

impl ControlLoop {
    /// Moves a part of a deploy to the stage of an order. A repeated order does nothing.
    pub(crate) fn follow(&mut self, order: v1::TrialOrder) {
        let mut known = self.deploys.remove(&order.ward);
        if let Some(other) =
            known.take_if(|it| (&it.order.deploy, it.order.attempt) != (&order.deploy, order.attempt))
        {
            if order.stage() == Stage::End {
                self.deploys.insert(order.ward, other);
                return;
            }
            self.end_part(other);
        }
        let (is_known, mut part) = (known.is_some(), known.unwrap_or_default());
        let before = std::mem::replace(&mut part.order, order).stage();
        let stage = part.order.stage();
        if stage == Stage::End {
            return self.end_part(part);
        }
        if stage != before {
            (part.report.reached, part.next_report, part.ordered_at) = (false, Duration::ZERO, self.now());
            if stage == Stage::Back {
                part.report = v1::Trial::default();
            }
            if !part.is_stopped()
                && let Err(why) = self.begin_order(&mut part, is_known)
            {
                part.report.obstacle = why;
            }
        }
        self.deploys.insert(part.order.ward.clone(), part);
    }

    /// `is_known`: this process has had the earlier orders of the deploy.
    fn begin_order(&mut self, part: &mut Part, is_known: bool) -> Result<(), String> {
        let stage = part.order.stage();
        if part.role() == Role::Candidate && stage == Stage::Roll {
            return self.admit(part);
        }
        // A new supervisor begins a trial again. If this node has restarted too, its files may have any release by now. IDs sort by time.
        let began_before_boot = part.order.attempt > 1 && part.order.deploy < self.setup.info.boot_id;
        if !is_known && (stage != Stage::Prepare || began_before_boot) && stage != Stage::Back {
            return Err("it has restarted".to_owned());
        }
        match part.role() {
            Role::Ward => self.begin_stage(part),
            Role::Source => self.shadow_to_node(part),
            Role::Candidate => Ok(()),
        }
    }

    fn hosted(&mut self, ward: &str) -> Result<&mut HostedWard, String> {
        let host = &mut self.setup.host;
        host.slot(ward).and_then(|slot| host.at_mut(slot)).ok_or_else(|| format!("it has no ward {ward}"))
    }

    /// Gives the candidate no more calls, and stops it.
    fn dismiss(&mut self, part: &mut Part) {
        part.set_mode(Mode::Pass);
        part.progress = None;
        part.page_check = PageCheck::default();
        if part.role() == Role::Candidate {
            self.setup.shadowed.store(None);
        } else if let Some(pool) = self.hosted(&part.order.ward).ok().and_then(|hosted| hosted.pool()) {
            pool.order(Order::EndTrial);
        }
    }

    fn end_part(&mut self, mut part: Part) {
        self.dismiss(&mut part);
        if part.role() == Role::Ward {
            self.conclude(&part);
        }
    }

    /// Stops the candidates, because no supervisor judges them any more. Copies that are being replaced go on.
    pub(crate) fn interrupt_trials(&mut self) {
        let mut all = std::mem::take(&mut self.deploys);
        for part in all.values_mut().filter(|it| (Stage::Start..=Stage::Canary).contains(&it.order.stage())) {
            self.dismiss(part);
            part.report.interrupted = true;
        }
        self.deploys = all;
    }

    /// Lets proxies look for assets at other nodes, until the time for old assets has passed after the last call of this.
    fn name_asset_nodes(&mut self, order: &v1::TrialOrder) {
        if let Ok(hosted) = self.hosted(&order.ward)
            && let Some(pool) = hosted.pool()
        {
            let lasts = hosted.ward.rules.deploy.keep_old_assets.saturating_add(4 * REPORT_INTERVAL);
            pool.copies.set_asset_nodes(&order.asset_nodes, lasts);
        }
    }

    /// Looks how far each part is, and reports that.
    pub(crate) fn continue_deploys(&mut self) {
        let (mut all, now) = (std::mem::take(&mut self.deploys), self.now());
        for part in all.values_mut() {
            let reached = part.report.reached;
            if !part.is_stopped() {
                if part.role() == Role::Candidate {
                    self.look_at_node(part);
                } else if let Some(why) = self.failure_of_follower(part) {
                    part.report.failure = why;
                } else if let Err(why) = self.look_at_ward(part) {
                    part.report.obstacle = why;
                }
            }
            if part.is_stopped() {
                part.set_mode(Mode::Pass);
            }
            if self.welcomed && (now >= part.next_report || reached != part.report.reached) {
                part.next_report = now + REPORT_INTERVAL;
                let order = &part.order;
                let mut trial = v1::Trial {
                    deploy: order.deploy.clone(),
                    attempt: order.attempt,
                    ward: order.ward.clone(),
                    stage: order.stage,
                    // The next stage relies on what this one has stored.
                    reached: part.report.reached
                        && !self.setup.host.state.is_writing()
                        && !part.page_check.is_running(),
                    ..part.report.clone()
                };
                if let Some(tapped) = &part.tapped {
                    tapped.tap.report(&mut trial);
                }
                self.send(Up::Trial(trial));
                self.name_asset_nodes(order);
            }
        }
        self.deploys = all;
    }
}
