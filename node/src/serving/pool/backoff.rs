//! The pause between the starts of a copy that keeps failing.

use std::{ops::RangeInclusive, time::Duration};

use tokio::time::Instant;
use wardkeep_proto::backoff::doubling;

#[derive(Clone, Copy, Default)]
pub(super) struct Backoff {
    /// Since the copy was last well for long.
    pub(super) failures: u32,
    not_before: Option<Instant>,
}

impl Backoff {
    /// Begins a pause. It doubles with each failure, within these limits.
    pub(super) fn fail(&mut self, now: Instant, pauses: RangeInclusive<Duration>) {
        let pause = doubling(pauses, self.failures);
        self.failures = self.failures.saturating_add(1);
        self.not_before = Some(now + pause);
    }

    pub(super) fn end_pause(&mut self) {
        self.not_before = None;
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.not_before.is_none_or(|at| now >= at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let mut backoff = Backoff::default();
        assert!(backoff.is_due(now));
        for seconds in [2, 4, 8].into_iter().chain([10; 40]) {
            backoff.fail(now, second * 2..=second * 10);
            assert!(!backoff.is_due(now + second * (seconds - 1)) && backoff.is_due(now + second * seconds));
        }
    }
}
