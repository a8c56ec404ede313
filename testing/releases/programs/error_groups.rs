//! The group of an error includes the file that raises it, and users match groups in alerts. `error-groups.txt` has each
//! of our errors with the file under which it was released.

use std::{collections::BTreeMap, fs, path::Path};

use wardkeep_proto::{
    error::{group_hash, logical_site},
    v1,
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");

fn group(file: &str, kind: &str) -> String {
    let sites = vec![v1::Site { file: logical_site(file), line: 1 }];
    let hops = vec![v1::Hop { sites, ..Default::default() }];
    group_hash(&v1::Error { kind: kind.to_owned(), hops, ..Default::default() })
}

/// The code of each file of the published crates, without tests and comments.
fn sources() -> BTreeMap<String, String> {
    let entries = |folder: &Path| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let is_published = |folder: &Path| {
        fs::read_to_string(folder.join("Cargo.toml")).is_ok_and(|text| !text.contains("publish = false"))
    };
    let mut open =
        Vec::from_iter(entries(ROOT.as_ref()).filter(|it| is_published(it)).map(|it| it.join("src")));

    let mut sources = BTreeMap::new();
    while let Some(path) = open.pop() {
        let name = path.strip_prefix(ROOT).unwrap().display().to_string();
        if path.is_dir() {
            open.extend(entries(&path));
        } else if name.ends_with(".rs") && !name.contains("tests") {
            let text = fs::read_to_string(&path).unwrap();
            let lines = text.lines().take_while(|line| *line != "mod tests {");
            sources
                .insert(name, Vec::from_iter(lines.filter(|line| !line.trim().starts_with("//"))).join("\n"));
        }
    }
    sources
}

/// Each variant of a `Kind` with each file that names it, by group.
fn errors_of_today() -> BTreeMap<String, String> {
    let sources = sources();
    let lines = sources.values().flat_map(|code| code.lines());
    let kinds =
        Vec::from_iter(lines.filter_map(|line| line.strip_prefix("impl Kind for ")?.strip_suffix(" {")));

    let mut errors = BTreeMap::new();
    for (file, code) in &sources {
        for path in code.split(|c: char| !c.is_alphanumeric() && c != ':') {
            let [.., kind, variant] = Vec::from_iter(path.split("::"))[..] else { continue };
            if kinds.contains(&kind) && variant.starts_with(char::is_uppercase) {
                let error = format!("{kind}::{variant}");
                errors.insert(group(file, &error), format!("{file} {error}"));
            }
        }
    }
    errors
}

#[test]
fn each_of_our_errors_keeps_its_group() {
    let mut unlisted = errors_of_today();
    let mut lost = Vec::new();
    for line in include_str!("../error-groups.txt").lines() {
        let (file, error) = line.split_once(' ').unwrap();
        if unlisted.remove(&group(file, error)).is_none() {
            lost.push(line);
        }
    }
    assert!(
        lost.is_empty(),
        "if these have moved, add the file to MOVED in proto/src/error/hash.rs: {lost:#?}"
    );
    assert!(unlisted.is_empty(), "add these to testing/releases/error-groups.txt: {:#?}", unlisted.values());
}
