//! Tells the table of wards about the copies of a pool, and about what has happened to them.

use wardkeep_proto::v1;
use wardkeep_server::secrets;

use super::{
    Member, Pool, event,
    problems::{self, Wording},
};
use crate::{serving::plan::Stage, ward::WardEvent};

impl Pool {
    /// Tells the table of wards about the copies, if there is news.
    pub(super) fn report(&mut self, exit: Option<v1::CopyExit>) {
        let Wording { ready, problem, notice, is_hopeless, status } = problems::describe(self);
        let to_replace = self.to_replace.filter(|_| self.is_up()).map_or(0, |(copy, _)| copy);
        let copies = v1::Copies {
            wanted: self.outlook.wanted as u32,
            ready: ready as u32,
            problem: problem
                .or_else(|| self.open_port())
                .filter(|_| self.is_up())
                .map_or_default(secrets::hidden),
            notice: notice.filter(|_| self.is_up()).map_or_default(secrets::hidden),
            cannot_start: is_hopeless && self.is_up(),
            to_replace,
            release: None,
            releases: None,
            keep_failing: self.copies_keep_failing(),
            containers: self.outlook.report.clone(),
            processes: self.ready().map(|it| it.endpoint.process("")).collect(),
            other_processes: self.other_processes(),
            no_room: self.no_room_for_second_copy().unwrap_or_default(),
            replaced: self.reported.replaced + u64::from(exit.is_some()),
            would_have_replaced: self.reported.would_have_replaced,
        };
        if self.is_up() {
            self.run.incarnation.set_status(status);
        }
        if !copies.problem.is_empty() && copies.problem != self.reported.problem {
            tracing::warn!(ward = %self.run.incarnation.ward, "{}", wardkeep_proto::text::clean(&copies.problem));
        }
        if !copies.notice.is_empty() && copies.notice != self.reported.notice {
            tracing::info!(ward = %self.run.incarnation.ward, "{}", wardkeep_proto::text::clean(&copies.notice));
        }
        if copies != self.reported || exit.is_some() {
            self.reported = copies;
            self.send_report(exit);
        }
    }

    /// Tells operators about something that does not count as the replacement of a copy.
    pub(super) fn report_event(&self, event: v1::CopyExit) {
        tracing::warn!(ward = %self.run.incarnation.ward, "{}", wardkeep_proto::text::clean(&event.text));
        self.send_report(Some(event));
    }

    fn send_report(&self, exit: Option<v1::CopyExit>) {
        let copies = Box::new(self.reported.clone());
        self.tell(WardEvent::Copies { slot: self.run.incarnation.slot, copies, exit: exit.map(Box::new) });
    }

    /// With `--observe`: makes one event for each copy that would have been replaced.
    pub(super) fn report_kept_copies(&mut self) {
        let mut news = Vec::new();
        for member in self.members.iter_mut().filter(|it| !it.is_reported_as_kept) {
            let Some(why) = member.endpoint.state().would_be_replaced.clone() else { continue };
            member.is_reported_as_kept = true;
            let text = format!("{} would have been replaced without --observe: it {why}", member.endpoint);
            news.push(event(member.endpoint.number, text));
        }

        for event in news {
            self.reported.would_have_replaced += 1;
            self.report_event(event);
        }
    }

    /// Why other machines can reach a copy.
    fn open_port(&self) -> Option<String> {
        self.ready().find_map(|member| member.endpoint.state().open_port.clone())
    }

    /// See [`v1::Copies::other_processes`].
    fn other_processes(&self) -> Vec<v1::CopyProcess> {
        let of_member = |member: &Member| match member.stage {
            Stage::Ready => None,
            Stage::Starting => Some(member.endpoint.process("starting")),
            Stage::Leaving => Some(member.endpoint.process("finishing its work")),
        };
        let on_trial = self.trial_members().map(|it| it.endpoint.process("part of a trial"));
        let spares = self.spares.iter().map(|it| it.member.endpoint.process("serving old assets"));
        self.members.iter().filter_map(of_member).chain(on_trial).chain(spares).collect()
    }
}
