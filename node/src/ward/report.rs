//! What the control loop reads from the table of wards: heartbeats, changes and resource usage.

use std::{sync::Arc, time::Duration};

use chrono::Utc;
use wardkeep_process::ProcessStats;
use wardkeep_proto::{duration, v1};
use wardkeep_steward::{Beats, WardReport};

use crate::ward::{HostedWard, WardTable};

/// Most methods and copies whose results are in one message. Further wards have only their totals.
const MAX_ROWS: usize = 2_048;

impl WardTable {
    /// The process groups whose memory has a limit, each with its lowest one.
    pub(crate) fn memory_limits(&self) -> Vec<(i32, u64)> {
        let mut limits = Vec::new();
        for hosted in self.shown() {
            let Some(program) = hosted.ward.program() else { continue };
            let recycle = program.serve.as_ref().and_then(|serve| serve.recycle.memory);
            let Some(limit) = program.max_memory.into_iter().chain(recycle).min() else { continue };
            limits.extend(hosted.process_groups().into_iter().map(|group| (group, limit)));
        }
        limits
    }

    /// Records the resource usage of all running programs, and returns it.
    pub(crate) fn measure(&mut self, stats: &ProcessStats) -> v1::Usages {
        let at = Utc::now();
        let mut wards = Vec::new();
        for hosted in self.wards.iter_mut().filter(|hosted| !hosted.leaving) {
            let Some(group) = hosted.process_group() else { continue };
            let slot = hosted.slot;
            let mut usage =
                hosted.pool().map_or_else(|| stats.usage(group), |pool| pool.copies.measure(stats));
            let limit =
                hosted.ward.program().and_then(|it| it.max_memory).filter(|limit| usage.footprint > *limit);
            // A pool looks at each of its copies.
            if let (Some(limit), Some(incarnation), None) = (limit, &hosted.incarnation, hosted.pool()) {
                incarnation.exceeds_memory(usage.footprint, limit);
            }
            let more = hosted.more();
            // The total must not fall: the CPU time of a process is lost if it exits and nobody waits for it.
            usage.cpu = usage.cpu.max(more.usage.map_or_default(|(before, _)| before.cpu));
            more.usage = Some((usage, at));
            let usage = hosted.usage();
            wards.push(v1::WardUsage { slot, incarnation: hosted.number, usage, ..Default::default() });
        }
        v1::Usages { wards }
    }

    /// Those of all programs and their ready copies, with the names of their wards.
    pub(crate) fn process_groups(&self) -> Vec<(i32, Arc<str>)> {
        let mut all = Vec::new();
        for hosted in &self.wards {
            all.extend(hosted.process_groups().into_iter().map(|group| (group, hosted.ward.name.clone())));
        }
        all
    }

    /// Records the calls that all service wards have had since the last time, and returns what is new.
    pub(crate) fn measure_calls(&mut self) -> v1::Usages {
        let mut wards = Vec::new();
        for hosted in self.wards.iter_mut().filter(|hosted| !hosted.leaving) {
            let Some(more) = &mut hosted.more else { continue };
            let live = more.route.as_ref().and_then(|route| route.current.load_full());
            let Some(calls) = live.and_then(|live| live.call_queue.as_ref()?.report()) else { continue };
            let (slot, incarnation) = (hosted.slot, hosted.number);
            more.calls = Some(calls.clone());
            wards.push(v1::WardUsage { slot, incarnation, calls: Some(calls), ..Default::default() });
        }
        v1::Usages { wards }
    }

    /// Records how the latest calls of all wards have ended. Returns what is new, or everything.
    pub(crate) fn measure_results(&mut self, now: Duration, everything: bool) -> Vec<v1::WardUsage> {
        let (today, mut rows, mut wards) = (Utc::now(), 0, Vec::new());
        for hosted in self.wards.iter_mut().filter(|hosted| !hosted.leaving) {
            let Some(more) = &mut hosted.more else { continue };
            let Some(route) = &more.route else { continue };
            let rate = hosted.ward.rules.max_failure_rate;
            let results = route.record.results.lock().close(now, today, rate);
            let span = route.record.results.lock().span(now);
            let copies =
                || more.pool.as_ref().map_or_default(|pool| pool.copies.results(now, today, rate, span));
            let mut results = results.map(|results| v1::Results { copies: copies(), ..results });
            if let Some(all) = results.as_mut().and_then(|results| results.all.as_mut()) {
                let unanswered_for = route.current.load_full().and_then(|live| live.unanswered_for());
                all.unanswered_for = unanswered_for.map(wardkeep_proto::duration);
            }
            let is_new = results.is_some() && results != more.results;
            more.results = results.or(more.results.take());
            let Some(mut results) = more.results.clone().filter(|_| is_new || everything) else { continue };
            rows += results.methods.len() + results.copies.len();
            if rows > MAX_ROWS {
                (results.methods, results.copies) = Default::default();
            }
            let (slot, incarnation) = (hosted.slot, hosted.number);
            wards.push(v1::WardUsage { slot, incarnation, results: Some(results), ..Default::default() });
        }
        wards
    }

