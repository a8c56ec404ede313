//! What `call` and `job add` share: reads requests from a file or from standard input, and says how far `--each` has
//! come.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileTypeExt as _,
    path::Path,
    thread,
    time::Duration,
};

use futures_util::future::OptionFuture;
use procfs::process::Process;
use prost_reflect::MethodDescriptor;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
    task::spawn_blocking,
    time::Instant,
};
use wardkeep_config::input::{self, Requests};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_report::format::{one_line, short_duration};

use crate::cli::args::NO_REQUEST;

/// Most lines that are read before somebody asks for them.
const READ_AHEAD: usize = 64;

/// How often a long run says how far it is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// [`Requests`], and the numbers of their lines.
pub(crate) type Lines = mpsc::Receiver<(usize, io::Result<String>)>;

/// The requests to a method in a file, of up to `limit` bytes each; `-` is standard input. A thread reads them, because
/// a pipe can be silent for a long time.
///
/// # Errors
/// Fails if the file cannot be opened.
pub(crate) fn lines(file: &Path, method: &MethodDescriptor, limit: usize) -> Result<Lines, Failure> {
    let input: Box<dyn Read + Send> = match file.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(File::open(file).map_err(|e| unreadable(file, &e))?),
    };
    let (read, lines) = mpsc::channel(READ_AHEAD);
    let takes_arrays =
        matches!(method.input().full_name(), "google.protobuf.ListValue" | "google.protobuf.Value");
    let mut requests = Requests::new(input::decoded(input), limit, takes_arrays);
    let run = move || _ = requests.try_for_each(|line| read.blocking_send(line));
    thread::Builder::new().name("wardkeep-each".into()).spawn(run).map_err(|e| unreadable(file, &e))?;
    Ok(lines)
}

fn unreadable(file: &Path, error: &io::Error) -> Failure {
    Failure::usage(one_line(&format!("cannot read {}: {error}", file.display())))
}

/// How much of a file is done.
pub(crate) struct Progress {
    begun: Instant,
    told: Instant,
    /// In bytes. 0 for a pipe, whose length is not known.
    length: f64,
    done: f64,
}

impl Progress {
    pub(crate) fn of(file: &Path) -> Self {
        let (length, now) = (file.metadata().map_or(0, |file| file.len()) as f64, Instant::now());
        Self { begun: now, told: now, length, done: 0.0 }
    }

    /// Counts a line as done.
    pub(crate) fn pass(&mut self, line: &str) {
        self.done += line.len() as f64 + 1.0;
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// `120 a second, about 3m left`, if it is time to say that again.
    pub(crate) fn pace(&mut self, requests: usize, now: Instant) -> Option<String> {
        if now.duration_since(self.told) < PROGRESS_INTERVAL {
            return None;
        }
        self.told = now;
        let took = now.duration_since(self.begun).as_secs_f64();
        let rate = format!("{:.0} a second", requests as f64 / took);
        let left = (self.length / self.done - 1.0) * took * 1e3;
        Some(if left > 0.0 {
            format!("{rate}, about {} left", short_duration(Some(left as u64)))
        } else {
            rate
        })
    }
}

/// Maximum size of the JSON of a request.
pub(crate) const MAX_REQUEST_BYTES: usize = 64 << 20;

/// The JSON of the request. `-` reads it from standard input.
pub(crate) async fn request(session: &Session, given: &str) -> Result<String, Failure> {
    if given == "-" {
        let read = spawn_blocking(|| input::text(io::stdin(), MAX_REQUEST_BYTES)).await;
        let wrong = |e| Failure::usage(format!("cannot read the request from standard input: {e}"));
        return read.map_err(io::Error::other).and_then(|read| read).map_err(wrong);
    }
    // It is not read, because it may belong to a loop of the script that runs us.
    let is_piped = |it: std::fs::Metadata| it.file_type().is_fifo() || it.is_file() && it.len() > 0;
    if given == NO_REQUEST && Path::new("/dev/stdin").metadata().is_ok_and(is_piped) {
        session.out.progress("(the request is {}; to read it from standard input, add `-` after the method)");
    }
    Ok(encoding_rs::UTF_8.decode_with_bom_removal(given.as_bytes()).0.into_owned())
}

/// How long a command may take to end after SIGTERM.
const AFTER_SIGTERM: Duration = Duration::from_secs(10);

/// The signals that ask a command to end.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    /// From now on, they do not end the process at once.
    pub(crate) fn catch() -> Result<Self, Failure> {
        // The command sees no signal while it writes to a full pipe.
        let last_resort = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().ok()?;
            runtime.block_on(async { signal(SignalKind::terminate()).ok()?.recv().await })?;
            thread::sleep(AFTER_SIGTERM);
            std::process::exit(Exit::Interrupted.number().into())
        };
        drop(thread::Builder::new().name("wardkeep-signal".into()).spawn::<_, Option<()>>(last_resort));
        let catch = |kind| signal(kind).map_err(|e| Failure::failed(format!("cannot catch signals: {e}")));
        let ignored = Process::myself().and_then(|us| us.status()).map_or(u64::MAX, |status| status.sigign);
        let hangup = Some(SignalKind::hangup()).filter(|kind| ignored >> (kind.as_raw_value() - 1) & 1 == 0);
        let (interrupt, terminate) = (catch(SignalKind::interrupt())?, catch(SignalKind::terminate())?);
        Ok(Self { interrupt, terminate, hangup: hangup.map(catch).transpose()? })
    }

    /// Waits for one. Returns whether it is Ctrl-C.
    pub(crate) async fn next(&mut self) -> bool {
        tokio::select! {
            _ = self.interrupt.recv() => true,
            _ = self.terminate.recv() => false,
            Some(_) = OptionFuture::from(self.hangup.as_mut().map(Signal::recv)) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_the_rate_and_the_time_left_if_the_length_is_known() {
        for (length, pace) in [(16.0, "5 a second, about 30s left"), (0.0, "5 a second")] {
            let mut progress = Progress { length, ..Progress::of(Path::new("-")) };
            progress.pass("abc");
            let later = progress.begun + Duration::from_secs(10);
            assert_eq!(progress.pace(50, later).unwrap(), pace);
            assert_eq!(progress.pace(50, later), None, "it has just said so");
        }
    }
}
