//! Describes the copies of a pool for a successor, and adopts those of a predecessor.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use tokio::time::Instant;
use wardkeep_process::{
    handover::{CopyState, PoolState, millis},
    oom_score,
};
use wardkeep_proto::v1::{self, ExitKind};
use wardkeep_steward::Phase as WardPhase;

use super::{Member, Phase, Pool, kind::Kind};
use crate::{
    serving::{plan::Stage, run::Launch},
    ward::Ended,
};

/// What a pool continues with.
pub(crate) struct Inherited {
    pub(crate) pool: PoolState,
    pub(crate) phase: WardPhase,
    pub(crate) reported: v1::Copies,
}

impl Pool {
    pub(super) fn state_for_successor(&self) -> PoolState {
        let members = self.members.iter().filter_map(|member| self.state_of(member, None));
        let spares =
            self.spares.iter().filter_map(|spare| self.state_of(&spare.member, Some(spare.time_left())));
        PoolState {
            copies: members.chain(spares).collect(),
            started: self.started,
            awaits_incarnation: matches!(self.phase, Phase::HandingOver(_)),
        }
    }

    /// `None` for a container, and for a process that has just ended.
    fn state_of(&self, member: &Member, time_as_spare: Option<Duration>) -> Option<CopyState> {
        let endpoint = &member.endpoint;
        let process = self.run.incarnation.home.guard.state_of(endpoint.group()?)?;
        let state = endpoint.state();
        Some(CopyState {
            number: endpoint.number,
            process,
            address: endpoint.upstream.address.to_string(),
            offer: state.offer.as_ref().map(|offer| offer.hand_over()),
            incarnation: member.incarnation,
            release: endpoint.started.release.encode_to_vec(),
            marks: endpoint.started.marks.clone(),
            is_current: Arc::ptr_eq(&endpoint.started.generation, &self.run.release),
            is_leaving: member.stage == Stage::Leaving,
            spare_ms: time_as_spare.map(millis),
            age_ms: millis(endpoint.started.at.elapsed()),
            calls: state.total_calls,
            has_answered: state.has_answered,
            sessions_of: state.predecessor,
        })
    }

    pub(super) fn take_over(&mut self, inherited: Inherited, kind: &mut dyn Kind) {
        self.phase = Phase::Starting;
        self.reported.replaced = inherited.reported.replaced;
        self.reported.would_have_replaced = inherited.reported.would_have_replaced;
        kind.begin(false);
        self.outlook = kind.outlook(self);

        inherited.pool.copies.into_iter().for_each(|copy| self.adopt_copy(copy));
        self.started = inherited.pool.started;
        self.start_time_of_spares();
        self.look_at_copies();
        for member in &mut self.members {
            if let Some((since, _)) = &mut member.ready {
                *since = member.endpoint.started.at;
            }
        }

        if inherited.pool.awaits_incarnation {
            self.phase = Phase::HandingOver(Instant::now());
        } else if inherited.phase == WardPhase::Running {
            self.phase = Phase::Running;
        } else if inherited.phase != WardPhase::Starting {
            self.stop(self.run.spec.grace, Ended::new(ExitKind::Stopped));
        }
        self.end = (inherited.phase == WardPhase::Stopping).then(|| Ended::new(ExitKind::Stopped));
        self.settle(kind);
    }

    fn adopt_copy(&mut self, copy: CopyState) {
        let CopyState { incarnation, is_leaving, spare_ms, .. } = copy;
        // It may have been a newcomer.
        oom_score::make_usual(copy.process.pid, &self.run.incarnation.home.machine);
        let Ok(mut member) = self.launch(&self.run.clone(), Launch::Adopted(Box::new(copy))) else { return };
        member.incarnation = incarnation;

        match spare_ms {
            Some(time) => self.keep_spare(member, None, Duration::from_millis(time)),
            None if is_leaving => self.dismiss(member, self.run.spec.grace, self.run.time_for_last_calls()),
            None => self.members.push(member),
        }
    }
}
