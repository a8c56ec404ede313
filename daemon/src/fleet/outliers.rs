//! Finds a ward that fails calls which the wards of the same name on other nodes answer. [`Siblings`] has the rule.
//!
//! Nodes are unlike on purpose, so slowness and missed deadlines make no outlier here. Neither do the failures of a
//! dependency.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use wardkeep_proto::v1;
use wardkeep_server::wire::MAX_FAILURE_RATE;
use wardkeep_steward::{Cause, Phase, Siblings, Standing, Steward, Time, WardId};

use crate::fleet::node_record::Nodes;

/// Time between two judgements.
const INTERVAL: Duration = Duration::from_millis(250);

/// The wards that have had calls, by name.
#[derive(Default)]
pub(crate) struct Outliers {
    services: BTreeMap<Arc<str>, Service>,
    next_judgement: Time,
}

#[derive(Default)]
struct Service {
    /// By node.
    siblings: Siblings<Arc<str>>,
    /// The node whose ward is being restarted.
    replacing: Option<Arc<str>>,
    /// The nodes that only observe, and whose wards would have been restarted.
    observed: Vec<Arc<str>>,
}

impl Outliers {
    /// Takes the calls that a ward has had since it was as `known`.
    pub(crate) fn observe(&mut self, now: Time, id: &WardId, known: &v1::Ward, results: &v1::Results) {
        // Its node is dealing with a bad copy.
        if results.copies.iter().any(|copy| copy.avoided) {
            return;
        }
        let siblings = &mut self.services.entry(id.ward.clone()).or_default().siblings;
        siblings
            .tolerate(known.spec.as_ref().and_then(|spec| spec.max_failure_rate).unwrap_or(MAX_FAILURE_RATE));
        let counts = |it: &v1::CallResults| {
            let excused = it.missed_deadlines_total.saturating_add(it.excused_total);
            [it.calls_total, it.failures_total].map(|total| total.saturating_sub(excused))
        };
        for method in &results.methods {
            let before = known.results.iter().flat_map(|it| &it.methods).find(|it| it.name == method.name);
            // After a new connection, the totals may be of any age.
            let Some(before) = before.map(counts).or((method.calls == method.calls_total).then_some([0, 0]))
            else {
                continue;
            };
            let [calls, failures] = [0, 1].map(|i| counts(method)[i].saturating_sub(before[i]));
            let excused = if results.one_caller_fails { failures.min(calls) } else { 0 };
            siblings.called(now, &id.node, &method.name, calls - excused, failures - excused);
        }
    }

    /// The wards to restart now, at most one of each name.
    pub(crate) fn due_for_restart(
        &mut self,
        now: Time,
        nodes: &Nodes,
        steward: &Steward,
    ) -> Vec<(WardId, Cause)> {
        if now < self.next_judgement {
            return Vec::new();
        }
        self.next_judgement = now + INTERVAL;
        let mut due = Vec::new();
        self.services.retain(|name, Service { siblings, replacing, observed }| {
            let id = |node: &Arc<str>| WardId::new(node.clone(), name.clone());
            let phase = |node: &Arc<str>| steward.ward(&id(node)).map(|view| view.phase);
            replacing.take_if(|node| {
                !matches!(phase(node), Some(Phase::Stopping | Phase::Backoff | Phase::Starting))
            });
            let is_left = siblings.retain(|node| phase(node) == Some(Phase::Running));
            siblings.judge(now);
            observed.retain(|node| matches!(siblings.standing(node), Standing::Convicted(_)));
            let to_restart = |node: &Arc<str>| {
                if observed.contains(node) {
                    return None;
                }
                let Standing::Convicted(evidence) = siblings.standing(node) else { return None };
                let ward = nodes.get(node)?.ward(name).filter(|ward| !is_kept(ward))?;
                let failure = ward.results.as_ref().and_then(|it| it.all.as_ref()?.failure.as_ref());
                let error_id = failure.map(|error| error.id.as_str().into());
                Some((id(node), Cause { error_id, ..Cause::because(format!("it {evidence}")) }))
            };
            due.extend(siblings.suspects().filter(|_| replacing.is_none()).find_map(to_restart));
            is_left || replacing.is_some()
        });
        due
    }

    /// Notes that a ward is being restarted because it is an outlier.
    pub(crate) fn replaced(&mut self, now: Time, id: &WardId) {
        if let Some(service) = self.services.get_mut(&id.ward) {
            service.siblings.replaces(now, id.node.clone());
            service.replacing = Some(id.node.clone());
        }
    }

    /// Notes that an outlier is left running because of `--observe`.
    pub(crate) fn left_running(&mut self, id: &WardId) {
        if let Some(service) = self.services.get_mut(&id.ward) {
            service.observed.push(id.node.clone());
        }
    }

    /// Why an outlier is not restarted, for operators.
    pub(crate) fn why_kept(&self, id: &WardId, ward: &v1::Ward) -> Option<String> {
        let service = self.services.get(&id.ward)?;
        match service.siblings.standing(&id.node) {
            Standing::Convicted(evidence) if service.observed.contains(&id.node) => {
                Some(format!("it {evidence}; it is not restarted, because of --observe"))
            }
            Standing::Hopeless(evidence) => {
                Some(format!("it {evidence}, also after a restart; it is left running"))
            }
            Standing::Convicted(evidence) if is_kept(ward) => {
                Some(format!("it {evidence}; its settings allow no restart"))
            }
            _ => None,
        }
    }
}

fn is_kept(ward: &v1::Ward) -> bool {
    ward.spec.as_ref().is_some_and(|spec| spec.kept_when_failing || spec.restart() == v1::Restart::Temporary)
}
