//! All that differs between a pool of [processes](super::processes) and one of [containers](super::containers).

use std::sync::Arc;

use futures_util::future::BoxFuture;
use wardkeep_proto::v1;

use super::Pool;
use crate::serving::copies::Endpoint;

/// Decides which copies there are.
pub(super) trait Kind: Send {
    /// Completes when it is time to look again. Cancel safe.
    fn news(&mut self, is_down: bool) -> BoxFuture<'_, ()>;

    /// An incarnation begins. With `renews`, somebody wants the copies of the one before it renewed.
    fn begin(&mut self, _renews: bool) {}

    /// Starts, adopts and retires copies.
    fn follow(&mut self, pool: &mut Pool);

    fn outlook(&self, pool: &Pool) -> Outlook;
}

/// What the rest of the pool needs to know.
#[derive(Default)]
pub(super) struct Outlook {
    /// How many copies should run.
    pub(super) wanted: usize,
    /// How many have to be ready at the end of a roll. `None` while it has more to do.
    pub(super) ready_after_roll: Option<usize>,
    /// The copies of earlier incarnations have been renewed.
    pub(super) has_started: bool,
    /// If no copy is ready, calls wait for one.
    pub(super) holds_calls: bool,
    /// Copies that are leaving, and take calls because no other does.
    pub(super) stand_ins: Vec<Arc<Endpoint>>,
    /// A copy is healed by a restart, not by a replacement. So the incarnation outlasts its last copy.
    pub(super) restarts_in_place: bool,
    /// A candidate that has passed becomes the first new copy.
    pub(super) keeps_candidate: bool,
    pub(super) problem: Option<String>,
    pub(super) report: Option<v1::Containers>,
}
