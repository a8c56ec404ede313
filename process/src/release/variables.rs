//! The variables of a release. A new password does not make it another release, so it keeps its marks.

use std::collections::{BTreeMap, BTreeSet};

use wardkeep_proto::v1::ConfigEffect;
use wardkeep_server::config_diff::Entry;

use super::{RELEASE_VARIABLE, Release, link::Link};

#[derive(Clone, Copy, PartialEq)]
struct Value<'a> {
    bytes: &'a [u8],
    /// Its placeholders are plain text.
    is_literal: bool,
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Release {
    fn variables(&self) -> BTreeMap<&[u8], Value<'_>> {
        let is_literal = |name: &[u8]| self.literal_env.iter().any(|it| it.as_bytes() == name);
        let pairs = self.env.as_chunks().0.iter();
        pairs.map(|[name, bytes]| (&**name, Value { bytes, is_literal: is_literal(name) })).collect()
    }

    /// The names of the variables that differ in the other release, apart from the name of the release.
    pub(crate) fn changed_variables(&self, other: &Self) -> BTreeSet<String> {
        let ours = self.variables();
        let theirs = other.variables();
        let changed = ours.keys().chain(theirs.keys()).filter(|name| ours.get(*name) != theirs.get(*name));
        changed.map(|name| lossy(name)).filter(|name| name != RELEASE_VARIABLE).collect()
    }

    /// Whether the two have the same command, folder and name, wherever their links lead.
    pub(crate) fn is_started_like(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|it| (&it.command, &it.dir, &it.descriptors, &it.image_id));
        ours == theirs && self.marks().name == other.marks().name
    }

    /// Whether the two differ in variables at most.
    pub(crate) fn has_code_of(&self, other: &Self) -> bool {
        let leads_elsewhere =
            |link: &Link| other.all_links().any(|it| it.text == link.text && it.steps != link.steps);
        self.is_started_like(other)
            && self.marks().content == other.marks().content
            && !self.all_links().any(leads_elsewhere)
    }

    /// The same release, with these variables as they are in `source`.
    pub(crate) fn with_variables(&self, names: &BTreeSet<String>, source: &Self) -> Self {
        let is_named = |name: &[u8]| names.contains(&lossy(name));
        let mut variables = self.variables();
        variables.retain(|name, _| !is_named(name));
        variables.extend(source.variables().into_iter().filter(|(name, _)| is_named(name)));

        let is_used = |link: &&Link| variables.values().any(|it| lossy(it.bytes).contains(&link.text));
        let mut links = Vec::from_iter(self.links.iter().filter(|it| it.is_needed || is_used(it)).cloned());
        let is_new = |link: &&Link| self.links.iter().all(|it| it.text != link.text);
        links.extend(source.links.iter().filter(is_used).filter(is_new).cloned());

        let literal = variables.iter().filter(|(_, value)| value.is_literal);
        Self {
            literal_env: literal.map(|(name, _)| lossy(name)).collect(),
            env: variables.iter().flat_map(|(name, value)| [name.to_vec(), value.bytes.to_vec()]).collect(),
            links,
            first_settings: Some(self.marks().settings),
            ..self.clone()
        }
    }

    /// Removes its variables, and returns their names and values in turn.
    pub(crate) fn take_variables(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.env)
    }

    /// Gives it variables again. Its marks have these `settings`, even if the variables are others.
    pub(crate) fn restore_variables(&mut self, env: Vec<Vec<u8>>, settings: u64) {
        self.env = env;
        if self.marks().settings != settings {
            self.first_settings = Some(settings);
        }
    }

    /// Gives it the marks of `known`, if it is that release with the variables that were applied since.
    pub(crate) fn take_marks_of(&mut self, known: &Self) {
        if known.first_settings.is_some()
            && self.has_code_of(known)
            && self.changed_variables(known).is_empty()
        {
            self.first_settings = known.first_settings;
        }
    }

    /// Its command, its folder and its variables, as `config apply` compares them.
    pub(crate) fn entry(&self, ward: &str) -> Entry {
        let command = Vec::from_iter(self.command.iter().map(|word| lossy(word)));
        let mut entry = Entry::new("ward", ward)
            .key("command", ConfigEffect::Restarts, format!("{command:?}"))
            .key("dir", ConfigEffect::Restarts, self.dir.as_deref().map_or("the node's".to_owned(), lossy));
        for (name, Value { bytes, is_literal }) in self.variables() {
            let value = format!("{is_literal} {}", bytes.escape_ascii());
            entry = entry.key(format!("env.{}", lossy(name)), ConfigEffect::Restarts, value);
        }
        entry
    }
}
