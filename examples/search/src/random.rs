//! Random numbers from a seed. The sequence never changes between versions, so that you can repeat a run by
//! its seed.

/// The SplitMix64 generator.
#[derive(Debug)]
pub struct SplitMix64(pub u64);

impl SplitMix64 {
    /// The next number of the sequence.
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ z >> 31
    }

    /// A number below `bound`, or `None` if `bound` is 0. For the bounds used here, the bias of the modulo is
    /// about 2^-40.
    pub fn below(&mut self, bound: usize) -> Option<usize> {
        let bound = u64::try_from(bound).ok().filter(|&bound| bound > 0)?;
        usize::try_from(self.number() % bound).ok()
    }

    /// A random element, or `None` if there is none.
    pub fn pick<'s, T>(&mut self, from: &'s [T]) -> Option<&'s T> {
        self.below(from.len()).and_then(|at| from.get(at))
    }
}
