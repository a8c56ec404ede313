//! Limits for what peers write freely. Text that is too long is cut and not refused: a long error message is
//! no reason to lose the node that sent it.

use prost::Message as _;
use wardkeep_proto::{
    requests::{query, totals},
    v1,
};
use wardkeep_server::{
    deploys::{
        differences::{CHANGES as KINDS_OF_CHANGES, MAX_EXAMPLE_BYTES},
        releases::{MAX_NODES, MAX_RELEASES},
        schema::MAX_CHANGES,
    },
    latency::BUCKETS,
    wire::{MOST_DEPENDENCIES, MOST_METHODS},
};

use crate::fleet::validate;

/// Maximum length of a sentence, in bytes.
const SENTENCE: usize = 2_048;

/// Maximum length of an ID or a `traceparent`, in bytes.
const ID: usize = 128;

/// Maximum encoded size of an error, in bytes. A larger one is reduced to what an operator needs first.
const ERROR: usize = 8 * 1024;

/// Maximum size of what a stalled ward was doing, in bytes. It does not count for [`ERROR`].
const ACTIVITIES: usize = 48 * 1024;

/// Maximum number of attempts in a message.
const ATTEMPTS: usize = query::MAX_RECORDS * query::ATTEMPTS_PER_RECORD;

/// Maximum number of errors in a message.
const ERRORS: usize = 256;

/// Maximum number of lines in a page of output.
const LINES: usize = 1_000;

/// Maximum length of a line of output, in bytes.
const LINE: usize = 3 * (48 << 10);

/// Maximum number of differences between a configuration file and its running process.
const CHANGES: usize = 4_096;

/// Maximum number of requests that something was working on, or that have succeeded. Nodes note no more.
const REQUESTS: usize = 1_024;

/// Maximum number of copies with results of their own.
const COPIES: usize = 512;

/// Maximum number of methods in a stage of a deploy, and of fields in each.
const TRIAL_METHODS: usize = 65;
const TRIAL_FIELDS: usize = 48;

/// Most measurements in one series of a trial.
const TRIAL_TIMES: usize = 1_024;

/// Most links of a release.
const LINKS: usize = 16;

/// Maximum number of tenants whose calls wait.
const TENANTS: usize = 16;

/// Maximum number of events in a node's own history.
const HISTORY: usize = 256;

/// Cuts a sentence, and marks where it was cut.
pub(crate) fn sentence(text: &mut String) {
    cut(text, SENTENCE, "…");
}

/// Cuts an ID.
pub(crate) fn id(text: &mut String) {
    cut(text, ID, "");
}

fn cut(text: &mut String, bytes: usize, mark: &str) {
    if wardkeep_proto::cut(text, bytes) {
        text.push_str(mark);
        // Otherwise the text would keep the memory of what was cut off.
        text.shrink_to_fit();
    }
}

/// A `traceparent` that is too long cannot be valid, so it is removed.
fn traceparent(text: &mut String) {
    if text.len() > ID {
        *text = String::new();
    }
}

/// Limits an error.
pub(crate) fn error(error: &mut v1::Error) {
    sentence(&mut error.what);
    sentence(&mut error.user_message);
    let labels = [&mut error.id, &mut error.domain, &mut error.kind, &mut error.group_hash];
    let places = [&mut error.machine, &mut error.node, &mut error.ward];
    let traces = [&mut error.exact_hash, &mut error.trace_id, &mut error.request_id];
    labels.into_iter().chain(places).chain(traces).for_each(id);
    error.failed_call.iter_mut().flat_map(|call| [&mut call.method, &mut call.error_id]).for_each(id);
    let mut activities = std::mem::take(&mut error.activities);
    if error.encoded_len() > ERROR {
        error.hops.iter_mut().for_each(|hop| hop.functions = Vec::new());
    }
    if error.encoded_len() > ERROR {
        error.hops = Vec::new();
        error.causes = Vec::new();
        error.related_ids = Vec::new();
        error.truncated = ["hops", "causes", "related_ids"].map(str::to_owned).into();
    }
    let mut bytes = 0;
    let fit = activities.iter().take_while(|activity| {
        bytes += activity.encoded_len() + size_of::<v1::Activity>();
        bytes <= ACTIVITIES
    });
    let fit = fit.count();
    if fit < activities.len() {
        activities = activities[..fit].to_vec();
        error.truncated.push("activities".to_owned());
    }
    error.activities = activities;
}

