//! Checks the settings of a node before it is built.

use std::collections::HashSet;

use wardkeep_proto::{
    identity::{Identity, Role},
    v1,
};
use wardkeep_server::wire;

use super::NodeBuilder;
use crate::control::check_ward;

impl NodeBuilder {
    /// Applies the rules of the supervisor here. Otherwise the node would start, and the supervisor would
    /// refuse each of its sessions.
    pub(super) fn check_settings(&self) -> Result<(), String> {
        let v1::NodeInfo { name, uri, machine, zone, labels, .. } = &self.info;
        if let Some(own) = self.tls.as_ref().map(|tls| tls.identity()) {
            if own != Identity::new(own.domain(), Role::Node, name).map_err(|bad| bad.to_string())? {
                return Err(format!(
                    "this node is named {name}, but its certificate is for {own}; use the name in the certificate, or \
                     run `wardkeep join TOKEN --name {name}` with a token for a node"
                ));
            }
            if uri.starts_with("http://") {
                return Err(format!(
                    "node {name} has a certificate, so it must advertise https://, not {uri}"
                ));
            }
        }
        wire::check_name("node", name)?;
        if self.supervisor.is_some() {
            self.check_counts()?;
        }
        let labels = labels.iter().flat_map(|(key, value)| [("label", key), ("label", value)]);
        for (what, text) in [("machine", machine), ("zone", zone)].into_iter().chain(labels) {
            wire::check_text(what, text).map_err(|why| format!("node {name}: {why}"))?;
        }
        self.groups.iter().try_for_each(wire::check_group)?;
        let mut names = HashSet::new();
        for ward in &self.wards {
            check_ward(ward)?;
            if !names.insert(ward.name()) {
                return Err(format!("node {name} has two wards named {}", ward.name()));
            }
        }
        Ok(())
    }

    /// Fails if the node has more of something than a supervisor accepts.
    pub(super) fn check_counts(&self) -> Result<(), String> {
        let name = &self.info.name;
        let services = self.wards.iter().map(|ward| ward.services().len()).max().unwrap_or_default();
        for (what, count, most) in [
            ("labels", self.info.labels.len(), wire::MOST_ENTRIES),
            ("services in one ward", services, wire::MOST_ENTRIES),
            ("groups", self.groups.len(), wire::MOST_WARDS),
        ] {
            if count > most {
                return Err(format!("node {name} has {count} {what}, and a supervisor accepts {most}"));
            }
        }
        Ok(())
    }
}
