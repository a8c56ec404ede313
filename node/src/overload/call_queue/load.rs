//! How busy a ward is, and what is reported about its calls.

use std::time::Duration;

use chrono::{DateTime, Utc};
use wardkeep_balance::admission::rules::{Limit, Totals};
use wardkeep_proto::{duration, timestamp, v1};

use super::CallQueue;

/// The load is a moving average over the duration of about this many calls, within the two bounds below.
const LOAD_WINDOW_CALLS: f64 = 16.0;

const MIN_LOAD_WINDOW: f64 = 0.25;

const MAX_LOAD_WINDOW: f64 = 5.0;

/// The load is 100 % once the waiting calls exceed the concurrency limit by this many, whatever the average
/// says.
const WAITING_MARGIN: usize = 7;

/// A ward that has refused no call for so long is not busy any more.
const REFUSAL_MEMORY: Duration = Duration::from_secs(10);

/// Most tenants that a report lists.
const REPORTED_TENANTS: usize = 5;

/// What was reported last.
#[derive(Debug, Default)]
pub(super) struct Reported {
    totals: Totals,
    at: Duration,
    is_idle: bool,
    /// A reason for which calls were refused since then, other than that the ward is full.
    why: Option<String>,
    /// Why calls were refused lately.
    refused_why: String,
    refusing: Option<Refusing>,
}

/// A time during which the ward has refused calls again and again.
#[derive(Clone, Copy, Debug)]
struct Refusing {
    since: DateTime<Utc>,
    /// The totals when it began.
    before: Totals,
    /// When a refusal was reported for the last time.
    last: Duration,
}

/// Moving average of the number of admitted calls. The present number would say little: the call that reports
/// the load is itself one of them, so a ward that works on one call at a time would always look full.
#[derive(Debug, Default)]
pub(super) struct LoadAverage {
    mean: f64,
    /// When it was last updated, and the total time of all calls up to then. In seconds.
    at: f64,
    total: f64,
}

impl LoadAverage {
    fn update(&mut self, now: f64, total: f64, window: f64) {
        let passed = now - self.at;
        // The window is far longer, and a busy ward is asked for each reply.
        if passed > 0.001 {
            let inside = (total - self.total) / passed;
            self.mean += (inside - self.mean) * (1.0 - (-passed / window).exp());
            (self.at, self.total) = (now, total);
        }
    }
}

impl CallQueue {
    /// How busy the ward is, in percent: the average share of its places that are taken. If many calls wait, the
    /// load rises at once, before the average can follow. `None` if nothing limits the ward at the moment.
    pub(crate) fn load(&self) -> Option<usize> {
        let mut admission = self.admission.lock();
        let (limit, now) = (admission.limit()?, self.now());
        admission.advance(now);
        let waiting = admission.waiting();
        let (total, duration) = (admission.totals.inside, admission.mean_duration);
        let is_full = admission.is_full();
        drop(admission);
        let window = (duration * LOAD_WINDOW_CALLS).clamp(MIN_LOAD_WINDOW, MAX_LOAD_WINDOW);
        let mut average = self.average.lock();
        average.update(now.as_secs_f64(), total, window);
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        let taken = (average.mean * 100.0 / limit as f64).round() as usize;
        let queued = waiting * 100 / limit.saturating_add(WAITING_MARGIN);
        Some(if is_full { 100 } else { taken.max(queued).min(100) })
    }

    /// Describes the calls since the last report; `None` if there were none, and that has been reported.
    pub(crate) fn report(&self) -> Option<v1::CallLoad> {
        let now = self.now();
        let mut admission = self.admission.lock();
        admission.advance(now);
        let (totals, limit, waiting) = (admission.totals, admission.limit(), admission.waiting());
        admission.totals.longest_wait = 0.0;
        let tenants =
            admission.tenants().take(REPORTED_TENANTS).map(|(tenant, waiting, longest)| v1::TenantWait {
                tenant: tenant.to_string(),
                waiting,
                longest: Some(duration(Duration::from_secs_f64(longest))),
            });
        let tenants = tenants.collect();
        drop(admission);
        let mut reported = self.reported.lock();
        let before = std::mem::replace(&mut reported.totals, totals);
        let span = now.saturating_sub(std::mem::replace(&mut reported.at, now)).as_secs_f64();
        let (ended, refused) = (totals.ended - before.ended, totals.refused - before.refused);
        if refused > 0 {
            let refusing =
                reported.refusing.get_or_insert_with(|| Refusing { since: Utc::now(), before, last: now });
            refusing.last = now;
            reported.refused_why = match reported.why.take() {
                Some(why) => why,
                None if self.settings.limit == Limit::Adaptive => "it is overloaded".to_owned(),
                None => "it is at its concurrency limit".to_owned(),
            };
        }
        reported.refusing =
            reported.refusing.filter(|refusing| now.saturating_sub(refusing.last) <= REFUSAL_MEMORY);
        let refused_share = reported.refusing.map_or(0.0, |Refusing { before, .. }| {
            let (ended, refused) = (totals.ended - before.ended, totals.refused - before.refused);
            refused as f64 / (ended + refused) as f64
        });
        let is_idle = ended + refused == 0 && waiting == 0 && reported.refusing.is_none();
        if std::mem::replace(&mut reported.is_idle, is_idle) && is_idle {
            return None;
        }
        let each = |total: f64| Some(duration(Duration::from_secs_f64(total / ended.max(1) as f64)));
        Some(v1::CallLoad {
            per_second: ended as f64 / span,
            mean_duration: each(totals.worked - before.worked),
            limit: limit.map_or(0, |limit| u32::try_from(limit).unwrap_or(u32::MAX)),
            adaptive: self.is_adaptive,
            waiting: u32::try_from(waiting).unwrap_or(u32::MAX),
            mean_wait: each(totals.waited - before.waited),
            longest_wait: Some(duration(Duration::from_secs_f64(totals.longest_wait))),
            refused_share,
            refused_why: reported.refused_why.clone(),
            refused: totals.refused,
            refusing_since: reported.refusing.map(|refusing| timestamp(refusing.since)),
            tenants,
        })
    }

    /// Counts the refusal of a call that has waited at its copy, and not here.
    pub(crate) fn refuse(&self) -> super::QueueFull {
        let mut admission = self.admission.lock();
        admission.totals.refused += 1;
        self.refusal(&admission)
    }

    /// The call of a tenant was refused because of this limit.
    pub(crate) fn refused_tenant(&self, tenant: &str, limit: &str) {
        self.admission.lock().totals.refused += 1;
        let mut reported = self.reported.lock();
        if reported.why.is_none() {
            reported.why = Some(format!("tenant {tenant} is over {limit}"));
        }
    }
}
