//! Resolves names that operators type: full names or unique prefixes. If none or several match, the error
//! lists the candidates.

use std::collections::BTreeSet;

use wardkeep_proto::v1::{Fleet, Group, Node, Ward};
use wardkeep_report::{
    format,
    names::{group_name, name_of, path, short_name},
};

use crate::operator::exit::{Exit, Failure};

/// Minimum Jaro-Winkler similarity of a suggestion.
const MIN_SIMILARITY: f64 = 0.7;

/// Maximum number of candidates listed.
const MAX_LISTED: usize = 8;

/// Finds a node by its name or a unique prefix.
///
/// # Errors
/// Fails if none (4) or several (2) match.
pub fn node<'a>(fleet: &'a Fleet, wanted: &str) -> Result<&'a Node, Failure> {
    pick("node", wanted, fleet.nodes.iter().collect(), name_of, name_of)
}

/// Finds a group by its name or a unique prefix.
///
/// # Errors
/// Fails if none (4) or several (2) match.
pub fn group<'a>(fleet: &'a Fleet, wanted: &str) -> Result<&'a Group, Failure> {
    pick("group", wanted, fleet.groups.iter().collect(), group_name, group_name)
}

/// Finds a ward by `node/ward`, or by `ward` if only one node has it.
///
/// # Errors
/// Fails if none (4) or several (2) match.
pub fn ward<'a>(fleet: &'a Fleet, wanted: &str) -> Result<&'a Ward, Failure> {
    let Some((node_part, ward_part)) = wanted.split_once('/') else {
        return pick("ward", wanted, fleet.wards.iter().collect(), short_name, path);
    };
    let node = name_of(node(fleet, node_part)?);
    let of_node = fleet.wards.iter().filter(|ward| ward.node == node).collect();
    pick(&format!("ward on {node}"), ward_part, of_node, short_name, short_name)
}

/// Finds the wards with one name, on all nodes that have it. `wanted` is the name or a unique prefix.
///
/// # Errors
/// Fails if no name (4) or several names (2) match.
pub fn replicas<'a>(among: &[&'a Ward], wanted: &str) -> Result<Vec<&'a Ward>, Failure> {
    let mut seen = BTreeSet::new();
    let one_of_each = among.iter().copied().filter(|ward| seen.insert(short_name(ward))).collect();
    let name = short_name(pick("ward", wanted, one_of_each, short_name, short_name)?);
    Ok(among.iter().copied().filter(|ward| short_name(ward) == name).collect())
}

/// What a name belongs to.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    Node(&'a Node),
    Ward(&'a Ward),
}

/// Finds a node or a ward. A full name wins over a prefix.
///
/// # Errors
/// Fails if nothing matches (4), or several nodes or wards do (2).
pub fn subject<'a>(fleet: &'a Fleet, name: &str) -> Result<Subject<'a>, Failure> {
    if name.contains('/') {
        return ward(fleet, name).map(Subject::Ward);
    }
    let several = |node: &Node, wards: &str| {
        let node = name_of(node);
        Err(Failure::usage(format!("{name:?} matches node {node} and {wards}; type more of the name")))
    };
    match (node(fleet, name), ward(fleet, name)) {
        (Ok(node), _) if name_of(node) == name => Ok(Subject::Node(node)),
        (_, Ok(ward)) if short_name(ward) == name => Ok(Subject::Ward(ward)),
        (Ok(node), Ok(ward)) => several(node, &format!("ward {}", path(ward))),
        (Ok(node), Err(ward)) if ward.exit == Exit::Usage => several(node, "several wards"),
        (Ok(node), Err(_)) => Ok(Subject::Node(node)),
        (Err(_), Ok(ward)) => Ok(Subject::Ward(ward)),
        (Err(_), Err(ward)) if ward.exit == Exit::Usage => Err(ward),
        (Err(node), Err(_)) if node.exit == Exit::Usage => Err(node),
        (Err(_), Err(_)) if fleet.groups.iter().any(|group| group_name(group) == name) => {
            let hint = format!("{name:?} is a group; see: wardkeep group show {}", format::quoted(name));
            Err(Failure::not_found(hint))
        }
        (Err(_), Err(_)) => {
            let nodes = fleet.nodes.iter().map(name_of);
            Err(not_found("node or ward", name, nodes.chain(fleet.wards.iter().map(short_name))))
        }
    }
}

