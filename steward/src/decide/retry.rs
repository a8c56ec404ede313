//! Tries quarantined wards and groups again, with one start each time and growing pauses.
//!
//! A ward without a group is tried on its own. Other wards are tried with their outermost group. Only a quarantine
//! that was [planned with tries](Steward::plan_retry), or [handed over](Steward::expect_retry) with them, is
//! ever lifted here.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    state::{Ending, Group, Intent, Pending, Stage, Tries, Ward, seconds},
    steward::Steward,
    timing::{Key, retry_pause},
    types::{Cause, Member, Phase, Retry, Time, Verdict, WardId, What},
};

/// A try has succeeded when the wards have run twice as long as before their last failure, plus this time.
const MIN_PROOF: Duration = Duration::from_secs(2);
const MAX_PROOF: Duration = Duration::from_mins(1);

/// If a ward is quarantined again this soon after it has recovered, its pauses go on growing.
const RELAPSE_WITHIN: Duration = Duration::from_mins(1);

impl Steward {
    /// Tries what it quarantines again: after 10 s, then at doubling pauses of up to 5 minutes. Without this, or with
    /// [`WardRules::stays_quarantined`](crate::WardRules::stays_quarantined), a quarantine lasts until an operator
    /// lifts it, as in OTP.
    #[must_use]
    pub fn with_retries(mut self) -> Self {
        self.retries = true;
        self
    }

    /// Takes over the tries that another steward has planned for a quarantine. Call it before the step in which the
    /// wards appear. Tries that this steward has planned take precedence.
    pub fn expect_retry(&mut self, of: Member, retry: Retry) {
        self.expected_retries.insert(of, retry);
    }

    /// The tries of a ward that is quarantined or is being tried. `None` also if its quarantine has no end.
    pub fn retry(&self, id: &WardId) -> Option<Retry> {
        let retry = self.retry_of(&self.unit_of(id)?)?;
        let ward = self.wards.get(id)?;
        (is_quarantined(ward) || retry.due.is_none() && ward.intent == Intent::Up).then_some(retry)
    }

    /// If a quarantined ward will be tried again: the tries so far, and the time from `now` until the next.
    pub fn next_try(&self, id: &WardId, now: Time) -> Option<(u32, Duration)> {
        let retry = self.retry(id)?;
        Some((retry.tries, retry.due?.saturating_sub(now)))
    }

    /// Like [`retry`](Self::retry), for a group.
    pub fn group_retry(&self, name: &str) -> Option<Retry> {
        let group = self.groups.get(name).filter(|group| group.parent.is_none())?;
        let retry = self.retry_of(&Member::Group(group.spec.name.clone()))?;
        (group.gave_up || retry.due.is_none()).then_some(retry)
    }

    fn retry_of(&self, unit: &Member) -> Option<Retry> {
        let Tries { count: tries, stage } = *self.tries.get(unit)?;
        match stage {
            Stage::Waiting { due } => Some(Retry { tries, due: Some(due) }),
            Stage::Trying => Some(Retry { tries, due: None }),
            Stage::Started | Stage::Recovered { .. } => None,
        }
    }

    /// What a ward is tried with. `None` if nothing is being tried at all, which is the usual case.
    fn unit_of(&self, id: &WardId) -> Option<Member> {
        (!self.tries.is_empty()).then(|| self.outermost(id))
    }

    fn outermost(&self, id: &WardId) -> Member {
        let group = self.groups_of(id).last();
        group.map_or_else(|| Member::Ward(id.clone()), |group| Member::Group(group.spec.name.clone()))
    }

    fn may_retry(&self, unit: &Member) -> bool {
        let stays = |id: &WardId| self.rules.get(id).is_some_and(|rules| rules.stays_quarantined);
        self.retries && !self.wards_of_member(unit).iter().any(stays)
    }

    /// Plans the next try of what is being quarantined. Returns false if there is none.
    pub(crate) fn plan_retry(&mut self, unit: Member) -> bool {
        if !self.may_retry(&unit) {
            self.tries.remove(&unit);
            return false;
        }
        let count = self.tries.get(&unit).map_or(0, |tries| tries.count);
        let due = self.now.saturating_add(retry_pause(count, self.config.seed, &format!("{unit:?}")));
        self.set_tries(unit, count, Stage::Waiting { due });
        true
    }

    fn set_tries(&mut self, unit: Member, count: u32, stage: Stage) {
        self.tries.insert(unit.clone(), Tries { count, stage });
        self.touched_tries.insert(unit);
    }

