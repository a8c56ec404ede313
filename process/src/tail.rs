//! The output of a ward that is kept: the latest lines in memory, and more on disk if the node has a folder for that.

use std::{
    collections::VecDeque,
    sync::{MutexGuard, OnceLock},
};

use chrono::{DateTime, Utc};
use wardkeep_proto::{cut, date, sync::Mutex, v1};

use crate::{
    LastWords,
    crash_report::is_detail,
    handover::OutputState,
    last_words::{MAX_LINE_LEN, MAX_SEARCHED_LINES},
    output_files::{self, OutputFiles},
};

/// Most bytes that wait for the disk. Further lines are not written, so that a slow disk holds up no program.
const MAX_UNWRITTEN_BYTES: usize = 4 << 20;

/// The ward and incarnation whose output is read.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub ward: &'a str,
    pub incarnation: u64,
    /// 0 unless the program serves.
    pub copy: u64,
}

/// How much of a program's output is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    pub(crate) lines: usize,
    /// Includes the memory that a line needs besides its text.
    pub(crate) bytes: usize,
    pub(crate) disk: u64,
}

impl Default for OutputLimits {
    fn default() -> Self {
        Self { lines: 1_000, bytes: 256 * 1_024, disk: 16 << 20 }
    }
}

/// The latest lines that the programs of a ward have printed, across its incarnations.
#[derive(Debug, Default)]
pub struct Tail {
    kept: Mutex<Kept>,
    /// Only threads that may block lock these.
    files: OnceLock<Mutex<OutputFiles>>,
}

#[derive(Debug, Default)]
struct Kept {
    limits: OutputLimits,
    lines: VecDeque<v1::OutputLine>,
    /// The latest lines that were dropped and are no part of a stack. A deep stack would push out its own headline.
    dropped: VecDeque<v1::OutputLine>,
    bytes: usize,
    /// Sequence number of the newest line, even if that is no longer kept.
    newest: u64,
    /// Sequence number of the last line from before the node started.
    inherited: u64,
    /// The number under which the latest release command prints.
    of_release_command: Option<u64>,
    unwritten: Vec<u8>,
}

/// For what is told to others than the readers of `ward logs`.
fn without_secrets(line: &v1::OutputLine) -> v1::OutputLine {
    v1::OutputLine { text: wardkeep_server::secrets::hidden(line.text.clone()), ..*line }
}

/// The memory that a line needs.
fn size(line: &v1::OutputLine) -> usize {
    line.text.len() + size_of::<v1::OutputLine>()
}

/// Lines for one answer.
struct Page {
    lines: Vec<v1::OutputLine>,
    bytes: usize,
    /// Most lines and bytes.
    most: (usize, usize),
}

impl Page {
    fn new(most: (usize, usize)) -> Self {
        Self { lines: Vec::new(), bytes: 0, most }
    }

    /// Adds a line if it follows the last one and fits. The first one always does.
    fn add(&mut self, line: v1::OutputLine) -> bool {
        self.bytes += size(&line);
        let fits = self.lines.len() < self.most.0 && self.bytes <= self.most.1;
        let is_added = self.lines.last().is_none_or(|last| fits && last.sequence + 1 == line.sequence);
        self.lines.extend(is_added.then_some(line));
        is_added
    }
}

/// Where an answer begins.
#[derive(Clone, Copy)]
struct Begin {
    sequence: u64,
    since: Option<DateTime<Utc>>,
    /// The reader has asked for each line from `sequence` on, so it is told about those that are gone.
    is_exact: bool,
}

impl Begin {
    fn is_after(&self, line: &v1::OutputLine) -> bool {
        line.sequence < self.sequence || date(line.at) < self.since
    }

    fn answer(&self, page: Page, newest: u64) -> v1::Output {
        let first = page.lines.first().map_or(newest + 1, |line| line.sequence);
        let dropped = if self.is_exact { first.saturating_sub(self.sequence) } else { 0 };
        v1::Output { lines: page.lines, dropped, newest_sequence: newest, ..Default::default() }
    }
}

