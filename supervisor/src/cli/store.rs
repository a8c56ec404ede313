//! `store export` and `store import`. They use the store directly, so they need no supervisor.

use std::{
    io::{self, BufWriter, IsTerminal as _},
    path::Path,
    time::SystemTime,
};

use serde_json::json;
use tokio::task::spawn_blocking;
use wardkeep_proto::Error;
use wardkeep_tls::authority::{AuthorityFile, Secret};

use crate::{
    cli::args::{StoreArgs, StoreCommand, TransferArgs},
    error::StoreError,
    operator::{
        exit::{Exit, Failure},
        session::Session,
    },
    report::format::count,
    shared_store::SharedStore,
    transfer::{Progress, Stores},
};

/// Opens the shared store, if one is named, and finds the certificate authority.
///
/// # Errors
/// Fails if the store cannot be used.
pub(crate) async fn open(
    session: &Session,
    args: &StoreArgs,
) -> Result<(Option<SharedStore>, AuthorityFile), Failure> {
    let Some(url) = &args.store else { return Ok((None, AuthorityFile::of(&session.tls_dir))) };
    let failed = |error: Error| match error.reason() {
        "STORE" => Failure::new(Exit::Failed, error.to_string()),
        _ => Failure::usage(error.to_string()),
    };
    let store = SharedStore::open(url, args.store_password_file.as_deref()).await.map_err(failed)?;
    let authority = store.authority(&session.tls_dir, args.store_secret_file.as_deref()).map_err(failed)?;
    Ok((Some(store), authority))
}

/// Runs a subcommand of `store`.
///
/// # Errors
/// Fails if the store cannot be used, or the input is not a whole export.
pub(crate) async fn run(session: &Session, command: &StoreCommand) -> Result<Exit, Failure> {
    let (StoreCommand::Export(args) | StoreCommand::Import(args)) = command;
    let TransferArgs { data_dir, mut store } = args.clone();
    let imports = matches!(command, StoreCommand::Import(_));
    if if imports { io::stdin().is_terminal() } else { io::stdout().is_terminal() } {
        let how = if imports {
            "import reads standard input; add `< FILE`"
        } else {
            "export is for programs; add `> FILE`"
        };
        return Err(Failure::usage(format!("an {how}")));
    }
    store.store.take_if(|_| data_dir.is_some());
    let secret = store.store_secret_file.as_deref().map(Secret::read).transpose()?;
    let (shared, authority) = open(session, &store).await?;
    let session = session.clone();
    let transfer = move || {
        let stores = match (&data_dir, shared) {
            (Some(dir), _) => Stores::in_dir(dir, imports),
            (None, Some(shared)) => Stores::shared(&shared.address),
            (None, None) => return Err(Failure::usage("name the store with --data-dir DIR or --store URL")),
        };
        let place = data_dir.as_deref().map_or_else(|| authority.path(), Path::to_owned);
        let failed = |why: StoreError| {
            let what = if imports { "nothing was imported into" } else { "cannot export" };
            Failure::new(Exit::Failed, format!("{what} {}: {why}", place.display()))
        };
        let stores = stores.map_err(failed)?;
        let progress = |rows| session.out.progress(&format!("{rows} rows ..."));
        let transfer = Transfer { session: &session, authority, secret, progress: &progress };
        if imports { transfer.import(stores) } else { transfer.export(stores) }.map_err(failed)?
    };
    spawn_blocking(transfer).await.map_err(|why| Failure::new(Exit::Failed, why.to_string()))?
}

struct Transfer<'a> {
    session: &'a Session,
    authority: AuthorityFile,
    secret: Option<Secret>,
    progress: Progress<'a>,
}

impl Transfer<'_> {
    fn export(self, stores: Stores) -> Result<Result<Exit, Failure>, StoreError> {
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
        let rows = stores.export(sealed, BufWriter::new(io::stdout().lock()), self.progress)?;
        self.session.out.progress(&format!("exported {}", count(rows, "row")));
        Ok(Ok(Exit::Ok))
    }

    fn import(self, stores: Stores) -> Result<Result<Exit, Failure>, StoreError> {
        let restore = |sealed: Vec<u8>| {
            let why = "the export has a certificate authority; name its secret with --store-secret-file";
            let secret = self.secret.as_ref().ok_or_else(|| StoreError::of(why))?;
            let authority = secret.open(&sealed).map_err(StoreError::of)?;
            let is_new = self.authority.create(&authority, SystemTime::now()).map_err(StoreError::of)?;
            // The same one is there if an earlier import has failed at its very end.
            if is_new || *self.authority.read().map_err(StoreError::of)? == authority {
                return Ok(());
            }
            Err(StoreError::of("it has another certificate authority; import without a `tls init` before"))
        };
        let rows = stores.import(crate::input::decoded(io::stdin()), restore, self.progress)?;
        let document = json!({ "schema": "wardkeep.store-import/v1", "rows": rows });
        Ok(self.session.out.result(&document, None::<&str>, &format!("imported {}\n", count(rows, "row"))))
    }
}
