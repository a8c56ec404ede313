//! The differences of a deploy in groups: "1 line differs on all 41 pages". They have no content of a reply.

use std::collections::{BTreeMap, BTreeSet};

use wardkeep_proto::{
    fields::ORDER,
    protocol::http::is_http,
    v1::{Deploy, DifferenceKind as Kind},
};
use wardkeep_server::deploys::{
    counts::is_noise,
    differences::{Group, is_accepted, is_change, method_of},
};

use crate::{
    format::{count, list},
    services::short_method,
    words::code_name,
};

/// Most routes that a line names.
const MAX_NAMED: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Broken,
    Changed,
    Accepted,
}

/// A group, on the methods on which it has one verdict.
pub struct Change<'a> {
    pub verdict: Verdict,
    pub group: Group,
    pub methods: BTreeSet<&'a str>,
    /// Distinct ones.
    pub requests: u32,
    /// The numbers of lines that have differed.
    lines: BTreeSet<u32>,
}

/// The broken ones first.
pub fn of(deploy: &Deploy) -> Vec<Change<'_>> {
    let mut changes = BTreeMap::new();
    for method in &deploy.shadow {
        for field in method.fields.iter().filter(|it| it.differences > 0 && !is_noise(it)) {
            let verdict = match (is_accepted(deploy, &method.name, field), is_change(field)) {
                (true, _) => Verdict::Accepted,
                (false, true) => Verdict::Changed,
                (false, false) => Verdict::Broken,
            };
            // The old release's data may just have changed between the two replies.
            if field.differences == 1 && !field.confirmed {
                continue;
            }
            let group = Group::of(field);
            let change = changes.entry((verdict, group.clone())).or_insert(Change {
                verdict,
                group,
                methods: BTreeSet::new(),
                requests: 0,
                lines: BTreeSet::new(),
            });
            change.methods.insert(method_of(&method.name, field));
            change.requests = change.requests.saturating_add(field.requests);
            change.lines.extend((field.lines > 0).then_some(field.lines));
        }
    }
    changes.into_values().collect()
}

/// What differs, without where.
pub fn what(Group { kind, name, statuses }: &Group, is_http: bool) -> String {
    let [old, new] = statuses.map(|it| if is_http { it.to_string() } else { code_name(it.cast_signed()) });
    match (kind, name.as_str()) {
        (Kind::Text, _) => "the text differs".to_owned(),
        (_, "@other") => "further parts differ".to_owned(),
        (Kind::Statuses | Kind::Refused, _) => format!("{old} became {new}"),
        (Kind::Unprotected, _) => format!("access is no longer denied: {old} became {new}"),
        (Kind::Empty, _) => "the reply has become empty".to_owned(),
        (Kind::LostAssets, _) => match statuses[1] {
            0 => "scripts or styles are gone".to_owned(),
            200..300 => "an asset is answered with a page".to_owned(),
            _ => format!("an asset gets {new}"),
        },
        (Kind::LostField, "@reply") => "the reply has another type".to_owned(),
        (Kind::LostField, _) => format!("`{name}` is gone or has another type"),
        (Kind::Headers, _) => {
            format!("the header `{}` differs", name.split_once('.').map_or("", |(_, header)| header))
        }
        (_, "@reply") => "the content differs".to_owned(),
        _ => match name.strip_suffix(ORDER) {
            Some(list) => format!("the order of `{list}` differs"),
            None => format!("`{name}` differs"),
        },
    }
}

impl Change<'_> {
    pub fn text(&self, deploy: &Deploy) -> String {
        let is_http = self.methods.iter().any(|it| is_http(it));
        let what = what(&self.group, is_http);
        let names = list(self.methods.iter().map(|it| short_method(it)), MAX_NAMED);
        if !is_http {
            return format!("{what} in {names}");
        }

        let (Kind::Text, Some(most)) = (self.group.kind, self.lines.last()) else {
            // A request may be counted under the name of its route, and before that without one.
            let routes = self.methods.len().min(self.requests.max(1) as usize);
            return format!("{what} on {}: {names}", count(routes, "route"));
        };
        let up_to = if self.lines.len() > 1 { "up to " } else { "" };
        let differ = if *most == 1 { "differs" } else { "differ" };
        let pages = count(self.requests, "page");
        let is_on_all = self.requests > 1 && deploy.coverage.is_some_and(|it| it.pages == self.requests);
        let place = if is_on_all { format!("all {pages}") } else { format!("{pages}: {names}") };
        format!("{up_to}{} {differ} on {place}", count(most, "line"))
    }
}
