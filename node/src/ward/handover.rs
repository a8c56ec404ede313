//! Leaves the wards to a successor, and takes them over from a predecessor.

use std::{collections::HashMap, sync::Arc, time::Duration};

use chrono::Utc;
use futures_util::FutureExt as _;
use prost::Message as _;
use tokio::{sync::oneshot, time::timeout};
use wardkeep_process::{
    Release,
    handover::{PoolState, ProcessState, WardState, millis, millis_ago},
};
use wardkeep_proto::date;
use wardkeep_server::wire;
use wardkeep_steward::Phase;

use crate::{
    serving::{self, Inherited, Offer, Order},
    ward::{
        Control, HostedWard, Incarnation, NextTry, WardTable, Work,
        process::{self, Begun},
    },
};

/// Between the exit of a program and the report of that, the rest of its output is read.
const EXIT_REPORTED_WITHIN: Duration = Duration::from_secs(1);

impl WardTable {
    /// Stops all work on the programs, for good, and describes them. Their calls go on.
    pub(crate) async fn hand_over(&mut self) -> Vec<WardState> {
        let mut pools = HashMap::new();
        for hosted in &self.wards {
            let Some(pool) = hosted.pool() else { continue };
            let (answer, answered) = oneshot::channel();
            pool.order(Order::LeaveToSuccessor(answer));
            pools.extend(answered.await.ok().map(|state| (hosted.slot, state)));
        }

        // A successor could not tell how a program has ended that is reaped already.
        while self
            .wards
            .iter()
            .any(|it| matches!(it.control, Some(Control::Watched(_))) && self.process_of(it).is_none())
        {
            let Ok(noticed) = timeout(EXIT_REPORTED_WITHIN, self.noticed()).await else { break };
            self.settle(noticed);
        }
        self.home.handed_over.cancel();
        self.settle_what_has_happened();
        self.home.guard.hand_over().await;
        self.wards.iter().map(|hosted| self.state_of(hosted, pools.remove(&hosted.slot))).collect()
    }

    fn settle_what_has_happened(&mut self) {
        while let Some(noticed) = tokio::task::unconstrained(self.noticed()).now_or_never() {
            self.settle(noticed);
        }
    }

    fn process_of(&self, hosted: &HostedWard) -> Option<ProcessState> {
        hosted.control.as_ref()?;
        self.home.guard.state_of(hosted.incarnation.as_ref()?.program_group()?)
    }

    fn state_of(&self, hosted: &HostedWard, pool: Option<PoolState>) -> WardState {
        let releases = hosted.more.as_ref().and_then(|more| more.releases.as_ref()).map(|it| &it.own);
        WardState {
            name: hosted.ward.name().to_owned(),
            slot: hosted.slot,
            view: hosted.view(&self.home.node),
            is_quarantined: hosted.quarantined,
            output: self.output(hosted.slot).map_or_default(|tail| tail.hand_over()),
            process: self.process_of(hosted),
            pool,
            release: releases.and_then(|it| it.good.get()).map(|release| release.encode_to_vec()),
            overwritten_ms: releases.and_then(|it| it.overwritten_at).map(|at| millis(at.elapsed())),
            offer: if let Work::Process(_, offer) = &hosted.ward.work {
                Some(offer.hand_over())
            } else {
                None
            },
        }
    }

    /// Continues where a predecessor has stopped. Call it before the first start.
    pub(crate) fn take_over(&mut self, wards: Vec<WardState>, next_slot: u32) {
        self.renumber(&wards.iter().map(|it| (it.name.as_str(), it.slot)).collect(), next_slot);
        for mut state in wards {
            self.restore(&mut state);
            self.adopt(state);
        }
        self.settle_what_has_happened();
    }

    /// Takes over what is known about a ward, which is down so far.
    fn restore(&mut self, state: &mut WardState) {
        if let Some(releases) = self.releases(state.slot) {
            releases.own.overwritten_at = state.overwritten_ms.map(millis_ago);
            if let Some(Ok(release)) = state.release.as_deref().map(Release::decode) {
                releases.own.good.get_or_init(|| Arc::new(release));
            }
        }
        if let Some(tail) = self.output(state.slot) {
            tail.take_over(std::mem::take(&mut state.output));
        }
        self.offers.extend(state.offer.take().map(|offer| (state.slot, Arc::new(Offer::take_over(offer)))));

        let Some(hosted) = self.at_mut(state.slot) else { return };
        let view = &state.view;
        hosted.number = view.incarnation;
        hosted.started_at = date(view.started_at).map_or(0, |at| at.timestamp_millis());
        hosted.held = view.held;
        hosted.failed = view.failed;
        hosted.quarantined = state.is_quarantined;
        hosted.phase = hosted.phase_when_down();

        let more = hosted.more();
        more.status.clone_from(&view.status);
        more.crashes.clone_from(&view.crashes);
        more.links.clone_from(&view.links);
        more.last_error_id.clone_from(&view.last_error_id);
        let retry = view.retry.as_ref().map(|retry| wire::retry(retry, Utc::now(), Duration::ZERO));
        more.retry = retry.map(|retry| NextTry::new(retry.tries, retry.due.unwrap_or_default()));
    }

    /// Takes over its processes.
    fn adopt(&mut self, state: WardState) {
        let home = self.home.clone();
        let Some(hosted) = self.at_mut(state.slot) else { return };
        let Some(program) = hosted.ward.program().cloned() else { return };
        let spec = hosted.ward.spec.clone();
        let incarnation = Incarnation::new(
            home,
            hosted.ward.name.clone(),
            state.slot,
            hosted.number,
            spec.stall_timeout,
            false,
        );
        incarnation.set_status(state.view.status.clone());
        hosted.incarnation = Some(incarnation.clone());
        let phase = wire::phase(state.view.state());

        if let Some(process) = state.process {
            hosted.phase = phase;
            let tail = hosted.more().tail.clone().unwrap_or_default();
            let begun = Begun::adopt(&program, &incarnation, process, phase != Phase::Starting);
            self.run(&incarnation, |stop| process::run(begun, incarnation.clone(), stop, tail, spec));
            if phase == Phase::Stopping {
                // Cannot fail: this is its incarnation.
                let _ = self.stop(state.slot, incarnation.number, None);
            }
        } else if let Some(pool) = state.pool {
            // Containers are found again, as at any start.
            hosted.phase =
                if program.engine.is_some() && phase == Phase::Running { Phase::Starting } else { phase };
            if matches!(phase, Phase::Starting | Phase::Running | Phase::Stopping) {
                hosted.control = Some(Control::Pool);
            }
            let releases = hosted.more().releases.get_or_insert_default();
            releases.look(&program);
            let standings = releases.standings();
            let release = releases.own.good.clone();
            let Some(run) = hosted.run(&hosted.ward, release) else { return };

            let inherited =
                Inherited { pool, phase: hosted.phase, reported: state.view.copies.unwrap_or_default() };
            let (pool, task) = serving::start(run, Some(inherited));
            pool.copies.set_standings(standings);
            hosted.more().pool = Some(pool);
            self.pools.spawn(task);
        }
        self.note(state.slot, None);
    }
}
