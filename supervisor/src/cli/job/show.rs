//! `job ls` and `job show`.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use prost_reflect::DynamicMessage;
use serde_json::{Value as Json, json};
use wardkeep_config::protobuf::json;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    session::Session,
    table::{Table, state_cell},
};
use wardkeep_proto::{
    prefix,
    v1::{self, JobPriority, JobState},
};
use wardkeep_report::{
    format::{age, exact, millis, rfc3339, some},
    words::{Tone, code_name, in_each_state, job_counts, job_state, runs},
};

use super::{Client, matches, state_of};
use crate::cli::{args::JobListArgs, documents, method::types_of};

/// Length of an ID in a table.
const SHORT_ID: usize = 23;

pub(super) async fn ls(session: &Session, mut client: Client, args: &JobListArgs) -> Result<Exit, Failure> {
    let (out, queue) = (&session.out, &args.filter.queue);
    let states: Vec<_> = args.filter.state.iter().map(|state| i32::from(state_of(*state))).collect();
    let (most, mut page_token) = (if args.all { u32::MAX } else { args.limit }, String::new());
    let (mut jobs, mut listed, mut first) = (Vec::new(), 0, None);
    let (queues, more) = loop {
        let wanted = v1::ListJobsRequest {
            states: states.clone(),
            queue: queue.clone(),
            limit: most - listed,
            page_token,
        };
        let page = session.ask(client.list_jobs(session.request(wanted))).await?;
        listed += page.jobs.len() as u32;
        match out.format {
            Format::Jsonl => {
                page.jobs.iter().try_for_each(|job| out.json_entry("wardkeep.job/v1", document(job)))?
            }
            Format::Name => {
                out.text(&page.jobs.iter().map(|job| format!("{}\n", job.id)).collect::<String>())?
            }
            Format::Json | Format::Table | Format::Wide => jobs.extend(page.jobs),
        }
        let queues = first.get_or_insert(page.queues);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break (queues, 0);
        }
        if listed >= most {
            // The counts are those of the first page, and jobs may have been added since.
            let more = matches(queues, queue, &states).saturating_sub(listed.into());
            break (queues, more.max(1));
        }
    };
    let listed_queues = || queues.iter().filter(|it| ["", &it.name].contains(&queue.as_str()));
    match out.format {
        Format::Json => {
            let jobs = Json::from_iter(jobs.iter().map(document));
            let counts = BTreeMap::from_iter(in_each_state(listed_queues()));
            out.json(&json!({ "schema": "wardkeep.jobs/v1", "jobs": jobs, "counts": counts, "more": more }))?;
            return Ok(Exit::Ok);
        }
        Format::Jsonl | Format::Name => {}
        Format::Table | Format::Wide if let Some(counts) = job_counts(listed_queues()) => {
            let table = table(&jobs, out.format == Format::Wide, Utc::now()).render(out);
            out.text(&format!("{table}\n{}", out.paragraph(&counts, 0)))?;
        }
        Format::Table | Format::Wide => out.text("no jobs\n")?,
    }
    if more > 0 {
        out.note(&format!("listed the newest {listed}; for the other {more}, add --all"));
    }
    Ok(Exit::Ok)
}

fn table(jobs: &[v1::Job], wide: bool, now: DateTime<Utc>) -> Table {
    let mut table = Table::new(["ID", "STATE", "AGE", "METHOD", "QUEUE", "KEY", "TRIES", "WHAT"])
        .optional(&["KEY", "TRIES", "AGE"])
        .wide_only(&["QUEUE"]);
    for job in jobs {
        // Jobs that were added together have the same beginning.
        let id = if wide { job.id.clone() } else { format!("{}…", prefix(&job.id, SHORT_ID)) };
        let tries = runs(job).to_string();
        table.row([
            id.into(),
            state_cell(state(job.state())),
            age(job.added_at, now).into(),
            (&job.method).into(),
            (&job.queue).into(),
            (&job.key).into(),
            tries.into(),
            what(job).into(),
        ]);
    }
    table
}

/// What there is to say about a job, on one line.
pub(super) fn what(job: &v1::Job) -> String {
    if let Some(missing) = missing(job) {
        return format!("sent to {missing}");
    }
    let error = job.error.as_ref().map(|error| format!("{} {}", code_name(error.code), error.what));
    match (some(&job.why), error) {
        (Some(why), Some(error)) => format!("{why}: {error}"),
        (Some(why), None) => why.to_owned(),
        (None, Some(error)) => error,
        (None, None) => due(job).map_or_default(|at| format!("not before {at}")),
    }
}

/// When a job that waits may begin.
fn due(job: &v1::Job) -> Option<String> {
    rfc3339(job.due_at).filter(|_| job.state() != JobState::Running)
}

/// The node of a job, if nobody knows whether the job still runs there.
fn missing(job: &v1::Job) -> Option<String> {
    let since = age(Some(job.missing_since?), Utc::now());
    Some(format!("{}, which has not answered for {since}; it may still run there", job.node))
}

