//! Limits the number of open connections, so that no peer can use up the room of the others.
//!
//! While there is room, every connection is accepted. When there is none, idle connections are closed to make
//! some: first those of other users and machines, then those of the peer that has the most, and among these
//! the ones that never made a call. A connection with a call in progress is closed only to make room for our
//! own user, or for a peer that has far fewer connections.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use wardkeep_proto::sync::Mutex;

use crate::{memory_trim, open_files, peer::Peer, throttle::Throttle};

/// A connection that has not made a call after this time counts as unused.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of files that a node or a supervisor needs besides its connections.
const RESERVED_FILES: u64 = 64;

/// How long a new connection waits for others to close.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);

/// Memory is returned to the system when three quarters of the connections have closed, if there were at
/// least this many.
const TRIM_THRESHOLD: usize = 256;

/// The same each time so many idle connections have freed their buffers, of which each may have had 100 KiB.
const TRIM_AFTER_IDLE: usize = 64;

/// How long to wait before that, so that the rest can close, too.
const TRIM_DELAY: Duration = Duration::from_secs(1);

/// All open connections, up to a limit.
#[derive(Debug)]
pub(crate) struct Connections {
    most: usize,
    /// The limit of open files has set `most`.
    lacks_files: bool,
    open: Mutex<Open>,
    left: Notify,
    trim: Arc<Trim>,
}

/// When to return memory to the system.
#[derive(Debug, Default)]
struct Trim {
    is_due: Notify,
    idle_connections: AtomicUsize,
}

#[derive(Debug, Default)]
struct Open {
    /// In the order in which they were accepted.
    all: BTreeMap<u64, Arc<Connection>>,
    next: u64,
    /// The highest number of open connections since memory was last returned.
    peak: usize,
    /// About too many connections: one in a minute.
    warnings: Throttle<1, 1, 60>,
}

/// An open connection.
#[derive(Debug)]
pub struct Connection {
    peer: Peer,
    since: Instant,
    calls: AtomicUsize,
    has_called: AtomicBool,
    is_closing: AtomicBool,
    close: Notify,
    trim: Arc<Trim>,
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub struct Place {
    id: u64,
    connection: Arc<Connection>,
    all: Arc<Connections>,
}

/// A call in progress. It ends when this is dropped.
#[derive(Debug)]
pub struct Calling(Arc<Connection>);

impl Connections {
    /// Allows `most` connections, or fewer if the process may open fewer files. A quarter of the file limit
    /// is reserved for everything else. If the limit is low, the reserved part is larger, because a process
    /// always needs some dozens.
    pub(crate) fn new(most: usize) -> Arc<Self> {
        let files = open_files::limit();
        let others = (files / 4).max(RESERVED_FILES).min(files / 2);
        let files = usize::try_from(files - others).unwrap_or(usize::MAX);
        let lacks_files = most >= files || most == open_files::room_for_http_callers();
        let most = most.min(files).max(1);
        Arc::new(Self {
            most,
            lacks_files,
            open: Mutex::default(),
            left: Notify::new(),
            trim: Arc::default(),
        })
    }

    /// Adds a new connection, and makes room for it if necessary. `None` if there is no room.
    pub(crate) async fn admit(self: &Arc<Self>, peer: Peer) -> Option<Place> {
        let place = {
            let mut open = self.open.lock();
            let id = open.next;
            open.next += 1;
            let connection = Arc::new(Connection {
                peer,
                since: Instant::now(),
                calls: AtomicUsize::new(0),
                has_called: AtomicBool::new(false),
                is_closing: AtomicBool::new(false),
                close: Notify::new(),
                trim: self.trim.clone(),
            });
            open.all.insert(id, connection.clone());
            open.peak = open.peak.max(open.all.len());
            Place { id, connection, all: self.clone() }
        };
        self.make_room(place.id);
        if place.connection.is_closing.load(Relaxed) {
            return None;
        }
        let room = async {
            loop {
                let left = self.left.notified();
                if self.open.lock().all.len() <= self.most + self.margin() {
                    return;
                }
                left.await;
            }
        };
        timeout(ADMISSION_TIMEOUT, room).await.is_ok().then_some(place)
    }

    /// Returns memory to the system each time after many connections have closed. Works for as long as it is
    /// polled.
    pub(crate) async fn trim_memory(&self) -> ! {
        loop {
            self.trim.is_due.notified().await;
            sleep(TRIM_DELAY).await;
            // This fails only if the runtime is shutting down.
            let _ = spawn_blocking(memory_trim::trim).await;
        }
    }

    /// How many connections are closed at a time, because finding them takes a while. This is also how many
    /// may still be closing while new ones are accepted.
    fn margin(&self) -> usize {
        self.most / 64 + 1
    }

