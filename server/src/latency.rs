//! The histogram of `wardkeep.v1.CallResults`. Nodes count into it, and operators' tools add it up.

use std::time::Duration;

use wardkeep_proto::{duration, v1};

/// Four for each doubling, from 1 µs to over an hour.
pub const BUCKETS: usize = 128;

/// The bucket in which a call is counted.
#[inline]
pub fn bucket_of(took: Duration) -> u8 {
    let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(1);
    // The logarithm of the fourth power counts quarters of doublings.
    u128::from(micros).pow(4).ilog2() as u8
}

/// Number of calls by their latency. Its quantiles are off by less than a fifth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latencies([u32; BUCKETS]);

impl Default for Latencies {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

impl Latencies {
    /// Counts a call.
    #[inline]
    pub fn add(&mut self, took: Duration) {
        let bucket = &mut self.0[usize::from(bucket_of(took))];
        *bucket = bucket.saturating_add(1);
    }

    /// Adds the calls of another histogram.
    pub fn merge(&mut self, other: &Self) {
        self.merge_from(0, &other.0);
    }

    /// Adds the calls of a message.
    pub fn merge_message(&mut self, results: &v1::CallResults) {
        self.merge_from(results.first_bucket as usize, &results.buckets);
    }

    fn merge_from(&mut self, first: usize, counts: &[u32]) {
        self.0.iter_mut().skip(first).zip(counts).for_each(|(sum, count)| *sum = sum.saturating_add(*count));
    }

    fn quantile(&self, share: f64) -> Option<Duration> {
        let mut left = self.0.iter().copied().map(f64::from).sum::<f64>() * share;
        for (bucket, count) in (0..).zip(self.0.map(f64::from)).filter(|(_, count)| *count > 0.0) {
            if left <= count {
                let micros = ((f64::from(bucket) + left / count) / 4.0).exp2();
                return Some(Duration::from_secs_f64(micros / 1e6));
            }
            left -= count;
        }
        None
    }

    /// `None` without calls.
    pub fn median(&self) -> Option<Duration> {
        self.quantile(0.5)
    }

    /// A message that has only the latencies.
    pub fn message(&self) -> v1::CallResults {
        let first = self.0.iter().position(|count| *count > 0).unwrap_or(0);
        let end = self.0.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        v1::CallResults {
            p50: self.quantile(0.5).map(duration),
            p99: self.quantile(0.99).map(duration),
            first_bucket: first as u32,
            buckets: self.0[first..end].to_vec(),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_close_also_after_histograms_are_added_up() {
        let (mut fast, mut slow) = (Latencies::default(), Latencies::default());
        (1..=900).for_each(|n| fast.add(Duration::from_micros(n * 10)));
        (901..=1_000).for_each(|n| slow.add(Duration::from_micros(n * 10)));
        fast.merge_message(&slow.message());
        for (share, micros) in [(0.5, 5_000.0), (0.99, 9_900.0)] {
            let found = fast.quantile(share).expect("calls").as_secs_f64() * 1e6;
            assert!((found / micros - 1.0).abs() < 0.2, "{share}: {found}");
        }
    }

    #[test]
    fn any_time_and_any_message_fit() {
        let mut all = Latencies::default();
        assert_eq!(all.message().p50, None);
        [Duration::ZERO, Duration::MAX].into_iter().for_each(|took| all.add(took));
        all.merge_message(&v1::CallResults {
            first_bucket: u32::MAX,
            buckets: vec![1],
            ..Default::default()
        });
        assert_eq!(all.message().buckets.iter().sum::<u32>(), 2);
    }
}
