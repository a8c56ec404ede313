//! The bodies of requests. A request that may be repeated is buffered, and all attempts share the buffer. Any
//! other request is streamed to one attempt at a time.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, request::Parts};
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt as _;
use tonic::{Status, body::Body};
use wardkeep_balance::{
    AttemptPhase,
    policy::{Plan, Reading, ReplicationPolicy},
};
use wardkeep_proto::{framing::Framing, protocol::http::message::HttpRequest, sync::Mutex};

use crate::{
    CallError,
    call::{
        PolledFrame,
        progress::Progress,
        streaming::{request_pause, unless_paused},
    },
};

/// The body of a request.
#[derive(Clone)]
pub(crate) enum Payload {
    /// Buffered completely. All attempts may send it.
    Shared(Bytes),
    /// Streamed to one attempt at a time.
    Once(Arc<Mutex<StreamedBody>>),
}

/// How much of a streamed body is kept. While the body is not larger, it can be sent again if a member has
/// not processed it.
const REPLAY_LIMIT: usize = 64 << 10;
/// The same, for a method with a `retryPolicy`.
const RETRY_LIMIT: usize = 1 << 20;

/// A body that is streamed to one attempt at a time.
#[derive(Default)]
pub(crate) struct StreamedBody {
    rest: Option<Body>,
    /// The chunks that have been read so far.
    kept: Vec<Bytes>,
    size: usize,
    /// How much is kept.
    limit: usize,
    /// The body is larger than what is kept, or reading it failed. It cannot be sent again.
    cannot_replay: bool,
    /// Why reading it has failed.
    failure: Option<Status>,
    /// Number of the attempt that may read the body: the latest one.
    turn: u32,
}

impl Payload {
    pub(crate) fn once(body: Body, has_retries: bool) -> Self {
        let limit = if has_retries { RETRY_LIMIT } else { REPLAY_LIMIT };
        Self::Once(Arc::new(Mutex::new(StreamedBody { rest: Some(body), limit, ..Default::default() })))
    }

    /// A body that has turned out to be a stream, after its `beginning` was read.
    fn begun(beginning: Bytes, rest: Body) -> Self {
        let size = beginning.len();
        let kept = if size == 0 { Vec::new() } else { vec![beginning] };
        let body = StreamedBody { rest: Some(rest), kept, size, limit: RETRY_LIMIT, ..Default::default() };
        Self::Once(Arc::new(Mutex::new(body)))
    }

    /// The plan of a call with this body. Only one attempt at a time can send a stream.
    pub(crate) fn plan(&self, of_method: &Plan) -> Plan {
        match self {
            Self::Shared(_) => *of_method,
            Self::Once(_) => Plan { policy: ReplicationPolicy::Single, ..*of_method },
        }
    }

    /// Whether another attempt can send the body from its beginning.
    pub(crate) fn can_be_resent(&self) -> bool {
        match self {
            Self::Shared(_) => true,
            Self::Once(passed) => !passed.lock().cannot_replay,
        }
    }

    /// Why a streamed body could not be read to its end.
    pub(crate) fn failure(&self) -> Option<Status> {
        let Self::Once(passed) = self else { return None };
        passed.lock().failure.clone()
    }

    /// Buffers a body of at most `limit` bytes. The body of a unary request is one chunk, which is not copied.
    /// If the method is not in the descriptors, the body may turn out to be a stream.
    //
    // Not `BodyExt::collect`, which allocates a list even for one chunk.
    pub(crate) async fn read(
        mut body: Body,
        limit: usize,
        method: &str,
        reading: Reading,
    ) -> Result<Self, CallError> {
        let (mut whole, mut framing) = (Bytes::new(), Framing::default());
        while framing.begun <= 1 {
            let frame = unless_paused(request_pause(reading, &framing), pin!(body.frame())).await;
            let chunk = match frame {
                Some(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
                Some(Some(Err(status))) => {
                    return Err(CallError::RequestUnreadable { method: method.to_owned(), status });
                }
                Some(None) => return Ok(Self::Shared(whole)),
                None => break,
            };
            if whole.len() + chunk.len() > limit {
                return Err(CallError::RequestTooLarge { method: method.to_owned(), limit });
            }
            if reading == Reading::Unknown {
                framing.feed(&chunk);
            }
            if whole.is_empty() {
                whole = chunk;
            } else if !chunk.is_empty() {
                // After the first time, this takes the buffer back without a copy.
                let mut longer = BytesMut::from(whole);
                // Room for the whole message, so that it is copied only once.
                let announced =
                    longer.first_chunk().map_or(0, |&[_, a, b, c, d]| u32::from_be_bytes([a, b, c, d]));
                longer
                    .reserve((announced as usize).saturating_add(5).min(limit).saturating_sub(longer.len()));
                longer.extend_from_slice(&chunk);
                whole = longer.freeze();
            }
        }
        Ok(Self::begun(whole, body))
    }
}

/// Headers that an attempt usually adds: the ID, the hops, the timeout and the user agent.
const ADDED_HEADERS: usize = 4;

/// What the requests of all attempts have in common.
pub(crate) struct Template {
    pub(crate) parts: Parts,
    /// Set if the call carries one. The payload is then the rest of its body.
    pub(crate) http: Option<Arc<HttpRequest>>,
    pub(crate) payload: Payload,
}

impl Template {
    pub(crate) fn is_in_memory(&self) -> bool {
        matches!(self.payload, Payload::Shared(_))
    }

