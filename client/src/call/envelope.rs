//! Turns the envelope of an HTTP reply into the outcome of its attempt. Its head says how the request has ended, and the body
//! reaches the caller also if that is a failure.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Response, StatusCode};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use tonic::body::Body;
use wardkeep_proto::{error::Code, framing::Framing, load::Departure, protocol::http::client_error};

use crate::{
    balance::InFlight,
    call::{
        AttemptOutcome,
        attempt::RunningAttempt,
        classify::{next_frame, pushback},
    },
    connection::Peer,
};

impl RunningAttempt {
    /// `status` is that of the program's reply.
    ///
    /// # Errors
    /// Fails if the envelope breaks off before the head of that reply has arrived.
    pub(super) async fn judge_envelope(
        &self,
        mut in_flight: InFlight,
        status: StatusCode,
        reply: Response<Body>,
    ) -> Result<AttemptOutcome, AttemptOutcome> {
        let (mut head, mut body) = reply.into_parts();
        let peer = &self.link.peer;
        if self.link.custom.is_none() && self.link.translator.is_none() {
            body = with_first_part(peer, body).await?;
        }
        self.read_node_trailers(&head.headers);
        let failure = peer.failure(&mut head.headers, self.call.shared.settings.keeps_statuses);
        in_flight.departure = if failure.is_none() { Departure::Answered } else { Departure::Ended };
        // A reply that is still being sent is work.
        if body.size_hint().exact().is_none() {
            body = Body::new(body.map_frame(move |frame| {
                let _until_the_end = &in_flight;
                frame
            }));
        }
        let reply = Response::from_parts(head, body);
        // A copy that does not know the user redirects to a login, and does that faster than one that serves the page.
        let is_doubtful = !self.is_alone && status.is_redirection() && status != StatusCode::NOT_MODIFIED;
        Ok(match (failure, client_error(status)) {
            (Some(error), _) => {
                let pushback = pushback(reply.headers());
                AttemptOutcome::Refused(error, reply, pushback)
            }
            (None, Some(code)) => AttemptOutcome::Declined(code, reply),
            (None, None) if is_doubtful => AttemptOutcome::Declined(Code::Ok, reply),
            (None, None) => AttemptOutcome::Good(reply, Bytes::new()),
        })
    }
}

/// Waits for the first part, which is all of a short reply. If the node dies before, another can still answer.
async fn with_first_part(peer: &Peer, mut body: Body) -> Result<Body, AttemptOutcome> {
    let (mut read, mut framing) = (Vec::new(), Framing::default());
    while framing.complete == 0 {
        let frame = next_frame(peer, &mut body).await?;
        let chunk = frame.into_data().map_err(|_| peer.malformed("it ended before its head"))?;
        framing.feed(&chunk);
        read.push(Ok(Frame::data(chunk)));
    }
    Ok(Body::new(StreamBody::new(stream::iter(read).chain(BodyStream::new(body)))))
}
