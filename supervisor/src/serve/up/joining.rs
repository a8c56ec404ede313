//! `up --join`: the project of this machine becomes part of the fleet of another one, and stays that.
//!
//! This file gets its certificate (decision 23). `supervisor/src/serve/up/supervisor.rs` can make it a standby, and
//! `config/src/placement.rs` says which wards it runs. Serving needs no supervisor: `proxy/src/stored_directory.rs` and
//! `node/src/kept.rs` keep what it needs on disk, and `client/src/roster/listing.rs` asks the nodes themselves.

use std::{fs, path::Path, time::Duration};

use sha2::{Digest as _, Sha256};
use tokio::time::timeout;
use wardkeep_config::{
    NodeFile, SupervisorFile,
    up::{FILE, Machine, Settings, Source},
};
use wardkeep_console::{
    operator::exit::{Exit, Failure},
    project::{self, Project},
};
use wardkeep_proto::{machine_name, v1::ProjectMarks};
use wardkeep_report::format::list;
use wardkeep_tls::{
    Credentials, Token, authority::AuthorityFile, has_certificate, join_as_up, joined_supervisor,
};

use super::print;
use crate::{
    cli::{args::JoiningArgs, change},
    serve::ServeError,
};

/// Has the hash of the token with which the machine has joined. A unit may pass that token at each start.
const USED_TOKEN: &str = "used-token";

/// For the supervisor's answer. A machine that has joined before then starts without it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// What a machine has from its join.
pub(super) struct Joined {
    pub(super) credentials: Credentials,
    /// The one that it has joined. The credentials know the others.
    pub(super) supervisor: String,
}

impl Joined {
    fn open(dir: &Path) -> Result<Self, String> {
        let remedy = "to join again, pass a new token from `wardkeep tls token --up --name NODE`";
        let credentials = Credentials::open(dir).map_err(|why| format!("{why}; {remedy}"))?;
        let supervisor = joined_supervisor(dir)
            .ok_or_else(|| format!("{} does not name its supervisor; {remedy}", dir.display()))?;
        Ok(Self { credentials, supervisor })
    }

    fn name(&self) -> String {
        self.credentials.identity().name().to_owned()
    }
}

fn hash_of(token: &Token) -> Vec<u8> {
    Sha256::digest(token.to_string()).to_vec()
}

/// The token of the command line, unless this project has joined with it.
fn new_token(args: &JoiningArgs, dir: &Path) -> Result<Option<Token>, String> {
    let token = match &args.token_file {
        // It is no longer needed, so somebody may have deleted it.
        Some(file) if has_certificate(dir) && !file.exists() => None,
        Some(file) => Some(Token::read(file).map_err(|why| why.to_string())?),
        None => args.join.clone(),
    };
    let used = fs::read(dir.join(USED_TOKEN)).ok().filter(|_| has_certificate(dir));
    Ok(token.filter(|token| used != Some(hash_of(token))))
}

/// What the project in this folder is, or is about to be. This changes nothing.
pub(super) fn machine(args: &JoiningArgs, folder: &Path, tls_dir: &Path) -> Result<Machine, String> {
    let dir = project::joined_dir(folder);
    let before = has_certificate(&dir).then(|| Joined::open(&dir).map(|it| it.name()));
    if new_token(args, &dir)?.is_some() {
        let name = args.node_name.clone().or(before.and_then(Result::ok));
        return Ok(Machine::Joined(name.unwrap_or_else(|| machine_name().to_owned())));
    }
    match before {
        Some(name) => Ok(Machine::Joined(name?)),
        None if AuthorityFile::of(tls_dir).exists() || has_certificate(tls_dir) => Ok(Machine::First),
        None => Ok(Machine::Alone),
    }
}

/// Whether the node can expect a certificate.
pub(super) fn has_tls(machine: &Machine, settings: &Settings, tls_dir: &Path) -> Result<bool, String> {
    let supervisor = &settings.supervisor.0;
    match machine {
        // Its authority may be in the store, as after the machine was rebuilt.
        Machine::Alone => {
            Ok(!supervisor.insecure && supervisor.store.is_some() && supervisor.store_secret_file.is_some())
        }
        Machine::First => {
            Ok(!supervisor.insecure && (supervisor.store.is_some() || AuthorityFile::of(tls_dir).exists()))
        }
        Machine::Joined(_) if supervisor.insecure => {
            Err(format!("a machine that joins needs TLS; remove `insecure` from [supervisor] in {FILE}"))
        }
        Machine::Joined(_) => Ok(true),
    }
}