    /// Makes the body for one attempt.
    pub(crate) fn body(&self, progress: Arc<Progress>) -> Body {
        if self.http.as_ref().is_some_and(|request| request.is_whole) {
            return Body::empty();
        }
        Body::new(Sending { payload: Some(self.payload.clone()), turn: 0, sent: 0, progress })
    }

    /// Makes the request for one attempt, which records its progress. It has no extensions, because
    /// only a channel of the user can read them.
    pub(crate) fn request(&self, progress: Arc<Progress>) -> http::Request<Body> {
        let Parts { method, uri, version, headers, .. } = &self.parts;
        let mut request = http::Request::new(self.body(progress));
        (*request.method_mut(), *request.uri_mut(), *request.version_mut()) =
            (method.clone(), uri.clone(), *version);
        // A clone would have no room for the added headers.
        let copy = request.headers_mut();
        if !headers.is_empty() {
            *copy = HeaderMap::try_with_capacity(headers.keys_len() + ADDED_HEADERS).unwrap_or_default();
        }
        headers.iter().for_each(|(name, value)| _ = copy.append(name, value.clone()));
        request
    }
}

impl StreamedBody {
    /// Reads the next chunk for the attempt whose `turn` it is. `sent` counts the chunks that it has sent.
    fn poll(&mut self, turn: u32, sent: &mut usize, cx: &mut Context<'_>) -> PolledFrame {
        // An attempt must send the whole body or none of it.
        if self.turn != turn || (self.cannot_replay && *sent == 0) {
            return Poll::Ready(Some(Err(Status::unavailable("another attempt sends this request now"))));
        }
        if let Some(chunk) = self.kept.get(*sent).filter(|_| !self.cannot_replay) {
            *sent += 1;
            return Poll::Ready(Some(Ok(Frame::data(chunk.clone()))));
        }
        let Some(rest) = self.rest.as_mut() else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(rest).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                *sent += 1;
                self.size += frame.data_ref().map_or(0, Bytes::len);
                // Trailers are not kept.
                self.cannot_replay |= self.size > self.limit || frame.is_trailers();
                if self.cannot_replay {
                    self.kept = Vec::new();
                } else {
                    self.kept.extend(frame.data_ref().cloned());
                }
            }
            Some(Err(status)) => (self.cannot_replay, self.failure) = (true, Some(status.clone())),
            None => self.rest = None,
        }
        Poll::Ready(frame)
    }
}

/// The body of an attempt's request.
struct Sending {
    /// `None` after its end.
    payload: Option<Payload>,
    /// For a streamed body: the turn of this attempt. 0 until it is first polled.
    turn: u32,
    /// For a streamed body: number of chunks that this attempt has sent.
    sent: usize,
    progress: Arc<Progress>,
}

