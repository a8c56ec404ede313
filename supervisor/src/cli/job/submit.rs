//! Gives jobs to the supervisor. A job has its ID before it is sent, so a request whose answer is lost can be repeated.

use std::time::Duration;

use chrono::Utc;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;
use wardkeep_config::protobuf::is_idempotent;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_proto::{
    duration, timestamp,
    v1::{self, JobPriority},
};

use crate::cli::{
    args::{JobAddArgs, JobPriorityArg},
    job::Client,
};

/// How long a request is repeated while nobody knows whether it was stored, unless `--timeout` is shorter.
const REPEAT_FOR: Duration = Duration::from_secs(15);

const REPEAT_PAUSE: Duration = Duration::from_millis(250);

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

pub(super) fn new_job(args: &JobAddArgs, id: Uuid, method: String) -> v1::NewJob {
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

/// Why the supervisor has not confirmed some jobs.
pub(super) struct NotStored {
    pub(super) failure: Failure,
    /// They may be stored all the same.
    pub(super) is_in_doubt: bool,
}

impl NotStored {
    pub(super) fn interrupted() -> Self {
        Self { failure: Failure::interrupted(), is_in_doubt: true }
    }
}

/// Stores jobs. Returns how many of them were stored before this was called, as far as that is known.
#[expect(clippy::result_large_err, reason = "it ends the command")]
pub(super) async fn store(
    session: &Session,
    client: &mut Client,
    jobs: Vec<v1::NewJob>,
) -> Result<u32, NotStored> {
    let mut send = async || {
        let request = session.request(v1::AddJobsRequest { jobs: jobs.clone() });
        session.ask(client.add_jobs(request)).await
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
