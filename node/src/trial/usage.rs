//! Measures the memory, the processor time and the outgoing calls of a candidate, and those of the old copies.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval},
};
use wardkeep_process::ProcessStats;
use wardkeep_proto::{duration, v1};

use super::{Mode, Tap};
use crate::serving::{Copies, Totals};

const INTERVAL: Duration = Duration::from_secs(1);

/// How many of the candidate's measurements are reported.
const SAMPLES: usize = 30;

/// The kernel counts processor time in steps of 10 ms, which says nothing about fewer calls.
const FEWEST_CALLS: u64 = 20;

/// The processor time and the calls of one release.
#[derive(Default)]
struct Meter {
    /// What each copy had at the last measurement.
    last: BTreeMap<u64, Totals>,
    cpu: Duration,
    calls: u64,
    /// The calls that it has made itself, by service.
    outgoing: BTreeMap<String, u64>,
}

impl Meter {
    /// Returns the memory of the largest copy.
    fn measure(&mut self, copies: Vec<Totals>, is_warm: bool) -> u64 {
        let (before, mut largest) = (std::mem::take(&mut self.last), 0);
        for totals in copies {
            let usage = totals.usage;
            if is_warm && let Some(earlier) = before.get(&totals.number) {
                self.cpu += usage.cpu.saturating_sub(earlier.usage.cpu);
                self.calls += totals.calls.saturating_sub(earlier.calls);
                for (service, calls) in &totals.outgoing {
                    let new =
                        calls.saturating_sub(earlier.outgoing.get(service).copied().unwrap_or_default());
                    *self.outgoing.entry(service.clone()).or_default() += new;
                }
            }
            self.last.insert(totals.number, totals);
            largest = largest.max(usage.resident);
        }
        largest
    }

    fn per_call(&self) -> Option<Duration> {
        (self.calls >= FEWEST_CALLS).then(|| self.cpu.div_f64(self.calls as f64))
    }
}

/// The calls that each release makes for one of its own.
fn dependencies(old: &Meter, new: &Meter) -> Vec<v1::DependencyUse> {
    if old.calls.min(new.calls) < FEWEST_CALLS / 4 {
        return Vec::new();
    }
    let services = BTreeSet::from_iter(old.outgoing.keys().chain(new.outgoing.keys()));
    let per_call = |meter: &Meter, service: &str| {
        meter.outgoing.get(service).map_or(0.0, |it| *it as f64 / meter.calls as f64)
    };
    let describe = |service: &String| v1::DependencyUse {
        service: service.clone(),
        old_calls: per_call(old, service),
        new_calls: per_call(new, service),
    };
    services.into_iter().map(describe).collect()
}

/// Keeps the usage of a tap up to date. From the roll on, the figures of the old release stay as they are.
pub(crate) async fn measure(tap: Arc<Tap>, old: Arc<Copies>, new: Arc<Copies>) {
    let (mut old_meter, mut new_meter, mut ticks) = (Meter::default(), Meter::default(), interval(INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(Ok(stats)) = spawn_blocking(ProcessStats::take).await else { continue };
        let (mode, is_warm) = (tap.state.lock().mode, Instant::now() >= tap.sides.warm_at);
        // In the canary it has few calls, and what it uses while it is idle would count for them.
        let counts =
            is_warm && (mode == Mode::Shadow || mode == Mode::Canary && new_meter.calls < FEWEST_CALLS);
        let old_bytes = (!matches!(mode, Mode::Rolling | Mode::Rolled))
            .then(|| old_meter.measure(old.totals(&stats), counts));
        let shadowed = tap.state.lock().sent_to_candidate;
        let candidate =
            new.totals(&stats).into_iter().map(|it| Totals { calls: it.calls + shadowed, ..it }).collect();
        let new_bytes = new_meter.measure(candidate, counts);
        let mut state = tap.state.lock();
        let usage = state.usage.get_or_insert_default();
        usage.old_bytes = usage.old_bytes.max(old_bytes.unwrap_or_default());
        usage.old_cpu = old_meter.per_call().map(duration);
        usage.new_cpu = new_meter.per_call().map(duration);
        usage.dependencies = dependencies(&old_meter, &new_meter);
        if new_bytes > 0 {
            usage.new_bytes.push(new_bytes);
            usage.new_bytes.drain(..usage.new_bytes.len().saturating_sub(SAMPLES));
        }
    }
}