    /// If there are too many connections, asks others to close, or the new one itself.
    fn make_room(&self, newcomer: u64) {
        let mut open = self.open.lock();
        let staying = |c: &&Arc<Connection>| !c.is_closing.load(Relaxed);
        if open.all.len() <= self.most || open.all.values().filter(staying).count() <= self.most {
            return;
        }
        let now = Instant::now();
        let seen: Vec<Candidate> = open
            .all
            .iter()
            .filter(|(_, c)| staying(c))
            .map(|(id, c)| {
                let is_new = now.duration_since(c.since) < FIRST_CALL_TIMEOUT;
                let activity = match (c.calls.load(Relaxed), c.has_called.load(Relaxed)) {
                    (0, false) if is_new => Activity::New,
                    (0, false) => Activity::Unused,
                    (0, true) => Activity::Idle,
                    _ => Activity::Busy,
                };
                Candidate { id: *id, peer: c.peer, activity }
            })
            .collect();
        let closed = to_close(&seen, newcomer, self.margin(), Peer::is_own);
        if open.warnings.admits("", now) {
            let peer = closed.first().and_then(|id| open.all.get(id)).map(|c| c.peer);
            tracing::warn!(
                open = seen.len(),
                closed = closed.len(),
                ?peer,
                "too many connections; closing some"
            );
        }
        if self.lacks_files && seen.iter().any(|it| closed.contains(&it.id) && it.activity >= Activity::New) {
            open_files::note_shortage();
        }
        for connection in closed.iter().filter_map(|id| open.all.get(id)) {
            connection.is_closing.store(true, Relaxed);
            connection.close.notify_one();
        }
    }
}

/// A connection that might have to be closed.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: u64,
    peer: Peer,
    activity: Activity,
}

/// What a connection is doing. Connections are closed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    /// It has never made a call, though it had time to.
    Unused,
    /// It has made calls, and none is in progress.
    Idle,
    /// It has just been opened.
    New,
    /// It has calls in progress.
    Busy,
}

/// Chooses which connections to close for `newcomer`, which is one of them. At most `most` are chosen. If no
/// other connection has to give way, this is the newcomer itself.
fn to_close(seen: &[Candidate], newcomer: u64, most: usize, is_own: impl Fn(Peer) -> bool) -> Vec<u64> {
    let mut held = HashMap::<Peer, usize>::new();
    seen.iter().for_each(|c| *held.entry(c.peer).or_default() += 1);
    // Peers are compared by the logarithm of their number of connections, because small differences are
    // chance.
    let weight = |c: &Candidate| (!is_own(c.peer), held.get(&c.peer).copied().unwrap_or(1).ilog2());
    let Some(of_newcomer) = seen.iter().find(|c| c.id == newcomer).map(weight) else { return Vec::new() };
    let may_go = |c: &&Candidate| {
        c.id != newcomer
            && if c.activity == Activity::Busy { weight(c) > of_newcomer } else { weight(c) >= of_newcomer }
    };
    let order = |c: &&Candidate| {
        let (is_foreign, weight) = weight(c);
        (!is_foreign, c.activity == Activity::Busy, Reverse(weight), c.activity, c.id)
    };
    let mut going: Vec<&Candidate> = seen.iter().filter(may_go).collect();
    going.sort_by_cached_key(order);
    let Some(first) = going.first() else { return vec![newcomer] };
    // Several idle connections are closed at a time, so that this is not repeated for each new one. Of those
    // with calls, only one is closed.
    let is_idle = |c: &&&Candidate| c.activity != Activity::Busy && is_own(c.peer) == is_own(first.peer);
    let idle = going.iter().take_while(is_idle).count();
    going.iter().take(idle.clamp(1, most)).map(|c| c.id).collect()
}

impl Connection {
    /// The peer at the other end.
    pub fn peer(&self) -> Peer {
        self.peer
    }

    /// Marks a call as in progress until the returned value is dropped.
    pub fn call(self: &Arc<Self>) -> Calling {
        self.calls.fetch_add(1, Relaxed);
        if !self.has_called.load(Relaxed) {
            self.has_called.store(true, Relaxed);
        }
        Calling(self.clone())
    }

    /// It is idle, and has given up its buffers.
    pub(crate) fn has_freed_memory(&self) {
        if (self.trim.idle_connections.fetch_add(1, Relaxed) + 1).is_multiple_of(TRIM_AFTER_IDLE) {
            self.trim.is_due.notify_one();
        }
    }

    /// Completes when the connection has to be closed. Returns true if it has never made a call, so that it
    /// can be closed at once.
    pub async fn has_to_go(&self) -> bool {
        self.close.notified().await;
        !self.has_called.load(Relaxed)
    }
}

