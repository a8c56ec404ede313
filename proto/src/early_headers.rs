//! Replies whose head is sent as soon as the work begins ([`BEGAN`]), before the handler has answered.
//!
//! Such a head says only that the work has begun. The handler's own headers follow as the first frame of the
//! body, in the form that gRPC-Web uses for trailers: the flag 0x80, a length (32 bits, big-endian), and
//! `name: value` lines.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, header};

#[cfg(doc)]
use crate::headers::BEGAN;

/// Maximum size of the headers frame, in bytes.
pub const LIMIT: usize = 16 << 10;

pub(crate) const FLAG: u8 = 0x80;

/// Encodes headers as a frame. `None` if they are longer than [`LIMIT`].
pub fn encode(headers: &HeaderMap) -> Option<Bytes> {
    const FLAG_AND_LENGTH: usize = 5;
    let length: usize = headers.iter().map(|(key, value)| key.as_str().len() + value.len() + 4).sum();
    let wire_length = u32::try_from(length).ok().filter(|_| length <= LIMIT)?;
    let mut frame = BytesMut::with_capacity(FLAG_AND_LENGTH + length);
    frame.put_u8(FLAG);
    frame.put_u32(wire_length);
    for (key, value) in headers {
        frame.put_slice(key.as_str().as_bytes());
        frame.put_slice(b": ");
        frame.put_slice(value.as_bytes());
        frame.put_slice(b"\r\n");
    }
    Some(frame.freeze())
}

/// Reads the headers frame at the beginning of a body.
#[derive(Debug, Default)]
pub struct Decoder {
    seen: BytesMut,
}

impl Decoder {
    /// Takes the next bytes of the body. Once the frame is complete, returns its headers and the bytes after
    /// it.
    ///
    /// # Errors
    /// Fails if the body does not begin with a valid headers frame. The text says what is wrong.
    pub fn feed(&mut self, chunk: Bytes) -> Result<Option<(HeaderMap, Bytes)>, &'static str> {
        self.seen.extend_from_slice(&chunk);
        if self.seen.first().is_some_and(|flag| *flag != FLAG) {
            return Err("an early head without the frame of metadata that has to follow it");
        }
        let Some([_, length @ ..]) = self.seen.first_chunk::<5>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > LIMIT {
            return Err("metadata of more than 16 KiB after an early head");
        }
        if self.seen.len() < 5 + length {
            return Ok(None);
        }
        let mut frame = std::mem::take(&mut self.seen).freeze();
        let mut lines = frame.split_to(5 + length);
        lines.advance(5);
        Ok(Some((parse(&lines)?, frame)))
    }

    /// Whether no byte of an incomplete frame is buffered, so that the body may end here.
    pub fn is_untouched(&self) -> bool {
        self.seen.is_empty()
    }
}

fn parse(lines: &[u8]) -> Result<HeaderMap, &'static str> {
    const BAD: &str = "invalid metadata after an early head";
    let mut map = HeaderMap::new();
    let mut rest = lines;
    while !rest.is_empty() {
        let end = rest.windows(2).position(|two| two == b"\r\n").ok_or(BAD)?;
        let (line, after) = (&rest[..end], &rest[end + 2..]);
        rest = after;
        let colon = line.iter().position(|byte| *byte == b':').ok_or(BAD)?;
        let name = HeaderName::from_bytes(&line[..colon]).map_err(|_| BAD)?;
        let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).map_err(|_| BAD)?;
        map.append(name, value);
    }
    Ok(map)
}

