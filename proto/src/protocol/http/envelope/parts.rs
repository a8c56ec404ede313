//! The gRPC messages of an envelope: how a body is cut into them, and put together again.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BufMut as _, Bytes};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as HttpBody, Frame};
use http_body_util::Full;
use memchr::memchr_iter;
use prost::{
    Message as _,
    encoding::{decode_varint, encode_varint, encoded_len_varint},
};
use tonic::{Status, body::Body};

use crate::{
    error::ERROR_ID_KEY,
    protocol::http::{
        FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PROTO,
        message::{HttpRequest, append},
    },
};

/// The flag and the length in front of a gRPC message.
const PREFIX_BYTES: usize = 5;

/// We send parts of less than half that.
const MAX_PART_BYTES: usize = 2 << 20;

// How protobuf begins the fields of a `Part`.
const METHOD_KEY: u8 = 1 << 3 | 2;
const TARGET_KEY: u8 = 2 << 3 | 2;
const HEADERS_KEY: u8 = 4 << 3 | 2;
const DATA_KEY: u8 = 5 << 3 | 2;
const IS_LAST_KEY: u8 = 7 << 3;

/// Less data is copied into its part. That is cheaper than a frame of its own.
const MIN_UNCOPIED_BYTES: usize = 4 << 10;

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// A message of an envelope. Nodes and proxies of different releases exchange it, so its tags must not change.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Part {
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
    pub(super) fn framed(&self) -> Bytes {
        let length = self.encoded_len();
        let mut message = Vec::with_capacity(PREFIX_BYTES + length);
        message.put_u8(0);
        message.put_u32(length as u32);
        self.encode_raw(&mut message);
        message.into()
    }
}

/// The gRPC message with which the envelope of a request begins. A node also hashes it for each request, so no `Part` is built.
pub fn first_part(request: &HttpRequest) -> Vec<u8> {
    let HttpRequest { method, target, headers, data, is_whole, .. } = request;
    let (method, target, fields) = (method.as_str(), target.as_str(), size_of_fields(headers));
    let root = if target.starts_with(['/', '*']) { "" } else { "/" };

    // The prefix, and the keys and lengths of the fields, take less than 32 bytes.
    let mut message = Vec::with_capacity(32 + method.len() + target.len() + fields + data.len());
    message.extend_from_slice(&[0; PREFIX_BYTES]);
    begin_field(&mut message, METHOD_KEY, method.len());
    message.extend_from_slice(method.as_bytes());
    begin_field(&mut message, TARGET_KEY, root.len() + target.len());
    message.extend(root.bytes());
    message.extend_from_slice(target.as_bytes());
    begin_field(&mut message, HEADERS_KEY, fields);
    append_fields(&mut message, headers);
    begin_field(&mut message, DATA_KEY, data.len());
    message.extend_from_slice(data);
    if *is_whole {
        message.extend_from_slice(&[IS_LAST_KEY, 1]);
    }

    let length = (message.len() - PREFIX_BYTES) as u32;
    message[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    message
}

/// Protobuf leaves out a field that is empty.
fn begin_field(message: &mut Vec<u8>, key: u8, length: usize) {
    if length > 0 {
        message.push(key);
        encode_varint(length as u64, message);
    }
}

/// An envelope with this `first` message, and then the `rest` of a body.
pub(super) fn body_of(first: Bytes, rest: Option<Body>, direction: Direction) -> Body {
    match rest {
        None => Body::new(Full::new(first)),
        Some(_) => Body::new(Parts { next: Some(first), rest, direction }),
    }
}

/// What stands in front of so many bytes of data, in a part that has nothing else.
fn prefix_of_data(length: usize) -> Bytes {
    let mut prefix = Vec::with_capacity(2 * PREFIX_BYTES);
    prefix.put_u8(0);
    prefix.put_u32((1 + encoded_len_varint(length as u64) + length) as u32);
    begin_field(&mut prefix, DATA_KEY, length);
    prefix.into()
}

/// If a part of this `length` has nothing but data: the length of that. `start` is as much of the part as has arrived.
fn length_of_data(start: &[u8], length: usize) -> Option<usize> {
    let mut field = start.strip_prefix(&[DATA_KEY])?;
    let data = usize::try_from(decode_varint(&mut field).ok()?).ok()?;
    (length.checked_sub(start.len() - field.len()) == Some(data)).then_some(data)
}

/// Writes headers or trailers as lines of `name:value`. No value can have a line feed.
pub fn write_fields(fields: &HeaderMap) -> Bytes {
    let mut lines = Vec::with_capacity(size_of_fields(fields));
    append_fields(&mut lines, fields);
    lines.into()
}

fn size_of_fields(fields: &HeaderMap) -> usize {
    fields.iter().map(|(name, value)| name.as_str().len() + value.len() + 2).sum()
}

fn append_fields(lines: &mut Vec<u8>, fields: &HeaderMap) {
    for (name, value) in fields {
        lines.extend_from_slice(name.as_str().as_bytes());
        lines.push(b':');
        lines.extend_from_slice(value.as_bytes());
        lines.push(b'\n');
    }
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
pub(super) fn malformed(what: &str) -> Status {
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

/// A request whose body fails is reset. A reply ends with the error in its trailers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Request,
    Reply,
}

/// The body of an envelope, made from that of an HTTP message.
struct Parts {
    next: Option<Bytes>,
    /// `None` after its end.
    rest: Option<Body>,
    direction: Direction,
}

impl HttpBody for Parts {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        if let Some(next) = self.next.take() {
            return Poll::Ready(Some(Ok(Frame::data(next))));
        }
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *rest).poll_frame(cx));

        let mut part = Part { is_last: true, ..Part::default() };
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => {
                part.data = data;
                part.is_last = rest.is_end_stream();
            }
            Some(Ok(Err(frame))) => part.trailers = frame.trailers_ref().map_or_default(write_fields),
            Some(Err(status)) if self.direction == Direction::Reply => {
                self.rest = None;
                let mut trailers = HeaderMap::new();
                return Poll::Ready(Some(
                    status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
                ));
            }
            Some(Err(status)) => return Poll::Ready(Some(Err(status))),
            None => {}
        }

        if part.is_last {
            self.rest = None;
        } else if part.data.len() >= MIN_UNCOPIED_BYTES {
            let prefix = prefix_of_data(part.data.len());
            self.next = Some(part.data);
            return Poll::Ready(Some(Ok(Frame::data(prefix))));
        }
        Poll::Ready(Some(Ok(Frame::data(part.framed()))))
    }
}

