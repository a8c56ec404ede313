//! Writes the frames of many calls with one system call.
//!
//! In tokio's multi-threaded runtime, a task runs right after the one that woke it. So a connection's task runs
//! once for each call, and each call costs a write of its own. [`BatchedWrites`] lets a small write wait until
//! the tasks that are ready have run. What they send goes out with it.
//!
//! h2 also writes and flushes each frame by itself if it has more than 256 bytes of payload. Such frames are gathered until h2
//! has no more. So this is only for use under h2, which flushes each time it is polled.
//!
//! h2 writes only when it has read all that it can, and tokio lets a task do only so much I/O in one turn. If the peer sends
//! faster than the task reads, reading uses up every turn, and not even the answer to a ping is written. So a few writes of such
//! a turn do not count.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::coop::{has_budget_remaining, unconstrained},
};

/// Larger writes do not wait, in bytes. They are worth a system call of their own.
const MAX_SMALL: usize = 8_192;

/// The most bytes that are gathered for one write.
const MAX_GATHERED: usize = 128 << 10;

/// So many writes in a row may wait in vain, because no other call adds anything.
const MAX_IN_VAIN: u32 = 8;

/// After [`MAX_IN_VAIN`], so many writes do not wait. Then one write tries again.
const PAUSE: u32 = 32;

/// Writes after reading has used up a turn. With [`MAX_GATHERED`] each, that is about as much as a turn reads.
const SPARE_WRITES: u32 = 16;

/// A connection whose small writes wait for each other. See the [module](self).
#[derive(Debug)]
pub struct BatchedWrites<I> {
    io: I,
    batching: Batching,
    received: Arc<AtomicUsize>,
    /// Frames that h2 takes for written. Its memory is freed by a flush.
    gathered: BytesMut,
    /// The last write has ended with a payload, so the next flush does not mean that h2 has nothing more.
    skips_flush: bool,
    /// How many of the [`SPARE_WRITES`] are left.
    spare_writes: u32,
    /// The last write had to wait for the peer to read.
    is_full: bool,
}

impl<I> BatchedWrites<I> {
    /// Wraps a connection.
    pub fn new(io: I) -> Self {
        Self {
            io,
            batching: Batching::default(),
            received: Arc::default(),
            gathered: BytesMut::new(),
            skips_flush: false,
            spare_writes: 0,
            is_full: false,
        }
    }

    /// Counts the bytes that show that the peer is alive: those that are received, and those for which it has made room by
    /// reading. Other writes show nothing, because the kernel also takes them for a frozen process.
    pub fn received(&self) -> Arc<AtomicUsize> {
        self.received.clone()
    }

    /// Whether a write of so many bytes has to wait. If so, the task is woken after those that are ready now.
    fn has_to_wait(&mut self, cx: &Context<'_>, size: usize) -> bool {
        let waits = self.batching.has_to_wait(size);
        if waits {
            cx.waker().wake_by_ref();
        }
        waits
    }
}

/// Decides which writes wait. Does no I/O.
#[derive(Debug, Default)]
struct Batching {
    /// The size of the write that waits.
    waiting: Option<usize>,
    in_vain: u32,
    /// Number of writes that do not wait.
    pause: u32,
}

impl Batching {
    fn has_to_wait(&mut self, size: usize) -> bool {
        if let Some(before) = self.waiting.take() {
            self.in_vain = if size > before { 0 } else { self.in_vain + 1 };
            if self.in_vain >= MAX_IN_VAIN {
                // One more in vain is enough for the next pause.
                (self.in_vain, self.pause) = (MAX_IN_VAIN - 1, PAUSE);
            }
            return false;
        }
        if size > MAX_SMALL || self.pause > 0 {
            self.pause = self.pause.saturating_sub(1);
            return false;
        }
        self.waiting = Some(size);
        true
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for BatchedWrites<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let Poll::Ready(read) = Pin::new(&mut self.io).poll_read(cx, buf) else {
            self.spare_writes = if has_budget_remaining() { 0 } else { SPARE_WRITES };
            return Poll::Pending;
        };
        self.received.fetch_add(buf.filled().len() - before, Relaxed);
        Poll::Ready(read)
    }
}