/// The entry with this name. If there is none, the only one whose name begins with it. If several match, the
/// error shows them as `shown` does.
fn pick<'a, T, S: Into<String>>(
    noun: &str,
    wanted: &str,
    all: Vec<&'a T>,
    name: fn(&T) -> &str,
    shown: fn(&'a T) -> S,
) -> Result<&'a T, Failure> {
    let mut found: Vec<&T> = all.iter().copied().filter(|entry| name(entry) == wanted).collect();
    if found.is_empty() && !wanted.is_empty() {
        found.extend(all.iter().filter(|entry| name(entry).starts_with(wanted)));
    }
    match found[..] {
        [only] => Ok(only),
        [] => Err(not_found(noun, wanted, all.into_iter().map(name))),
        _ => {
            let candidates = list(found.into_iter().map(shown));
            Err(Failure::usage(format!("{wanted:?} matches more than one {noun}: {candidates}")))
        }
    }
}

/// The error for an unknown name: `no node "x"`, followed by the most similar name or a list of names.
pub fn not_found(noun: &str, wanted: &str, names: impl IntoIterator<Item = impl Into<String>>) -> Failure {
    let names: BTreeSet<String> = names.into_iter().map(Into::into).collect();
    let alike = names.iter().map(|name| (strsim::jaro_winkler(name, wanted), name));
    let nearest = alike.max_by(|a, b| a.0.total_cmp(&b.0));
    let hint = match nearest {
        Some((score, name)) if score >= MIN_SIMILARITY => format!("; did you mean {name:?}?"),
        Some(_) => format!("; there are: {}", list(names)),
        None => "; there are none".to_owned(),
    };
    Failure::not_found(format!("no {noun} {wanted:?}{hint}"))
}

/// Lists the first names, and how many more there are.
pub fn list(names: impl IntoIterator<Item = impl Into<String>>) -> String {
    format::list(names, MAX_LISTED)
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::{GroupSpec, NodeInfo, WardSpec};

    use super::*;

    fn fleet() -> Fleet {
        let node = |name: &str| Node {
            info: Some(NodeInfo { name: name.into(), ..Default::default() }),
            ..Default::default()
        };
        let ward = |node: &str, name: &str| Ward {
            node: node.into(),
            spec: Some(WardSpec { name: name.into(), ..Default::default() }),
            ..Default::default()
        };
        Fleet {
            nodes: vec![node("scan"), node("scan2"), node("trigram")],
            wards: vec![ward("scan", "search"), ward("trigram", "search"), ward("trigram", "indexer")],
            ..Default::default()
        }
    }

    #[test]
    fn a_full_name_wins_over_longer_ones_and_a_unique_prefix_is_enough() {
        let fleet = fleet();
        assert_eq!(name_of(node(&fleet, "scan").unwrap()), "scan");
        assert_eq!(name_of(node(&fleet, "t").unwrap()), "trigram");
        assert_eq!(path(ward(&fleet, "t/se").unwrap()), "trigram/search");
        assert_eq!(path(ward(&fleet, "ind").unwrap()), "trigram/indexer");
    }

    #[test]
    fn an_ambiguous_name_lists_candidates_and_an_unknown_one_suggests_the_nearest() {
        let fleet = fleet();
        let several = ward(&fleet, "search").unwrap_err();
        assert_eq!(several.exit, Exit::Usage);
        assert_eq!(several.message, r#""search" matches more than one ward: scan/search, trigram/search"#);
        let none = node(&fleet, "trigam").unwrap_err();
        assert_eq!(
            (none.exit, none.message.as_str()),
            (Exit::NotFound, r#"no node "trigam"; did you mean "trigram"?"#)
        );
        assert_eq!(node(&fleet, "").unwrap_err().exit, Exit::NotFound);
        assert!(node(&fleet, "zzz").unwrap_err().message.ends_with("there are: scan, scan2, trigram"));
        let either = subject(&fleet, "indexr").unwrap_err().message;
        assert_eq!(either, r#"no node or ward "indexr"; did you mean "indexer"?"#);
        let spec = Some(GroupSpec { name: "pair".into(), ..Default::default() });
        let fleet = Fleet { groups: vec![Group { spec, ..Default::default() }], ..fleet };
        let group = subject(&fleet, "pair").unwrap_err().message;
        assert_eq!(group, r#""pair" is a group; see: wardkeep group show pair"#);
    }
}