impl Kept {
    fn begin(&self, asked: &v1::ReadOutput) -> Begin {
        let (is_exact, mut sequence) =
            (asked.newest == 0 && asked.since.is_none(), asked.after_sequence.saturating_add(1));
        if asked.newest > 0 {
            sequence = sequence.max((self.newest + 1).saturating_sub(asked.newest.into()));
        } else if is_exact && asked.after_sequence == 0 {
            // A reader that follows the ward over a restart of the node has seen the earlier lines.
            sequence = self.inherited + 1;
        }
        Begin { sequence, since: date(asked.since), is_exact }
    }

    /// Drops the oldest lines until the limits are met.
    fn trim(&mut self) {
        while self.lines.len() > self.limits.lines || self.bytes > self.limits.bytes {
            let Some(mut oldest) = self.lines.pop_front() else { break };
            self.bytes -= size(&oldest);
            if !is_detail(&oldest.text) {
                cut(&mut oldest.text, MAX_LINE_LEN);
                oldest.text.shrink_to_fit();
                self.dropped.push_back(oldest);
            }
            if self.dropped.len() > MAX_SEARCHED_LINES {
                self.dropped.pop_front();
            }
        }
        // Whoever keeps no output wants none in errors, either.
        if self.limits.lines == 0 || self.limits.bytes == 0 {
            self.dropped.clear();
        }
    }
}

impl Tail {
    pub fn new(limits: OutputLimits) -> Self {
        Self { kept: Mutex::new(Kept { limits, ..Kept::default() }), files: OnceLock::new() }
    }

    /// Keeps the output in these files, too. Call it before the first line.
    pub fn attach(&self, files: OutputFiles) {
        let kept = &mut *self.kept.lock();
        kept.inherited = files.last_sequence();
        kept.newest = kept.inherited;
        self.files.get_or_init(|| Mutex::new(files));
    }

    pub fn hand_over(&self) -> OutputState {
        let kept = self.kept.lock();
        OutputState { lines: kept.lines.clone().into(), newest: kept.newest, before_boot: kept.inherited }
    }

    /// Continues with the lines of a predecessor. Call it before the first line.
    pub fn take_over(&self, state: OutputState) {
        let kept = &mut *self.kept.lock();
        kept.bytes = state.lines.iter().map(size).sum();
        kept.lines = state.lines.into();
        kept.newest = state.newest;
        kept.inherited = state.before_boot;
    }

    pub fn has_unwritten(&self) -> bool {
        !self.kept.lock().unwritten.is_empty()
    }

