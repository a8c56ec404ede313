//! Groups: which wards are restarted together, when a group gives up or shuts down, and how its parent
//! reacts. How a restart of several wards is carried out is in `plan`.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use crate::{
    state::{AfterStop, Ending, Group, GroupStop, Intent, Member, Pending, Plan, Ward},
    steward::Steward,
    types::{
        AutoShutdown, Backoff, Cause, GroupSpec, INTENSITY, PERIOD, Phase, Reach, Restart, Strategy, Time,
        Verdict, WardId, What,
    },
};

impl Steward {
    /// Handles a ward that is down and should be restarted: counts the restart, and restarts all members that
    /// it affects.
    pub(crate) fn failed(&mut self, id: &WardId, cause: Cause) {
        let Some(ward) = self.wards.get(id) else { return };
        let Some(name) = ward.group().cloned() else { return self.failed_alone(id, cause) };
        if self.is_entering_quarantine(id) {
            // An operator has started it meanwhile. The next try starts only wards that are quarantined.
            self.quarantine(id);
        } else if self.is_ending(id) {
            self.end_ward(id);
        } else if self.groups.get(&name).is_some_and(|group| group.gave_up) {
            self.gave_up_before(&name, id, cause);
        } else if let Some(name) = self.names_of_groups(id).pop().filter(|_| self.is_on_trial(id)) {
            self.quarantine_group(&name, 0, id, &cause);
            self.end_group(&name, GroupStop { how: Ending::GaveUp { recent: 0 }, ward: id.clone() }, cause);
        } else if !self.is_end_expected(id, &cause) {
            self.member_failed(&name, &Member::Ward(id.clone()), id, cause);
        }
    }

    /// Handles the failure of a ward without a group. Each has its own restart limit and backoff, and if the
    /// steward gives up, only that ward is quarantined.
    fn failed_alone(&mut self, id: &WardId, cause: Cause) {
        let (now, seed, at, on_trial) = (self.now, self.config.seed, self.out.len(), self.is_on_trial(id));
        let Some(failures) = self.ward_mut(id).map(|ward| ward.failures_mut()) else { return };
        let recent = if on_trial { 0 } else { failures.restarts.add(now, PERIOD) };
        if on_trial || recent > INTENSITY {
            self.plan_retry(Member::Ward(id.clone()));
            let reach = Reach { ends: vec![id.clone()], ..Reach::default() };
            self.note_reach(at, id, What::WardGaveUp { recent }, cause, reach);
            return self.quarantine(id);
        }
        let delay = failures.streak.next(&Backoff::default(), now, seed, &id.to_string());
        let due = Some(now.saturating_add(delay));
        self.wait(id, Pending { due, cause: cause.clone(), free: false, ticket: None });
        let reach = Reach { starts: vec![id.clone()], ..Reach::default() };
        self.note_reach(at, id, What::WardRestart { recent, intensity: INTENSITY, delay }, cause, reach);
    }

    /// Whether a plan was about to stop this ward, which is down now. If so, the plan decides what follows,
    /// and the exit is not a failure.
    pub(crate) fn is_end_expected(&mut self, id: &WardId, cause: &Cause) -> bool {
        // As long as the plan is still stopping wards.
        let expected = self.plans_for(id).any(|plan| !plan.stops.is_empty() && plan.includes(id));
        if expected && self.will_start(id) {
            self.wait(id, Pending { due: None, cause: cause.clone(), free: false, ticket: None });
        } else if expected {
            self.rest(id);
        }
        expected
    }

