//! Converts and checks a node's file.

use wardkeep_node::NodeConfig;
use wardkeep_proto::{endpoint::address, supervisors::Supervisors};
use wardkeep_server::wire;

use super::{Invalid, convert, groups};
use crate::file::{Given, NodeFile, Place, WardEntry};

impl NodeFile {
    /// Checks the node's own keys, except those in `given`.
    fn check_own(&self, given: Given<'_>) -> Result<(), String> {
        if let Some(name) = self.name.as_ref().filter(|_| !given.contains(&"name")) {
            wire::check_name("node", name).map_err(|what| format!("name: {what}"))?;
        }
        let uris = [("supervisor", &self.supervisor), ("advertise", &self.advertise)];
        for (key, uri) in uris.into_iter().filter(|(key, _)| !given.contains(key)) {
            let Some(uri) = uri else { continue };
            let right = match key {
                // The scheme can be left out.
                "supervisor" if !uri.contains("://") => {
                    Supervisors::parse(&format!("http://{uri}")).map(drop)
                }
                "supervisor" => Supervisors::parse(uri).map(drop),
                _ => {
                    address(&wardkeep_proto::endpoint::without_ipv4_brackets(uri).replace("{hostname}", "h"))
                        .map(drop)
                }
            };
            right.map_err(|error| format!("{key}: {error}"))?;
        }
        if let Some(listen) = self.listen.as_ref().filter(|_| !given.contains(&"listen"))
            && listen
                .rsplit_once(':')
                .is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err())
        {
            return Err(format!("listen: {listen:?} is not an address such as \"127.0.0.1:7500\""));
        }
        let labels = self.labels.iter().flat_map(|(key, value)| [key, value]).map(|text| ("labels", text));
        let own = [("machine", &self.machine), ("zone", &self.zone)];
        let own = own.into_iter().filter_map(|(key, text)| Some((key, text.as_ref()?)));
        own.chain(labels)
            .try_for_each(|(key, text)| wire::check_text(key, text).map_err(|what| format!("{key}: {what}")))
    }

    /// Converts the file. Keys in `given` are not checked, because something else sets them.
    ///
    /// # Errors
    /// Fails with what is wrong, and where.
    pub fn configuration(&self, given: Given<'_>) -> Result<NodeConfig, Invalid> {
        self.check_own(given)?;
        let groups = groups(&self.group)?;
        let if_here = |entry: &WardEntry| {
            entry.check_nodes()?;
            // A label must not make the file of all other services invalid.
            let others = if entry.engine.is_some() { &[] } else { &self.ward[..] };
            entry.check_release_with(others).map_err(|what| format!("ward {}: {what}", entry.name))?;
            (entry.place != Place::Elsewhere).then(|| entry.ward()).transpose()
        };
        let wards = convert(("ward", "wards"), &self.ward, |entry| &entry.name, if_here)?;
        let (positions, wards): (Vec<usize>, _) =
            (0..).zip(wards).filter_map(|(position, ward)| Some((position, ward?))).unzip();
        let config = NodeConfig { groups, wards, entries: self.entries(given)? };
        config
            .check_order()
            .map_err(|error| Invalid { entry: Some(("ward", positions[error.ward])), what: error.what })?;
        Ok(config)
    }
}
