//! A connection whose reads and writes pass through a hook. tokio-util's inspectors cannot change a result.

use std::{
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::tls::Io;

pub type Polled<T> = Poll<io::Result<T>>;

/// By default, a hook changes nothing.
pub trait Hook: Unpin {
    fn read(&mut self, io: Pin<&mut dyn Io>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Polled<()> {
        io.poll_read(cx, buf)
    }

    /// `write` tries to write `size` bytes.
    fn write(&mut self, _size: usize, write: impl FnOnce() -> Polled<usize>) -> Polled<usize> {
        write()
    }

    fn flush(&mut self, io: Pin<&mut dyn Io>, cx: &mut Context<'_>) -> Polled<()> {
        io.poll_flush(cx)
    }
}

pub struct Hooked<H> {
    pub io: Box<dyn Io>,
    pub hook: H,
}

impl<H: Hook> AsyncRead for Hooked<H> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Polled<()> {
        let Self { io, hook } = self.get_mut();
        hook.read(Pin::new(&mut **io), cx, buf)
    }
}

impl<H: Hook> AsyncWrite for Hooked<H> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Polled<usize> {
        let Self { io, hook } = self.get_mut();
        hook.write(bytes.len(), || Pin::new(io).poll_write(cx, bytes))
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, all: &[IoSlice<'_>]) -> Polled<usize> {
        let Self { io, hook } = self.get_mut();
        let size = all.iter().map(|part| part.len()).sum();
        hook.write(size, || Pin::new(io).poll_write_vectored(cx, all))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        let Self { io, hook } = self.get_mut();
        hook.flush(Pin::new(&mut **io), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Pretends that a write to a closed connection has succeeded. The server may have sent a GOAWAY or a 413 before it
/// closed, and an error would end the connection before that is read. Reading ends it anyway.
pub struct IgnoreClosed;

impl Hook for IgnoreClosed {
    fn write(&mut self, size: usize, write: impl FnOnce() -> Polled<usize>) -> Polled<usize> {
        write().map(|written| match written.as_ref().map_err(io::Error::kind) {
            Err(ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => Ok(size),
            _ => written,
        })
    }
}
