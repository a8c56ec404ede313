//! Stops wards, and keeps them down until an operator starts them.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use wardkeep_process::HowToStop;
use wardkeep_proto::Error;
use wardkeep_steward::{GroupSpec, Phase, Retry};

use crate::{
    reexec::Held,
    serving::Order,
    ward::{Control, HostedWard, NextTry, StopOrder, WardTable, rules, task},
};

/// How far the age of work at the last sweep may be behind the age that the steward has computed.
const SWEEP_LAG: Duration = Duration::from_millis(150);

impl WardTable {
    /// Stops the copies that still wait for the next incarnation of their ward.
    pub(crate) async fn close_pools(&mut self) {
        self.wards.iter_mut().filter_map(|hosted| hosted.more.as_mut()).for_each(|more| more.pool = None);
        while self.pools.join_next().await.is_some() {}
    }

    /// Tells the guard how to stop the programs that run now, in case the node is killed.
    pub(crate) fn renew_guard(&self, groups: &[GroupSpec]) {
        if !self.home.guard.is_needed() {
            return;
        }
        let wards = Vec::from_iter(self.wards.iter().map(|hosted| &hosted.ward));
        let describe = |(hosted, stage): (&HostedWard, usize)| {
            let program = hosted.ward.program()?;
            let how = HowToStop {
                ward: hosted.ward.name().to_owned(),
                stage,
                signal: program.stop_signal,
                stops_children: program.stops_children,
                grace: hosted.ward.spec.grace,
            };
            Some((hosted.slot, how))
        };
        let stages = rules::stop_stages(&wards, groups);
        self.home.guard.renew(&self.wards.iter().zip(stages).filter_map(describe).collect());
    }

    /// Stops this incarnation. Without `grace`, the ward's own grace applies. Does nothing if the ward does
    /// not run.
    ///
    /// # Errors
    /// Fails with [`NodeError::OtherIncarnation`](crate::NodeError::OtherIncarnation) if `incarnation` is not
    /// the latest one.
    pub(crate) fn stop(&mut self, slot: u32, incarnation: u64, grace: Option<Duration>) -> Result<(), Error> {
        self.stop_or_replace(slot, incarnation, grace, false, false)
    }

    /// Like [`stop`](Self::stop). If the incarnation is `replaced`, a program that serves keeps its healthy copies for the
    /// next one.
    pub(crate) fn stop_or_replace(
        &mut self,
        slot: u32,
        incarnation: u64,
        grace: Option<Duration>,
        replaced: bool,
        stalled: bool,
    ) -> Result<(), Error> {
        let hosted = self.get(slot)?;
        if hosted.number != incarnation {
            return Err(hosted.other_incarnation(incarnation));
        }
        let grace = grace.unwrap_or(hosted.ward.spec.grace);
        let order = StopOrder { grace, stalled };
        let Some(current) = hosted.incarnation.clone() else { return Ok(()) };
        let running = match &mut hosted.control {
            None => return Ok(()),
            Some(Control::Task(running)) => running.take(),
            Some(Control::Pool) => {
                let limit = hosted.ward.spec.stall_timeout;
                let stuck = limit.and_then(|limit| {
                    hosted
                        .sweep
                        .overdue_slices(&current.heart, limit.saturating_sub(SWEEP_LAG))
                        .first()
                        .copied()
                });
                // An only copy that gets no calls has nothing to stay for.
                let has_several =
                    hosted.ward.program().and_then(|it| it.serve.as_ref()).is_some_and(|it| it.copies > 1);
                let goes_on = replaced && (hosted.ward.serve().is_some() || has_several) && !hosted.held;
                let order = if goes_on { Order::HandOver { grace, stuck } } else { Order::Stop(grace) };
                if let Some(pool) = hosted.pool() {
                    pool.order(order);
                }
                None
            }
            Some(Control::Watched(stop)) => {
                stop.send_replace(Some(order));
                None
            }
        };
        hosted.phase = Phase::Stopping;
        if let Some(running) = running {
            current.has_stalled.store(stalled, SeqCst);
            if !stalled {
                current.stop();
            }
            let current = current.clone();
            self.runs.spawn(async move { (current.clone(), task::stop(running, current, order).await) });
        }
        self.note(slot, None);
        #[cfg(any(test, feature = "testing"))]
        if self.hurries {
            use {crate::ward::Ended, wardkeep_proto::v1::ExitKind};
            self.ended(&current, Ended::new(ExitKind::Stopped));
        }
        Ok(())
    }

