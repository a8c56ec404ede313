//! Starts wards.

use std::sync::Arc;

use chrono::Utc;
use tokio::sync::watch;
use wardkeep_process::Release;
use wardkeep_proto::{Error, v1};
use wardkeep_server::panics::Contained;
use wardkeep_steward::Phase;

use crate::{
    serving::{self, Order},
    ward::{Control, Ended, Incarnation, StopSignal, Sweep, WardEvent, WardTable, Work, process, service},
};

impl WardTable {
    /// Starts the next incarnation of a ward. `after` is the number of the last one that the caller knows.
    ///
    /// # Errors
    /// Fails with [`NodeError::OtherIncarnation`](crate::NodeError::OtherIncarnation) if the ward runs, or if
    /// `after` is not its latest incarnation. So a late or repeated order does nothing.
    pub(crate) fn start(&mut self, slot: u32, after: u64) -> Result<(), Error> {
        let home = self.home.clone();
        // Reads them at the first start.
        self.releases(slot);
        let hosted = self.get(slot)?;
        if hosted.leaving || hosted.control.is_some() || hosted.number != after {
            return Err(hosted.other_incarnation(after));
        }
        if hosted.held {
            self.keep_stopped(slot, false);
        }
        self.follow_service(slot);
        let in_good_release = self.program_in_good_release(slot);
        let hosted = self.get(slot)?;
        hosted.number += 1;
        (hosted.held, hosted.quarantined, hosted.failed, hosted.outdated) = (false, false, false, false);
        hosted.phase = Phase::Starting;
        hosted.started_at = Utc::now().timestamp_millis();
        if let Some(more) = &mut hosted.more {
            more.status = String::new();
            (more.work_ended, more.oldest_work, more.usage) = (more.work_begun, None, None);
        }
        // It has heartbeats of its own, so the work of an abandoned incarnation does not count against it.
        let stall_timeout = hosted.ward.spec.stall_timeout;
        let name = hosted.ward.name.clone();
        let has_limit = stall_timeout.or(hosted.ward.spec.pulse_timeout).is_some();
        let can_stall = has_limit && hosted.ward.kind() != v1::WardKind::Process;
        let incarnation = Incarnation::new(home, name, hosted.slot, hosted.number, stall_timeout, can_stall);
        match hosted.incarnation.replace(incarnation.clone()) {
            // Calls to a program go on across a restart.
            Some(last) if hosted.pool().is_some() => hosted.sweep.hand_over(&last.heart, &incarnation.heart),
            _ => hosted.sweep = Sweep::default(),
        }
        match hosted.ward.work.clone() {
            Work::Task(factory) => {
                hosted.control = Some(Control::Task(Some(factory.launch(incarnation.clone()))));
                self.note(slot, None);
                // A task is ready as soon as it is spawned.
                self.settle(WardEvent::Ready(incarnation));
                return Ok(());
            }
            Work::Service(factory, service) => {
                // Every service ward has a route.
                let Some(route) = hosted.more().route.clone() else { return Ok(()) };
                self.run(&incarnation, |stop| {
                    service::run((*factory).clone(), service, route, incarnation.clone(), stop)
                });
            }
            Work::Process(program, _) if program.serve.is_some() => {
                hosted.control = Some(Control::Pool);
                let releases = hosted.more().releases.get_or_insert_default();
                releases.look(&program);
                let (release, standings) = (releases.own.good.clone(), releases.standings());
                let Some(run) = hosted.run(&hosted.ward, release) else { return Ok(()) };
                let more = hosted.more();
                if let Some(pool) = &more.pool {
                    pool.order(Order::Start(run));
                } else {
                    let (pool, task) = serving::start(run, None);
                    pool.copies.set_standings(standings);
                    more.pool = Some(pool);
                    self.pools.spawn(task);
                }
            }
            Work::Process(program, _) => {
                let program = in_good_release.unwrap_or(program);
                hosted.more().pool = None;
                let tail = hosted.more().tail.clone().unwrap_or_default();
                let spec = hosted.ward.spec.clone();
                self.note_links(slot, Release::link_targets_of(&program));
                self.run(&incarnation.clone(), |stop| {
                    process::start_and_run(program, incarnation, stop, tail, spec)
                });
            }
        }
        self.note(slot, None);
        Ok(())
    }

    /// Runs a service or program in a task of the node. After an order to stop, it ends within the grace plus
    /// a constant time, whatever the ward's code does.
    pub(super) fn run<F>(&mut self, incarnation: &Arc<Incarnation>, run: impl FnOnce(StopSignal) -> F)
    where
        F: Future<Output = Ended> + Send + 'static,
    {
        let (stop, stop_signal) = watch::channel(None);
        if let Some(hosted) = self.at_mut(incarnation.slot) {
            hosted.control = Some(Control::Watched(stop));
        }
        let mut run = Box::pin(Contained::new(run(stop_signal)));
        let incarnation = incarnation.clone();
        self.runs.spawn(async move {
            let ended = tokio::select! {
                biased;
                // Dropping it would kill its program.
                () = incarnation.home.handed_over.cancelled() => std::future::pending().await,
                ended = &mut run => ended,
            };
            let ended = ended.unwrap_or_else(|bug| Ended::new(v1::ExitKind::Failed).with_error(bug));
            (incarnation, ended)
        });
    }
}
