//! `ward logs`: prints the output of one process ward or of all, merged by time, and follows it with `-f`.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use chrono::Utc;
use futures_util::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};
use serde_json::{Value as Json, json};
use tokio::time::sleep;
use tonic::Request;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    output_text::{harmless, line_text},
    resolve,
    session::{CheckedChannel, Session},
};
use wardkeep_proto::{
    date, timestamp,
    v1::{
        Fleet, OutputLine, Ward, WardKind, WardOutput, WatchOutputRequest, operator_client::OperatorClient,
    },
};
use wardkeep_report::{
    format,
    names::{self, find_node},
};

use crate::cli::{args::LogsArgs, documents, events::since};

/// How often a command that follows looks for more wards.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// So many wards are read at a time. A supervisor serves 64 readers in all.
const READ_AT_ONCE: usize = 16;

type Operator = OperatorClient<CheckedChannel>;

/// A ward on a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    node: String,
    ward: String,
}

impl Source {
    fn of(ward: &Ward) -> Self {
        Self { node: ward.node.clone(), ward: names::short_name(ward).to_owned() }
    }
}

/// Runs `ward logs`.
///
/// # Errors
/// Fails if the supervisor or the only node does not answer, or if there is no such process ward.
pub(crate) async fn run(session: &Session, args: &LogsArgs) -> Result<Exit, Failure> {
    let (operator, fleet) = session.fleet().await?;
    let wards = chosen(&fleet, args, args.ward.as_deref())?;
    let sources = Vec::from_iter(wards.iter().map(|ward| Source::of(ward)));
    let wanted = WatchOutputRequest {
        ward: args.ward.as_ref().and(sources.first()).map_or_default(|it| it.ward.clone()),
        newest: args.limit.unwrap_or(0),
        since: since(args.since.as_ref(), format::now(&fleet)),
        ..Default::default()
    };
    let logs = Logs {
        session,
        operator,
        args,
        wanted,
        has_several_nodes: sources.iter().any(|it| it.node != sources[0].node).into(),
        width: sources.iter().map(|it| it.ward.len()).max().unwrap_or_default(),
    };

    if !args.follow {
        return logs.print(&sources).await;
    }
    // Streams that are followed arrive in any order, so what is there already is merged first.
    let mut next = BTreeMap::from_iter(sources.iter().map(|it| (it.clone(), logs.request(it))));
    if sources.len() > 1 {
        let past = logs.read(&sources).await?;
        logs.show(past.dropped, &past.lines)?;
        next = past.next;
    }
    logs.follow_all(next).await
}

/// The process wards with this name or with any, on the nodes that were asked for. There is at least one.
fn chosen<'a>(fleet: &'a Fleet, args: &LogsArgs, name: Option<&str>) -> Result<Vec<&'a Ward>, Failure> {
    let among = args.of.wards(fleet)?;
    let wards = match name {
        Some(name) if name.contains('/') => vec![resolve::ward(fleet, name)?],
        Some(name) => resolve::replicas(&among, name)?,
        None => among,
    };
    let (mut programs, others): (Vec<_>, Vec<_>) = wards
        .into_iter()
        .partition(|ward| ward.spec.as_ref().is_none_or(|spec| spec.kind() == WardKind::Process));
    // Nodes that have left on purpose are still listed for a while.
    let has_left = |ward: &&Ward| find_node(fleet, &ward.node).is_some_and(|node| node.left);
    if !programs.iter().all(has_left) {
        programs.retain(|ward| !has_left(ward));
    }
    if !programs.is_empty() {
        return Ok(programs);
    }

    match name.and(others.first()) {
        Some(ward) => Err(Failure::usage(format!(
            "{} is not a process ward, so it has no output of its own; see the log of node {}",
            names::path(ward),
            ward.node
        ))),
        None => Err(Failure::not_found("there is no process ward; see the logs of the nodes")),
    }
}

