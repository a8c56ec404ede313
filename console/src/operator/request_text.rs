//! Requests as text: a list of them, one with its attempts, and the totals of a ward.

use std::{ops::Range, time::Duration};

use chrono::{TimeDelta, Utc};
use wardkeep_proto::{
    date,
    requests::{ended_after, time, totals, worked},
    v1::{Fleet, RequestAttempt, RequestRecord},
};
use wardkeep_report::{
    format::{bytes, count, one_line, rfc3339, some},
    names::replicas,
    requests::{self, Observed, span},
    words::word,
};

use crate::operator::{
    options::Format,
    out::Out,
    table::{Cell, Table},
};

/// Most characters of a time line.
const TIME_LINE: usize = 72;

/// What the totals of a ward cover.
pub(crate) const TOTALS_SINCE: &str = "on all nodes, since its proxies and nodes started";

/// Prints requests in one or several parts, which line up under one heading.
pub struct List {
    /// 0: there is no column for wards.
    ward_width: usize,
    has_heading: bool,
}

impl List {
    /// For requests to these wards.
    pub fn new<'a>(wards: impl IntoIterator<Item = &'a str>) -> Self {
        let wards = std::collections::BTreeSet::from_iter(wards.into_iter().filter(|it| !it.is_empty()));
        let longest = wards.iter().map(|ward| ward.len().max("WARD".len())).max().unwrap_or_default();
        Self { ward_width: if wards.len() > 1 { longest } else { 0 }, has_heading: false }
    }

    pub fn text(&mut self, records: &[RequestRecord], out: &Out) -> String {
        if records.is_empty() {
            return String::new();
        }
        let is_wide = out.format == Format::Wide;
        let mut table = Table::new(["UTC", "ID", "WARD", "STATUS", "TOOK", "QUEUED", "REQUEST"])
            .optional(&["WARD", "QUEUED"]);
        if std::mem::replace(&mut self.has_heading, true) {
            table.continues();
        }
        table.at_least(&[0, 0, self.ward_width, 0, "999ms".len()]);

        for record in records {
            let (status, tone) = requests::status(record);
            let note = some(&requests::note(record)).map_or_default(|note| format!(" ({note})"));
            table.row([
                started(record, is_wide).into(),
                if is_wide { &record.id } else { requests::short_id(record) }.into(),
                if is_wide || self.ward_width > 0 { record.ward.as_str() } else { "" }.into(),
                Cell::toned(&status, tone),
                span(time(record.took)).into(),
                span(time(record.queued)).into(),
                format!("{}{note}", requests::name(record)).into(),
            ]);
        }
        table.render(out)
    }
}

fn started(record: &RequestRecord, is_wide: bool) -> String {
    if is_wide {
        return rfc3339(record.started_at).unwrap_or_default();
    }
    let at = date(record.started_at).unwrap_or_default();
    // A time alone would be taken for one of today.
    at.format(if Utc::now() - at > TimeDelta::hours(12) { "%m-%d %R" } else { "%T" }).to_string()
}

pub(crate) fn facts(record: &RequestRecord) -> Table {
    let took = time(record.took);
    let queued = time(record.queued);
    let lasted = time(record.lasted);
    let (code, tone) = requests::status(record);
    let status = record.status.clone().unwrap_or_default();

    let mut table = Table::bare();
    table.fact("ID", &record.id);
    table.fact("path", &record.path);
    table.fact("route", &record.route);
    table.fact("ward", &record.ward);
    table.fact("when", date(record.started_at).unwrap_or_default().format("%F %T%.3f UTC").to_string());
    table
        .fact("status", Cell::toned(&format!("{} {}", word(record.outcome()), code.trim_matches('-')), tone));
    table.fact("why", &status.error);
    table.fact("error ID", requests::error_id(record).unwrap_or_default());

    let in_program = span(took.saturating_sub(queued));
    table.fact("took", format!("{}: {} in wardkeep, {in_program} in the program", span(took), span(queued)));
    if lasted > took + Duration::from_millis(10) {
        table.fact("streamed", format!("for another {}", span(lasted - took)));
    }
    table.fact("ran", count(requests::runs(record), "time"));
    if let Some(words) = requests::would_have(record) {
        table.fact("would have", format!("{words} it, without --observe"));
    }
    if let Some(reason) = requests::not_hedged(record) {
        table.fact("no hedge", format!("{}: {}", word(reason), requests::explain(reason)));
    }
    if let Some(line) = requests::line_to_hedge(record) {
        table.fact("if it only reads", format!("give its ward {line}"));
    }

    if !record.proxy.is_empty() {
        table.fact(
            "bodies",
            format!("{} received, {} sent", bytes(record.request_bytes), bytes(record.reply_bytes)),
        );
    }
    table.fact("seen by", some(&record.proxy).unwrap_or("nodes only, each by its own clock"));
    table.fact("trace", &record.trace_id);
    table.fact("X-Request-Id", &record.forwarded_id);
    table
}