    /// Allows a program that serves to replace a copy because of its results.
    pub(crate) fn replace_copy(&mut self, slot: u32, copy: u64) -> Result<(), Error> {
        self.get(slot)?.pool().into_iter().for_each(|pool| pool.order(Order::Replace(copy)));
        Ok(())
    }

    /// Marks the ward as held: once it is down, it stays down until a steward starts it for an operator, or for
    /// the `retry` of a quarantine.
    ///
    /// # Errors
    /// Fails with [`NodeError::OtherIncarnation`](crate::NodeError::OtherIncarnation) if `incarnation` is not
    /// the latest one.
    pub(crate) fn hold(
        &mut self,
        slot: u32,
        incarnation: u64,
        quarantined: bool,
        retry: Option<NextTry>,
    ) -> Result<(), Error> {
        let hosted = self.get(slot)?;
        if hosted.number != incarnation {
            return Err(hosted.other_incarnation(incarnation));
        }
        (hosted.held, hosted.quarantined) = (true, quarantined);
        if retry.is_some() || hosted.more.is_some() {
            hosted.more().retry = retry;
        }
        if let Some(pool) = hosted.pool() {
            pool.order(Order::NoSuccessor);
        }
        if !quarantined && hosted.ward.rules.release_with.is_none() {
            hosted.forget_last_ready();
        }
        if hosted.control.is_none() {
            hosted.phase = hosted.phase_when_down();
        }
        Ok(())
    }

    /// Takes back [`hold`](Self::hold) while the incarnation still runs.
    ///
    /// # Errors
    /// Fails with [`NodeError::OtherIncarnation`](crate::NodeError::OtherIncarnation) if the incarnation has
    /// ended.
    pub(crate) fn release(&mut self, slot: u32, incarnation: u64) -> Result<(), Error> {
        let hosted = self.get(slot)?;
        if hosted.number != incarnation || hosted.control.is_none() {
            return Err(hosted.other_incarnation(incarnation));
        }
        (hosted.held, hosted.quarantined) = (false, false);
        self.keep_stopped(slot, false);
        Ok(())
    }

    /// Notes on disk whether an operator has stopped a ward.
    pub(crate) fn keep_stopped(&mut self, slot: u32, is_stopped: bool) {
        if let Some(name) = self.name(slot) {
            self.kept.set_stopped(&name, is_stopped);
        }
    }

    /// Holds the wards that an operator has stopped before this start of the node.
    pub(crate) fn hold_stopped_wards(&mut self) {
        let (held, gone): (Vec<_>, Vec<_>) =
            self.kept.stopped().cloned().partition(|it| self.slot(it).is_some());
        gone.iter().for_each(|name| self.kept.set_stopped(name, false));
        self.hold_as_before(&Vec::from_iter(held.into_iter().map(|name| (name, Held::Stopped))));
    }

    /// Whether a stop by force would cut work off: the ward has calls in progress, or its work is of another kind.
    pub(crate) fn is_busy(&self, slot: u32) -> bool {
        self.at(slot).is_some_and(|hosted| {
            !hosted.ward.answers_calls() || hosted.incarnation.as_ref().is_some_and(|it| it.has_work())
        })
    }

    /// The wards that stay down, by name.
    pub(crate) fn held(&self) -> Vec<(String, Held)> {
        let why = |hosted: &HostedWard| match hosted.next_try() {
            Some(_) => Held::UntilTried,
            None if hosted.quarantined => Held::Quarantined,
            None => Held::Stopped,
        };
        let held = self.wards.iter().filter(|hosted| hosted.held && !hosted.leaving);
        held.map(|hosted| (hosted.ward.name().to_owned(), why(hosted))).collect()
    }

    /// Restores the held wards after a restart in place. Their tries begin again.
    pub(crate) fn hold_as_before(&mut self, held: &[(String, Held)]) {
        for (name, why) in held {
            if let Some(slot) = self.slot(name) {
                let retry = (*why == Held::UntilTried).then(|| NextTry::new(0, Retry::FIRST_PAUSE));
                // Cannot fail: no ward has started yet.
                let _ = self.hold(slot, 0, *why != Held::Stopped, retry);
            }
        }
    }
}
