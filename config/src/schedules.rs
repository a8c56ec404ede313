//! `[[schedule]]` in a supervisor's file, and the times that it means.

use chrono::{DateTime, Utc};
use croner::{
    Cron,
    errors::CronError,
    parser::{CronParser, FixedTimeRule},
};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;
use toml::Value;
use wardkeep_proto::{text::clean, v1};
use wardkeep_server::wire::check_name;

use crate::{queues, value_schemas};

/// Most schedules. Their states are in each snapshot of the fleet.
pub(crate) const MOST_SCHEDULES: usize = 200;

/// The state of a schedule is stored with a queue. This one has those that start wards, and no jobs of theirs.
const QUEUE_OF_WARDS: &str = "wardkeep.wards";

/// A `[[schedule]]` in a supervisor's file.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleEntry {
    /// The name of the schedule.
    pub(crate) name: String,
    /// The method to call, as `package.Service/Method`. Set this or `ward`.
    method: Option<String>,
    /// The ward to start, on one of the nodes that have it.
    pub(crate) ward: Option<String>,
    /// The request, as a table or as JSON. Default: empty.
    #[serde(default)]
    #[schemars(schema_with = "value_schemas::any")]
    request: Option<Value>,
    /// When it runs, as a cron line: minute, hour, day, month, weekday. With six fields, the second
    /// comes first.
    cron: String,
    /// The time zone of `cron`, such as `"Europe/Berlin"`. Default: `"UTC"`.
    time_zone: Option<String>,
    /// The queue of its jobs. Default: the method's service.
    queue: Option<String>,
    /// A job may run more than once. A ward may start while its last run is on a node that does not answer. Default: as the
    /// method's `idempotency_level` says, or `false`.
    #[serde(default)]
    repeatable: bool,
}

fn json(value: &Value) -> Json {
    match value {
        Value::Table(table) => table.iter().map(|(key, value)| (key.clone(), json(value))).collect(),
        Value::Array(items) => items.iter().map(json).collect(),
        Value::Datetime(at) => at.to_string().into(),
        other => serde_json::to_value(other).unwrap_or_default(),
    }
}

impl ScheduleEntry {
    pub(super) fn schedule(&self) -> Result<v1::Schedule, String> {
        check_name("schedule", &self.name)?;
        let wrong = |what: &str| format!("schedule {}: {what}", self.name);
        let work = match (&self.method, &self.ward) {
            (Some(method), None) => self.of_method(method.trim_start_matches('/')),
            (None, Some(ward)) => self.of_ward(ward),
            (Some(_), Some(_)) => Err("ward and method exclude each other; remove one".to_owned()),
            (None, None) => Err("it needs a ward to start, or a method to call".to_owned()),
        };
        let schedule = v1::Schedule {
            name: self.name.clone(),
            cron: self.cron.clone(),
            time_zone: self.time_zone.clone().unwrap_or_else(|| "UTC".into()),
            repeatable: self.repeatable,
            ..work.map_err(|what| wrong(&what))?
        };

        // From the past, so that a file stays valid after the last run of a schedule with a year.
        let first = Timetable::of(&schedule).map_err(|what| wrong(&what))?.after(DateTime::UNIX_EPOCH);
        first
            .map(|_| schedule)
            .ok_or_else(|| wrong("cron names a day that no month has; correct the day or the month"))
    }

    fn of_ward(&self, ward: &str) -> Result<v1::Schedule, String> {
        check_name("ward", ward)
            .map_err(|_| format!("ward is {ward:.40?}; write its name, without a node"))?;
        if self.request.is_some() || self.queue.is_some() {
            return Err("request and queue are for a method; remove them".to_owned());
        }
        Ok(v1::Schedule { ward: ward.to_owned(), queue: QUEUE_OF_WARDS.to_owned(), ..Default::default() })
    }

    fn of_method(&self, method: &str) -> Result<v1::Schedule, String> {
        let is_name = |part: &str| {
            !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c))
        };
        let parts = method.split_once('/').filter(|(service, name)| is_name(service) && is_name(name));
        let (service, _) =
            parts.ok_or_else(|| format!("method is {method:?}; write package.Service/Method"))?;
        let request = match &self.request {
            None => Json::Object(Default::default()),
            Some(Value::String(text)) => serde_json::from_str(text).map_err(|why| {
                format!("request is no JSON ({why}); write a table such as {{ kind = \"daily\" }}")
            })?,
            Some(other) => json(other),
        };

        let queue = self.queue.clone().unwrap_or_else(|| service.to_owned());
        let change = v1::ChangeQueueRequest { name: queue.clone(), ..Default::default() };
        queues::check(&change).map_err(|what| format!("queue: {what}"))?;
        Ok(v1::Schedule {
            method: method.to_owned(),
            request: request.to_string(),
            queue,
            ..Default::default()
        })
    }
}

