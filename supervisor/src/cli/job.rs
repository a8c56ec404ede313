//! `job`: adds, lists, shows, retries and cancels jobs.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use prost::Message as _;
use prost_reflect::DynamicMessage;
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use wardkeep_proto::{
    new_id, prefix, timestamp,
    v1::{self, JobPriority, JobState, jobs_client::JobsClient},
};

use crate::{
    cli::{
        args::{JobAddArgs, JobCommand, JobLimitArgs, JobListArgs, JobPriorityArg, JobStateArg},
        documents,
        each::{Progress, lines, request},
        method::{find, in_directory, is_idempotent, split},
        protobuf::{json, types::Types},
    },
    jobs::store,
    operator::{
        exit::{Exit, Failure},
        options::Format,
        session::{CheckedChannel, MAX_REPLY_BYTES, Session, actor},
        table::{Table, state_cell},
    },
    report::{
        format::{age, count, job_rate, rfc3339, some},
        words::{Tone, code_name, in_each_state, job_state},
    },
};

/// Most jobs, and most bytes of their requests, in one message to the supervisor.
const BATCH: (usize, usize) = (500, 2 << 20);

/// Longest line of `--each`. As JSON, a request is longer than when it is stored.
const MAX_LINE_BYTES: usize = 8 << 20;

/// Length of an ID in a table.
const SHORT_ID: usize = 23;

type Client = JobsClient<CheckedChannel>;

/// Runs a subcommand of `job`.
///
/// # Errors
/// Fails if the supervisor does not answer, or if there is no such job or method.
pub(crate) async fn run(session: &Session, command: &JobCommand) -> Result<Exit, Failure> {
    let channel = session.channel(&session.supervisor).await?;
    let client = JobsClient::new(channel).max_decoding_message_size(MAX_REPLY_BYTES);
    match command {
        JobCommand::Add(args) => add(session, client, args).await,
        JobCommand::Ls(args) => ls(session, client, args).await,
        JobCommand::Show { id } => {
            let id = id.trim_end_matches('…').to_owned();
            show(session, get(session, client, id, false).await?).await
        }
        JobCommand::Retry { ids } => change(session, client, ids, true).await,
        JobCommand::Cancel { ids } => change(session, client, ids, false).await,
        JobCommand::Queues => {
            let request = session.request(v1::ListJobsRequest { limit: 1, ..Default::default() });
            let mut client = client;
            let list = session.answer(&session.supervisor, client.list_jobs(request)).await?;
            queues(session, &list.queues)
        }
        JobCommand::Pause { queue } => {
            exists(session, client.clone(), queue).await?;
            let change = v1::ChangeQueueRequest { paused: Some(true), ..named(queue) };
            change_queue(session, client, change).await
        }
        JobCommand::Resume { queue } => {
            exists(session, client.clone(), queue).await?;
            let change = v1::ChangeQueueRequest { paused: Some(false), ..named(queue) };
            change_queue(session, client, change).await
        }
        JobCommand::Limit(args) => {
            let JobLimitArgs { queue, concurrency, rate, key_rate } = args;
            if concurrency.is_none() && rate.is_none() && key_rate.is_none() {
                let what = "say what to limit: --concurrency, --rate or --key-rate";
                return Err(Failure::usage(what.to_owned()));
            }
            let (concurrency, rate, key_rate) = (*concurrency, *rate, *key_rate);
            let change = v1::ChangeQueueRequest { concurrency, rate, key_rate, ..named(queue) };
            change_queue(session, client, change).await
        }
    }
}

