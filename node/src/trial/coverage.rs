//! The distinct requests of a trial, and an example of each group of differences.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use wardkeep_proto::{
    protocol::http::message::HttpRequest,
    v1::{self, DifferenceExample, FieldTrial},
};
use wardkeep_server::deploys::differences::{Group, MAX_EXAMPLES};

use super::{Tap, compare::Sample};
use crate::serving::pages::{MAX_NAMED_ROUTES, route_of};

/// Counting stops at so many distinct requests, and at so many groups.
const MAX_REQUESTS: usize = 10_000;
const MAX_GROUPS: usize = 256;

#[derive(Default)]
pub(super) struct Coverage {
    /// The keys of the requests that the candidate has answered well.
    answered: HashSet<u64>,
    pages: u32,
    /// The keys of the requests that have shown each.
    groups: BTreeMap<Group, HashSet<u64>>,
    unsent_examples: Vec<DifferenceExample>,
    pub(super) is_incomplete: bool,
    pub(super) writes: u64,
    pub(super) unknown_sessions: u64,
    /// Their addresses are those of long polls.
    skipped_routes: BTreeSet<String>,
}

impl Coverage {
    pub(super) fn answered(&mut self, request: u64, is_page: bool) {
        if self.answered.len() < MAX_REQUESTS && self.answered.insert(request) {
            self.pages += u32::from(is_page);
        }
    }

    pub(super) fn skipped(&mut self, visit: &HttpRequest) {
        if self.skipped_routes.len() < MAX_NAMED_ROUTES {
            self.skipped_routes.insert(route_of(visit.path()));
        }
    }

    /// Notes a difference. Returns how many requests have shown its group, unless this one is known to.
    fn differs(&mut self, request: u64, group: Group) -> Option<usize> {
        if self.groups.len() >= MAX_GROUPS && !self.groups.contains_key(&group) {
            return None;
        }
        let requests = self.groups.entry(group).or_default();
        (requests.len() < MAX_REQUESTS && requests.insert(request)).then_some(requests.len())
    }

    pub(super) fn report(&mut self, trial: &mut v1::Trial) {
        trial.skipped_routes.extend(self.skipped_routes.iter().cloned());
        trial.examples = std::mem::take(&mut self.unsent_examples);
        trial.coverage = Some(v1::Coverage {
            distinct_requests: self.answered.len() as u32,
            incomplete: self.is_incomplete,
            writes: Some(self.writes),
            pages: self.pages,
            unknown_sessions: self.unknown_sessions,
        });
    }
}

impl Tap {
    /// Notes that a request has shown a difference, of so many `lines`. `excerpts` returns what differs in each reply.
    pub(super) fn note_request(
        &self,
        sample: &Sample,
        field: &FieldTrial,
        lines: u32,
        excerpts: impl FnOnce() -> [Vec<u8>; 2],
    ) {
        let mut state = self.state.lock();
        let Some(requests) = state.coverage.differs(sample.request.key(), Group::of(field)) else { return };
        let counted = state.shadow.of(&sample.method).field(field);
        counted.requests += 1;
        counted.lines = counted.lines.max(lines);
        let wants_example =
            self.sides.keeps_examples && requests == 1 && state.coverage.groups.len() <= MAX_EXAMPLES;
        drop(state);

        if wants_example {
            let [old, new] = excerpts();
            let path = sample.request.visit.as_ref().map_or_default(|it| it.path().to_owned());
            let example = DifferenceExample {
                method: sample.method.clone(),
                path,
                field: Some(field.clone()),
                old,
                new,
            };
            self.state.lock().coverage.unsent_examples.push(example);
        }
    }
}
