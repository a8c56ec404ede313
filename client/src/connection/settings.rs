//! Reads the SETTINGS frame that an HTTP/2 server sends first (RFC 9113, sections 3.4 and 6.5).
//!
//! It tells the server's limits, and it proves that an HTTP/2 server is there. An accepted connection proves
//! nothing: the kernel also accepts connections for a frozen process, until the backlog is full.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};
use tokio::sync::oneshot;
use wardkeep_proto::http2::MAX_FRAME_SIZE;

use crate::connection::{BoxError, Io};

/// Bytes of a frame's header: length, type, flags and stream ID.
const FRAME_HEADER: usize = 9;
const SETTINGS: u8 = 4;
const MAX_CONCURRENT_STREAMS: u16 = 3;
const MAX_HEADER_LIST_SIZE: u16 = 6;

/// The limits that the server has set. `None` means that it has set none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) max_streams: Option<u32>,
    pub(crate) max_header_bytes: Option<u32>,
}

/// The bytes of the first frame, as far as they have arrived.
#[derive(Debug, Default)]
struct FirstFrame(Vec<u8>);

impl FirstFrame {
    /// Adds bytes. Returns the settings once the frame is complete, or an error if it is not a SETTINGS
    /// frame.
    fn feed(&mut self, bytes: &[u8]) -> Option<Result<Settings, &'static str>> {
        self.0.extend_from_slice(bytes);
        let &[a, b, c, kind, flags, ..] = self.0.first_chunk::<FRAME_HEADER>()?;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if kind != SETTINGS || flags != 0 || length > MAX_FRAME_SIZE || !length.is_multiple_of(6) {
            return Some(Err("the server does not speak HTTP/2"));
        }
        let payload = self.0.get(FRAME_HEADER..FRAME_HEADER + length)?;
        let mut settings = Settings::default();
        for setting in payload.chunks_exact(6) {
            let &[high, low, ref value @ ..] = setting else { continue };
            let value = value.try_into().ok().map(u32::from_be_bytes);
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

/// A connection that reports the server's SETTINGS while it is read. All bytes are passed on unchanged.
pub(crate) struct SettingsReader {
    io: Box<dyn Io>,
    /// `None` once the SETTINGS have been reported.
    waiting: Option<(FirstFrame, oneshot::Sender<SettingsResult>)>,
}

impl SettingsReader {
    pub(crate) fn new(io: Box<dyn Io>) -> (Self, oneshot::Receiver<SettingsResult>) {
        let (sender, receiver) = oneshot::channel();
        (Self { io, waiting: Some((FirstFrame::default(), sender)) }, receiver)
    }

    fn report(&mut self, result: SettingsResult) {
        if let Some((_, sender)) = self.waiting.take() {
            // Sending fails if the caller has stopped waiting for this connection.
            let _ = sender.send(result);
        }
    }
}

impl Read for SettingsReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let Some((frame, _)) = this.waiting.as_mut().filter(|_| buf.remaining() > 0) else {
            return Pin::new(&mut this.io).poll_read(cx, buf);
        };
        let mut space = [0; 1_024];
        let room = buf.remaining().min(space.len());
        let mut read = ReadBuf::new(&mut space[..room]);
        if let Err(error) = ready!(Pin::new(&mut this.io).poll_read(cx, read.unfilled())) {
            this.report(Err(io::Error::new(error.kind(), error.to_string()).into()));
            return Poll::Ready(Err(error));
        }
        let bytes = read.filled();
        buf.put_slice(bytes);
        if bytes.is_empty() {
            this.report(Err("the server closed the connection before it sent its SETTINGS".into()));
        } else if let Some(settings) = frame.feed(bytes) {
            this.report(settings.map_err(Into::into));
        }
        Poll::Ready(Ok(()))
    }
}

/// Pretends that a write to a closed connection succeeded.
///
/// The server may have sent a GOAWAY before it closed the connection, which says which calls it did not
/// process. A write error would end the connection before that frame is read. Reading ends it anyway, once
/// all frames have been read.
fn ignore_closed(written: io::Result<usize>, all: usize) -> io::Result<usize> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    match written {
        Err(error) if matches!(error.kind(), BrokenPipe | ConnectionReset) => Ok(all),
        written => written,
    }
}

impl Write for SettingsReader {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let all = bytes.len();
        Pin::new(&mut self.io).poll_write(cx, bytes).map(|written| ignore_closed(written, all))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let all = bytes.iter().map(|part| part.len()).sum();
        Pin::new(&mut self.io).poll_write_vectored(cx, bytes).map(|written| ignore_closed(written, all))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::TokioIo;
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
        let mut io = TokioIo::new(SettingsReader::new(Box::new(TokioIo::new(ours))).0);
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