async fn add(session: &Session, mut client: Client, args: &JobAddArgs) -> Result<Exit, Failure> {
    let (service, method) = split(&args.method)?;
    let target = match in_directory(session, service).await {
        Ok(target) => target,
        // An empty request has no bytes, whatever its type.
        Err(_) if args.each.is_none() && args.json.trim() == "{}" => {
            request(session, &args.json).await?;
            session.out.progress("(no ready node knows this method, so nobody has checked its name)");
            return add_one(session, client, args, new_job(args, format!("{service}/{method}"))).await;
        }
        Err(failure) => return Err(failure),
    };
    let method = find(&target.service, method)?;
    if method.is_client_streaming() || method.is_server_streaming() {
        let name = method.full_name();
        return Err(Failure::usage(format!(
            "{name} streams, and only methods with one request and one reply can be jobs"
        )));
    }
    let mut types = Types::of(&method, session, target.described_by);
    let job = |request: &DynamicMessage| v1::NewJob {
        request: request.encode_to_vec(),
        repeatable: args.repeatable || is_idempotent(&method),
        ..new_job(args, format!("{}/{}", target.service.full_name(), method.name()))
    };
    let Some(file) = &args.each else {
        let request = types.request(&method, &request(session, &args.json).await?).await?;
        return add_one(session, client, args, job(&request)).await;
    };
    let (mut batch, mut bytes, mut ids) = (Vec::new(), 0, Vec::new());
    let (mut lines, mut progress) = (lines(file, &method, MAX_LINE_BYTES)?, Progress::of(file));
    while let Some((number, line)) = lines.recv().await {
        let wrong = |what: String| {
            let before = match ids.len() {
                0 => "nothing was added".to_owned(),
                added => {
                    format!("the first {added} requests were added, so remove them before you repeat this")
                }
            };
            Failure::usage(format!("line {number} of {}: {what}; {before}", file.display()))
        };
        let line = line.map_err(|e| wrong(e.to_string()))?;
        progress.pass(&line);
        let request = types.request(&method, &line).await.map_err(|failure| wrong(failure.message))?;
        let job = job(&request);
        store::check_request(&job.request).map_err(wrong)?;
        bytes += job.request.len();
        batch.push(job);
        if batch.len() >= BATCH.0 || bytes >= BATCH.1 {
            let added = send(session, &mut client, std::mem::take(&mut batch)).await?;
            ids.extend(added.into_iter().map(|job| job.id));
            bytes = 0;
            if let Some(pace) = progress.pace(ids.len(), Instant::now()) {
                session.out.progress(&format!("({} added, {pace})", ids.len()));
            }
        }
    }
    if !batch.is_empty() {
        ids.extend(send(session, &mut client, batch).await?.into_iter().map(|job| job.id));
    }
    let document = json!({ "schema": "wardkeep.jobs-added/v1", "added": ids.len() });
    session.out.result(&document, &ids, &format!("added {}\n", count(ids.len(), "job")))
}

fn new_job(args: &JobAddArgs, method: String) -> v1::NewJob {
    v1::NewJob {
        id: new_id().to_string(),
        method,
        key: args.key.clone(),
        not_before: args.delay.map(|delay| timestamp(Utc::now() + delay)),
        repeatable: args.repeatable,
        queue: args.queue.clone(),
        priority: priority_of(args.priority).into(),
        ..Default::default()
    }
}

/// Adds one job, and waits for its end if the user wants that.
async fn add_one(
    session: &Session,
    mut client: Client,
    args: &JobAddArgs,
    job: v1::NewJob,
) -> Result<Exit, Failure> {
    let id = job.id.clone();
    send(session, &mut client, vec![job]).await?;
    if !args.wait {
        let document = json!({ "schema": "wardkeep.job/v1", "job": { "id": id } });
        return session.out.result(&document, [&id], &format!("{id}\n"));
    }
    session.out.progress(&format!("(waiting for job {id}; it goes on if you stop waiting)"));
    match get(session, client.clone(), id.clone(), true).await {
        Ok(ended) => show(session, ended).await,
        Err(failure) => {
            // Its state says more than that nobody has answered in time.
            let job =
                get(session, client, id.clone(), false).await.unwrap_or_default().job.unwrap_or_default();
            let what = what(&job);
            let state = word(job.state()).0;
            let state = if what.is_empty() { state.to_owned() } else { format!("{state} ({what})") };
            Err(Failure {
                message: format!("the job has not ended, it is {state}; it goes on: wardkeep job show {id}"),
                ..failure
            })
        }
    }
}

async fn send(
    session: &Session,
    client: &mut Client,
    jobs: Vec<v1::NewJob>,
) -> Result<Vec<v1::Job>, Failure> {
    let request = session.request(v1::AddJobsRequest { jobs });
    Ok(session.answer(&session.supervisor, client.add_jobs(request)).await?.jobs)
}

async fn get(
    session: &Session,
    mut client: Client,
    id: String,
    wait: bool,
) -> Result<v1::JobRecord, Failure> {
    let request = session.request(v1::GetJobRequest { id, wait });
    session.answer(&session.supervisor, client.get_job(request)).await
}

