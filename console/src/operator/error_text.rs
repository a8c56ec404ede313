//! One error as text, with its stack.

use wardkeep_proto::{
    date,
    error::symbols::is_in_library,
    prefix, protocol,
    text::clean,
    v1::{Activity, Error, ErrorGroup, ErrorSite, Hop},
};
use wardkeep_report::{
    format::{millis, one_line, quoted, short_duration, short_id, site, some},
    names::node_or_path,
    words::code_name,
};

use crate::operator::{out::Out, table::Table};

/// Everything that is known of the error, with its stack.
pub fn text(error: &Error, out: &Out) -> String {
    let facts = facts(error).render(out) + &traceback_text(error, out);
    if !error.activities.is_empty() {
        return format!("{facts}\nWHAT IT WAS DOING\n{}", doing(error, out));
    }
    let functions = error.hops.last().map_or_default(|origin| functions(origin, &error.id, out));
    format!("{facts}\nSTACK, caller first\n{}{functions}", stack(&error.hops).render(out))
}

/// How a traceback is linked to its error.
pub(crate) const MATCHED_BY_TIME: &str = "matched by time, so it may be of another request";

/// What the copy that has failed a request has printed at that moment, with its indentation.
pub(crate) fn traceback(error: &Error) -> Option<String> {
    let lines = error.output.iter().map(|line| format!("{}\n", clean(line)));
    (error.copy > 0 && !error.output.is_empty()).then(|| lines.collect())
}

/// The same, under a heading. Empty if there is none.
pub fn traceback_text(error: &Error, out: &Out) -> String {
    let Some(lines) = traceback(error) else { return String::new() };
    let heading = format!("WHAT COPY {} PRINTED, {MATCHED_BY_TIME}", error.copy);
    format!("\n{}{lines}", out.paragraph(&heading, 0))
}

/// What a ward was doing when it stalled.
pub fn doing(error: &Error, out: &Out) -> String {
    let mut text = String::new();
    for activity in &error.activities {
        text.push_str(&out.paragraph(&one_line(&activity.what), 0));
        text.extend(lines(activity).iter().map(|line| out.paragraph(line, 2)));
    }
    text
}

/// The details of an activity. Of a stack, those are the ward's own functions, and the one that they have called.
pub(crate) fn lines(activity: &Activity) -> Vec<String> {
    let Activity { frames, lines, .. } = activity;
    if frames.is_empty() {
        return lines.iter().map(|line| one_line(line)).collect();
    }
    if lines.is_empty() {
        let addresses: Vec<_> = frames.iter().map(|frame| format!("{frame:#x}")).collect();
        return vec![format!("{} (for names: wardkeep error symbolize)", addresses.join(" "))];
    }
    // In an optimised build, the ward's functions may be inlined into those of libraries.
    let is_own =
        |name: &&String| !is_library(name) || name.rsplit(" < ").skip(1).any(|part| !is_in_library(part));
    let stack =
        lines.iter().filter(|name| !name.contains("stall::stacks::") && !name.contains("backtrace::"));
    let shown: Vec<_> = if stack.clone().any(|name| is_own(&name)) {
        let called = stack.clone().take_while(|name| !is_own(name)).last();
        called.into_iter().chain(stack.filter(is_own)).collect()
    } else {
        stack.take(8).collect()
    };
    // Stacks that earlier releases stored have these.
    shown.into_iter().map(|name| one_line(name).replace("::{{closure}}", "")).collect()
}

pub(crate) fn facts(error: &Error) -> Table {
    let mut table = Table::bare();
    let mut row = |key: &str, value: &str| table.fact(key, value);
    row("error", &error.id);
    row("user sees", &format!("\"{}\"", error.user_message));
    row("what", &error.what);
    for cause in &error.causes {
        row("because", &cause.what);
    }
    if let Some(call) = &error.failed_call {
        let how = if call.error_id.is_empty() { "did not answer in time" } else { "failed" };
        let likely = if call.likely { " at the same time, which is likely the cause" } else { "" };
        let method = protocol::full_name(&call.method);
        row("its call", &format!("{} {how}{likely}", method.trim_start_matches('/')));
    }
    if error.copy == 0 {
        for (n, line) in error.output.iter().enumerate() {
            row(if n == 0 { "output" } else { "" }, line);
        }
    }
    if !error.output.is_empty() {
        let ward = quoted(&format!("{}/{}", error.node, error.ward));
        row("full output", &format!("wardkeep ward logs {ward}"));
    }
    let bug = if error.malformed { " (probably a bug)" } else { "" };
    row("kind", &format!("{}/{}, {}{bug}", error.domain, error.kind, code_name(error.code)));
    let at = date(error.occurred_at).map(|at| at.format("%F %T%.3f UTC").to_string());
    row("when", &at.unwrap_or_default());
    row("where", &place(error));
    let retry = match millis(error.retry_delay) {
        _ if !error.transitory => "will not help".to_owned(),
        None | Some(0) => "may help".to_owned(),
        delay => format!("may help, after {}", short_duration(delay)),
    };
    row("retry", &retry);
    row("group", &error.group_hash);
    row("help", &error.help_url);
    row("request", &error.request_id);
    row("trace", &error.trace_id);
    row("related", &error.related_ids.join(" "));
    row("truncated", &error.truncated.join(" "));
    table
}

