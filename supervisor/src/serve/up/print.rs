//! What `wardkeep up` prints: where to call, how its wards are, and their output.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    io::{AsyncWriteExt as _, stdout},
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use wardkeep_console::operator::{output_text::harmless, session::Session};
use wardkeep_node::NodeHandle;
use wardkeep_proto::{
    sync::Mutex,
    v1::{Ward, WardState, WatchOutputRequest},
};
use wardkeep_report::{
    alarms::{Alarm, Diagnosis},
    names::short_name,
    repeats::{Declaring, sent_once},
};
use wardkeep_server::{
    log_queue,
    upgrade::{
        self,
        files::{self, Manifest},
    },
};

/// Texts that wait for the reader of stdout. Beyond that, the node keeps the output.
const QUEUE: usize = 16;

const LOOK_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long the last lines may take to be printed.
const LAST_LINES: Duration = Duration::from_millis(100);

/// How far the output of each ward has been printed. A successor goes on there.
pub(super) struct Printed {
    /// The boot ID and the sequence number, by the name of the ward.
    last_lines: Mutex<BTreeMap<String, (String, u64)>>,
    handed_over: CancellationToken,
}

impl Printed {
    const NOTE: &str = "printed";

    pub(super) fn inherited() -> Self {
        let last_lines = files::take_note(Self::NOTE).and_then(|note| serde_json::from_slice(&note).ok());
        Self { last_lines: Mutex::new(last_lines.unwrap_or_default()), handed_over: CancellationToken::new() }
    }

    /// This process prints only what it has queued so far.
    pub(super) fn hand_over(&self, manifest: &mut Manifest) {
        self.handed_over.cancel();
        manifest.add_note(Self::NOTE, serde_json::json!(*self.last_lines.lock()).to_string());
    }
}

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
    (entrance, web): (Option<String>, Option<String>),
    node: &NodeHandle,
    how: Declaring,
    stopping: &CancellationToken,
    printed: &Printed,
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
        let mut is_told_already = upgrade::phase() == upgrade::Phase::Starting;
        upgrade::taken_over().await;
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
                    // `docker compose logs` has the output of containers.
                    if how != Declaring::WithLabel {
                        outputs.push(follow(
                            session,
                            ward.node.clone(),
                            short_name(ward).to_owned(),
                            node,
                            &texts,
                            printed,
                        ));
                    }
                    String::new()
                });
                let Some(state) = state(ward, how).filter(|state| state != before) else { continue };
                let (first, more) = state.split_once('\n').unwrap_or((&state, ""));
                let more = if before.ends_with(more) { "" } else { more };
                let more = String::from_iter(more.lines().map(|line| session.out.paragraph(line, 2)));
                if !is_told_already {
                    _ = texts.send(session.out.paragraph(first, 0) + &more).await;
                }
                *before = state;
            }
            is_told_already = false;
        }
    };
    tokio::select! {
        () = write => {}
        Some(()) = printed.handed_over.run_until_cancelled(tell) => {}
        // A ward that ends with `up` has not recovered.
        Some(Some(())) = printed.handed_over.run_until_cancelled(stopping.run_until_cancelled(tell_alarms(session, how, &texts))) => {}
    }
}

/// What to say of a ward that is ready, or was stopped. Trouble is told by [`tell_alarms`].
fn state(ward: &Ward, how: Declaring) -> Option<String> {
    let name = short_name(ward);
    let copies = match (ward.state(), &ward.copies) {
        (WardState::Stopped, _) if ward.held && !ward.failed => return Some(format!("{name} is stopped")),
        (WardState::Running, Some(copies)) if copies.wanted == 0 => return None,
        (WardState::Running, None) => return Some(format!("{name} is ready")),
        (WardState::Running, Some(copies)) if copies.ready >= copies.wanted => copies.wanted,
        _ => return None,
    };
    let number = if copies > 1 { format!(", with {copies} copies") } else { String::new() };
    if !wardkeep_report::services::serves(ward) {
        return Some(format!("{name} is ready{number}"));
    }
    let spec = ward.spec.as_ref().filter(|spec| !spec.services.is_empty())?;
    let once = sent_once(spec, how).map(|methods| format!("\nsent only once: {methods}")).unwrap_or_default();
    Some(format!("{name} is ready{number}{once}"))
}

/// Tells each alarm of `status` once, and each notice about the release or the copies of a ward.
async fn tell_alarms(session: &Session, how: Declaring, texts: &mpsc::Sender<String>) {
    let (mut told, mut was_wrong) = (BTreeSet::new(), false);
    loop {
        sleep(LOOK_INTERVAL).await;
        let Ok((_, fleet)) = session.fleet().await else { continue };
        let Diagnosis { alarms, findings, .. } = Diagnosis::of(&fleet);
        let mut now = BTreeMap::new();
        for Alarm { finding, service, consequence, .. } in &alarms {
            let follows =
                consequence.as_ref().map(|it| format!("; because of that, {it}")).unwrap_or_default();
            let subject = service.as_deref().unwrap_or(finding.subject.name());
            now.insert(subject.to_owned(), format!("wrong: {}{follows}", finding.text));
        }
        let notices =
            findings.notices.iter().filter(|it| it.kind.starts_with("release") || it.kind == "copies");
        now.extend(notices.map(|it| (it.text.clone(), format!("worth a look: {}", it.text))));
        if fleet.wards.is_empty() {
            let remedy = match how {
                Declaring::WithLabel => {
                    "give a service the label wardkeep.http, wardkeep.grpc or wardkeep.watch"
                }
                _ => "add a [[ward]], and run `wardkeep config apply`",
            };
            now.insert(String::new(), format!("there are no wards; {remedy}"));
        }
        let is_over = std::mem::replace(&mut was_wrong, !alarms.is_empty()) && alarms.is_empty();
        let news = now.iter().filter(|(key, _)| !told.contains(*key)).map(|(_, line)| line.as_str());
        for line in is_over.then_some("nothing is wrong any more").into_iter().chain(news) {
            _ = texts.send(session.out.paragraph(line, 0)).await;
        }
        told = now.into_keys().collect();
    }
}

/// Passes on the output of a ward since the start of its node. Returns the name of the ward when that is gone.
async fn follow(
    session: &Session,
    node: String,
    ward: String,
    handle: &NodeHandle,
    texts: &mpsc::Sender<String>,
    printed: &Printed,
) -> String {
    let (boot_id, after_sequence) = printed.last_lines.lock().get(&ward).cloned().unwrap_or_default();
    let mut request = WatchOutputRequest {
        node,
        ward: ward.clone(),
        follow: true,
        boot_id,
        after_sequence,
        ..Default::default()
    };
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
                let room = texts.reserve().await.ok()?;
                if printed.handed_over.is_cancelled() {
                    return None;
                }
                room.send(text);
                printed
                    .last_lines
                    .lock()
                    .insert(ward.clone(), (request.boot_id.clone(), request.after_sequence));
            }
            Some(())
        };
        read.await;
        sleep(RETRY_PAUSE).await;
    }
    printed.last_lines.lock().remove(&ward);
    ward
}
