//! The output of a ward on disk: `WARD.log`, and the older `WARD.log.1` to `.3`. Each has a quarter of the ward's limit.
//!
//! A line is `TIME SEQUENCE INCARNATION COPY STREAM TEXT`. The stream is `out` or `err`, with a `+` if the line was cut.
//! Later releases have to read this format. All functions here may block.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use chrono::{DateTime, SecondsFormat};
use nix::unistd::{AccessFlags, access};
use wardkeep_proto::{
    date, timestamp,
    v1::{OutputLine, OutputStream},
};

const FILES: u64 = 4;

/// Longest line, in bytes, as in journald. A longer one goes on in the next.
pub(super) const MAX_LINE_LEN: usize = 48 << 10;

/// With less, the longest line might not fit into a file.
pub const MIN_DISK_BYTES: u64 = 64 << 10;

/// A search ends with a scan of about this many bytes. The longest line fits into it, even if each byte was replaced.
const SCAN_BYTES: u64 = 4 * MAX_LINE_LEN as u64;

/// Checks that the folder can be written or created. It creates nothing: `--check` may run as another user than the node.
pub fn check(dir: &Path) -> Result<(), String> {
    let there = dir.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    let checked = access(&there.join("."), AccessFlags::W_OK).map_err(io::Error::from);
    checked.map_err(|error| {
        format!(
            "output_dir: cannot write in {}: {error}; name a folder that the node's user may write",
            dir.display()
        )
    })
}

/// Adds a line to bytes that are to be written.
pub fn encode(line: &OutputLine, bytes: &mut Vec<u8>) {
    let OutputLine { sequence, incarnation, copy, text, .. } = line;
    let at = date(line.at).unwrap_or_default().to_rfc3339_opts(SecondsFormat::Micros, true);
    let stream = if line.stream() == OutputStream::Stderr { "err" } else { "out" };
    // Writing to a `Vec` cannot fail.
    let _ = writeln!(
        bytes,
        "{at} {sequence} {incarnation} {copy} {stream}{} {text}",
        if line.cut { "+" } else { "" }
    );
}

fn decode(bytes: &[u8]) -> Option<OutputLine> {
    let text = String::from_utf8_lossy(bytes);
    let mut parts = text.splitn(6, ' ');
    let at = Some(timestamp(DateTime::parse_from_rfc3339(parts.next()?).ok()?.to_utc()));
    let mut number = || parts.next()?.parse().ok();
    let (sequence, incarnation, copy) = (number()?, number()?, number()?);
    let (stream, text) = (parts.next()?, parts.next()?.to_owned());
    let (cut, stream) = (
        stream.ends_with('+'),
        if stream.starts_with("err") { OutputStream::Stderr } else { OutputStream::Stdout },
    );
    Some(OutputLine { sequence, at, incarnation, copy, stream: stream.into(), text, cut })
}

/// The lines that begin after an offset, or at 0. Damaged ones are left out.
fn lines_from(mut file: &File, offset: u64) -> impl Iterator<Item = OutputLine> {
    let lines = file.seek(SeekFrom::Start(offset)).ok().map(|_| BufReader::new(file).split(b'\n'));
    lines
        .into_iter()
        .flatten()
        .map_while(Result::ok)
        .skip(usize::from(offset > 0))
        .filter_map(|line| decode(&line))
}

fn length(file: &File) -> u64 {
    file.metadata().map_or(0, |it| it.len())
}

/// See the [module](self).
#[derive(Debug)]
pub struct OutputFiles {
    newest: PathBuf,
    /// The last write has failed, and that was logged.
    is_failing: bool,
}

impl OutputFiles {
    pub fn new(dir: &Path, ward: &str) -> Self {
        Self { newest: dir.join(format!("{ward}.log")), is_failing: false }
    }

    fn path(&self, age: u64) -> PathBuf {
        if age == 0 { self.newest.clone() } else { self.newest.with_extension(format!("log.{age}")) }
    }

    /// The oldest first.
    fn files(&self) -> impl DoubleEndedIterator<Item = File> {
        (0..FILES).rev().filter_map(|age| File::open(self.path(age)).ok())
    }

