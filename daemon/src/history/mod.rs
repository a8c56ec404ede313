//! The durable history: events, errors, pending commands, holds and known nodes.
//!
//! The fleet hands each decision over as a [`Write`](store::Write) and acts on it once the write is
//! confirmed, so every command that a node received can be read here. One thread ([`writer`]) writes
//! everything that is queued in one transaction, and the fleet never blocks on the disk. [`sql`] stores
//! it in either engine.

#[cfg(test)]
mod conformance;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod disk;
pub(crate) mod pending;
pub(crate) mod queue;
pub(crate) mod recall;
pub(crate) mod sql;
pub(crate) mod store;
pub(crate) mod writer;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use wardkeep_proto::{Error, sync::Mutex};

use crate::{
    error::{StoreError, SupervisorError},
    history::{
        sql::SqlStore,
        store::{Retention, State},
        writer::History,
    },
};

/// File name in the data directory.
pub(crate) const FILE: &str = "history.db";

/// A history that is open, but not written yet.
pub(crate) struct Opened {
    /// Starts the writer, which keeps as much as the retention allows.
    pub(crate) start: Box<dyn FnOnce(Retention) -> History + Send>,
    /// What the history contained when it was opened.
    pub(crate) state: State,
    /// Path of its file, or address of its database. `None` if the history is in memory only.
    pub(crate) path: Option<PathBuf>,
}

/// Opens the history in a data directory. Without a directory, the history is in memory and ends with the
/// process.
///
/// # Errors
/// Fails with a message of one line if the file is damaged, was written by a newer version, is not a history,
/// or cannot be written.
pub(crate) async fn open(data_dir: Option<&Path>) -> Result<Opened, Error> {
    let path = data_dir.map(|dir| dir.join(FILE));
    open_with(path.clone(), move || path.map_or_else(SqlStore::in_memory, |file| SqlStore::open(&file))).await
}

/// Opens the history in the store that `open` returns, which may block. `path` says where that is.
///
/// # Errors
/// Like [`open`].
pub(crate) async fn open_with(
    path: Option<PathBuf>,
    open: impl FnOnce() -> Result<SqlStore, StoreError> + Send + 'static,
) -> Result<Opened, Error> {
    let opened = tokio::task::spawn_blocking(move || {
        let mut store = open()?;
        let state = recall::load(&mut store)?;
        Ok::<_, StoreError>((store, state))
    });
    let opened =
        opened.await.map_err(|e| SupervisorError::Failed(format!("cannot open the history: {e}")))?;
    let (store, state) = opened.map_err(|e| SupervisorError::History {
        path: path.clone().unwrap_or_default(),
        what: e.to_string(),
    })?;
    let last_intent = state.last_intent;
    let start = move |retention| History::start(Arc::new(Mutex::new(store)), retention, last_intent);
    Ok(Opened { start: Box::new(start), state, path })
}
