//! Keeps the members of a channel up to date.
//!
//! They come from the user's list and from a [`directory`]. [`dns`] looks up the names in the list, and [`health`] checks
//! its servers. [`list`] makes one list of all that.

pub(crate) mod directory;
mod dns;
mod health;
pub(crate) mod list;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, watch};

use self::list::List;
use crate::{
    ConfigError, Member,
    balance::{Members, Source},
};

/// Owns the list, and passes its changes on.
pub(crate) struct Roster {
    list: Mutex<List>,
    pub(crate) members: Arc<Members>,
    pub(crate) source: watch::Sender<Source>,
    checks_health: bool,
    /// Set once the task runs that looks up names. Notified when there may be new ones.
    names: Mutex<Option<Arc<Notify>>>,
}

impl Roster {
    pub(crate) fn new(list: List, members: Arc<Members>, checks_health: bool) -> Arc<Self> {
        let source = watch::Sender::new(list.source());
        let roster =
            Arc::new(Self { list: list.into(), members, source, checks_health, names: Mutex::default() });
        roster.follow_names();
        roster.change(|_| true);
        roster
    }

    fn list(&self) -> MutexGuard<'_, List> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the list. `change` returns whether there is news for calls.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut List) -> bool) {
        let mut list = self.list();
        if !change(&mut list) {
            return;
        }
        if let Some(members) = list.members() {
            self.members.replace(members);
        }
        self.source.send_replace(list.source());
        for link in self.members.unlisted().iter().filter(|_| self.checks_health) {
            if link.frozen.set(Arc::default()).is_ok() {
                self.members.wiring.tasks.run(health::follow(self.clone(), Arc::downgrade(link)));
            }
        }
    }

    /// Replaces the user's members.
    pub(crate) fn give(self: &Arc<Self>, members: Vec<Member>) -> Result<(), ConfigError> {
        list::check(&members, &self.list().labels)?;
        self.change(|list| {
            list.given = members;
            true
        });
        self.follow_names();
        Ok(())
    }

    /// Has the names in the list looked up now, and from now on.
    fn follow_names(self: &Arc<Self>) {
        let has_names = !self.list().names().is_empty();
        match &mut *self.names.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(changed) => changed.notify_one(),
            names if has_names => {
                let changed = Arc::new(Notify::new());
                *names = self
                    .members
                    .wiring
                    .tasks
                    .run(dns::follow(self.clone(), changed.clone()))
                    .then_some(changed);
            }
            None => {}
        }
    }
}
