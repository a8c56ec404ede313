//! A history for tests and simulations: it is in memory, but outlives its supervisor.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use wardkeep_proto::{Error, sync::Mutex, v1};

use crate::{
    error::{StoreError, SupervisorError},
    history::{
        Opened,
        pending::Millis,
        recall,
        sql::SqlStore,
        store::{Filter, Retention, State, Store, Write},
        writer::History,
    },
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

    /// Returns a store on this disk. Each commit first calls `before`, and fails if that does.
    pub(crate) fn with(
        &self,
        before: impl FnMut(&[Arc<Write>]) -> Result<(), StoreError> + Send + 'static,
    ) -> Box<dyn Store> {
        Box::new(OnDisk { disk: self.clone(), before })
    }

    /// Opens the history. Each write takes as long as `takes` returns.
    pub(crate) fn open(&self, takes: fn() -> Duration) -> Result<Opened, Error> {
        let state = recall::load(&mut *self.store()).map_err(|e| SupervisorError::Failed(e.to_string()))?;
        let (store, last_intent) = (self.with(|_| Ok(())), state.last_intent);
        let start = move |retention| History::start_in_task(store, retention, last_intent, takes);
        Ok(Opened { start: Box::new(start), state, path: None })
    }

    /// Returns all stored events.
    pub fn events(&self) -> Vec<v1::Event> {
        self.store().page(&Filter::default(), 0, usize::MAX).unwrap_or_default()
    }

    /// Pending commands as text: decisions whose effect has not been seen yet.
    pub fn open_intents(&self) -> Vec<String> {
        let open = self.store().state(0).map(|state| state.intents).unwrap_or_default();
        open.iter().map(|intent| format!("{intent:?}")).collect()
    }
}

/// See [`Disk::with`].
struct OnDisk<F> {
    disk: Disk,
    before: F,
}

impl<F: FnMut(&[Arc<Write>]) -> Result<(), StoreError> + Send> Store for OnDisk<F> {
    fn commit(&mut self, writes: &[Arc<Write>]) -> Result<(), StoreError> {
        (self.before)(writes)?;
        self.disk.store().commit(writes)
    }

    fn state(&mut self, since: Millis) -> Result<State, StoreError> {
        self.disk.store().state(since)
    }

    fn locate(&mut self, filter: &Filter) -> Result<u64, StoreError> {
        self.disk.store().locate(filter)
    }

    fn page(&mut self, filter: &Filter, after: u64, limit: usize) -> Result<Vec<v1::Event>, StoreError> {
        self.disk.store().page(filter, after, limit)
    }

    fn errors(&mut self, id: &str, limit: usize) -> Result<Vec<v1::Error>, StoreError> {
        self.disk.store().errors(id, limit)
    }

    fn trim(&mut self, retention: &Retention, now: Millis) -> Result<bool, StoreError> {
        self.disk.store().trim(retention, now)
    }

    fn used(&mut self) -> Result<u64, StoreError> {
        self.disk.store().used()
    }
}
