//! The limits on the number of further attempts that users can set. Pure.

/// The part of a full bucket that is reserved for calls that are very late.
const RESERVE: f64 = 0.3;

/// A token bucket for hedges. Each call adds `ratio` tokens, and each hedge takes one. So there are at most
/// `burst + ratio * calls` hedges in any sequence of calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HedgeLimit {
    ratio: f64,
    burst: f64,
    tokens: f64,
}

impl HedgeLimit {
    pub(crate) fn new(ratio: f64, burst: u32) -> Self {
        let burst = f64::from(burst);
        Self { ratio: if ratio.is_finite() { ratio.max(0.0) } else { 0.0 }, burst, tokens: burst }
    }

    /// Adds the tokens of a call that begins.
    pub(crate) fn call(&mut self) {
        self.add(self.ratio);
    }

    /// Returns the token of a hedge. For copies that were withdrawn before their work began, and so added no
    /// load.
    pub(crate) fn give_back(&mut self) {
        self.add(1.0);
    }

    fn add(&mut self, tokens: f64) {
        self.tokens = (self.tokens + tokens).min(self.burst.max(self.ratio));
    }

    /// Takes a token for a hedge; false if there is none.
    ///
    /// `again` says that this call was refused a hedge before and still waits. Only such calls may use the
    /// reserve. Otherwise hedges for calls that are a little late would leave nothing for those that are very
    /// late.
    pub(crate) fn take(&mut self, again: bool) -> bool {
        let reserve = if again { 0.0 } else { (self.burst * RESERVE).floor() };
        // Rounding: 20 times 0.05 adds up to a little less than 1.
        let enough = self.tokens >= reserve + 1.0 - 1e-9;
        if enough {
            self.tokens = (self.tokens - 1.0).max(0.0);
        }
        enough
    }
}

/// gRFC A6's `retryThrottling`. Each failure takes one token, and each success adds `ratio`. While half of
/// the tokens or less are left, no further copies are sent. All numbers are in thousandths of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throttle {
    max: u32,
    ratio: u32,
    tokens: u32,
}

impl Throttle {
    /// Creates a full bucket. `max_tokens` is at most 1,000. `ratio` is in thousandths of a token.
    pub(crate) fn new(max_tokens: u32, ratio: u32) -> Self {
        let max = max_tokens.min(1_000) * 1_000;
        Self { max, ratio, tokens: max }
    }

    pub(crate) fn failed(&mut self) {
        self.tokens = self.tokens.saturating_sub(1_000);
    }

    pub(crate) fn succeeded(&mut self) {
        self.tokens = self.tokens.saturating_add(self.ratio).min(self.max);
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.tokens <= self.max / 2
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_burst_then_one_in_twenty() {
        let mut budget = HedgeLimit::new(0.05, 3);
        let mut hedges = 0;
        for _ in 0..200 {
            budget.call();
            hedges += u32::from(budget.take(true));
        }
        assert_eq!(hedges, 12);
    }

    #[test]
    fn only_calls_that_are_very_late_may_use_the_reserve() {
        let mut budget = HedgeLimit::new(0.0, 10);
        assert_eq!((0..20).filter(|_| budget.take(false)).count(), 7);
        assert_eq!((0..20).filter(|_| budget.take(true)).count(), 3);
        let mut small = HedgeLimit::new(0.0, 2);
        assert_eq!((0..20).filter(|_| small.take(false)).count(), 2);
    }

    #[test]
    fn a_withdrawn_copy_returns_its_token() {
        let mut budget = HedgeLimit::new(0.05, 3);
        for _ in 0..100 {
            assert!(budget.take(true));
            budget.give_back();
        }
        assert_eq!((0..10).filter(|_| budget.take(true)).count(), 3);
        (0..10).for_each(|_| budget.give_back());
        assert_eq!((0..10).filter(|_| budget.take(true)).count(), 3, "never more than the burst");
    }

    #[test]
    fn failures_throttle_and_successes_release() {
        let mut throttle = Throttle::new(4, 500);
        throttle.failed();
        assert!(!throttle.is_throttled());
        throttle.failed();
        assert!(throttle.is_throttled());
        throttle.succeeded();
        assert!(!throttle.is_throttled());
        (0..100).for_each(|_| throttle.succeeded());
        assert_eq!(throttle, Throttle::new(4, 500));
        (0..100).for_each(|_| throttle.failed());
        assert!(throttle.is_throttled());
    }

    proptest! {
        #[test]
        fn no_window_has_more_hedges_than_the_budget(
            asks in prop::collection::vec(0u8..4, 1..400),
            burst in 0u32..6,
            percent in 0u32..40,
        ) {
            let ratio = f64::from(percent) / 100.0;
            let mut budget = HedgeLimit::new(ratio, burst);
            let hedges: Vec<u32> = asks.iter().map(|asks| {
                budget.call();
                (0..*asks).map(|_| u32::from(budget.take(true))).sum()
            }).collect();
            for from in 0..hedges.len() {
                let mut sum = 0;
                for (n, hedges) in hedges[from..].iter().enumerate() {
                    sum += hedges;
                    let calls = (n + 1) as f64;
                    prop_assert!(f64::from(sum) <= f64::from(burst).max(ratio) + ratio * calls + 1e-6);
                }
            }
        }
    }
}
