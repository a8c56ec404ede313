//! `events`: lists events, oldest first, and follows new ones with `-f`.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use serde_json::json;
use tonic::Request;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    out::Out,
    resolve,
    session::Session,
    table::Table,
};
use wardkeep_proto::{
    date,
    v1::{Event, EventKind, Fleet, WatchEventsRequest},
};
use wardkeep_report::{
    format::{now, rfc3339, short_id},
    names,
    words::word,
};

use crate::cli::{
    args::{EventsArgs, Since},
    documents,
};

/// Minimum widths of the columns before the text, so that followed events line up.
const WIDTHS: [usize; 2] = [9, 16];

/// The same for `-o wide`.
const WIDE_WIDTHS: [usize; 5] = [6, 24, 13, 18, 12];

/// Maximum number of events requested. It is the default of `--limit`.
const MAX_EVENTS: u32 = 10_000;

/// Layout of one event.
const EVENT: &str = "wardkeep.event/v1";

/// Converts `--since` to a timestamp. `now` is the supervisor's clock.
pub(crate) fn since(since: Option<&Since>, now: DateTime<Utc>) -> Option<prost_types::Timestamp> {
    let at = match since? {
        Since::Ago(ago) => now - *ago,
        Since::At(at) => *at,
    };
    Some(wardkeep_proto::timestamp(at))
}

/// Filter for events.
struct Wanted {
    /// `None`: events of all nodes and of the supervisor.
    nodes: Option<BTreeSet<String>>,
    /// Empty: all wards of these nodes.
    ward: String,
    /// Empty: all kinds.
    kinds: Vec<EventKind>,
}

impl Wanted {
    fn new(args: &EventsArgs, fleet: &Fleet) -> Result<Self, Failure> {
        let kinds = args.kind.clone();
        if let Some(name) = &args.ward {
            let ward = resolve::ward(fleet, name)?;
            let nodes = Some(BTreeSet::from([ward.node.clone()]));
            return Ok(Self { nodes, ward: names::short_name(ward).to_owned(), kinds });
        }
        let nodes = args.of.names(fleet)?.map(|names| names.into_iter().map(str::to_owned).collect());
        Ok(Self { nodes, ward: String::new(), kinds })
    }

    /// The past events to fetch. The supervisor can filter by one node or ward. What it returns includes its
    /// own events, and it applies the limit to all that it returns. So with a filter, fetch the maximum and
    /// apply the limit here.
    fn request(&self, limit: Option<u32>, since: Option<prost_types::Timestamp>) -> WatchEventsRequest {
        let is_all = self.nodes.is_none() && self.kinds.is_empty();
        let only = self.nodes.as_ref().filter(|nodes| nodes.len() == 1).and_then(BTreeSet::first);
        WatchEventsRequest {
            limit: limit.filter(|_| is_all).unwrap_or(MAX_EVENTS),
            since,
            node: only.cloned().unwrap_or_default(),
            ward: self.ward.clone(),
            ..Default::default()
        }
    }

    fn fits(&self, event: &Event) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(&event.node))
            && (self.ward.is_empty() || self.ward == event.ward)
            && (self.kinds.is_empty() || self.kinds.contains(&event.kind()))
    }
}

/// Runs `events`.
///
/// # Errors
/// Fails if the supervisor does not answer, or if there is no such node or ward.
pub(crate) async fn run(session: &Session, args: &EventsArgs) -> Result<Exit, Failure> {
    let (mut operator, fleet) = session.fleet().await?;
    let wanted = Wanted::new(args, &fleet)?;
    let request = wanted.request(args.limit, since(args.since.as_ref(), now(&fleet)));
    let limit = request.limit;
    let mut events = session.all(operator.watch_events(session.request(request))).await?;
    let out = &session.out;
    if limit == MAX_EVENTS && events.len() >= MAX_EVENTS as usize {
        out.note(&format!("(searched only the newest {MAX_EVENTS} events)"));
    }
    let mut place = Place::of(&fleet);
    place.sequence = events.last().map_or(0, |event| event.sequence).max(place.sequence);
    events.retain(|event| wanted.fits(event));
    events.drain(..events.len().saturating_sub(args.limit.unwrap_or(MAX_EVENTS) as usize));
    if !args.follow {
        return out.list(
            events.iter().map(|event| (event.sequence.to_string(), documents::event(event))),
            EVENT,
            |events| json!({ "schema": "wardkeep.events/v1", "events": events }),
            || table(&events, out).render(out),
        );
    }
    events.iter().try_for_each(|event| show(event, out))?;
    // Show new events until Ctrl-C, and reconnect if the supervisor restarts.
    loop {
        let request =
            WatchEventsRequest { follow: true, after_sequence: place.sequence, ..Default::default() };
        // The request has no deadline, because it would end the stream.
        let opened = operator.watch_events(Request::new(request)).await;
        let followed = session.follow(opened, |event| {
            let expected = place.sequence + 1;
            if event.sequence > expected {
                let last = event.sequence - 1;
                out.progress(&format!("(events {expected} to {last} were dropped)"));
            }
            place.sequence = event.sequence;
            if wanted.fits(&event) { show(&event, out) } else { Ok(()) }
        });
        let lost = followed.await?;
        let fleet;
        (operator, fleet) = session.reconnect(&lost).await;
        let before = place;
        place = before.resumed(&fleet);
        if place.sequence < before.sequence {
            out.progress("(the supervisor has a new history; some events may be missing)");
        }
    }
}

