//! Checks what a node says about itself. Everything that the supervisor keeps is bounded here. Errors are one
//! line of text.

use std::collections::HashSet;

use uuid::Uuid;
use wardkeep_proto::v1;
use wardkeep_server::wire::{
    MOST_AFTER, MOST_ENTRIES, MOST_LISTED_METHODS, MOST_WARDS, check_name as name, check_text as plain,
};

/// The version of the protocol that this supervisor speaks.
const PROTOCOL: u32 = 1;

/// Maximum number of wards on a node, and of groups that a node declares.
pub(crate) const MAX_WARDS: usize = MOST_WARDS;

/// Checks a `Hello`. Returns the node's boot ID.
pub(crate) fn check(hello: &v1::Hello) -> Result<Uuid, String> {
    if hello.protocol != PROTOCOL {
        return Err(format!("it speaks version {}, this supervisor speaks {PROTOCOL}", hello.protocol));
    }
    let info = hello.node.as_ref().ok_or("its Hello does not say which node it is")?;
    let boot = node(info)?;
    check_count("wards", hello.wards.len(), MAX_WARDS)?;
    let mut seen = HashSet::new();
    for ward in &hello.wards {
        let spec = ward.spec.as_ref().ok_or("one of its wards has no spec")?;
        self::ward(spec)?;
        if !seen.insert(spec.name.as_str()) {
            return Err(format!("two of its wards are named {}", spec.name));
        }
    }
    let in_order = hello.slots.is_sorted_by(|a, b| a < b);
    if !hello.slots.is_empty() && (hello.slots.len() != hello.wards.len() || !in_order) {
        return Err("it must list one slot for each ward, in ascending order".to_owned());
    }
    groups(&hello.groups)?;
    Ok(boot)
}

/// Checks the description of a node. Returns its boot ID.
pub(crate) fn node(info: &v1::NodeInfo) -> Result<Uuid, String> {
    name("node", &info.name)?;
    let boot = Uuid::parse_str(&info.boot_id).ok().filter(|boot| boot.get_version_num() == 7);
    let boot = boot.ok_or("its boot ID is not a UUIDv7")?;

    for (what, text) in [
        ("machine", &info.machine),
        ("zone", &info.zone),
        ("version", &info.version),
        ("release", &info.release),
        ("address", &info.uri),
        ("configuration file", &info.config_file),
    ] {
        plain(what, text)?;
    }
    check_count("wards that were cut off", info.cut_off.len(), MAX_WARDS)?;
    info.cut_off.iter().try_for_each(|ward| name("ward", ward))?;
    check_count("labels", info.labels.len(), MOST_ENTRIES)?;
    for (key, value) in &info.labels {
        plain("label", key)?;
        plain("label", value)?;
    }
    Ok(boot)
}

/// Checks the groups that a node declares.
pub(crate) fn groups(groups: &[v1::GroupSpec]) -> Result<(), String> {
    check_count("groups", groups.len(), MAX_WARDS)?;
    for group in groups {
        if !group.parent.is_empty() {
            name("group", &group.parent)?;
        }
        name("group", &group.name)?;
    }
    Ok(())
}

/// Checks the description of a ward.
pub(crate) fn ward(spec: &v1::WardSpec) -> Result<(), String> {
    name("ward", &spec.name)?;
    if !spec.group.is_empty() {
        name("group", &spec.group)?;
    }
    check_count("wards that one starts after", spec.after.len(), MOST_AFTER)?;
    spec.after.iter().try_for_each(|other| plain("ward", other))?;
    check_count("services of one ward", spec.services.len(), MOST_ENTRIES)?;
    check_count("methods of one ward", spec.methods.len(), MOST_LISTED_METHODS)?;
    check_count("methods of one ward", spec.sent_once.len(), MOST_LISTED_METHODS)?;
    spec.methods.iter().chain(&spec.sent_once).try_for_each(|method| plain("method", method))?;
    [&spec.safe, &spec.idempotent].into_iter().try_for_each(|it| wardkeep_proto::patterns::check(it))?;
    [&spec.once, &spec.safe_paths]
        .into_iter()
        .try_for_each(|it| wardkeep_proto::protocol::http::check_paths(it))?;
    if !spec.release_with.is_empty() {
        name("ward", &spec.release_with)?;
    }
    wardkeep_proto::protocol::http::hosts::check(&spec.hosts)?;
    spec.services.iter().try_for_each(|service| plain("service", service))
}

