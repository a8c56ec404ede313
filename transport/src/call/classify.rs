//! Turns the reply of a member into the outcome of its attempt. How far the reply is read depends on the
//! method. A reply that is inconsistent becomes an error.

use std::{collections::VecDeque, pin::pin, sync::atomic::Ordering::Relaxed};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tonic::{Status, body::Body};
use wardkeep_balance::{
    Cost,
    load::Departure,
    policy::{Reading, service_config},
    race::Pushback,
};
use wardkeep_proto::{
    Error,
    early_headers::{self, Decoder},
    error::OUTCOME_UNKNOWN,
    framing::Framing,
    headers::{BEGAN, FATE, GRPC_ACCEPT_ENCODING, GRPC_STATUS, RETRY_PUSHBACK, find_header},
};

use super::streaming::{reply_pause, unless_paused};
use crate::{
    AttemptError,
    call::{
        AttemptOutcome, PassThrough, attempt::RunningAttempt, decompress::Compression, loss,
        reply::error_within_message,
    },
    connection::{BAD_FLAG, NOT_ONE, Peer, end, is_timeout, unended},
    members::InFlight,
};

impl RunningAttempt {
    /// Reads the reply until it is clear whether it is a success.
    ///
    /// # Errors
    /// Fails if there is no usable reply.
    pub(super) async fn judge(
        &self,
        mut in_flight: InFlight,
        reply: Response<Body>,
    ) -> Result<AttemptOutcome, AttemptOutcome> {
        let (call, peer) = (&self.call, &self.link.peer);
        let (mut head, mut body) = reply.into_parts();
        // A trailers-only reply is complete. Anything after it is ignored.
        if find_header(&head.headers, &GRPC_STATUS).is_some() {
            in_flight.departure = Departure::Ended;
            self.read_node_trailers(&head.headers);
            let pushback = pushback(&head.headers);
            let failure = peer.failure(&mut head.headers, call.shared.settings.keeps_statuses);
            let reply = Response::from_parts(head, Body::empty());
            return Ok(self.settle(failure, pushback, reply, 0, Bytes::new()));
        }
        let accepted = find_header(&call.template.parts.headers, &GRPC_ACCEPT_ENCODING);
        let accepted = accepted.and_then(|text| text.to_str().ok()).filter(|_| call.rules.equal == 1);
        let (mut next, limit) = (None, call.shared.settings.max_reply_bytes);
        if call.rules.tied.is_some() && peer.trusted && head.headers.remove(BEGAN).is_some() {
            peer.check_head(&mut head, accepted)?;
            self.progress.begun.store(true, Relaxed);
            call.began.notify_one();
            next = Some(Box::pin(late_metadata(peer, &mut head.headers, &mut body)).await?);
        }
        if let Some(compression) = Compression::take_unwanted(&mut head.headers, accepted) {
            let first = next.take_if(|frame| frame.is_data()).and_then(|frame| frame.into_data().ok());
            body = compression.decode(&first.unwrap_or_default(), body, limit);
        }
        peer.check_head(&mut head, accepted)?;
        let mut framing = Framing::of(&head.headers);
        let (mut read, mut size) = (VecDeque::new(), 0);
        while !framing.bad_flag && (next.is_some() || !commits(call.method.plan.reading, &framing)) {
            if size > limit {
                return Err(AttemptError::ReplyTooLarge { uri: peer.uri.clone(), limit }.into());
            }
            let frame = match next.take() {
                Some(frame) => frame,
                None => {
                    let pause = reply_pause(call.method.plan.reading, &framing);
                    let frame = unless_paused(pause, pin!(next_frame(peer, &mut body))).await;
                    let Some(frame) = frame else { break };
                    frame?
                }
            };
            match frame.into_data() {
                Ok(chunk) => {
                    size += chunk.len();
                    framing.feed(&chunk);
                    if !chunk.is_empty() {
                        read.push_back(chunk);
                    }
                }
                Err(frame) => {
                    in_flight.departure = Departure::Answered;
                    let trailers = frame.into_trailers().unwrap_or_default();
                    return Ok(self.finish(head, read, framing, trailers));
                }
            }
        }
        if framing.bad_flag {
            return Err(peer.malformed(BAD_FLAG).into());
        }
        let mut body =
            PassThrough::new(read, body, framing, peer.clone(), call.context.clone(), call.allowed);
        body.expects_one = call.method.plan.unary;
        body.repeatable = call.method.plan.may_overlap();
        if call.method.streams_replies {
            body.frozen_at_start = self.link.until_frozen(self.patience_at_start());
        }
        body.keeps_status = call.shared.settings.keeps_statuses;
        in_flight.departure = Departure::Answered;
        (body.in_flight, body.frozen) = (Some(in_flight), self.link.until_frozen(std::time::Duration::ZERO));
        Ok(AttemptOutcome::Good(Response::from_parts(head, Body::new(body)), Bytes::new()))
    }

