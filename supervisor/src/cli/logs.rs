//! `ward logs`: prints the output of a process ward, and follows it with `-f`.

use serde_json::json;
use tonic::Request;
use wardkeep_proto::v1::{WardKind, WardOutput, WatchOutputRequest};

use crate::{
    cli::{args::LogsArgs, documents},
    operator::{
        exit::{Exit, Failure},
        options::Format,
        out::Out,
        output_text::{harmless, line_text},
        resolve,
        session::Session,
    },
    report::names,
};

/// Runs `ward logs`.
///
/// # Errors
/// Fails if the supervisor or the node does not answer, or if there is no such process ward.
pub(crate) async fn run(session: &Session, args: &LogsArgs) -> Result<Exit, Failure> {
    let (mut operator, fleet) = session.fleet().await?;
    let ward = resolve::ward(&fleet, &args.ward)?;
    let path = names::path(ward);
    if ward.spec.as_ref().is_some_and(|spec| spec.kind() != WardKind::Process) {
        let node = &ward.node;
        return Err(Failure::usage(format!(
            "{path} is not a process ward, so it has no output of its own; see the log of node {node}"
        )));
    }
    let mut request = WatchOutputRequest {
        node: ward.node.clone(),
        ward: names::short_name(ward).to_owned(),
        follow: args.follow,
        newest: args.limit.unwrap_or(0),
        ..Default::default()
    };
    let out = &session.out;
    if !args.follow {
        let pages = session.all(operator.watch_output(session.request(request))).await?;
        if out.format != Format::Json {
            pages.iter().try_for_each(|page| show(page, out))?;
            return Ok(Exit::Ok);
        }
        // Lines may have been discarded before they could be read.
        let dropped: u64 = pages.iter().map(|page| page.dropped).sum();
        let lines: Vec<_> = pages.iter().flat_map(|page| &page.lines).map(documents::output_line).collect();
        let document =
            json!({ "schema": "wardkeep.output/v1", "ward": path, "dropped": dropped, "lines": lines });
        return out.json(&document).map(|()| Exit::Ok);
    }
    // Print new lines until Ctrl-C, and reconnect if the supervisor restarts.
    loop {
        // The request has no deadline, because it would end the stream.
        let opened = operator.watch_output(Request::new(request.clone())).await;
        let followed = session.follow(opened, |page| {
            // After reconnecting, the stream continues after this line.
            if let Some(line) = page.lines.last() {
                (request.after_sequence, request.newest) = (line.sequence, 0);
            }
            request.boot_id.clone_from(&page.boot_id);
            show(&page, out)
        });
        let lost = followed.await?;
        (operator, _) = session.reconnect(&lost).await;
    }
}

fn show(page: &WardOutput, out: &Out) -> Result<(), Failure> {
    if page.dropped > 0 {
        out.note(&format!("({} older lines have been discarded)", page.dropped));
    }
    let mut text = String::new();
    for line in &page.lines {
        match out.format {
            Format::Json | Format::Jsonl => {
                out.json_entry("wardkeep.output_line/v1", documents::output_line(line))?;
            }
            Format::Name => text.push_str(&format!("{}\n", harmless(line, out))),
            Format::Table | Format::Wide => text.push_str(&line_text(line, out)),
        }
    }
    out.text(&text)
}