/// Limits the errors that a node reports. The oldest are dropped first.
pub(crate) fn errors(received: &mut v1::ErrorRecords) {
    let over = received.records.len().saturating_sub(ERRORS);
    received.records.drain(..over);
    received.records.shrink_to_fit();
    received.dropped = received.dropped.saturating_add(over as u64);
    received.records.iter_mut().for_each(error);
    if let Some(proxy) = &mut received.proxy {
        [&mut proxy.machine, &mut proxy.address].into_iter().for_each(id);
        proxy.totals.truncate(totals::MAX_WARDS);
        proxy.totals.iter_mut().for_each(|totals| id(&mut totals.ward));
        proxy.dependencies.iter_mut().for_each(dependencies);
        proxy.lost.truncate(MOST_DEPENDENCIES);
        for lost in &mut proxy.lost {
            id(&mut lost.ward);
            sentence(&mut lost.abandoned_path);
            if let Some(status) = &mut lost.status {
                id(&mut status.error_id);
                sentence(&mut status.error);
            }
        }
        proxy.unreachable.truncate(MOST_DEPENDENCIES);
        for unreachable in &mut proxy.unreachable {
            id(&mut unreachable.node);
            sentence(&mut unreachable.why);
        }
    }
    received.tallies.truncate(ERRORS);
    received.tallies.iter_mut().for_each(|tally| id(&mut tally.group_hash));
}

/// Limits the attempts that a node has found.
pub(crate) fn attempts(received: &mut Vec<v1::EndedAttempt>) {
    received.truncate(ATTEMPTS);
    received.iter_mut().flat_map(|it| [&mut it.call_id, &mut it.method]).for_each(id);
}

/// Limits a page of output.
pub(crate) fn output(received: &mut v1::Output) {
    received.lines.truncate(LINES);
    received.lines.iter_mut().for_each(|line| cut(&mut line.text, LINE, ""));
    received.error.iter_mut().for_each(error);
}

pub(crate) fn shortages(received: &mut v1::Shortages) {
    received.all.truncate(LINKS);
    received.all.iter_mut().for_each(|shortage| sentence(&mut shortage.text));
}

fn copies(copies: &mut v1::Copies) {
    sentence(&mut copies.problem);
    sentence(&mut copies.notice);
    sentence(&mut copies.no_room);
    for processes in [&mut copies.processes, &mut copies.other_processes] {
        processes.truncate(COPIES);
        processes.iter_mut().flat_map(|process| [&mut process.name, &mut process.doing]).for_each(id);
    }
    copies.containers.iter_mut().for_each(|containers| sentence(&mut containers.tag));
    if let Some(release) = &mut copies.release {
        id(&mut release.deploy);
        sentence(&mut release.not_stored);
        release.changed_variables.truncate(LINKS);
        release.changed_variables.iter_mut().for_each(id);
    }
    if let Some(own) = copies.releases.as_deref_mut() {
        own.running.truncate(COPIES);
        for release in
            own.running.iter_mut().chain(&mut own.in_files).chain(&mut own.kept).chain(&mut own.previous)
        {
            release.marks.iter_mut().for_each(marks);
            id(&mut release.deploy);
            // These are for the supervisor to say.
            release.number = 0;
            release.name.clear();
            release.set_standing(v1::ReleaseStanding::Unspecified);
        }
        own.of_service.iter_mut().for_each(service_releases);
    }
}

fn links(links: &mut Vec<v1::FollowedLink>) {
    links.truncate(wardkeep_server::deploys::releases::MAX_LINKS);
    links.iter_mut().flat_map(|it| [&mut it.path, &mut it.target]).for_each(sentence);
}

fn marks(marks: &mut v1::ReleaseMarks) {
    marks.links.truncate(LINKS);
    marks.links.iter_mut().chain([&mut marks.name]).for_each(id);
}

fn service_releases(service: &mut v1::ServiceReleases) {
    sentence(&mut service.ward);
    id(&mut service.deploy);
    service.releases.truncate(MAX_RELEASES);
    for release in &mut service.releases {
        release.marks.truncate(MAX_NODES);
        release.marks.iter_mut().for_each(marks);
        release.nodes.truncate(MAX_NODES);
        release.rejected_on.truncate(MAX_NODES);
        release.nodes.iter_mut().chain(&mut release.rejected_on).for_each(sentence);
        [&mut release.name, &mut release.deploy].into_iter().for_each(id);
    }
}