/// The places of the day and of the weekday among the fields of a cron line. `None` for `@daily` and its kin.
fn day_fields(fields: usize) -> Option<(usize, usize)> {
    match fields {
        5 => Some((2, 4)),
        6 | 7 => Some((3, 5)),
        _ => None,
    }
}

/// Reads a cron line. As in Kubernetes, `5/15` is every 15th value from 5 on.
fn parse(line: &str) -> Result<Cron, CronError> {
    let mut fields = Vec::from_iter(line.split_whitespace().map(str::to_owned));
    if let Some((_, weekday)) = day_fields(fields.len()) {
        // The parser would go on to 7, so that `1/2` had Sunday, too. In Kubernetes, the week ends with 6.
        let until_saturday = |item: &str| match item.split_once('/') {
            Some((first, step)) if first.ends_with(char::is_alphanumeric) && !first.contains('-') => {
                format!("{first}-6/{step}")
            }
            _ => item.to_owned(),
        };
        fields[weekday] = Vec::from_iter(fields[weekday].split(',').map(until_saturday)).join(",");
    }
    let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).sloppy_ranges(true);
    parser.build().parse(&fields.join(" "))
}

/// A warning for a line that would run on other days in a crontab. Vixie cron asks for both day and weekday if one of
/// them begins with `*`, even if a step follows.
pub(super) fn unlike_vixie_cron(line: &str) -> Option<String> {
    let pattern = parse(line).ok()?.pattern;
    if pattern.is_dom_wildcard() || pattern.is_dow_wildcard() || pattern.matches_dom_and_dow() {
        return None;
    }
    let fields = Vec::from_iter(line.split_whitespace());
    let (day, weekday) = day_fields(fields.len()).map(|(day, weekday)| (fields[day], fields[weekday]))?;
    let either = match (day.strip_prefix('*'), weekday.strip_prefix('*')) {
        (None, None) | (Some("/1"), Some("/1")) => return None,
        (Some(step), None) => format!("the day as 1-31{step}"),
        (None, Some(step)) => format!("the weekday as 0-6{step}"),
        (Some(days), Some(weekdays)) => format!("them as 1-31{days} and 0-6{weekdays}"),
    };
    Some(format!(
        "{line:?} runs if either the day or the weekday matches, but a crontab needs both; \
         write the weekday as +{weekday} for both, or {either} for either"
    ))
}

/// The times of a schedule.
#[derive(Clone, Debug)]
pub struct Timetable {
    cron: Cron,
    zone: TimeZone,
}

impl Timetable {
    /// The error is one line that begins with the key that is wrong.
    pub fn of(schedule: &v1::Schedule) -> Result<Self, String> {
        let cron = parse(&schedule.cron).map_err(|why| {
            let why = why.to_string();
            format!(
                "cron {:?} is not valid ({}); write minute, hour, day, month and weekday, as in \"0 3 * * *\"",
                schedule.cron,
                clean(why.trim_end_matches('.'))
            )
        })?;
        let name = &schedule.time_zone;
        let zone = TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
            let (all, wanted) = (jiff::tz::db().available().map(|it| it.to_string()), name.to_lowercase());
            let distance = |zone: &str| {
                let zone = zone.to_lowercase();
                let city = zone.rsplit('/').next().unwrap_or(&zone);
                strsim::damerau_levenshtein(&zone, &wanted).min(strsim::damerau_levenshtein(city, &wanted))
            };
            match all
                .map(|zone| (distance(&zone), zone))
                .min()
                .filter(|(distance, _)| *distance <= wanted.len() / 5)
            {
                Some((_, zone)) => format!("time_zone {name:?} does not exist; did you mean {zone:?}?"),
                None => format!("time_zone {name:?} does not exist; write a name such as \"Europe/Berlin\""),
            }
        })?;
        Ok(Self { cron, zone })
    }

    fn local(&self, at: DateTime<Utc>) -> Option<ZonedDateTime> {
        Some(Timestamp::from_second(at.timestamp()).ok()?.to_zoned_datetime(self.zone.clone()))
    }

    /// The first time after `at`.
    pub fn after(&self, at: DateTime<Utc>) -> Option<DateTime<Utc>> {
        utc(&self.cron.find_next_occurrence(&self.local(at)?, false).ok()?)
    }

    /// The last time that is not after `at`.
    pub fn until(&self, at: DateTime<Utc>) -> Option<DateTime<Utc>> {
        utc(&self.cron.find_previous_occurrence(&self.local(at)?, true).ok()?)
    }

    /// A time as the clocks in its zone show it.
    pub fn text(&self, at: DateTime<Utc>) -> Option<String> {
        Some(self.local(at)?.strftime("%Y-%m-%d %H:%M:%S %Z").to_string())
    }
}

