//! Compares two configurations, which are lists of entries with keys and values. Used for the files of nodes
//! and of supervisors.

use std::collections::{BTreeMap, BTreeSet};

use wardkeep_proto::v1::{ConfigAction, ConfigChange, ConfigEffect};

/// Something that a file describes: a ward, a group or a node to launch. The keys of the file itself are an
/// entry, too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    noun: &'static str,
    name: String,
    /// Each key's value as text, and what happens when it changes.
    keys: BTreeMap<String, (String, ConfigEffect)>,
    /// What happens when it is added, changed or removed.
    notes: [&'static str; 3],
    overridden: Vec<String>,
}

impl Entry {
    /// Creates an entry. `noun` is "ward", "group" or "node", or empty for the keys of the file itself.
    pub fn new(noun: &'static str, name: impl Into<String>) -> Self {
        Self { noun, name: name.into(), ..Self::default() }
    }

    /// Sets texts that say what happens when the entry is added, changed or removed.
    #[must_use]
    pub fn notes(mut self, added: &'static str, changed: &'static str, removed: &'static str) -> Self {
        self.notes = [added, changed, removed];
        self
    }

    /// Adds a key. Pass the default for a key that the file leaves out, because any difference counts as a
    /// change.
    #[must_use]
    pub fn key(mut self, key: impl Into<String>, effect: ConfigEffect, value: impl Into<String>) -> Self {
        self.keys.insert(key.into(), (value.into(), effect));
        self
    }

    /// Marks keys that the flags of the same names set. A change to one is listed, and has no effect.
    #[must_use]
    pub fn overriding(mut self, keys: impl IntoIterator<Item = impl ToString>) -> Self {
        self.overridden.extend(keys.into_iter().map(|key| key.to_string()));
        self
    }

    /// Whether it is the entry of this ward, group or node.
    pub fn is(&self, noun: &str, name: &str) -> bool {
        self.id() == (noun, name)
    }

    fn id(&self) -> (&'static str, &str) {
        (self.noun, &self.name)
    }

    fn change(&self, action: ConfigAction, note: &str) -> ConfigChange {
        ConfigChange {
            action: action.into(),
            noun: self.noun.to_owned(),
            name: self.name.clone(),
            effect: ConfigEffect::Live.into(),
            note: note.to_owned(),
            ..Default::default()
        }
    }

    fn changes_to(&self, after: &Self) -> Vec<ConfigChange> {
        let keys: BTreeSet<_> = self.keys.keys().chain(after.keys.keys()).collect();
        let change = |key: &String| {
            let (old, new) = (self.keys.get(key), after.keys.get(key));
            let action = match (old, new) {
                (Some((old, _)), Some((new, _))) if old == new => return None,
                (None, _) => ConfigAction::Added,
                (_, None) => ConfigAction::Removed,
                _ => ConfigAction::Changed,
            };
            let (_, effect) = new.or(old)?;
            // A program that gets `copies` is run in another way.
            let restarts =
                *effect == ConfigEffect::Live && old.is_some_and(|(_, it)| *it == ConfigEffect::Restarts);
            let effect = if restarts { &ConfigEffect::Restarts } else { effect };
            // Environment variables may be secrets.
            let is_secret = key.starts_with("env.");
            let shown = |value: Option<&(String, _)>| match value {
                Some((text, _)) if !is_secret => text.clone(),
                _ => String::new(),
            };
            let mut change = ConfigChange {
                key: key.clone(),
                before: shown(old),
                after: shown(new),
                effect: (*effect).into(),
                ..after.change(action, self.notes[1])
            };
            if after.overridden.contains(key) {
                let flag = key.trim_start_matches("proxy.").replace('_', "-");
                change.note = format!("no effect: --{flag} overrides it; restart without that");
                change.overridden = true;
                change.set_effect(ConfigEffect::Live);
            }
            Some(change)
        };
        keys.into_iter().filter_map(change).collect()
    }
}

/// Finds the differences between two configurations. Entries that are new or changed come first, in the order
/// of the file, then removed ones in reverse order.
pub fn diff(before: &[Entry], after: &[Entry]) -> Vec<ConfigChange> {
    let old = |entry: &Entry| before.iter().find(|old| old.id() == entry.id());
    let changed = after.iter().flat_map(|entry| match old(entry) {
        Some(old) => old.changes_to(entry),
        None => vec![entry.change(ConfigAction::Added, entry.notes[0])],
    });
    let gone = before.iter().rev().filter(|old| !after.iter().any(|entry| entry.id() == old.id()));
    changed.chain(gone.map(|old| old.change(ConfigAction::Removed, old.notes[2]))).collect()
}

/// Formats a change in one line, such as `ward solver: grace 5s -> 10s`, `+ ward indexer` or `- ward old`.
pub fn sentence(change: &ConfigChange) -> String {
    let ConfigChange { noun, name, key, before, after, note, .. } = change;
    let what = if key.is_empty() {
        let sign = if change.action() == ConfigAction::Removed { '-' } else { '+' };
        format!("{sign} {noun} {name}")
    } else {
        let of = if noun.is_empty() { String::new() } else { format!("{noun} {name}: ") };
        let how = match change.action() {
            _ if !(before.is_empty() && after.is_empty()) => {
                let [before, after] = [before, after].map(|it| if it.is_empty() { "not set" } else { it });
                format!("{before} -> {after}")
            }
            ConfigAction::Added => "is new".to_owned(),
            ConfigAction::Removed => "is gone".to_owned(),
            ConfigAction::Changed | ConfigAction::Unspecified => "has changed".to_owned(),
        };
        format!("{of}{key} {how}")
    };
    let follows = match change.effect() {
        ConfigEffect::Restarts => "restarts",
        ConfigEffect::Refused if note.is_empty() => "refused: it cannot be changed while the process runs",
        _ => note,
    };
    if follows.is_empty() { what } else { format!("{what} ({follows})") }
}

