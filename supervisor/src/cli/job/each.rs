//! `job add --each`: one job for each request of a file. However it ends, it can go on without doubles.
//!
//! The ID of a job follows from the ID of the run, the place of its request, its text, its method and its queue. So a run that is repeated
//! adds nothing twice. [`super::resume`] remembers the run until it is complete.

use std::{path::Path, pin::pin, time::Duration};

use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    session::Session,
};
use wardkeep_daemon::jobs::store::check_request;
use wardkeep_proto::v1;
use wardkeep_report::format::{count, one_line};

use super::{
    Client,
    resume::{MAX_LINE_BYTES, Prefix, Run},
    submit::{NotStored, as_uuid, job_of, store},
};
use crate::cli::{
    args::JobAddArgs,
    each::{Lines, Progress, Signals, lines},
    protobuf::types::Types,
};

/// Most jobs, and most bytes of their requests, in one message to the supervisor.
const BATCH: (usize, usize) = (500, 2 << 20);

/// If a pipe is silent for so long, what has been read is stored.
const SILENCE: Duration = Duration::from_millis(200);

/// How long a signal waits for the answer to a batch.
const LAST_ANSWER: Duration = Duration::from_secs(2);

struct Adding<'a> {
    session: &'a Session,
    client: Client,
    run: Run,
    signals: Signals,
    batch: Vec<v1::NewJob>,
    bytes: usize,
    /// All requests that have been read, and the line of the last one.
    read: Prefix,
    line: usize,
    /// The line of the last request that is stored or skipped.
    stored_line: usize,
    /// How many jobs this command has stored, and how many of those were there before.
    stored: usize,
    known: usize,
    is_in_doubt: bool,
}

pub(super) async fn run(
    session: &Session,
    client: Client,
    (file, args): (&Path, &JobAddArgs),
    types: Types<'_>,
) -> Result<Exit, Failure> {
    let method = &types.method;
    let lines = lines(file, method, MAX_LINE_BYTES)?;
    let mut adding = Adding {
        run: Run::of(session, &client, (file, args), method).await?,
        signals: Signals::catch()?,
        session,
        client,
        batch: Vec::new(),
        bytes: 0,
        read: Prefix::default(),
        line: 0,
        stored_line: 0,
        stored: 0,
        known: 0,
        is_in_doubt: false,
    };
    if let Err(failure) = adding.all(lines, (file, args), types).await {
        return Err(adding.account(failure));
    }
    let (added, known) = (adding.stored - adding.known, adding.known);
    adding.run.forget();
    let document = json!({ "schema": "wardkeep.jobs-added/v1", "added": added, "known": known });
    let before = if known > 0 { format!("; {known} were stored already") } else { String::new() };
    session.out.result(&document, None::<&str>, &format!("added {}{before}\n", count(added, "job")))
}

