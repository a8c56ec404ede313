//! `ward logs`: prints the output of a process ward on one node or on several, and follows it with `-f`.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use chrono::Utc;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use serde_json::{Value as Json, json};
use tokio::time::sleep;
use tonic::Request;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    out::Out,
    output_text::{harmless, line_text},
    resolve,
    session::{CheckedChannel, Session},
};
use wardkeep_proto::{
    date, timestamp,
    v1::{
        Fleet, Node, OutputLine, Ward, WardKind, WardOutput, WatchOutputRequest,
        operator_client::OperatorClient,
    },
};
use wardkeep_report::{format, names};

use crate::cli::{args::LogsArgs, documents, events::since};

/// How often a command that follows looks for more nodes with its ward.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

type Operator = OperatorClient<CheckedChannel>;

/// Runs `ward logs`.
///
/// # Errors
/// Fails if the supervisor or the only node does not answer, or if there is no such process ward.
pub(crate) async fn run(session: &Session, args: &LogsArgs) -> Result<Exit, Failure> {
    let (operator, fleet) = session.fleet().await?;
    let wards = chosen(&fleet, args, &args.ward)?;
    let wanted = WatchOutputRequest {
        ward: wards.first().map(|ward| names::short_name(ward).to_owned()).unwrap_or_default(),
        follow: args.follow,
        newest: args.limit.unwrap_or(0),
        since: since(args.since.as_ref(), format::now(&fleet)),
        ..Default::default()
    };
    let printer = Printer { out: &session.out, wanted, is_shared: (wards.len() > 1).into() };
    let nodes = wards.iter().map(|ward| ward.node.clone()).collect();
    if args.follow {
        follow_all(session, operator, args, &printer, nodes).await
    } else {
        print(session, operator, &printer, nodes).await
    }
}

/// The process wards with this name, on the nodes that were asked for. There is at least one.
fn chosen<'a>(fleet: &'a Fleet, args: &LogsArgs, name: &str) -> Result<Vec<&'a Ward>, Failure> {
    let nodes = args.of.names(fleet)?;
    let among =
        fleet.wards.iter().filter(|ward| nodes.as_ref().is_none_or(|nodes| nodes.contains(&*ward.node)));
    let wards = if name.contains('/') {
        vec![resolve::ward(fleet, name)?]
    } else {
        resolve::namesakes(&Vec::from_iter(among), name)?
    };
    let (mut programs, others): (Vec<_>, Vec<_>) = wards
        .into_iter()
        .partition(|ward| ward.spec.as_ref().is_none_or(|spec| spec.kind() == WardKind::Process));
    // Nodes that have left on purpose are still listed for a while.
    let has_left = |ward: &&Ward| node_of(fleet, ward).is_some_and(|node| node.left);
    if !programs.iter().all(has_left) {
        programs.retain(|ward| !has_left(ward));
    }
    match others.first().filter(|_| programs.is_empty()) {
        Some(ward) => Err(Failure::usage(format!(
            "{} is not a process ward, so it has no output of its own; see the log of node {}",
            names::path(ward),
            ward.node
        ))),
        None => Ok(programs),
    }
}

fn node_of<'a>(fleet: &'a Fleet, ward: &Ward) -> Option<&'a Node> {
    fleet.nodes.iter().find(|node| names::name_of(node) == ward.node)
}

/// Prints the lines of all nodes in the order of their times.
async fn print(
    session: &Session,
    operator: Operator,
    printer: &Printer<'_>,
    nodes: Vec<String>,
) -> Result<Exit, Failure> {
    let read = async |node: &String| {
        let mut operator = operator.clone();
        session.all(operator.watch_output(session.request(printer.request(node)))).await
    };
    let (mut lines, mut dropped, mut exit) = (Vec::new(), 0, Exit::Ok);
    for (node, pages) in nodes.iter().zip(join_all(nodes.iter().map(read)).await) {
        let pages = pages
            .or_else(|failure| printer.left_out(node, failure).map(|it| exit = it).map(|()| Vec::new()))?;
        // Lines may have been discarded before they could be read.
        dropped += pages.iter().map(|page| page.dropped).sum::<u64>();
        lines.extend(pages.into_iter().flat_map(|page| page.lines).map(|line| (node.as_str(), line)));
    }
    lines.retain(|(_, line)| printer.is_wanted(line));
    if nodes.len() > 1 {
        lines.sort_by_key(|(_, line)| date(line.at));
    }
    if printer.out.format != Format::Json {
        return printer.show(dropped, lines.iter().map(|(node, line)| (*node, line))).map(|()| exit);
    }
    let ward = match &nodes[..] {
        [node] => format!("{node}/{}", printer.wanted.ward),
        _ => printer.wanted.ward.clone(),
    };
    let lines = Vec::from_iter(lines.iter().map(|(node, line)| document(node, line)));
    let document =
        json!({ "schema": "wardkeep.output/v1", "ward": ward, "dropped": dropped, "lines": lines });
    printer.out.json(&document).map(|()| exit)
}