/// The lines that wards have written so far.
struct Past<'a> {
    /// In the order of their times.
    lines: Vec<(&'a Source, OutputLine)>,
    /// Lines may have been discarded before they could be read.
    dropped: u64,
    exit: Exit,
    /// The requests for what follows, of the wards that have answered.
    next: BTreeMap<Source, WatchOutputRequest>,
}

fn go_on_after(request: &mut WatchOutputRequest, page: &WardOutput) {
    if let Some(line) = page.lines.last() {
        request.after_sequence = line.sequence;
        request.newest = 0;
        request.since = None;
    }
    request.boot_id.clone_from(&page.boot_id);
}

fn document(source: &Source, line: &OutputLine) -> Json {
    let mut document = documents::output_line(line);
    document["node"] = source.node.as_str().into();
    document["ward"] = source.ward.as_str().into();
    document
}

/// Reads and prints the output of wards.
struct Logs<'a> {
    session: &'a Session,
    operator: Operator,
    args: &'a LogsArgs,
    /// Without a node. Its ward is empty if all are wanted.
    wanted: WatchOutputRequest,
    has_several_nodes: Cell<bool>,
    /// That of the longest name of a ward.
    width: usize,
}

impl Logs<'_> {
    async fn read<'a>(&self, sources: &'a [Source]) -> Result<Past<'a>, Failure> {
        let read = async |source: &'a Source| {
            let mut operator = self.operator.clone();
            let request = self.session.request(self.request(source));
            (source, self.session.all(operator.watch_output(request)).await)
        };
        let mut answers = stream::iter(sources).map(read).buffered(READ_AT_ONCE);
        let mut past = Past { lines: Vec::new(), dropped: 0, exit: Exit::Ok, next: BTreeMap::new() };
        while let Some((source, pages)) = answers.next().await {
            let pages = match pages {
                Ok(pages) => pages,
                Err(failure) => {
                    past.exit = self.left_out(source, failure)?;
                    continue;
                }
            };
            let request = past.next.entry(source.clone()).or_insert_with(|| self.request(source));
            for page in pages {
                go_on_after(request, &page);
                past.dropped += page.dropped;
                past.lines.extend(page.lines.into_iter().map(|it| (source, it)));
            }
        }

        if sources.len() > 1 {
            past.lines.sort_by_key(|(_, line)| date(line.at));
        }
        Ok(past)
    }

    async fn print(&self, sources: &[Source]) -> Result<Exit, Failure> {
        let Past { lines, dropped, exit, .. } = self.read(sources).await?;
        if self.session.out.format != Format::Json {
            return self.show(dropped, &lines).map(|()| exit);
        }

        let ward = format::some(&self.wanted.ward).map(|name| match sources {
            [only] => format!("{}/{name}", only.node),
            _ => name.to_owned(),
        });
        let lines = Vec::from_iter(lines.iter().map(|(source, line)| document(source, line)));
        let document =
            json!({ "schema": "wardkeep.output/v1", "ward": ward, "dropped": dropped, "lines": lines });
        self.session.out.json(&document).map(|()| exit)
    }

    /// Prints new lines until Ctrl-C, also those of wards that appear later.
    async fn follow_all(&self, requests: BTreeMap<Source, WatchOutputRequest>) -> Result<Exit, Failure> {
        let start = |operator: &Operator, source: Source, request: WatchOutputRequest| {
            let operator = operator.clone();
            async move {
                let ended = self.follow(operator, &source, request).await;
                (source, ended)
            }
        };
        let mut followed = BTreeSet::from_iter(requests.keys().cloned());
        let mut readers: FuturesUnordered<_> =
            requests.into_iter().map(|(source, request)| start(&self.operator, source, request)).collect();
        let mut lost = BTreeMap::new();
        let look = || {
            Box::pin(async {
                if self.args.ward.as_ref().is_some_and(|name| name.contains('/')) {
                    pending::<()>().await;
                }
                sleep(LOOK_INTERVAL).await;
                self.session.fleet().await
            })
        };

        let name = format::some(&self.wanted.ward);
        let mut looking = look();
        loop {
            tokio::select! {
                Some((source, ended)) = readers.next() => {
                    followed.remove(&source);
                    self.left_out(&source, ended?)?;
                    lost.insert(source, timestamp(Utc::now()));
                }
                // The readers report it if the supervisor is away.
                looked = &mut looking => {
                    looking = look();
                    let Ok((operator, fleet)) = looked else { continue };
                    for ward in chosen(&fleet, self.args, name).unwrap_or_default() {
                        let source = Source::of(ward);
                        let is_wanted = name.is_none_or(|name| source.ward == name);
                        if is_wanted && find_node(&fleet, &ward.node).is_some_and(|node| node.attending) && followed.insert(source.clone()) {
                            let request = self.request(&source);
                            let request = WatchOutputRequest { since: lost.remove(&source).or(request.since), ..request };
                            if followed.iter().chain(lost.keys()).any(|it| it.node != source.node) {
                                self.has_several_nodes.set(true);
                            }
                            readers.push(start(&operator, source, request));
                        }
                    }
                }
            }
        }
    }

    /// Follows one ward, also over restarts of the supervisor. Returns why that has ended.
    ///
    /// # Errors
    /// Fails if the lines cannot be printed.
    async fn follow(
        &self,
        mut operator: Operator,
        source: &Source,
        mut request: WatchOutputRequest,
    ) -> Result<Failure, Failure> {
        request.follow = true;
        loop {
            // The request has no deadline, because it would end the stream.
            let opened = operator.watch_output(Request::new(request.clone())).await;
            let mut can_print = true;
            let followed = self.session.follow(opened, |page: WardOutput| {
                go_on_after(&mut request, &page);
                let lines = Vec::from_iter(page.lines.into_iter().map(|line| (source, line)));
                self.show(page.dropped, &lines).inspect_err(|_| can_print = false)
            });
            match followed.await {
                Ok(lost) => (operator, _) = self.session.reconnect(&lost).await,
                Err(failure) if can_print => return Ok(failure),
                Err(failure) => return Err(failure),
            }
        }
    }

    fn request(&self, source: &Source) -> WatchOutputRequest {
        WatchOutputRequest { node: source.node.clone(), ward: source.ward.clone(), ..self.wanted.clone() }
    }

    /// What tells a source from the others. Empty if there are none.
    fn label(&self, Source { node, ward }: &Source) -> String {
        match (self.has_several_nodes.get(), self.wanted.ward.is_empty()) {
            (true, true) => format!("{node}/{ward:0$} ", self.width),
            (false, true) => format!("{ward:0$} ", self.width),
            (true, false) => format!("{node} "),
            (false, false) => String::new(),
        }
    }

    /// One of several sources may fail. Returns the exit code for that.
    fn left_out(&self, source: &Source, failure: Failure) -> Result<Exit, Failure> {
        let label = self.label(source);
        if label.is_empty() {
            return Err(failure);
        }
        self.session.out.note(&format!("(no output from {}: {})", label.trim_end(), failure.message));
        Ok(failure.exit)
    }

    fn show(&self, dropped: u64, lines: &[(&Source, OutputLine)]) -> Result<(), Failure> {
        let out = &self.session.out;
        if dropped > 0 {
            out.note(&format!("({dropped} older lines have been discarded)"));
        }
        let mut text = String::new();
        for (source, line) in lines {
            match out.format {
                Format::Json | Format::Jsonl => {
                    out.json_entry("wardkeep.output_line/v1", document(source, line))?
                }
                Format::Name => text.extend([&harmless(line, out), "\n"]),
                Format::Table | Format::Wide => text.extend([self.label(source), line_text(line, out)]),
            }
        }
        out.text(&text)
    }
}
