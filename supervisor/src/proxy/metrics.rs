//! The metrics of a proxy. docs/proxy.md lists them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use wardkeep_client::{CallObserver, CallSummary, Replicated};
use wardkeep_proto::error::Code;
use wardkeep_server::log_queue;

use crate::{
    api::metrics::families::{Family, Value, dropped_log_lines, metric},
    histogram::Histogram,
};

/// Bounds of the histogram, in seconds.
const BUCKETS: &[f64] = &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0];

/// Most methods with series of their own. Callers can make up names.
const MAX_METHODS: usize = 500;

struct OfMethod {
    /// By status code.
    calls: BTreeMap<i32, f64>,
    attempts: f64,
    durations: Histogram,
}

/// Clones share their counts.
#[derive(Clone, Default)]
pub(super) struct Metrics(Arc<Mutex<BTreeMap<String, OfMethod>>>);

impl CallObserver for Metrics {
    fn called(&self, call: &CallSummary<'_>) {
        let mut methods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let name = call.method.trim_start_matches('/');
        let is_plain =
            || name.len() < 256 && name.chars().all(|c| c.is_ascii_alphanumeric() || "._/".contains(c));
        let has_room = methods.contains_key(name)
            || methods.len() < MAX_METHODS && call.code != Code::Unimplemented && is_plain();
        let new = || OfMethod { calls: BTreeMap::new(), attempts: 0.0, durations: Histogram::new(BUCKETS) };
        let method = methods.entry(if has_room { name } else { "other" }.to_owned()).or_insert_with(new);
        *method.calls.entry(call.code as i32).or_default() += 1.0;
        method.attempts += call.attempts.len() as f64;
        method.durations.observe(call.elapsed);
    }
}

impl Metrics {
    pub(super) fn families(&self, channel: &Replicated) -> Vec<Family> {
        let methods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let each = |value: fn(&OfMethod) -> Value| {
            methods.iter().map(move |(name, it)| (vec![("method", name.clone())], value(it)))
        };
        let calls = methods.iter().flat_map(|(name, method)| {
            let labels = |code| vec![("method", name.clone()), ("code", Code::from_i32(code).name())];
            method.calls.iter().map(move |(code, calls)| (labels(*code), Value::Counter(*calls)))
        });
        let ready = channel.members().borrow().iter().filter(|member| member.ready).count();
        vec![
            metric("wardkeep_proxy_calls_total", "Calls that were passed on").series(calls),
            metric("wardkeep_proxy_attempts_total", "Attempts of these calls")
                .series(each(|it| Value::Counter(it.attempts))),
            metric("wardkeep_proxy_call_duration_seconds", "Time until the reply began")
                .series(each(|it| Value::Histogram(it.durations.clone()))),
            metric("wardkeep_proxy_ready_nodes", "Nodes that take calls").gauge(ready as f64),
            dropped_log_lines(log_queue::dropped()),
        ]
    }
}