impl HttpBody for Sending {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let this = &mut *self;
        let (frame, is_last) = match &this.payload {
            None => (None, true),
            Some(Payload::Shared(bytes)) => {
                ((!bytes.is_empty()).then(|| Ok(Frame::data(bytes.clone()))), true)
            }
            Some(Payload::Once(body)) => {
                this.progress.reached(AttemptPhase::Send);
                let mut body = body.lock();
                if this.turn == 0 {
                    body.turn += 1;
                    this.turn = body.turn;
                }
                let frame = ready!(body.poll(this.turn, &mut this.sent, cx));
                let is_last = frame.is_none();
                (frame, is_last)
            }
        };
        // A body that knows its end is not polled again.
        if is_last || this.is_end_stream() {
            // hyper sends what it polls. From here on, the attempt waits for the reply.
            this.progress.reached(AttemptPhase::Headers);
            this.payload = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let Some(Payload::Once(body)) = &self.payload else { return self.payload.is_none() };
        let body = body.lock();
        let caught_up = body.cannot_replay || self.sent >= body.kept.len();
        // It has no turn before it is polled.
        body.turn == self.turn
            && self.turn > 0
            && caught_up
            && body.rest.as_ref().is_none_or(Body::is_end_stream)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{Full, StreamBody};

    use super::*;

    fn body(chunks: &[&'static str]) -> Body {
        let frames: Vec<_> = chunks.iter().map(|c| Ok::<_, Status>(Frame::data(Bytes::from(*c)))).collect();
        Body::new(StreamBody::new(futures_util::stream::iter(frames)))
    }

    #[tokio::test]
    async fn a_request_is_read_up_to_its_limit_and_no_further() {
        let Ok(Payload::Shared(bytes)) =
            Payload::read(body(&["ab", "cd", "e"]), 5, "/m", Reading::Whole).await
        else {
            panic!("5 bytes fit into 5")
        };
        assert_eq!(bytes, "abcde");
        let refused = Payload::read(body(&["ab", "cd", "ef"]), 5, "/m", Reading::Whole).await.err();
        assert!(matches!(refused, Some(CallError::RequestTooLarge { limit: 5, .. })));
    }

    #[tokio::test]
    async fn a_single_chunk_is_not_copied() {
        let bytes = Bytes::from(vec![1; 100]);
        let Ok(Payload::Shared(read)) =
            Payload::read(Body::new(Full::new(bytes.clone())), 100, "/m", Reading::Whole).await
        else {
            panic!("100 bytes fit into 100")
        };
        assert_eq!(read.as_ptr(), bytes.as_ptr());
    }

    #[tokio::test]
    async fn a_body_that_was_not_begun_can_be_sent_by_the_next_attempt() {
        let template = template(&["x"]);
        drop(template.request(Arc::default()));
        let progress = Arc::new(Progress::default());
        let request = template.request(progress.clone());
        assert_eq!(progress.phase(), AttemptPhase::Connect);
        assert_eq!(request.into_body().collect().await.unwrap().to_bytes(), "x");
        assert_eq!(progress.phase(), AttemptPhase::Headers);
    }

    #[tokio::test]
    async fn a_request_has_been_sent_with_its_last_chunk() {
        let payload = Payload::once(Body::new(http_body_util::Full::from("x")), false);
        let template = Template { parts: http::Request::new(()).into_parts().0, http: None, payload };
        let progress = Arc::new(Progress::default());
        let mut body = template.request(progress.clone()).into_body();
        body.frame().await.unwrap().unwrap();
        assert!(body.is_end_stream());
        assert_eq!(progress.phase(), AttemptPhase::Headers);
    }

    fn template(chunks: &[&'static str]) -> Template {
        Template {
            parts: http::Request::new(()).into_parts().0,
            http: None,
            payload: Payload::once(body(chunks), false),
        }
    }

    async fn text(request: http::Request<Body>) -> Result<Bytes, Status> {
        Ok(request.into_body().collect().await?.to_bytes())
    }

    #[tokio::test]
    async fn the_next_attempt_sends_a_streamed_body_again_and_the_earlier_one_stops() {
        let template = template(&["a", "b", "c"]);
        let mut half = template.request(Arc::default()).into_body();
        assert_eq!(half.frame().await.unwrap().unwrap().into_data().unwrap(), "a");
        assert_eq!(text(template.request(Arc::default())).await.unwrap(), "abc");
        assert!(half.frame().await.unwrap().is_err(), "its turn is over");
        assert!(template.payload.can_be_resent());
        assert_eq!(text(template.request(Arc::default())).await.unwrap(), "abc");
    }

    #[tokio::test]
    async fn a_streamed_body_above_the_replay_limit_is_not_sent_again() {
        static LONG: [u8; REPLAY_LIMIT] = [b'x'; REPLAY_LIMIT];
        let template = template(&["a", std::str::from_utf8(&LONG).unwrap(), "b"]);
        assert_eq!(text(template.request(Arc::default())).await.unwrap().len(), REPLAY_LIMIT + 2);
        assert!(!template.payload.can_be_resent());
        assert!(text(template.request(Arc::default())).await.is_err());
    }
}
