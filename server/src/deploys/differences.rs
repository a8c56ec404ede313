//! Which differences between two releases are changes for the owner to judge, and which mean that the new one is broken.

use wardkeep_proto::{
    fields::SHAPE,
    v1::{Deploy, DifferenceKind as Kind, FieldTrial},
};

use super::is_expected;

/// The name of a difference in the status.
pub const STATUS: &str = "@status";

/// Most examples of a deploy.
pub const MAX_EXAMPLES: usize = 32;

/// The most that an example has of each reply.
pub const MAX_EXAMPLE_BYTES: usize = 16 << 10;

/// The kinds that are changes, by their names in a ward's `accept_changes`.
pub const CHANGES: [(&str, Kind); 5] = [
    ("text", Kind::Text),
    ("values", Kind::Values),
    ("headers", Kind::Headers),
    ("statuses", Kind::Statuses),
    ("files", Kind::Files),
];

/// Differences that are one thing to the owner, on whichever routes they are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Group {
    /// What differs.
    pub kind: Kind,
    /// The field or the header. Empty for lines of text.
    pub name: String,
    /// That of the old release, and that of the new one.
    pub statuses: [u32; 2],
}

impl Group {
    /// The group of a difference.
    pub fn of(field: &FieldTrial) -> Self {
        let name = if field.kind() == Kind::Text { "" } else { field.name.trim_end_matches(SHAPE) };
        Self { kind: field.kind(), name: name.to_owned(), statuses: [field.old_status, field.new_status] }
    }
}

/// Whether two entries count the same difference.
pub fn is_same(one: &FieldTrial, other: &FieldTrial) -> bool {
    let [one, other] = [one, other].map(|it| (&it.name, &it.route, it.kind, it.old_status, it.new_status));
    one == other
}

/// The most exact name of the method in which there is a difference.
pub fn method_of<'a>(method: &'a str, field: &'a FieldTrial) -> &'a str {
    if field.route.is_empty() { method } else { &field.route }
}

/// Whether a difference is a change. Otherwise the release is broken.
pub fn is_change(field: &FieldTrial) -> bool {
    CHANGES.iter().any(|(_, change)| *change == field.kind())
}

/// Whether the operator or the ward's standing rule has accepted a difference in this method.
pub fn is_accepted(deploy: &Deploy, method: &str, field: &FieldTrial) -> bool {
    let Some(request) = &deploy.request else { return false };
    [method, method_of(method, field)]
        .iter()
        .any(|it| is_expected(&request.expected_changes, it, &field.name))
        || is_change(field) && (request.accept_changes || deploy.accepted_changes.contains(&field.kind))
}
