//! A history for tests and simulations: it is in memory, but outlives its supervisor.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use wardkeep_proto::{Error, sync::Mutex, v1};

use crate::{
    error::SupervisorError,
    history::{Opened, recall, sql::SqlStore, store::Filter, writer::History},
};

/// Where a simulated supervisor keeps its history. The history outlives the supervisor. Clones share it.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<SqlStore>>);

impl Default for Disk {
    #[expect(clippy::expect_used, reason = "only for tests")]
    fn default() -> Self {
        Self(Arc::new(Mutex::new(SqlStore::in_memory().expect("SQLite works in memory"))))
    }
}

impl Disk {
    pub(crate) fn store(&self) -> MutexGuard<'_, SqlStore> {
        self.0.lock()
    }

    /// Returns the store on this disk. Each commit first calls `before`, and fails if that does.
    #[cfg(test)]
    pub(crate) fn with(&self, before: super::sql::BeforeCommit) -> Arc<Mutex<SqlStore>> {
        self.store().before_commit = Some(before);
        self.0.clone()
    }

    /// Opens the history. Each write takes as long as `takes` returns.
    pub(crate) fn open(&self, takes: fn() -> Duration) -> Result<Opened, Error> {
        let state = recall::load(&mut self.store()).map_err(|e| SupervisorError::Failed(e.to_string()))?;
        let store = self.0.clone();
        let last_intent = state.last_intent;
        let start = move |retention| History::start_in_task(store, retention, last_intent, takes);
        Ok(Opened { start: Box::new(start), state, path: None })
    }

    /// Returns all stored events.
    pub fn events(&self) -> Vec<v1::Event> {
        self.store().page(&Filter::default(), 0, usize::MAX).unwrap_or_default()
    }

    /// Pending commands as text: decisions whose effect has not been seen yet.
    pub fn open_intents(&self) -> Vec<String> {
        let open = self.store().state(0).map_or_default(|state| state.intents);
        open.iter().map(|intent| format!("{intent:?}")).collect()
    }
}
