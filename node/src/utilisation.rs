//! How busy a tokio runtime is, in percent. It is sampled at most every 100 ms, so that asking for it with
//! every call is cheap.

use std::{
    sync::{
        LazyLock, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use http::HeaderValue;
use tokio::{runtime::Handle, time::Instant};

/// Shortest time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Utilisation {
    /// When the last sample was taken, and the busy time of all workers up to then.
    last: Mutex<Option<(Instant, Duration)>>,
    percent: AtomicUsize,
    is_simulated: AtomicBool,
}

impl Utilisation {
    /// Makes the runtime count as idle. Work takes no simulated time, and tokio measures it by the real clock.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn simulate(&self) {
        self.is_simulated.store(true, Relaxed);
    }

    /// Share of time, between the last two samples, in which the runtime's workers were busy.
    pub(crate) fn percent(&self, runtime: &Handle) -> usize {
        if self.is_simulated.load(Relaxed) {
            return 0;
        }
        // If another thread is taking a sample right now, the previous result is good enough.
        if let Ok(mut last) = self.last.try_lock() {
            let now = Instant::now();
            if last.is_none_or(|(at, _)| now.saturating_duration_since(at) >= SAMPLE_INTERVAL) {
                let metrics = runtime.metrics();
                let workers = metrics.num_workers();
                let busy: Duration = (0..workers).map(|n| metrics.worker_total_busy_duration(n)).sum();
                if let Some((at, before)) = *last {
                    let available = now.saturating_duration_since(at) * u32::try_from(workers).unwrap_or(1);
                    self.percent.store(share(busy.saturating_sub(before), available), Relaxed);
                }
                *last = Some((now, busy));
            }
        }
        self.percent.load(Relaxed)
    }
}

fn share(busy: Duration, available: Duration) -> usize {
    let percent = busy.as_nanos() * 100 / available.as_nanos().max(1);
    usize::try_from(percent).unwrap_or(100).min(100)
}

/// The header value for a percentage: `0.00` to `1.00`.
pub(crate) fn header(percent: usize) -> HeaderValue {
    static VALUES: LazyLock<Vec<HeaderValue>> = LazyLock::new(|| {
        let text = |percent: usize| format!("{}.{:02}", percent / 100, percent % 100);
        (0..=100).filter_map(|percent| HeaderValue::try_from(text(percent)).ok()).collect()
    });
    VALUES.get(percent.min(100)).cloned().unwrap_or(HeaderValue::from_static("1.00"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_machine_does_not_make_a_simulated_node_busy() {
        let real = Utilisation::default();
        let simulated = Utilisation::default();
        simulated.simulate();
        let sample = || [real.percent(&Handle::current()), simulated.percent(&Handle::current())];
        assert_eq!(sample(), [0, 0]);

        std::thread::sleep(SAMPLE_INTERVAL * 2);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        assert_eq!(sample(), [100, 0]);
    }

    #[test]
    fn a_share_is_written_with_two_decimals() {
        let texts = [0, 7, 50, 100, 250].map(|percent| header(percent).to_str().unwrap().to_owned());
        assert_eq!(texts, ["0.00", "0.07", "0.50", "1.00", "1.00"]);
        let second = Duration::from_secs(1);
        assert_eq!(
            [share(second / 4, second), share(second, second / 2), share(second, Duration::ZERO)],
            [25, 100, 100]
        );
    }
}
