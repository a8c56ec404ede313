//! Reads the SETTINGS frame that an HTTP/2 server sends first (RFC 9113, sections 3.4 and 6.5).
//!
//! It tells the server's limits, and it proves that an HTTP/2 server is there. An accepted connection proves
//! nothing: the kernel also accepts connections for a frozen process, until the backlog is full.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{io::ReadBuf, sync::oneshot};
use wardkeep_proto::{
    hooked_io::{Hook, Hooked, IgnoreClosed, Polled},
    http2::MAX_FRAME_SIZE,
    tls::Io,
};

use crate::connection::BoxError;

/// Bytes of a frame's header: length, type, flags and stream ID.
const FRAME_HEADER: usize = 9;
const SETTINGS: u8 = 4;
const MAX_CONCURRENT_STREAMS: u16 = 3;
const MAX_HEADER_LIST_SIZE: u16 = 6;

/// The limits that the server has set. `None` means that it has set none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub(crate) max_streams: Option<u32>,
    pub(crate) max_header_bytes: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server does not speak HTTP/2")]
pub struct NotHttp2;

/// The bytes of the first frame, as far as they have arrived.
#[derive(Debug, Default)]
struct FirstFrame(Vec<u8>);

impl FirstFrame {
    /// Adds bytes. Returns the settings once the frame is complete, or an error if it is not a SETTINGS
    /// frame.
    fn feed(&mut self, bytes: &[u8]) -> Option<Result<Settings, NotHttp2>> {
        self.0.extend_from_slice(bytes);
        let &[a, b, c, kind, flags, ..] = self.0.first_chunk::<FRAME_HEADER>()?;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if kind != SETTINGS || flags != 0 || length > MAX_FRAME_SIZE || !length.is_multiple_of(6) {
            return Some(Err(NotHttp2));
        }
        let payload = self.0.get(FRAME_HEADER..FRAME_HEADER + length)?;
        let mut settings = Settings::default();
        for &[high, low, value @ ..] in payload.as_chunks::<6>().0 {
            let value = Some(u32::from_be_bytes(value));
            match u16::from_be_bytes([high, low]) {
                MAX_CONCURRENT_STREAMS => settings.max_streams = value,
                MAX_HEADER_LIST_SIZE => settings.max_header_bytes = value,
                _ => {}
            }
        }
        Some(Ok(settings))
    }
}

type SettingsResult = Result<Settings, BoxError>;

/// Reports the server's SETTINGS while a connection is read. All bytes are passed on unchanged.
pub(crate) struct SettingsReader {
    /// `None` once the SETTINGS have been reported.
    waiting: Option<(FirstFrame, oneshot::Sender<SettingsResult>)>,
}

impl SettingsReader {
    pub(crate) fn attach(io: Box<dyn Io>) -> (Hooked<Self>, oneshot::Receiver<SettingsResult>) {
        let (sender, receiver) = oneshot::channel();
        (Hooked { io, hook: Self { waiting: Some((FirstFrame::default(), sender)) } }, receiver)
    }

    fn report(&mut self, result: SettingsResult) {
        if let Some((_, sender)) = self.waiting.take() {
            // Sending fails if the caller has stopped waiting for this connection.
            let _ = sender.send(result);
        }
    }
}

impl Hook for SettingsReader {
    fn read(&mut self, io: Pin<&mut dyn Io>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Polled<()> {
        let Some((frame, _)) = self.waiting.as_mut().filter(|_| buf.remaining() > 0) else {
            return io.poll_read(cx, buf);
        };
        let before = buf.filled().len();
        if let Err(error) = ready!(io.poll_read(cx, buf)) {
            self.report(Err(io::Error::new(error.kind(), error.to_string()).into()));
            return Poll::Ready(Err(error));
        }
        let bytes = &buf.filled()[before..];
        if bytes.is_empty() {
            self.report(Err("the server closed the connection before it sent its SETTINGS".into()));
        } else if let Some(settings) = frame.feed(bytes) {
            self.report(settings.map_err(Into::into));
        }
        Poll::Ready(Ok(()))
    }

    fn write(&mut self, size: usize, write: impl FnOnce() -> Polled<usize>) -> Polled<usize> {
        IgnoreClosed.write(size, write)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// The SETTINGS of a server that allows 100 streams and 16 KiB of headers.
    const FRAME: [u8; 27] = [
        0, 0, 18, 4, 0, 0, 0, 0, 0, // frame header
        0, 3, 0, 0, 0, 100, // MAX_CONCURRENT_STREAMS
        0, 4, 0, 1, 0, 0, // INITIAL_WINDOW_SIZE
        0, 6, 0, 0, 64, 0, // MAX_HEADER_LIST_SIZE
    ];

    #[test]
    fn the_limits_of_the_server_are_read_however_the_bytes_are_split() {
        let expected = Settings { max_streams: Some(100), max_header_bytes: Some(16_384) };
        let bytes = [&FRAME[..], b"the next frame"].concat();
        for size in [1, 2, 9, 10, 26, 27, 100] {
            let mut frame = FirstFrame::default();
            let settings = bytes.chunks(size).find_map(|chunk| frame.feed(chunk));
            assert_eq!(settings, Some(Ok(expected)), "chunks of {size}");
        }
        assert_eq!(FirstFrame::default().feed(&[0, 0, 0, 4, 0, 0, 0, 0, 0]), Some(Ok(Settings::default())));
    }

    #[test]
    fn a_server_that_does_not_speak_http2_is_an_error() {
        for other in [&b"HTTP/1.1 400 Bad Request\r\n"[..], b"SSH-2.0-OpenSSH", b"-ERR unknown command"] {
            assert!(matches!(FirstFrame::default().feed(other), Some(Err(_))), "{other:?}");
        }
    }

    #[tokio::test]
    async fn data_sent_before_the_server_closed_is_read_even_after_a_failed_write() {
        let (ours, mut theirs) = tokio::io::duplex(64);
        theirs.write_all(b"the last call was 7").await.unwrap();
        drop(theirs);
        let mut io = SettingsReader::attach(Box::new(ours)).0;
        io.write_all(b"call 9").await.unwrap();
        let mut said = String::new();
        io.read_to_string(&mut said).await.unwrap();
        assert_eq!(said, "the last call was 7");
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..100), size in 1usize..40) {
            let mut frame = FirstFrame::default();
            let _ = bytes.chunks(size).find_map(|chunk| frame.feed(chunk));
        }
    }
}