    /// Writes the lines that wait for the disk, and returns the files. It may block.
    pub fn flush(&self) -> Option<MutexGuard<'_, OutputFiles>> {
        let mut files = self.files.get()?.lock();
        let (bytes, limit) = {
            let kept = &mut *self.kept.lock();
            (std::mem::take(&mut kept.unwritten), kept.limits.disk)
        };
        if !bytes.is_empty() {
            files.write(&bytes, limit);
        }
        Some(files)
    }

    /// Changes how much is kept.
    pub fn limit(&self, limits: OutputLimits) {
        let kept = &mut *self.kept.lock();
        kept.limits = limits;
        kept.trim();
    }

    pub(super) fn push(&self, line: v1::OutputLine) {
        let kept = &mut *self.kept.lock();
        let line = if kept.of_release_command == Some(line.copy) { without_secrets(&line) } else { line };
        kept.newest += 1;
        kept.bytes += size(&line);
        let line = v1::OutputLine { sequence: kept.newest, ..line };
        if self.files.get().is_some() && kept.limits.disk > 0 && kept.unwritten.len() < MAX_UNWRITTEN_BYTES {
            output_files::encode(&line, &mut kept.unwritten);
        }
        kept.lines.push_back(line);
        kept.trim();
    }

    /// `deploy` prints the output of a release command, often into the log of a CI job. So it is kept without secrets.
    pub fn expect_release_command(&self, copy: u64) {
        self.kept.lock().of_release_command = Some(copy);
    }

    /// Sequence number of the newest line, or 0 if there has been none.
    pub fn newest(&self) -> u64 {
        self.kept.lock().newest
    }

    /// The last lines that an incarnation printed to standard error, or to standard output if standard error
    /// is empty.
    pub fn last_words(&self, source: Source<'_>) -> LastWords {
        let kept = self.kept.lock();
        let of = |stream| {
            let lines = kept.dropped.iter().chain(&kept.lines).rev();
            let its = lines.filter(|line| {
                (line.incarnation, line.copy) == (source.incarnation, source.copy) && line.stream() == stream
            });
            let hidden = Vec::from_iter(its.map(without_secrets));
            LastWords::new(hidden.iter().map(|line| (&*line.text, date(line.at).unwrap_or_default())))
        };
        let errors = of(v1::OutputStream::Stderr);
        if errors == LastWords::default() { of(v1::OutputStream::Stdout) } else { errors }
    }

    /// The lines that a copy has printed since then.
    pub fn printed(&self, copy: u64, since: DateTime<Utc>) -> Vec<v1::OutputLine> {
        let kept = self.kept.lock();
        kept.lines
            .iter()
            .filter(|line| line.copy == copy && date(line.at) >= Some(since))
            .map(without_secrets)
            .collect()
    }

    /// Returns the lines in memory that were asked for.
    ///
    /// `most` limits the number of lines and of bytes. If there are more, the first ones are returned, and
    /// the caller asks again for the rest. At least one line is returned, whatever its length.
    pub fn read(&self, asked: &v1::ReadOutput, most: (usize, usize)) -> v1::Output {
        let (kept, mut page) = (self.kept.lock(), Page::new(most));
        let begin = kept.begin(asked);
        let skipped = kept.lines.partition_point(|line| begin.is_after(line));
        kept.lines.range(skipped..).all(|line| page.add(line.clone()));
        begin.answer(page, kept.newest)
    }

    /// Whether lines that were asked for may be on disk only. A reader that asks for nothing special gets those in memory.
    pub fn needs_disk(&self, asked: &v1::ReadOutput) -> bool {
        let kept = self.kept.lock();
        let (begin, first) = (kept.begin(asked), kept.newest + 1 - kept.lines.len() as u64);
        let is_older = begin.sequence < first && kept.lines.front().is_none_or(|line| !begin.is_after(line));
        self.files.get().is_some() && is_older && (!begin.is_exact || asked.after_sequence > 0)
    }

    /// Like [`read`](Self::read), from the disk. It may block.
    pub fn read_disk(&self, asked: &v1::ReadOutput, most: (usize, usize)) -> v1::Output {
        let (begin, mut page) = (self.kept.lock().begin(asked), Page::new(most));
        if let Some(files) = self.flush() {
            files.read(|line| begin.is_after(line), |line| page.add(line));
        }
        let in_memory = self.read(asked, most);
        // Lines are missing on disk if it was full.
        let first = |lines: &[v1::OutputLine]| lines.first().map_or(u64::MAX, |line| line.sequence);
        if first(&page.lines) < first(&in_memory.lines) {
            begin.answer(page, in_memory.newest_sequence)
        } else {
            in_memory
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MOST: (usize, usize) = (500, 64 * 1_024);

    fn tail(lines: usize, bytes: usize) -> Tail {
        Tail::new(OutputLimits { lines, bytes, disk: output_files::MIN_DISK_BYTES * 4 })
    }

    fn ask(after_sequence: u64, newest: u32) -> v1::ReadOutput {
        v1::ReadOutput { after_sequence, newest, ..Default::default() }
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
        let all = tail.read(&ask(0, 0), MOST);
        assert_eq!((texts(&all), all.dropped, all.newest_sequence), (vec!["3", "4", "5"], 2, 5));
        assert_eq!(all.lines.iter().map(|line| line.sequence).collect::<Vec<_>>(), [3, 4, 5]);
        let newest = tail.read(&ask(0, 2), MOST);
        assert_eq!((texts(&newest), newest.dropped), (vec!["4", "5"], 0));
        let more_than_there_are = tail.read(&ask(0, 9), MOST);
        assert_eq!((texts(&more_than_there_are), more_than_there_are.dropped), (vec!["3", "4", "5"], 0));
        let after = tail.read(&ask(4, 0), MOST);
        assert_eq!((texts(&after), after.dropped), (vec!["5"], 0));
        assert!(tail.read(&ask(5, 0), MOST).lines.is_empty());
        // A client may still have a sequence number from before a restart of the node.
        assert!(tail.read(&ask(u64::MAX, 0), MOST).lines.is_empty());
    }

    #[test]
    fn no_lines_are_kept_if_the_limit_is_zero() {
        let tail = tail(0, 10_000);
        print(&tail, "secret");
        assert!(tail.kept.lock().dropped.is_empty());
        let page = tail.read(&ask(0, 0), MOST);
        assert_eq!((page.lines.len(), page.dropped, page.newest_sequence), (0, 1, 1));
    }

    #[test]
    fn output_on_disk_is_bounded_outlasts_its_node_and_is_found_by_time() {
        let dir = tempfile::tempdir().unwrap();
        let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        let start = |seconds: std::ops::Range<i64>| {
            let tail = tail(3, 10_000);
            tail.attach(OutputFiles::new(dir.path(), "w"));
            for n in seconds {
                tail.push(v1::OutputLine { at: at(n), text: format!("{n:50}"), ..Default::default() });
            }
            drop(tail.flush());
            tail
        };
        drop(start(1..9_000));
        let tail = start(9_000..9_002);
        let sizes =
            Vec::from_iter(dir.path().read_dir().unwrap().map(|it| it.unwrap().metadata().unwrap().len()));
        assert!(
            sizes.len() == 4 && sizes.iter().all(|size| *size <= output_files::MIN_DISK_BYTES),
            "{sizes:?}"
        );
        let all = |mut asked: v1::ReadOutput| {
            let mut seen = Vec::new();
            loop {
                let page = if tail.needs_disk(&asked) {
                    tail.read_disk(&asked, MOST)
                } else {
                    tail.read(&asked, MOST)
                };
                assert_eq!(page.dropped, 0);
                let Some(last) = page.lines.last() else { return seen };
                asked = ask(last.sequence, 0);
                seen.extend(page.lines.iter().map(|line| line.text.trim().parse::<i64>().unwrap()));
            }
        };
        for since in (7_000..9_004).step_by(77).chain([8_999, 9_000, 9_001]) {
            assert_eq!(all(v1::ReadOutput { since: at(since), ..ask(0, 0) }), Vec::from_iter(since..9_002));
        }
        assert_eq!((all(ask(0, 0)), all(ask(0, 4))), (vec![9_000, 9_001], Vec::from_iter(8_998..9_002)));
        assert!(tail.read_disk(&ask(5, 0), MOST).dropped > 6_000);
    }

    #[test]
    fn the_reason_outlasts_a_stack_that_is_longer_than_the_tail() {
        let tail = Tail::default();
        let headline = "Exception in thread \"main\" java.lang.StackOverflowError";
        for (text, times) in [("a request", 500), (headline, 1), ("\tat M.over(M.java:1)", 1_024)] {
            let stream = v1::OutputStream::Stderr.into();
            for _ in 0..times {
                tail.push(v1::OutputLine { text: text.into(), stream, ..Default::default() });
            }
        }
        let words = tail.last_words(Source { ward: "w", incarnation: 0, copy: 0 });
        assert_eq!(words.reason.as_deref(), Some(headline));
        assert_eq!(tail.kept.lock().dropped.len(), MAX_SEARCHED_LINES);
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
            prop_assert!(tail.kept.lock().bytes <= bytes && tail.kept.lock().lines.len() <= lines);
            let counted: usize = tail.kept.lock().lines.iter().map(size).sum();
            prop_assert_eq!(counted, tail.kept.lock().bytes);
            let (mut after, mut seen, mut dropped) = (0, 0, 0);
            loop {
                let page = tail.read(&ask(after, 0), (most, 500));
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
