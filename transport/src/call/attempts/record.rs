//! Describes the attempts of a call for the record of a proxy.

use http::Response;
use tonic::body::Body;
use wardkeep_balance::AttemptPhase;
use wardkeep_proto::{
    error::Code,
    headers::{CALL_ID, RUNS, WOULD_LIMIT, find_header, remove_header},
    protocol::http::message::HttpReply,
    requests::{Attempt, Run},
    v1::AttemptEnding,
};

use super::RunningAttempts;
use crate::{call::AttemptOutcome, originated_here, records::SentCall};

/// Notes how an attempt has ended, and takes out of its reply what the node has added for that.
pub(super) fn note_end(noted: &mut Attempt, outcome: &mut AttemptOutcome, is_node: bool) {
    noted.reply.code = Some(Code::Ok);
    if let Some(error) = outcome.error() {
        noted.reply.set_error(error);
    }
    noted.ending = match outcome {
        AttemptOutcome::Good(reply, _)
        | AttemptOutcome::Declined(_, reply)
        | AttemptOutcome::Refused(_, reply, _) => {
            noted.reply.http = HttpReply::status_of(reply).map(u16::from);
            if is_node {
                read_notes_of_node(noted, reply);
            }
            if noted.reply.is_failure() { AttemptEnding::Failed } else { AttemptEnding::Answered }
        }
        AttemptOutcome::Failed(..) => AttemptEnding::Lost,
    };
    if outcome.for_race(0).is_unbegun() {
        noted.ending = AttemptEnding::NotBegun;
    }
}

fn read_notes_of_node(noted: &mut Attempt, reply: &mut Response<Body>) {
    if let Some(report) = reply.extensions_mut().get_mut::<HttpReply>().and_then(|it| it.report.take()) {
        noted.runs = report.runs;
        noted.would_be_limited = report.would_be_limited;
        return;
    }

    let head = reply.headers_mut();
    noted.runs = remove_header(head, &RUNS).as_ref().and_then(Run::read);
    noted.would_be_limited = remove_header(head, &WOULD_LIMIT).is_some();
}

impl RunningAttempts {
    /// Call it once, when the call is over.
    pub(super) fn take_record(&mut self) -> SentCall {
        let call = &self.call;
        let mut attempts = std::mem::take(&mut self.noted);
        for (noted, begun) in attempts.iter_mut().zip(&self.begun) {
            noted.member = Some(begun.attempt.link.name.clone());
            noted.started_after = begun.attempt.started - call.started;
            noted.took = begun.end.as_ref().map_or_else(|| begun.attempt.started.elapsed(), |end| end.took);
            if let Some(resent_at) = begun.attempt.progress.resent_at.get() {
                let began = *resent_at - begun.attempt.started;
                let lost = Run { fault: Some((began, AttemptEnding::Lost)), ..Run::default() };
                noted.runs = Some(vec![lost, Run { began, ..Run::default() }]);
            }
            // An error of the channel is stored only if the caller gets it, so nobody could look up this ID.
            let undelivered = begun.outcome().and_then(AttemptOutcome::error);
            if let Some(error) = undelivered.filter(|error| originated_here(error)) {
                noted.reply.explain("", error.what());
            }
            if noted.ending == AttemptEnding::Unspecified {
                let is_sent = begun.attempt.progress.phase() > AttemptPhase::Connect;
                noted.ending = if is_sent { AttemptEnding::Cancelled } else { AttemptEnding::NotBegun };
            }
        }
        attempts.retain(|noted| !self.begun[noted.number as usize - 1].found_no_room);

        let request_id = call.context.request_id;
        let of_caller = || find_header(&call.template.parts.headers, &CALL_ID)?.to_str().ok()?.parse().ok();
        let id = call.id.or_else(of_caller).unwrap_or(request_id);
        SentCall {
            id,
            request_id,
            started: call.started,
            attempts,
            not_hedged: self.why_not_hedged().unwrap_or_default(),
            would_have: self.race.as_ref().map(|race| race.would_have).unwrap_or_default(),
        }
    }
}
