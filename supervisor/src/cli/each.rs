//! `--each`: reads a file with one request in each line, and says how far the work has come.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read},
    path::Path,
    thread,
    time::Duration,
};

use tokio::{sync::mpsc, time::Instant};

use crate::cli::{exit::Failure, human::short_duration};

/// Most lines that are read before somebody asks for them.
const READ_AHEAD: usize = 64;

/// How often a long run says how far it is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Lines and their numbers, from 1.
pub(crate) type Lines = mpsc::Receiver<(usize, io::Result<String>)>;

/// The lines of a file; `-` is standard input. A thread reads them, because a pipe can be silent for a long time.
///
/// # Errors
/// Fails if the file cannot be opened.
pub(crate) fn lines(file: &Path) -> Result<Lines, Failure> {
    let input: Box<dyn Read + Send> = match file.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(File::open(file).map_err(|e| unreadable(file, &e))?),
    };
    let (read, lines) = mpsc::channel(READ_AHEAD);
    let run =
        move || _ = (1..).zip(BufReader::new(input).lines()).try_for_each(|line| read.blocking_send(line));
    thread::Builder::new().name("wardkeep-each".into()).spawn(run).map_err(|e| unreadable(file, &e))?;
    Ok(lines)
}

pub(crate) fn unreadable(file: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot read {}: {error}", file.display()))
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
