//! Makes a connection fail once the key of its peer is revoked.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{io::ReadBuf, time::Instant};
use wardkeep_proto::{
    hooked_io::{Hook, Polled},
    tls::Io,
};

/// A busy connection is checked this often.
const INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Revocable<F> {
    is_revoked: F,
    checked_at: Instant,
}

impl<F: Fn() -> bool> Revocable<F> {
    pub(crate) fn new(is_revoked: F) -> Self {
        Self { is_revoked, checked_at: Instant::now() }
    }

    fn check(&mut self) -> io::Result<()> {
        if self.checked_at.elapsed() >= INTERVAL {
            if (self.is_revoked)() {
                return Err(io::Error::other("the certificate of the peer was revoked"));
            }
            self.checked_at = Instant::now();
        }
        Ok(())
    }
}

impl<F: Fn() -> bool + Unpin> Hook for Revocable<F> {
    fn read(&mut self, io: Pin<&mut dyn Io>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Polled<()> {
        self.check()?;
        match io.poll_read(cx, buf) {
            // The peer's process has ended without a goodbye. HTTP notices by itself if a message was cut off.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            other => other,
        }
    }

    fn write(&mut self, _size: usize, write: impl FnOnce() -> Polled<usize>) -> Polled<usize> {
        self.check()?;
        write()
    }
}
