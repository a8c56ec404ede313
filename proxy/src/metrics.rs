//! The metrics of a proxy. docs/reference/metrics.md lists them.

use std::{collections::BTreeMap, sync::Arc};

use wardkeep_client::{CallObserver, CallSummary, Ending, Member, MemberStats, Replicated, StatsSnapshot};
use wardkeep_proto::{error::Code, protocol, sync::Mutex};
use wardkeep_server::{
    log_queue,
    metrics::{Family, Histogram, Value, dropped_log_lines, metric, requests},
};

use crate::requests::Records;

/// Bounds of the histogram, in seconds.
const BUCKETS: &[f64] = &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0];

/// Most methods with series of their own. Callers can make up names.
const MAX_METHODS: usize = 500;

struct OfMethod {
    /// By status code.
    calls: BTreeMap<i32, f64>,
    attempts: f64,
    /// Attempts that began beside an earlier one, and how many of them have won.
    hedges: f64,
    hedges_won: f64,
    /// Seconds for which attempts ran that were then cancelled.
    lost: f64,
    durations: Histogram,
}

impl Default for OfMethod {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            attempts: 0.0,
            hedges: 0.0,
            hedges_won: 0.0,
            lost: 0.0,
            durations: Histogram::new(BUCKETS),
        }
    }
}

/// By the path of the call. Clones share their counts.
#[derive(Clone, Default)]
pub(super) struct Metrics(Arc<Mutex<BTreeMap<String, OfMethod>>>);

impl CallObserver for Metrics {
    fn called(&self, call: &CallSummary<'_>) {
        let mut methods = self.0.lock();
        let path = call.method;
        // The names of HTTP requests are our own.
        let is_plain = || {
            protocol::http::is_http(call.method)
                || path.len() <= 256
                    && !path.starts_with("//")
                    && path.chars().all(|c| c.is_ascii_alphanumeric() || "._/".contains(c))
        };
        let has_room = methods.len() < MAX_METHODS && call.code != Code::Unimplemented;
        let method = match methods.get_mut(path) {
            Some(known) => known,
            None => {
                methods.entry(if has_room && is_plain() { path } else { "/other" }.to_owned()).or_default()
            }
        };
        *method.calls.entry(call.code as i32).or_default() += 1.0;
        method.attempts += call.attempts.iter().filter(|it| !it.found_no_room).count() as f64;
        method.durations.observe(call.elapsed);
        for (index, attempt) in call.attempts.iter().enumerate().filter(|(_, it)| !it.found_no_room) {
            if call.attempts[..index].iter().any(|it| it.started_after + it.took > attempt.started_after) {
                method.hedges += 1.0;
                method.hedges_won += f64::from(attempt.ending == Ending::Won);
            }
            if matches!(attempt.ending, Ending::Cancelled | Ending::Withdrawn) {
                method.lost += attempt.took.as_secs_f64();
            }
        }
    }
}

impl Metrics {
    pub(super) fn families(&self, channel: &Replicated, records: &Records) -> Vec<Family> {
        let members = channel.members().borrow().clone();
        let mut all = self.families_with(&members, &channel.stats());
        all.extend(requests::families(&[records.report(&members)]));
        all
    }

