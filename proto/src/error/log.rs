//! Logs errors: each one once and in full. If the same failure repeats, only the first few are logged, and
//! then how many more there were.

use std::{
    collections::{HashMap, VecDeque},
    sync::LazyLock,
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use crate::{context::RequestContext, error::record::Error, sync::Mutex, v1};

/// Length of the window in which errors of a group are limited.
const WINDOW: Duration = Duration::from_secs(10);

/// Number of errors of a group that are logged in a window.
const LOGGED_PER_WINDOW: u32 = 20;

/// Maximum number of groups with a limit of their own. Further groups share one limit.
const MAX_GROUPS: usize = 1_024;

/// Number of recent error IDs that are remembered. An error that passes a second place in this process is not
/// logged again.
const MAX_RECENT_IDS: usize = 256;

/// Maximum length of a text in the log, in bytes.
const MAX_TEXT_BYTES: usize = 64 * 1024;

impl Error {
    /// Writes the whole record to the log (target `wardkeep::error`), at level ERROR if the error is
    /// malformed, else WARN. Further calls for the same error do nothing. If the same failure repeats, the
    /// first 20 errors in ten seconds are logged, and then how many more there were.
    ///
    /// With OTLP export, the line is a log record with `exception.type` and `exception.stacktrace`, as
    /// OpenTelemetry's conventions for exceptions have it.
    pub fn log(&self) {
        if !admits(self.group_hash(), self.id()) {
            return;
        }
        let e = self.as_proto();
        macro_rules! record {
            ($level:ident) => {
                tracing::$level!(target: "wardkeep::error", code = ?self.code(), error.id = %e.id,
                    exception.type = %format_args!("{}/{}", e.domain, e.kind),
                    machine = %e.machine, node = %e.node, ward = %e.ward, incarnation = e.incarnation,
                    group = %e.group_hash, exact = %e.exact_hash, request = %e.request_id,
                    trace = %e.trace_id, malformed = e.malformed,
                    exception.stacktrace = %Stack(&e.hops),
                    causes = ?e.causes.iter().map(|c| cut(&c.what)).collect::<Vec<_>>(),
                    "{}", cut(&e.what))
            };
        }
        if e.malformed { record!(error) } else { record!(warn) }
    }

    /// Logs the error. If a node's call is being served, it also stores the error at that node, so that its
    /// ID can be looked up. Use it for errors that are not themselves returned to the caller.
    pub fn record(&self) {
        self.log();
        if self.0.has_borrowed_id {
            return;
        }
        if let Some(recorder) = crate::context::current().as_deref().and_then(RequestContext::recorder) {
            recorder.write(self.as_proto());
        }
    }

    /// Logs one line for an error that was made elsewhere and passes through. Its full record is kept where
    /// it was made. Repeated failures are limited as in [`Error::log`].
    pub fn log_passing(&self) {
        if !admits(self.group_hash(), self.id()) {
            return;
        }
        let e = self.as_proto();
        tracing::info!(target: "wardkeep::error", code = ?self.code(), error.id = %e.id, node = %e.node,
            ward = %e.ward, machine = %e.machine, "passed on: {}/{}", e.domain, e.kind);
    }
}

/// Logs how many errors were suppressed in windows that are over. Call this at an interval. Without it, the
/// number is logged only when the next error of the group occurs.
pub fn tell_kept_back(now: Instant) {
    // The lock is released before anything is logged.
    let finished = LIMITER.lock().take_finished(now);
    for (group, kept_back) in finished {
        log_kept_back(&group, kept_back);
    }
}

static LIMITER: LazyLock<Mutex<LogLimiter>> = LazyLock::new(Mutex::default);

/// Whether to log an error of this group. A line that belongs to no error has an empty ID, and any text as its
/// group.
pub(crate) fn admits(group: &str, id: &str) -> bool {
    let admitted = LIMITER.lock().admit(group, id, Instant::now());
    if let Some(kept_back @ 1..) = admitted {
        log_kept_back(group, kept_back);
    }
    admitted.is_some()
}

fn log_kept_back(group: &str, kept_back: u64) {
    tracing::warn!(target: "wardkeep::error", group, kept_back,
        "{kept_back} more errors of this group were not logged");
}

/// Cuts a text to the maximum length in the log.
pub(crate) fn cut(text: &str) -> &str {
    crate::convert::prefix(text, MAX_TEXT_BYTES)
}

/// Formats a stack on one line, beginning with the place where the error occurred.
struct Stack<'a>(&'a [v1::Hop]);

