//! `requests`: lists and follows requests, and shows one with its attempts.

pub(super) mod document;
mod source;

use std::{collections::BTreeSet, time::Duration};

use chrono::Utc;
use hashlink::LruCache;
use serde_json::json;
use tokio::time::{Instant, sleep};
use wardkeep_console::operator::{
    error_text,
    exit::{Exit, Failure},
    options::Format,
    out::Out,
    request_text::{self, List},
    resolve,
    session::Session,
};
use wardkeep_proto::{
    duration,
    requests::{SLOW, query::MAX_RECORDS},
    v1::{Fleet, RequestList, RequestQuery, RequestRecord},
};
use wardkeep_report::{format::one_line, names::short_name, requests::error_id, services::takes_calls};

use self::source::Source;
use crate::cli::{
    args::{RequestsArgs, Since},
    error,
};

/// So many fit on a screen.
const DEFAULT_LIMIT: u32 = 20;

/// With `-f`: the pause between two queries, and for how long each looks back beyond the last one. A query that is on its way for
/// longer than that misses requests.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const OVERLAP: Duration = Duration::from_secs(2);

/// With `-f`: how many IDs are remembered, so that queries that overlap print nothing twice.
/// That is room for several full answers.
const MAX_SEEN: usize = 10 * MAX_RECORDS;

const SCHEMA: &str = "wardkeep.request/v1";

/// # Errors
/// Fails if nobody answers, or if there is no such ward or request.
pub(crate) async fn run(session: &Session, args: &RequestsArgs) -> Result<Exit, Failure> {
    let out = &session.out;
    if args.follow && out.format == Format::Json {
        return Err(Failure::usage("-f has no end, so it cannot write one document; use -o jsonl"));
    }
    let (source, fleet) = match &args.proxy {
        Some(address) => (Source::Proxy(address), Fleet::default()),
        None => (Source::Supervisor(session.channel(&session.supervisor).await?), session.fleet().await?.1),
    };
    let mut query = query(args);
    if let Some(name) = &args.name {
        add_name(&mut query, name.trim_end_matches('…'), session, &source, &fleet).await?;
    }

    let serving = fleet.wards.iter().filter(|it| takes_calls(it));
    if args.follow {
        let wards = if query.ward.is_empty() { serving.map(short_name).collect() } else { Vec::new() };
        return follow(session, &source, query, List::new(wards)).await;
    }

    let RequestList { requests, silent } = source.ask(session, query.clone()).await?;
    let text = match &requests[..] {
        [record] if !query.id.is_empty() => details(session, &source, record).await,
        _ => List::new(requests.iter().map(|it| it.ward.as_str())).text(&requests, out),
    };
    print(out, &requests, text)?;
    note_silence(out, silent);
    let reads = requests.iter().filter(|it| query.id.is_empty() && it.route.starts_with("GET "));
    for line in BTreeSet::from_iter(reads.filter_map(wardkeep_report::requests::line_to_hedge)) {
        out.note(&one_line(&format!("(sent only once; if that path only reads, give its ward {line})")));
    }
    if requests.is_empty() {
        out.progress("(no such request is remembered; records do not outlast a restart)");
    } else if requests.len() == query.limit as usize && args.limit.is_none() {
        out.note(&format!("(the newest {}; for others, use -n or a filter)", requests.len()));
    }
    Ok(Exit::Ok)
}

fn query(args: &RequestsArgs) -> RequestQuery {
    let age = |since| match since {
        Since::Ago(age) => age,
        Since::At(at) => (Utc::now() - at).to_std().unwrap_or_default(),
    };
    RequestQuery {
        failed: args.failed,
        repeated: args.hedged,
        would_have: args.would_have,
        slower_than: args.slower_than.or(args.slow.then_some(SLOW)).map(duration),
        route: args.route.clone().unwrap_or_default(),
        max_age: args.since.map(age).map(duration),
        limit: args.limit.unwrap_or(if args.since.is_some() { MAX_RECORDS as u32 } else { DEFAULT_LIMIT }),
        ..Default::default()
    }
}

