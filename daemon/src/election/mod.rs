//! Decides which of several supervisors leads: the one that holds the lease in their store.
//!
//! The lease has an epoch, a holder and an end. Its holder renews it, and stops deciding a little before that end
//! ([`lease`]). Anyone can take it once it has ended. Two things keep an old leader harmless, even if it does not know
//! yet: the store refuses its writes, and nothing takes effect before it is written.

pub(crate) mod lease;
#[cfg(test)]
mod simulation;

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use wardkeep_proto::v1;

use crate::{
    election::lease::{Lease, Moves},
    error::StoreError,
};

/// The lease in a store, as one supervisor uses it. A call that is cancelled may still take effect.
pub(crate) trait LeaseStore: Send {
    /// Says that this supervisor runs, and reads the lease.
    fn look(&mut self) -> impl Future<Output = Result<Seen, StoreError>> + Send;

    /// Takes the lease if it has ended, and returns its new epoch. Waits for writes of the last leader that have begun.
    fn take(&mut self) -> impl Future<Output = Result<Option<u64>, StoreError>> + Send;

    /// Renews the lease of this epoch, unless it has ended. Returns whether it did.
    fn renew(&mut self, epoch: u64) -> impl Future<Output = Result<bool, StoreError>> + Send;

    /// Ends the lease of this epoch. The next one gets an epoch above `highest`.
    fn release(&mut self, epoch: u64, highest: u64) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Says that this supervisor ends.
    fn leave(&mut self) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Waits for a hint that the lease was released.
    fn released(&mut self) -> impl Future<Output = ()> + Send;
}

/// What a store says about the lease.
pub(crate) struct Seen {
    /// The time until it ends.
    pub(crate) left: Duration,
    pub(crate) leadership: v1::Leadership,
}

/// One supervisor's part in the election.
pub(crate) struct Election<S> {
    store: S,
    /// How long a lease lasts.
    length: Duration,
    /// What it has last seen.
    leadership: watch::Sender<v1::Leadership>,
    /// After it has failed as the leader, others get the first chance.
    not_before: Instant,
    /// When it has last read the lease.
    seen_at: Instant,
    moves: Moves,
}

impl<S: LeaseStore> Election<S> {
    pub(crate) fn new(store: S, length: Duration, leadership: watch::Sender<v1::Leadership>) -> Self {
        Self {
            store,
            length,
            leadership,
            not_before: Instant::now(),
            seen_at: Instant::now(),
            moves: Moves::default(),
        }
    }

    /// Time between two renewals, and between two looks of those who stand by.
    fn interval(&self) -> Duration {
        self.length / 6
    }

    /// Stands by until this supervisor has the lease.
    pub(crate) async fn campaign(&mut self) -> Lease {
        loop {
            let mut next = Instant::now() + self.interval();
            let left = self.look().await;
            if left.as_ref().is_ok_and(Duration::is_zero) && Instant::now() >= self.not_before {
                let asked_at = Instant::now();
                let taken = in_time(self.length, self.store.take()).await;
                self.report(taken.as_ref().err());
                if let Ok(Some(epoch)) = taken {
                    // Operators would otherwise see the last holder.
                    let _ = self.look().await;
                    return Lease::new(epoch, self.length, asked_at, self.moves.clone());
                }
                if taken.is_ok() {
                    // Another one was faster.
                    next = Instant::now() + self.interval() / 10;
                }
            } else if let Some(left) = left.as_ref().ok().filter(|left| !left.is_zero()) {
                self.report(None);
                next = next.min(Instant::now() + *left);
            } else if let Err(error) = &left {
                self.report(Some(error));
                // It does not hear of revoked certificates either, so it must not vouch for callers any longer.
                if self.seen_at.elapsed() > self.length {
                    self.leadership.send_if_modified(|seen| !std::mem::take(&mut seen.leader).is_empty());
                }
            }
            let _ = timeout_at(next, self.store.released()).await;
        }
    }

    /// Renews the lease for as long as it is held.
    pub(crate) async fn hold(&mut self, lease: &Lease) -> ! {
        while lease.why_ended().is_none() {
            let asked_at = Instant::now();
            match in_time(self.length, self.store.renew(lease.epoch())).await {
                Ok(true) => {
                    lease.renewed(asked_at);
                    let seen = self.look().await;
                    self.report(seen.as_ref().err());
                }
                Ok(false) => lease.give_up("the store says that its lease has ended"),
                Err(error) => {
                    self.report(Some(&error));
                    lease.not_renewed(error.0);
                }
            }
            sleep_until(asked_at + self.interval()).await;
        }
        std::future::pending().await
    }

    /// Gives the lease back, so that nobody has to wait for its end.
    pub(crate) async fn release(&mut self, lease: &Lease) {
        lease.give_up("it shuts down");
        let why = lease.why_ended().unwrap_or_default();
        self.leadership.send_modify(|seen| seen.problem = format!("this one has stopped leading: {why}"));
        // If this fails, the lease ends by itself.
        if in_time(self.length, self.store.release(lease.epoch(), lease.highest())).await.is_err() {
            lease.has_not_moved();
        }
        self.not_before =
            Instant::now() + if lease.highest() > 0 { Duration::ZERO } else { 2 * self.interval() };
    }

    /// Takes this supervisor off the list of those who stand by.
    pub(crate) async fn leave(&mut self) {
        // If this fails, it is shown as missing.
        let _ = in_time(self.length, self.store.leave()).await;
    }

    /// Reads the lease, and returns the time until it ends.
    async fn look(&mut self) -> Result<Duration, StoreError> {
        let Seen { left, leadership } = in_time(self.length, self.store.look()).await?;
        self.seen_at = Instant::now();
        self.leadership
            .send_modify(|seen| *seen = v1::Leadership { problem: seen.problem.clone(), ..leadership });
        Ok(left)
    }

    /// Publishes why the store cannot be used, or that it can.
    fn report(&self, failure: Option<&StoreError>) {
        let problem = failure.map_or_default(ToString::to_string);
        if self.leadership.borrow().problem != problem {
            failure.inspect(|why| tracing::warn!("cannot use the store: {why}"));
            self.leadership.send_modify(|seen| seen.problem = problem);
        }
    }
}

/// Limits a call to a third of a lease. With a slower store, the lease would end between two renewals.
async fn in_time<T>(
    length: Duration,
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let most = length / 3;
    let late =
        |_| StoreError(format!("the database has not answered within {most:.1?}, a third of the lease"));
    timeout(most, call).await.map_err(late)?
}
