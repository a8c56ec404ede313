//! gRPC's length-prefixed framing: where the messages in a body begin and end.

use http::HeaderMap;

use crate::headers::{GRPC_ENCODING, find_header};

/// Counts the gRPC messages in a body as its bytes arrive. It does not store them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Framing {
    head: [u8; 5],
    head_len: usize,
    /// Bytes of the current message that have not arrived yet.
    missing: usize,
    /// Number of messages of which at least one byte has arrived.
    pub begun: usize,
    /// Number of messages that have arrived completely.
    pub complete: usize,
    /// Length of the longest message, in bytes. It is known before the message has arrived.
    pub longest: usize,
    /// Whether the head announces compression.
    encoded: bool,
    /// Whether a message had an invalid compression flag: neither 0, nor 1 in a reply that announces
    /// compression.
    pub bad_flag: bool,
}

impl Framing {
    /// For the body of a reply with these headers.
    pub fn of(head: &HeaderMap) -> Self {
        Self { encoded: encoding(head).is_some(), ..Default::default() }
    }

    /// Takes the next bytes of the body.
    pub fn feed(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.missing == 0 {
                if self.head_len == 0 {
                    self.begun += 1;
                    self.bad_flag |= bytes[0] > u8::from(self.encoded);
                }
                let taken = (self.head.len() - self.head_len).min(bytes.len());
                self.head[self.head_len..][..taken].copy_from_slice(&bytes[..taken]);
                self.head_len += taken;
                bytes = &bytes[taken..];
                if self.head_len < self.head.len() {
                    return;
                }
                self.head_len = 0;
                let [_, length @ ..] = self.head;
                self.missing = u32::from_be_bytes(length) as usize;
                self.longest = self.longest.max(self.missing);
            }
            let arrived = self.missing.min(bytes.len());
            self.missing -= arrived;
            bytes = &bytes[arrived..];
            if self.missing == 0 {
                self.complete += 1;
            }
        }
    }

    /// Whether no message is incomplete.
    pub fn is_whole(&self) -> bool {
        self.begun == self.complete
    }
}

/// The messages in a whole body, without their headers.
pub fn messages(mut body: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let ([_, length @ ..], rest) = body.split_first_chunk::<5>()?;
        let (message, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        body = rest;
        Some(message)
    })
}

/// The compression that these headers announce. `None` if messages are not compressed.
pub fn encoding(headers: &HeaderMap) -> Option<&http::HeaderValue> {
    find_header(headers, &GRPC_ENCODING).filter(|encoding| *encoding != "identity")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(length: u32) -> Vec<u8> {
        [&[0][..], &length.to_be_bytes(), &vec![7; length as usize]].concat()
    }

    #[test]
    fn messages_are_found_however_the_bytes_are_split() {
        let bytes = [message(3), message(0), message(10), message(1)].concat();
        let up_to_longest = message(3).len() + message(0).len() + 5;
        for piece in 1..=bytes.len() {
            let mut framing = Framing::default();
            let mut fed = 0;
            for chunk in bytes.chunks(piece) {
                framing.feed(chunk);
                fed += chunk.len();
                assert_eq!(framing.longest == 10, fed >= up_to_longest, "{piece}");
            }
            assert_eq!((framing.begun, framing.complete, framing.bad_flag), (4, 4, false), "{piece}");
        }
    }
}
