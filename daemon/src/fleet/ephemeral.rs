//! Nodes that something else replaces under a new name, such as pods. They are forgotten when they are gone.
//!
//! One that is the last to host a ward is missing instead, so a service that has lost all its nodes is an alarm.

use std::{collections::BTreeSet, time::Duration};

use chrono::Utc;
use wardkeep_proto::v1::EventKind;

use crate::fleet::{
    node_record::{NodeRecord, is_unreachable},
    state::Fleet,
};

fn ward_names(record: &NodeRecord) -> impl Iterator<Item = &str> {
    record.wards.values().map(|known| &*known.name)
}

/// Whether an ephemeral node is over. One that has said goodbye still finishes its jobs, for as long as it has announced.
fn is_gone(record: &NodeRecord, patience: Duration) -> bool {
    let away_for = record.away_since.and_then(|since| (Utc::now() - since).to_std().ok());
    record.info.ephemeral
        && record.session.is_none()
        && away_for.is_some_and(|time| time >= record.stops_within.unwrap_or(patience))
}

impl Fleet {
    /// Forgets the ephemeral nodes that are gone, if other nodes host their wards.
    pub(crate) fn forget_ephemeral_nodes(&mut self) {
        let patience = self.settings.config.steward.relaunch_after;
        // A launcher brings its node back under the same name.
        let gone = self
            .nodes
            .iter()
            .filter(|(name, it)| is_gone(it, patience) && self.settings.launchers.of(name).is_none());
        let gone: Vec<_> = gone.map(|(name, _)| name.clone()).collect();
        if gone.is_empty() {
            return;
        }
        // A supervisor that is cut off from a whole service forgets none of its nodes, because callers may still reach them.
        let answering =
            self.wards_on(|name, it| it.session.is_some() && !is_unreachable(&self.steward, name));
        // Those that are missing count for a node that has said goodbye, because they raise the alarm then.
        let mut expected = self.wards_on(|_, it| !it.left);
        for node in gone {
            let Some(record) = self.nodes.get_mut(&node) else { continue };
            let elsewhere = if record.left { &expected } else { &answering };
            if ward_names(record).all(|ward| elsewhere.contains(ward)) {
                let text = "forgotten: it is ephemeral, and other nodes have its wards";
                self.record_event(EventKind::Steward, &node, text.to_owned(), "");
                self.forget_node(node);
            } else if record.left {
                record.draining = false;
                expected.extend(ward_names(record).map(str::to_owned));
                self.expect_again(&node);
            }
        }
    }

    /// The names of the wards on some nodes. A node that is on trial takes no calls, so it does not count.
    fn wards_on(&self, counts: impl Fn(&str, &NodeRecord) -> bool) -> BTreeSet<String> {
        let nodes = self.nodes.iter().filter(|(name, record)| !record.info.on_trial && counts(name, record));
        nodes.flat_map(|(_, record)| ward_names(record)).map(str::to_owned).collect()
    }
}