    /// A node reports a ward as quarantined. If this steward has lifted that quarantine, the start has not reached the
    /// node. The other wards may have recovered long ago, so it needs a try of its own.
    pub(crate) fn expect_missed_try(&mut self, id: &WardId, is_same_boot: bool) {
        let Some(ward) = self.wards.get(id) else { return };
        let is_missed = match (ward.intent, &ward.pending) {
            // A start by an operator needs no try.
            (Intent::Up, Some(pending)) => !(pending.free && is_same_boot),
            (Intent::Up, None) => ward.phase == Phase::Starting && !ward.live,
            // Its group has ended before its turn came. After a new boot, only the node's report is left of it.
            (Intent::Ended | Intent::Resting, _) => !is_same_boot && ward.phase == Phase::Stopped,
            (Intent::Down | Intent::Quarantined, _) => false,
        };
        let unit = self.outermost(id);
        let tries = match self.tries.get(&unit) {
            None => 0,
            Some(Tries { count, stage: Stage::Recovered { .. } }) => *count,
            Some(_) => return,
        };
        if is_missed {
            self.expected_retries.entry(unit).or_insert(Retry { tries, due: None });
        }
    }

    /// Applies what [`Self::expect_retry`] was told about a ward that appears in this phase.
    pub(crate) fn recall_retry(&mut self, id: &WardId, phase: Phase) {
        let is_lost = || phase == Phase::Quarantined || self.wards.get(id).is_some_and(is_quarantined);
        if self.expected_retries.is_empty() || !is_lost() {
            return;
        }
        let unit = self.outermost(id);
        for told in [Member::Ward(id.clone()), unit.clone()] {
            let Some(Retry { tries, due }) = self.expected_retries.remove(&told) else { continue };
            let is_planned = self.retry_of(&unit).is_some_and(|retry| retry.due.is_some());
            if !is_planned && self.may_retry(&unit) {
                self.set_tries(unit.clone(), tries, Stage::Waiting { due: due.unwrap_or(self.now) });
            }
        }
    }

    /// A quarantined ward runs: its node has tried it while it was alone, or has a new process. That counts as a try.
    pub(crate) fn adopt_try(&mut self, id: &WardId) {
        let Some(unit) = self.unit_of(id).filter(|_| self.wards.get(id).is_some_and(is_quarantined)) else {
            return;
        };
        // It runs only because the quarantine has not stopped it yet.
        if self.is_ending(id) || self.wards.get(id).is_some_and(|ward| ward.order.is_some()) {
            return;
        }
        let Some(Retry { tries, due }) = self.retry_of(&unit) else { return };
        self.begin_try(&unit, tries + u32::from(due.is_some()));
        self.lift(id);
    }

    /// Whether the outermost group of this ward has given up, still stops its wards, and will be tried again.
    pub(crate) fn is_entering_quarantine(&self, id: &WardId) -> bool {
        let tries = self.unit_of(id).and_then(|unit| self.tries.get(&unit));
        let end = self.groups_of(id).last().and_then(|group| group.plan.as_ref()?.end.as_ref());
        tries.is_some_and(|tries| !matches!(tries.stage, Stage::Recovered { .. }))
            && end.is_some_and(|end| end.how != Ending::ShutDown)
    }

    /// Whether a try is planned for this ward, or for its outermost group.
    pub(crate) fn is_waiting_for_try(&self, id: &WardId) -> bool {
        self.unit_of(id).and_then(|unit| self.retry_of(&unit)).is_some_and(|retry| retry.due.is_some())
    }

    /// Whether a failure of this ward ends a try.
    pub(crate) fn is_on_trial(&self, id: &WardId) -> bool {
        self.unit_of(id).and_then(|unit| self.retry_of(&unit)).is_some_and(|retry| retry.due.is_none())
    }

    /// Gives a ward all its restarts, because an operator starts it.
    pub(crate) fn end_trial(&mut self, id: &WardId) {
        let unit = self.unit_of(id).filter(|_| self.is_on_trial(id));
        if let Some(tries) = unit.and_then(|unit| self.tries.get_mut(&unit)) {
            tries.stage = Stage::Started;
        }
    }

    /// Notes that the tries of a ward must be looked at again, because it has changed.
    pub(crate) fn touch_tries(&mut self, id: &WardId) {
        let unit = self.unit_of(id).filter(|unit| self.tries.contains_key(unit));
        self.touched_tries.extend(unit);
    }

    pub(crate) fn reindex_tries(&mut self) {
        for unit in std::mem::take(&mut self.touched_tries) {
            let at = self.next_step(&unit).map(|(at, _)| at);
            self.agenda.set(Key::Retry(unit), at);
        }
    }

