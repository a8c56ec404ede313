//! The proxies that report how their calls end. One that falls silent is forgotten, and is no problem.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use wardkeep_proto::v1;

/// A proxy reports once a second.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(5);

/// Further ones are not shown.
pub(crate) const MAX_PROXIES: usize = 1_024;

/// By machine and address, with the time of the last report.
#[derive(Default)]
pub(crate) struct Proxies(BTreeMap<(String, String), (Instant, v1::Proxy)>);

impl Proxies {
    /// Takes a report. Returns whether it has news.
    pub(crate) fn heard(&mut self, proxy: v1::Proxy, now: Instant) -> bool {
        let key = (proxy.machine.clone(), proxy.address.clone());
        if self.0.len() >= MAX_PROXIES && !self.0.contains_key(&key) {
            return false;
        }
        let is_new = self.0.get(&key).is_none_or(|(_, known)| *known != proxy);
        self.0.insert(key, (now, proxy));
        is_new
    }

    /// Returns whether there were any to forget.
    pub(crate) fn forget_silent(&mut self, now: Instant) -> bool {
        let before = self.0.len();
        self.0.retain(|_, (heard_at, _)| now - *heard_at < FORGOTTEN_AFTER);
        self.0.len() < before
    }

    pub(crate) fn list(&self) -> Vec<v1::Proxy> {
        self.0.values().map(|(_, proxy)| proxy.clone()).collect()
    }
}
