//! Converts the contents of configuration files to the types that nodes and supervisors take, and checks
//! them.

mod launch;
mod limits;
mod node;
mod supervisor;
mod ward;

use std::collections::BTreeSet;

use wardkeep_node::{Backoff, GroupSpec, Restart};
use wardkeep_server::wire;
use wardkeep_steward::MAX_DEPTH;

use crate::file::GroupEntry;

/// Why the contents of a file are refused.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct Invalid {
    /// The entry that is wrong: the kind of table, and how many of them come before it. `None` for a key of
    /// the file itself.
    pub(crate) entry: Option<(&'static str, usize)>,
    /// One line that says what is wrong. If that is one key, the line starts with it, after the name of the
    /// entry and `: `.
    pub(crate) what: String,
}

impl From<String> for Invalid {
    fn from(what: String) -> Self {
        Self { entry: None, what }
    }
}

/// Sets a value on a builder, if there is one.
pub fn with<B, V>(builder: B, value: Option<V>, set: impl FnOnce(B, V) -> B) -> B {
    match value {
        Some(value) => set(builder, value),
        None => builder,
    }
}

/// Converts all entries of a kind, such as all `[[ward]]`. Their names must be unique.
fn convert<'a, T, U>(
    (kind, plural): (&'static str, &str),
    entries: &'a [T],
    name: impl Fn(&'a T) -> &'a String,
    convert: impl Fn(&'a T) -> Result<U, String>,
) -> Result<Vec<U>, Invalid> {
    let mut names = BTreeSet::new();
    let convert = |(place, entry)| {
        let is_new = names.insert(name(entry));
        let converted =
            if is_new { convert(entry) } else { Err(format!("two {plural} are named {}", name(entry))) };
        converted.map_err(|what| Invalid { entry: Some((kind, place)), what })
    };
    entries.iter().enumerate().map(convert).collect()
}

impl GroupEntry {
    /// Returns the group's spec. Keys that the file leaves out have their defaults.
    pub fn spec(&self) -> GroupSpec {
        let default = GroupSpec::new(self.name.as_str());
        GroupSpec {
            strategy: self.strategy,
            intensity: self.intensity.unwrap_or(default.intensity),
            period: self.period.unwrap_or(default.period),
            backoff: Backoff {
                first: self.backoff_first.unwrap_or(default.backoff.first),
                max: self.backoff_max.unwrap_or(default.backoff.max),
                reset: self.backoff_reset.unwrap_or(default.backoff.reset),
            },
            parent: self.parent.as_deref().map(Into::into),
            restart: self.restart,
            significant: self.significant,
            auto_shutdown: self.auto_shutdown,
            escalate: self.escalate,
            ..default
        }
    }
}

/// Message for a permanent ward or group that is marked as significant. That would have no effect, because it
/// never ends for good.
const NOT_SIGNIFICANT: &str =
    "is permanent, so it cannot be significant: give it restart = \"transient\" or \"temporary\"";

/// Converts the groups of a file.
///
/// # Errors
/// Fails if two groups have the same name, their parents do not form trees, or a permanent group is marked as
/// significant.
pub fn groups(entries: &[GroupEntry]) -> Result<Vec<GroupSpec>, Invalid> {
    let parent = |name: &String| entries.iter().find(|entry| entry.name == *name)?.parent.as_ref();
    convert(
        ("group", "groups"),
        entries,
        |entry| &entry.name,
        |entry| {
            let name = &entry.name;
            if entry.significant && entry.restart == Restart::Permanent {
                return Err(format!("group {name} {NOT_SIGNIFICANT}"));
            }
            let above = std::iter::successors(parent(name), |above| parent(above));
            for (depth, above) in above.enumerate() {
                if above == name {
                    return Err(format!("group {name} contains itself: its parents lead back to it"));
                }
                if depth + 1 >= MAX_DEPTH {
                    return Err(format!("group {name} is nested more than {MAX_DEPTH} groups deep"));
                }
            }
            let spec = entry.spec();
            wire::check_group(&spec).map(|()| spec)
        },
    )
}