/// The time that the attempts of a request cover.
pub(crate) fn length(record: &RequestRecord) -> Duration {
    let ends = record.attempts.iter().map(ended_after);
    ends.fold(time(record.took), Duration::max).max(Duration::from_micros(1))
}

/// When an attempt has waited and when it has run, as shares of that time.
pub(crate) fn shares(record: &RequestRecord, attempt: &RequestAttempt) -> [Range<f64>; 2] {
    let share = |time: Duration| time.div_duration_f64(length(record));
    // The first one has also waited in the proxy.
    let since =
        if record.attempts.first() == Some(attempt) { 0.0 } else { share(time(attempt.started_after)) };
    let began = share(ended_after(attempt) - worked(attempt));
    [since..began, began..share(ended_after(attempt))]
}

/// One request, with its attempts on a time line.
pub fn details(record: &RequestRecord, out: &Out) -> String {
    let mut text = facts(record).render(out);
    if record.attempts.is_empty() {
        return text;
    }
    let width =
        out.width.map_or(TIME_LINE, |width| TIME_LINE.min(usize::from(width).saturating_sub(5).max(10)));
    let column = |share: f64| (share * width as f64).round() as usize;

    text += "\nATTEMPTS (. queued, # running)\n";
    for (number, attempt) in (1..).zip(&record.attempts) {
        let (ending, _) = requests::ending(attempt);
        let place = requests::place(attempt);
        let line = format!(
            "{number}. {} to {place}: {ending} after {}",
            word(attempt.reason()),
            span(time(attempt.took))
        );
        text += &out.paragraph(&one_line(&line), 0);
        if !attempt.delivered
            && let Some(status) = attempt.status.as_ref().filter(|it| it.http == 0 && !it.error.is_empty())
        {
            text += &out.paragraph(&one_line(&status.error), 3);
        }

        let [waiting, running] = shares(record, attempt);
        let mut bar = vec![' '; width];
        bar[column(waiting.start)..column(waiting.end)].fill('.');
        if !running.is_empty() {
            let first = column(running.start).min(width - 1);
            bar[first..column(running.end).max(first + 1)].fill('#');
        }
        text += &format!("   |{}|\n", String::from_iter(bar));
    }
    text + &format!("   0 {:>width$}\n", span(length(record)))
}

/// What wardkeep has done for the wards of this name, and what that has cost. `None` if there is nothing to say.
pub(crate) fn totals(fleet: &Fleet, ward: &str) -> Option<Table> {
    let mut table = Table::bare();
    if let Some(it) = totals::of_ward(&fleet.proxies, ward) {
        let extra_work = Duration::try_from_secs_f64(it.extra_work_seconds).unwrap_or_default();
        table.fact("requests", format!("{}: {} failed, {} refused", it.requests, it.failed, it.refused));
        table.fact("retries", format!("{} sent, {} saved", it.retries, count(it.saved_by_retry, "request")));
        table.fact("hedges", format!("{} sent, {} won", it.hedges, it.hedges_won));
        table.fact(
            "extra work",
            if extra_work.is_zero() { "none".to_owned() } else { format!("at least {}", span(extra_work)) },
        );
    }
    let copies = replicas(fleet, ward).filter_map(|it| it.copies.as_ref());
    if let Some(replaced) = copies.map(|it| it.replaced).reduce(u64::saturating_add)
        && (replaced > 0 || !table.rows.is_empty())
    {
        table.fact("replaced", count(replaced, "copy"));
    }
    if let Some(Observed { hedged, retried, limited, replaced }) = Observed::of(fleet, ward) {
        let limited = count(limited, "request");
        let replaced = count(replaced, "copy");
        table.fact(
            "would have",
            format!("hedged up to {hedged}, retried {retried} and limited {limited}; replaced {replaced}"),
        );
    }
    (!table.rows.is_empty()).then_some(table)
}

/// The same, under a heading.
pub fn totals_text(fleet: &Fleet, ward: &str, out: &Out) -> String {
    let heading = out.paragraph(&format!("WHAT WARDKEEP DID, {TOTALS_SINCE}"), 0);
    totals(fleet, ward).map_or_default(|table| format!("\n{heading}{}", table.render(out)))
}
