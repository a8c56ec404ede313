//! `nodes`: several nodes have one file, and some of its wards run on only some of them.

use wardkeep_node::Restart;
use wardkeep_proto::v1;
use wardkeep_server::wire;

use crate::{
    NodeFile,
    file::{Place, WardEntry},
};

impl WardEntry {
    pub(crate) fn check_nodes(&self) -> Result<(), String> {
        let checked = self.nodes.iter().try_for_each(|node| wire::check_name("node", node));
        checked.map_err(|what| format!("ward {}: nodes: {what}", self.name))
    }
}

impl NodeFile {
    /// Leaves out the wards that do not run on this node. Others wait for them where they do.
    pub fn place_on(&mut self, node: &str) {
        let mut elsewhere = self.placements();
        elsewhere.retain(|it| !it.nodes.iter().any(|name| name == node));
        let find = |name: &str| elsewhere.iter().find(|it| it.ward == name);
        for ward in &mut self.ward {
            if find(&ward.name).is_some() {
                ward.place = Place::Elsewhere;
            } else if ward.after.iter().any(|name| find(name).is_some()) {
                let with_nodes = |name: &String| match find(name) {
                    Some(other) => other.nodes.iter().map(|node| format!("{node}/{name}")).collect(),
                    None => vec![name.clone()],
                };
                ward.after = ward.after.iter().flat_map(with_nodes).collect();
                ward.place = Place::HereAfterOthers;
            }
        }
        if let Some(shown) = &mut self.shown {
            shown.place_on(node);
        }
    }

    pub(crate) fn wards_here(&self) -> impl Iterator<Item = &WardEntry> {
        self.ward.iter().filter(|ward| ward.place != Place::Elsewhere)
    }

    /// The wards that have `nodes`.
    pub fn placements(&self) -> Vec<v1::Placement> {
        let placed = self.ward.iter().filter(|ward| !ward.nodes.is_empty());
        placed.map(|ward| v1::Placement { ward: ward.name.clone(), nodes: ward.nodes.clone() }).collect()
    }

    /// The wards that neither serve nor have `nodes`. Each machine that joins runs one more of them.
    pub fn unplaced_workers(&self) -> Vec<&str> {
        let starts = self.ward.iter().filter(|ward| !ward.manual_start || ward.restart == Restart::Permanent);
        let unplaced = starts.filter(|ward| ward.serve.is_none() && ward.nodes.is_empty());
        unplaced.map(|ward| ward.name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        [[ward]]
        name = "db"
        command = ["postgres"]
        env_file = "/only/on/db1"
        nodes = ["db1"]

        [[ward]]
        name = "mail"
        command = ["mail"]
        after = ["db"]
    "#;

    fn on(node: &str, text: &str) -> NodeFile {
        let mut file: NodeFile = toml::from_str(text).unwrap();
        file.place_on(node);
        file
    }

    #[test]
    fn another_node_needs_nothing_of_a_placed_ward_and_waits_for_it_there() {
        let file = on("web1", FILE);
        let config = file.configuration(&[]).unwrap();
        assert_eq!(Vec::from_iter(config.wards.iter().map(|it| it.name())), ["mail"]);
        assert!(!config.entries.iter().any(|it| it.is("ward", "db")));
        assert_eq!(file.ward[1].after, ["db1/db"]);
        assert_eq!(file.unplaced_workers(), ["mail"]);
    }

    #[test]
    fn its_own_node_runs_it_as_any_other() {
        let file = on("db1", &FILE.replace("env_file", "dir"));
        assert_eq!(file.configuration(&[]).unwrap().wards.len(), 2);
        assert_eq!(file.ward[1].after, ["db"]);
    }

    #[test]
    fn a_mistake_is_found_at_its_place_in_the_file() {
        let wrong = on("web1", &FILE.replace(r#"["db"]"#, r#"["dv"]"#)).configuration(&[]).unwrap_err();
        assert_eq!(wrong.entry, Some(("ward", 1)));
        let wrong = on("web1", &FILE.replace(r#"["db1"]"#, r#"["db1/db"]"#)).configuration(&[]).unwrap_err();
        assert_eq!(wrong.entry, Some(("ward", 0)));
    }
}
