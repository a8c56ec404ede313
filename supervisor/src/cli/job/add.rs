//! `job add`.

use prost_reflect::{DynamicMessage, MethodDescriptor};
use serde_json::json;
use tokio::time::{Duration, Instant, sleep};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_proto::{new_id, v1};

use super::{
    Client, each, get, show,
    submit::{NotStored, id_of, job_of, new_job, store},
};
use crate::cli::{
    args::JobAddArgs,
    each::request,
    method::{find, in_directory, split},
    protobuf::types::Types,
};

/// A supervisor that hands over may still answer for a moment.
const UPGRADE_PAUSE: Duration = Duration::from_millis(200);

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
        return each::run(session, client, (file, args), types).await;
    }
    let request = types.request(&request(session, &args.json).await?).await?;
    add_one(session, client, args, job_of(args, id, &method, &request), Some(&method)).await
}

/// Waits on if `up` is upgraded meanwhile.
async fn until_ended(session: &Session, client: &Client, id: &str) -> Result<v1::JobRecord, Failure> {
    let deadline = Instant::now() + session.timeout;
    loop {
        let rest = Session { timeout: deadline.saturating_duration_since(Instant::now()), ..session.clone() };
        let failure = match get(&rest, client.clone(), id, true).await {
            Err(failure) if failure.is_end_of_supervisor() && Instant::now() < deadline => failure,
            other => return other,
        };
        sleep(UPGRADE_PAUSE).await;
        if session.through_upgrade(|| get(session, client.clone(), id, false)).await.is_err() {
            return Err(failure);
        }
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
    match until_ended(session, &client, &id).await {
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