async fn ls(session: &Session, mut client: Client, args: &JobListArgs) -> Result<Exit, Failure> {
    let states = args.state.iter().map(|state| i32::from(state_of(*state))).collect();
    let request = v1::ListJobsRequest { states, queue: args.queue.clone(), limit: args.limit };
    let v1::JobList { jobs, queues } =
        session.answer(&session.supervisor, client.list_jobs(session.request(request))).await?;
    let out = &session.out;
    let counts =
        || in_each_state(queues.iter().filter(|queue| ["", &queue.name].contains(&args.queue.as_str())));
    let summary: Vec<String> = counts().map(|(state, jobs)| format!("{jobs} {state}")).collect();
    out.list(
        jobs.iter().map(|job| (job.id.clone(), document(job))),
        "wardkeep.job/v1",
        |jobs| json!({ "schema": "wardkeep.jobs/v1", "jobs": jobs, "counts": counts().collect::<BTreeMap<_, _>>() }),
        || match summary.as_slice() {
            [] => "no jobs\n".to_owned(),
            summary => format!("{}\n{}", table(&jobs, out.format == Format::Wide, Utc::now()).render(out), out.paragraph(&summary.join(", "), 0)),
        },
    )
}

fn table(jobs: &[v1::Job], wide: bool, now: DateTime<Utc>) -> Table {
    let mut table = Table::new(["ID", "STATE", "AGE", "METHOD", "QUEUE", "KEY", "TRIES", "WHAT"])
        .optional(&["KEY", "TRIES", "AGE"])
        .wide_only(&["QUEUE"]);
    for job in jobs {
        // Jobs that were added together have the same beginning.
        let id = if wide { job.id.clone() } else { format!("{}…", prefix(&job.id, SHORT_ID)) };
        let tries = job.deliveries.to_string();
        table.row([
            id.into(),
            state_cell(word(job.state())),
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
fn what(job: &v1::Job) -> String {
    let error = job.error.as_ref().map(|error| format!("{} {}", code_name(error.code), error.what));
    let due = || rfc3339(job.due_at).map(|at| format!("not before {at}"));
    match (some(&job.why), error) {
        (Some(why), Some(error)) => format!("{why}: {error}"),
        (Some(why), None) => why.to_owned(),
        (None, Some(error)) => error,
        (None, None) => due().unwrap_or_default(),
    }
}

fn priority_of(arg: JobPriorityArg) -> JobPriority {
    match arg {
        JobPriorityArg::Critical => JobPriority::Critical,
        JobPriorityArg::Normal => JobPriority::Normal,
        JobPriorityArg::Batch => JobPriority::Batch,
    }
}

fn priority(job: &v1::Job) -> Option<&'static str> {
    match job.priority() {
        JobPriority::Critical => Some("critical"),
        JobPriority::Batch => Some("batch"),
        JobPriority::Unspecified | JobPriority::Normal => None,
    }
}

fn state_of(state: JobStateArg) -> JobState {
    match state {
        JobStateArg::Waiting => JobState::Waiting,
        JobStateArg::Running => JobState::Running,
        JobStateArg::Failed => JobState::Failed,
        JobStateArg::Done => JobState::Done,
        JobStateArg::Dead => JobState::Dead,
        JobStateArg::Cancelled => JobState::Cancelled,
    }
}

fn word(state: JobState) -> (&'static str, Tone) {
    let tone = match state {
        JobState::Running | JobState::Done => Tone::Good,
        JobState::Failed => Tone::Warn,
        JobState::Dead => Tone::Bad,
        JobState::Unspecified | JobState::Waiting | JobState::Cancelled => Tone::Plain,
    };
    (job_state(state), tone)
}

fn document(job: &v1::Job) -> Json {
    json!({
        "id": job.id,
        "method": job.method,
        "key": some(&job.key),
        "queue": job.queue,
        "priority": priority(job).unwrap_or("normal"),
        "state": word(job.state()).0,
        "repeatable": job.repeatable,
        "added_at": rfc3339(job.added_at),
        "due_at": rfc3339(job.due_at),
        "began_at": rfc3339(job.began_at),
        "ended_at": rfc3339(job.ended_at),
        "deliveries": job.deliveries,
        "failures": job.failures,
        "owner": some(&job.owner),
        "served_by": some(&job.served_by),
        "why": some(&job.why),
        "error": job.error.as_ref().map(documents::error),
    })
}

/// Shows a job. Fails if the job has.
async fn show(session: &Session, record: v1::JobRecord) -> Result<Exit, Failure> {
    let job = record.job.unwrap_or_default();
    let has_reply = job.state() == JobState::Done && job.why.is_empty();
    let reply = if has_reply { reply(session, &job.method, &record.reply).await } else { None };
    let mut document = document(&job);
    document["reply"] = reply.clone().unwrap_or_default();
    let mut facts = Table::bare();
    facts.fact("job", &job.id);
    facts.fact("method", &job.method);
    facts.fact("state", state_cell(word(job.state())));
    facts.fact("key", &job.key);
    facts.fact("queue", if job.method.starts_with(&format!("{}/", job.queue)) { "" } else { &job.queue });
    facts.fact("priority", priority(&job).unwrap_or_default());
    facts.fact("added", rfc3339(job.added_at).unwrap_or_default());
    facts.fact("owner", &job.owner);
    facts.fact("not before", rfc3339(job.due_at).unwrap_or_default());
    facts.fact("began", rfc3339(job.began_at).unwrap_or_default());
    facts.fact("ended", rfc3339(job.ended_at).unwrap_or_default());
    facts.fact("tries", job.deliveries.to_string());
    facts.fact("runs on", if job.state() == JobState::Running { &job.node } else { "" });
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
    let (service, method) = split(method).ok()?;
    let target = in_directory(session, service).await.ok()?;
    let method = find(&target.service, method).ok()?;
    let reply = DynamicMessage::decode(method.output(), bytes).ok()?;
    Some(Types::of(&method, session, target.described_by).reply(&reply).await)
}

/// Fails if there is no such queue. A mistyped name would otherwise pause nothing.
async fn exists(session: &Session, mut client: Client, queue: &str) -> Result<(), Failure> {
    let request = session.request(v1::ListJobsRequest { limit: 1, ..Default::default() });
    let known = session.answer(&session.supervisor, client.list_jobs(request)).await?.queues;
    if known.iter().any(|known| known.name == queue) {
        return Ok(());
    }
    let known: Vec<_> = known.into_iter().map(|queue| queue.name).collect();
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Err(Failure::new(Exit::NotFound, format!("no queue {queue}; there are: {known}")))
}

fn named(queue: &str) -> v1::ChangeQueueRequest {
    v1::ChangeQueueRequest { name: queue.to_owned(), ..Default::default() }
}

async fn change_queue(
    session: &Session,
    mut client: Client,
    change: v1::ChangeQueueRequest,
) -> Result<Exit, Failure> {
    let changed = client.change_queue(session.request(change));
    queues(session, &[session.answer(&session.supervisor, changed).await?])
}

fn queues(session: &Session, queues: &[v1::JobQueue]) -> Result<Exit, Failure> {
    let out = &session.out;
    let mut table = Table::new(["QUEUE", "WAITING", "OLDEST", "RUNNING", "FAILED", "DEAD", "LIMITS"])
        .optional(&["OLDEST", "FAILED"]);
    for queue in queues {
        let counts: BTreeMap<_, _> = in_each_state([queue]).collect();
        let jobs = |state: JobState| counts.get(job_state(state)).copied().unwrap_or_default().to_string();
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
    paused.into_iter().chain([concurrency]).chain(rates).collect::<Vec<_>>().join(", ")
}

async fn change(session: &Session, mut client: Client, ids: &[String], retry: bool) -> Result<Exit, Failure> {
    for id in ids {
        let request =
            session.request(v1::JobRequest { id: id.trim_end_matches('…').to_owned(), actor: actor() });
        let job = match retry {
            true => session.answer(&session.supervisor, client.retry_job(request)).await?,
            false => session.answer(&session.supervisor, client.cancel_job(request)).await?,
        };
        let line = format!("{}: {}\n", job.id, word(job.state()).0);
        session.out.result(
            &json!({ "schema": "wardkeep.job/v1", "job": document(&job) }),
            [&job.id],
            &line,
        )?;
    }
    Ok(Exit::Ok)
}