/// What tells this project from another. Many have the folder `current`, so the one above that counts.
pub(super) fn marks_of(project: &Project, source: &Source, file: &SupervisorFile) -> ProjectMarks {
    let of_folder =
        project.folder().iter().rfind(|it| *it != "current").unwrap_or_default().to_string_lossy();
    let text = source.file.as_ref().and_then(|file| fs::read(file).ok());
    ProjectMarks {
        name: file.project.clone().unwrap_or_else(|| of_folder.into_owned()),
        file_hash: text.map_or_default(|text| Sha256::digest(text).to_vec()),
    }
}

/// Joins if there is a new token. `None` on the first machine.
pub(super) async fn join(
    args: &JoiningArgs,
    machine: &Machine,
    settings: &Settings,
    project: &Project,
    marks: &ProjectMarks,
) -> Result<Option<Joined>, ServeError> {
    let Machine::Joined(name) = machine else { return Ok(None) };
    let file = &settings.node.0;
    let dir = project.joined_dir();
    if let Some(token) = new_token(args, &dir)? {
        // Only with a shared store can another machine take the place of the first.
        if *name == Machine::First.node(file) && settings.supervisor.0.store.is_none() {
            let why = format!("cannot join: the first machine is node {name}; choose another --node-name");
            return Err(ServeError::Usage(why));
        }
        let before = Joined::open(&dir).ok().filter(|it| it.name() == *name);
        if before.is_none() && !args.yes {
            ask_about_workers(file).await?;
        }
        match exchange(&token, marks, name, &dir).await {
            Ok(()) => print::say(&format!(
                "joined {} as node {name}; from now on, `wardkeep up` needs no token here",
                token.supervisor
            )),
            Err(why) if before.is_some() => {
                print::say(&format!("the earlier certificate stays in use: {why}"))
            }
            Err(why) => return Err(ServeError::Usage(format!("cannot join: {why}"))),
        }
    }
    let joined = Joined::open(&dir)?;
    if let Err(why) = joined.credentials.check() {
        print::say(&format!("other machines will refuse this one: {why}"));
    }
    Ok(Some(joined))
}

/// A second database would start empty, and a second scheduler would do everything twice.
async fn ask_about_workers(file: &NodeFile) -> Result<(), String> {
    let workers = file.unplaced_workers();
    if workers.is_empty() {
        return Ok(());
    }
    let what = format!(
        "this machine would start its own {}; to keep a database or a scheduler on the first machine, give it nodes = [{:?}]",
        list(workers, 10),
        Machine::First.node(file),
    );
    if !change::has_terminal() {
        return Err(format!("not joined: {what}, or else pass -y"));
    }
    match tokio::task::spawn_blocking(move || change::ask(&format!("{what}\nJoin all the same?"))).await {
        Ok(Ok(true)) => Ok(()),
        _ => Err("not confirmed; this machine has not joined".to_owned()),
    }
}

/// Gets the certificate. The error is one line.
async fn exchange(token: &Token, marks: &ProjectMarks, name: &str, dir: &Path) -> Result<(), String> {
    let address = format!("https://{}", token.supervisor);
    let answer = timeout(JOIN_TIMEOUT, join_as_up(token, Some(marks.clone()), name, &[], dir)).await;
    let answer =
        answer.map_err(|_| Failure::no_answer(&address).message)?.map_err(|error| error.to_string())?;
    answer.map_err(|status| {
        let failure = Failure::from_status(&address, &status);
        let is_closed = failure.exit == Exit::Unreachable && !failure.is_handshake();
        failure.message
            + if is_closed { "; restart `wardkeep up` there after `wardkeep tls init`" } else { "" }
    })?;
    fs::write(dir.join(USED_TOKEN), hash_of(token))
        .map_err(|error| format!("cannot write to {}: {error}", dir.display()))
}
