//! The harm that wardkeep does on a calm day, beside the control.

use std::{fmt, time::Duration};

use wardkeep_measure::days::{Day, Route, caller::latency};

use crate::stage::Outcome;

/// A request without a deadline must not be lost if the control has served it within this time.
const SERVED_WITHIN: Duration = Duration::from_secs(30);
const HARMED_CALLERS: usize = 3;
const MAX_MEAN: f64 = 1.1;

/// One day beside its control.
#[derive(Debug)]
pub(crate) struct Score {
    pub(crate) about: String,
    /// Requests without a deadline that only the control has served, less those that only we have. If an only copy exits, each
    /// balancer loses those that come while its port is closed, and that time depends on the requests before.
    pub(crate) lost: usize,
    pub(crate) missed: usize,
    pub(crate) missed_by_control: usize,
    /// As a share of the control's work.
    pub(crate) extra_work: f64,
    pub(crate) extra_attempts: u64,
    /// As multiples of the control's.
    pub(crate) mean: f64,
    pub(crate) p99: f64,
    pub(crate) restarts: usize,
    pub(crate) logouts: usize,
    /// For any reason.
    failed_by_control: usize,
    pub(crate) alarm: Option<String>,
}

impl Score {
    pub(crate) fn new(number: u64, day: &Day, ours: Outcome, control: &Outcome) -> Self {
        let missed = |outcome: &Outcome| {
            let all = day.requests.iter().zip(&outcome.replies);
            all.filter(|(request, reply)| request.deadline.is_some() && !reply.is_served).count()
        };
        let pairs = day.requests.iter().zip(&ours.replies).zip(&control.replies);
        let mut lost = 0_usize;
        let mut saved = 0;
        for ((_, ours), control) in pairs.filter(|((request, _), _)| request.deadline.is_none()) {
            lost += usize::from(!ours.is_served && control.took <= SERVED_WITHIN);
            saved += usize::from(ours.is_served && !control.is_served);
        }
        // It is no extra work to serve a request that the control has failed.
        let served = day
            .requests
            .iter()
            .zip(&ours.replies)
            .filter(|(it, reply)| reply.is_served && it.order.route != Route::Poll);
        let needed = control.work.max(served.map(|(request, _)| request.order.cost).sum());
        let (mean, p99) = latency(day, &ours.replies);
        let (control_mean, control_p99) = latency(day, &control.replies);
        Self {
            about: format!("day {number}: {day}, {:.0} % load", day.load() * 100.0),
            lost: lost.saturating_sub(saved),
            missed: missed(&ours),
            missed_by_control: missed(control),
            extra_work: ours.work.div_duration_f64(needed) - 1.0,
            extra_attempts: ours.attempts.saturating_sub(control.attempts),
            mean: mean.div_duration_f64(control_mean),
            p99: p99.div_duration_f64(control_p99),
            restarts: ours.restarts,
            logouts: ours.logouts,
            failed_by_control: control.replies.iter().filter(|reply| !reply.is_served).count(),
            alarm: ours.alarm,
        }
    }

    /// This must not happen on any day.
    pub(crate) fn does_harm(&self) -> bool {
        self.lost > 0 || self.restarts > 0 || self.logouts > 0 || self.has_false_alarm()
    }

    /// If several callers are not served behind the control, too, an alarm is right.
    pub(crate) fn has_false_alarm(&self) -> bool {
        self.alarm.is_some() && self.failed_by_control < HARMED_CALLERS
    }

    /// This may happen on one day in a hundred.
    pub(crate) fn is_worse(&self) -> bool {
        self.mean > MAX_MEAN
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { about, lost, missed, missed_by_control, extra_attempts, mean, p99, restarts, .. } = self;
        let work = self.extra_work * 100.0;
        write!(
            f,
            "{about}\n    mean {mean:.2}, p99 {p99:.2}, work {work:+.1} % in {extra_attempts} attempts, "
        )?;
        write!(f, "lost {lost}, missed {missed} (control {missed_by_control}), restarts {restarts}")?;
        write!(f, ", logouts {}", self.logouts)?;
        self.alarm.iter().try_for_each(|alarm| write!(f, "\n    alarm: {alarm}"))
    }
}