    fn families_with(&self, members: &[Member], stats: &StatsSnapshot) -> Vec<Family> {
        let by_path = self.0.lock();
        let name = |path| protocol::full_name(path).trim_start_matches('/').to_owned();
        let methods = BTreeMap::from_iter(by_path.iter().map(|(path, it)| (name(path), it)));
        let each = |value: fn(&OfMethod) -> Value| {
            methods.iter().map(move |(name, it)| (vec![("method", name.clone())], value(it)))
        };
        let calls = methods.iter().flat_map(|(name, method)| {
            let labels = |code| vec![("method", name.clone()), ("code", Code::from_i32(code).name())];
            method.calls.iter().map(move |(code, calls)| (labels(*code), Value::Counter(*calls)))
        });
        let ready = members.iter().filter(|member| member.ready).count();
        let members =
            Vec::from_iter(members.iter().filter_map(|it| Some((it, stats.members.get(&it.name)?))));
        let each_member =
            |value: &dyn Fn(&str, &MemberStats) -> Option<Value>| {
                Vec::from_iter(members.iter().filter_map(|(it, stats)| {
                    Some((vec![("member", it.name.clone())], value(&it.name, stats)?))
                }))
            };
        let states = members.iter().flat_map(|(member, stats)| {
            let is = move |it| Value::Gauge(f64::from(it == state(member, stats)));
            STATES.map(move |it| (vec![("member", member.name.clone()), ("state", it.to_owned())], is(it)))
        });
        vec![
            metric(
                "wardkeep_proxy_calls_total",
                "Calls that were passed on, by the status code at the start of the reply",
            )
            .series(calls),
            metric("wardkeep_proxy_attempts_total", "Attempts of the calls that were passed on")
                .series(each(|it| Value::Counter(it.attempts))),
            metric("wardkeep_proxy_call_duration_seconds", "Time until the reply began")
                .series(each(|it| Value::Histogram(it.durations.clone()))),
            metric("wardkeep_proxy_ready_nodes", "Nodes and other members that take calls")
                .gauge(ready as f64),
            metric("wardkeep_proxy_hedges_total", "Attempts that began while an earlier one ran")
                .series(each(|it| Value::Counter(it.hedges))),
            metric("wardkeep_proxy_hedges_won_total", "Hedges whose reply the caller got")
                .series(each(|it| Value::Counter(it.hedges_won))),
            metric(
                "wardkeep_proxy_cancelled_attempt_seconds_total",
                "The cost of hedging: time for which attempts ran that were then cancelled",
            )
            .series(each(|it| Value::Counter(it.lost))),
            metric(
                "wardkeep_proxy_hedges_refused_total",
                "Calls for which a hedge was due but not sent, to limit the load",
            )
            .counter(stats.hedges_refused),
            metric(
                "wardkeep_proxy_stream_waits_total",
                "Attempts that waited over a second because a member allows no more streams",
            )
            .counter(stats.waited_for_stream),
            metric("wardkeep_proxy_member_state", "1 for the state that a member is in").series(states),
            metric("wardkeep_proxy_member_attempts_total", "Attempts at a member")
                .series(each_member(&|_, it| Some(Value::Counter(it.attempts as f64)))),
            metric("wardkeep_proxy_member_replies_total", "Replies of a member that callers got")
                .series(each_member(&|name, _| Some(Value::Counter(*stats.wins.get(name)? as f64)))),
            metric("wardkeep_proxy_member_in_flight", "Attempts in progress at a member")
                .series(each_member(&|_, it| Some(Value::Gauge(it.in_flight as f64)))),
            metric("wardkeep_proxy_member_latency_seconds", "Recent mean time until a member answers")
                .series(each_member(&|_, it| Some(Value::Gauge(it.mean?.as_secs_f64())))),
            dropped_log_lines(log_queue::dropped()),
        ]
    }
}

const STATES: [&str; 4] = ["not_ready", "on_probation", "suspected", "ready"];

fn state(member: &Member, stats: &MemberStats) -> &'static str {
    let holds = [!member.ready, stats.on_probation, member.suspected];
    STATES[holds.iter().position(|holds| *holds).unwrap_or(holds.len())]
}

/// All metrics of a proxy, each with a series.
#[cfg(feature = "testing")]
pub fn example() -> Vec<Family> {
    let method = OfMethod { calls: [(Code::Ok as i32, 1.0)].into(), ..Default::default() };
    let metrics = Metrics(Arc::new(Mutex::new([("a.B/C".to_owned(), method)].into())));
    let mut stats = StatsSnapshot::default();
    stats.wins.insert("a".into(), 1);
    stats.members.entry("a".into()).or_default().mean = Some(std::time::Duration::ZERO);
    metrics.families_with(&[Member::new("a", "http://a:1")], &stats)
}
