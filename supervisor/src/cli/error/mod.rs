//! `error`: lists errors by cause, and shows one in full.

pub(crate) mod symbolize;

use std::cmp::Reverse;

use chrono::{DateTime, Utc};
use serde_json::json;
use wardkeep_console::operator::{
    error_text, error_trail,
    exit::{Exit, Failure},
    options::Format,
    out::Out,
    session::Session,
    table::{Cell, Table},
};
use wardkeep_proto::v1::{Error, ErrorGroup, ErrorList, GetErrorRequest, ListErrorsRequest};
use wardkeep_report::{
    format::{age, now, rfc3339, short_id},
    words::Tone,
};

use crate::cli::{
    args::{ErrorCommand, ErrorListArgs, ErrorSort},
    documents,
};

/// Runs a subcommand of `error`.
///
/// # Errors
/// Fails if the supervisor does not answer, or if there is no such error.
pub(crate) async fn run(session: &Session, command: &ErrorCommand) -> Result<Exit, Failure> {
    let out = &session.out;
    match command {
        ErrorCommand::Ls(args) => ls(session, args).await,
        ErrorCommand::Show { id } => {
            let mut error = find(session, id).await?;
            symbolize::name_own(&mut error);
            let steps = error_trail::follow(&error, |id| async move { find(session, &id).await.ok() }).await;
            let caused_by = steps
                .iter()
                .map(|it| json!({ "error": documents::error(&it.error), "likely": it.is_likely }));
            let document = json!({
                "schema": "wardkeep.error-record/v1",
                "error": documents::error(&error),
                "caused_by": Vec::from_iter(caused_by),
            });
            let text = error_text::text(&error, out) + &error_trail::text(&steps, out);
            out.result(&document, [&error.id], &text)
        }
        ErrorCommand::Symbolize { id, exe } => symbolize::run(&find(session, id).await?, exe, out),
    }
}

async fn ls(session: &Session, args: &ErrorListArgs) -> Result<Exit, Failure> {
    let (mut operator, fleet) = session.fleet().await?;
    let request = session.request(ListErrorsRequest {});
    let ErrorList { mut groups, dropped } = session.ask(operator.list_errors(request)).await?;
    if let Some(nodes) = args.of.names(&fleet)? {
        let on_them = |place: &String| place.split('/').next().is_some_and(|node| nodes.contains(node));
        groups.retain(|group| group.places.iter().any(on_them));
    }
    if args.sort == ErrorSort::Count {
        groups.sort_by_key(|group| Reverse(group.count));
    }
    let out = &session.out;
    if dropped > 0 && out.format != Format::Json {
        out.note(&format!("({dropped} more errors were dropped by nodes)"));
    }
    out.list(
        groups.iter().map(|group| (group.last_id.clone(), documents::error_group(group))),
        "wardkeep.error-group/v1",
        |groups| json!({ "schema": "wardkeep.errors/v1", "groups": groups, "dropped": dropped }),
        || table(&groups, out, now(&fleet)).render(out),
    )
}

pub(super) async fn find(session: &Session, id: &str) -> Result<Error, Failure> {
    // Lists add an ellipsis to a short ID. It may be pasted.
    let request = session.request(GetErrorRequest { id: id.trim_end_matches('…').to_owned() });
    session.ask(session.operator().await?.get_error(request)).await
}

fn table(groups: &[ErrorGroup], out: &Out, now: DateTime<Utc>) -> Table {
    let wide = out.format == Format::Wide;
    let heading = ["COUNT", "LAST", "KIND", "WHERE", "LAST ID", "WHAT"];
    let mut table = Table::new(heading).optional(&["KIND", "WHERE", "LAST"]);
    let time = |at| if wide { rfc3339(at).unwrap_or_default() } else { age(at, now) };
    let id = |id: &str| if wide { id.to_owned() } else { short_id(id) };
    for group in groups {
        let kind = if wide { format!("{}/{}", group.domain, group.kind) } else { group.kind.clone() };
        let kind = if group.malformed { Cell::toned(&kind, Tone::Bad) } else { Cell::from(kind) };
        let place = match group.places.as_slice() {
            [] => "-".to_owned(),
            [one] => one.clone(),
            [first, rest @ ..] if !wide => format!("{first} +{}", rest.len()),
            all => all.join(" "),
        };
        let count = group.count.to_string();
        let last = time(group.last_at);
        let what = error_text::group_title(group);
        table.row([count.into(), last.into(), kind, place.into(), id(&group.last_id).into(), what.into()]);

        for site in &group.sites {
            let what = format!("{}: {}", error_text::source_line(site), site.last_what);
            let count = format!("- {}", site.count);
            let row = [count, time(site.last_at), String::new(), String::new(), id(&site.last_id), what];
            table.row(row.map(Cell::from));
        }
    }
    table
}