/// Adds the headers that came in the body to those of the head. The headers that define the reply itself
/// (`content-type` and the like) keep their values.
pub fn merge(head: &mut HeaderMap, mut late: HeaderMap) {
    // A head with `grpc-status` would be a trailers-only reply, which has no body.
    let status = HeaderName::from_static("grpc-status");
    let fixed =
        [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::CONNECTION, status];
    fixed.iter().for_each(|name| _ = late.remove(name));
    head.extend(late);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(lines: &[u8]) -> Vec<u8> {
        let mut frame = vec![FLAG];
        frame.extend(u32::try_from(lines.len()).unwrap().to_be_bytes());
        frame.extend(lines);
        frame
    }

    #[test]
    fn headers_are_read_however_the_bytes_are_split() {
        let mut bytes = frame(b"a: 1\r\nb-bin:AAA\r\na:  2 \r\n");
        bytes.extend(b"the rest");
        for size in [1, 2, 5, 7, 100] {
            let mut late = Decoder::default();
            let mut found = None;
            for chunk in bytes.chunks(size) {
                let chunk = Bytes::copy_from_slice(chunk);
                match &mut found {
                    None => found = late.feed(chunk).unwrap().map(|(map, rest)| (map, rest.to_vec())),
                    Some((_, rest)) => rest.extend(chunk),
                }
            }
            let (map, rest) = found.unwrap();
            assert_eq!(map.get_all("a").iter().collect::<Vec<_>>(), ["1", "2"]);
            assert_eq!((map["b-bin"].as_bytes(), rest.as_slice()), (&b"AAA"[..], &b"the rest"[..]));
        }
    }

    #[test]
    fn encoded_headers_can_be_decoded() {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-encoding", HeaderValue::from_static("gzip"));
        headers.append("a-bin", HeaderValue::from_static("AAE"));
        let frame = encode(&headers).unwrap();
        assert_eq!(&frame[..], b"\x80\x00\x00\x00\x21grpc-encoding: gzip\r\na-bin: AAE\r\n".as_slice());
        assert_eq!(Decoder::default().feed(frame).unwrap(), Some((headers.clone(), Bytes::new())));
        headers.insert("long", HeaderValue::try_from("x".repeat(LIMIT)).unwrap());
        assert_eq!(encode(&headers), None);
    }

    #[test]
    fn an_empty_frame_has_no_headers() {
        let (map, rest) = Decoder::default().feed(Bytes::from(frame(b""))).unwrap().unwrap();
        assert!(map.is_empty() && rest.is_empty());
    }

    #[test]
    fn invalid_frames_are_refused() {
        let fault = |bytes: Vec<u8>| Decoder::default().feed(Bytes::from(bytes)).unwrap_err();
        assert!(fault(vec![0, 0, 0, 0, 1, 7]).contains("without the frame"));
        assert!(fault(vec![FLAG, 0, 1, 0, 0, 0]).contains("16 KiB"));
        for lines in [&b"a: 1"[..], b"no colon\r\n", b"b\xffd: 1\r\n", b"a: \x01\r\n", b": 1\r\n"] {
            assert!(fault(frame(lines)).contains("invalid"), "{lines:?}");
        }
    }

    #[test]
    fn late_headers_do_not_replace_the_content_type() {
        let map = |pairs: &[(&'static str, &'static str)]| -> HeaderMap {
            pairs.iter().map(|(k, v)| (HeaderName::from_static(k), HeaderValue::from_static(v))).collect()
        };
        let mut head = map(&[("content-type", "application/grpc"), ("x", "old")]);
        merge(&mut head, map(&[("content-type", "text/html"), ("x", "new"), ("y", "1")]));
        assert_eq!(head, map(&[("content-type", "application/grpc"), ("x", "new"), ("y", "1")]));
    }

    proptest! {
        #[test]
        fn no_bytes_panic_or_are_kept_beyond_the_bound(bytes in prop::collection::vec(any::<u8>(), 0..200), size in 1usize..40) {
            let mut late = Decoder::default();
            for chunk in bytes.chunks(size) {
                match late.feed(Bytes::copy_from_slice(chunk)) {
                    Ok(None) => prop_assert!(late.seen.len() <= LIMIT + 5 + size),
                    _ => return Ok(()),
                }
            }
        }
    }
}
