//! A quick hash that is the same in every release.

/// The key of a route, or of an affinity: FNV-1a. A change would move all sessions at an upgrade.
pub fn hash(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
