//! Remembers a run of `job add --each FILE` until it is complete, so that the same command goes on with it.

use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::MethodDescriptor;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_proto::{new_id, v1::JobState};
use wardkeep_report::format::count;

use super::{Client, get, submit::id_of};
use crate::cli::{args::JobAddArgs, each::lines, state_dir};

/// Longest line. As JSON, a request is longer than when it is stored.
pub(super) const MAX_LINE_BYTES: usize = 8 << 20;

/// The first requests of a file.
#[derive(Default)]
pub(super) struct Prefix {
    pub(super) requests: usize,
    hash: Sha256,
}

impl Prefix {
    pub(super) fn add(&mut self, request: &str) {
        self.requests += 1;
        self.hash.update(request);
        self.hash.update("\n");
    }

    fn hash(&self) -> String {
        BASE64_STANDARD.encode(self.hash.clone().finalize())
    }
}

/// What is on disk about a run.
#[derive(Default, Deserialize, Serialize)]
struct Saved {
    id: String,
    /// How many requests are stored, their hash, and the job of the last one.
    done: usize,
    hash: String,
    last_job: String,
}

/// See the [module](self).
pub(super) struct Run {
    pub(super) id: Uuid,
    /// How many requests at the beginning of the input are stored, or are to be skipped.
    pub(super) done: usize,
    /// An earlier command may have stored jobs of it.
    pub(super) is_resumed: bool,
    saved: Saved,
    /// `None` for a pipe, or if the user says where to go on.
    file: Option<(PathBuf, File)>,
}

impl Run {
    /// The run that the command names, the one that it has left unfinished, or a new one.
    pub(super) async fn of(
        session: &Session,
        client: &Client,
        (input, args): (&Path, &JobAddArgs),
        method: &MethodDescriptor,
    ) -> Result<Self, Failure> {
        let (id, done) = (args.id.as_deref().map_or_else(new_id, id_of), args.skip.unwrap_or_default());
        let path = input.canonicalize().ok().filter(|_| input.is_file());
        let key =
            path.map(|path| format!("{:?}", (&session.supervisor, method.full_name(), &args.queue, path)));
        // If the same command runs at this moment, this one is meant to add the jobs again.
        let file =
            key.and_then(|key| state_dir::open("each", &key)).filter(|(_, file)| file.try_lock().is_ok());
        let mut run = Self { id, done, is_resumed: false, saved: Saved::default(), file };
        if args.id.is_some() || args.skip.is_some() {
            run.forget();
        }
        let saved = run.file.as_ref().and_then(|(_, file)| serde_json::from_reader::<_, Saved>(file).ok());
        let Some(saved) = saved else { return Ok(run) };
        let (mut lines, mut prefix) = (lines(input, method, MAX_LINE_BYTES)?, Prefix::default());
        while prefix.requests < saved.done
            && let Some((_, line)) = lines.recv().await
        {
            prefix.add(&line.unwrap_or_default());
        }
        let is_same = saved.done == 0 || prefix.hash() == saved.hash;
        let is_gone = saved.done > 0
            && match get(session, client.clone(), &saved.last_job, false).await {
                Ok(record) => record.job.unwrap_or_default().state() == JobState::Cancelled,
                Err(failure) if failure.exit == Exit::NotFound => true,
                Err(failure) => return Err(failure),
            };
        let (id, done, jobs) = (id_of(&saved.id), saved.done, count(saved.done, "job"));
        let why = match (is_gone, is_same) {
            (false, true) => {
                session.out.progress(&format!(
                    "(this command has stopped after {jobs} before; going on from there)"
                ));
                return Ok(Self { id, done, is_resumed: true, saved, ..run });
            }
            (true, false) => {
                session.out.note(&format!(
                    "(this command has stopped after {jobs} of another input; this is a new run)"
                ));
                return Ok(run);
            }
            (true, true) => "the last of them is cancelled or gone",
            (false, false) => "their lines have changed since",
        };
        Err(Failure::usage(format!(
            "this command has stopped after {jobs} before, and {why}; to go on, add --id {id} --skip {done}; \
             to add all lines again, add --skip 0"
        )))
    }

    /// Writes the run down. If that fails, the user is told to name it.
    pub(super) fn remember(&mut self) {
        self.saved.id = self.id.to_string();
        // One write of a fixed length, so that a kill leaves a whole record.
        let record = format!("{:256}", serde_json::to_string(&self.saved).unwrap_or_default());
        if self.file.as_ref().is_some_and(|(_, file)| file.write_all_at(record.as_bytes(), 0).is_err()) {
            self.forget();
        }
    }

    /// These requests are stored.
    pub(super) fn advance(&mut self, stored: &Prefix, last_job: String) {
        self.done = stored.requests;
        self.saved = Saved { id: String::new(), done: self.done, hash: stored.hash(), last_job };
        self.remember();
    }

    pub(super) fn how_to_go_on(&self) -> String {
        match self.file {
            Some(_) => "repeat the command".to_owned(),
            None => format!("repeat the command with --id {} --skip {}", self.id, self.done),
        }
    }

    /// The next command with this file begins a new run.
    pub(super) fn forget(&mut self) {
        if let Some((path, _locked)) = self.file.take() {
            let _ = std::fs::remove_file(path);
        }
    }
}
