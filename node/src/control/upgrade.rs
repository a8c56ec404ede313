//! The node's part of an upgrade in place (decision 22). The successor has the same boot ID, so to a supervisor the node has
//! only opened a new session.

use std::{future::pending, sync::atomic::Ordering::Relaxed, time::Duration};

use prost::Message as _;
use tokio::time::{Instant, timeout};
use wardkeep_process::handover::{Envelope, NOTE, NodeState, ProcessState, Stop, VERSION, WardState, millis};
use wardkeep_proto::v1::{self, node_message::Kind as Up};
use wardkeep_server::{
    config_diff::sentence,
    upgrade::{self, files::Manifest},
};
use wardkeep_steward::Phase;

use crate::{
    config::NodeConfig,
    control::{ControlLoop, GOODBYE_TIMEOUT, OWN_TASKS_TIMEOUT, Obstacle, SessionEvent, UpgradeStep},
};

/// Jobs may still arrive for so long after the supervisor was told to hold them back. Later ones are refused.
const LAST_JOBS: Duration = Duration::from_secs(1);

/// The same for commands.
const LAST_COMMANDS: Duration = Duration::from_millis(200);

/// A ward that takes longer to start is handed over as it is.
const LAST_STARTS: Duration = Duration::from_secs(10);

impl ControlLoop {
    pub(super) async fn take_upgrade_step(&mut self, step: UpgradeStep) {
        match step {
            UpgradeStep::Begin { file, asked_at, answer } => {
                self.report_upgrade(|state| state.under_way = true);
                let begun = match self.obstacle(file.as_ref(), asked_at) {
                    Some(obstacle) => Err(obstacle),
                    None => upgrade::begin_handover().ok_or(Obstacle::Lasting("it is stopping".to_owned())),
                };
                let _ = answer.send(begun.map(|manifest| (manifest, self.setup.host.longest_grace())));
            }
            UpgradeStep::HandOver(mut manifest, answer) => {
                self.hand_over(&mut manifest).await;
                let _ = answer.send(manifest);
                // Until the successor replaces this session, clients go on calling the node.
                while !matches!(self.session_events.recv().await, Some(SessionEvent::Lost(_)) | None) {}
                self.session.abort_all();
                pending().await
            }
            UpgradeStep::Report(outcome, why) => self.report_upgrade(|state| {
                state.under_way = false;
                state.count += 1;
                state.set_outcome(outcome);
                state.why = why;
            }),
        }
    }

    fn report_upgrade(&mut self, change: impl FnOnce(&mut v1::UpgradeState)) {
        let state = self.setup.info.upgrades.get_or_insert_default();
        change(state);
        let state = v1::UpgradeState::clone(state);
        self.send(Up::Upgrades(state));
    }

    fn obstacle(&self, file: Option<&NodeConfig>, asked_at: Instant) -> Option<Obstacle> {
        let passing = |why: &str| Some(Obstacle::Passing(why.to_owned()));
        let host = &self.setup.host;
        if !self.deploys.is_empty() {
            return Some(Obstacle::Lasting("a deploy is in progress; wait for it, or stop it".to_owned()));
        }
        if let Err(why) = self.check_no_release_command() {
            return passing(&why);
        }
        if self.applying.is_some() || !self.config_reads.is_empty() || !self.restart_checks.is_empty() {
            return passing("another change is in progress; try again when that is done");
        }
        // The successor reads the file, and takes its wards for those that run.
        let changes = file.map_or_default(|file| self.changes_to(file));
        if let Some(change) = changes.iter().find(|it| it.effect() == v1::ConfigEffect::Refused) {
            let v1::ConfigChange { key, note, .. } = change;
            return Some(Obstacle::Lasting(format!(
                "an upgrade cannot change {key}; take that back, or {note}"
            )));
        }
        if let Some(change) = changes.iter().find(|it| !it.overridden) {
            return Some(Obstacle::Lasting(format!(
                "its file has a change that is not applied: {}; apply or deploy it, or take it back",
                sentence(change)
            )));
        }
        if let Some(ward) = host.outdated().first() {
            return passing(&format!(
                "ward {ward} still runs with old settings; run `wardkeep config apply`"
            ));
        }
        // The successor reads the releases from their files.
        if host.state.is_writing() {
            return passing("its releases are waiting for the disk; try again when that is less busy");
        }
        // The next steward would not know what is to follow, such as the restart of a group.
        if let Some(hosted) = host.wards.iter().find(|hosted| hosted.phase == Phase::Stopping) {
            return passing(&format!("ward {} is stopping; try again when it has", hosted.ward.name()));
        }
        // A command may be waiting for a start, or be on its way. It would lose the supervisor in `up`.
        let is_starting = host.wards.iter().any(|hosted| hosted.phase == Phase::Starting);
        if self.setup.is_part_of_up
            && asked_at.elapsed() < if is_starting { LAST_STARTS } else { LAST_COMMANDS }
        {
            return passing("a ward is starting");
        }
        // The successor would know neither the access rules nor the other nodes.
        if self.setup.supervisor.is_some() && !self.welcomed {
            return passing("it is not connected to its supervisor; start that first");
        }
        if host.home.jobs.get().is_some_and(|jobs| !jobs.is_empty() || asked_at.elapsed() < LAST_JOBS) {
            return passing(
                "a long job is running; wait for it, and hold back others with `wardkeep job pause`",
            );
        }
        None
    }

    async fn hand_over(&mut self, manifest: &mut Manifest) {
        let _ = timeout(GOODBYE_TIMEOUT, self.send_last_errors()).await;
        self.setup.leadership.resign();
        self.pending_actions.clear();
        let wards = self.setup.host.hand_over().await;
        self.settle();
        self.report();
        let _ = timeout(OWN_TASKS_TIMEOUT, self.output_requests.finish_writing(&self.setup.host)).await;
        self.setup.host.home.fatal_requests.close();

        let setup = &self.setup;
        manifest.numbered.extend(wards.iter().flat_map(WardState::processes).flat_map(ProcessState::files));
        let stop = |slot| {
            let program = setup.host.at(slot)?.ward.program()?;
            Some(Stop {
                pids: wards.iter().find(|it| it.slot == slot)?.processes().map(|it| it.pid).collect(),
                signal: program.stop_signal as i32,
                stops_children: program.stops_children,
                grace_ms: millis(setup.host.grace(slot)),
            })
        };
        let stops = setup.host.stop_order(&setup.leadership.groups).into_iter().filter_map(stop).collect();
        let state = NodeState {
            info: setup.info.clone(),
            wards,
            next_slot: setup.host.next_slot,
            is_draining: setup.draining.load(Relaxed),
            epoch: setup.leadership.epoch,
            event_sequence: setup.leadership.sequence,
        };
        let upgrades = setup.info.upgrades.as_ref().map_or(0, |it| it.count);
        let envelope = Envelope { version: VERSION, state: state.encode_to_vec(), stops, upgrades };
        manifest.add_note(NOTE, envelope.encode_to_vec());
    }

    /// Returns whether there was one whose programs go on.
    pub(super) fn take_over_from_predecessor(&mut self) -> bool {
        let setup = &mut *self.setup;
        let Some(Ok(state)) = setup.inheritance.take().map(|it| it.state) else { return false };
        setup.leadership.epoch = state.epoch;
        setup.leadership.sequence = state.event_sequence;
        setup.draining.store(state.is_draining, Relaxed);
        setup.host.take_over(state.wards, state.next_slot);
        self.settle();
        true
    }
}