/// The last event that was read, and the epoch of the supervisor that sent it.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Place {
    sequence: u64,
    epoch: u64,
}

impl Place {
    /// The end of the history.
    fn of(fleet: &Fleet) -> Self {
        let supervisor = fleet.supervisor.clone().unwrap_or_default();
        Self { sequence: supervisor.last_event_sequence, epoch: supervisor.epoch }
    }

    /// Where to continue after reconnecting. If the history was in memory or has been deleted, the supervisor
    /// has started a new one, and reading begins with its first event.
    fn resumed(self, fleet: &Fleet) -> Self {
        let now = Self::of(fleet);
        let history = fleet.supervisor.as_ref().and_then(|s| s.history.as_ref());
        let survived = history.is_some_and(|history| history.durable) || now.epoch == self.epoch;
        let continues = survived && now.sequence >= self.sequence;
        Self { sequence: if continues { self.sequence } else { 0 }, ..now }
    }
}

/// Prints one followed event.
fn show(event: &Event, out: &Out) -> Result<(), Failure> {
    match out.format {
        Format::Json | Format::Jsonl => out.json_entry(EVENT, documents::event(event)),
        Format::Name => out.line(&event.sequence.to_string()),
        Format::Table | Format::Wide => {
            let mut table = Table::bare();
            add(&mut table, event, out.format);
            table.at_least(if out.format == Format::Wide { &WIDE_WIDTHS } else { &WIDTHS });
            out.text(&table.render(out))
        }
    }
}

/// Events as a table.
pub(crate) fn table(events: &[Event], out: &Out) -> Table {
    let wide = out.format == Format::Wide;
    let mut table = if wide {
        Table::new(["SEQ", "TIME", "KIND", "WHERE", "ACTOR", "WHAT HAPPENED"])
    } else {
        Table::new(["TIME", "WHERE", "WHAT HAPPENED"])
    };
    for event in events {
        add(&mut table, event, out.format);
    }
    table
}

fn add(table: &mut Table, event: &Event, format: Format) {
    let place = match (event.node.as_str(), event.ward.as_str()) {
        ("", "") => "-".to_owned(),
        ("", ward) => ward.to_owned(),
        (node, ward) => names::node_or_path(node, ward),
    };
    let mut text = event.text.clone();
    // A restart carries the error that caused it. The ID is shown only once, with the failure itself.
    let follows = matches!(event.kind(), EventKind::WardRestart | EventKind::WardStarted);
    let error = event.error.as_ref().filter(|e| !follows && !e.id.is_empty() && !text.contains(&e.id));
    if let Some(error) = error {
        let id = if format == Format::Wide { error.id.clone() } else { short_id(&error.id) };
        text.push_str(&format!(" [error {id}]"));
    }
    if format == Format::Wide {
        table.row([
            event.sequence.to_string().into(),
            rfc3339(event.at).unwrap_or_default().into(),
            word(event.kind()).into(),
            place.into(),
            (&event.actor).into(),
            text.into(),
        ]);
    } else {
        let at = date(event.at).map_or_default(|at| at.format("%H:%M:%SZ").to_string());
        table.row([at.into(), place.into(), text.into()]);
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::{History, Supervisor};

    use super::*;

    fn fleet(sequence: u64, epoch: u64, durable: bool) -> Fleet {
        let history = Some(History { durable, ..Default::default() });
        let supervisor = Supervisor { last_event_sequence: sequence, epoch, history, ..Default::default() };
        Fleet { supervisor: Some(supervisor), ..Default::default() }
    }

    #[test]
    fn only_events_that_concern_the_ward_are_fetched() {
        let nodes = Some(BTreeSet::from(["n".to_owned()]));
        let wanted = Wanted { nodes, ward: "w".into(), kinds: Vec::new() };
        let request = wanted.request(Some(5), None);
        assert_eq!((request.node.as_str(), request.ward.as_str()), ("n", "w"));
        assert_eq!(request.limit, MAX_EVENTS, "the supervisor counts its own events, too");
    }

    #[test]
    fn a_reader_continues_where_it_was_unless_there_is_a_new_history() {
        let place = Place { sequence: 40, epoch: 7 };
        let then = |fleet: Fleet| place.resumed(&fleet).sequence;
        assert_eq!(then(fleet(50, 8, true)), 40, "another supervisor with the same history");
        assert_eq!(then(fleet(50, 7, false)), 40, "the connection was lost, the supervisor was not");
        assert_eq!(then(fleet(50, 8, false)), 0, "a history in memory ends with its supervisor");
        assert_eq!(then(fleet(3, 8, true)), 0, "the data directory was deleted");
    }
}