    /// Records how the latest calls have ended that wards have made. Returns what is new, or everything.
    pub(crate) fn measure_dependencies(&mut self, now: Duration, everything: bool) -> Vec<v1::WardUsage> {
        let (today, mut rows, mut wards) = (Utc::now(), 0, Vec::new());
        for (slot, calls) in self.home.outgoing.all() {
            let Some(hosted) = self.at_mut(slot).filter(|hosted| !hosted.leaving) else { continue };
            let dependencies = calls.close(now, today);
            let is_new = hosted.more().dependencies.as_ref() != Some(&dependencies);
            if (is_new || everything) && rows < MAX_ROWS {
                rows += dependencies.methods.len() + dependencies.trials.len();
                let dependencies = Some(dependencies);
                hosted.more().dependencies.clone_from(&dependencies);
                wards.push(v1::WardUsage {
                    slot,
                    incarnation: hosted.number,
                    dependencies,
                    ..Default::default()
                });
            }
        }
        wards
    }

    /// Logs the errors with which wards ended, and keeps them for the supervisor. This is a step of its own,
    /// so that it does not delay restarts.
    pub(crate) fn write_down(&mut self) {
        self.unwritten.drain(..).for_each(|error| self.home.error_buffer.write(&error));
    }

    /// Moves on the time slices of all heartbeats, and records the changed status lines.
    pub(crate) fn sweep(&mut self, now: Duration) {
        for index in 0..self.wards.len() {
            let hosted = &mut self.wards[index];
            let Some(incarnation) = &hosted.incarnation else { continue };
            hosted.sweep.advance(&incarnation.heart, now);
            let extension = incarnation.take_start_extension();
            if hosted.has_news() || extension.is_some() {
                let slot = hosted.slot;
                self.note(slot, None);
                if let Some(change) = self.changes.last_mut() {
                    change.start_extension = extension.map(duration);
                }
            }
        }
    }

    /// The heartbeats since the last call.
    pub(crate) fn beats(&mut self, now: Duration) -> Beats {
        let mut beats = Beats::default();
        for hosted in self.wards.iter_mut().filter(|hosted| !hosted.leaving) {
            let slot = hosted.slot;
            let Some(incarnation) = &hosted.incarnation else { continue };
            if hosted.sweep.pulsed(&incarnation.heart) {
                beats.pulsed.push(slot);
            }
            let Some(beat) = hosted.sweep.work_beat(slot, &incarnation.heart, now) else { continue };
            let more = hosted.more();
            more.work_begun += u64::from(beat.begun);
            more.work_ended += u64::from(beat.ended);
            more.oldest_work = beat.oldest;
            if beat.begun > 0 || beat.ended > 0 || beat.oldest.is_some() {
                beats.worked.push(beat);
            }
        }
        beats
    }

    /// All wards as they are now.
    pub(crate) fn view(&self) -> Vec<v1::Ward> {
        self.shown().map(|hosted| hosted.view(&self.home.node)).collect()
    }

    /// The slots of the wards in [`Self::view`]; empty if each slot equals the position.
    pub(crate) fn view_slots(&self) -> Vec<u32> {
        let slots = || self.shown().map(|hosted| hosted.slot);
        if slots().zip(0..).all(|(slot, position)| position == slot) {
            return Vec::new();
        }
        slots().collect()
    }

    fn shown(&self) -> impl Iterator<Item = &HostedWard> {
        self.wards.iter().filter(|hosted| !hosted.leaving)
    }

    /// All wards for a steward, each at the index of its slot.
    pub(crate) fn reports(&self) -> Vec<WardReport> {
        let mut reports = Vec::with_capacity(self.next_slot as usize);
        for hosted in self.shown() {
            reports.resize_with(hosted.slot as usize, WardReport::nobody);
            reports.push(hosted.report());
        }
        reports.resize_with(self.next_slot as usize, WardReport::nobody);
        reports
    }
}