/// Limits a node's report about a deploy.
pub(crate) fn trial(trial: &mut v1::Trial) {
    [&mut trial.deploy, &mut trial.ward, &mut trial.failure, &mut trial.obstacle]
        .into_iter()
        .for_each(sentence);
    trial.old_release.iter_mut().chain(&mut trial.new_release).for_each(marks);
    if let Some(usage) = &mut trial.usage {
        usage.new_bytes.truncate(TRIAL_TIMES);
        usage.dependencies.truncate(MOST_DEPENDENCIES);
        usage.dependencies.iter_mut().for_each(|used| id(&mut used.service));
    }
    trial.skipped_routes.truncate(MOST_METHODS);
    trial.skipped_routes.iter_mut().for_each(id);
    trial.accepted_changes.truncate(KINDS_OF_CHANGES.len());
    for example in &mut trial.examples {
        [&mut example.method, &mut example.path].into_iter().for_each(sentence);
        example.field.iter_mut().for_each(field);
        example.old.truncate(MAX_EXAMPLE_BYTES);
        example.new.truncate(MAX_EXAMPLE_BYTES);
    }
    trial.schema_changes.truncate(MAX_CHANGES);
    trial.schema_changes.iter_mut().flat_map(|it| [&mut it.name, &mut it.what]).for_each(sentence);
    for methods in [&mut trial.shadow, &mut trial.canary, &mut trial.rolled] {
        methods.truncate(TRIAL_METHODS);
        for method in methods {
            sentence(&mut method.name);
            method.fields.truncate(TRIAL_FIELDS);
            method.buckets_in_order.truncate(TRIAL_TIMES);
            method.fields.iter_mut().for_each(field);
            method.old.iter_mut().chain(&mut method.new).for_each(|calls| calls.buckets.truncate(BUCKETS));
        }
    }
}

fn field(field: &mut v1::FieldTrial) {
    id(&mut field.name);
    sentence(&mut field.route);
}

/// Limits a change of a ward.
pub(crate) fn change(change: &mut v1::WardChange) {
    sentence(&mut change.status);
    change.crashes.as_deref_mut().into_iter().for_each(crashes);
    change.copies.iter_mut().for_each(copies);
    links(&mut change.links);
    if let Some(exit) = &mut change.copy_exit {
        sentence(&mut exit.text);
        exit.error.iter_mut().for_each(error);
        requests(&mut exit.requests);
    }
    if let Some(exit) = &mut change.exit {
        traceparent(&mut exit.traceparent);
        exit.error.iter_mut().for_each(error);
        requests(&mut exit.requests);
    }
}

/// Limits the requests that something was working on when it died.
fn requests(received: &mut Vec<v1::RequestId>) {
    received.truncate(REQUESTS);
    received.iter_mut().for_each(|request| id(&mut request.method));
}

/// Limits what a node says about the process before it. Afterwards, `requests` has the harmless ones, too.
pub(crate) fn dead_process(died: &mut v1::DeadProcess) {
    id(&mut died.boot_id);
    died.requests.append(&mut died.harmless_requests);
    requests(&mut died.requests);
}

/// Limits what a node says about successes and releases.
pub(crate) fn evidence(received: &mut v1::RequestEvidence) {
    received.successes.truncate(REQUESTS);
    received.successes.iter_mut().filter_map(|it| it.request.as_mut()).for_each(|it| id(&mut it.method));
    received.succeeded_suspects.truncate(REQUESTS);
    received.releases.take_if(|releases| releases.wards.len() > validate::MAX_WARDS);
}

/// Limits what a node says about a ward, apart from its spec.
pub(crate) fn ward(ward: &mut v1::Ward) {
    sentence(&mut ward.status);
    ward.crashes.as_deref_mut().into_iter().for_each(crashes);
    ward.copies.iter_mut().for_each(copies);
    links(&mut ward.links);
    id(&mut ward.last_error_id);
    // Only the supervisor sets it.
    ward.last_exit_error = None;
    ward.results.iter_mut().for_each(results);
    ward.dependencies.iter_mut().for_each(dependencies);
}

fn crashes(received: &mut v1::Crashes) {
    received.ran_for.truncate(wardkeep_server::wire::CRASHES_OF_A_LOOP);
    sentence(&mut received.why);
}

fn results(received: &mut v1::Results) {
    received.methods.truncate(MOST_METHODS + 1);
    received.copies.truncate(COPIES);
    received.all.iter_mut().chain(&mut received.methods).chain(&mut received.copies).for_each(call_results);
}

