//! What a pool knows of one of its copies.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};

use super::Newcomer;
use crate::serving::{
    copies::Endpoint,
    offer::Offer,
    plan::Stage,
    run::{Leave, Run},
};

/// A copy, as its pool sees it.
pub(super) struct Member {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) incarnation: u64,
    pub(super) stage: Stage,
    /// When it became ready, and what it offers.
    pub(super) ready: Option<(Instant, Arc<Offer>)>,
    /// Why it is recycled.
    pub(super) worn_out: Option<String>,
    /// It is replaced because of its results.
    pub(super) is_outlier: bool,
    /// Operators have been told that it would have been replaced.
    pub(super) is_reported_as_kept: bool,
    /// When it was first to leave, by [`Copies::now`](crate::serving::Copies::now).
    pub(super) due_since: Option<Duration>,
    pub(super) newcomer: Option<Newcomer>,
    pub(super) orders: watch::Sender<Option<Leave>>,
}

impl Member {
    pub(super) fn is_of(&self, run: &Run) -> bool {
        // Until a release is kept, copies of one generation may have started from different files.
        let started = &self.endpoint.started;
        let is_kept = run.release.get().is_none_or(|kept| kept.has_place_of(&started.release));
        let is_of_generation =
            Arc::ptr_eq(&started.generation, &run.release) || self.endpoint.group().is_none();
        self.incarnation == run.incarnation.number && is_of_generation && is_kept
    }

    /// Whether it is to be replaced.
    pub(super) fn is_outdated(&self, run: &Run) -> bool {
        self.worn_out.is_some() || self.is_outlier || !self.is_of(run)
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.orders.borrow().is_some_and(|leave| leave.is_stuck)
    }
}