/// Reads the parts of an envelope. One that has nothing but data is given out in the pieces in which it arrives.
pub(super) struct Reader {
    body: Body,
    unread: Bytes,
    /// What is left of such a part.
    data_left: usize,
    /// It is given out when the envelope has ended. Those who count the call have to see that end.
    last: Option<Part>,
    /// Those of the envelope.
    trailers: Option<HeaderMap>,
}

impl Reader {
    pub(super) fn new(body: Body) -> Self {
        Self { body, unread: Bytes::new(), data_left: 0, last: None, trailers: None }
    }

    /// The next part. Do not ask for another after the last one.
    pub(super) async fn next(&mut self) -> Result<Part, Status> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Empty until the envelope has ended.
    pub(super) fn take_trailers(&mut self) -> HeaderMap {
        self.trailers.take().unwrap_or_default()
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Part, Status>> {
        let failure = loop {
            match self.take_part()? {
                Some(part) if part.is_last => self.last = Some(part),
                Some(part) => return Poll::Ready(Ok(part)),
                None => {}
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).map(|it| it.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => append(&mut self.unread, data),
                Some(Ok(Err(frame))) => {
                    self.trailers = frame.into_trailers().ok();
                    break None;
                }
                Some(Err(status)) => break Some(status),
                None => break None,
            }
        };
        let broken_off = || failure.unwrap_or_else(|| cut_short(self.trailers.as_ref()));
        Poll::Ready(self.last.take().ok_or_else(broken_off))
    }

    fn take_part(&mut self) -> Result<Option<Part>, Status> {
        if self.data_left > 0 {
            return Ok(self.take_data());
        }
        let Some(([_, length @ ..], start)) = self.unread.split_first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > MAX_PART_BYTES || self.last.is_some() {
            return Err(malformed("a part is too long, or follows the last one"));
        }

        if start.len() >= length {
            self.unread.advance(PREFIX_BYTES);
            let part = Part::decode(self.unread.split_to(length));
            return part.map(Some).map_err(|_| malformed("a part cannot be decoded"));
        }
        let Some(data) = length_of_data(start, length) else { return Ok(None) };
        self.unread.advance(PREFIX_BYTES + length - data);
        self.data_left = data;
        Ok(self.take_data())
    }

    fn take_data(&mut self) -> Option<Part> {
        let data = self.unread.split_to(self.data_left.min(self.unread.len()));
        self.data_left -= data.len();
        (!data.is_empty()).then(|| Part { data, ..Part::default() })
    }
}

/// The body of an HTTP message, taken out of its envelope.
pub(super) struct Content {
    data: Bytes,
    trailers: Option<HeaderMap>,
    /// `None` after the last part.
    rest: Option<Reader>,
}

impl Content {
    /// What follows the data of this part.
    pub(super) fn after(part: &Part, rest: Reader) -> Result<Self, Status> {
        Ok(Self { data: Bytes::new(), trailers: trailers_of(part)?, rest: (!part.is_last).then_some(rest) })
    }

    pub(super) fn preceded_by(self, data: Bytes) -> Self {
        Self { data, ..self }
    }
}

fn trailers_of(part: &Part) -> Result<Option<HeaderMap>, Status> {
    (!part.trailers.is_empty()).then(|| read_fields(&part.trailers)).transpose()
}

impl HttpBody for Content {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        while self.data.is_empty()
            && let Some(rest) = &mut self.rest
        {
            let part = ready!(rest.poll_next(cx))?;
            self.trailers = trailers_of(&part)?;
            self.data = part.data;
            if part.is_last {
                self.rest = None;
            }
        }
        if !self.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.data)))));
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none() && self.data.is_empty() && self.trailers.is_none()
    }
}
