//! An HTTP request or reply as the body of a gRPC call.
//!
//! Each message is a [`Part`]. The first has the head, and as much of the body as had arrived. The application's headers are
//! inside it, so they never mix with ours.
//!
//! The head of a reply's envelope says how the request has ended ([`write_ending`](super::write_ending)), and the body follows
//! although that is a gRPC status. After `100 Continue`, the trailers say it instead. Other trailers mean that the reply has broken off.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::{BodyExt as _, Full};
use memchr::memchr_iter;
use prost::Message as _;
use tokio::time::timeout;
use tonic::{Status, body::Body};

use crate::{
    error::ERROR_ID_KEY,
    protocol::http::{FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PROTO},
};

/// The flag and the length in front of a gRPC message.
const PREFIX_BYTES: usize = 5;

/// We send parts of less than half that.
const MAX_PART_BYTES: usize = 2 << 20;

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// A message of an envelope. Nodes and proxies of different releases exchange it, so its tags must not change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Part {
    /// In the head of a request.
    #[prost(bytes = "bytes", tag = "1")]
    pub method: Bytes,
    /// In the head of a request: the path and the query.
    #[prost(bytes = "bytes", tag = "2")]
    pub target: Bytes,
    /// In the head of a reply. 100 asks for the body of the request, and the real head follows.
    #[prost(uint32, tag = "3")]
    pub status: u32,
    /// In a head. See [`write_fields`].
    #[prost(bytes = "bytes", tag = "4")]
    pub headers: Bytes,
    /// Bytes of the body, or of the connection after an upgrade.
    #[prost(bytes = "bytes", tag = "5")]
    pub data: Bytes,
    /// In the last part. See [`write_fields`].
    #[prost(bytes = "bytes", tag = "6")]
    pub trailers: Bytes,
    /// Without such a part, the message has broken off.
    #[prost(bool, tag = "7")]
    pub is_last: bool,
}

impl Part {
    /// The part as a gRPC message.
    pub fn framed(&self) -> Bytes {
        let length = self.encoded_len();
        let mut message = Vec::with_capacity(PREFIX_BYTES + length);
        message.put_u8(0);
        message.put_u32(length as u32);
        self.encode_raw(&mut message);
        message.into()
    }

    /// The first part of an envelope that is in memory.
    pub fn first_of(envelope: &[u8]) -> Option<Self> {
        Self::decode(crate::framing::messages(envelope).next()?).ok()
    }

    /// The path of a request.
    pub fn path(&self) -> &str {
        let path = self.target.split(|byte| *byte == b'?').next().unwrap_or_default();
        str::from_utf8(path).unwrap_or_default()
    }

    /// Adds what a body gives within `patience`, until there are `limit` bytes.
    ///
    /// # Errors
    /// Fails if the body does.
    pub async fn fill<B>(&mut self, body: &mut B, limit: usize, patience: Duration) -> Result<(), B::Error>
    where
        B: HttpBody<Data = Bytes> + Unpin,
    {
        self.is_last = body.is_end_stream();
        if self.is_last || limit == 0 {
            return Ok(());
        }
        let read = async {
            while !self.is_last && self.data.len() < limit {
                let frame = body.frame().await.transpose()?;
                self.add(frame, body.is_end_stream());
            }
            Ok(())
        };
        timeout(patience, read).await.unwrap_or(Ok(()))
    }

    /// Adds the next frame of a body. `None` is its end.
    fn add(&mut self, frame: Option<Frame<Bytes>>, is_end: bool) {
        self.is_last = true;
        match frame.map(Frame::into_data) {
            Some(Ok(data)) => {
                self.data = joined(std::mem::take(&mut self.data), data);
                self.is_last = is_end;
            }
            Some(Err(frame)) => self.trailers = frame.trailers_ref().map(write_fields).unwrap_or_default(),
            None => {}
        }
    }

    /// An envelope with this part, and then the rest of a body. `broken` makes the error if that fails.
    pub fn followed_by<B>(self, rest: B, broken: fn(B::Error) -> Status) -> Body
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    {
        if self.is_last {
            return Body::new(Full::new(self.framed()));
        }
        Body::new(Wrapped { first: Some(self.framed()), rest: Some(rest), broken })
    }
}