/// If the changes include keys that cannot be changed, returns one line that says so. Nothing of the file is
/// applied then.
pub fn refusal(changes: &[ConfigChange]) -> Option<String> {
    let refused = changes.iter().filter(|change| change.effect() == ConfigEffect::Refused);
    let keys: Vec<_> = refused.clone().map(|change| change.key.as_str()).collect();
    let first = refused.clone().next()?;
    let note = if first.note.is_empty() { "restart the process" } else { &first.note };
    Some(format!("nothing was changed: {} cannot be changed while it runs: {note}", keys.join(", ")))
}

/// The name of the entry with the keys under `[proxy]`. `wardkeep up` applies those by handing over to a successor.
pub const PROXY: &str = "proxy";

/// Whether this is a change of that entry.
pub fn is_of_proxy(change: &ConfigChange) -> bool {
    change.noun.is_empty() && change.name == PROXY && !change.overridden
}

/// The names of the entries with this noun that were added, changed or removed, depending on `action`.
pub fn named<'a>(changes: &'a [ConfigChange], noun: &str, action: ConfigAction) -> Vec<&'a str> {
    let mut names: Vec<&str> = Vec::new();
    for change in changes.iter().filter(|change| change.noun == noun) {
        // If a key was added or removed, its entry has changed.
        let of_entry = if change.key.is_empty() { change.action() } else { ConfigAction::Changed };
        if of_entry == action && !names.contains(&change.name.as_str()) {
            names.push(&change.name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ward(name: &str, grace: &str) -> Entry {
        Entry::new("ward", name).key("command", ConfigEffect::Restarts, "[\"x\"]").key(
            "grace",
            ConfigEffect::Live,
            grace,
        )
    }

    fn lines(before: &[Entry], after: &[Entry]) -> Vec<String> {
        diff(before, after).iter().map(sentence).collect()
    }

    #[test]
    fn equal_configurations_have_no_differences() {
        let file = [Entry::new("", "").key("name", ConfigEffect::Refused, "n"), ward("a", "5s")];
        assert!(diff(&file, &file).is_empty());
        let moved = [file[1].clone(), file[0].clone()];
        assert!(diff(&file, &moved).is_empty(), "the order of entries does not matter");
    }

    #[test]
    fn changes_are_listed_by_key_and_removed_entries_come_last_in_reverse() {
        let before = [ward("old", "5s"), ward("a", "5s"), ward("older", "5s"), Entry::new("group", "g")];
        let after = [
            ward("a", "10s").key("command", ConfigEffect::Restarts, "[\"y\"]"),
            ward("new", "5s"),
            Entry::new("group", "g").key("intensity", ConfigEffect::Live, "3"),
        ];
        assert_eq!(
            lines(&before, &after),
            [
                "ward a: command [\"x\"] -> [\"y\"] (restarts)",
                "ward a: grace 5s -> 10s",
                "+ ward new",
                "group g: intensity not set -> 3",
                "- ward older",
                "- ward old",
            ]
        );
    }

    #[test]
    fn secrets_are_not_shown() {
        let with = |values: &[(&str, &str)]| {
            let add =
                |ward: Entry, (key, value): &(&str, &str)| ward.key(*key, ConfigEffect::Restarts, *value);
            [values.iter().fold(ward("a", "5s"), add)]
        };
        let (before, after) =
            (with(&[("env.A", "hush"), ("env.B", "hush")]), with(&[("env.B", "quiet"), ("env.C", "quiet")]));
        let told = lines(&before, &after);
        assert_eq!(
            told,
            [
                "ward a: env.A is gone (restarts)",
                "ward a: env.B has changed (restarts)",
                "ward a: env.C is new (restarts)"
            ]
        );
        assert!(!format!("{:?}", diff(&before, &after)).contains("quiet"));
    }

    #[test]
    fn keys_that_cannot_be_changed_are_refused_by_name_with_what_to_do() {
        let file = |listen: &str| {
            let entry = Entry::new("", "").notes("", "restart the node", "");
            [entry.key("listen", ConfigEffect::Refused, listen).key("name", ConfigEffect::Refused, "n")]
        };
        let changes = diff(&file("a:1"), &file("a:2"));
        assert_eq!(sentence(&changes[0]), "listen a:1 -> a:2 (restart the node)");
        assert_eq!(
            refusal(&changes).unwrap(),
            "nothing was changed: listen cannot be changed while it runs: restart the node"
        );
        assert_eq!(refusal(&diff(&file("a:1"), &file("a:1"))), None);
    }

    #[test]
    fn entries_are_found_by_what_happened_to_them() {
        let changes = diff(&[ward("a", "5s"), ward("b", "5s")], &[ward("b", "6s"), ward("c", "5s")]);
        assert_eq!(named(&changes, "ward", ConfigAction::Added), ["c"]);
        assert_eq!(named(&changes, "ward", ConfigAction::Changed), ["b"]);
        assert_eq!(named(&changes, "ward", ConfigAction::Removed), ["a"]);
        assert!(named(&changes, "group", ConfigAction::Added).is_empty());
    }
}