    /// Handles a member of a group that is down and should be restarted. `ward` is the ward that caused it.
    fn member_failed(&mut self, name: &Arc<str>, member: &Member, ward: &WardId, cause: Cause) {
        let now = self.now;
        let Some(group) = self.groups.get_mut(name) else { return };
        let GroupSpec { strategy, intensity, period, .. } = group.spec;
        let recent = group.restarts.add(now, period);
        if recent > intensity {
            return self.give_up(name, recent, ward, cause);
        }
        let delay = self.pause_before(name, member);
        let due = now.saturating_add(delay);
        let alone = strategy == Strategy::OneForOne;
        let at = self.out.len();
        let what = match member {
            Member::Ward(id) => {
                let due = alone.then_some(due);
                self.wait(id, Pending { due, cause: cause.clone(), free: false, ticket: None });
                What::WardRestart { recent, intensity, delay }
            }
            Member::Group(group) => What::GroupRestart { group: group.clone(), recent, intensity, delay },
        };
        let (starts, groups) = match member {
            Member::Ward(id) if alone => (vec![id.clone()], Vec::new()),
            Member::Group(group) if alone => {
                let (concerned, groups) = (self.concerned_anew(group), self.subtree(group));
                (self.plan_restart(group, &groups, &concerned, due, cause.clone()), groups)
            }
            _ => {
                let affected = self.affected(name, member);
                let concerned = affected.iter().flat_map(|member| self.concerned(member)).collect();
                let groups = affected.iter().filter_map(|member| match member {
                    Member::Group(name) => Some(self.subtree(name)),
                    Member::Ward(_) => None,
                });
                let groups: Vec<_> = groups.flatten().collect();
                let starts = self.plan_restart(name, &groups, &concerned, due, cause.clone());
                self.retire_temporary(&affected);
                (starts, groups)
            }
        };
        let reach = Reach { starts, groups, counts_for: Some(name.clone()), ..Reach::default() };
        self.note_reach(at, ward, what, cause, reach);
    }

    /// The delay before the restart of a member: from the backoff of its group and the member's own failures
    /// in a row.
    fn pause_before(&mut self, name: &Arc<str>, member: &Member) -> Duration {
        let (now, seed) = (self.now, self.config.seed);
        let Some(backoff) = self.groups.get(name).map(|group| group.spec.backoff) else {
            return Duration::ZERO;
        };
        match member {
            Member::Ward(id) => self
                .ward_mut(id)
                .map(|ward| ward.failures_mut().streak.next(&backoff, now, seed, &id.to_string())),
            Member::Group(name) => {
                let before = self.memory.restarted.remove(name).unwrap_or_default();
                self.groups.get_mut(name).map(|group| {
                    before.into_iter().for_each(|at| group.streak.recall(&backoff, at));
                    group.streak.next(&backoff, now, seed, name)
                })
            }
        }
        .unwrap_or_default()
    }

    /// The members that a failure affects, in start order, including the one that failed.
    fn affected(&self, name: &str, failed: &Member) -> Vec<Member> {
        let mut members = self.members(name);
        let strategy = self.groups.get(name).map_or_default(|group| group.spec.strategy);
        match (strategy, members.iter().position(|member| member == failed)) {
            (Strategy::OneForAll, _) => members,
            (Strategy::RestForOne, Some(at)) => members.split_off(at),
            (Strategy::OneForOne, Some(at)) => vec![members.swap_remove(at)],
            (_, None) => Vec::new(),
        }
    }

    /// The wards of a member, and whether a restart of other members starts them.
    fn concerned(&self, member: &Member) -> Concerned {
        match member {
            Member::Ward(id) => {
                let follows = self.wards.get(id).is_some_and(|ward| ward.follows_group());
                [(id.clone(), follows)].into()
            }
            Member::Group(name) => {
                let again = self.groups.get(name).is_some_and(|g| g.spec.restart != Restart::Temporary);
                let mut concerned = self.concerned_anew(name);
                concerned.values_mut().for_each(|follows| *follows &= again);
                concerned
            }
        }
    }

    /// The wards of a group, and whether a restart of the whole group starts them.
    fn concerned_anew(&self, name: &str) -> Concerned {
        let follows = |id: &WardId| self.wards.get(id).is_some_and(|ward| ward.follows_anew());
        self.wards_in(name).into_iter().map(|id| (id.clone(), follows(&id))).collect()
    }