impl Adding<'_> {
    async fn all(
        &mut self,
        mut lines: Lines,
        (file, args): (&Path, &JobAddArgs),
        mut types: Types<'_>,
    ) -> Result<(), Failure> {
        let (mut progress, is_pipe) = (Progress::of(file), !file.is_file());
        loop {
            let next = tokio::select! {
                biased;
                _ = self.signals.next() => return Err(Failure::interrupted()),
                next = lines.recv() => next,
                () = sleep(SILENCE), if is_pipe && !self.batch.is_empty() => {
                    self.flush().await?;
                    continue;
                }
            };
            let Some((number, line)) = next else { return self.flush().await };
            let wrong =
                |what| Failure::usage(one_line(&format!("line {number} of {}: {what}", file.display())));
            let place = self.read.requests;
            self.read.add(line.as_deref().unwrap_or_default());
            progress.pass(line.as_deref().unwrap_or_default());
            self.line = number;
            if place < self.run.done {
                self.stored_line = number;
                continue;
            }
            let line = line.map_err(|error| wrong(error.to_string()))?;
            let request = types.request(&line).await.map_err(|failure| wrong(failure.message))?;
            let hashed = format!("{:?}{line}", (types.method.full_name(), &args.queue));
            let job = job_of(args, job_id(self.run.id, place, &hashed), &types.method, &request);
            check_request(&job.request).map_err(wrong)?;
            self.bytes += job.request.len();
            self.batch.push(job);
            if self.batch.len() >= BATCH.0 || self.bytes >= BATCH.1 {
                self.flush().await?;
                if let Some(pace) = progress.pace(self.stored, Instant::now()) {
                    self.session.out.progress(&format!("({} added, {pace})", self.stored));
                }
            }
        }
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let Some(last) = self.batch.last().map(|job| job.id.clone()) else { return Ok(()) };
        self.run.remember();
        let (stored, is_stopped) = {
            let mut storing = pin!(store(self.session, &mut self.client, self.batch.clone()));
            tokio::select! {
                stored = &mut storing => (stored, false),
                _ = self.signals.next() => {
                    (timeout(LAST_ANSWER, storing).await.unwrap_or(Err(NotStored::interrupted())), true)
                }
            }
        };
        self.known += stored.map_err(|NotStored { failure, is_in_doubt }| {
            self.is_in_doubt = is_in_doubt;
            failure
        })? as usize;
        let batch = std::mem::take(&mut self.batch);
        (self.stored, self.stored_line, self.bytes) = (self.stored + batch.len(), self.line, 0);
        self.run.advance(&self.read, last);
        if self.session.out.format == Format::Name {
            let ids: String = batch.iter().map(|job| format!("{}\n", job.id)).collect();
            match self.session.out.text(&ids) {
                // The jobs are wanted even if nobody reads their IDs.
                Err(failure) if failure.exit != Exit::Ok => return Err(failure),
                _ => {}
            }
        }
        if is_stopped { Err(Failure::interrupted()) } else { Ok(()) }
    }

    /// Adds to a failure what is stored, and how to go on.
    fn account(self, failure: Failure) -> Failure {
        let Self { mut run, batch, line, stored_line, is_in_doubt, .. } = self;
        if run.done == 0 && !is_in_doubt && !run.is_resumed {
            run.forget();
            return failure.because(|why| format!("{why}; nothing was added"));
        }
        let mut stored = match run.done {
            0 => "no job is confirmed".to_owned(),
            done => format!("{} stored, up to line {stored_line}", count(done, "job")),
        };
        if is_in_doubt {
            stored += &format!(", and maybe {} more, up to line {line}", batch.len());
        }
        failure.because(|why| format!("{why}; {stored}; to go on without duplicates, {}", run.how_to_go_on()))
    }
}

/// The first 48 bits are those of the run, and the place follows. So IDs ascend, and their beginnings differ.
fn job_id(run: Uuid, place: usize, request: &str) -> Uuid {
    let hash =
        Sha256::new().chain_update(run).chain_update((place as u64).to_be_bytes()).chain_update(request);
    let hash = hash.finalize().iter().take(6).fold(0, |bits, byte| bits << 8 | u128::from(*byte));
    let place = (place as u128 >> 14 & 0xfff) << 64 | (place as u128 & 0x3fff) << 48;
    Uuid::from_u128(as_uuid(run.as_u128() >> 80 << 80 | place | hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_ascend_and_depend_on_run_place_and_request() {
        let (run, other) = (wardkeep_proto::new_id(), wardkeep_proto::new_id());
        let short = |place| job_id(run, place, "{}").to_string()[..23].to_owned();
        assert!([0, 1, 16_383, 16_384, 1_000_000].map(short).is_sorted_by(|a, b| a < b));
        let id = job_id(run, 7, "{}");
        assert!(id == job_id(run, 7, "{}") && id != job_id(other, 7, "{}") && id != job_id(run, 7, "{ }"));
    }
}
