//! Restarts the wards of a node one after the other, so that they run with their new configuration.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use wardkeep_proto::v1;
use wardkeep_steward::{Cause, Event, Phase, Steward, WardId};

use crate::fleet::{
    decision::{Decision, Requester},
    node_record::{Nodes, session},
};

/// A ward that does not run this long after its restart ends the rollout.
const RESTART_TIMEOUT: Duration = Duration::from_mins(10);

/// Rolling restarts, by node.
#[derive(Default)]
pub(crate) struct Rollouts(BTreeMap<Arc<str>, Rollout>);

/// The wards of one node that are restarted one after the other.
struct Rollout {
    /// Wards that are still to be restarted.
    waiting: VecDeque<WardId>,
    /// The ward that is being restarted, its incarnation before the restart, and when the restart was
    /// requested.
    current: Option<(WardId, u64, Instant)>,
    cause: Cause,
    actor: String,
}

impl Rollouts {
    /// Plans to restart these wards. This replaces a rollout that is under way. Wards that it has not
    /// restarted yet are in the new list, too.
    pub(crate) fn begin(&mut self, node: &Arc<str>, wards: &[String], cause: Cause, actor: String) {
        if !wards.is_empty() {
            let waiting = wards.iter().map(|ward| WardId::new(node.clone(), ward.as_str())).collect();
            self.0.insert(node.clone(), Rollout { waiting, current: None, cause, actor });
        }
    }

    /// Restarts the next ward of each node whose last one runs again.
    pub(crate) fn advance(&mut self, nodes: &Nodes, steward: &Steward) -> Vec<Decision> {
        let mut decisions = Vec::new();
        self.0.retain(|node, rollout| {
            let ready = match session(nodes, node) {
                Some(_) => rollout.is_ready(steward),
                // Its wards start with their new configuration when the node returns, if its process was
                // replaced. If only the connection broke, they still run with the old one.
                None => Err("the node disconnected during the restart of its wards".to_owned()),
            };
            match ready {
                Ok(false) => true,
                Ok(true) => {
                    let next = rollout.restart_next(steward);
                    let goes_on = next.is_some();
                    decisions.extend(next);
                    goes_on
                }
                Err(why) => {
                    decisions.push(rollout.end(node, why));
                    false
                }
            }
        });
        decisions
    }
}

impl Rollout {
    /// Whether the next ward can be restarted. Fails if the last one does not run with its new configuration.
    fn is_ready(&mut self, steward: &Steward) -> Result<bool, String> {
        let Some((ward, incarnation, since)) = &mut self.current else { return Ok(true) };
        let failed = |how| Err(format!("ward {} {how} with its new configuration", ward.ward));
        let view = steward.ward(ward);
        let has_restarted = view.as_ref().is_some_and(|view| view.incarnation > *incarnation);
        match view.map(|view| view.phase) {
            // It has left, or somebody has stopped it. Neither is a failure.
            None | Some(Phase::Stopped) => Ok(true),
            Some(Phase::Running) if has_restarted => Ok(true),
            Some(Phase::Quarantined) if has_restarted => failed("is quarantined"),
            // Its grace may be longer.
            Some(Phase::Stopping) => {
                *since = Instant::now();
                Ok(false)
            }
            Some(_) if since.elapsed() > RESTART_TIMEOUT => failed("does not run"),
            Some(_) => Ok(false),
        }
    }

    /// Restarts the next ward that is up or quarantined. `None` if there is none.
    fn restart_next(&mut self, steward: &Steward) -> Option<Decision> {
        loop {
            let ward = self.waiting.pop_front()?;
            if let Some(view) = steward.ward(&ward)
                && matches!(view.phase, Phase::Running | Phase::Starting | Phase::Quarantined)
            {
                self.current = Some((ward.clone(), view.incarnation, Instant::now()));
                let requester = Requester { actor: self.actor.clone(), ..Requester::default() };
                let event = Event::RestartWard { ward, cause: self.cause.clone() };
                return Some(Decision::Step { event, requester });
            }
        }
    }

    /// Records why the rollout ends, and which wards have not been restarted.
    fn end(&self, node: &Arc<str>, mut text: String) -> Decision {
        if !self.waiting.is_empty() {
            let left: Vec<_> = self.waiting.iter().map(|ward| &*ward.ward).collect();
            text = format!("{text}; not restarted: {}", left.join(", "));
        }
        let (node, actor) = (node.clone(), self.actor.clone());
        Decision::Record { kind: v1::EventKind::Operator, node, text, actor }
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_steward::{Config, ExitKind, WardReport, WardSpec};

    use super::*;
    use crate::fleet::node_record::tests::connected;

    /// The ward that is restarted next, or why the rollout ended.
    fn next(rollouts: &mut Rollouts, nodes: &Nodes, steward: &mut Steward) -> Option<String> {
        match rollouts.advance(nodes, steward).pop()? {
            Decision::Step { event, .. } => {
                let Event::RestartWard { ward, .. } = event.clone() else { panic!("{event:?}") };
                steward.step(Duration::from_secs(2), event);
                Some(ward.ward.to_string())
            }
            Decision::Record { text, .. } => Some(text),
            _ => panic!("another decision"),
        }
    }

    #[test]
    fn wards_are_restarted_one_after_the_other_for_as_long_as_the_node_is_connected() {
        let mut steward = Steward::new(Config::default());
        let running = |name: &str| WardReport {
            spec: WardSpec::new(name),
            phase: Phase::Running,
            incarnation: 1,
            held: false,
            failed: false,
            in_progress: 0,
        };
        let wards = ["a", "b", "c"].map(running).into();
        steward.step(
            Duration::from_secs(1),
            Event::NodeAttached { node: "n".into(), boot: 1, wards, groups: vec![] },
        );
        let (mut rollouts, mut nodes) = (Rollouts::default(), connected("n"));
        let wards = ["a", "gone", "b", "c"].map(str::to_owned);
        rollouts.begin(&"n".into(), &wards, Cause::default(), String::new());
        assert_eq!(next(&mut rollouts, &nodes, &mut steward).unwrap(), "a");
        assert_eq!(next(&mut rollouts, &nodes, &mut steward), None, "the first one does not run yet");
        let ward = || WardId::new("n", "a");
        let (kind, cause) = (ExitKind::Stopped, Cause::default());
        for event in [
            Event::WardExited { ward: ward(), incarnation: 1, kind, cause },
            Event::WardRunning { ward: ward(), incarnation: 2 },
        ] {
            steward.step(Duration::from_secs(3), event);
        }
        assert_eq!(next(&mut rollouts, &nodes, &mut steward).unwrap(), "b");
        nodes.values_mut().for_each(|record| record.session = None);
        let text = next(&mut rollouts, &nodes, &mut steward).unwrap();
        assert_eq!(text, "the node disconnected during the restart of its wards; not restarted: c");
        assert_eq!(next(&mut rollouts, &nodes, &mut steward), None);
    }
}