    /// Plans a restart in the group `name` for all wards that a failure affects. It takes over what an
    /// earlier plan had not done yet. `groups` are restarted as a whole. Returns the wards that are to start.
    pub(crate) fn plan_restart(
        &mut self,
        name: &Arc<str>,
        groups: &[Arc<str>],
        concerned: &Concerned,
        due: Time,
        cause: Cause,
    ) -> Vec<WardId> {
        let earlier = self.groups.get_mut(name).and_then(|group| group.plan.take());
        let due = earlier.as_ref().map_or(due, |plan| plan.due.max(due));
        let earlier: BTreeSet<_> = earlier.into_iter().flat_map(|plan| plan.starts).collect();
        self.change_groups(groups, Group::renew);
        for (id, _) in concerned.iter().filter(|(_, starts)| **starts) {
            self.want_again(id);
        }
        let (mut stops, mut starts) = (Vec::new(), Vec::new());
        for id in self.wards_in(name).into_iter().filter(|id| self.ready(&id.node)) {
            let follows = concerned.get(&id);
            if follows.is_some() && self.wards.get(&id).is_some_and(|ward| !ward.is_down()) {
                stops.push(id.clone());
            }
            if follows == Some(&true) || earlier.contains(&id) {
                starts.push(id);
            }
        }
        for id in &starts {
            // A ward that was waiting for its own restart now waits for the plan.
            if self.wards.get(id).is_some_and(|ward| ward.is_down()) {
                self.wait(id, Pending { due: None, cause: cause.clone(), free: false, ticket: None });
            }
        }
        // Wards on disconnected nodes are no longer part of any plan.
        let out_of_reach = concerned.iter().filter(|(_, starts)| **starts).map(|(id, _)| id).chain(&earlier);
        for id in out_of_reach.filter(|id| !self.ready(&id.node)).cloned().collect::<Vec<_>>() {
            self.release(&id);
        }
        let below = groups.iter().filter(|group| *group != name).cloned().collect();
        if let Some(group) = self.groups.get_mut(name) {
            group.plan = Some(Plan { stops, starts: starts.clone().into(), due, cause, below, end: None });
        }
        self.dirty.insert(name.clone());
        for (id, _) in concerned.iter().filter(|(_, starts)| !**starts) {
            self.rest_if_forgotten(id);
        }
        starts
    }

    /// Keeps a ward down that was going to be restarted, but is not part of the new plan.
    fn rest_if_forgotten(&mut self, id: &WardId) {
        if self.will_start(id) {
            return;
        }
        let Some(ward) = self.ward_mut(id).filter(|ward| ward.intent == Intent::Up) else { return };
        if let Some(order) = ward.order.as_mut().filter(|order| order.then == AfterStop::Plan) {
            order.then = AfterStop::Settle;
            ward.intent = Intent::Resting;
        } else if ward.is_down() && ward.pending.as_ref().is_some_and(|pending| !pending.free) {
            self.rest(id);
        }
    }

    /// Marks temporary groups as ended, because they are not restarted with the others.
    fn retire_temporary(&mut self, affected: &[Member]) {
        for member in affected {
            let Member::Group(name) = member else { continue };
            if let Some(group) = self.groups.get_mut(name) {
                group.over = group.spec.restart == Restart::Temporary;
            }
        }
    }

    /// Lets a ward run again that had ended with its group.
    fn want_again(&mut self, id: &WardId) {
        let Some(ward) = self.ward_mut(id).filter(|ward| ward.intent == Intent::Ended) else { return };
        ward.intent = Intent::Up;
        if let Some(order) = ward.order.as_mut().filter(|order| order.then == AfterStop::Settle) {
            order.then = AfterStop::Plan;
        }
    }

    /// Lets a ward that is down wait for its start.
    pub(crate) fn wait(&mut self, id: &WardId, pending: Pending) {
        let active_now = self.active_now();
        self.cancel_pending(id);
        let Some(ward) = self.ward_mut(id) else { return };
        ward.intent = Intent::Up;
        ward.pending = Some(Box::new(pending));
        ward.enter(Phase::Backoff, active_now);
    }

    /// Handles the failure of a ward that was still running although its group had given up: another steward
    /// had begun to stop the group.
    fn gave_up_before(&mut self, name: &Arc<str>, id: &WardId, cause: Cause) {
        let now = self.now;
        let recent = self.groups.get(name).map_or(0, |group| group.restarts.recent(now, group.spec.period));
        let (ends, groups) = (vec![id.clone()], vec![name.clone()]);
        let reach = Reach { ends, groups, counts_for: Some(name.clone()), ..Reach::default() };
        let what = What::GroupGaveUp { group: name.clone(), recent };
        self.note_reach(self.out.len(), id, what, cause, reach);
        self.quarantine(id);
    }

