//! Keeps the members of a channel up to date.
//!
//! They come from the user's list and from a [`directory`]. [`dns`] looks up the names in the list, and [`health`] checks
//! its servers, with results in [`checks`]. [`nodes`] are asked where the directory may be wrong, and [`listing`] says
//! who counts. [`list`] makes one list of all that.

mod checks;
pub(crate) mod directory;
mod dns;
mod health;
pub(crate) mod list;
mod listing;
mod nodes;

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use wardkeep_proto::{sync::Mutex, v1};
use wardkeep_transport::{
    connection::BoxFuture,
    members::{Members, Source},
};

use self::{
    checks::{Awaited, WAIT_FOR_REST},
    list::List,
};
use crate::{ConfigError, Member};

/// The longest that a call waits for first checks. After that, it tries members that are not ready.
const WAIT_FOR_FIRST: Duration = Duration::from_secs(1);

/// Owns the list, and passes its changes on.
pub(crate) struct Roster {
    list: Mutex<List>,
    pub(crate) members: Arc<Members>,
    pub(crate) source: watch::Sender<Source>,
    pub(crate) has_left_directory: CancellationToken,
    /// What a later process needs to find the nodes without the directory.
    pub(crate) to_store: watch::Sender<v1::DirectoryView>,
    checks_health: bool,
    /// Whether the task runs that looks up names.
    follows_names: Mutex<bool>,
    /// Tells that task that there may be new ones.
    names_changed: Notify,
}

impl Roster {
    pub(crate) fn new(mut list: List, members: Arc<Members>, checks_health: bool) -> Arc<Self> {
        list.checks_health = checks_health;
        let source = watch::Sender::new(list.source());
        let roster = Arc::new(Self {
            list: Mutex::new(list),
            members,
            source,
            has_left_directory: CancellationToken::new(),
            to_store: watch::Sender::default(),
            checks_health,
            follows_names: Mutex::new(false),
            names_changed: Notify::new(),
        });
        roster.follow_names();
        roster.change(|_| true);
        roster
    }

    /// Changes the list. `change` returns whether there is news for calls.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut List) -> bool) {
        let mut list = self.list.lock();
        if change(&mut list) {
            self.publish(&mut list);
        }
    }

    fn publish(self: &Arc<Self>, list: &mut List) {
        if let Some(members) = list.members() {
            self.members.replace(members);
        }
        self.source.send_replace(list.source());
        for link in self.members.unlisted().iter().filter(|_| self.checks_health) {
            if link.frozen.set(Default::default()).is_ok() {
                self.members.channel_shared.tasks.run(health::follow(self.clone(), Arc::downgrade(link)));
            }
        }
    }

    /// Has the service of a method checked from now on. Returns what a call with this much time `left` has to wait for.
    pub(crate) fn first_checks(
        self: &Arc<Self>,
        path: &str,
        now: Instant,
        left: Duration,
    ) -> Option<BoxFuture<()>> {
        if !self.checks_health {
            return None;
        }
        let service = path.trim_start_matches('/').split('/').next().unwrap_or_default();
        if !self.has_to_wait(service, now) {
            return None;
        }
        let (roster, service) = (self.clone(), service.to_owned());
        Some(Box::pin(async move { roster.wait(&service, WAIT_FOR_FIRST.min(left / 2)).await }))
    }

    /// See [`Replicated::health_of`](crate::Replicated::health_of).
    pub(crate) async fn health_of(self: &Arc<Self>, service: &str) -> Option<bool> {
        if self.checks_health && self.has_to_wait(service, Instant::now()) {
            self.wait(service, WAIT_FOR_FIRST).await;
        }
        let list = self.list.lock();
        list.checks.health_of(service, &self.members.published.borrow())
    }

    /// Notes that a service is used. Returns whether there are first checks to wait for.
    fn has_to_wait(self: &Arc<Self>, service: &str, now: Instant) -> bool {
        let mut list = self.list.lock();
        if list.given.is_empty() {
            return false;
        }
        if list.checks.call(service, now) {
            self.publish(&mut list);
        }
        match list.awaited(service) {
            Awaited::First => true,
            Awaited::Rest => list.checks.is_new(service, now),
            Awaited::Nothing => false,
        }
    }

    /// Waits until a member is ready for the service, and then a moment for the others.
    async fn wait(&self, service: &str, limit: Duration) {
        let checked = async {
            self.until(service, |awaited| awaited != Awaited::First).await;
            _ = timeout(WAIT_FOR_REST, self.until(service, |awaited| awaited == Awaited::Nothing)).await;
        };
        _ = timeout(limit, checked).await;
    }

    async fn until(&self, service: &str, is_over: impl Fn(Awaited) -> bool) {
        // Not `wait_for`, which would lock the list while it holds the lock of `source`. `publish` has the other order.
        let mut changes = self.source.subscribe();
        while !is_over(self.list.lock().awaited(service)) {
            _ = changes.changed().await;
        }
    }

    /// Replaces the user's members.
    pub(crate) fn give(self: &Arc<Self>, members: Vec<Member>) -> Result<(), ConfigError> {
        list::check(&members, &self.list.lock().labels)?;
        self.change(|list| {
            list.given = members;
            true
        });
        self.follow_names();
        Ok(())
    }

    /// Has the names in the list looked up now, and from now on.
    fn follow_names(self: &Arc<Self>) {
        let has_names = !self.list.lock().names().is_empty();
        let mut follows_names = self.follows_names.lock();
        if *follows_names {
            self.names_changed.notify_one();
        } else if has_names {
            *follows_names = self.members.channel_shared.tasks.run(dns::follow(self.clone()));
        }
    }
}
