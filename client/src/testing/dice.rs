//! Random numbers that are the same for the same seed.

use std::time::Duration;

use wardkeep_balance::endpoint::mix;

/// A source of random numbers.
#[derive(Clone, Debug)]
pub struct Dice(u64);

impl Dice {
    /// Starts the sequence of this seed.
    pub fn new(seed: u64) -> Self {
        Self(mix(seed))
    }

    /// The next number, from the whole range of `u64`.
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(1);
        mix(self.0)
    }

    /// A number that is at least 0 and less than 1.
    pub fn unit(&mut self) -> f64 {
        // An `f64` has a precision of 53 bits.
        (self.number() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// The time until the next event of a Poisson process with this rate.
    pub fn until_next(&mut self, per_second: f64) -> Duration {
        Duration::from_secs_f64(-(1.0 - self.unit()).ln() / per_second)
    }

    /// A lognormal time, given the median and the standard deviation of its logarithm.
    pub fn lognormal(&mut self, median: Duration, sigma: f64) -> Duration {
        let (one, two) = (1.0 - self.unit(), self.unit());
        let normal = (-2.0 * one.ln()).sqrt() * (std::f64::consts::TAU * two).cos();
        median.mul_f64((sigma * normal).exp())
    }

    /// True with this probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.unit() < probability
    }
}
