//! Counters of a replicated channel. They are relaxed atomics, cheap enough to be always on.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use wardkeep_proto::{sync::Mutex, v1::Fate};

use crate::Cost;

/// With this many names, the wins of members that have left are forgotten. The addresses of a name can change for ever.
const MAX_WINS: usize = 1_024;

#[derive(Debug, Default)]
pub struct Stats {
    pub calls: AtomicU64,
    pub failed_calls: AtomicU64,
    pub attempts: AtomicU64,
    pub cancelled: AtomicU64,
    pub(crate) hedges: AtomicU64,
    pub(crate) hedges_refused: AtomicU64,
    pub(crate) rounds: AtomicU64,
    pub withdrawn: AtomicU64,
    pub transparent: AtomicU64,
    pub left_to_finish: AtomicU64,
    losers: Mutex<LoserStats>,
    pub ejected: AtomicU64,
    pub renewed: AtomicU64,
    pub connections: AtomicU64,
    pub connection_errors: AtomicU64,
    pub connections_lost: AtomicU64,
    pub waited_for_stream: AtomicU64,
    /// By name of the member. Counts are kept when a member leaves, up to [`MAX_WINS`].
    wins: Mutex<BTreeMap<String, Arc<AtomicU64>>>,
}

/// What became of losing attempts that were withdrawn in band, as their members report it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoserStats {
    /// The member had not begun the work, and never did.
    pub queued: u64,
    /// The member was working on them, and stopped.
    pub running: u64,
    /// The member had finished the work already.
    pub finished: u64,
    /// The member did not know them, or did not end them in time, so their streams were reset.
    pub reset: u64,
    /// Total time since their work began.
    pub wall: Duration,
    /// The part of that time in which they were worked on.
    pub busy: Duration,
}

/// The counters of a replicated channel since it was built.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct StatsSnapshot {
    /// Calls that were started.
    pub calls: u64,
    /// Calls that failed with an error of this client, because no member's reply could be given to the
    /// caller.
    pub failed_calls: u64,
    /// Attempts that were started.
    pub attempts: u64,
    /// Attempts that were cancelled because another one won.
    pub cancelled: u64,
    /// Attempts that were started because the earlier ones were late.
    pub hedges: u64,
    /// Calls for which a hedge was due but not sent, to limit the load on the members.
    pub hedges_refused: u64,
    /// Rounds in which members were asked again after all attempts had failed.
    pub rounds: u64,
    /// Attempts that were withdrawn because another member had begun the work.
    pub withdrawn: u64,
    /// Attempts that were repeated at the same member because their connection had ended (transparent
    /// retries).
    pub transparent: u64,
    /// Losing attempts that were left to finish because too many streams of their connection had been reset.
    pub left_to_finish: u64,
    /// Losing attempts that still run: those left to finish, and those being withdrawn.
    pub lingering: usize,
    /// What losing attempts cost their members.
    pub losers: LoserStats,
    /// Times that a member was put on probation.
    pub ejected: u64,
    /// Connections that were replaced because many of their calls had been cancelled.
    pub renewed: u64,
    /// Connections that were opened.
    pub connections: u64,
    /// Connections that could not be opened.
    pub connection_errors: u64,
    /// Connections that ended with an error, or whose server stopped answering pings.
    pub connections_lost: u64,
    /// Attempts that waited more than a second because their server allows no more calls at a time
    /// (`MAX_CONCURRENT_STREAMS`).
    pub waited_for_stream: u64,
    /// Replies that callers got, by name of the member that sent them.
    pub wins: BTreeMap<String, u64>,
    /// What the channel knows about each member now.
    pub members: BTreeMap<String, MemberStats>,
}

/// What a channel knows about a member.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct MemberStats {
    /// Attempts that are running at the member.
    pub in_flight: usize,
    /// Attempts that were started at the member.
    pub attempts: u64,
    /// Mean time to an answer. Answers of the last ten seconds or so count most.
    pub mean: Option<Duration>,
    /// How busy the member is, from 0 to 1. This is what it reports, or 1 if it has just refused a call as too busy.
    pub utilisation: Option<f64>,
    /// Whether the member is on probation, because it failed or was far too slow. It is then asked after all
    /// others.
    pub on_probation: bool,
}

impl Stats {
    /// Counts a losing attempt that has ended. `cost` is what its member reported; `None` if its stream was
    /// reset.
    pub fn lost(&self, cost: Option<Cost>) {
        let mut losers = self.losers.lock();
        let Some(Cost { fate, wall, busy }) = cost else {
            losers.reset += 1;
            return;
        };
        match fate {
            Fate::Queued => losers.queued += 1,
            Fate::Running => losers.running += 1,
            _ => losers.finished += 1,
        }
        losers.wall = losers.wall.saturating_add(wall.unwrap_or_default());
        losers.busy = losers.busy.saturating_add(busy.unwrap_or_default());
    }

    pub fn wins_of(&self, member: &str) -> Arc<AtomicU64> {
        let mut wins = self.wins.lock();
        if wins.len() >= MAX_WINS {
            wins.retain(|_, count| Arc::strong_count(count) > 1);
        }
        wins.entry(member.to_owned()).or_default().clone()
    }

    pub fn snapshot(&self) -> StatsSnapshot {
        let wins = self.wins.lock();
        StatsSnapshot {
            calls: self.calls.load(Relaxed),
            failed_calls: self.failed_calls.load(Relaxed),
            attempts: self.attempts.load(Relaxed),
            cancelled: self.cancelled.load(Relaxed),
            hedges: self.hedges.load(Relaxed),
            hedges_refused: self.hedges_refused.load(Relaxed),
            rounds: self.rounds.load(Relaxed),
            withdrawn: self.withdrawn.load(Relaxed),
            transparent: self.transparent.load(Relaxed),
            left_to_finish: self.left_to_finish.load(Relaxed),
            lingering: 0,
            losers: *self.losers.lock(),
            ejected: self.ejected.load(Relaxed),
            renewed: self.renewed.load(Relaxed),
            connections: self.connections.load(Relaxed),
            connection_errors: self.connection_errors.load(Relaxed),
            connections_lost: self.connections_lost.load(Relaxed),
            waited_for_stream: self.waited_for_stream.load(Relaxed),
            wins: wins.iter().map(|(name, n)| (name.clone(), n.load(Relaxed))).collect(),
            members: BTreeMap::new(),
        }
    }
}
