//! `job add`. A job has its ID before it is sent, so a request whose answer is lost can be repeated.

use std::time::Duration;

use chrono::Utc;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;
use wardkeep_config::protobuf::is_idempotent;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_proto::{
    duration, new_id, timestamp,
    v1::{self, JobPriority},
};

use super::{Client, each, get, show};
use crate::cli::{
    args::{JobAddArgs, JobPriorityArg},
    each::request,
    method::{find, in_directory, split},
    protobuf::types::Types,
};

/// How long a request is repeated while nobody knows whether it was stored, unless `--timeout` is shorter.
const REPEAT_FOR: Duration = Duration::from_secs(15);

const REPEAT_PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn run(session: &Session, client: Client, args: &JobAddArgs) -> Result<Exit, Failure> {
    let (service, name) = split(&args.method)?;
    let id = args.id.as_deref().map_or_else(new_id, id_of);
    let target = match in_directory(session, service, name).await {
        Ok(target) => target,
        // An empty request has no bytes, whatever its type.
        Err(_) if args.each.is_none() && args.json.trim() == "{}" => {
            request(session, &args.json).await?;
            session.out.progress("(no ready node knows this method, so nobody has checked its name)");
            return add_one(session, client, args, new_job(args, id, format!("{service}/{name}")), None)
                .await;
        }
        Err(failure) => return Err(failure),
    };
    let method = find(&target.service, name)?;
    if method.is_client_streaming() || method.is_server_streaming() {
        let name = method.full_name();
        return Err(Failure::usage(format!(
            "{name} streams, and only methods with one request and one reply can be jobs"
        )));
    }
    let mut types = Types::of(&method, session, target.described_by);
    if let Some(file) = &args.each {
        return each::run(session, client, (file, args), &method, types).await;
    }
    let request = types.request(&method, &request(session, &args.json).await?).await?;
    add_one(session, client, args, job_of(args, id, &method, &request), Some(&method)).await
}

/// The ID that a text stands for: itself if it is a UUID, otherwise its hash.
pub(super) fn id_of(text: &str) -> Uuid {
    Uuid::parse_str(text).unwrap_or_else(|_| {
        // It is lower than IDs that begin with the time. So the supervisor still sees at a glance that those are new.
        let mut bytes = [0; 16];
        bytes[1..].copy_from_slice(&Sha256::digest(text)[..15]);
        Uuid::from_u128(as_uuid(u128::from_be_bytes(bytes)))
    })
}

/// Sets the variant, and version 8, which RFC 9562 leaves to applications.
pub(super) fn as_uuid(bits: u128) -> u128 {
    bits & !(0xf << 76 | 0b11 << 62) | 8 << 76 | 0b10 << 62
}

pub(super) fn job_of(
    args: &JobAddArgs,
    id: Uuid,
    method: &MethodDescriptor,
    request: &DynamicMessage,
) -> v1::NewJob {
    v1::NewJob {
        request: request.encode_to_vec(),
        repeatable: args.repeatable || is_idempotent(method),
        ..new_job(args, id, format!("{}/{}", method.parent_service().full_name(), method.name()))
    }
}

fn new_job(args: &JobAddArgs, id: Uuid, method: String) -> v1::NewJob {
    let priority = match args.priority {
        JobPriorityArg::Critical => JobPriority::Critical,
        JobPriorityArg::Normal => JobPriority::Normal,
        JobPriorityArg::Batch => JobPriority::Batch,
    };
    v1::NewJob {
        id: id.to_string(),
        method,
        key: args.key.clone(),
        not_before: args.delay.map(|delay| timestamp(Utc::now() + delay)),
        repeatable: args.repeatable,
        queue: args.queue.clone(),
        priority: priority.into(),
        tries: args.tries.unwrap_or_default(),
        timeout: args.try_timeout.map(duration),
        keep: args.keep.map(duration),
        ..Default::default()
    }
}

