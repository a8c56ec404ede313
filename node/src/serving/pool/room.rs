//! Starts a copy only if it fits into the memory, and takes it back if that was wrong (decision 24).

use std::{ops::RangeInclusive, time::Duration};

use tokio::time::Instant;
use wardkeep_process::{
    machine::{Machine, Memory, Reservation},
    oom_score,
};

use super::{Member, Pool, Progress, event};
use crate::serving::{
    plan::{self, Stage, Step, WithoutRoom},
    size::NEW_FOR,
};

/// A copy needs this part more than it takes itself, for its page tables and sockets.
const MARGIN_DIVISOR: u64 = 20;

/// A shortage has to last so long before a copy is stopped for it. Sizes and reservations lag a little.
const CERTAIN_AFTER: Duration = Duration::from_millis(600);

/// For what is only reported, the kernel's figures may be so old.
const REPORT_AGE: Duration = Duration::from_secs(1);

/// Between two tries of a missing copy that the kernel has killed.
const PAUSES_AFTER_KILL: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_mins(5);

/// What a pool knows about the memory of its copies. In bytes.
#[derive(Default)]
pub(super) struct Room {
    /// What a new copy is expected to take. 0: none has been measured.
    expected: u64,
    /// The least that it might take.
    least: u64,
    /// A start beside the others has failed with less than this.
    proven: u64,
    short_since: Option<Instant>,
    /// Set while copies are stopped before their replacements start: why.
    pub(super) stops_first: Option<String>,
}

/// A copy that has been started beside others, until it has settled.
pub(super) struct Newcomer {
    reservation: Reservation,
    /// At its start.
    kills: u64,
    free: u64,
}

/// There is no memory for another copy.
pub(super) struct Shortage {
    need: u64,
    memory: Memory,
}

impl std::fmt::Display for Shortage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a copy needs about {} MiB, and {}", self.need.div_ceil(1 << 20), self.memory)
    }
}

impl Pool {
    fn machine(&self) -> &Machine {
        &self.run.incarnation.home.machine
    }

    /// The one rule for restarts, replacements and deploys. `None` if another copy fits.
    pub(super) fn shortage(&self, max_age: Duration) -> Option<Shortage> {
        let Room { expected, proven, .. } = self.room;
        if expected == 0 {
            return None;
        }
        let need = proven.max(expected + expected / MARGIN_DIVISOR);
        let memory = self.machine().memory(max_age)?;
        (memory.free < need).then_some(Shortage { need, memory })
    }

    /// The same, once that is certain. `Err`: it is too early to tell.
    pub(super) fn lasting_shortage(&mut self) -> Result<Option<Shortage>, ()> {
        let Some(shortage) = self.shortage(Duration::ZERO) else {
            self.room.short_since = None;
            return Ok(None);
        };
        // Old assets are worth less than a copy.
        self.retire_spares();
        if self.members.iter().any(|it| it.stage != Stage::Ready) {
            self.room.short_since = None;
            return Ok(Some(shortage));
        }
        let since = *self.room.short_since.get_or_insert_with(Instant::now);
        if since.elapsed() < CERTAIN_AFTER && !self.members.is_empty() { Err(()) } else { Ok(Some(shortage)) }
    }

    /// What becomes of a start that the plan asks for.
    pub(super) fn step_within_memory(&mut self, wanted: usize) -> Option<Step> {
        let Some(shortage) = self.lasting_shortage().ok()? else { return Some(Step::Start) };
        match plan::without_room(&self.stages(), wanted) {
            WithoutRoom::Start => Some(Step::Start),
            WithoutRoom::Wait => {
                self.wait_for_leaving_copies();
                None
            }
            WithoutRoom::Missing if shortage.memory.free >= self.room.least => Some(Step::Start),
            WithoutRoom::Missing => {
                self.failed_start.get_or_insert_with(|| {
                    format!("a copy is missing for lack of memory: {shortage}; free some, or lower `copies`")
                });
                None
            }
            WithoutRoom::Pause(index) if self.is_only_due_for_recycling(index) => {
                self.waits_for = Some(
                    "its only copy is not recycled, because there is no memory for a second one".to_owned(),
                );
                None
            }
            WithoutRoom::StopFirst(index) | WithoutRoom::Pause(index) => {
                let unwell = self.members.iter().position(|it| it.is_outdated(&self.run) && !it.is_well());
                let index = unwell.unwrap_or(index);
                self.note_stop_first(index, &shortage);
                Some(Step::Retire(index))
            }
        }
    }

    fn is_only_due_for_recycling(&self, index: usize) -> bool {
        let member = &self.members[index];
        member.is_of(&self.run) && !member.is_outlier && !self.is_over_its_limit(member)
    }

    fn is_over_its_limit(&self, member: &Member) -> bool {
        member.worn_out.is_some() && member.endpoint.state().usage.footprint > self.run.memory_limit()
    }

    pub(super) fn wait_for_leaving_copies(&mut self) {
        let Some(leaving) = self.members.iter().find(|it| it.stage == Stage::Leaving) else { return };
        self.waits_for = Some(format!(
            "there is no memory for another copy until {} has finished its calls",
            leaving.endpoint
        ));

        // New calls are waiting, as with `stop_first`.
        if self.ready().next().is_none() {
            for member in &self.members {
                member.orders.send_if_modified(|order| {
                    order.iter_mut().for_each(|leave| leave.patience = leave.patience.min(leave.grace));
                    false
                });
            }
        }
    }

    fn note_stop_first(&mut self, index: usize, shortage: &Shortage) {
        let what = format!("is stopped before the next one starts, for lack of memory: {shortage}");
        let endpoint = &self.members[index].endpoint;
        self.report_event(event(endpoint.number, format!("{endpoint} {what}")));
        self.room.stops_first.get_or_insert(format!("each copy {what}"));
    }

