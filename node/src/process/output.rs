//! Reads the output of programs line by line, logs it and keeps the latest lines.
//!
//! A program that prints without end costs a bounded amount of memory and CPU time. Its output is read at a
//! limited pace, so the program has to wait when its pipe is full. If it prints too many lines at once, some
//! of them are not logged.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use chrono::Utc;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Fuse, join},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    process::Child,
    time::{Instant, sleep_until, timeout_at},
};
use wardkeep_proto::{cut, text::clean, timestamp, v1};

use crate::process::LastWords;

/// Longest line, in bytes. Longer ones are cut.
const MAX_LINE_LEN: usize = 4_096;

/// Bytes that are read at once. Other tasks have to wait while these are processed.
const CHUNK: usize = 8 * 1_024;

/// The limits below apply to each interval of this length.
const PACE_INTERVAL: Duration = Duration::from_millis(100);

/// What is read from one stream per interval: up to 20 MiB and 200,000 lines a second.
const MAX_BYTES_PER_INTERVAL: usize = 2 * 1_024 * 1_024;

const MAX_LINES_PER_INTERVAL: usize = 20_000;

/// Lines of one stream that are logged per interval: up to 1,000 a second.
const MAX_LOGGED_PER_INTERVAL: usize = 100;

/// Output without a line end counts as a line after this time. It may be a question that waits for an answer.
const PARTIAL_LINE_DELAY: Duration = Duration::from_millis(500);

/// How much of a program's output is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutputLimits {
    pub(crate) lines: usize,
    /// Includes the memory that a line needs besides its text.
    pub(crate) bytes: usize,
}

impl Default for OutputLimits {
    fn default() -> Self {
        Self { lines: 1_000, bytes: 256 * 1_024 }
    }
}

/// The latest lines that the programs of a ward have printed, across its incarnations.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    limits: OutputLimits,
    lines: VecDeque<v1::OutputLine>,
    bytes: usize,
    /// Sequence number of the newest line, even if that is no longer kept.
    newest: u64,
}

/// The memory that a line needs.
fn size(line: &v1::OutputLine) -> usize {
    line.text.len() + size_of::<v1::OutputLine>()
}

impl Kept {
    /// Drops the oldest lines until the limits are met.
    fn trim(&mut self) {
        while self.lines.len() > self.limits.lines || self.bytes > self.limits.bytes {
            let Some(oldest) = self.lines.pop_front() else { break };
            self.bytes -= size(&oldest);
        }
    }
}

impl Tail {
    pub(crate) fn new(limits: OutputLimits) -> Self {
        Self { kept: Mutex::new(Kept { limits, ..Kept::default() }) }
    }

    /// Changes how much is kept.
    pub(crate) fn limit(&self, limits: OutputLimits) {
        let kept = &mut *self.kept();
        kept.limits = limits;
        kept.trim();
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: v1::OutputLine) {
        let kept = &mut *self.kept();
        kept.newest += 1;
        kept.bytes += size(&line);
        kept.lines.push_back(v1::OutputLine { sequence: kept.newest, ..line });
        kept.trim();
    }

    /// Sequence number of the newest line, or 0 if there has been none.
    pub(crate) fn newest(&self) -> u64 {
        self.kept().newest
    }

    /// The last lines that an incarnation printed to standard error, or to standard output if standard error
    /// is empty.
    pub(crate) fn last_words(&self, source: Source<'_>) -> LastWords {
        let kept = self.kept();
        let of = |stream| {
            let lines = kept.lines.iter().rev();
            let its = lines.filter(|line| {
                (line.incarnation, line.copy) == (source.incarnation, source.copy) && line.stream() == stream
            });
            LastWords::new(its.map(|line| &*line.text))
        };
        let errors = of(v1::OutputStream::Stderr);
        if errors == LastWords::default() { of(v1::OutputStream::Stdout) } else { errors }
    }

    /// Returns lines with a sequence number above `after`. If `newest` is not 0, returns only that many of
    /// the newest ones.
    ///
    /// `most` limits the number of lines and of bytes. If there are more, the first ones are returned, and
    /// the caller asks again for the rest. At least one line is returned, whatever its length.
    pub(crate) fn read(&self, after: u64, newest: u64, most: (usize, usize)) -> v1::Output {
        let kept = self.kept();
        let first = kept.newest + 1 - kept.lines.len() as u64;
        let mut begin = after.saturating_add(1);
        if newest > 0 {
            // Only the newest lines were asked for, so older ones do not count as dropped.
            begin = begin.max(first).max((kept.newest + 1).saturating_sub(newest));
        }
        let skipped = kept.lines.partition_point(|line| line.sequence < begin);
        let mut bytes = 0;
        let fits = |(n, line): &(usize, &v1::OutputLine)| {
            bytes += size(line);
            *n == 0 || bytes <= most.1
        };
        let lines = kept.lines.range(skipped..).take(most.0).enumerate().take_while(fits);
        v1::Output {
            lines: lines.map(|(_, line)| line.clone()).collect(),
            dropped: first.saturating_sub(begin),
            newest_sequence: kept.newest,
            ..Default::default()
        }
    }
}

