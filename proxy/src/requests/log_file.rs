//! Writes the access log on a thread of its own. No request waits for the disk: lines that do not fit into memory, or that the
//! disk does not take, are dropped and counted. A file that has been moved away is opened again, so logrotate needs no signal.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::{
        fd::AsFd as _,
        unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use wardkeep_proto::sync::Mutex;

/// These are used as they are. Under systemd they are sockets, which cannot be opened.
const STDOUT: [&str; 4] = ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"];
const STDERR: [&str; 3] = ["/dev/stderr", "/dev/fd/2", "/proc/self/fd/2"];

/// No line is added while so many bytes wait. That is a pause of the disk for several thousand requests.
const MAX_WAITING_BYTES: usize = 4 << 20;

/// Lines are collected for so long, so that requests need not wake the thread.
const INTERVAL: Duration = Duration::from_millis(50);

/// A pipe takes so many bytes at once, without mixing them with those of another writer.
const PIPE_BUF: usize = 4_096;

/// How long the end of the proxy waits for the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Queue {
    lines: Vec<u8>,
    dropped: u64,
}

pub(super) struct LogFile {
    queue: Arc<Mutex<Queue>>,
    stop: DropGuard,
    stopped: CancellationToken,
}

/// Finds the usual mistakes, and creates nothing.
pub(crate) fn check_path(path: &Path) -> Result<(), String> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Err(format!("the access log {path:?} is no file; name one, or - for standard output"));
    }
    match path.parent().filter(|folder| !folder.as_os_str().is_empty() && !folder.is_dir()) {
        Some(folder) => Err(format!("the folder of the access log is missing; create {folder:?}")),
        None => Ok(()),
    }
}

impl LogFile {
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let cannot = |error| format!("cannot write the access log {path:?}: {error}; name another file");
        let writer =
            Writer { file: open(path).map_err(cannot)?, path: path.to_owned(), queue: Arc::default() };
        let stop = CancellationToken::new();
        let stopped = CancellationToken::new();
        let log =
            Self { queue: writer.queue.clone(), stop: stop.clone().drop_guard(), stopped: stopped.clone() };
        let run = move || {
            writer.run(&stop);
            stopped.cancel();
        };
        thread::Builder::new().name("wardkeep-access".to_owned()).spawn(run).map_err(cannot)?;
        Ok(log)
    }

    pub(super) fn add(&self, line: &[u8]) {
        let mut queue = self.queue.lock();
        if queue.lines.len() + line.len() > MAX_WAITING_BYTES {
            queue.dropped += 1;
        } else {
            queue.lines.extend_from_slice(line);
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.queue.lock().dropped
    }

    pub(super) async fn close(&self) {
        self.stop.token().cancel();
        _ = timeout(CLOSE_TIMEOUT, self.stopped.cancelled()).await;
    }
}

fn is_any_of(names: &[&str], path: &Path) -> bool {
    names.iter().any(|name| path == Path::new(name))
}

fn is_standard_stream(path: &Path) -> bool {
    is_any_of(&STDOUT, path) || is_any_of(&STDERR, path)
}

fn open(path: &Path) -> io::Result<File> {
    if is_any_of(&STDOUT, path) {
        return Ok(io::stdout().as_fd().try_clone_to_owned()?.into());
    }
    if is_any_of(&STDERR, path) {
        return Ok(io::stderr().as_fd().try_clone_to_owned()?.into());
    }
    // Paths and addresses are not for all users of the machine.
    File::options().append(true).create(true).mode(0o640).open(path)
}

struct Writer {
    path: PathBuf,
    file: File,
    queue: Arc<Mutex<Queue>>,
}

impl Writer {
    fn run(mut self, stop: &CancellationToken) {
        let mut was_failing = false;
        loop {
            let is_last = stop.is_cancelled();
            let lines = std::mem::take(&mut self.queue.lock().lines);
            if !lines.is_empty() {
                let mut rest = &lines[..];
                let written = self.follow_path().and_then(|()| self.write(&mut rest));
                let dropped = rest.iter().filter(|byte| **byte == b'\n').count();
                self.queue.lock().dropped += dropped as u64;
                if !was_failing && let Err(error) = &written {
                    tracing::warn!("the access log {:?} drops lines: {error}", self.path);
                }
                was_failing = written.is_err();
            }
            if is_last {
                return;
            }
            thread::sleep(INTERVAL);
        }
    }

    fn follow_path(&mut self) -> io::Result<()> {
        let id = |file: io::Result<fs::Metadata>| file.ok().map(|it| (it.dev(), it.ino()));
        if !is_standard_stream(&self.path) && id(fs::metadata(&self.path)) != id(self.file.metadata()) {
            self.file = open(&self.path)?;
        }
        Ok(())
    }

    /// Leaves in `rest` what was not written.
    fn write(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        let all = *rest;
        while !rest.is_empty() {
            let whole_lines = rest[..rest.len().min(PIPE_BUF)].iter().rposition(|byte| *byte == b'\n');
            match self.file.write(&rest[..whole_lines.map_or(rest.len(), |last| last + 1)]) {
                Ok(written @ 1..) => *rest = &rest[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                failed => {
                    self.remove_half_line(&all[..all.len() - rest.len()]);
                    return failed.and(Err(io::ErrorKind::WriteZero.into()));
                }
            }
        }
        Ok(())
    }

    /// A disk becomes full in the middle of a line. That would spoil the next one, too.
    fn remove_half_line(&self, written: &[u8]) {
        let half = written.iter().rev().take_while(|byte| **byte != b'\n').count() as u64;
        if half > 0
            && !is_standard_stream(&self.path)
            && let Ok(file) = self.file.metadata()
        {
            _ = self.file.set_len(file.len().saturating_sub(half));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, os::fd::AsRawFd as _};

    use super::*;

    #[tokio::test]
    async fn a_file_that_was_moved_away_is_made_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        let log = LogFile::open(&path).unwrap();
        fs::rename(&path, folder.path().join("access.log.1")).unwrap();
        log.add(b"after\n");
        log.stop.token().cancel();
        log.stopped.cancelled().await;
        assert_eq!(fs::read_to_string(path).unwrap(), "after\n");
    }

    #[tokio::test]
    async fn the_lines_that_a_full_disk_does_not_take_are_counted() {
        let log = LogFile::open(Path::new("/dev/full")).unwrap();
        (0..3).for_each(|_| log.add(b"line\n"));
        log.stop.token().cancel();
        log.stopped.cancelled().await;
        assert_eq!(log.dropped(), 3);
    }

    #[test]
    fn nobody_waits_for_a_reader_that_is_away_and_each_line_is_written_or_counted() {
        let (mut reader, writer) = io::pipe().unwrap();
        let log = LogFile::open(Path::new(&format!("/dev/fd/{}", writer.as_raw_fd()))).unwrap();
        let line = format!("{:999}\n", "line");
        (0..10_000).for_each(|_| log.add(line.as_bytes()));
        let dropped = log.dropped() as usize;
        assert!(dropped > 0);

        let mut read = vec![0; (10_000 - dropped) * line.len()];
        reader.read_exact(&mut read).unwrap();
        assert!(read.chunks(line.len()).all(|it| it == line.as_bytes()));
    }
}
