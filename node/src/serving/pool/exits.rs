//! What follows when a copy has ended: whether it has failed, and when the next one may start.

use std::{ops::RangeInclusive, time::Duration};

use tokio::time::Instant;
use wardkeep_process::Protocol;
use wardkeep_proto::v1::{self, ExitKind};
use wardkeep_steward::Restart;

use super::{
    Phase, Pool, Progress,
    problems::{SHOWN_FOR, why_ended},
};
use crate::{
    serving::{copies::Endpoint, plan::Stage},
    ward::Ended,
};

/// The pause before the next start doubles with each copy that fails within [`STABLE_AFTER`] of being ready.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(10);
const STABLE_AFTER: Duration = Duration::from_secs(1);

impl Pool {
    /// Whether a process has ended well after good work, as workers do to be started again. That is no crash.
    fn has_recycled_itself(&self, number: u64, ended: &Ended) -> bool {
        let has_worked =
            self.ready().any(|it| it.endpoint.number == number && it.endpoint.state().has_answered);
        let is_started_again = self.is_up() && self.run.spec.restart == Restart::Permanent;
        ended.kind == ExitKind::Done && has_worked && is_started_again
    }

    pub(super) fn copy_ended(&mut self, number: u64, mut ended: Ended) {
        let is_our_shortage = ended.is_out_of_memory && self.run.incarnation.home.machine.has_reservations();
        if is_our_shortage {
            self.look_for_kills();
            self.end_trial(Progress::Hindered(why_ended(ended.error.as_ref()).to_owned()));
        }
        self.spare_ended(number);
        let has_recycled_itself = self.has_recycled_itself(number, &ended);
        if !has_recycled_itself {
            self.ended_in_trial(number, &ended);
        }
        self.leftovers.extend(ended.leftover.take());
        let Some(index) = self.members.iter().position(|member| member.endpoint.number == number) else {
            return;
        };
        let member = self.members.remove(index);
        self.publish_ready();
        if let Some(error) = ended.unclean_stop.take() {
            self.report_unclean_stop(&member.endpoint, error);
        }
        let mut exit = v1::CopyExit { copy: number, ..Default::default() };
        if has_recycled_itself {
            let calls = member.endpoint.state().total_calls;
            exit.text =
                format!("{} was recycled: it exited without an error after call {calls}", member.endpoint);
            return self.report(Some(exit));
        }
        if (member.stage == Stage::Leaving || ended.kind == ExitKind::Stopped) && ended.error.is_none() {
            let recycled =
                |why| v1::CopyExit { text: format!("{} was recycled: {why}", member.endpoint), ..exit };
            return self.report(member.worn_out.map(recycled));
        }
        if member.endpoint.state().has_just_failed() && !is_our_shortage {
            exit.requests = std::mem::take(&mut member.endpoint.state().lost);
        }
        match &mut self.end {
            // This is why the incarnation ends.
            Some(end) if member.is_stuck() && end.error.is_none() => {
                end.error = ended.error;
                self.report(Some(exit));
            }
            _ if self.phase == Phase::Down => {}
            // It has had earlier settings, or is no longer wanted. So its failure says nothing about the copies that start now.
            _ if member.stage == Stage::Leaving && member.ready.is_none() => {}
            _ => self.copy_failed(
                &member.endpoint.to_string(),
                exit,
                member.ready.map(|(since, _)| since),
                ended,
            ),
        }
    }

    /// A copy has outlasted its grace, or has failed in it. If the incarnation ends with it, that end says so.
    fn report_unclean_stop(&mut self, endpoint: &Endpoint, error: wardkeep_proto::Error) {
        if let Some(end) = &mut self.end {
            end.unclean_stop = Some(error);
            return;
        }
        let of = &self.run.incarnation;
        let error = error.at(&of.home.node, &of.ward, of.number);
        of.home.error_buffer.write(&error);
        self.report_event(v1::CopyExit {
            copy: endpoint.number,
            text: format!("{endpoint}: {}", error.what()),
            error: Some(error.into_proto()),
            is_unclean_stop: true,
            ..Default::default()
        });
    }

    /// A copy has ended on its own. If it was the last ready process, the incarnation ends with it, and the steward decides.
    pub(super) fn copy_failed(
        &mut self,
        name: &str,
        mut exit: v1::CopyExit,
        ready_since: Option<Instant>,
        ended: Ended,
    ) {
        let goes_on = self.outlook.restarts_in_place || self.gap.awaits_way_back();
        if self.is_up() && self.ready().next().is_none() && !goes_on {
            self.stop(self.run.spec.grace, ended);
            return self.report(Some(exit));
        }
        let (now, of) = (Instant::now(), &self.run.incarnation);
        let error = ended.error.map(|error| error.at(&of.home.node, &of.ward, of.number));
        error.iter().for_each(|error| of.home.error_buffer.write(error));
        let what = why_ended(error.as_ref());
        let then = if self.outlook.restarts_in_place { "" } else { ", and is replaced" };
        exit.text = format!("{name} has failed{then}: {what:.400}");
        if ready_since.is_none() {
            self.failed_start = Some(format!("new copies fail to start: {what:.400}; the node keeps trying"));
        } else {
            self.last_failures = [Some(now), self.last_failures[0]];
            if self.copies_keep_failing() {
                self.incident =
                    Some((format!("several copies have failed within a minute: {what:.400}"), now));
            }
        }
        // Its callers' failures count for some time. They are not seen to be calls to it, so only this explains them.
        if self.run.program.protocol == Protocol::None && !self.run.program.is_background() {
            self.incident = Some((format!("it has failed within the last minute: {what:.400}"), now));
        }
        if ready_since.is_some_and(|since| now - since > STABLE_AFTER) {
            self.backoff.failures = 0;
        } else {
            self.backoff.fail(now, PAUSES);
        }
        exit.error = error.map(|error| error.into_proto());
        self.publish_offer();
        self.report(Some(exit));
    }

    pub(super) fn copies_keep_failing(&self) -> bool {
        matches!(self.last_failures, [Some(last), Some(before)] if last - before < SHOWN_FOR && last.elapsed() < SHOWN_FOR)
    }
}
