//! Reads the output of programs line by line, logs it and keeps the latest lines.
//!
//! A program that prints without end costs a bounded amount of memory and CPU time. Its output is read at a
//! limited pace, so the program has to wait when its pipe is full. If it prints too many lines at once, some
//! of them are not logged.

use std::{sync::Arc, time::Duration};

use chrono::Utc;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Fuse, join},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader},
    net::unix::pipe::Receiver,
    time::{Instant, sleep_until, timeout_at},
};
use wardkeep_proto::{sync::Mutex, text::clean, timestamp, v1};
use wardkeep_server::{secrets::hidden, upgrade};

use crate::{Source, Tail, child::Child, handover::ProcessState, output_files::MAX_LINE_LEN};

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

/// Takes the number of a pipe out of the state of its process when the pipe closes. Another file may get that number.
struct OpenStream {
    state: Arc<Mutex<ProcessState>>,
    stream: v1::OutputStream,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        *self.state.lock().stream(self.stream) = None;
    }
}

/// Reads both output streams of a program until they end.
pub fn read_both<'a>(child: &mut Child, source: Source<'a>, tail: &'a Tail) -> Fuse<BoxFuture<'a, ()>> {
    let read_pipe = |pipe: Option<Receiver>, stream| {
        let open = OpenStream { state: child.state.clone(), stream };
        async move {
            let state = &open.state;
            upgrade::taken_over().await;
            let begun = state.lock().stream(stream).clone().unwrap_or_default().unfinished;
            let note_unfinished = |line: &[u8]| {
                if let Some(noted) = state.lock().stream(stream) {
                    line.clone_into(&mut noted.unfinished);
                }
            };
            read(pipe.map(|pipe| begun.chain(pipe)), stream, source, tail, note_unfinished).await;
            drop(open);
        }
    };
    let out = read_pipe(child.stdout.take(), v1::OutputStream::Stdout);
    let err = read_pipe(child.stderr.take(), v1::OutputStream::Stderr);
    join(out, err).map(drop).boxed().fuse()
}

/// Reads one output stream of a program until it ends. After each read, `note_unfinished` gets what there is of the next line.
pub async fn read(
    from: Option<impl AsyncRead + Unpin>,
    stream: v1::OutputStream,
    source: Source<'_>,
    tail: &Tail,
    note_unfinished: impl Fn(&[u8]),
) {
    let Some(from) = from else { return };
    let mut reader = BufReader::with_capacity(CHUNK, from);
    let mut lines = Lines {
        stream,
        source,
        tail,
        line: Vec::new(),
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
        note_unfinished(&lines.line);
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
            self.line.extend_from_slice(text);
            while self.line.len() > MAX_LINE_LEN {
                let rest = self.line.split_off(whole_characters(&self.line[..MAX_LINE_LEN]).len());
                self.keep_line(true);
                self.line = rest;
            }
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
        self.keep_line(false);
    }

    /// `cut`: the next line has the rest.
    fn keep_line(&mut self, cut: bool) {
        let bytes = self.line.strip_suffix(b"\r").unwrap_or(&self.line);
        let mut text = String::from_utf8_lossy(bytes).into_owned();
        self.pace.lines += 1;
        if self.pace.suppressed() == 0 {
            let Self { source, stream, .. } = self;
            tracing::info!(target: "ward", ward = %source.ward, incarnation = source.incarnation,
                copy = (source.copy > 0).then_some(source.copy), stream = name(*stream), "{}", clean(&hidden(text.clone())));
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