    /// See [`wardkeep_proto::v1::Copies::no_room`].
    pub(super) fn no_room_for_second_copy(&self) -> Option<String> {
        let [only] = &self.members[..] else { return None };
        let is_needed = self.run.serve.copies == 1 && !self.run.is_exclusive() && self.spares.is_empty();
        if !is_needed
            || self.trial_members().next().is_some()
            || !only.is_well()
            || self.is_over_its_limit(only)
        {
            return None;
        }
        self.shortage(REPORT_AGE).map(|it| it.to_string())
    }

    pub(super) fn newcomer(&self) -> Newcomer {
        let machine = self.machine();
        let free = machine.memory(REPORT_AGE).map_or(0, |it| it.free);
        Newcomer { reservation: machine.reserve(self.room.expected), kills: machine.kills(), free }
    }

    /// Renews the estimate and the reservations.
    pub(super) fn look_at_sizes(&mut self) {
        // What a copy has leaked says nothing about its replacement.
        let size = |member: &Member| {
            let size = member.endpoint.state().size;
            if self.is_over_its_limit(member) { size.at_start } else { size.now }
        };
        let smallest = self.ready().filter(|it| it.newcomer.is_none()).map(size).filter(|it| *it > 0).min();
        if let Some(newest) = self.members.iter().rfind(|it| it.stage == Stage::Ready) {
            let at_start = newest.endpoint.state().size.at_start;
            let of_new_release = if newest.newcomer.is_some() { size(newest) } else { 0 };
            let least = size(newest).min(if at_start > 0 { at_start } else { u64::MAX });
            self.room.expected = smallest.unwrap_or_default().max(at_start).max(of_new_release);
            self.room.least = least.min(smallest.unwrap_or(least));
        }

        for member in self.members.iter().chain(self.trial_members()) {
            let Some(newcomer) = &member.newcomer else { continue };
            let has_settled = member.ready.as_ref().is_some_and(|(since, _)| since.elapsed() > NEW_FOR);
            let will_grow = !has_settled && member.stage != Stage::Leaving;
            let to_come = self.room.expected.saturating_sub(member.endpoint.state().size.now);
            newcomer.reservation.set(if will_grow { to_come } else { 0 });
        }

        let is_done = self.members.iter().all(|it| it.stage == Stage::Ready && !it.is_outdated(&self.run));
        if is_done && self.members.len() >= self.run.serve.copies && self.room.stops_first.take().is_some() {
            self.room.proven = 0;
        }
        self.settle_newcomers();
    }

    fn settle_newcomers(&mut self) {
        let is_crowded = self.members.iter().any(|it| it.stage == Stage::Leaving) || !self.spares.is_empty();
        for member in self.members.iter_mut().filter(|it| it.stage == Stage::Ready && it.newcomer.is_some()) {
            if !is_crowded && member.ready.as_ref().is_some_and(|(since, _)| since.elapsed() > NEW_FOR) {
                member.newcomer = None;
                if let Some(group) = member.endpoint.group() {
                    oom_score::make_usual(group, &self.run.incarnation.home.machine);
                }
                if self.room.stops_first.is_none() {
                    self.room.proven = 0;
                }
            }
        }
    }

    /// Takes back new copies if the kernel has killed a process since their start. A server may replace its workers for ever.
    pub(super) fn look_for_kills(&mut self) {
        let watched = self.members.iter().filter(|it| it.stage != Stage::Leaving).chain(self.trial_members());
        let newcomers = Vec::from_iter(watched.filter_map(|it| Some((&it.endpoint, it.newcomer.as_ref()?))));
        let Some((newest, _)) = newcomers.last() else { return };
        let kills = self.machine().kills();
        if newcomers.iter().all(|(_, it)| it.kills == kills) {
            return;
        }

        let whole =
            self.machine().memory(Duration::ZERO).map_or_else(|| "the memory".to_owned(), |it| it.whole());
        let why =
            format!("{newest} was new, and did not fit into {whole}: the kernel has killed a process (OOM)");
        self.report_event(event(newest.number, why.clone()));

        // What was free for each of those that run beside a full set of copies. A tenth more, because that varies.
        let on_trial = self.trial_members().count() as u64;
        let is_extra =
            |it: &&Member| it.stage == Stage::Starting && self.ready().count() >= self.run.serve.copies;
        let extra = self.trial_members().next().or_else(|| self.members.iter().find(is_extra));
        let proven = extra.and_then(|it| it.newcomer.as_ref()).map(|it| it.free / on_trial.max(1) / 10 * 11);
        self.room.proven = proven.unwrap_or(self.room.proven);

        for index in 0..self.members.len() {
            let Some(newcomer) = &mut self.members[index].newcomer else { continue };
            newcomer.kills = kills;
            if self.members[index].stage != Stage::Starting {
                continue;
            }
            self.retire(index, self.run.spec.grace, Duration::ZERO, false);
            if proven.is_none() {
                self.backoff.fail(Instant::now(), PAUSES_AFTER_KILL);
                self.failed_start = Some(format!(
                    "{why}; free some memory, lower `copies`, or restart with the earlier files"
                ));
            }
        }

        // A roll goes on by stopping each copy first.
        if on_trial > 0 || proven.is_none() {
            let can_free_more =
                on_trial > 1 || on_trial == 1 && self.run.serve.copies > 1 && !self.has_lent_a_copy;
            let remedy =
                if can_free_more { "the next deploy leaves more room" } else { "it needs more memory" };
            self.end_trial(Progress::Hindered(format!("{why}; the release is not rejected, and {remedy}")));
        }
    }
}