    /// The outcome of a reply that was read to its trailers.
    fn finish(
        &self,
        mut head: http::response::Parts,
        read: VecDeque<Bytes>,
        framing: Framing,
        mut trailers: HeaderMap,
    ) -> AttemptOutcome {
        let peer = &self.link.peer;
        self.read_node_trailers(&trailers);
        let pushback = pushback(&trailers);
        let failure = match end(peer, &mut trailers, &framing, self.call.shared.settings.keeps_statuses) {
            Ok(failure) => failure,
            Err(malformed) => return malformed.into(),
        };
        if failure.is_some() {
            peer.cover(&mut head.headers);
        }
        let answer = (self.call.rules.equal > 1).then(|| joined(&read));
        let end =
            error_within_message(&framing, &trailers).map_or_else(|| Ok(Frame::trailers(trailers)), Err);
        let body = StreamBody::new(stream::iter(read.into_iter().map(Frame::data).map(Ok).chain([end])));
        let reply = Response::from_parts(head, Body::new(body));
        self.settle(failure, pushback, reply, framing.complete, answer.unwrap_or_default())
    }

    /// Reads what a node reports in its trailers: how busy it is, and what a withdrawn attempt cost.
    pub(super) fn read_node_trailers(&self, trailers: &HeaderMap) {
        if !self.link.peer.trusted {
            return;
        }
        self.link.record_load(trailers);
        let text = find_header(trailers, &FATE).and_then(|value| value.to_str().ok());
        if let Some(cost) = text.and_then(Cost::read) {
            let _ = self.progress.cost.set(cost);
        }
    }

    /// The outcome of a complete reply, given the number of its messages and, for a quorum, their bytes.
    fn settle(
        &self,
        failure: Option<Error>,
        pushback: Option<Pushback>,
        reply: Response<Body>,
        messages: usize,
        answer: Bytes,
    ) -> AttemptOutcome {
        let peer = &self.link.peer;
        match failure {
            None if self.call.method.plan.unary && messages != 1 => peer.malformed(NOT_ONE).into(),
            None => AttemptOutcome::Good(reply, answer),
            Some(error) if is_timeout(&error) => AttemptError::TimedOut { uri: peer.uri.clone() }.into(),
            // With OUTCOME_UNKNOWN a node asks clients not to try again, because it does not know whether the
            // method may be repeated. This client knows, so it ignores that, unless a `retryPolicy` would repeat
            // a call that is not idempotent, or the attempt may still write.
            Some(error) => {
                let plan = &self.call.method.plan;
                let is_heeded = error.reason() != OUTCOME_UNKNOWN
                    || plan.is_sequential
                    || plan.retry.is_some() && !plan.repeatable();
                let pushback = pushback.filter(|_| is_heeded);
                AttemptOutcome::Refused(error, reply, pushback)
            }
        }
    }
}

async fn next_frame(peer: &Peer, body: &mut Body) -> Result<Frame<Bytes>, AttemptOutcome> {
    let status = match body.frame().await {
        Some(Ok(frame)) => return Ok(frame),
        Some(Err(status)) => status,
        None => return Err(unended(peer, body).into()),
    };
    Err(broken_reply(peer, &status))
}

/// The server had begun to answer, so it did process the request.
pub(super) fn broken_reply(peer: &Peer, cause: &Status) -> AttemptOutcome {
    let error = AttemptError::Transport { uri: peer.uri.clone(), cause: peer.cause(cause) };
    AttemptOutcome::Failed(error.into(), loss(cause).without_resend())
}

/// Reads what follows a head that only said that the work has begun. The late metadata is added to the head.
/// Returns the next frame: the data that came after the metadata, or the trailers if there is no metadata.
async fn late_metadata(
    peer: &Peer,
    head: &mut HeaderMap,
    body: &mut Body,
) -> Result<Frame<Bytes>, AttemptOutcome> {
    let mut late = Decoder::default();
    loop {
        match next_frame(peer, body).await?.into_data() {
            Ok(chunk) => {
                if let Some((metadata, rest)) = late.feed(chunk).map_err(|what| peer.malformed(what))? {
                    early_headers::merge(head, metadata);
                    return Ok(Frame::data(rest));
                }
            }
            Err(trailers) if late.is_untouched() => return Ok(trailers),
            Err(_) => return Err(peer.malformed("it ended inside its late metadata").into()),
        }
    }
}

/// Whether the reply has come far enough to be given to the caller before it has ended.
fn commits(reading: Reading, seen: &Framing) -> bool {
    match reading {
        Reading::Pass | Reading::Headers => true,
        Reading::Whole => false,
        Reading::Unknown => seen.begun > 1,
    }
}

fn joined(chunks: &VecDeque<Bytes>) -> Bytes {
    if chunks.len() == 1 {
        return chunks[0].clone();
    }
    let slices: Vec<&[u8]> = chunks.iter().map(AsRef::as_ref).collect();
    slices.concat().into()
}

pub(super) fn pushback(headers: &HeaderMap) -> Option<Pushback> {
    let value = find_header(headers, &RETRY_PUSHBACK)?;
    let pause = value.to_str().ok().and_then(service_config::pushback);
    Some(pause.map_or(Pushback::Stop, Pushback::After))
}
