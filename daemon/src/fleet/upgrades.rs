//! Tells nodes to hand over to a successor, and records how that has ended (decision 22).

use wardkeep_proto::v1::{self, EventKind, command::Kind};
use wardkeep_report::upgrades;
use wardkeep_server::{config_diff::sentence, deploys::Subject};
use wardkeep_steward::Cause;

use crate::{
    error::SupervisorError,
    fleet::{messages::ConfigRequest, state::Fleet},
};

impl Fleet {
    pub(super) fn upgrade(&mut self, node: &str, cause: &Cause, actor: &str) -> Result<(), SupervisorError> {
        self.check_upgradable(node)?;
        self.record_event(EventKind::Operator, node, format!("upgrade {}", cause.reason), actor);
        self.command(node, Kind::Upgrade(v1::UpgradeOrder { same_program: false }), cause);
        Ok(())
    }

    /// Has each `wardkeep up` apply the changes to `[proxy]`.
    pub(super) fn apply_to_proxy(
        &mut self,
        changes: &[v1::ConfigChange],
        wanted: &ConfigRequest,
    ) -> Result<(), SupervisorError> {
        let of_up = self.nodes.values().map(|record| &record.info).filter(|it| upgrades::is_part_of_up(it));
        let nodes = Vec::from_iter(of_up.filter_map(|it| self.reachable_node(&it.name).ok()));
        if nodes.is_empty() {
            return Err(SupervisorError::Unfit(
                "[proxy] cannot change while `up` starts; try again".to_owned(),
            ));
        }
        self.check_up_is_not_upgrading()?;
        nodes.iter().try_for_each(|node| self.check_upgradable(node))?;

        for node in &nodes {
            for change in changes {
                let text = format!("applying {}: {}", sentence(change), wanted.cause.reason);
                self.record_event(EventKind::Operator, node, text, &wanted.actor);
            }
            self.command(node, Kind::Upgrade(v1::UpgradeOrder { same_program: true }), &wanted.cause);
        }
        Ok(())
    }

    /// This supervisor is about to end then, so it could not see a change through. The command asks the next one.
    pub(super) fn check_up_is_not_upgrading(&self) -> Result<(), SupervisorError> {
        let connected = self.nodes.values().filter(|record| record.session.is_some());
        let is_upgrading = connected.flat_map(|it| &it.info.upgrades).any(|it| it.part_of_up && it.under_way);
        if is_upgrading { Err(SupervisorError::Upgrading) } else { Ok(()) }
    }

    fn check_upgradable(&self, node: &str) -> Result<(), SupervisorError> {
        self.reachable_node(node)?;
        if self.nodes.get(node).is_none_or(|record| record.info.upgrades.is_none()) {
            return Err(SupervisorError::Unfit(upgrades::needs_restart(node)));
        }
        match self.deploys.any_running() {
            Some(deploy) => self.check_not_deployed(Subject::of(deploy)),
            None => Ok(()),
        }
    }

    pub(super) fn upgrade_changed(&mut self, node: &str, state: v1::UpgradeState) {
        if !state.under_way {
            let text = upgrades::outcome(state.outcome(), &state.program, &state.why);
            self.record_event(EventKind::Operator, node, text, "");
        }
        if let Some(record) = self.nodes.get_mut(node) {
            record.info.upgrades = Some(Box::new(state));
        }
        self.snapshots.state_changed = true;
    }
}
