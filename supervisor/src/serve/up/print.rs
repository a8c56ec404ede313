//! What `wardkeep up` prints: where to call, how its wards are, and their output.

use std::{collections::BTreeMap, net::SocketAddr, pin::pin, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    io::{AsyncWriteExt as _, stdout},
    sync::mpsc,
    time::{sleep, timeout},
};
use wardkeep_node::NodeHandle;
use wardkeep_proto::v1::{Ward, WardState, WatchOutputRequest};
use wardkeep_server::log_queue;

use crate::{
    operator::{output_text::harmless, session::Session},
    report::{
        names::short_name,
        repeats::{Declaring, sent_once},
    },
};

/// Texts that wait for the reader of stdout. Beyond that, the node keeps the output.
const QUEUE: usize = 16;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long the last lines may take to be printed.
const LAST_LINES: Duration = Duration::from_millis(100);

/// Writes a line to stderr, and never waits.
pub(super) fn say(line: &str) {
    log_queue::write(format!("{line}\n").as_bytes());
}

/// Prints while the daemons run.
pub(super) async fn during<T>(printing: impl Future<Output = ()>, daemons: impl Future<Output = T>) -> T {
    let (mut printing, mut daemons) = (pin!(printing), pin!(daemons));
    tokio::select! {
        ended = &mut daemons => {
            _ = timeout(LAST_LINES, printing).await;
            ended
        }
        () = &mut printing => daemons.await,
    }
}

/// Ends if stdout is closed.
pub(super) async fn run(
    session: &Session,
    (entrance, web): (Option<SocketAddr>, Option<String>),
    node: &NodeHandle,
    how: Declaring,
) {
    let (texts, mut queued) = mpsc::channel::<String>(QUEUE);
    let write = async {
        let mut out = stdout();
        while let Some(text) = queued.recv().await {
            if out.write_all(text.as_bytes()).await.is_err() || out.flush().await.is_err() {
                return;
            }
        }
    };
    let tell = async {
        let addresses =
            [entrance.map(|it| format!("call    {it}\n")), web.map(|it| format!("web UI  {it}\n"))];
        _ = texts.send(addresses.into_iter().flatten().collect()).await;
        let (mut snapshots, mut told, mut outputs) =
            (node.snapshots(), BTreeMap::new(), FuturesUnordered::new());
        snapshots.mark_changed();
        loop {
            tokio::select! {
                Ok(()) = snapshots.changed() => {}
                Some(name) = outputs.next() => drop(told.remove(&name)),
                else => return,
            }
            let now = snapshots.borrow_and_update().clone();
            for ward in now.wards.iter().filter(|_| now.attending) {
                let before = told.entry(short_name(ward).to_owned()).or_insert_with(|| {
                    outputs.push(follow(
                        session,
                        ward.node.clone(),
                        short_name(ward).to_owned(),
                        node,
                        &texts,
                    ));
                    String::new()
                });
                let Some(state) = state(ward, how).filter(|state| state != before) else { continue };
                let (first, more) = state.split_once('\n').unwrap_or((&state, ""));
                let more = String::from_iter(more.lines().map(|line| session.out.paragraph(line, 2)));
                _ = texts.send(session.out.paragraph(first, 0) + &more).await;
                *before = state;
            }
        }
    };
    tokio::select! {
        () = write => {}
        () = tell => {}
    }
}

/// How a ward is, unless it is between two states. The log has the reason of each failure.
fn state(ward: &Ward, how: Declaring) -> Option<String> {
    let name = short_name(ward);
    let Some(copies) =
        ward.copies.as_ref().filter(|_| matches!(ward.state(), WardState::Running | WardState::Starting))
    else {
        return match ward.state() {
            WardState::Running => Some(format!("{name} is ready")),
            WardState::Quarantined => Some(format!("{name} keeps failing; see `wardkeep explain {name}`")),
            WardState::Stopped if ward.held => Some(format!("{name} is stopped")),
            _ => None,
        };
    };
    if !copies.problem.is_empty() {
        return Some(format!(
            "{name} has {} of {} copies ready; see `wardkeep status`",
            copies.ready, copies.wanted
        ));
    }
    let spec =
        ward.spec.as_ref().filter(|spec| copies.ready >= copies.wanted && !spec.services.is_empty())?;
    let number = if copies.wanted > 1 { format!(", with {} copies", copies.wanted) } else { String::new() };
    let once = sent_once(spec, how).map(|methods| format!("\nsent only once: {methods}")).unwrap_or_default();
    Some(format!("{name} is ready{number}{once}"))
}

/// Passes on the output of a ward since the start of its node. Returns the name of the ward when that is gone.
async fn follow(
    session: &Session,
    node: String,
    ward: String,
    handle: &NodeHandle,
    texts: &mpsc::Sender<String>,
) -> String {
    let mut request = WatchOutputRequest { node, ward: ward.clone(), follow: true, ..Default::default() };
    while handle.snapshots().borrow().wards.iter().any(|it| short_name(it) == ward) {
        let read = async {
            let mut pages =
                session.operator().await.ok()?.watch_output(request.clone()).await.ok()?.into_inner();
            while let Some(page) = pages.message().await.ok()? {
                let mut text = String::new();
                if page.dropped > 0 {
                    text += &format!("{ward} | ({} lines were not printed in time)\n", page.dropped);
                }
                for line in &page.lines {
                    let copy = if line.copy > 0 { format!(" {}", line.copy) } else { String::new() };
                    text += &format!("{ward}{copy} | {}\n", harmless(line, &session.out));
                    request.after_sequence = line.sequence;
                }
                request.boot_id = page.boot_id;
                texts.send(text).await.ok()?;
            }
            Some(())
        };
        read.await;
        sleep(RETRY_PAUSE).await;
    }
    ward
}
