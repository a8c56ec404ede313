//! Decompresses replies for callers that cannot. grpcio compresses whatever the caller accepts.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes, BytesMut};
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use futures_util::stream;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    framing::encoding,
    headers::{GRPC_ENCODING, GRPC_STATUS},
};

use crate::connection::accepts;

/// Bytes before each message: whether it is compressed, and its length.
const HEADER: usize = 5;

#[derive(Clone, Copy)]
pub(super) enum Compression {
    Gzip,
    /// What gRPC calls `deflate`.
    Zlib,
}

impl Compression {
    /// Takes the encoding out of the head of a reply, if it is not `accepted` and can be decoded here.
    pub(super) fn take_unwanted(head: &mut HeaderMap, accepted: Option<&str>) -> Option<Self> {
        let found = match encoding(head)?.to_str().ok().filter(|name| !accepts(accepted, name))? {
            "gzip" => Self::Gzip,
            "deflate" => Self::Zlib,
            _ => return None,
        };
        head.remove(GRPC_ENCODING);
        Some(found)
    }

    /// The body with plain messages of at most `limit` bytes. `first` is what has been read of it.
    pub(super) fn decode(self, first: &[u8], body: Body, limit: usize) -> Body {
        let frames = stream::unfold(Some((BytesMut::from(first), body)), move |state| async move {
            let (mut buffer, mut body) = state?;
            loop {
                match self.next_message(&mut buffer, limit) {
                    Ok(Some(message)) => return Some((Ok(Frame::data(message)), Some((buffer, body)))),
                    Ok(None) => {}
                    Err(status) => return Some((trailers(&status), None)),
                }
                match body.frame().await?.map(Frame::into_data) {
                    Ok(Ok(chunk)) => buffer.extend_from_slice(&chunk),
                    Ok(Err(end)) if buffer.is_empty() || end.trailers_ref().is_some_and(has_failed) => {
                        return Some((Ok(end), None));
                    }
                    Ok(Err(_)) => {
                        return Some((trailers(&Status::internal("the reply ends inside a message")), None));
                    }
                    Err(error) => return Some((Err(error), None)),
                }
            }
        });
        Body::new(StreamBody::new(frames))
    }

    /// Takes the first message from the buffer, if it is complete.
    fn next_message(self, buffer: &mut BytesMut, limit: usize) -> Result<Option<Bytes>, Status> {
        let too_large = || Status::resource_exhausted(format!("a reply has more than {limit} bytes"));
        let Some(&[flag, ref length @ ..]) = buffer.first_chunk::<HEADER>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > limit {
            return Err(too_large());
        }
        if buffer.len() < HEADER + length {
            return Ok(None);
        }
        let mut message = buffer.split_to(HEADER + length).freeze();
        if flag != 1 {
            return Ok(Some(message));
        }
        message.advance(HEADER);
        let decoder: Box<dyn Read> = match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(&*message)),
            Self::Zlib => Box::new(ZlibDecoder::new(&*message)),
        };
        let mut plain = vec![0; HEADER];
        let unreadable =
            |error: io::Error| Status::internal(format!("a reply cannot be decompressed: {error}"));
        let length =
            decoder.take((limit as u64).saturating_add(1)).read_to_end(&mut plain).map_err(unreadable)?;
        let length = u32::try_from(length).ok().filter(|_| length <= limit).ok_or_else(too_large)?;
        plain[1..HEADER].copy_from_slice(&length.to_be_bytes());
        Ok(Some(plain.into()))
    }
}

fn has_failed(trailers: &HeaderMap) -> bool {
    trailers.get(GRPC_STATUS).is_some_and(|status| status != "0")
}

/// Ends the reply as the caller's own library would. An error of the body would mean that the connection has failed.
fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn message(flag: u8, bytes: &[u8]) -> Vec<u8> {
        [&[flag][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        message(1, &encoder.finish().unwrap())
    }

    /// The data and the status of a body that arrives byte by byte.
    async fn decoded(bytes: Vec<u8>) -> (Vec<u8>, String) {
        ended_with(bytes, Status::ok("")).await
    }

    async fn ended_with(bytes: Vec<u8>, end: Status) -> (Vec<u8>, String) {
        let data = bytes.into_iter().map(|byte| Ok(Frame::data(Bytes::from(vec![byte]))));
        let body = Body::new(StreamBody::new(stream::iter(data.chain([trailers(&end)]))));
        let all = Compression::Gzip.decode(&[], body, 1_000).collect().await.unwrap();
        let status = all.trailers().unwrap()["grpc-status"].to_str().unwrap().to_owned();
        (all.to_bytes().to_vec(), status)
    }

    #[tokio::test]
    async fn compressed_and_plain_messages_may_alternate() {
        let sent = [gzip(b"one"), message(0, b"two"), gzip(&[7; 1_000])].concat();
        let plain = [message(0, b"one"), message(0, b"two"), message(0, &[7; 1_000])].concat();
        assert_eq!(decoded(sent).await, (plain, "0".to_owned()));
    }

    #[tokio::test]
    async fn a_message_that_is_too_large_damaged_or_cut_ends_the_reply() {
        assert_eq!(decoded(gzip(&[0; 1_001])).await.1, "8");
        assert_eq!(decoded(message(1, b"not gzip")).await.1, "13");
        assert_eq!(decoded(gzip(b"one")[..9].to_vec()).await.1, "13");
        assert_eq!(ended_with(gzip(b"one")[..9].to_vec(), Status::unavailable("")).await.1, "14");
    }
}
