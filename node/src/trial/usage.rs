//! Measures the memory and the processor time of a candidate, and those of the old copies.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval},
};
use wardkeep_proto::duration;

use super::{Mode, Tap};
use crate::{process::ProcessStats, serving::Copies};

const INTERVAL: Duration = Duration::from_secs(1);

/// How many of the candidate's measurements are reported.
const SAMPLES: usize = 30;

/// The kernel counts processor time in steps of 10 ms, which says nothing about fewer calls.
const FEWEST_CALLS: u64 = 20;

/// The processor time and the calls of one release.
#[derive(Default)]
struct Meter {
    /// What each process group had at the last measurement.
    last: BTreeMap<i32, (Duration, u64)>,
    cpu: Duration,
    calls: u64,
}

impl Meter {
    /// `copies` are process groups with their calls so far. Returns the memory of the largest.
    fn measure(&mut self, copies: Vec<(i32, u64)>, stats: &ProcessStats, is_warm: bool) -> u64 {
        let (before, mut largest) = (std::mem::take(&mut self.last), 0);
        for (group, calls) in copies {
            let usage = stats.usage(group);
            if let Some((cpu_before, calls_before)) = before.get(&group).filter(|_| is_warm) {
                self.cpu += usage.cpu.saturating_sub(*cpu_before);
                self.calls += calls.saturating_sub(*calls_before);
            }
            self.last.insert(group, (usage.cpu, calls));
            largest = largest.max(usage.resident);
        }
        largest
    }

    fn per_call(&self) -> Option<Duration> {
        (self.calls >= FEWEST_CALLS).then(|| self.cpu.div_f64(self.calls as f64))
    }
}

/// Keeps the usage of a tap up to date. From the roll on, the figures of the old release stay as they are.
pub(crate) async fn measure(tap: Arc<Tap>, old: Arc<Copies>, new: Arc<Copies>) {
    let (mut old_meter, mut new_meter, mut ticks) = (Meter::default(), Meter::default(), interval(INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(Ok(stats)) = spawn_blocking(ProcessStats::take).await else { continue };
        let (mode, is_warm) = (tap.state().mode, Instant::now() >= tap.sides.warm_at);
        // In the canary it has few calls, and what it uses while it is idle would count for them.
        let counts =
            is_warm && (mode == Mode::Shadow || mode == Mode::Canary && new_meter.calls < FEWEST_CALLS);
        let old_bytes = (mode != Mode::Rolled).then(|| old_meter.measure(old.calls(), &stats, counts));
        let shadowed = tap.state().sent_to_candidate;
        let candidate = new.calls().into_iter().map(|(group, calls)| (group, calls + shadowed)).collect();
        let new_bytes = new_meter.measure(candidate, &stats, counts);
        let mut state = tap.state();
        let usage = state.usage.get_or_insert_default();
        usage.old_bytes = usage.old_bytes.max(old_bytes.unwrap_or_default());
        usage.old_cpu = old_meter.per_call().map(duration);
        usage.new_cpu = new_meter.per_call().map(duration);
        if new_bytes > 0 {
            usage.new_bytes.push(new_bytes);
            usage.new_bytes.drain(..usage.new_bytes.len().saturating_sub(SAMPLES));
        }
    }
}
