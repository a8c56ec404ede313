//! `store export` and `store import`. They use the store directly, so they need no supervisor.

use std::{
    fs,
    io::{self, BufWriter, IsTerminal as _},
    path::{Path, PathBuf},
    time::SystemTime,
};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::task::spawn_blocking;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_daemon::{
    epoch,
    error::StoreError,
    shared_store::SharedStore,
    transfer::{Progress, Stores},
};
use wardkeep_proto::Error;
use wardkeep_report::format::count;
use wardkeep_tls::authority::{AuthorityFile, Secret};

use crate::cli::{
    args::{StoreArgs, StoreCommand, TransferArgs},
    state_dir, store_pointer,
};

/// The certificate authority: in the store that is named, or else where the supervisor of this machine has it.
///
/// # Errors
/// Fails if the store cannot be used.
pub(crate) async fn authority(session: &Session, args: &StoreArgs) -> Result<AuthorityFile, Failure> {
    let dir = session.certificate_dir();
    match store_pointer::read(&dir).map_err(Failure::usage) {
        Ok(Some(used)) if args.store.is_none() => Ok(open(&dir, &used).await?.1),
        Err(failure) if args.store.is_none() => Err(failure),
        _ => Ok(open(&session.tls_dir, args).await?.1),
    }
}

/// Opens the shared store, if one is named, and finds the certificate authority.
///
/// # Errors
/// Fails if the store cannot be used.
pub(crate) async fn open(
    tls_dir: &Path,
    args: &StoreArgs,
) -> Result<(Option<SharedStore>, AuthorityFile), Failure> {
    let Some(url) = &args.store else { return Ok((None, AuthorityFile::of(tls_dir))) };
    let failed = |error: Error| match error.reason() {
        "STORE" => Failure::failed(error.to_string()),
        _ => Failure::usage(error.to_string()),
    };
    let store = SharedStore::open(url, args.store_password_file.as_deref()).await.map_err(failed)?;
    let authority = store.authority(tls_dir, args.store_secret_file.as_deref()).map_err(failed)?;
    Ok((Some(store), authority))
}

/// Runs a subcommand of `store`.
///
/// # Errors
/// Fails if the store cannot be used, or the input is not a whole export.
pub(crate) async fn run(session: &Session, command: &StoreCommand) -> Result<Exit, Failure> {
    let (StoreCommand::Export(args) | StoreCommand::Import { to: args, .. }) = command;
    let TransferArgs { data_dir, mut store } = args.clone();
    let imports = matches!(command, StoreCommand::Import { .. });
    let no_hold = matches!(command, StoreCommand::Import { no_hold: true, .. });
    if imports && io::stdin().is_terminal() {
        return Err(Failure::usage("an import reads standard input; add `< FILE`"));
    }
    if !imports && io::stdout().is_terminal() {
        return Err(Failure::usage("an export is for programs; add `> FILE`"));
    }
    store.store.take_if(|_| data_dir.is_some());
    let secret = store.store_secret_file.as_deref().map(Secret::read).transpose()?;
    let (shared, authority) = open(&session.tls_dir, &store).await?;
    let session = session.clone();
    let transfer = move || {
        // Before the export begins to read.
        let stopped = data_dir.as_deref().filter(|_| !imports).and_then(Stopped::at);
        let stores = match (&data_dir, shared) {
            (Some(dir), _) => Stores::in_dir(dir, imports),
            (None, Some(shared)) => Stores::shared(&shared.address),
            (None, None) => return Err(Failure::usage("name the store with --data-dir DIR or --store URL")),
        };
        let place = data_dir.as_deref().map_or_else(|| authority.path(), Path::to_owned);
        let failed = |why: StoreError| {
            let what = if imports { "nothing was imported into" } else { "cannot export" };
            Failure::failed(format!("{what} {}: {why}", place.display()))
        };
        let stores = stores.map_err(failed)?;
        let progress = |rows| session.out.progress(&format!("{rows} rows ..."));
        let transfer = Transfer { session: &session, authority, secret, progress: &progress };
        if !imports {
            return transfer.export(stores, stopped).map(|()| Exit::Ok).map_err(failed);
        }
        let (document, text) = transfer.import(stores, no_hold).map_err(failed)?;
        session.out.result(&document, None::<&str>, &text)
    };
    spawn_blocking(transfer).await.map_err(|why| Failure::failed(why.to_string()))?
}

