//! Limits for what a node may declare: names, texts, groups and the number of wards.

use wardkeep_proto::text::is_plain;
use wardkeep_steward as steward;

/// Maximum number of wards that a supervisor accepts per node.
pub const MOST_WARDS: usize = 1_024;

/// Most labels of a node, and most services of a ward.
pub const MOST_ENTRIES: usize = 128;

/// Most methods that the spec of a ward lists. A ward with more lists none.
pub const MOST_LISTED_METHODS: usize = 512;

/// When a node shuts down, all wards together have the longest grace of any ward plus this time to stop.
pub const EXTRA_STOP_TIME: std::time::Duration = std::time::Duration::from_secs(10);

/// Most wards that one starts after.
pub const MOST_AFTER: usize = 64;

/// Most methods of a ward that have results of their own.
pub const MOST_METHODS: usize = 32;

/// Most methods of other services whose calls are counted for a ward or a proxy.
pub const MOST_DEPENDENCIES: usize = 64;

/// So many crashes in a row are a crash loop. A node reports how long each has run.
pub const CRASHES_OF_A_LOOP: usize = 3;

/// Maximum length of the name of a node, ward or group, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// Maximum length of any other text about a node, in bytes.
const MAX_TEXT_BYTES: usize = 1_024;

/// Checks the name of a node, ward or group. Names appear in paths, tables and logs.
///
/// # Errors
/// Returns one line that says what is wrong with the name.
pub fn check_name(of: &str, name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err(format!("a {of} has an empty name"));
    }
    if name.len() > MAX_NAME_BYTES {
        return Err(format!("the name of a {of} has {} bytes, {MAX_NAME_BYTES} are allowed", name.len()));
    }
    if !is_plain(name) || name.contains('/') {
        return Err(format!(
            "the name {name:?} of a {of} must not contain slashes, invisible characters, or whitespace at either end"
        ));
    }
    Ok(())
}

/// Checks other texts about a node: its labels, machine and zone.
///
/// # Errors
/// Returns one line that says what is wrong with the text.
pub fn check_text(what: &str, text: &str) -> Result<(), String> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(format!("its {what} has {} bytes, {MAX_TEXT_BYTES} are allowed", text.len()));
    }
    if !is_plain(text) {
        return Err(format!(
            "its {what} {text:?} must not contain invisible characters, or whitespace at either end"
        ));
    }
    Ok(())
}

/// Checks the spec of a group.
///
/// # Errors
/// Returns one line that says what is wrong with the spec.
pub fn check_group(spec: &steward::GroupSpec) -> Result<(), String> {
    check_name("group", &spec.name)?;
    if spec.period.is_zero() {
        return Err(format!(
            "group {}: period must be longer than nothing, or no restart ever counts",
            spec.name
        ));
    }
    Ok(())
}
