//! `job retry`, `cancel` and `purge`: of jobs with these IDs, or of all that match a filter.

use std::path::Path;

use serde_json::json;
use tokio::time::Instant;
use tonic::Response;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::{Session, actor},
};
use wardkeep_daemon::jobs::book::ENDED;
use wardkeep_proto::v1::{self, JobAction, JobState, bulk_jobs_client::BulkJobsClient};
use wardkeep_report::{
    format::count,
    words::{job_action, job_state},
};

use super::{Client, matches, queues, show, state_of};
use crate::cli::{
    args::{Change, JobMatchArgs, JobTargets},
    change::confirm,
    each::Progress,
};

pub(super) async fn run(
    session: &Session,
    mut client: Client,
    action: JobAction,
    jobs: &JobTargets,
) -> Result<Exit, Failure> {
    if jobs.ids.is_empty() {
        return matching(session, client, action, &jobs.matching).await;
    }
    for id in &jobs.ids {
        let request =
            session.request(v1::JobRequest { id: id.trim_end_matches('…').to_owned(), actor: actor() });
        let job = match action {
            JobAction::Retry => session.ask(client.retry_job(request)).await?,
            _ => session.ask(client.cancel_job(request)).await?,
        };
        let line = format!("{}: {}\n", job.id, job_state(job.state()));
        let document = json!({ "schema": "wardkeep.job/v1", "job": show::document(&job) });
        session.out.result(&document, [&job.id], &line)?;
    }
    Ok(Exit::Ok)
}

/// The states of the jobs to change. Without `--state`, a retry leaves out those that are done or cancelled.
fn states(action: JobAction, args: &JobMatchArgs) -> Result<Vec<JobState>, Failure> {
    use JobState::{Dead, Failed, Held, Running, Waiting};
    let states = Vec::from_iter(args.filter.state.iter().copied().map(state_of));
    if action == JobAction::Purge && !states.iter().all(|state| ENDED.contains(state)) {
        return Err(Failure::usage(
            "only jobs that are done, dead or cancelled can be purged; cancel the others first",
        ));
    }
    Ok(match action {
        _ if !states.is_empty() => states,
        _ if args.filter.queue.is_empty() => {
            return Err(Failure::usage("say which jobs: --state or --queue"));
        }
        JobAction::Retry => vec![Failed, Dead, Held],
        JobAction::Cancel => vec![Waiting, Running, Failed, Dead, Held],
        JobAction::Purge | JobAction::Unspecified => ENDED.into(),
    })
}

pub(super) async fn matching(
    session: &Session,
    client: Client,
    action: JobAction,
    args: &JobMatchArgs,
) -> Result<Exit, Failure> {
    let (queue, (verb, done)) = (&args.filter.queue, job_action(action));
    let states: Vec<i32> = states(action, args)?.into_iter().map(i32::from).collect();
    let known = queues::all(session, client).await?;
    if !queue.is_empty() {
        queues::exists(&known, queue)?;
    }
    let of_state = |state: &i32| {
        let (jobs, state) = (matches(&known, queue, &[*state]), JobState::try_from(*state).ok()?);
        (jobs > 0).then(|| count(jobs, &format!("{} job", job_state(state))))
    };
    let shown = Vec::from_iter(states.iter().filter_map(of_state));
    if !shown.is_empty() {
        confirm(&Change { yes: args.yes, ..Change::default() }, verb, &shown).await?;
    }
    let (all, mut so_far) = (matches(&known, queue, &states), v1::JobsChanged::default());
    let wanted = v1::ChangeJobsRequest {
        action: action.into(),
        states,
        queue: queue.clone(),
        include_unknown: args.include_unknown,
        actor: actor(),
    };
    let sweep = async {
        let mut client = BulkJobsClient::new(session.channel(&session.supervisor).await?);
        // Each step has the whole timeout.
        let mut steps = session.ask(client.change_jobs(wanted)).await?;
        let mut progress = Progress::of(Path::new("-"));
        while let Some(step) = session.ask(async { steps.message().await.map(Response::new) }).await? {
            so_far = step;
            if let Some(pace) = progress.pace(step.changed as usize, Instant::now()) {
                session.out.progress(&format!("({} of {all} {done}, {pace})", step.changed));
            }
        }
        Ok(())
    };
    let ended = tokio::select! {
        ended = sweep => ended,
        _ = tokio::signal::ctrl_c() => Err(Failure::interrupted()),
    };
    let v1::JobsChanged { changed, skipped } = so_far;
    let again = match action {
        JobAction::Retry => "if you repeat the command, it also applies to those that have ended again since",
        _ => "for the others, repeat the command",
    };
    ended.map_err(|failure| match failure.exit {
        Exit::Usage | Exit::Denied => failure,
        _ => failure.because(|why| format!("{why}; {done} at least {}; {again}", count(changed, "job"))),
    })?;
    let document = json!({ "schema": "wardkeep.jobs-changed/v1", "action": verb, "changed": changed, "skipped": skipped });
    session.out.result(&document, None::<&str>, &format!("{done} {}\n", count(changed, "job")))?;
    if skipped > 0 {
        session.out.progress(&format!(
            "skipped {} that must not be repeated and may have been carried out; check them, then add --include-unknown",
            count(skipped, "job")
        ));
    }
    Ok(Exit::Ok)
}