fn joined(before: Bytes, more: Bytes) -> Bytes {
    if before.is_empty() {
        return more;
    }
    // After the first time, this takes the buffer back without a copy.
    let mut both = BytesMut::from(before);
    both.extend_from_slice(&more);
    both.freeze()
}

/// Writes headers or trailers as lines of `name:value`. No value can have a line feed.
pub fn write_fields(fields: &HeaderMap) -> Bytes {
    let size = fields.iter().map(|(name, value)| name.as_str().len() + value.len() + 2).sum();
    let mut lines = Vec::with_capacity(size);
    for (name, value) in fields {
        lines.extend_from_slice(name.as_str().as_bytes());
        lines.push(b':');
        lines.extend_from_slice(value.as_bytes());
        lines.push(b'\n');
    }
    lines.into()
}

/// Reads what [`write_fields`] has written.
///
/// # Errors
/// Fails if a name or a value is not valid.
pub fn read_fields(lines: &Bytes) -> Result<HeaderMap, Status> {
    let read = || {
        let mut fields = HeaderMap::try_with_capacity(memchr_iter(b'\n', lines).count()).ok()?;
        let mut start = 0;
        for end in memchr_iter(b'\n', lines).chain([lines.len()]) {
            let line = &lines[start..end];
            start = end + 1;
            if line.is_empty() {
                continue;
            }

            let colon = line.iter().position(|byte| *byte == b':')?;
            let name = field_name(&line[..colon])?;
            let value = HeaderValue::from_maybe_shared(lines.slice_ref(&line[colon + 1..])).ok()?;
            fields.try_append(name, value).ok()?;
        }
        Some(fields)
    };
    read().ok_or_else(|| malformed("a header is not valid"))
}

/// A name that is not standard needs memory of its own, unless it is one of those that each request has.
fn field_name(name: &[u8]) -> Option<HeaderName> {
    match name {
        b"x-forwarded-for" => Some(FORWARDED_FOR),
        b"x-forwarded-host" => Some(FORWARDED_HOST),
        b"x-forwarded-proto" => Some(FORWARDED_PROTO),
        _ => HeaderName::from_bytes(name).ok(),
    }
}

/// The error of an envelope that none of our programs has made.
pub fn malformed(what: &str) -> Status {
    Status::invalid_argument(format!("this is no HTTP message: {what}"))
}

/// It has the ID of the error in the trailers of the envelope.
fn cut_short(trailers: Option<&HeaderMap>) -> Status {
    let mut status = Status::unavailable("the HTTP message was cut short");
    if let Some(id) = trailers.and_then(|it| it.get(ERROR_ID_KEY)?.to_str().ok()?.parse().ok()) {
        status.metadata_mut().insert(ERROR_ID_KEY, id);
    }
    status
}

/// The body of an envelope, made from that of an HTTP message.
struct Wrapped<B: HttpBody> {
    first: Option<Bytes>,
    /// `None` after its end.
    rest: Option<B>,
    broken: fn(B::Error) -> Status,
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for Wrapped<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let this = &mut *self;
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let Some(rest) = &mut this.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *rest).poll_frame(cx)).transpose().map_err(this.broken)?;
        let mut part = Part::default();
        part.add(frame, rest.is_end_stream());
        if part.is_last {
            this.rest = None;
        }
        Poll::Ready(Some(Ok(Frame::data(part.framed()))))
    }
}

/// Reads the parts of an envelope.
pub struct Reader {
    body: Body,
    unread: Bytes,
    /// It is given out when the envelope has ended. Those who count the call have to see that end.
    last: Option<Part>,
    /// Those of the envelope.
    pub trailers: Option<HeaderMap>,
}

impl Reader {
    /// Reads the body of a gRPC call.
    pub fn new(body: Body) -> Self {
        Self { body, unread: Bytes::new(), last: None, trailers: None }
    }