/// Fails if there are more than `most`.
pub(crate) fn check_count(what: &str, count: usize, most: usize) -> Result<(), String> {
    if count > most { Err(format!("it has {count} {what}, {most} are allowed")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> v1::Hello {
        let boot_id = Uuid::now_v7().to_string();
        let ward = |name: &str| v1::Ward {
            spec: Some(v1::WardSpec { name: name.into(), ..Default::default() }),
            ..Default::default()
        };
        v1::Hello {
            protocol: 1,
            node: Some(v1::NodeInfo { name: "n".into(), boot_id, ..Default::default() }),
            wards: vec![ward("a"), ward("b")],
            groups: vec![v1::GroupSpec { name: "g".into(), ..Default::default() }],
            ..Default::default()
        }
    }

    fn wrong(spoil: impl FnOnce(&mut v1::Hello)) -> String {
        let mut hello = hello();
        spoil(&mut hello);
        check(&hello).unwrap_err()
    }

    #[test]
    fn a_valid_hello_is_accepted() {
        let hello = hello();
        assert_eq!(check(&hello).unwrap().to_string(), hello.node.unwrap().boot_id);
    }

    #[test]
    fn errors_are_one_line_of_text() {
        assert_eq!(wrong(|h| h.protocol = 2), "it speaks version 2, this supervisor speaks 1");
        assert_eq!(wrong(|h| h.node = None), "its Hello does not say which node it is");
        let boot = |id: &str| wrong(|h| h.node.as_mut().unwrap().boot_id = id.into());
        assert_eq!(boot("x"), "its boot ID is not a UUIDv7");
        assert_eq!(boot("f47ac10b-58cc-4372-a567-0e02b2c3d479"), "its boot ID is not a UUIDv7");
        let named = |name: String| wrong(|h| h.node.as_mut().unwrap().name = name);
        assert_eq!(named(String::new()), "a node has an empty name");
        assert_eq!(named("x".repeat(129)), "the name of a node has 129 bytes, 128 are allowed");
        assert_eq!(named("a\u{1b}[2J".into()).lines().count(), 1);
        assert_eq!(
            named("a/b".into()),
            "the name \"a/b\" of a node must not contain slashes, invisible characters, or whitespace at either end"
        );
        assert_eq!(wrong(|h| h.wards[1] = h.wards[0].clone()), "two of its wards are named a");
        assert_eq!(wrong(|h| h.wards[1].spec = None), "one of its wards has no spec");
        assert_eq!(
            wrong(|h| h.groups[0].parent = "a\u{1b}b".into()),
            "the name \"a\\u{1b}b\" of a group must not contain slashes, invisible characters, or whitespace at either end"
        );
        assert_eq!(
            wrong(|h| h.groups[0].name = "other/".into()),
            "the name \"other/\" of a group must not contain slashes, invisible characters, or whitespace at either end"
        );
        let many = wrong(|h| h.wards = vec![h.wards[0].clone(); 1_025]);
        assert_eq!(many, "it has 1025 wards, 1024 are allowed");
        let slots = "it must list one slot for each ward, in ascending order";
        assert_eq!(wrong(|h| h.slots = vec![3]), slots);
        assert_eq!(wrong(|h| h.slots = vec![3, 3]), slots);
        let labels = wrong(|h| h.node.as_mut().unwrap().labels = [("k".into(), "v\n".into())].into());
        assert_eq!(
            labels,
            "its label \"v\\n\" must not contain invisible characters, or whitespace at either end"
        );
    }
}
