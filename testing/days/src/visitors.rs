//! The users of a day with sessions: their cookies, and how often they are logged out.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use http::HeaderValue;
use tokio::sync::watch;

use crate::processes::{Phase, Process};

/// So many users take turns, and each makes so many requests.
const USERS_AT_A_TIME: usize = 40;
const REQUESTS_OF_A_USER: usize = 8;

#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) copy: usize,
    pub(crate) cookie: Option<HeaderValue>,
    /// That of the process which has the session in its memory.
    phase: watch::Receiver<Phase>,
}

impl Session {
    fn exists(&self) -> bool {
        let phase = self.phase.borrow();
        *phase == Phase::Serving && !phase.has_changed()
    }
}

/// One request of a user.
#[derive(Clone)]
pub(crate) struct Visit {
    user: usize,
    pub(crate) session: Option<Session>,
}

#[derive(Default)]
pub(crate) struct Visitors {
    /// Empty on a day without sessions.
    processes: Vec<Arc<Process>>,
    sessions: Mutex<HashMap<usize, Session>>,
    requests: AtomicUsize,
    /// Requests that another copy has answered, although that of their session was serving.
    pub(crate) logouts: AtomicUsize,
}

impl Visitors {
    pub(crate) fn with_sessions_at(processes: &[Arc<Process>]) -> Self {
        Self { processes: processes.to_vec(), ..Self::default() }
    }

    fn sessions(&self) -> MutexGuard<'_, HashMap<usize, Session>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn begin(&self) -> Visit {
        let request = self.requests.fetch_add(1, Relaxed);
        let seat = request % USERS_AT_A_TIME;
        let earlier_users = (request / USERS_AT_A_TIME + seat) / REQUESTS_OF_A_USER;
        let user = earlier_users * USERS_AT_A_TIME + seat;
        Visit { user, session: self.sessions().get(&user).cloned() }
    }

    /// This copy has answered, and the balancer may have set a cookie.
    pub(crate) fn answered(&self, visit: Visit, copy: usize, cookie: Option<HeaderValue>) {
        let Some(process) = self.processes.get(copy) else { return };
        if visit.session.as_ref().is_some_and(|session| session.copy != copy && session.exists()) {
            self.logouts.fetch_add(1, Relaxed);
        }
        let cookie = cookie.or(visit.session.and_then(|session| session.cookie));
        self.sessions().insert(visit.user, Session { copy, cookie, phase: process.phase.subscribe() });
    }
}
