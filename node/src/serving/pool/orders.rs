//! What the table of wards tells a pool, and how the pool obeys.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};
use wardkeep_process::handover::PoolState;
use wardkeep_proto::v1::ExitKind;

use super::{Backoff, Kind, Phase, Pool, Progress};
use crate::{
    serving::{release_command::ReleaseCommand, run::Run},
    ward::Ended,
};

/// What the table of wards tells a pool.
pub(crate) enum Order {
    Start(Arc<Run>),
    /// Stop all copies within this grace.
    Stop(Duration),
    /// End the incarnation, but keep its copies for the next one. Those with a call in the `stuck` slice of the
    /// heartbeat are stopped within the grace.
    HandOver {
        grace: Duration,
        stuck: Option<usize>,
    },
    /// The next restart is only for new settings of the ward. Its containers can run on.
    Redescribed,
    /// Run so many copies from now on.
    Scale(usize),
    /// No incarnation follows a hand-over.
    NoSuccessor,
    /// The fleet's restart budget allows to replace this copy.
    Replace(u64),
    /// Run the command of a deploy.
    Run(ReleaseCommand),
    /// The same when the only copy has ended. The next one starts with [`Order::Roll`] or [`Order::EndTrial`].
    RunAlone(ReleaseCommand),
    /// Start a candidate for a deploy.
    Try(Arc<Run>, watch::Sender<Progress>),
    /// Replace the copies with those of another release.
    Roll(Arc<Run>, watch::Sender<Progress>),
    /// The candidate is about to get real calls. Stop the second process of the old release that a trial may have.
    BeginCanary,
    EndTrial,
    /// Describe the copies for an upgrade, and do nothing from then on.
    LeaveToSuccessor(oneshot::Sender<PoolState>),
}

impl Pool {
    pub(super) fn obey(&mut self, order: Order, kind: &mut dyn Kind) {
        match order {
            Order::Start(run) => {
                let takes_over = self.phase != Phase::Down;
                (self.run, self.phase, self.failed_start, self.incident) = (run, Phase::Starting, None, None);
                self.backoff = Backoff::default();
                if takes_over {
                    self.open();
                }
                kind.begin(takes_over && !std::mem::take(&mut self.is_redescribed));
            }
            Order::HandOver { grace, stuck }
                if self.is_up() && (self.ready().next().is_some() || self.outlook.restarts_in_place) =>
            {
                (self.phase, self.end) =
                    (Phase::HandingOver(Instant::now()), Some(Ended::new(ExitKind::Stopped)));
                for index in 0..self.members.len() {
                    let (heart, endpoint) = (&self.run.incarnation.heart, &self.members[index].endpoint);
                    if stuck.is_some_and(|slice| {
                        endpoint.state().calls.values().any(|call| call.progress.work.is_in(heart, slice))
                            || heart
                                .stall_timeout()
                                .is_some_and(|limit| endpoint.outgoing.losers.have_used_up(limit))
                    }) {
                        self.retire(index, grace, grace, true);
                    }
                }
            }
            // The order was repeated.
            Order::HandOver { .. } if !self.is_up() => {}
            Order::HandOver { grace, .. } | Order::Stop(grace) => {
                self.stop(grace, Ended::new(ExitKind::Stopped))
            }
            Order::NoSuccessor if matches!(self.phase, Phase::HandingOver(_)) => {
                self.stop(self.run.spec.grace, Ended::new(ExitKind::Stopped))
            }
            Order::NoSuccessor => {}
            Order::Redescribed => self.is_redescribed = true,
            Order::Scale(copies) => {
                // The copy that has failed to start may no longer be wanted.
                if copies < self.run.serve.copies {
                    self.failed_start = None;
                }
                Arc::make_mut(&mut self.run).serve.copies = copies;
            }
            Order::Replace(copy) => self.allowed = Some(copy),
            Order::Run(command) => {
                self.started += 1;
                self.leftovers.push(command.run(self.started).boxed());
            }
            Order::RunAlone(command) => self.gap.run_alone(command),
            Order::Try(run, progress) => self.try_out(run, progress),
            Order::Roll(run, progress) => self.roll(run, progress),
            Order::BeginCanary => self.begin_canary(),
            Order::EndTrial => self.end_trial(Progress::Down),
            Order::LeaveToSuccessor(answer) => drop(answer.send(self.state_for_successor())),
        }
    }
}