/// Adds one job, and waits for its end if the user wants that.
async fn add_one(
    session: &Session,
    mut client: Client,
    args: &JobAddArgs,
    job: v1::NewJob,
    method: Option<&MethodDescriptor>,
) -> Result<Exit, Failure> {
    let id = job.id.clone();
    let stored = tokio::select! {
        biased;
        stored = store(session, &mut client, vec![job.clone()]) => stored,
        _ = tokio::signal::ctrl_c() => Err(NotStored::interrupted()),
    };
    let known = stored.map_err(|NotStored { failure, is_in_doubt }| match is_in_doubt {
        true => failure.because(|why| {
            format!("it is not known whether job {id} was stored ({why}); to be sure, repeat the command with --id {id}")
        }),
        false => failure,
    })?;
    if known > 0 {
        let first = get(session, client.clone(), &id, false).await?;
        // Equal messages need not have equal bytes.
        let read = |bytes: &[u8]| DynamicMessage::decode(method?.input(), bytes).ok();
        let is_equal = first.request == job.request
            || read(&first.request).is_some_and(|it| Some(it) == read(&job.request));
        if !is_equal || first.job.unwrap_or_default().method != job.method {
            return Err(Failure::usage(format!(
                "job {id} has another method or request; choose another --id"
            )));
        }
        session.out.progress("(this job is stored already, so nothing was added)");
    }
    if !args.wait {
        let document = json!({ "schema": "wardkeep.job/v1", "job": { "id": id }, "added": known == 0 });
        return session.out.result(&document, [&id], &format!("{id}\n"));
    }
    session.out.progress(&format!("(waiting for job {id}; it goes on if you stop waiting)"));
    match get(session, client.clone(), &id, true).await {
        Ok(ended) => show::one(session, ended).await,
        Err(failure) => {
            // Its state says more than that nobody has answered in time.
            let job = get(session, client, &id, false).await.unwrap_or_default().job.unwrap_or_default();
            let (state, what) = (show::state(job.state()).0, show::what(&job));
            let state = if what.is_empty() { state.to_owned() } else { format!("{state} ({what})") };
            Err(Failure {
                message: format!("the job has not ended, it is {state}; it goes on: wardkeep job show {id}"),
                ..failure
            })
        }
    }
}

/// Why the supervisor has not confirmed some jobs.
pub(super) struct NotStored {
    pub(super) failure: Failure,
    /// They may be stored all the same.
    pub(super) is_in_doubt: bool,
}

impl NotStored {
    pub(super) fn interrupted() -> Self {
        Self { failure: Failure::new(Exit::Interrupted, "interrupted"), is_in_doubt: true }
    }
}

/// Stores jobs. Returns how many of them were stored before this was called, as far as that is known.
pub(super) async fn store(
    session: &Session,
    client: &mut Client,
    jobs: Vec<v1::NewJob>,
) -> Result<u32, NotStored> {
    let mut send = async || {
        let request = session.request(v1::AddJobsRequest { jobs: jobs.clone() });
        session.answer(&session.supervisor, client.add_jobs(request)).await
    };
    let is_in_doubt = |failure: &Failure| {
        matches!(failure.exit, Exit::Unreachable | Exit::Timeout)
            || ["IN_DOUBT", "NO_LEADER", "SHUTTING_DOWN"].contains(&failure.code.as_str())
    };
    let failure = match send().await {
        Ok(stored) => return Ok(stored.known),
        Err(failure) if is_in_doubt(&failure) => failure,
        Err(failure) => return Err(NotStored { failure, is_in_doubt: false }),
    };
    session.out.progress("(the supervisor has not confirmed it; asking again, which cannot add a duplicate)");
    let repeat = async {
        loop {
            sleep(REPEAT_PAUSE).await;
            if send().await.is_ok() {
                return 0;
            }
        }
    };
    let until = Instant::now() + REPEAT_FOR.min(session.timeout);
    timeout_at(until, repeat).await.map_err(|_| NotStored { failure, is_in_doubt: true })
}