/// Finds out whether a name is that of a ward or an ID. Callers choose some IDs, so wards come first.
async fn add_name(
    query: &mut RequestQuery,
    name: &str,
    session: &Session,
    source: &Source<'_>,
    fleet: &Fleet,
) -> Result<(), Failure> {
    let exists = async |query| {
        Ok::<_, Failure>(!source.ask(session, RequestQuery { limit: 1, ..query }).await?.requests.is_empty())
    };
    let in_fleet = resolve::replicas(&Vec::from_iter(&fleet.wards), name)
        .map(|wards| wards[0])
        .or_else(|_| resolve::ward(fleet, name));

    if let Ok(ward) = in_fleet {
        short_name(ward).clone_into(&mut query.ward);
    } else if exists(RequestQuery { id: name.to_owned(), ..Default::default() }).await? {
        name.clone_into(&mut query.id);
    } else if exists(RequestQuery { ward: name.to_owned(), ..Default::default() }).await? {
        // The service or the host of plain servers.
        name.clone_into(&mut query.ward);
    } else {
        let remedy = if name.starts_with('/') {
            "for a path, use --route"
        } else {
            "`wardkeep requests` lists the latest"
        };
        return Err(Failure::not_found(format!(
            "{name:?} is no ward, and no ID of a request that is remembered; {remedy}"
        )));
    }
    Ok(())
}

async fn details(session: &Session, source: &Source<'_>, record: &RequestRecord) -> String {
    let mut text = request_text::details(record, &session.out);
    if let (Source::Supervisor(_), Some(id)) = (source, error_id(record))
        && let Ok(error) = error::find(session, id).await
    {
        text += &error_text::traceback_text(&error, &session.out);
    }
    text
}

fn print(out: &Out, records: &[RequestRecord], text: String) -> Result<Exit, Failure> {
    out.list(
        records.iter().map(|record| (record.id.clone(), document::request(record))),
        SCHEMA,
        |requests| json!({ "schema": "wardkeep.requests/v1", "requests": requests }),
        || text,
    )
}

fn note_silence(out: &Out, silent: u32) {
    if silent > 0 {
        out.note(&format!("({silent} of the proxies and nodes did not answer, so requests may be missing)"));
    }
}

async fn follow(
    session: &Session,
    source: &Source<'_>,
    mut query: RequestQuery,
    mut list: List,
) -> Result<Exit, Failure> {
    let out = &session.out;
    let first_limit = std::mem::take(&mut query.limit) as usize;
    let mut asked_at = Instant::now();
    let first = source.ask(session, query.clone()).await?.requests;
    let newest = &first[first.len().saturating_sub(first_limit)..];
    print(out, newest, list.text(newest, out))?;

    let mut seen = LruCache::new(MAX_SEEN);
    seen.extend(first.into_iter().map(|record| (record.id, ())));
    let mut is_away = false;
    let mut silent = 0;
    loop {
        sleep(POLL_INTERVAL).await;
        let now = Instant::now();
        query.max_age = Some(duration(now - asked_at + OVERLAP));
        let found = match source.ask(session, query.clone()).await {
            Ok(found) => found,
            Err(failure) if failure.exit == Exit::Denied => return Err(failure),
            Err(failure) => {
                if !std::mem::replace(&mut is_away, true) {
                    out.progress(&format!("({}; connecting again ...)", failure.message));
                }
                continue;
            }
        };
        asked_at = now;
        is_away = false;
        if std::mem::replace(&mut silent, found.silent) < found.silent {
            note_silence(out, silent);
        }

        let mut new = found.requests;
        new.retain(|record| seen.insert(record.id.clone(), ()).is_none());
        if new.len() == MAX_RECORDS {
            out.note("(too many requests to show them all; use a filter, or the access log)");
        }
        print(out, &new, list.text(&new, out))?;
    }
}