    /// The next part. Do not ask for another after the last one.
    ///
    /// # Errors
    /// Fails if the envelope breaks off or is not valid.
    pub async fn next(&mut self) -> Result<Part, Status> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Part, Status>> {
        loop {
            match self.take_part()? {
                Some(part) if part.is_last => self.last = Some(part),
                Some(part) => return Poll::Ready(Ok(part)),
                None => {}
            }
            let failure =
                match ready!(Pin::new(&mut self.body).poll_frame(cx)).map(|it| it.map(Frame::into_data)) {
                    Some(Ok(Ok(data))) => {
                        self.unread = joined(std::mem::take(&mut self.unread), data);
                        continue;
                    }
                    Some(Ok(Err(frame))) => {
                        self.trailers = frame.into_trailers().ok();
                        None
                    }
                    Some(Err(status)) => Some(status),
                    None => None,
                };
            let broken_off = || failure.unwrap_or_else(|| cut_short(self.trailers.as_ref()));
            return Poll::Ready(self.last.take().ok_or_else(broken_off));
        }
    }

    fn take_part(&mut self) -> Result<Option<Part>, Status> {
        let Some([_, length @ ..]) = self.unread.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > MAX_PART_BYTES || self.last.is_some() {
            return Err(malformed("a part is too long, or follows the last one"));
        }
        if self.unread.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        self.unread.advance(PREFIX_BYTES);
        Part::decode(self.unread.split_to(length))
            .map(Some)
            .map_err(|_| malformed("a part cannot be decoded"))
    }
}

/// The body of an HTTP message, taken out of its envelope.
pub struct Content {
    data: Bytes,
    trailers: Bytes,
    /// `None` after the last part.
    rest: Option<Box<Reader>>,
}

impl Content {
    /// The body that begins in this part. `rest` is not needed if that is the last one.
    pub fn new(first: &Part, rest: Option<Reader>) -> Self {
        let rest = if first.is_last { None } else { rest.map(Box::new) };
        Self { data: first.data.clone(), trailers: first.trailers.clone(), rest }
    }
}

impl HttpBody for Content {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        while self.data.is_empty()
            && let Some(rest) = &mut self.rest
        {
            let part = ready!(rest.poll_next(cx))?;
            self.data = part.data;
            self.trailers = part.trailers;
            if part.is_last {
                self.rest = None;
            }
        }
        if !self.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.data)))));
        }
        let trailers = std::mem::take(&mut self.trailers);
        Poll::Ready((!trailers.is_empty()).then(|| read_fields(&trailers).map(Frame::trailers)))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none() && self.data.is_empty() && self.trailers.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        // A message with a length cannot have trailers in HTTP/1.1.
        if self.rest.is_none() && self.trailers.is_empty() {
            return SizeHint::with_exact(self.data.len() as u64);
        }
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use http_body_util::StreamBody;

    use super::*;

    fn body(frames: impl IntoIterator<Item = Frame<Bytes>>) -> Body {
        Body::new(StreamBody::new(stream::iter(Vec::from_iter(frames.into_iter().map(Ok::<_, Status>)))))
    }

    async fn content(envelope: &[u8], chunk: usize) -> Result<(Bytes, Option<HeaderMap>), Status> {
        let mut reader = Reader::new(body(envelope.chunks(chunk).map(|it| Frame::data(it.to_vec().into()))));
        let collected = Content::new(&reader.next().await?, Some(reader)).collect().await?;
        let trailers = collected.trailers().cloned();
        Ok((collected.to_bytes(), trailers))
    }

    #[tokio::test]
    async fn a_message_arrives_whole_however_it_is_cut_or_fails() {
        let trailers =
            HeaderMap::from_iter([(http::header::ETAG, HeaderValue::from_bytes(b"a:\xff").unwrap())]);
        let frames = ["one", "", "two", "three"].map(|text| Frame::data(text.into()));
        let mut rest = body(frames.into_iter().chain([Frame::trailers(trailers.clone())]));
        let mut first = Part { status: 200, ..Part::default() };
        first.fill(&mut rest, 4, Duration::from_secs(60)).await.unwrap();
        assert_eq!((&first.data[..], first.is_last), (&b"onetwo"[..], false));
        let envelope = first.followed_by(rest, |status| status).collect().await.unwrap().to_bytes();
        for size in 1..envelope.len() {
            assert_eq!(
                content(&envelope, size).await.unwrap(),
                ("onetwothree".into(), Some(trailers.clone()))
            );
            content(&envelope[..size], 7).await.unwrap_err();
        }
    }
}
