//! Limits how often something is logged or stored that strangers can cause at will.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;

/// Admits at most `KEYS` different keys in each period of `SECONDS`, and each of them at most `EACH` times.
#[derive(Debug, Default)]
pub struct Throttle<const KEYS: usize, const EACH: u32, const SECONDS: u64> {
    since: Option<Instant>,
    seen: HashMap<String, u32>,
}

impl<const KEYS: usize, const EACH: u32, const SECONDS: u64> Throttle<KEYS, EACH, SECONDS> {
    /// Counts a key, and returns whether it is within the limits.
    pub fn admits(&mut self, key: &str, now: Instant) -> bool {
        if self.since.is_none_or(|since| now - since >= Duration::from_secs(SECONDS)) {
            self.since = Some(now);
            self.seen.clear();
        }
        if self.seen.len() >= KEYS && !self.seen.contains_key(key) {
            return false;
        }
        let times = self.seen.entry(key.to_owned()).or_default();
        *times = times.saturating_add(1);
        *times <= EACH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_repeats_are_limited_until_the_period_ends() {
        let (mut throttle, now) = (Throttle::<2, 2, 60>::default(), Instant::now());
        let admitted = ["a", "a", "a", "b", "c"].map(|key| throttle.admits(key, now));
        assert_eq!(admitted, [true, true, false, true, false]);
        assert!(throttle.admits("c", now + Duration::from_secs(60)));
    }
}
