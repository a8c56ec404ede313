//! The stages of a node that is on trial. Until it is admitted it is drained, except for shadowed calls.

use std::sync::Arc;

use wardkeep_proto::v1::DeployStage as Stage;
use wardkeep_steward::Phase;

use super::Part;
use crate::{control::ControlLoop, serving::SLOW_START, trial::candidate, ward::HostedWard};

impl ControlLoop {
    /// Accepts shadowed calls once all wards that answer calls are ready. The release has failed if any ward does.
    pub(super) fn look_at_node(&mut self, part: &mut Part) {
        if !(Stage::Start..=Stage::Shadow).contains(&part.order.stage()) {
            self.setup.shadowed.store(None);
            part.report.reached = true;
            return;
        }
        let wards = &self.setup.host.wards;
        let serving = || wards.iter().filter(|it| it.ward.answers_calls() && !it.ward.spec.manual_start);
        let is_ready = |it: &HostedWard| {
            it.phase == Phase::Running && it.copies().is_none_or(|it| it.ready >= it.wanted)
        };
        let incarnations = serving().map(|it| it.number).sum();
        let is_all_ready = serving().all(is_ready);
        // A ward that is restarted at once may never be seen down.
        let has_failed = |it: &&HostedWard| it.failed || it.copies().is_some_and(|it| it.cannot_start);
        let waited = self.now().saturating_sub(part.ordered_at);
        let is_late =
            |it: &&HostedWard| !is_ready(it) && waited > it.ward.spec.start_timeout.unwrap_or(SLOW_START);
        if let Some(failed) = wards.iter().find(has_failed) {
            let why = failed.copies().map(|it| it.problem).filter(|it| !it.is_empty());
            let why = why.or_else(|| Some(failed.more.as_ref()?.status.clone())).unwrap_or_default();
            part.report.failure = format!("ward {}: {why}", failed.ward.name());
        } else if part.incarnations.is_some_and(|before| before != incarnations || !is_all_ready) {
            part.report.failure = "a ward or one of its copies has ended".to_owned();
        } else if let Some(late) = serving().find(is_late) {
            part.report.failure = format!("ward {} does not become ready", late.ward.name());
        } else if is_all_ready && !part.report.interrupted && !part.report.reached {
            (part.incarnations, part.report.reached) = (Some(incarnations), true);
            self.setup.shadowed.store(Some(Arc::new(part.order.clone())));
        }
    }

    /// Takes the node into service, if it still has the release that has passed.
    pub(super) fn admit(&mut self, part: &mut Part) -> Result<(), String> {
        if part.order.release != self.setup.info.release {
            return Err("it has restarted with another release".to_owned());
        }
        if std::mem::take(&mut self.setup.info.on_trial) {
            let pass = candidate::pass(&self.setup.host.state);
            pass.write(part.order.release.as_bytes());
            if let Some(why) = pass.failure() {
                tracing::warn!(
                    "after a restart, this node takes no calls until it reaches its supervisor: {why}"
                );
            }
            self.drain(false);
        }
        Ok(())
    }
}