/// The ward and incarnation whose output is read.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) ward: &'a str,
    pub(crate) incarnation: u64,
    /// 0 unless the program serves.
    pub(crate) copy: u64,
}

/// Reads both output streams of a program until they end.
pub(crate) fn read_both<'a>(
    child: &mut Child,
    source: Source<'a>,
    tail: &'a Tail,
) -> Fuse<BoxFuture<'a, ()>> {
    let out = read(child.stdout.take(), v1::OutputStream::Stdout, source, tail);
    let err = read(child.stderr.take(), v1::OutputStream::Stderr, source, tail);
    join(out, err).map(drop).boxed().fuse()
}

/// Reads one output stream of a program until it ends.
pub(crate) async fn read(
    from: Option<impl AsyncRead + Unpin>,
    stream: v1::OutputStream,
    source: Source<'_>,
    tail: &Tail,
) {
    let Some(from) = from else { return };
    let mut reader = BufReader::with_capacity(CHUNK, from);
    let mut lines = Lines {
        stream,
        source,
        tail,
        line: Vec::new(),
        too_long: false,
        partial_due: None,
        partial_shown: false,
        pace: Pace::new(),
    };
    loop {
        let read = match lines.due() {
            None => Ok(reader.fill_buf().await),
            Some(due) => timeout_at(due, reader.fill_buf()).await,
        };
        let length = match read {
            Ok(Ok(available @ [_, ..])) => {
                lines.take(available);
                available.len()
            }
            // An error counts as the end of the stream.
            Ok(_) => return,
            Err(_) => {
                lines.show_partial_line();
                0
            }
        };
        reader.consume(length);
        lines.keep_pace().await;
    }
}

/// Splits a stream into lines. When this is dropped, the rest of the stream becomes the last line, even
/// without a line end.
struct Lines<'a> {
    stream: v1::OutputStream,
    source: Source<'a>,
    tail: &'a Tail,
    /// The line that is being read.
    line: Vec<u8>,
    /// The line is longer than [`MAX_LINE_LEN`]. The rest is dropped.
    too_long: bool,
    /// When the unfinished line counts as a line.
    partial_due: Option<Instant>,
    /// The beginning of this line was already kept as a line of its own.
    partial_shown: bool,
    pace: Pace,
}

/// What was read in the current interval.
struct Pace {
    ends: Instant,
    bytes: usize,
    lines: usize,
}

impl Pace {
    fn new() -> Self {
        Self { ends: Instant::now() + PACE_INTERVAL, bytes: 0, lines: 0 }
    }

    /// Number of lines that were not logged.
    fn suppressed(&self) -> usize {
        self.lines.saturating_sub(MAX_LOGGED_PER_INTERVAL)
    }
}

/// Cuts off an incomplete UTF-8 character at the end.
fn whole_characters(bytes: &[u8]) -> &[u8] {
    let last = bytes.iter().rposition(|byte| byte & 0xc0 != 0x80).unwrap_or(0);
    match std::str::from_utf8(&bytes[last..]) {
        Err(error) if error.error_len().is_none() => &bytes[..last],
        _ => bytes,
    }
}

impl Lines<'_> {
    /// When there is something to do even if nothing more is printed.
    fn due(&self) -> Option<Instant> {
        // The number of lines that were not logged has to be logged, even if the flood is over.
        let flood = (self.pace.suppressed() > 0).then_some(self.pace.ends);
        flood.into_iter().chain(self.partial_due).min()
    }

    /// Turns an unfinished line into a line, if it has waited long enough. An incomplete character waits for
    /// its rest.
    fn show_partial_line(&mut self) {
        if self.partial_due.is_none_or(|due| Instant::now() < due) {
            return;
        }
        let rest = self.line.split_off(whole_characters(&self.line).len());
        if !self.line.is_empty() {
            self.end_line();
            self.partial_shown = true;
        }
        (self.line, self.partial_due) = (rest, None);
    }

    fn take(&mut self, bytes: &[u8]) {
        self.pace.bytes += bytes.len();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (text, ends) = part.strip_suffix(b"\n").map_or((part, false), |text| (text, true));
            let room = MAX_LINE_LEN.saturating_sub(self.line.len());
            self.too_long |= text.len() > room;
            self.line.extend_from_slice(&text[..text.len().min(room)]);
            let blank = matches!(self.line[..], [] | [b'\r']);
            // The whole line may already have been kept as an unfinished one. Then only its line end is left.
            if ends && std::mem::take(&mut self.partial_shown) && blank {
                self.line.clear();
            } else if ends {
                self.end_line();
            }
        }
        self.partial_due = (!self.line.is_empty()).then(|| Instant::now() + PARTIAL_LINE_DELAY);
    }

    fn end_line(&mut self) {
        let bytes = if self.too_long { whole_characters(&self.line) } else { &self.line };
        let bytes = bytes.strip_suffix(b"\r").unwrap_or(bytes);
        let mut text = String::from_utf8_lossy(bytes).into_owned();
        // Cut again: the replacement for invalid UTF-8 is longer than the bytes it replaces.
        let cut = cut(&mut text, MAX_LINE_LEN) || self.too_long;
        self.pace.lines += 1;
        if self.pace.suppressed() == 0 {
            let Self { source, stream, .. } = self;
            tracing::info!(target: "ward", ward = %source.ward, incarnation = source.incarnation,
                copy = (source.copy > 0).then_some(source.copy), stream = name(*stream), "{}", clean(&text));
        }
        text.shrink_to_fit();
        self.tail.push(v1::OutputLine {
            sequence: 0,
            at: Some(timestamp(Utc::now())),
            incarnation: self.source.incarnation,
            copy: self.source.copy,
            stream: self.stream.into(),
            text,
            cut,
        });
        self.line.clear();
        self.too_long = false;
    }

    /// Lets other tasks run. If the limits of the interval are reached, waits for the next interval.
    async fn keep_pace(&mut self) {
        if self.pace.bytes >= MAX_BYTES_PER_INTERVAL || self.pace.lines >= MAX_LINES_PER_INTERVAL {
            sleep_until(self.pace.ends).await;
        } else {
            tokio::task::yield_now().await;
        }
        if Instant::now() >= self.pace.ends {
            self.log_suppressed();
            self.pace = Pace::new();
        }
    }

    fn log_suppressed(&self) {
        let suppressed = self.pace.suppressed();
        if suppressed > 0 {
            let Self { source, stream, .. } = self;
            tracing::warn!(target: "ward", ward = %source.ward, incarnation = source.incarnation,
                stream = name(*stream), "{suppressed} lines were not logged: too many at once");
        }
    }
}