/// A data directory that no supervisor uses. An export leaves this for its import, which can then tell a move from a
/// restore.
#[derive(Deserialize, PartialEq, Serialize)]
struct Stopped {
    dir: PathBuf,
    epoch: u64,
}

impl Stopped {
    fn at(dir: &Path) -> Option<Self> {
        Some(Self { dir: dir.canonicalize().ok()?, epoch: epoch::if_stopped(dir)? })
    }

    fn note(&self, export: &str) {
        if let Some((path, _)) = state_dir::open("export", export) {
            let _ = fs::write(path, serde_json::to_vec(self).unwrap_or_default());
        }
    }

    /// Where this export is from, if nothing has run there since.
    fn source(export: &str) -> Option<Self> {
        let (path, file) = state_dir::open("export", export)?;
        let then = serde_json::from_reader::<_, Self>(file).ok();
        fs::remove_file(path).ok().and(then).filter(|then| Self::at(&then.dir).as_ref() == Some(then))
    }
}

struct Transfer<'a> {
    session: &'a Session,
    authority: AuthorityFile,
    secret: Option<Secret>,
    progress: Progress<'a>,
}

impl Transfer<'_> {
    fn export(self, stores: Stores, stopped: Option<Stopped>) -> Result<(), StoreError> {
        let sealed = match (self.authority.exists(), &self.secret) {
            (true, Some(secret)) => {
                Some(self.authority.read().and_then(|it| secret.seal(&it)).map_err(StoreError::of)?)
            }
            (true, None) => {
                self.session.out.progress(
                    "(the certificate authority is left out; to include it, add --store-secret-file)",
                );
                None
            }
            (false, _) => None,
        };
        let note = |hash: &str| stopped.iter().for_each(|stopped| stopped.note(hash));
        let rows = stores.export(sealed, BufWriter::new(io::stdout().lock()), note, self.progress)?;
        self.session.out.progress(&format!("exported {}", count(rows, "row")));
        Ok(())
    }

    /// Returns the result as a document and as text.
    fn import(self, stores: Stores, no_hold: bool) -> Result<(Json, String), StoreError> {
        let restore = |sealed: Vec<u8>| {
            let why = "the export has a certificate authority; name its secret with --store-secret-file";
            let secret = self.secret.as_ref().ok_or_else(|| StoreError::of(why))?;
            let authority = secret.open(&sealed).map_err(StoreError::of)?;
            let is_new = self.authority.create(&authority, SystemTime::now()).map_err(StoreError::of)?;
            if is_new {
                wardkeep_console::project::fleet::offer(&self.session.tls_dir);
            }
            // The same one is there if an earlier import has failed at its very end.
            if is_new || *self.authority.read().map_err(StoreError::of)? == authority {
                return Ok(());
            }
            Err(StoreError::of("it has another certificate authority; import without a `tls init` before"))
        };
        let mut moved = None;
        let holds = |hash: &str| {
            moved = Stopped::source(hash);
            moved.is_none() && !no_hold
        };
        let (rows, held) =
            stores.import(wardkeep_config::input::decoded(io::stdin()), restore, holds, self.progress)?;
        let document = json!({ "schema": "wardkeep.store-import/v1", "rows": rows, "held": held });
        let mut text = format!("imported {}\n", count(rows, "row"));
        if let Some(Stopped { dir, epoch }) = moved {
            // Another export from there is a backup. If it is read-only, the next import cannot know that.
            let _ = epoch::mark_moved(&dir, epoch);
            self.session
                .out
                .progress(&format!("(no job is held, because this moves the stopped {})", dir.display()));
        }
        if held > 0 {
            let what = "that must not be repeated, and may have run since the export; see: wardkeep job ls --state held";
            text += &self.session.out.paragraph(&format!("held {} {what}", count(held, "job")), 0);
        }
        Ok((document, text))
    }
}
