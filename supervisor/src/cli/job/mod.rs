//! `job`: adds, lists and changes jobs, and their queues.

mod add;
mod change;
mod each;
mod queues;
mod resume;
mod schedules;
mod show;
mod submit;

use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::{CheckedChannel, MAX_REPLY_BYTES, Session},
};
use wardkeep_proto::v1::{self, JobAction, JobState, jobs_client::JobsClient};

use crate::cli::args::{JobCommand, JobStateArg};

type Client = JobsClient<CheckedChannel>;

/// Runs a subcommand of `job`.
///
/// # Errors
/// Fails if the supervisor does not answer, or if there is no such job or method.
pub(crate) async fn run(session: &Session, command: &JobCommand) -> Result<Exit, Failure> {
    let channel = session.channel(&session.supervisor).await?;
    let client = JobsClient::new(channel).max_decoding_message_size(MAX_REPLY_BYTES);
    match command {
        JobCommand::Add(args) => add::run(session, client, args).await,
        JobCommand::Ls(args) => show::ls(session, client, args).await,
        JobCommand::Show { id } => show::one(session, get(session, client, id, false).await?).await,
        JobCommand::Retry(jobs) => change::run(session, client, JobAction::Retry, jobs).await,
        JobCommand::Cancel(jobs) => change::run(session, client, JobAction::Cancel, jobs).await,
        JobCommand::Purge(matching) => change::matching(session, client, JobAction::Purge, matching).await,
        JobCommand::Queues => queues::show(session, &queues::all(session, client).await?),
        JobCommand::Schedules => schedules::show(session, &queues::all(session, client).await?),
        JobCommand::Pause { queue } => queues::pause(session, client, queue, true).await,
        JobCommand::Resume { queue } => queues::pause(session, client, queue, false).await,
        JobCommand::Limit(args) => queues::limit(session, client, args).await,
    }
}

async fn get(session: &Session, mut client: Client, id: &str, wait: bool) -> Result<v1::JobRecord, Failure> {
    // Lists add an ellipsis to a short ID. It may be pasted.
    let request = session.request(v1::GetJobRequest { id: id.trim_end_matches('…').to_owned(), wait });
    session.ask(client.get_job(request)).await
}

fn state_of(state: JobStateArg) -> JobState {
    match state {
        JobStateArg::Waiting => JobState::Waiting,
        JobStateArg::Running => JobState::Running,
        JobStateArg::Failed => JobState::Failed,
        JobStateArg::Done => JobState::Done,
        JobStateArg::Dead => JobState::Dead,
        JobStateArg::Cancelled => JobState::Cancelled,
        JobStateArg::Held => JobState::Held,
    }
}

/// How many jobs match a filter. What is empty matches all.
fn matches(queues: &[v1::JobQueue], queue: &str, states: &[i32]) -> u64 {
    let counts = queues.iter().filter(|it| ["", &it.name].contains(&queue)).flat_map(|queue| &queue.counts);
    counts.filter(|count| states.is_empty() || states.contains(&count.state)).map(|count| count.jobs).sum()
}
