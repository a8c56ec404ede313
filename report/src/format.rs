//! Formats times, sizes and loads for people and for JSON.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use prost_types::Timestamp;
use wardkeep_proto::{
    date,
    text::clean,
    v1::{self, BlockedRequest, CallLoad, Fleet, JobRate, MemoryGrowth, Node, TenantWait},
};
use wardkeep_server::wire::to_duration;

/// Who leads and who stands by, and what their store promises: one line each.
pub fn leadership(it: &wardkeep_proto::v1::Leadership, now: DateTime<Utc>) -> [String; 2] {
    let standbys: Vec<_> =
        it.standbys.iter().filter(|it| !it.missing).map(|it| it.address.as_str()).collect();
    let standbys = if standbys.is_empty() { "none".to_owned() } else { standbys.join(", ") };
    let survives =
        if it.survives_primary { "survive the loss of its primary" } else { "may be lost with its primary" };
    [
        format!("leader: {} for {}; standing by: {standbys}", it.leader, age(it.since, now)),
        format!(
            "store: {}; acknowledged writes {survives} (synchronous_commit = {}, synchronous_standby_names = '{}')",
            it.store, it.synchronous_commit, it.synchronous_standby_names
        ),
    ]
}

/// Time since a moment: `12s`, `3m`, `2h`, `5d`, or `-` if it is not known.
pub fn age(since: Option<Timestamp>, now: DateTime<Utc>) -> String {
    let Some(since) = date(since) else { return "-".to_owned() };
    let seconds = (now - since).num_seconds().max(0);
    match seconds {
        0..=119 => format!("{seconds}s"),
        120..=7_199 => format!("{}m", seconds / 60),
        7_200..=172_799 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// A duration: `12ms`, `3.2s`, `4m`, or `-` for `None`.
pub fn short_duration(millis: Option<u64>) -> String {
    match millis {
        None => "-".to_owned(),
        Some(ms @ 0..=999) => format!("{ms}ms"),
        Some(ms @ 1_000..=119_999) if ms % 1_000 < 100 => format!("{}s", ms / 1_000),
        Some(ms @ 1_000..=119_999) => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        Some(ms @ 120_000..=7_199_999) => format!("{}m", ms / 60_000),
        Some(ms) => format!("{}h", ms / 3_600_000),
    }
}

/// A duration in full, as people can type it.
pub fn exact(duration: Option<prost_types::Duration>) -> Option<String> {
    to_duration(duration).map(|time| humantime::format_duration(time).to_string())
}

/// A number with two digits or more: `0.21`, `3.5`, `850`.
pub fn rough(number: f64) -> String {
    match number {
        0.0 => "0".to_owned(),
        ..1.0 => format!("{number:.2}"),
        ..10.0 => format!("{number:.1}"),
        _ => format!("{number:.0}"),
    }
}

/// The calls of a service, and by Little's law how many it works on at a time.
pub fn call_load(calls: &CallLoad) -> String {
    let (rate, time) = (calls.per_second, fraction_ms(calls.mean_duration));
    let limit = match calls.limit {
        0 => "no limit".to_owned(),
        limit if calls.adaptive => format!("limit {limit}, adaptive"),
        limit => format!("limit {limit}"),
    };
    let inside = rough(rate * time / 1e3);
    let mut text = format!("{} calls/s x {}ms = {inside} in progress ({limit})", rough(rate), rough(time));
    let (mean, longest) = (fraction_ms(calls.mean_wait), fraction_ms(calls.longest_wait));
    if calls.waiting > 0 || longest > 0.0 {
        let waiting = calls.waiting;
        text += &format!("; {waiting} waiting, {}ms each, {}ms at most", rough(mean), rough(longest));
    }
    text
}

/// `100/1m`: how many jobs may begin in a period.
pub fn job_rate(rate: &JobRate) -> String {
    let per = to_duration(rate.per).unwrap_or_default();
    format!("{}/{}", rate.jobs, humantime::format_duration(per))
}

/// The tenants whose calls wait, and the longest wait of each.
pub fn tenants(calls: &CallLoad) -> Option<String> {
    let tenant = |it: &TenantWait| {
        format!("{}: {} waiting, {}ms at most", it.tenant, it.waiting, rough(fraction_ms(it.longest)))
    };
    let tenants: Vec<_> = calls.tenants.iter().map(tenant).collect();
    (!tenants.is_empty()).then(|| tenants.join("; "))
}

/// Which share of its calls a service refuses, and why; `None` if it refuses none.
pub fn refusal(calls: &CallLoad, now: DateTime<Utc>) -> Option<String> {
    let since = age(Some(calls.refusing_since?), now);
    let share = rough(calls.refused_share * 100.0);
    Some(format!("refuses {share}% of its calls for {since}: {}", calls.refused_why))
}

/// "a, b, c and 4 more": the first names, up to `most`, and how many more there are.
pub fn list(names: impl IntoIterator<Item = impl Into<String>>, most: usize) -> String {
    let mut names: Vec<String> = names.into_iter().map(Into::into).collect();
    let more = names.len().saturating_sub(most);
    names.truncate(most);
    let shown = names.join(", ");
    if more > 0 { format!("{shown} and {more} more") } else { shown }
}

/// If a duration or the period of a rate has the unit `M`, which is easily taken for minutes: what it means, and what to write instead.
pub fn capital_m(duration: &str) -> Option<String> {
    let has_it = duration.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M");
    let with = |unit| duration.replace('M', unit);
    let time =
        duration.split_once('/').map_or(duration.to_owned(), |(_, period)| format!("1{}", period.trim()));
    (has_it && humantime::parse_duration(&time).is_ok())
        .then(|| format!("M means months; write {} for minutes, or {} for months", with("m"), with("months")))
}

/// "next try in 12s", or "try 2 is under way".
pub fn next_try(retry: &v1::Retry, now: DateTime<Utc>) -> String {
    match date(retry.next_at) {
        Some(at) if at > now => format!(
            "next try in {}",
            age(Some(wardkeep_proto::timestamp(now)), at + TimeDelta::milliseconds(999))
        ),
        Some(_) => "the next try is due".to_owned(),
        None => format!("try {} is under way", retry.tries),
    }
}

/// Which request all nodes refuse, and why.
pub fn blocked_request(blocked: &BlockedRequest, now: DateTime<Utc>) -> String {
    let method = blocked.request.as_ref().map_or_default(|request| request.method.as_str());
    let method = wardkeep_proto::protocol::full_name(method);
    let left = date(blocked.until).map(|until| (until - now).num_milliseconds().max(0).unsigned_abs());
    let (left, why, id) = (short_duration(left), &blocked.why, &blocked.error_id);
    format!("all nodes refuse one request to {method} for another {left}: {why} (error {id})")
}

/// Says that the memory of a node or a ward grows.
pub(crate) fn grows(name: &str, growth: &MemoryGrowth) -> String {
    let (more, over) = (bytes(growth.bytes), short_duration(millis(growth.over)));
    format!("the memory of {name} grows steadily: {more} more in {over}")
}

/// A size: `512B`, `3.2MiB`.
pub fn bytes(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => {
            let tenths = (u128::from(bytes) * 10) >> shift;
            format!("{}.{}{unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes}B"),
    }
}

/// `1 node`, `2 nodes`.
pub fn count(n: impl std::fmt::Display, noun: &str) -> String {
    let n = n.to_string();
    if n == "1" {
        return format!("1 {noun}");
    }
    match noun {
        "copy" => format!("{n} copies"),
        noun if noun.ends_with('s') => format!("{n} {noun}es"),
        noun => format!("{n} {noun}s"),
    }
}

/// A name as one word of a command that people can paste into a shell.
pub fn quoted(name: &str) -> String {
    let name = clean(name);
    if !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-_./:@+,".contains(c)) {
        return name.into_owned();
    }
    format!("'{}'", name.replace('\'', r"'\''"))
}

/// The first 13 characters of a UUIDv7, which hold its time in milliseconds.
pub fn id_prefix(id: &str) -> &str {
    wardkeep_proto::prefix(id, 13)
}

/// The same, followed by an ellipsis.
pub fn short_id(id: &str) -> String {
    let head = id_prefix(id);
    if head.len() < id.len() { format!("{head}…") } else { id.to_owned() }
}

/// How long a node has been running or, if it is away, how long it has been away.
pub fn node_age(node: &Node, now: DateTime<Utc>) -> String {
    age(node.away_since.or(node.info.as_ref().and_then(|info| info.started_at)), now)
}

/// CPU use, where 100% is one core: `35%`, `140%`.
pub fn percent(cores: f64) -> String {
    format!("{:.0}%", cores * 100.0)
}

/// The time by the supervisor's clock. Ages are computed with it, because our clock may differ.
pub fn now(fleet: &Fleet) -> DateTime<Utc> {
    date(fleet.at).unwrap_or_else(Utc::now)
}

/// Line 0 means that there is no source line. Then `file` is the called method, or the program that failed.
pub fn site(site: &v1::Site) -> String {
    if site.line == 0 { site.file.clone() } else { format!("{}:{}", site.file, site.line) }
}

/// `None` if the text is empty.
pub fn some(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// Formats a timestamp as RFC 3339 in UTC with milliseconds.
pub fn rfc3339(at: Option<prost_types::Timestamp>) -> Option<String> {
    date(at).map(|at| at.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Converts a duration to milliseconds with decimals.
pub fn fraction_ms(duration: Option<prost_types::Duration>) -> f64 {
    duration.map_or(0.0, |d| d.seconds as f64 * 1e3 + f64::from(d.nanos) / 1e6)
}

/// Converts a duration to milliseconds. A negative one becomes 0.
pub fn millis(duration: Option<prost_types::Duration>) -> Option<u64> {
    duration.map(|d| {
        u64::try_from(i128::from(d.seconds) * 1_000 + i128::from(d.nanos) / 1_000_000)
            .unwrap_or(if d.seconds < 0 { 0 } else { u64::MAX })
    })
}

/// Removes line breaks and control characters, so that text from elsewhere cannot forge lines or drive the
/// terminal.
pub fn one_line(text: &str) -> String {
    clean(text).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_durations_are_short() {
        let now = DateTime::from_timestamp(1_000_000, 0).unwrap();
        let ago = |s: i64| age(Some(Timestamp { seconds: 1_000_000 - s, nanos: 0 }), now);
        assert_eq!([ago(12), ago(200), ago(7_300), ago(500_000), ago(-5)], ["12s", "3m", "2h", "5d", "0s"]);
        assert_eq!(age(None, now), "-");
        assert_eq!([12, 3_250, 30_000].map(|ms| short_duration(Some(ms))), ["12ms", "3.2s", "30s"]);
        assert_eq!(short_duration(None), "-");
        assert_eq!(
            [12, 1_024, 5_400_000, u64::MAX].map(bytes),
            ["12B", "1.0KiB", "5.1MiB", "17179869183.9GiB"]
        );
        assert_eq!([count(1, "process"), count(2, "process")], ["1 process", "2 processes"]);
        assert_eq!(short_id("0198f3a2-1b4c-7aaa-8bbb-cccccccccccc"), "0198f3a2-1b4c…");
    }

    #[test]
    fn a_shell_reads_a_quoted_name_as_that_name() {
        assert_eq!(quoted("n-1/api.v2"), "n-1/api.v2");
        for name in ["my queue", "it's", "$(reboot)", "a;b", "*", "~", "#", "\"", "a\\b", ""] {
            assert_eq!(shlex::split(&quoted(name)).unwrap(), [name]);
            assert!(quoted(name).starts_with('\''), "{name}");
        }
    }

    fn millis(millis: u64) -> Option<prost_types::Duration> {
        Some(wardkeep_proto::duration(std::time::Duration::from_millis(millis)))
    }

    #[test]
    fn the_calls_in_progress_are_the_rate_times_the_duration() {
        let calm = CallLoad { per_second: 200.0, mean_duration: millis(15), ..Default::default() };
        assert_eq!(call_load(&calm), "200 calls/s x 15ms = 3.0 in progress (no limit)");
        assert!(call_load(&CallLoad { limit: 4, ..calm.clone() }).ends_with("(limit 4)"));
        let (mean_wait, longest_wait) = (millis(5), millis(40));
        let busy = CallLoad { limit: 4, adaptive: true, waiting: 7, mean_wait, longest_wait, ..calm };
        assert_eq!(
            call_load(&busy),
            "200 calls/s x 15ms = 3.0 in progress (limit 4, adaptive); 7 waiting, 5.0ms each, 40ms at most"
        );
    }

    #[test]
    fn tenants_are_listed_only_while_their_calls_wait() {
        let wait = |name: &str, waiting, ms| TenantWait { tenant: name.into(), waiting, longest: millis(ms) };
        let calls =
            CallLoad { tenants: vec![wait("acme", 30, 120), wait("zeta", 1, 2)], ..Default::default() };
        assert_eq!(
            tenants(&calls).unwrap(),
            "acme: 30 waiting, 120ms at most; zeta: 1 waiting, 2.0ms at most"
        );
        assert_eq!(tenants(&CallLoad::default()), None);
    }

    #[test]
    fn a_ward_that_refuses_says_how_much_since_when_and_why() {
        let now = DateTime::from_timestamp(1_000, 0).unwrap();
        let calls = CallLoad {
            refusing_since: Some(Timestamp { seconds: 988, nanos: 0 }),
            refused_share: 0.25,
            refused_why: "it is overloaded".into(),
            ..Default::default()
        };
        assert_eq!(refusal(&calls, now).unwrap(), "refuses 25% of its calls for 12s: it is overloaded");
        assert_eq!(refusal(&CallLoad { refusing_since: None, ..calls }, now), None);
    }
}
