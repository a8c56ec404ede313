//! The attempts of one call so far, and what follows from counting them.

use crate::race::Outcome;

/// A call is not sent again once this many nodes have died while they worked on it.
pub(super) const MAX_DEATHS: usize = 2;

/// Attempts are numbered from 1, in the order in which they start.
#[derive(Debug, Default)]
pub(super) struct AttemptLog {
    pub(super) started: u32,
    pub(super) running: Vec<u32>,
    /// Attempts whose members have begun the work (for tied requests).
    pub(super) begun: Vec<u32>,
    /// In the order in which they have ended.
    pub(super) ended: Vec<(u32, Outcome)>,
    /// Attempts at the member of an earlier one, whose connection has ended.
    pub(super) resends: u32,
    /// The servers that have begun the call and lost it, also those behind a member.
    pub(super) losses: usize,
    /// A node or a proxy has reported some of them.
    pub(super) has_losses_below: bool,
    /// Attempts that a resend or a transparent retry has taken the place of.
    superseded: Vec<u32>,
}

impl AttemptLog {
    pub(super) fn start(&mut self) {
        self.started += 1;
        self.running.push(self.started);
    }

    /// Starts an attempt in the place of the one that has just ended. Together they count as one.
    pub(super) fn start_instead(&mut self) {
        self.superseded.extend(self.ended.last().map(|(attempt, _)| *attempt));
        self.start();
    }

    pub(super) fn end(&mut self, attempt: u32, outcome: Outcome) {
        self.running.retain(|other| *other != attempt);
        self.ended.push((attempt, outcome));
        self.losses += usize::from(matches!(outcome, Outcome::Cut { is_silent: false, .. }));
    }

    /// Number of attempts that count towards the policy's maximum. Those that were withdrawn do not.
    pub(super) fn counted(&self) -> usize {
        let counts = |(attempt, outcome): &&(u32, Outcome)| {
            outcome.uses_an_attempt() && !self.superseded.contains(attempt)
        };
        self.running.len() + self.ended.iter().filter(counts).count()
    }

    /// Number of attempts that count towards `maxAttempts` of a `retryPolicy`: all but the transparent retries.
    pub(super) fn retry_attempts(&self) -> usize {
        self.started as usize - self.superseded.len()
    }

    /// Number of attempts that have ended in this way.
    pub(super) fn count(&self, is_counted: impl Fn(Outcome) -> bool) -> usize {
        self.ended.iter().filter(|(_, outcome)| is_counted(*outcome)).count()
    }

    pub(super) fn withdrawn(&self) -> usize {
        (self.started as usize).saturating_sub(self.running.len() + self.ended.len())
    }

    /// Number of nodes that have died while they worked on this call.
    pub(super) fn deaths(&self) -> usize {
        self.count(|outcome| outcome == Outcome::Cut { is_node: true, is_silent: false })
    }

    /// Number of connections that have ended during this call, and for which it may be to blame.
    pub(super) fn broken_connections(&self) -> usize {
        self.count(|outcome| matches!(outcome, Outcome::Cut { .. } | Outcome::Broken { unprocessed: false }))
    }
}
