//! `job queues`, `pause`, `resume` and `limit`.

use std::collections::BTreeMap;

use chrono::Utc;
use serde_json::json;
use wardkeep_config::queues::TRIES;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    resolve,
    session::Session,
    table::Table,
};
use wardkeep_proto::{
    duration,
    v1::{self, ChangeQueueRequest, JobState},
};
use wardkeep_report::{
    format::{age, count, exact, job_rate, millis, one_line, rfc3339},
    words::{in_each_state, jobs_in},
};

use super::Client;
use crate::cli::args::JobLimitArgs;

pub(super) async fn all(session: &Session, mut client: Client) -> Result<Vec<v1::JobQueue>, Failure> {
    let request = session.request(v1::ListJobsRequest { limit: 1, ..Default::default() });
    Ok(session.ask(client.list_jobs(request)).await?.queues)
}

/// Fails if there is no such queue. A mistyped name would otherwise change nothing.
pub(super) fn exists(known: &[v1::JobQueue], queue: &str) -> Result<(), Failure> {
    if known.iter().any(|known| known.name == queue) {
        return Ok(());
    }
    let known =
        if known.is_empty() { "none".to_owned() } else { resolve::list(known.iter().map(|it| &it.name)) };
    Err(Failure::not_found(one_line(&format!("no queue {queue}; there are: {known}"))))
}

pub(super) async fn pause(
    session: &Session,
    client: Client,
    queue: &str,
    paused: bool,
) -> Result<Exit, Failure> {
    exists(&all(session, client.clone()).await?, queue)?;
    let wanted = ChangeQueueRequest { name: queue.to_owned(), paused: Some(paused), ..Default::default() };
    change(session, client, wanted).await
}

pub(super) async fn limit(session: &Session, client: Client, args: &JobLimitArgs) -> Result<Exit, Failure> {
    let JobLimitArgs { queue, concurrency, rate, key_rate, tries, try_timeout, keep } = args.clone();
    let (timeout, keep) = (try_timeout.map(duration), keep.map(duration));
    let limits =
        ChangeQueueRequest { concurrency, rate, key_rate, tries, timeout, keep, ..Default::default() };
    if limits == Default::default() {
        return Err(Failure::usage(
            "say what to limit: --concurrency, --rate, --key-rate, --tries, --try-timeout or --keep",
        ));
    }
    change(session, client, ChangeQueueRequest { name: queue, ..limits }).await
}

/// Changes a queue, and shows it.
async fn change(session: &Session, mut client: Client, wanted: ChangeQueueRequest) -> Result<Exit, Failure> {
    show(session, &[session.ask(client.change_queue(session.request(wanted))).await?])
}

pub(super) fn show(session: &Session, queues: &[v1::JobQueue]) -> Result<Exit, Failure> {
    let out = &session.out;
    let mut table = Table::new(["QUEUE", "WAITING", "OLDEST", "RUNNING", "FAILED", "DEAD", "LIMITS"])
        .optional(&["OLDEST", "FAILED"]);
    for queue in queues {
        let jobs = |state| jobs_in(queue, state).to_string();
        let oldest = queue.waiting_since.map(|since| age(Some(since), Utc::now()));
        table.row([
            (&queue.name).into(),
            jobs(JobState::Waiting).into(),
            oldest.unwrap_or_default().into(),
            jobs(JobState::Running).into(),
            jobs(JobState::Failed).into(),
            jobs(JobState::Dead).into(),
            limits(queue).into(),
        ]);
    }
    let document = |queue: &v1::JobQueue| {
        json!({
            "name": queue.name,
            "paused": queue.paused,
            "concurrency": queue.concurrency,
            "rate": queue.rate.as_ref().map(job_rate),
            "key_rate": queue.key_rate.as_ref().map(job_rate),
            "tries": if queue.tries > 0 { queue.tries } else { TRIES },
            "try_timeout_ms": millis(queue.timeout),
            "keep_ms": millis(queue.keep),
            "jobs": in_each_state([queue]).collect::<BTreeMap<_, _>>(),
            "waiting_since": rfc3339(queue.waiting_since),
        })
    };
    out.list(
        queues.iter().map(|queue| (queue.name.clone(), document(queue))),
        "wardkeep.queue/v1",
        |queues| json!({ "schema": "wardkeep.queues/v1", "queues": queues }),
        || if queues.is_empty() { "no jobs\n".to_owned() } else { table.render(out) },
    )
}

/// `paused, 4 at a time, 100/1m`
fn limits(queue: &v1::JobQueue) -> String {
    let paused = queue.paused.then(|| "paused".to_owned());
    let rates = [(queue.rate.as_ref(), ""), (queue.key_rate.as_ref(), " for each key")];
    let rates = rates.into_iter().filter_map(|(limit, what)| Some(format!("{}{what}", job_rate(limit?))));
    let concurrency = format!("{} at a time", queue.concurrency);
    let of_jobs = [
        (queue.tries > 0).then(|| format!("dead after {}", count(queue.tries, "failure"))),
        exact(queue.timeout).map(|time| format!("{time} for a try")),
        exact(queue.keep).map(|time| format!("kept for {time}")),
    ];
    let all = paused.into_iter().chain([concurrency]).chain(rates).chain(of_jobs.into_iter().flatten());
    Vec::from_iter(all).join(", ")
}
