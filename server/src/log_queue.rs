//! Writes to stderr on a thread of its own, so that nobody waits for the reader of the log.
//!
//! Lines that do not fit into the queue, or that cannot be written, are dropped and counted. One line tells the
//! count when the reader has caught up. The queue is flushed when the process exits.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::{Condvar, OnceLock, PoisonError},
    thread,
    time::Duration,
};

use tokio::time::Instant;
use wardkeep_proto::sync::Mutex;

/// No further line is added to a queue that has this size.
const MAX_BYTES: usize = 4 << 20;

/// How long a flush waits for the reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before another try, if a process that shares our stderr has made it non-blocking and it is full.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

static QUEUE: Queue = Queue::new(MAX_BYTES);

/// Whether the thread that writes was started.
static HAS_THREAD: OnceLock<bool> = OnceLock::new();

/// Starts the thread that writes. Further calls change nothing. Until then, or if there can be no further thread,
/// lines are written directly.
pub fn start() {
    extern "C" fn at_exit() {
        flush();
    }
    HAS_THREAD.get_or_init(|| {
        // `process::exit` runs no destructors, and the lines before it often say why.
        // SAFETY: any thread may call atexit(3) at any time.
        #[allow(unsafe_code)]
        unsafe {
            libc::atexit(at_exit);
        }
        let tell = |dropped: u64| {
            tracing::warn!(dropped, "{dropped} log lines were dropped, because stderr did not take them");
        };
        let run = move || {
            loop {
                QUEUE.write_next(&mut io::stderr(), tell);
            }
        };
        thread::Builder::new().name("wardkeep-log".to_owned()).spawn(run).is_ok()
    });
}

/// Writes whole lines to stderr, or drops them.
pub fn write(lines: &[u8]) {
    if HAS_THREAD.get() == Some(&true) {
        QUEUE.push(lines);
    } else {
        // If stderr cannot be written, there is no place to report that.
        let _ = io::stderr().write_all(lines);
    }
}

/// Waits until the queue is empty, for two seconds at most. Returns whether it is.
pub fn flush() -> bool {
    QUEUE.flush(FLUSH_TIMEOUT)
}

/// The number of lines that this process has dropped.
pub fn dropped() -> u64 {
    QUEUE.state.lock().dropped
}

/// Calls [`write()`], and never fails.
#[derive(Clone, Copy, Debug, Default)]
pub struct Writer;

impl Write for Writer {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        write(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Queue {
    max_bytes: usize,
    state: Mutex<State>,
    has_lines: Condvar,
    is_idle: Condvar,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Set while a line is being written. It is no longer in `lines`.
    writing_since: Option<Instant>,
    dropped: u64,
    /// How many of the dropped lines have been reported in the log.
    told: u64,
}

impl State {
    fn is_busy(&self) -> bool {
        self.writing_since.is_some() || !self.lines.is_empty()
    }
}

impl Queue {
    const fn new(max_bytes: usize) -> Self {
        let state = State { lines: VecDeque::new(), bytes: 0, writing_since: None, dropped: 0, told: 0 };
        Self { max_bytes, state: Mutex::new(state), has_lines: Condvar::new(), is_idle: Condvar::new() }
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.bytes >= self.max_bytes {
            state.dropped += 1;
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        drop(state);
        self.has_lines.notify_one();
    }

    /// Waits for a line and writes it. If the reader has caught up with that, `tell` gets the number of lines that
    /// were dropped since it was last called.
    fn write_next(&self, to: &mut impl Write, tell: impl FnOnce(u64)) {
        let waited = self.has_lines.wait_while(self.state.lock(), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let line = state.lines.pop_front().unwrap_or_default();
        state.bytes -= line.len();
        state.writing_since = Some(Instant::now());
        drop(state);
        // One write for each line, so that the lines of processes that share a pipe are not mixed.
        let is_written = write_whole(to, &line);
        let mut state = self.state.lock();
        state.dropped += u64::from(!is_written);
        let untold = state.dropped - state.told;
        // A reader that is always too slow never empties the queue, so half of it is enough.
        if is_written && untold > 0 && state.bytes <= self.max_bytes / 2 {
            state.told = state.dropped;
            drop(state);
            tell(untold);
            state = self.state.lock();
        }
        state.writing_since = None;
        if !state.is_busy() {
            self.is_idle.notify_all();
        }
    }

    fn flush(&self, timeout: Duration) -> bool {
        let state = self.state.lock();
        // The time for which the reader has been away counts, so the waits of several flushes do not add up.
        let left =
            timeout.saturating_sub(state.writing_since.map_or(Duration::ZERO, |since| since.elapsed()));
        let waited = self.is_idle.wait_timeout_while(state, left, |state| state.is_busy());
        !waited.unwrap_or_else(PoisonError::into_inner).0.is_busy()
    }
}

/// Returns whether all of it was written.
fn write_whole(to: &mut impl Write, mut rest: &[u8]) -> bool {
    while !rest.is_empty() {
        match to.write(rest) {
            Ok(written @ 1..) => rest = &rest[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(RETRY_PAUSE),
            Ok(0) | Err(_) => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes the whole queue. `[N]` stands for the message that N lines were dropped.
    fn drain(queue: &Queue, to: &mut impl Write) {
        while queue.state.lock().is_busy() {
            queue.write_next(to, |dropped| queue.push(format!("[{dropped}]").as_bytes()));
        }
    }

    fn read(queue: &Queue) -> String {
        let mut read = Vec::new();
        drain(queue, &mut read);
        String::from_utf8(read).unwrap()
    }

    #[test]
    fn lines_that_do_not_fit_are_counted_and_told_once_when_the_reader_is_back() {
        let queue = Queue::new(8);
        (0..100).for_each(|n| queue.push(format!("{n} ").as_bytes()));
        assert!(!queue.flush(Duration::ZERO));
        assert_eq!(read(&queue), "0 1 2 3 [96]");
        queue.push(b"more");
        assert_eq!((read(&queue).as_str(), queue.state.lock().dropped), ("more", 96));
    }

    #[test]
    fn lines_for_a_closed_pipe_are_counted_and_told_to_the_next_reader() {
        let (queue, (reader, mut closed)) = (Queue::new(8), io::pipe().unwrap());
        drop(reader);
        // A process that another test starts may hold the pipe open for a moment.
        while closed.write(b"x").is_ok() {}
        (0..3).for_each(|_| queue.push(b"x"));
        drain(&queue, &mut closed);
        queue.push(b"back");
        assert_eq!(read(&queue), "back[3]");
    }

    #[test]
    fn a_flush_waits_until_the_last_line_is_written() {
        let (queue, written) = (Queue::new(MAX_BYTES), Shared::default());
        (0..1_000).for_each(|_| queue.push(b"x"));
        thread::scope(|scope| {
            scope.spawn(|| drain(&queue, &mut &written));
            assert!(queue.flush(Duration::from_secs(60)));
            assert_eq!(written.0.lock().len(), 1_000);
        });
    }

    #[derive(Default)]
    struct Shared(Mutex<Vec<u8>>);

    impl Write for &Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
}
