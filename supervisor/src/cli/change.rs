//! Asks for confirmation, and makes one change on several targets, batch by batch. Prints each result as it comes. After a batch with a
//! failure no further batch is started, and the error names the targets that were not tried.

use std::{
    io::{self, BufRead as _, IsTerminal as _, Write as _},
    time::Duration,
};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    out::Out,
    session::Session,
};
use wardkeep_proto::v1::{Fleet, Ward};
use wardkeep_report::{
    format::one_line,
    names::{name_of, path},
    releases::is_reachable,
    upgrades::is_part_of_up,
};

use crate::cli::args::Change;

/// A successful change.
pub(crate) struct Made {
    /// The line to show, without the time it took.
    pub(crate) line: String,
    /// State of the target before the change, for JSON.
    pub(crate) before: Option<Json>,
    /// State of the target after the change, for JSON.
    pub(crate) after: Option<Json>,
}

/// The change to make on all targets.
pub(crate) struct Operation<'a> {
    pub(crate) action: &'a str,
    /// Verb for progress lines, such as "restarting".
    pub(crate) doing: &'a str,
    pub(crate) detach: bool,
    pub(crate) targets: &'a [String],
    /// The indices of the targets that are changed at the same time.
    pub(crate) batches: Vec<Vec<usize>>,
    /// Between one batch and the next.
    pub(crate) pause: Duration,
}

impl<'a> Operation<'a> {
    /// Changes one target at a time, without pauses.
    pub(crate) fn new(action: &'a str, doing: &'a str, targets: &'a [String], change: &Change) -> Self {
        let batches = (0..targets.len()).map(|i| vec![i]).collect();
        Self { action, doing, detach: change.detach, targets, batches, pause: Duration::ZERO }
    }
}

/// How the change of a target went, and how long it took.
type Ended = Result<(Made, Duration), Failure>;

/// Makes a change on the targets, batch by batch. A batch with a failure is the last one.
///
/// # Errors
/// The first failure. Its exit code is 6 if another target was changed.
pub(crate) async fn each(
    session: &Session,
    operation: Operation<'_>,
    make: impl AsyncFn(usize) -> Result<Made, Failure>,
) -> Result<Exit, Failure> {
    let Operation { action, doing, detach, targets, batches, pause } = operation;
    let (out, all) = (&session.out, targets.len());
    let start = |(number, i): (usize, usize)| {
        let place = if all > 1 { format!(" ({number} of {all})") } else { String::new() };
        out.progress(&format!("{doing} {}{place} ...", targets[i]));
        let started = Instant::now();
        let make = &make;
        let made = session.after_upgrade(move || make(i));
        async move { (i, made.await.map(|made| (made, started.elapsed()))) }
    };
    // `None`: the target was not tried.
    let mut results: Vec<Option<Ended>> = targets.iter().map(|_| None).collect();
    let change_all = async {
        for batch in batches {
            if results.iter().flatten().any(Result::is_err) {
                break;
            }
            let tried = results.iter().flatten().count();
            if tried > 0 && !pause.is_zero() {
                out.progress(&format!("pausing for {} ...", humantime::format_duration(pause)));
                tokio::time::sleep(pause).await;
            }
            let mut running: FuturesUnordered<_> = (tried + 1..).zip(batch).map(start).collect();
            while let Some((i, ended)) = running.next().await {
                if let Ok((made, took)) = &ended {
                    print(out, &targets[i], &made.line, *took)?;
                }
                results[i] = Some(ended);
            }
        }
        Ok::<_, Failure>(())
    };
    tokio::select! {
        ended = change_all => ended?,
        _ = tokio::signal::ctrl_c() => {
            let interrupted = "interrupted; a change that was requested may still happen";
            return Err(Failure::new(Exit::Interrupted, interrupted));
        }
    }
    if out.format.is_json() {
        let outcomes = targets.iter().zip(&results).map(|(target, ended)| outcome(target, detach, ended));
        let outcomes: Json = outcomes.collect();
        let document = json!({ "schema": "wardkeep.outcomes/v1", "action": action, "outcomes": outcomes });
        out.json(&document)?;
    }
    verdict(targets, results)
}

/// How long a ward may take to stop.
pub(crate) fn grace(ward: &Ward) -> Duration {
    wardkeep_server::wire::to_duration(ward.spec.as_ref().and_then(|spec| spec.grace)).unwrap_or_default()
}

/// The nodes that should be connected, and are not or do not answer.
pub(crate) fn missing_nodes(fleet: &Fleet) -> Vec<&str> {
    let expected = fleet.nodes.iter().filter(|node| !node.left).map(name_of);
    expected.filter(|name| !is_reachable(fleet, name)).collect()
}