/// The functions on the stack where the error arose. Without symbols: their addresses, and how to get names.
fn functions(origin: &Hop, id: &str, out: &Out) -> String {
    if origin.frames.is_empty() {
        return String::new();
    }
    let heading = format!("\nFUNCTIONS, innermost first\n(build {})", prefix(&origin.build_id, 12));
    if origin.functions.is_empty() {
        let offsets: Vec<_> = origin.frames.iter().map(|frame| format!("{frame:#x}")).collect();
        let command = format!("wardkeep error symbolize {} --exe UNSTRIPPED_FILE", short_id(id));
        return format!("{heading}\n{}\nfor names: {command}\n", offsets.join(" "));
    }
    let known = origin.functions.iter().filter(|name| !is_library(name));
    let mut table = Table::bare();
    known.clone().for_each(|name| table.row([name.into()]));
    let note = match origin.frames.len() - known.count() {
        0 => String::new(),
        hidden => format!("({hidden} library frames left out: -o json)\n"),
    };
    format!("{heading}\n{}{note}", table.render(out))
}

/// Whether a frame is in the runtime or a library, and not in the service's own code.
pub(crate) fn is_library(name: &str) -> bool {
    // "inlined < function": the function itself comes last.
    let function = name.rsplit(" < ").next().unwrap_or_default();
    let path = function.trim_start_matches(['<', '&', '*']).trim_start_matches("dyn ");
    match path.split_once("::") {
        Some((
            "core" | "std" | "alloc" | "tokio" | "tokio_util" | "tokio_stream" | "hyper" | "hyper_util"
            | "h2" | "tower" | "tonic" | "tonic_prost" | "futures_util" | "futures_core" | "http_body_util"
            | "tracing" | "backtrace" | "wardkeep_proto" | "wardkeep_client" | "wardkeep_node"
            | "wardkeep_balance" | "wardkeep_process" | "wardkeep_transport" | "wardkeep_server" | "__rustc"
            | "?",
            _,
        )) => true,
        Some(_) => false,
        None => path.is_empty() || path.starts_with("__") || path.starts_with('?') || !name.contains('('),
    }
}

fn place(error: &Error) -> String {
    let mut parts = vec![format!("machine {}", error.machine)];
    if !error.node.is_empty() {
        parts.push(format!("node {}", error.node));
    }
    if !error.ward.is_empty() {
        parts.push(format!("ward {} incarnation {}", error.ward, error.incarnation));
    }
    if error.copy > 0 {
        parts.push(format!("copy {}", error.copy));
    }
    parts.join(", ")
}

pub(crate) fn stack(hops: &[Hop]) -> Table {
    let mut table = Table::new(["#", "MACHINE", "NODE/WARD", "ENTERED", "METHOD AND SITES"]);
    for (n, hop) in hops.iter().enumerate() {
        let ward =
            if hop.node.is_empty() { "(caller)".to_owned() } else { node_or_path(&hop.node, &hop.ward) };
        let entered = date(hop.entered_at).map(|at| at.format("%T%.3f").to_string());
        // For an error from elsewhere, the called method is also its only site. Do not show it twice.
        let sites = hop.sites.iter().map(site).filter(|site| *site != hop.method);
        let method = protocol::full_name(&hop.method).into_owned();
        let what = Vec::from_iter([method].into_iter().chain(sites).filter(|it| !it.is_empty()));
        table.row([
            n.to_string().into(),
            (&hop.machine).into(),
            ward.into(),
            entered.as_deref().unwrap_or("-").into(),
            some(&what.join(" at ")).unwrap_or("-").into(),
        ]);
    }
    table
}

/// What a list says about a group of errors. Its `sites` follow.
pub fn group_title(group: &ErrorGroup) -> String {
    match group.sites.len() {
        0 => group.last_what.clone(),
        sites => format!("{sites} different errors:"),
    }
}

/// `file:line`.
pub fn source_line(errors: &ErrorSite) -> String {
    errors.site.as_ref().map_or_default(site)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_frames_are_recognised() {
        assert!(is_library("tokio::runtime::task::raw::poll (tokio/src/runtime/task/raw.rs:12)"));
        assert!(is_library("<core::panic::AssertUnwindSafe as core::ops::FnOnce>::call_once"));
        assert!(is_library("__rust_try"));
        assert!(is_library(""));
        assert!(!is_library("unwrap (core/src/option.rs:1) < search::find (search/src/lib.rs:2)"));
        assert!(!is_library("<search::Index as std::ops::Drop>::drop"));
        assert!(!is_library("main (src/main.rs:3)"));
    }
}