    pub(crate) fn quarantine(&mut self, id: &WardId) {
        let active_now = self.active_now();
        self.cancel_pending(id);
        let Some(ward) = self.ward_mut(id) else { return };
        ward.intent = Intent::Quarantined;
        if ward.is_down() {
            ward.enter(Phase::Quarantined, active_now);
        }
        self.hold(id);
    }

    /// Ends a ward with its group.
    fn end_ward(&mut self, id: &WardId) {
        let Some(ward) = self.ward_mut(id).filter(|ward| ward.intent == Intent::Up) else { return };
        ward.intent = Intent::Ended;
        if ward.is_down() {
            self.settle_down(id);
        }
    }

    /// Handles too many restarts in a group. The outermost group gives up. For a nested one, the
    /// parent decides.
    fn give_up(&mut self, name: &Arc<str>, recent: u32, ward: &WardId, cause: Cause) {
        let inner = self.groups.get(name).is_some_and(|group| group.parent.is_some());
        if inner {
            let what = What::GroupFailed { group: name.clone(), recent };
            let reach = self.reach_of_end(name);
            self.note_reach(self.out.len(), ward, what, cause.clone(), reach);
        } else if !self.escalate_group(name, recent, ward, &cause) {
            self.quarantine_group(name, recent, ward, &cause);
        }
        self.end_group(name, GroupStop { how: Ending::GaveUp { recent }, ward: ward.clone() }, cause);
    }

    /// Quarantines all wards of a group except those that an operator stopped. If the group has a parent, a
    /// restart of the parent as a whole starts them again. Otherwise a try or an operator does.
    pub(crate) fn quarantine_group(&mut self, name: &Arc<str>, recent: u32, ward: &WardId, cause: &Cause) {
        let inner = self.groups.get(name).is_some_and(|group| group.parent.is_some());
        let what = What::GroupGaveUp { group: name.clone(), recent };
        let is_retried = !inner && self.plan_retry(Member::Group(name.clone()));
        // A try must not start a ward that only an operator may start.
        let is_spared = |ward: &Ward| {
            ward.intent == Intent::Down
                || is_retried && ward.intent == Intent::Resting && ward.spec().manual_start
        };
        let ends = |ward: &Ward| if inner { ward.intent == Intent::Ended } else { !is_spared(ward) };
        let reach = self.reach_of_rest(name, ends);
        self.note_reach(self.out.len(), ward, what, cause.clone(), reach);
        self.change_groups(&self.subtree(name), |group| group.gave_up = true);
        for id in self.wards_in(name) {
            let Some(ward) = self.wards.get(&id).filter(|ward| !is_spared(ward)) else { continue };
            let (ended, down) = (ward.intent == Intent::Ended, ward.is_down());
            match inner {
                false => self.quarantine(&id),
                // The next try starts only wards that are quarantined.
                true if ended && down && self.is_waiting_for_try(&id) => self.quarantine(&id),
                true if ended && down => self.settle_down(&id),
                true => {}
            }
        }
    }

    /// What the end of a group affects. If its parent is going to restart the group, its wards start again.
    fn reach_of_end(&self, name: &Arc<str>) -> Reach {
        let group = self.groups.get(name).filter(|group| group.spec.restart == Restart::Permanent);
        let parent = group.and_then(|group| group.parent.clone());
        let parent = parent.filter(|name| self.groups.get(name).is_some_and(|group| !group.gave_up));
        if parent.is_none() {
            return self.reach_of_rest(name, |ward| matches!(ward.intent, Intent::Up | Intent::Ended));
        }
        let returns =
            |id: &WardId| self.ready(&id.node) && self.wards.get(id).is_some_and(|ward| ward.follows_anew());
        let starts = self.wards_in(name).into_iter().filter(returns).collect();
        let (groups, counts_for) = (self.subtree(name), Some(name.clone()));
        Reach { starts, groups, counts_for, escalates_to: parent, ..Reach::default() }
    }

    /// What the end of a group affects if it is not restarted.
    fn reach_of_rest(&self, name: &Arc<str>, ends: impl Fn(&Ward) -> bool) -> Reach {
        let ends = self.wards_in(name).into_iter().filter(|id| self.wards.get(id).is_some_and(&ends));
        let (ends, groups, counts_for) = (ends.collect(), self.subtree(name), Some(name.clone()));
        Reach { ends, groups, counts_for, ..Reach::default() }
    }

