//! A connection that fails once the key of its peer is revoked.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

/// A busy connection is checked this often.
const INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Revocable<I, F> {
    io: I,
    is_revoked: F,
    checked_at: Instant,
}

impl<I: Unpin, F: Fn() -> bool> Revocable<I, F> {
    pub(crate) fn new(io: I, is_revoked: F) -> Self {
        Self { io, is_revoked, checked_at: Instant::now() }
    }

    fn checked(&mut self) -> io::Result<Pin<&mut I>> {
        if self.checked_at.elapsed() >= INTERVAL {
            if (self.is_revoked)() {
                return Err(io::Error::other("the certificate of the peer was revoked"));
            }
            self.checked_at = Instant::now();
        }
        Ok(Pin::new(&mut self.io))
    }
}

impl<I: AsyncRead + Unpin, F: Fn() -> bool + Unpin> AsyncRead for Revocable<I, F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.checked()?.poll_read(cx, buf) {
            // The peer's process has ended without a goodbye. HTTP notices by itself if a message was cut off.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            other => other,
        }
    }
}

impl<I: AsyncWrite + Unpin, F: Fn() -> bool + Unpin> AsyncWrite for Revocable<I, F> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.checked()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.checked()?.poll_write_vectored(cx, parts)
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