impl Drop for Lines<'_> {
    fn drop(&mut self) {
        if !self.line.is_empty() {
            self.end_line();
        }
        self.log_suppressed();
    }
}

fn name(stream: v1::OutputStream) -> &'static str {
    match stream {
        v1::OutputStream::Stdout => "stdout",
        v1::OutputStream::Stderr => "stderr",
        v1::OutputStream::Unspecified => "?",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MOST: (usize, usize) = (500, 64 * 1_024);

    fn tail(lines: usize, bytes: usize) -> Tail {
        Tail::new(OutputLimits { lines, bytes })
    }

    fn print(tail: &Tail, text: &str) {
        tail.push(v1::OutputLine { text: text.into(), ..Default::default() });
    }

    fn texts(page: &v1::Output) -> Vec<&str> {
        page.lines.iter().map(|line| line.text.as_str()).collect()
    }

    #[test]
    fn the_newest_lines_are_kept_and_those_that_are_gone_are_counted() {
        let tail = tail(3, 10_000);
        for n in 1..=5 {
            print(&tail, &n.to_string());
        }
        let all = tail.read(0, 0, MOST);
        assert_eq!((texts(&all), all.dropped, all.newest_sequence), (vec!["3", "4", "5"], 2, 5));
        assert_eq!(all.lines.iter().map(|line| line.sequence).collect::<Vec<_>>(), [3, 4, 5]);
        let newest = tail.read(0, 2, MOST);
        assert_eq!((texts(&newest), newest.dropped), (vec!["4", "5"], 0));
        let more_than_there_are = tail.read(0, 9, MOST);
        assert_eq!((texts(&more_than_there_are), more_than_there_are.dropped), (vec!["3", "4", "5"], 0));
        let after = tail.read(4, 0, MOST);
        assert_eq!((texts(&after), after.dropped), (vec!["5"], 0));
        assert!(tail.read(5, 0, MOST).lines.is_empty());
        // A client may still have a sequence number from before a restart of the node.
        assert!(tail.read(u64::MAX, 0, MOST).lines.is_empty());
    }

    #[test]
    fn no_lines_are_kept_if_the_limit_is_zero() {
        let tail = tail(0, 10_000);
        print(&tail, "secret");
        let page = tail.read(0, 0, MOST);
        assert_eq!((page.lines.len(), page.dropped, page.newest_sequence), (0, 1, 1));
    }

    proptest! {
        #[test]
        fn a_tail_stays_within_its_limits_and_pages_add_up(
            sizes in proptest::collection::vec(0_usize..300, 0..60),
            lines in 0_usize..20,
            bytes in 0_usize..4_000,
            most in 1_usize..7,
        ) {
            let tail = tail(lines, bytes);
            for size in &sizes {
                print(&tail, &"x".repeat(*size));
            }
            prop_assert!(tail.kept().bytes <= bytes && tail.kept().lines.len() <= lines);
            let counted: usize = tail.kept().lines.iter().map(size).sum();
            prop_assert_eq!(counted, tail.kept().bytes);
            let (mut after, mut seen, mut dropped) = (0, 0, 0);
            loop {
                let page = tail.read(after, 0, (most, 500));
                dropped += page.dropped;
                let Some(last) = page.lines.last() else { break };
                prop_assert!(page.lines.len() <= most);
                prop_assert_eq!(page.lines[0].sequence, after + page.dropped + 1);
                (after, seen) = (last.sequence, seen + page.lines.len() as u64);
            }
            prop_assert_eq!(seen + dropped, sizes.len() as u64);
        }
    }
}