/// Prints new lines until Ctrl-C, also those of nodes that get the ward later.
async fn follow_all(
    session: &Session,
    operator: Operator,
    args: &LogsArgs,
    printer: &Printer<'_>,
    nodes: Vec<String>,
) -> Result<Exit, Failure> {
    let start = |operator: &Operator, request: WatchOutputRequest| {
        let (node, operator) = (request.node.clone(), operator.clone());
        async move { (node, follow(session, operator, printer, request).await) }
    };
    let mut readers: FuturesUnordered<_> =
        nodes.iter().map(|node| start(&operator, printer.request(node))).collect();
    let (mut followed, mut lost) = (BTreeSet::from_iter(nodes), BTreeMap::new());
    let look = || {
        Box::pin(async {
            if args.ward.contains('/') {
                pending::<()>().await;
            }
            sleep(LOOK_INTERVAL).await;
            session.fleet().await
        })
    };
    let mut looking = look();
    loop {
        tokio::select! {
            Some((node, ended)) = readers.next() => {
                followed.remove(&node);
                lost.insert(node.clone(), timestamp(Utc::now()));
                printer.left_out(&node, ended?)?;
            }
            // The readers report it if the supervisor is away.
            looked = &mut looking => {
                looking = look();
                let Ok((operator, fleet)) = looked else { continue };
                for ward in chosen(&fleet, args, &printer.wanted.ward).unwrap_or_default() {
                    let is_same = names::short_name(ward) == printer.wanted.ward;
                    if is_same && node_of(&fleet, ward).is_some_and(|node| node.attending) && followed.insert(ward.node.clone()) {
                        let request = printer.request(&ward.node);
                        readers.push(start(&operator, WatchOutputRequest { since: lost.remove(&ward.node).or(request.since), ..request }));
                        printer.is_shared.set(true);
                    }
                }
            }
        }
    }
}

/// Follows one node, also over restarts of the supervisor. Returns why that has ended.
///
/// # Errors
/// Fails if the lines cannot be printed.
async fn follow(
    session: &Session,
    mut operator: Operator,
    printer: &Printer<'_>,
    mut request: WatchOutputRequest,
) -> Result<Failure, Failure> {
    loop {
        // The request has no deadline, because it would end the stream.
        let (opened, mut can_print) = (operator.watch_output(Request::new(request.clone())).await, true);
        let followed = session.follow(opened, |page: WardOutput| {
            // After reconnecting, the stream continues after this line.
            if let Some(line) = page.lines.last() {
                (request.after_sequence, request.newest, request.since) = (line.sequence, 0, None);
            }
            request.boot_id.clone_from(&page.boot_id);
            let lines = page.lines.iter().filter(|line| printer.is_wanted(line));
            printer
                .show(page.dropped, lines.map(|line| (&*request.node, line)))
                .inspect_err(|_| can_print = false)
        });
        match followed.await {
            Ok(lost) => (operator, _) = session.reconnect(&lost).await,
            Err(failure) if can_print => return Ok(failure),
            Err(failure) => return Err(failure),
        }
    }
}

fn document(node: &str, line: &OutputLine) -> Json {
    let mut document = documents::output_line(line);
    document["node"] = node.into();
    document
}

struct Printer<'a> {
    out: &'a Out,
    /// Without a node.
    wanted: WatchOutputRequest,
    /// Lines come from several nodes.
    is_shared: Cell<bool>,
}

impl Printer<'_> {
    fn request(&self, node: &str) -> WatchOutputRequest {
        WatchOutputRequest { node: node.to_owned(), ..self.wanted.clone() }
    }

    /// Nodes of earlier releases also send older lines.
    fn is_wanted(&self, line: &OutputLine) -> bool {
        date(line.at) >= date(self.wanted.since)
    }

    /// One of several nodes may fail. Returns the exit code for that.
    fn left_out(&self, node: &str, failure: Failure) -> Result<Exit, Failure> {
        if !self.is_shared.get() {
            return Err(failure);
        }
        self.out.note(&format!("(no output from {node}: {})", failure.message));
        Ok(failure.exit)
    }

    fn show<'a>(
        &self,
        dropped: u64,
        lines: impl Iterator<Item = (&'a str, &'a OutputLine)>,
    ) -> Result<(), Failure> {
        let (out, mut text) = (self.out, String::new());
        if dropped > 0 {
            out.note(&format!("({dropped} older lines have been discarded)"));
        }
        for (node, line) in lines {
            match out.format {
                Format::Json | Format::Jsonl => {
                    out.json_entry("wardkeep.output_line/v1", document(node, line))?
                }
                Format::Name => text.extend([&harmless(line, out), "\n"]),
                Format::Table | Format::Wide => {
                    text.extend(self.is_shared.get().then_some([node, " "]).into_iter().flatten());
                    text.push_str(&line_text(line, out));
                }
            }
        }
        out.text(&text)
    }
}