impl std::fmt::Display for Stack<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, hop) in self.0.iter().rev().enumerate() {
            if i > 0 {
                f.write_str(" <- ")?;
            }
            for site in &hop.sites {
                write!(f, "{}:{} ", site.file, site.line)?;
            }
            write!(f, "{} on {}", hop.method, hop.machine)?;
            if !hop.node.is_empty() {
                write!(f, " ({}/{}#{})", hop.node, hop.ward, hop.incarnation)?;
            }
        }
        Ok(())
    }
}

/// Decides which errors are logged.
#[derive(Default)]
struct LogLimiter {
    groups: HashMap<String, Flood>,
    recent: VecDeque<u128>,
}

struct Flood {
    since: Instant,
    logged: u32,
    kept_back: u64,
}

impl LogLimiter {
    /// Returns `None` if the error must not be logged, else how many errors of its group were suppressed in the
    /// last window.
    fn admit(&mut self, group: &str, id: &str, now: Instant) -> Option<u64> {
        if let Ok(id) = Uuid::try_parse(id) {
            let id = id.as_u128();
            if self.recent.contains(&id) {
                return None;
            }
            if self.recent.len() == MAX_RECENT_IDS {
                self.recent.pop_front();
            }
            self.recent.push_back(id);
        }
        if self.groups.len() >= MAX_GROUPS && !self.groups.contains_key(group) {
            self.groups.retain(|_, flood| flood.kept_back > 0 || now < flood.since + WINDOW);
        }
        let full = self.groups.len() >= MAX_GROUPS && !self.groups.contains_key(group);
        let key = if full { "" } else { group };
        let Some(flood) = self.groups.get_mut(key) else {
            self.groups.insert(key.to_owned(), Flood { since: now, logged: 1, kept_back: 0 });
            return Some(0);
        };
        if now >= flood.since + WINDOW {
            return Some(std::mem::replace(flood, Flood { since: now, logged: 1, kept_back: 0 }).kept_back);
        }
        if flood.logged < LOGGED_PER_WINDOW {
            flood.logged += 1;
            return Some(0);
        }
        flood.kept_back += 1;
        None
    }

    /// Removes the groups whose window is over. Returns how many errors each of them suppressed, if any.
    fn take_finished(&mut self, now: Instant) -> Vec<(String, u64)> {
        let finished = self.groups.extract_if(|_, flood| now >= flood.since + WINDOW);
        finished
            .map(|(group, flood)| (group, flood.kept_back))
            .filter(|(_, kept_back)| *kept_back > 0)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u64) -> String {
        Uuid::from_u128(n.into()).to_string()
    }

    #[test]
    fn repeated_errors_are_logged_a_few_times_and_then_counted() {
        let (mut limiter, begin) = (LogLimiter::default(), Instant::now());
        let written = (0..100_000).filter(|n| limiter.admit("g", &id(*n), begin).is_some()).count();
        assert_eq!(written, LOGGED_PER_WINDOW as usize);
        let kept_back = 100_000 - u64::from(LOGGED_PER_WINDOW);
        assert_eq!(limiter.admit("g", "later", begin + WINDOW), Some(kept_back));
    }

    #[test]
    fn suppressed_errors_are_reported_without_another_error() {
        let (mut limiter, begin) = (LogLimiter::default(), Instant::now());
        for n in 0..30 {
            limiter.admit("g", &id(n), begin);
        }
        assert!(limiter.take_finished(begin).is_empty());
        assert_eq!(limiter.take_finished(begin + WINDOW), [("g".to_owned(), 10)]);
        assert!(limiter.take_finished(begin + WINDOW).is_empty());
    }

    #[test]
    fn an_error_that_passes_twice_is_logged_once() {
        let (mut limiter, now) = (LogLimiter::default(), Instant::now());
        assert_eq!(limiter.admit("g", &id(1), now), Some(0));
        assert_eq!(limiter.admit("g", &id(1), now), None);
        assert_eq!(limiter.groups["g"].kept_back, 0);
    }

    #[test]
    fn the_number_of_groups_is_bounded() {
        let (mut limiter, now) = (LogLimiter::default(), Instant::now());
        for n in 0..3 * MAX_GROUPS as u64 {
            limiter.admit(&format!("g{n}"), &id(n), now);
        }
        assert!(limiter.groups.len() <= MAX_GROUPS + 1);
        assert!(limiter.groups[""].kept_back > 0);
    }
}
