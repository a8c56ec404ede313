//! The figures of each node and ward over the last hour, in less than 2 KiB for each.
//!
//! Each figure has at most [`POINTS`] values. At first a value covers a few seconds. Whenever there is no room for more,
//! pairs of values are merged, until each covers a minute. From then on, the oldest is dropped.

use std::{collections::HashMap, sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};
use wardkeep_proto::{duration, timestamp, v1};
use wardkeep_report::{format::fraction_ms, names::short_name, services};
use wardkeep_server::wire::to_duration;

const POINTS: usize = 60;

/// Time between two samples.
const INTERVAL: Duration = Duration::from_millis(3_750);

/// Samples in a minute.
const MAX_SAMPLES: u16 = 16;

#[derive(Default)]
pub(crate) struct Trends {
    series: HashMap<String, Series>,
    /// How often values have been merged.
    merges: u8,
    /// How many values a figure has that was never 0, and how many samples the last one has so far.
    points: usize,
    samples: u16,
    last_at: DateTime<Utc>,
}

#[derive(Default)]
struct Series {
    trend: v1::Trend,
    /// Its restarts and its units of work, in all, at the last sample.
    totals: Option<[u64; 2]>,
}

/// Restarts, calls a second, oldest work, memory, p50, p99.
type Sample = [f32; 6];

/// For each figure: the value for `a` and `b` together, if `b` covers this share of their time.
const COMBINE: [fn(f32, f32, f32) -> f32; 6] =
    [|a, b, _| a + b, |a, b, share| a + (b - a) * share, highest, highest, highest, highest];

fn highest(a: f32, b: f32, _share: f32) -> f32 {
    a.max(b)
}

fn figures(trend: &mut v1::Trend) -> [&mut Vec<f32>; 6] {
    [
        &mut trend.restarts,
        &mut trend.calls_per_second,
        &mut trend.oldest_work_ms,
        &mut trend.memory_bytes,
        &mut trend.p50_ms,
        &mut trend.p99_ms,
    ]
}

/// Samples the snapshots that the fleet publishes.
pub(crate) async fn record(fleet: watch::Receiver<Arc<v1::Fleet>>, trends: watch::Sender<Trends>) -> ! {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let fleet = fleet.borrow().clone();
        trends.send_modify(|trends| trends.add(&fleet, Utc::now()));
    }
}

impl Trends {
    fn add(&mut self, fleet: &v1::Fleet, now: DateTime<Utc>) {
        if self.points == 0 || self.samples == 1 << self.merges {
            self.next_point(now);
        }
        self.samples += 1;
        let (mut before, mut nodes) = (std::mem::take(&mut self.series), HashMap::<&str, Sample>::new());
        for ward in &fleet.wards {
            let name = format!("{}/{}", ward.node, short_name(ward));
            let mut series = before.remove(&name).unwrap_or_default();
            let totals = [ward.restarts, ward.work_done];
            let last = series.totals.replace(totals).unwrap_or(totals);
            // Totals begin again with their node.
            let [restarts, calls] =
                [0, 1].map(|i| totals[i].checked_sub(last[i]).unwrap_or(totals[i]) as f32);
            let oldest = to_duration(ward.oldest_work).unwrap_or_default().as_millis() as f32;
            let memory = ward.usage.map_or(0.0, |usage| usage.resident_bytes as f32);
            let results = services::results(ward).filter(|it| it.per_second > 0.0);
            let [p50, p99] =
                results.map_or([0.0; 2], |it| [it.p50, it.p99].map(|time| fraction_ms(time) as f32));
            let mut sample = [restarts, calls / INTERVAL.as_secs_f32(), oldest, memory, p50, p99];
            if ward.state() == v1::WardState::Unknown {
                (sample, series.totals) = Default::default();
            }
            let node = nodes.entry(&ward.node).or_default();
            *node = [node[0] + sample[0], node[1] + sample[1], node[2].max(sample[2]), 0.0, 0.0, 0.0];
            self.put(name, series, sample);
        }
        for (node, info) in fleet.nodes.iter().filter_map(|node| Some((node, node.info.as_ref()?))) {
            let mut sample = nodes.remove(&*info.name).unwrap_or_default();
            sample[3] = if node.attending { node.resident_bytes as f32 } else { 0.0 };
            self.put(info.name.clone(), before.remove(&info.name).unwrap_or_default(), sample);
        }
    }

    fn put(&mut self, name: String, mut series: Series, sample: Sample) {
        for ((values, combine), value) in figures(&mut series.trend).into_iter().zip(COMBINE).zip(sample) {
            let last = combine(values.pop().unwrap_or_default(), value, 1.0 / f32::from(self.samples));
            if last > 0.0 || !values.is_empty() {
                values.push(last);
            }
        }
        self.series.insert(name, series);
    }

    fn next_point(&mut self, now: DateTime<Utc>) {
        let merges = self.points == POINTS && self.samples < MAX_SAMPLES;
        for (values, combine) in
            self.series.values_mut().flat_map(|it| figures(&mut it.trend).into_iter().zip(COMBINE))
        {
            if merges {
                let merged = |pair: &[f32]| combine(pair[0], pair.get(1).copied().unwrap_or_default(), 0.5);
                *values = values.rchunks(2).rev().map(merged).collect();
            }
            let old = values.len().saturating_sub(POINTS - 1);
            let zeros = values[old..].iter().take_while(|value| **value == 0.0).count();
            values.drain(..old + zeros);
            if !values.is_empty() {
                values.push(0.0);
            }
        }
        self.merges += u8::from(merges);
        self.points = if merges { POINTS / 2 + 1 } else { POINTS.min(self.points + 1) };
        (self.samples, self.last_at) = (0, now - INTERVAL);
    }

    pub(crate) fn message(&self) -> v1::Trends {
        let known = self.series.iter().filter(|(_, series)| series.trend != v1::Trend::default());
        v1::Trends {
            step: Some(duration(INTERVAL * (1 << self.merges))),
            last_at: Some(timestamp(self.last_at)),
            trends: known.map(|(name, series)| (name.clone(), series.trend.clone())).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_hour_is_kept_and_nothing_else() {
        let mut trends = Trends::default();
        for sample in 0..3 * 960 {
            let restarts = if sample > 100 { 3 } else { 0 };
            let ward = v1::Ward { node: "n".into(), restarts, work_done: sample * 75, ..Default::default() };
            trends.add(&v1::Fleet { wards: vec![ward], ..Default::default() }, Utc::now());
            let trend = &trends.series["n/"].trend;
            let expected = if (101..96 + 960).contains(&sample) { 3.0 } else { 0.0 };
            assert_eq!(trend.restarts.iter().sum::<f32>(), expected, "at {sample}");
        }
        let message = trends.message();
        assert_eq!(message.step, Some(duration(Duration::from_secs(60))));
        assert_eq!(
            message.trends["n/"],
            v1::Trend { calls_per_second: vec![20.0; 60], ..Default::default() }
        );
        trends.add(&v1::Fleet::default(), Utc::now());
        assert!(trends.series.is_empty());
    }
}
