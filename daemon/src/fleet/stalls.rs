//! Wards that stalled recently. They may run again, but operators should know that something is wrong with
//! them.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{date, timestamp, v1};
use wardkeep_steward::WardId;

/// How long a stall counts as recent.
const RECENT: TimeDelta = TimeDelta::minutes(10);

/// When each ward stalled last.
#[derive(Default)]
pub(crate) struct Stalls(BTreeMap<WardId, DateTime<Utc>>);

impl Stalls {
    /// Restores the stalls from events before this supervisor's start.
    pub(crate) fn recall(events: &[v1::Event]) -> Self {
        let of_ward = |event: &&v1::Event| {
            event.kind() == v1::EventKind::WardVerdict && event.verdict() == v1::Verdict::Stalled
        };
        let stall = |event: &v1::Event| {
            Some((WardId::new(event.node.as_str(), event.ward.as_str()), date(event.at)?))
        };
        Self(events.iter().filter(of_ward).filter_map(stall).collect())
    }

    /// Notes that a ward has stalled now.
    pub(crate) fn add(&mut self, ward: WardId) {
        let now = Utc::now();
        self.0.retain(|_, at| now.signed_duration_since(*at) < RECENT);
        self.0.insert(ward, now);
    }

    /// When a ward stalled last, if that is recent.
    pub(crate) fn latest(&self, ward: &WardId) -> Option<prost_types::Timestamp> {
        let recent = |at: &&DateTime<Utc>| Utc::now().signed_duration_since(**at) < RECENT;
        self.0.get(ward).filter(recent).copied().map(timestamp)
    }
}
