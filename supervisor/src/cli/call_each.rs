//! `call --each`: sends one request for each line of a file. However it ends, it says what has become of each line.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufWriter, Write as _},
    path::Path,
};

use futures_util::{
    StreamExt as _,
    stream::{FuturesOrdered, FuturesUnordered},
};
use http::uri::PathAndQuery;
use prost_reflect::DynamicMessage;
use tokio::time::Instant;
use tonic::{Response, Status, client::Grpc};
use wardkeep_client::Replicated;
use wardkeep_config::protobuf::{codec::RawCodec, dynamic, json};
use wardkeep_console::{
    operator::{
        exit::{Exit, Failure},
        session::{MAX_REPLY_BYTES, Session},
    },
    summary::reason,
};
use wardkeep_report::format::{count, list, quoted};

use crate::cli::{
    args::CallArgs,
    each::{Lines, MAX_REQUEST_BYTES, Progress, Signals, lines},
    protobuf::types::Types,
};

/// Sends one request for each line of a file, several at a time, and prints the replies. Requests that
/// fail are reported on stderr. Ctrl-C sends no more of them, and waits for the answers to those in progress.
pub(crate) async fn call_each(
    session: &Session,
    channel: Replicated,
    path: &str,
    mut types: Types<'_>,
    (file, args): (&Path, &CallArgs),
    may_repeat: bool,
) -> Result<Exit, Failure> {
    let method = &types.method.clone();
    if method.is_server_streaming() {
        let name = method.full_name();
        return Err(Failure::usage(format!("{name} replies with a stream, which --each cannot print")));
    }
    let path: PathAndQuery = path.parse().map_err(|_| Failure::usage(format!("{path:?} is not a method")))?;
    let call = |place: usize, message: DynamicMessage| {
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
        let (path, request) = (path.clone(), session.request(dynamic::encoded(&message)));
        async move {
            let exchange = async {
                grpc.ready().await.map_err(|e| Status::from_error(e.into()))?;
                let reply = grpc.unary(request, path, RawCodec).await?;
                dynamic::reply_of(method, reply.get_ref()).map(Response::new)
            };
            (place, session.answer(method.full_name(), exchange).await)
        }
    };
    let mut lines = lines(file, method, MAX_REQUEST_BYTES)?;
    let (mut unanswered, mut signals) =
        (Unanswered::create(args.unanswered.as_deref(), file)?, Signals::catch()?);
    // Requests are told apart by their places, because an array has many on one line.
    let (mut ordered, mut unordered, mut sent) =
        (FuturesOrdered::new(), FuturesUnordered::new(), BTreeMap::new());
    let (mut progress, mut answered, mut failed) = (Progress::of(file), 0, 0);
    let (mut read, mut last_line, skip) = (0, 0, args.skip.unwrap_or_default());
    // Set if it ends before its input does.
    let (mut reads, mut stopped, mut is_by_hand) = (true, None, false);
    while reads || !sent.is_empty() {
        let (place, answer) = tokio::select! {
            biased;
            is_ctrl_c = signals.next() => {
                is_by_hand = is_ctrl_c;
                if stopped.replace(Ok(Exit::Interrupted)).is_some() || !is_ctrl_c || sent.is_empty() {
                    break;
                }
                reads = false;
                let waiting = count(sent.len(), "answer");
                session.out.progress(&format!("waiting for {waiting}; press Ctrl-C again to stop at once"));
                continue;
            }
            line = lines.recv(), if reads && sent.len() < usize::from(args.jobs) => {
                let Some((number, line)) = line else {
                    reads = false;
                    continue;
                };
                (read, last_line) = (read + 1, number);
                let line = match line {
                    _ if read <= skip => {
                        progress.pass(&line.unwrap_or_default());
                        continue;
                    }
                    Ok(line) => line,
                    Err(error) => {
                        failed += 1;
                        session.out.note(&format!("line {number} is not sent: {error}"));
                        continue;
                    }
                };
                let message = types.request(&line).await;
                sent.insert(read, (number, line));
                match message {
                    Ok(message) if args.unordered => {
                        unordered.push(call(read, message));
                        continue;
                    }
                    Ok(message) => {
                        ordered.push_back(call(read, message));
                        continue;
                    }
                    Err(failure) => (read, Err(failure)),
                }
            }
            Some(next) = ordered.next() => next,
            Some(next) = unordered.next() => next,
        };
        let (number, line) = sent.remove(&place).unwrap_or_default();
        progress.pass(&line);
        let written = match answer {
            Ok(reply) => {
                answered += 1;
                let printed = session.out.line(&json::text(&types.reply(&reply).await, false));
                printed.inspect_err(|_| {
                    session.out.note(&format!("the reply to line {number} cannot be printed"))
                })
            }
            Err(failure) => {
                failed += 1;
                session.out.note(&format!("line {number}: {}", reason(&failure)));
                unanswered.add(&line)
            }
        };
        if let Err(failure) = written {
            stopped = Some(Err(failure));
            break;
        }
        if let Some(pace) = progress.pace(answered, Instant::now()) {
            session.out.progress(&format!("({answered} answered, {failed} failed, {pace})"));
        }
    }
    let took = progress.elapsed().as_secs_f64();
    session.out.progress(&format!("{answered} answered, {failed} failed in {took:.1} s"));
    if stopped.is_some() {
        if !sent.is_empty() {
            let lines = list(sent.values().map(|(number, _)| number.to_string()), usize::MAX);
            session.out.note(&format!("no answer to these lines, which may have been carried out: {lines}"));
        }
        let how = format!("; to go on, repeat the command with --skip {}", read.max(skip));
        let how = if unanswered.0.is_some() { "" } else { &how };
        session.out.note(&format!("stopped after line {last_line}{how}"));
        sent.into_values().try_for_each(|(_, line)| unanswered.add(&line))?;
        // A pipe may never end, and only after Ctrl-C is somebody there to say stop.
        let is_kept = (file.is_file() || is_by_hand)
            && tokio::select! {
                kept = unanswered.add_rest(session, file, lines, skip.saturating_sub(read)) => kept.map(|()| true)?,
                _ = signals.next() => false,
            };
        if !is_kept && unanswered.0.is_some() {
            session.out.note("the rest of the input is not kept");
        }
    }
    unanswered.end(session, may_repeat)?;
    stopped.unwrap_or(Ok(match (answered, failed) {
        (_, 0) => Exit::Ok,
        (0, _) => Exit::Failed,
        _ => Exit::Partial,
    }))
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

    /// Adds the lines that were not sent, except the first `skip`.
    async fn add_rest(
        &mut self,
        session: &Session,
        file: &Path,
        mut lines: Lines,
        mut skip: usize,
    ) -> Result<(), Failure> {
        if self.0.is_none() {
            return Ok(());
        }
        if !file.is_file() {
            session.out.progress("reading the rest of the input; press Ctrl-C again to stop at once");
        }
        while let Some((number, line)) = lines.recv().await {
            match line {
                _ if skip > 0 => skip -= 1,
                Ok(line) => self.add(&line)?,
                Err(error) => session.out.note(&format!("line {number} is not kept: {error}")),
            }
        }
        Ok(())
    }

    fn end(self, session: &Session, may_repeat: bool) -> Result<(), Failure> {
        let Some((path, mut file, lines)) = self.0 else { return Ok(()) };
        file.flush().map_err(|e| Self::unwritable(path, &e))?;
        if lines > 0 {
            let (lines, path) = (count(lines, "request"), quoted(&path.to_string_lossy()));
            let first = if may_repeat { "" } else { "remove those that were carried out anyway; then, " };
            session.out.progress(&format!(
                "{lines} without an answer in {path}; {first}to send them again: --each {path}"
            ));
        }
        Ok(())
    }
}