impl<I: AsyncWrite + Unpin> BatchedWrites<I> {
    /// Polls a write or a flush, with a spare write if there is one. `write` returns how many bytes it has written.
    fn write_with(
        &mut self,
        cx: &mut Context<'_>,
        mut write: impl FnMut(Pin<&mut I>, &mut Context<'_>, &[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let is_spare = self.spare_writes > 0;
        let mut writing = poll_fn(|cx| write(Pin::new(&mut self.io), cx, &self.gathered));
        let polled =
            if is_spare { pin!(unconstrained(writing)).poll(cx) } else { Pin::new(&mut writing).poll(cx) };
        self.spare_writes = self.spare_writes.saturating_sub(1);
        match polled {
            Poll::Pending if is_spare || has_budget_remaining() => self.is_full = true,
            Poll::Ready(Ok(written @ 1..)) if self.is_full => {
                self.is_full = false;
                self.received.fetch_add(written, Relaxed);
            }
            _ => {}
        }
        polled
    }

    fn write_gathered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.gathered.is_empty() {
            match ready!(self.write_with(cx, |io, cx, gathered| io.poll_write(cx, gathered)))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.gathered.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for BatchedWrites<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.write_gathered(cx))?;
        if self.has_to_wait(cx, bytes.len()) {
            return Poll::Pending;
        }
        self.write_with(cx, |io, cx, _| io.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (size, has_payload) = (parts.iter().map(|part| part.len()).sum(), parts.len() > 1);
        let is_gathered = size <= MAX_GATHERED / 2 && (has_payload || !self.gathered.is_empty());
        if !is_gathered || self.gathered.len() + size > MAX_GATHERED {
            ready!(self.write_gathered(cx))?;
        }
        if is_gathered {
            parts.iter().for_each(|part| self.gathered.extend_from_slice(part));
            self.skips_flush = has_payload;
            return Poll::Ready(Ok(size));
        }
        if self.has_to_wait(cx, size) {
            return Poll::Pending;
        }
        self.write_with(cx, |io, cx, _| io.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.skips_flush) {
            cx.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        ready!(self.write_gathered(cx))?;
        self.gathered = BytesMut::new();
        // TLS may hold bytes of its own.
        self.write_with(cx, |io, cx, _| io.poll_flush(cx).map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.write_gathered(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batching() -> Batching {
        BatchedWrites::new(()).batching
    }

    /// Takes at most so many bytes at a time, and keeps each write.
    struct Socket(usize, Vec<Vec<u8>>);

    impl AsyncWrite for Socket {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let taken = bytes.len().min(self.0);
            self.1.push(bytes[..taken].to_vec());
            Poll::Ready(Ok(taken))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn frames_share_writes_of_a_limited_size_and_arrive_in_order() {
        for (room, ends, writes) in [(usize::MAX, false, 3), (usize::MAX, true, 3), (50_000, false, 8)] {
            let (mut io, mut sent) = (BatchedWrites::new(Socket(room, Vec::new())), Vec::new());
            let cx = &mut Context::from_waker(std::task::Waker::noop());
            for number in 0..20 {
                let (head, payload) = ([number; 9], [!number; 16_384]);
                let parts = [IoSlice::new(&head), IoSlice::new(&payload)];
                assert!(matches!(Pin::new(&mut io).poll_write_vectored(cx, &parts), Poll::Ready(Ok(16_393))));
                assert!(Pin::new(&mut io).poll_flush(cx).is_ready());
                sent.extend(head.iter().chain(&payload).copied());
            }
            let last =
                if ends { Pin::new(&mut io).poll_shutdown(cx) } else { Pin::new(&mut io).poll_flush(cx) };
            assert!(last.is_ready() && io.io.1.concat() == sent);
            assert_eq!(io.io.1.len(), writes);
        }
    }

    #[test]
    fn a_small_write_waits_once_and_a_large_one_never() {
        let mut batching = batching();
        assert!(batching.has_to_wait(100) && !batching.has_to_wait(300));
        assert!(batching.has_to_wait(100) && !batching.has_to_wait(MAX_SMALL + 1));
        assert!(!batching.has_to_wait(MAX_SMALL + 1));
    }

    #[test]
    fn writes_of_single_calls_soon_stop_waiting() {
        let mut batching = batching();
        let waited = (0..10_000).filter(|_| batching.has_to_wait(100) && !batching.has_to_wait(100)).count();
        assert!(waited < 400, "{waited} of 10,000");
        // Now many calls share the connection. One of the next writes finds that out.
        let found = (0..=PAUSE).find(|_| batching.has_to_wait(100) && !batching.has_to_wait(900));
        assert!(found.is_some());
        assert!((0..100).all(|_| batching.has_to_wait(100) && !batching.has_to_wait(900)));
    }
}