    /// The sequence number of the last line, or 0.
    pub(crate) fn last_sequence(&self) -> u64 {
        let last = |file: File| lines_from(&file, length(&file).saturating_sub(SCAN_BYTES)).last();
        self.files().rev().find_map(last).map_or(0, |line| line.sequence)
    }

    /// Appends [encoded](encode) lines. If that fails, they are lost.
    pub(crate) fn write(&mut self, bytes: &[u8], limit: u64) {
        let written = self.append(bytes, limit.max(MIN_DISK_BYTES) / FILES);
        if let (Err(error), false) = (&written, self.is_failing) {
            tracing::warn!(
                "cannot write {}, so output is only kept in memory: {error}",
                self.newest.display()
            );
        }
        self.is_failing = written.is_err();
    }

    fn append(&self, mut bytes: &[u8], file_limit: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            // Opened each time, because somebody may have removed it to make room.
            DirBuilder::new()
                .recursive(true)
                .mode(0o750)
                .create(self.newest.parent().unwrap_or(&self.newest))?;
            let mut file =
                File::options().read(true).append(true).create(true).mode(0o640).open(&self.newest)?;
            let mut last = [0];
            // A kill or a full disk may have cut the last line short.
            if length(&file)
                .checked_sub(1)
                .is_some_and(|end| file.read_exact_at(&mut last, end).is_ok() && last != *b"\n")
            {
                file.write_all(b"\n")?;
            }
            let room = usize::try_from(file_limit.saturating_sub(length(&file))).unwrap_or(usize::MAX);
            let fits =
                bytes[..room.min(bytes.len())].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            file.write_all(&bytes[..fits])?;
            bytes = &bytes[fits..];
            if !bytes.is_empty() {
                for age in (1..FILES).rev().filter(|age| self.path(age - 1).exists()) {
                    fs::rename(self.path(age - 1), self.path(age))?;
                }
            }
        }
        Ok(())
    }

    /// Passes lines to `take` until it returns false, from the first one for which `is_before` is false.
    pub(crate) fn read(
        &self,
        is_before: impl Fn(&OutputLine) -> bool,
        mut take: impl FnMut(OutputLine) -> bool,
    ) {
        let mut has_begun = false;
        for file in self.files() {
            let (mut low, mut high) = (0, if has_begun { 0 } else { length(&file) });
            while high - low > SCAN_BYTES {
                let middle = u64::midpoint(low, high);
                let is_early = lines_from(&file, middle).next().is_some_and(|line| is_before(&line));
                (low, high) = if is_early { (middle, high) } else { (low, middle) };
            }
            for line in lines_from(&file, low) {
                has_begun |= !is_before(&line);
                if has_begun && !take(line) {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_its_format() {
        let stored = "2026-12-28T03:00:00.000001Z 17 3 2 err+  two  spaces\r ü\n";
        let (line, mut again) = (decode(stored.trim_end_matches('\n').as_bytes()).unwrap(), Vec::new());
        assert_eq!((line.sequence, line.incarnation, line.copy, line.cut), (17, 3, 2, true));
        assert_eq!((line.stream(), &*line.text), (OutputStream::Stderr, " two  spaces\r ü"));
        encode(&line, &mut again);
        assert_eq!(again, stored.as_bytes());
    }

    #[test]
    fn writing_goes_on_after_a_torn_line_and_a_removed_folder() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = OutputFiles::new(&dir.path().join("n"), "a.b");
        let mut write = |sequence| {
            let mut bytes = Vec::new();
            encode(&OutputLine { sequence, ..Default::default() }, &mut bytes);
            files.write(&bytes, MIN_DISK_BYTES);
            files.last_sequence()
        };
        assert_eq!(write(1), 1);
        fs::write(dir.path().join("n/a.b.log"), "2026-12-28T03:").unwrap();
        assert_eq!(write(2), 2);
        fs::remove_dir_all(dir.path().join("n")).unwrap();
        assert_eq!(write(3), 3);
    }
}
