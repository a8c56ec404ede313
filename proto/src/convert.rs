//! Conversions between Rust's and protobuf's types, and a few helpers.

use std::{
    hash::{BuildHasher as _, RandomState},
    time::{Duration, UNIX_EPOCH},
};

use chrono::{DateTime, Utc};
use uuid::Uuid;

/// The longest duration that protobuf allows: about 10,000 years.
const MAX_DURATION: Duration = Duration::from_secs(315_576_000_000);

/// Converts to a protobuf duration. Longer ones than protobuf allows are cut to its maximum.
pub fn duration(d: Duration) -> prost_types::Duration {
    let d = d.min(MAX_DURATION);
    prost_types::Duration { seconds: d.as_secs().cast_signed(), nanos: d.subsec_nanos().cast_signed() }
}

/// Converts a protobuf duration. `None` if it is absent, negative or invalid.
pub fn to_duration(d: Option<prost_types::Duration>) -> Option<Duration> {
    // prost's own conversion is not used: it normalizes first, which overflows on the most negative values.
    let d = d?;
    let nanos = u32::try_from(d.nanos).ok().filter(|nanos| *nanos < 1_000_000_000)?;
    Some(Duration::new(u64::try_from(d.seconds).ok()?, nanos))
}

/// Converts to a protobuf timestamp.
pub fn timestamp(at: DateTime<Utc>) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: at.timestamp(), nanos: at.timestamp_subsec_nanos().cast_signed() }
}

/// Converts a protobuf timestamp. `None` if it is absent or out of range.
pub fn date(at: Option<prost_types::Timestamp>) -> Option<DateTime<Utc>> {
    let at = at?;
    DateTime::from_timestamp(at.seconds, u32::try_from(at.nanos).ok()?)
}

/// The longest beginning of the text that has at most `most` bytes and ends with a whole character.
pub fn prefix(text: &str, most: usize) -> &str {
    &text[..text.floor_char_boundary(most)]
}

/// Cuts a text to at most this many bytes, between characters. Returns whether it was longer.
pub fn cut(text: &mut String, most: usize) -> bool {
    let is_longer = text.len() > most;
    text.truncate(text.floor_char_boundary(most));
    is_longer
}

/// Creates a UUIDv7. Each call gets one, so this takes no system call: the random bits are hashes with the keys
/// of std's hash maps, which others cannot guess.
pub fn new_id() -> Uuid {
    let keys = RandomState::new();
    let random = u128::from(keys.hash_one(0)) << 64 | u128::from(keys.hash_one(1));
    let millis = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    uuid::Builder::from_u128(millis << 80 | random >> 48)
        .with_version(uuid::Version::SortRand)
        .with_variant(uuid::Variant::RFC4122)
        .into_uuid()
}

/// The host name: the name of this machine in errors and, unless configured otherwise, in `NodeInfo.machine`.
pub fn machine_name() -> &'static str {
    static NAME: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    NAME.get_or_init(|| nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_duration_stays_within_the_limit_of_protobuf() {
        let longest = duration(Duration::MAX);
        assert_eq!((longest.seconds, longest.nanos), (315_576_000_000, 0));
    }

    #[test]
    fn ids_differ_and_begin_with_the_time() {
        let before = Utc::now().timestamp_millis().cast_unsigned();
        let ids: std::collections::HashSet<Uuid> = (0..10_000).map(|_| new_id()).collect();
        let after = Utc::now().timestamp_millis().cast_unsigned();
        assert_eq!(ids.len(), 10_000);
        for id in ids {
            assert_eq!((id.get_version_num(), id.get_variant()), (7, uuid::Variant::RFC4122));
            assert!((before..=after).contains(&((id.as_u128() >> 80) as u64)), "{id}");
        }
    }
}
