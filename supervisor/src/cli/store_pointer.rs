//! A file beside a supervisor's certificate that says which store has its authority. With it, `tls token` needs no flags, and
//! does not use an `authority.json` that a move to PostgreSQL has left behind.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf, absolute},
};

use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};
use wardkeep_server::whole_file;

use crate::cli::args::StoreArgs;

const FILE: &str = "store.json";

#[derive(Deserialize, Serialize)]
struct Pointer {
    store: Option<String>,
    store_password_file: Option<PathBuf>,
    store_secret_file: Option<PathBuf>,
}

/// The URL may have a password, so only the own user can read the file.
pub(crate) fn write(tls_dir: &Path, args: &StoreArgs) -> io::Result<()> {
    let pointer = Pointer {
        store: args.store.clone(),
        store_password_file: args.store_password_file.as_deref().map(absolute).transpose()?,
        store_secret_file: args.store_secret_file.as_deref().map(absolute).transpose()?,
    };
    whole_file::replace(&tls_dir.join(FILE), &serde_json::to_vec_pretty(&pointer)?, whole_file::PRIVATE)
}

pub(crate) fn remove(tls_dir: &Path) {
    _ = fs::remove_file(tls_dir.join(FILE));
}

/// `None` if the supervisor has no shared store.
///
/// # Errors
/// Says in one line why the file is not used.
pub(crate) fn read(tls_dir: &Path) -> Result<Option<StoreArgs>, String> {
    let path = tls_dir.join(FILE);
    let Ok(metadata) = path.metadata() else { return Ok(None) };
    let unused =
        |why: &str| format!("{} {why}; name the store with --store and --store-secret-file", path.display());
    // Another user could have a file of root's sent to a server, as its password.
    if metadata.uid() != geteuid().as_raw() {
        return Err(unused("belongs to another user"));
    }
    let pointer = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let Pointer { store, store_password_file, store_secret_file } =
        pointer.ok_or_else(|| unused("is damaged"))?;
    Ok(Some(StoreArgs { store, store_password_file, store_secret_file }))
}