    /// What to do next about the tries of a ward or group, and when. `None` until one of its wards changes.
    fn next_step(&self, unit: &Member) -> Option<(Time, Step)> {
        let stage = self.tries.get(unit)?.stage;
        let ids = self.wards_of_member(unit);
        let wards = || ids.iter().filter_map(|id| self.wards.get(id));
        let up = || wards().filter(|ward| ward.intent == Intent::Up);
        let is_lost = wards().any(is_quarantined);
        let can_try = wards().any(|ward| is_quarantined(ward) && ward.is_down() && self.ready(&ward.id.node))
            && !ids.iter().any(|id| self.is_ending(id));
        match stage {
            Stage::Recovered { at } => Some((at.saturating_add(RELAPSE_WITHIN), Step::Forget)),
            _ if !is_lost && up().next().is_none() => Some((self.now, Step::Forget)),
            _ if is_lost && !self.may_retry(unit) => Some((self.now, Step::Forget)),
            Stage::Waiting { due } if is_lost => can_try.then_some((due, Step::Try)),
            Stage::Waiting { .. } => Some((self.now, Step::Watch)),
            // Wards whose node was away at first.
            Stage::Trying | Stage::Started if can_try => Some((self.now, Step::Try)),
            Stage::Trying | Stage::Started => {
                let proven = |ward: &Ward| {
                    let before = ward.failures.as_ref().map_or(Duration::ZERO, |failures| failures.ran_for);
                    let proof = before.saturating_mul(2).saturating_add(MIN_PROOF).min(MAX_PROOF);
                    (ward.phase == Phase::Running).then(|| self.to_real(ward.since().saturating_add(proof)))
                };
                let times: Option<Vec<_>> =
                    up().filter(|ward| self.ready(&ward.id.node)).map(proven).collect();
                Some((times?.into_iter().max()?, Step::Recover))
            }
        }
    }

    pub(crate) fn wake_tries(&mut self, unit: Member) {
        self.touched_tries.insert(unit.clone());
        let Some((_, step)) = self.next_step(&unit).filter(|(at, _)| *at <= self.now) else { return };
        let Some(Tries { count, stage }) = self.tries.get(&unit).copied() else { return };
        match step {
            Step::Forget => drop(self.tries.remove(&unit)),
            Step::Watch => self.set_tries(unit, count, Stage::Started),
            Step::Try => self.try_again(&unit, count + u32::from(matches!(stage, Stage::Waiting { .. }))),
            Step::Recover => self.recover(unit, count),
        }
    }

    fn begin_try(&mut self, unit: &Member, count: u32) {
        self.set_tries(unit.clone(), count, Stage::Trying);
        if let Member::Group(name) = unit {
            self.change_groups(&self.subtree(name), Group::begin_try);
        }
    }

    /// Starts the quarantined wards all at once. Those that have an order keep it: see [`order`](super::order).
    fn try_again(&mut self, unit: &Member, count: u32) {
        let is_due = |id: &WardId| {
            self.ready(&id.node)
                && self.wards.get(id).is_some_and(|ward| is_quarantined(ward) && ward.is_down())
        };
        let due: Vec<_> = self.wards_of_member(unit).into_iter().filter(is_due).collect();
        self.begin_try(unit, count);
        let cause = Cause::because(format!("try {count} after its quarantine"));
        for id in due {
            self.reset_restarts(&id);
            self.wait(&id, Pending { due: Some(self.now), cause: cause.clone(), free: false, ticket: None });
        }
    }

    /// Ends a try that has succeeded. What was wrong may be over for wards of the same name, too.
    fn recover(&mut self, unit: Member, count: u32) {
        let (now, active_now, wards) = (self.now, self.active_now(), self.wards_of_member(&unit));
        let is_lost = wards.iter().any(|id| self.wards.get(id).is_some_and(is_quarantined));
        self.set_tries(
            unit,
            count,
            if is_lost { Stage::Waiting { due: now } } else { Stage::Recovered { at: now } },
        );
        let mut replicas = BTreeSet::new();
        for id in &wards {
            let Some(ward) = self.wards.get(id).filter(|ward| ward.phase == Phase::Running) else { continue };
            let ran = seconds(Duration::from_secs(active_now.saturating_sub(ward.since()).as_secs()));
            let cause = Cause::because(format!("it has run for {ran} after its quarantine"));
            self.note(None, Some(id), What::WardVerdict(Verdict::Healthy), cause);
            let others = self.nodes.keys().map(|node| WardId::new(node.clone(), id.ward.clone()));
            let lost = others.filter(|other| self.wards.get(other).is_some_and(is_quarantined));
            replicas.extend(lost.map(|other| self.outermost(&other)));
        }
        for unit in replicas {
            if let Some(Retry { tries, due: Some(_) }) = self.retry_of(&unit) {
                self.set_tries(unit, tries, Stage::Waiting { due: now });
            }
        }
    }
}

enum Step {
    Try,
    /// An operator has started it.
    Watch,
    Recover,
    Forget,
}

fn is_quarantined(ward: &Ward) -> bool {
    ward.intent == Intent::Quarantined
}