fn priority(job: &v1::Job) -> Option<&'static str> {
    match job.priority() {
        JobPriority::Critical => Some("critical"),
        JobPriority::Batch => Some("batch"),
        JobPriority::Unspecified | JobPriority::Normal => None,
    }
}

pub(super) fn state(state: JobState) -> (&'static str, Tone) {
    let tone = match state {
        JobState::Running | JobState::Done => Tone::Good,
        JobState::Failed | JobState::Held => Tone::Warn,
        JobState::Dead => Tone::Bad,
        JobState::Unspecified | JobState::Waiting | JobState::Cancelled => Tone::Plain,
    };
    (job_state(state), tone)
}

pub(super) fn document(job: &v1::Job) -> Json {
    json!({
        "id": job.id,
        "method": job.method,
        "key": some(&job.key),
        "schedule": some(&job.schedule),
        "scheduled_at": rfc3339(job.scheduled_at),
        "queue": job.queue,
        "priority": priority(job).unwrap_or("normal"),
        "state": state(job.state()).0,
        "repeatable": job.repeatable,
        "added_at": rfc3339(job.added_at),
        "due_at": rfc3339(job.due_at),
        "began_at": rfc3339(job.began_at),
        "ended_at": rfc3339(job.ended_at),
        "deliveries": job.deliveries,
        "runs": runs(job),
        "tries": (job.tries > 0).then_some(job.tries),
        "try_timeout_ms": millis(job.timeout),
        "kept_until": rfc3339(job.kept_until),
        "missing_since": rfc3339(job.missing_since),
        "failures": job.failures,
        "owner": some(&job.owner),
        "served_by": some(&job.served_by),
        "why": some(&job.why),
        "error": job.error.as_ref().map(documents::error),
    })
}

/// Shows a job. Fails if the job has.
pub(super) async fn one(session: &Session, record: v1::JobRecord) -> Result<Exit, Failure> {
    let job = record.job.unwrap_or_default();
    let has_reply = job.state() == JobState::Done && job.why.is_empty();
    let reply = if has_reply { reply(session, &job.method, &record.reply).await } else { None };
    let mut document = document(&job);
    document["reply"] = reply.clone().unwrap_or_default();
    let mut facts = Table::bare();
    facts.fact("job", &job.id);
    facts.fact("method", &job.method);
    facts.fact("state", state_cell(state(job.state())));
    facts.fact("key", &job.key);
    let scheduled = rfc3339(job.scheduled_at).map(|at| format!("{}, for {at}", job.schedule));
    facts.fact("schedule", scheduled.unwrap_or_default());
    facts.fact("queue", if job.method.starts_with(&format!("{}/", job.queue)) { "" } else { &job.queue });
    facts.fact("priority", priority(&job).unwrap_or_default());
    facts.fact("added", rfc3339(job.added_at).unwrap_or_default());
    facts.fact("owner", &job.owner);
    facts.fact("not before", due(&job).unwrap_or_default());
    facts.fact("began", rfc3339(job.began_at).unwrap_or_default());
    facts.fact("ended", rfc3339(job.ended_at).unwrap_or_default());
    let most = if job.tries > 0 { format!("; dead after {} that fail", job.tries) } else { String::new() };
    facts.fact("tries", format!("{}{most}", runs(&job)));
    facts.fact("try timeout", exact(job.timeout).unwrap_or_default());
    facts.fact("kept until", rfc3339(job.kept_until).unwrap_or_default());
    match missing(&job) {
        Some(missing) => facts.fact("sent to", missing),
        None => facts.fact("runs on", if job.state() == JobState::Running { &job.node } else { "" }),
    }
    facts.fact("done by", &job.served_by);
    facts.fact("why", &job.why);
    if let Some(error) = &job.error {
        facts.fact("last error", format!("{} {}", code_name(error.code), error.what));
        facts.fact("error ID", &error.id);
    }
    let reply = match reply {
        Some(reply) => format!("{}\n", json::text(&reply, session.out.terminal)),
        None if has_reply => {
            format!("({} bytes; no node that could describe them is ready)\n", record.reply.len())
        }
        None => String::new(),
    };
    let text = format!("{}{reply}", facts.render(&session.out));
    session.out.result(&json!({ "schema": "wardkeep.job/v1", "job": document }), [&job.id], &text)?;
    Ok(if job.state() == JobState::Dead { Exit::Failed } else { Exit::Ok })
}

/// Converts a reply to JSON, if a node that offers the method can describe it.
async fn reply(session: &Session, method: &str, bytes: &[u8]) -> Option<Json> {
    let mut types = types_of(session, method).await.ok()?;
    let reply = DynamicMessage::decode(types.method.output(), bytes).ok()?;
    Some(types.reply(&reply).await)
}