fn utc(at: &ZonedDateTime) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(at.timestamp().as_second(), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &str) -> Result<v1::Schedule, String> {
        let defaults =
            ["method = 'a.B/C'", "cron = '0 3 * * *'"].into_iter().filter(|it| !keys.starts_with(&it[..4]));
        let text = defaults.fold(format!("name = 's'\n{keys}\n"), |text, line| text + line + "\n");
        toml::from_str::<ScheduleEntry>(&text).unwrap().schedule()
    }

    #[test]
    fn a_request_is_a_table_or_json_and_the_usual_cron_lines_work() {
        let table = read("request = { at = 2026-01-31T12:00:00Z, n = [1, 2] }").unwrap();
        assert_eq!(table.request, r#"{"at":"2026-01-31T12:00:00Z","n":[1,2]}"#);
        assert_eq!(read(&format!("request = '{}'", table.request)), Ok(table));
        for cron in [
            "@daily",
            "*/5 * * * *",
            "0 9-17 * * mon-fri",
            "0 0 L * *",
            "* * * * * *",
            "0 0 29 2 *",
            "0 0 * * 7",
        ] {
            assert!(read(&format!("cron = '{cron}'")).is_ok(), "{cron}");
        }
    }

    #[test]
    fn what_cannot_work_is_refused_with_its_key_and_a_remedy() {
        for (keys, says) in [
            ("cron = '0 25 * * *'", "cron \"0 25 * * *\" is not valid"),
            ("cron = '0 3 * *'", "cron \"0 3 * *\" is not valid"),
            ("cron = '@reboot'", "cron \"@reboot\" is not valid"),
            ("cron = '0 0 30 2 *'", "cron names a day that no month has"),
            ("time_zone = 'Berlin'", "time_zone \"Berlin\" does not exist; did you mean \"Europe/Berlin\"?"),
            ("time_zone = '+02:00'", "time_zone \"+02:00\" does not exist; write a name"),
            ("method = 'Build'", "method is \"Build\"; write package.Service/Method"),
            ("request = 'daily'", "request is no JSON"),
            ("queue = ''", "queue: the name of the queue"),
        ] {
            assert!(read(keys).unwrap_err().starts_with(&format!("schedule s: {says}")), "{:?}", read(keys));
        }
    }

    /// Day and time of the first runs in June 2026, which begins with a Monday.
    fn runs(cron: &str) -> String {
        let times = Timetable::of(&read(&format!("cron = '{cron}'")).unwrap()).unwrap();
        let all = std::iter::successors("2026-05-31T23:59:59Z".parse().ok(), |at| times.after(*at));
        Vec::from_iter(all.skip(1).take(5).map(|at| at.to_string()[8..16].to_owned())).join(", ")
    }

    #[test]
    fn a_step_after_one_number_goes_to_the_end_of_its_field() {
        assert_eq!(runs("0/15 * * * *"), "01 00:00, 01 00:15, 01 00:30, 01 00:45, 01 01:00");
        assert_eq!(runs("0 5/10 * * *"), "01 05:00, 01 15:00, 02 05:00, 02 15:00, 03 05:00");
        for cron in ["0 0 * * 1/2", "0 0 * * mon/2", "0 0 0 * * 1,3/2", "0 0 * * 1-5/2"] {
            assert_eq!(runs(cron), "01 00:00, 03 00:00, 05 00:00, 08 00:00, 10 00:00", "{cron}");
        }
    }

    #[test]
    fn a_line_that_a_crontab_reads_differently_gets_a_warning_whose_remedies_work() {
        assert_eq!(runs("0 0 */10 * tue"), "01 00:00, 02 00:00, 09 00:00, 11 00:00, 16 00:00");
        let warning = unlike_vixie_cron("0 0 */10 * tue").unwrap();
        assert!(warning.ends_with("as +tue for both, or the day as 1-31/10 for either"), "{warning}");
        assert_eq!(runs("0 0 1-31/10 * tue"), runs("0 0 */10 * tue"));
        assert!(runs("0 0 */2 * +tue").starts_with("09 00:00, 23 00:00"));
        for cron in ["0 0 1 * */2", "0 0 */2 * */2", "0 0 0 */1 * 1"] {
            assert!(unlike_vixie_cron(cron).is_some(), "{cron}");
        }
        for cron in [
            "0 0 */2 * +tue",
            "0 0 1-31/2 * 2",
            "0 0 */2 * *",
            "0 0 ? * */2",
            "0 0 1 * 1",
            "0 0 */1 * */1",
            "@daily",
        ] {
            assert_eq!(unlike_vixie_cron(cron), None, "{cron}");
        }
    }
}
