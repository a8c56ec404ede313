//! Reads requests from a file or from standard input. For `--each`, sends one for each line, and says how far the
//! work has come.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufWriter, Read, Write as _},
    os::unix::fs::FileTypeExt as _,
    path::Path,
    thread,
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    stream::{FuturesOrdered, FuturesUnordered},
};
use http::uri::PathAndQuery;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    task::spawn_blocking,
    time::Instant,
};
use tonic::{Status, client::Grpc};
use wardkeep_client::Replicated;

use crate::{
    cli::{
        args::{CallArgs, NO_REQUEST},
        protobuf::{dynamic::DynamicCodec, json, types::Types},
    },
    input::{self, Requests},
    operator::{
        exit::{Exit, Failure},
        session::{MAX_REPLY_BYTES, Session},
    },
    report::format::{count, short_duration},
};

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

/// Maximum size of the JSON of a request.
const MAX_REQUEST_BYTES: usize = 64 << 20;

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
    Ok(given.trim_start_matches('\u{feff}').to_owned())
}

/// Sends one request for each line of a file, several at a time, and prints the replies. Requests that
/// fail are reported on stderr. Ctrl-C sends no more of them, and waits for the answers to those in progress.
pub(crate) async fn call_each(
    session: &Session,
    channel: Replicated,
    path: &str,
    method: &MethodDescriptor,
    mut types: Types<'_>,
    (file, args): (&Path, &CallArgs),
) -> Result<Exit, Failure> {
    if method.is_server_streaming() {
        let name = method.full_name();
        return Err(Failure::usage(format!("{name} replies with a stream, which --each cannot print")));
    }
    let path: PathAndQuery = path.parse().map_err(|_| Failure::usage(format!("{path:?} is not a method")))?;
    let call = |number: usize, message: DynamicMessage| {
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
        let (path, request) = (path.clone(), session.request(message));
        async move {
            let exchange = async {
                grpc.ready().await.map_err(|e| Status::from_error(e.into()))?;
                grpc.unary(request, path, DynamicCodec(method.output())).await
            };
            (number, session.answer(method.full_name(), exchange).await)
        }
    };
    let mut lines = lines(file, method, MAX_REQUEST_BYTES)?;
    let mut unanswered = Unanswered::create(args.unanswered.as_deref(), file)?;
    let mut interrupts = signal(SignalKind::interrupt()).map_err(|e| unreadable(file, &e))?;
    let mut ends = signal(SignalKind::terminate()).map_err(|e| unreadable(file, &e))?;
    let (mut ordered, mut unordered, mut sent) =
        (FuturesOrdered::new(), FuturesUnordered::new(), BTreeMap::new());
    let (mut progress, mut answered, mut failed) = (Progress::of(file), 0, 0);
    let (mut reads, mut stops) = (true, false);
    while reads || !sent.is_empty() {
        let (number, answer) = tokio::select! {
            biased;
            line = lines.recv(), if reads && sent.len() < usize::from(args.jobs) => {
                let Some((number, line)) = line else {
                    reads = false;
                    continue;
                };
                let line = match line {
                    Ok(line) => line,
                    Err(error) => {
                        failed += 1;
                        session.out.progress(&format!("line {number} is not sent: {error}"));
                        continue;
                    }
                };
                let message = types.request(method, &line).await;
                sent.insert(number, line);
                match message {
                    Ok(message) if args.unordered => {
                        unordered.push(call(number, message));
                        continue;
                    }
                    Ok(message) => {
                        ordered.push_back(call(number, message));
                        continue;
                    }
                    Err(failure) => (number, Err(failure)),
                }
            }
            _ = ends.recv() => {
                stops = true;
                break;
            }
            _ = interrupts.recv() => {
                if std::mem::replace(&mut stops, true) || sent.is_empty() {
                    break;
                }
                reads = false;
                let waiting = count(sent.len(), "answer");
                session.out.progress(&format!("waiting for {waiting}; press Ctrl-C again to stop at once"));
                continue;
            }
            Some(next) = ordered.next() => next,
            Some(next) = unordered.next() => next,
        };
        let line = sent.remove(&number).unwrap_or_default();
        progress.pass(&line);
        match answer {
            Ok(reply) => {
                answered += 1;
                session.out.line(&json::text(&types.reply(&reply).await, false))?;
            }
            Err(failure) => {
                failed += 1;
                unanswered.add(&line)?;
                let what = failure.line();
                session.out.progress(&format!("line {number}: {}", what.trim_start_matches("wardkeep: ")));
            }
        }
        if let Some(pace) = progress.pace(answered, Instant::now()) {
            session.out.progress(&format!("({answered} answered, {failed} failed, {pace})"));
        }
    }
    let took = progress.elapsed().as_secs_f64();
    session.out.progress(&format!("{answered} answered, {failed} failed in {took:.1} s"));
    if stops {
        sent.into_values().try_for_each(|line| unanswered.add(&line))?;
        tokio::select! {
            kept = unanswered.add_rest(session, file, lines) => kept?,
            _ = interrupts.recv() => {}
            _ = ends.recv() => {}
        }
    }
    unanswered.end(session)?;
    Ok(match (answered, failed) {
        _ if stops => Exit::Interrupted,
        (_, 0) => Exit::Ok,
        (0, _) => Exit::Failed,
        _ => Exit::Partial,
    })
}