/// For a change of the whole fleet that goes on without them.
pub(crate) fn name_missing_nodes<'a>(session: &Session, names: impl IntoIterator<Item = &'a str>) {
    for name in names {
        session.out.note(&one_line(&format!("left out: {name} is missing")));
    }
}

/// The same for machines of `up` that somebody has stopped. They come back as they were, unlike a container that has left.
pub(crate) fn name_stopped_machines(session: &Session, fleet: &Fleet) {
    for node in fleet.nodes.iter().filter(|it| it.left && it.info.as_ref().is_some_and(is_part_of_up)) {
        session.out.note(&one_line(&format!("left out: {}, where `up` is stopped", name_of(node))));
    }
}

/// Says so if an incarnation has ended badly during a change, for example because it was killed after its grace.
pub(crate) fn note_new_error(session: &Session, before: &Ward, after: Option<&Ward>) {
    let Some(after) = after.filter(|it| it.last_exit_error != before.last_exit_error) else { return };
    if let Some(error) = &after.last_exit_error {
        session.out.note(&one_line(&format!("{}: {}", path(after), error.what)));
    }
}

/// Shows the targets and asks whether to continue, unless `-y` was given.
///
/// # Errors
/// The answer is no, or there is no terminal to ask on (2).
pub(crate) async fn confirm(change: &Change, action: &str, targets: &[String]) -> Result<(), Failure> {
    if change.yes {
        return Ok(());
    }
    let what = format!("{action} {}", targets.join(", "));
    if !has_terminal() {
        return Err(Failure::usage(format!(
            "will not {what}; that needs a confirmation, and there is no terminal to ask on: pass -y"
        )));
    }
    // After Ctrl-C this thread still waits for a key. `main` shuts the runtime down without waiting for it.
    let answer = tokio::task::spawn_blocking(move || ask(&format!("{what}\nContinue?"))).await;
    match answer.unwrap_or_else(|panic| Err(panic.into())) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::usage("not confirmed; nothing was changed")),
        Err(e) => Err(Failure::failed(format!("cannot ask: {e}"))),
    }
}

/// Whether there is a terminal to ask on.
pub(crate) fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Blocks until the operator has answered.
pub(crate) fn ask(question: &str) -> io::Result<bool> {
    // Do not hold the lock of stderr while waiting: Ctrl-C must still be able to print its message.
    write!(io::stderr(), "{question} [y/N] ")?;
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

fn print(out: &Out, target: &str, line: &str, took: Duration) -> Result<(), Failure> {
    match out.format {
        Format::Name => out.line(target),
        Format::Json | Format::Jsonl => Ok(()),
        Format::Table | Format::Wide => out.line(&format!("{line}, {:.2} s", took.as_secs_f64())),
    }
}

fn outcome(target: &str, detach: bool, ended: &Option<Ended>) -> Json {
    let made = ended.as_ref().and_then(|ended| ended.as_ref().ok());
    json!({
        "target": target,
        "result": match ended {
            Some(Ok(_)) if detach => "requested",
            Some(Ok(_)) => "done",
            Some(Err(_)) => "failed",
            None => "not_tried",
        },
        "elapsed_ms": made.map(|(_, took)| (took.as_secs_f64() * 1e6).round() / 1e3),
        "before": made.map(|(made, _)| &made.before),
        "after": made.map(|(made, _)| &made.after),
        "error": ended.as_ref().and_then(|ended| ended.as_ref().err()).map(|f| f.json()["error"].take()),
    })
}

/// The first failure, with the names of the other targets that failed and of those that were not tried.
fn verdict(targets: &[String], results: Vec<Option<Ended>>) -> Result<Exit, Failure> {
    let (mut failed, mut not_tried, mut is_changed) = (Vec::new(), Vec::new(), false);
    for (target, ended) in targets.iter().zip(results) {
        match ended {
            Some(Ok(_)) => is_changed = true,
            Some(Err(failure)) => failed.push((target.as_str(), failure)),
            None => not_tried.push(target.as_str()),
        }
    }
    let mut failed = failed.into_iter();
    let Some((target, mut failure)) = failed.next() else { return Ok(Exit::Ok) };
    failure.message = format!("{target}: {}", failure.message);
    for (how, which) in [("failed too", failed.map(|(target, _)| target).collect()), ("not tried", not_tried)]
    {
        if !which.is_empty() {
            failure.message.push_str(&format!("; {how}: {}", which.join(", ")));
        }
    }
    if is_changed {
        failure.exit = Exit::Partial;
    }
    Err(failure)
}