    /// Stops the running wards of a group in reverse start order.
    pub(crate) fn end_group(&mut self, name: &Arc<str>, end: GroupStop, cause: Cause) {
        self.change_groups(&self.subtree(name), |group| group.plan = None);
        let wards = self.wards_in(name);
        let up = |id: &&WardId| self.wards.get(id).is_some_and(|ward| !ward.is_down());
        let stops = wards.iter().filter(up).cloned().collect();
        if let Some(group) = self.groups.get_mut(name) {
            let (starts, below) = (VecDeque::new(), Vec::new());
            group.plan = Some(Plan { stops, starts, due: Time::ZERO, cause, below, end: Some(end) });
        }
        for id in &wards {
            self.end_ward(id);
        }
        self.dirty.insert(name.clone());
    }

    /// Handles a group that has stopped all its wards: its parent restarts it, or it stays down.
    pub(crate) fn group_ended(&mut self, name: &Arc<str>, end: GroupStop, cause: Cause) {
        let Some(group) = self.groups.get(name) else { return };
        let (parent, restart) = (group.parent.clone(), group.spec.restart);
        if let Some(parent) = &parent {
            let lost = self.groups.get(parent).is_some_and(|group| group.gave_up);
            if restart == Restart::Permanent && !lost {
                return self.member_failed(parent, &Member::Group(name.clone()), &end.ward, cause);
            }
            if let Ending::GaveUp { recent } = end.how {
                self.quarantine_group(name, recent, &end.ward, &cause);
            }
        }
        if let Some(group) = self.groups.get_mut(name) {
            group.over = true;
        }
        if end.how == Ending::ShutDown {
            let ended = |id: &WardId| self.wards.get(id).is_some_and(|ward| ward.intent == Intent::Ended);
            let ended: Vec<_> = self.wards_in(name).into_iter().filter(ended).collect();
            ended.iter().for_each(|id| self.hold(id));
        }
        if let Some(parent) = parent {
            self.significant_ended(&parent, &Member::Group(name.clone()), &end.ward, cause);
        }
    }

    /// Handles a member that ended for good: shuts its group down if `auto_shutdown` says so.
    pub(crate) fn significant_ended(
        &mut self,
        name: &Arc<str>,
        member: &Member,
        ward: &WardId,
        cause: Cause,
    ) {
        let Some(group) = self.groups.get(name) else { return };
        if group.gave_up || !self.is_significant(member) || self.chain(name).any(Group::is_ending) {
            return;
        }
        let left = |member: &Member| self.is_significant(member) && self.is_active(member);
        let ends = match group.spec.auto_shutdown {
            AutoShutdown::Never => false,
            AutoShutdown::AnySignificant => true,
            AutoShutdown::AllSignificant => !self.members(name).iter().any(left),
        };
        if ends {
            let reach = self.reach_of_end(name);
            let what = What::GroupShutDown { group: name.clone() };
            self.note_reach(self.out.len(), ward, what, cause.clone(), reach);
            self.end_group(name, GroupStop { how: Ending::ShutDown, ward: ward.clone() }, cause);
        }
    }

    /// Resets the restart counts of a ward and its groups, because an operator lifts the ward's quarantine.
    pub(crate) fn reset_restarts(&mut self, id: &WardId) {
        if let Some(failures) = self.ward_mut(id).and_then(|ward| ward.failures.as_mut()) {
            failures.restarts.clear();
        }
        self.change_groups(&self.names_of_groups(id), |group| {
            group.restarts.clear();
            group.gave_up = false;
        });
    }

    /// Sets the verdict on a ward. It stays until the ward runs again.
    pub(crate) fn judge_ward(&mut self, id: &WardId, verdict: Verdict, cause: Cause) {
        if let Some(ward) = self.ward_mut(id) {
            ward.verdict = verdict;
        }
        self.note(None, Some(id), What::WardVerdict(verdict), cause);
    }
}

/// Wards that are to stop, and whether they start again.
type Concerned = BTreeMap<WardId, bool>;