impl Drop for Calling {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Relaxed);
    }
}

impl Place {
    /// The connection.
    pub fn connection(&self) -> Arc<Connection> {
        self.connection.clone()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut open = self.all.open.lock();
        open.all.remove(&self.id);
        if open.peak >= TRIM_THRESHOLD && open.all.len() <= open.peak / 4 {
            open.peak = open.all.len();
            self.all.trim.is_due.notify_one();
        }
        self.all.left.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connections::Activity::*;

    const OWN: Peer = Peer::User(0);

    const OTHER_USER: Peer = Peer::User(65_534);

    /// `count` connections of a peer.
    fn of(peer: Peer, activity: Activity, count: usize) -> impl Iterator<Item = (Peer, Activity)> {
        std::iter::repeat_n((peer, activity), count)
    }

    /// Which of these connections are closed for the last one.
    fn closed(all: impl Iterator<Item = (Peer, Activity)>, most: usize) -> Vec<u64> {
        let seen = |(id, (peer, activity))| Candidate { id, peer, activity };
        let seen: Vec<Candidate> = (0..).zip(all).map(seen).collect();
        to_close(&seen, seen.len() as u64 - 1, most, |peer| peer == OWN)
    }

    fn elsewhere(machine: u8) -> Peer {
        Peer::Address(Some([10, 0, 0, machine].into()))
    }

    #[test]
    fn connections_of_other_users_give_way_to_our_own_even_with_calls() {
        let mine = || of(OWN, Busy, 3).chain(of(OWN, Idle, 3));
        let all =
            mine().chain(of(OTHER_USER, Idle, 50)).chain(of(OTHER_USER, Unused, 50)).chain(of(OWN, New, 1));
        assert_eq!(closed(all, 3), [56, 57, 58], "connections that never made a call go first");
        let all = mine().chain(of(OTHER_USER, Busy, 100)).chain(of(OWN, New, 1));
        assert_eq!(closed(all, 3), [6], "only one connection with a call is closed for each new one");
    }

    #[test]
    fn other_users_never_displace_our_own() {
        let all = of(OWN, Unused, 100).chain(of(OTHER_USER, New, 1));
        assert_eq!(closed(all, 3), [100]);
        let all = of(OWN, Unused, 50).chain(of(OTHER_USER, Unused, 50)).chain(of(OTHER_USER, New, 1));
        assert_eq!(closed(all, 2), [50, 51]);
    }

    #[test]
    fn a_connection_with_a_call_is_closed_only_if_none_is_idle_and_its_peer_has_far_more() {
        let few = |activity| (1..9).flat_map(move |machine| of(elsewhere(machine), activity, 2));
        let crowd = || of(elsewhere(99), Busy, 40);
        let newcomer = |machine| of(elsewhere(machine), New, 1);
        assert_eq!(closed(few(Idle).chain(crowd()).chain(newcomer(9)), 3), [0, 1, 2]);
        assert_eq!(closed(few(Busy).chain(crowd()).chain(newcomer(9)), 3), [16]);
        assert_eq!(
            closed(few(Busy).chain(crowd()).chain(newcomer(99)), 3),
            [56],
            "a connection with a call does not give way to the same peer"
        );
        assert_eq!(
            closed(few(Idle).chain(crowd()).chain(newcomer(99)), 3),
            [56],
            "the peer with the most connections does not displace others"
        );
    }

    #[test]
    fn a_program_that_leaks_connections_does_not_lock_out_others_of_its_user() {
        let all = of(OWN, Busy, 5).chain(of(OWN, Idle, 5)).chain(of(OWN, Unused, 90)).chain(of(OWN, New, 1));
        assert_eq!(closed(all, 2), [10, 11]);
    }

    #[test]
    fn a_new_connection_is_accepted_even_if_all_others_are_new() {
        assert_eq!(closed(of(OWN, New, 80), 3), [0, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_waits_until_others_have_closed() {
        let connections = Connections::new(2);
        let mut places = Vec::new();
        for _ in 0..3 {
            places.push(connections.admit(OTHER_USER).await);
            tokio::time::sleep(FIRST_CALL_TIMEOUT).await;
        }
        let first = places.remove(0).unwrap();
        assert!(first.connection().has_to_go().await, "it has never made a call");
        let begun = Instant::now();
        let leaves = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            drop(first);
        };
        let (newcomer, ()) = tokio::join!(connections.admit(OTHER_USER), leaves);
        assert!(newcomer.is_some());
        assert_eq!(begun.elapsed(), Duration::from_millis(10));
    }
}
