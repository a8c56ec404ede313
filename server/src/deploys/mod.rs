//! What nodes, the supervisor and its reports share about deploys. Nothing here does I/O.

pub mod counts;
pub mod differences;
pub mod releases;
pub mod schema;

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    protocol::http::{is_http, routes},
    v1::{Deploy, DeployOutcome, DeployRequest, DeployStage, UndoCheck},
};

/// A watch suspects a release after so many failed calls of a method. Two may be an accident.
pub const FAILURES_TO_SUSPECT: u32 = 3;

/// What a deploy is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// The programs of this name, on several nodes.
    Ward(&'a str),
    /// A node that is on trial as a whole.
    Node(&'a str),
}

impl<'a> Subject<'a> {
    /// The subject of a request.
    pub fn asked_for(request: &'a DeployRequest) -> Self {
        if request.candidate.is_empty() { Self::Ward(&request.ward) } else { Self::Node(&request.candidate) }
    }

    /// The subject of a deploy.
    pub fn of(deploy: &'a Deploy) -> Self {
        deploy.request.as_ref().map_or(Self::Ward(""), Self::asked_for)
    }

    /// The name of the ward or node.
    pub fn name(self) -> &'a str {
        match self {
            Self::Ward(name) | Self::Node(name) => name,
        }
    }
}

/// Whether a deploy goes back to an earlier release.
pub fn is_undo(deploy: &Deploy) -> bool {
    deploy.request.as_ref().is_some_and(|request| request.undo)
}

/// Set for an undo that a watch has begun.
pub fn undo_check(deploy: &Deploy) -> Option<&UndoCheck> {
    deploy.request.as_ref()?.check.as_ref()
}

/// Whether the release of a deploy is still watched. The next deploy or undo ends that, unless the watch has begun it in vain.
pub fn is_watched(deploy: &Deploy, all: &[Deploy], now: DateTime<Utc>) -> bool {
    let ends_it = |later: &Deploy| {
        let has_changed_nothing =
            undo_check(later).is_some() || later.to_release == 0 && later.stage() == DeployStage::End;
        Subject::of(later) == Subject::of(deploy)
            && (later.outcome() == DeployOutcome::Passed || !has_changed_nothing)
    };
    deploy.outcome() == DeployOutcome::Passed
        && date(deploy.watch_until).is_some_and(|until| now < until)
        && !all.iter().skip_while(|it| it.id != deploy.id).skip(1).any(ends_it)
}

/// Most requests that an operator may supply for HTTP, and their size together. They travel in one message.
pub const MAX_SUPPLIED: usize = 1_000;
/// See [`MAX_SUPPLIED`].
pub const MAX_SUPPLIED_BYTES: usize = 2 << 20;

/// The entry of `expected_changes` that accepts memory that grows.
pub const MEMORY: &str = "@memory";

/// The entry that accepts that the service's callers fail more often.
pub const CALLERS: &str = "@callers";

/// The entries that are about no method.
pub const OF_RELEASE: [&str; 2] = [MEMORY, CALLERS];

/// Whether the operator has said that this field of a method changes.
pub fn is_expected(expected: &[String], method: &str, field: &str) -> bool {
    let fits = |entry: &String| match entry.split_once(':') {
        Some((of, name)) => names_method(of, method) && is_within(field, name),
        None => names_method(entry, method) && field != "@latency" && field != CALLERS,
    };
    !field.is_empty() && expected.iter().any(fits)
}

/// `/SERVICE/*` names all routes of an HTTP service.
fn names_method(entry: &str, method: &str) -> bool {
    // A proxy learns of slugs while it runs, and a deploy's own requests know none.
    routes::covers(entry, method)
        || entry == method.replace(routes::SLUG, routes::ID)
        || is_http(entry) && entry.strip_suffix('*').is_some_and(|start| method.starts_with(start))
}

/// Whether the operator has said that this method, field or value changes in the descriptors. The name of a type
/// covers all its fields.
pub fn is_expected_in_schema(expected: &[String], name: &str) -> bool {
    expected.iter().any(|entry| is_within(name, entry))
}

/// Whether a name is `outer`, or that of something inside it.
pub fn is_within(name: &str, outer: &str) -> bool {
    name.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expected_change_covers_its_method_or_a_field_with_those_inside() {
        let expected = ["/a.B/C:size".to_owned(), "/a.B/D".to_owned()];
        let covered = |method, field| is_expected(&expected, method, field);
        assert!(covered("/a.B/C", "size") && covered("/a.B/C", "size.width") && covered("/a.B/D", "@status"));
        assert!(!covered("/a.B/C", "sizes") && !covered("/a.B/D", "@latency") && !covered("/a.B/D", ""));
    }
}