fn call_results(part: &mut v1::CallResults) {
    id(&mut part.name);
    part.buckets.truncate(BUCKETS);
    part.failure = part.failure.take().map(|v1::Error { mut id, mut what, occurred_at, code, .. }| {
        self::id(&mut id);
        sentence(&mut what);
        v1::Error { id, what, occurred_at, code, ..Default::default() }
    });
}

fn dependencies(received: &mut v1::Dependencies) {
    received.methods.truncate(MOST_DEPENDENCIES);
    received.methods.iter_mut().filter_map(|it| it.results.as_mut()).for_each(call_results);
    received.trials.truncate(MOST_DEPENDENCIES);
    for trial in &mut received.trials {
        id(&mut trial.deploy);
        trial.ward = String::new();
        let counts = |side: Option<v1::TrialCalls>| {
            side.map(|it| v1::TrialCalls { calls: it.calls, failures: it.failures, ..Default::default() })
        };
        trial.calls = trial.calls.take().map(|v1::MethodTrial { mut name, old, new, .. }| {
            id(&mut name);
            v1::MethodTrial { name, old: counts(old), new: counts(new), ..Default::default() }
        });
    }
}

/// Limits what a node says about the calls of its wards.
pub(crate) fn usages(received: &mut v1::Usages) {
    // A ward can have four entries: its program, its load, its results and its dependencies.
    received.wards.truncate(4 * validate::MAX_WARDS);
    received.wards.iter_mut().filter_map(|ward| ward.dependencies.as_mut()).for_each(dependencies);
    received.wards.iter_mut().filter_map(|ward| ward.results.as_mut()).for_each(results);
    for calls in received.wards.iter_mut().filter_map(|ward| ward.calls.as_mut()) {
        sentence(&mut calls.refused_why);
        calls.tenants.truncate(TENANTS);
        calls.tenants.iter_mut().for_each(|waiting| id(&mut waiting.tenant));
    }
}

/// Limits what a node says about its configuration.
pub(crate) fn config(answer: &mut v1::ConfigAnswer) {
    answer.changes.truncate(CHANGES);
    for change in &mut answer.changes {
        let texts = [&mut change.noun, &mut change.name, &mut change.key, &mut change.note];
        texts.into_iter().chain([&mut change.before, &mut change.after]).for_each(sentence);
    }
    answer.restarts.truncate(validate::MAX_WARDS);
    answer.restarts.iter_mut().for_each(sentence);
    answer.error.iter_mut().for_each(error);
}

/// Limits the parts of a `Hello` that [`validate::check`] does not check.
pub(crate) fn hello(hello: &mut v1::Hello) {
    hello.wards.iter_mut().for_each(ward);
    hello.node.iter_mut().filter_map(|node| node.upgrades.as_deref_mut()).for_each(upgrades);
    hello.died.iter_mut().for_each(dead_process);
    let old = hello.history.len().saturating_sub(HISTORY);
    hello.history.drain(..old);
    hello.history.shrink_to_fit();
    for event in &mut hello.history {
        sentence(&mut event.text);
        // Only a supervisor launches nodes.
        event.launch_requested = false;
        event.launch_failure = String::new();
        [&mut event.ward, &mut event.actor, &mut event.group].into_iter().for_each(id);
        traceparent(&mut event.traceparent);
        event.error.iter_mut().for_each(error);
        if let Some(decision) = &mut event.decision {
            id(&mut decision.group);
            decision.groups.truncate(validate::MAX_WARDS);
            decision.groups.iter_mut().for_each(id);
        }
    }
}

pub(crate) fn upgrades(state: &mut v1::UpgradeState) {
    sentence(&mut state.why);
    id(&mut state.program);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_sentence_is_cut_between_characters() {
        let mut text = "ä".repeat(SENTENCE);
        sentence(&mut text);
        assert!(text.len() <= SENTENCE + '…'.len_utf8());
        assert!(text.ends_with("ä…"));
        let mut short = "short".to_owned();
        sentence(&mut short);
        assert_eq!(short, "short");
    }

    #[test]
    fn a_huge_error_keeps_its_id_and_its_message() {
        let hop = v1::Hop { method: "m".repeat(1_000), ..Default::default() };
        let mut huge = v1::Error {
            id: "0198".into(),
            what: "w".repeat(1_000_000),
            hops: vec![hop; 1_000],
            ..Default::default()
        };
        error(&mut huge);
        assert_eq!(huge.id, "0198");
        assert!(huge.what.starts_with("www"));
        assert!(huge.encoded_len() <= ERROR);
    }
}