/// A file with the requests that have no answer, if the user wants one.
struct Unanswered<'a>(Option<(&'a Path, BufWriter<File>, usize)>);

impl<'a> Unanswered<'a> {
    fn create(path: Option<&'a Path>, requests: &Path) -> Result<Self, Failure> {
        let Some(path) = path else { return Ok(Self(None)) };
        let is_same =
            path.canonicalize().is_ok_and(|path| requests.canonicalize().is_ok_and(|it| it == path));
        if is_same {
            let why = "--unanswered would overwrite the requests of --each: choose another file";
            return Err(Failure::usage(why.to_owned()));
        }
        let file = File::create(path).map_err(|e| Self::unwritable(path, &e))?;
        Ok(Self(Some((path, BufWriter::new(file), 0))))
    }

    fn unwritable(path: &Path, error: &io::Error) -> Failure {
        Failure::usage(format!("cannot write {}: {error}", path.display()))
    }

    fn add(&mut self, line: &str) -> Result<(), Failure> {
        let Some((path, file, lines)) = &mut self.0 else { return Ok(()) };
        *lines += 1;
        writeln!(file, "{line}").map_err(|e| Self::unwritable(path, &e))
    }

    /// Adds the lines that were not sent, and says where they begin.
    async fn add_rest(&mut self, session: &Session, file: &Path, mut lines: Lines) -> Result<(), Failure> {
        if self.0.is_some() && !file.is_file() {
            session.out.progress("reading the rest of the input; press Ctrl-C again to stop at once");
        }
        // Without a file to keep them in, nobody waits for a pipe.
        let mut next = if self.0.is_some() { lines.recv().await } else { lines.try_recv().ok() };
        if let Some((number, _)) = &next {
            session.out.progress(&format!("stopped before line {number}"));
        }
        while let Some((number, line)) = next.filter(|_| self.0.is_some()) {
            match line {
                Ok(line) => self.add(&line)?,
                Err(error) => session.out.progress(&format!("line {number} is not kept: {error}")),
            }
            next = lines.recv().await;
        }
        Ok(())
    }

    fn end(self, session: &Session) -> Result<(), Failure> {
        let Some((path, mut file, lines)) = self.0 else { return Ok(()) };
        file.flush().map_err(|e| Self::unwritable(path, &e))?;
        if lines > 0 {
            let (lines, path) = (count(lines, "request"), path.display());
            session
                .out
                .progress(&format!("{lines} without an answer in {path}; to send them again: --each {path}"));
        }
        Ok(())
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
