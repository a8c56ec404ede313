//! Turns an HTTP reply into the outcome of its attempt. The reply reaches the caller also if it is a failure.

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tonic::body::Body;
use wardkeep_balance::load::Departure;
use wardkeep_proto::{
    error::Code,
    protocol::http::{client_error, message::HttpReply},
};

use crate::{
    call::{AttemptOutcome, attempt::RunningAttempt, classify::pushback},
    members::InFlight,
};

impl RunningAttempt {
    /// `status` is that of the program's reply.
    pub(super) fn judge_http(
        &self,
        mut in_flight: InFlight,
        status: StatusCode,
        mut reply: Response<Body>,
    ) -> AttemptOutcome {
        let link = &self.link;
        if let Some(head) = reply.extensions_mut().get_mut::<HttpReply>() {
            head.member = Some(link.name.clone());
            if let Some(report) = &head.report {
                link.told_load(report.load);
            }
        }
        self.read_node_trailers(reply.headers());
        let failure = link.peer.failure(reply.headers_mut(), self.call.shared.settings.keeps_statuses);

        in_flight.departure = if failure.is_none() { Departure::Answered } else { Departure::Ended };
        // A reply that is still being sent is work.
        if reply.body().size_hint().exact().is_none() {
            let body = std::mem::take(reply.body_mut()).map_frame(move |frame| {
                let _until_the_end = &in_flight;
                frame
            });
            *reply.body_mut() = Body::new(body);
        }

        // A copy that does not know the user redirects to a login, and does that faster than one that serves the page.
        let is_doubtful = !self.is_alone && status.is_redirection() && status != StatusCode::NOT_MODIFIED;
        match (failure, client_error(status)) {
            (Some(error), _) => {
                let pushback = pushback(reply.headers());
                AttemptOutcome::Refused(error, reply, pushback)
            }
            (None, Some(code)) => AttemptOutcome::Declined(code, reply),
            (None, None) if is_doubtful => AttemptOutcome::Declined(Code::Ok, reply),
            (None, None) => AttemptOutcome::Good(reply, Bytes::new()),
        }
    }
}
