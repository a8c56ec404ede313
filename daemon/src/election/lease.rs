//! The right to lead, as its holder sees it.

use std::{sync::Arc, time::Duration};

use chrono::{TimeDelta, Utc};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use wardkeep_proto::sync::Mutex;

/// A lease that this supervisor has taken. Clones are the same lease. Once it has ended, it stays so.
///
/// It ends by this process's monotonic clock, a little before it ends in the store, whatever the store says or fails to
/// say.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    epoch: u64,
    length: Duration,
    state: Arc<watch::Sender<State>>,
    moves: Moves,
}

/// The nodes for which this supervisor has given up a lease, and when. It outlives the leases.
pub(crate) type Moves = Arc<Mutex<Vec<(String, Instant)>>>;

/// A node that is honest needs one move, after a restore. Within this time it gets no second, and only so many nodes get
/// one. Otherwise any node could keep the leader changing.
const MOVES: (Duration, usize) = (Duration::from_hours(24), 8);

#[derive(Debug)]
struct State {
    until: Instant,
    /// Why it was given up.
    given_up: Option<String>,
    /// Why the last renewal has failed.
    failure: Option<String>,
    /// The highest epoch that a node has reported.
    highest: u64,
}

/// Epochs are times in milliseconds. One that is more than a century ahead is not believed. The limit moves with the
/// clock, so that an epoch just below it does not lock out the nodes that get it.
const MOST_AHEAD: TimeDelta = TimeDelta::days(36_525);

impl Lease {
    /// `asked_at` is the time just before the store was asked for it.
    pub(crate) fn new(epoch: u64, length: Duration, asked_at: Instant, moves: Moves) -> Self {
        let state = State { until: asked_at + counted(length), given_up: None, failure: None, highest: 0 };
        Self { epoch, length, state: Arc::new(watch::Sender::new(state)), moves }
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(crate) fn length(&self) -> Duration {
        self.length
    }

    /// Why it has ended. `None` while it is held.
    pub(crate) fn why_ended(&self) -> Option<String> {
        let state = self.state.borrow();
        let late = || {
            format!(
                "its lease was not renewed in time: {}",
                state.failure.as_deref().unwrap_or("it did not run")
            )
        };
        state.given_up.clone().or_else(|| (Instant::now() >= state.until).then(late))
    }

    /// Waits until it has ended, and returns why.
    pub(crate) async fn ended(&self) -> String {
        let mut changes = self.state.subscribe();
        loop {
            let until = changes.borrow_and_update().until;
            if let Some(why) = self.why_ended() {
                return why;
            }
            let _ = timeout_at(until, changes.changed()).await;
        }
    }

    /// Ends it.
    pub(crate) fn give_up(&self, why: impl Into<String>) {
        let why = self.why_ended().unwrap_or(why.into());
        self.state.send_modify(|state| state.given_up = Some(why));
    }

    /// Ends it, so that the next one has a higher epoch than a node has seen. Returns false if the node is not believed.
    pub(crate) fn move_above(&self, epoch: u64, node: &str) -> bool {
        if !i64::try_from(epoch).is_ok_and(|epoch| epoch < (Utc::now() + MOST_AHEAD).timestamp_millis()) {
            return false;
        }
        // Nodes that ask while it ends anyway cost nothing.
        if self.highest() == 0 {
            let mut moves = self.moves.lock();
            moves.retain(|(_, at)| at.elapsed() < MOVES.0);
            if moves.len() >= MOVES.1 || moves.iter().any(|(name, _)| name == node) {
                return false;
            }
            moves.push((node.to_owned(), Instant::now()));
        }
        self.state.send_modify(|state| state.highest = state.highest.max(epoch));
        self.give_up(format!("node {node} has seen epoch {epoch}, so the leader needs a higher one"));
        true
    }

    /// The higher epoch was not stored, so the node may ask again.
    pub(super) fn has_not_moved(&self) {
        if self.highest() > 0 {
            self.moves.lock().pop();
        }
    }

    pub(super) fn highest(&self) -> u64 {
        self.state.borrow().highest
    }

    /// The store has renewed it. `asked_at` is the time just before it was asked to.
    pub(super) fn renewed(&self, asked_at: Instant) {
        self.state.send_modify(|state| {
            if Instant::now() < state.until {
                (state.until, state.failure) = (asked_at + counted(self.length), None);
            }
        });
    }

    pub(super) fn not_renewed(&self, why: String) {
        self.state.send_modify(|state| state.failure = Some(why));
    }
}

/// How much of a lease its holder counts on. The rest is for clocks that run at different speeds.
fn counted(length: Duration) -> Duration {
    length * 9 / 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_ends_one_lease_in_a_day_and_only_a_few_nodes_do() {
        let moves = Moves::default();
        let ends = |node: &str| {
            let lease = Lease::new(1, MOVES.0, Instant::now(), moves.clone());
            lease.move_above(2, node);
            lease.why_ended().is_some()
        };
        assert_eq!([ends("a"), ends("a"), ends("b")], [true, false, true]);
        assert_eq!((0..100).filter(|n| ends(&n.to_string())).count(), MOVES.1 - 2);
        tokio::time::advance(MOVES.0).await;
        assert!(ends("a"));
    }
}
