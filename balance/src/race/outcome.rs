//! How an attempt ended, and what that says about its member and about the latency of its method.

use std::time::Duration;

use wardkeep_proto::error::Code;

use crate::{endpoint::Sample, is_answer, policy::Rules};

/// What a server says about further attempts (`grpc-retry-pushback-ms`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushback {
    After(Duration),
    Stop,
}

/// How an attempt ended, as far as the race needs to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A good answer. Equal answers have the same number.
    Good { answer: u32 },
    /// The member returned this error. `unbegun`: it has not begun the work, and the request can be sent
    /// again.
    Refused { code: Code, pushback: Option<Pushback>, unbegun: bool },
    /// There was no usable answer. `never_sent`: the member certainly got nothing of the request.
    Lost { never_sent: bool },
    /// The connection reached a limit of its own, or ended before the request was processed. The member is
    /// not to blame. `unprocessed`: it has certainly not processed the request.
    Broken { unprocessed: bool },
    /// The connection was lost for an unknown reason. The member may be dead or healthy. `is_node`: it is a
    /// wardkeep node. Those do not close connections with calls in progress, so it is probably dead.
    /// `is_silent`: it has stopped answering pings. A process that a request kills closes its connections instead, so
    /// its machine or the network has failed.
    Cut { is_node: bool, is_silent: bool },
    /// The member does not accept this request, because its headers are too large. Other members would not
    /// either, so it is not sent again.
    Unfit,
}

impl Outcome {
    /// The same outcome of a request that cannot be sent from its beginning again.
    pub fn without_resend(self) -> Self {
        match self {
            Self::Refused { code, pushback, .. } => Self::Refused { code, pushback, unbegun: false },
            Self::Lost { .. } => Self::Lost { never_sent: false },
            Self::Broken { .. } => Self::Broken { unprocessed: false },
            Self::Good { .. } | Self::Cut { .. } | Self::Unfit => self,
        }
    }

    /// Whether the request has certainly not reached the member's server.
    pub(crate) fn is_unsent(self) -> bool {
        matches!(self, Self::Lost { never_sent: true } | Self::Broken { unprocessed: true })
    }

    /// Whether the member has certainly not begun the work.
    pub fn is_unbegun(self) -> bool {
        self.is_unsent() || matches!(self, Self::Refused { unbegun: true, .. })
    }

    /// Whether the attempt counts towards the policy's maximum and the retry budget. One at a silent member does not: its
    /// machine or the network has failed, and any number of those may fail together.
    pub(crate) fn uses_an_attempt(self) -> bool {
        !self.is_unbegun() && !matches!(self, Self::Cut { is_silent: true, .. })
    }

    /// Whether a node has denied the call before it reached a ward. That may be the fault of this one node: its clock is
    /// wrong, or it has not got the latest rules.
    pub(crate) fn is_denial(self) -> bool {
        matches!(
            self,
            Self::Refused { code: Code::PermissionDenied | Code::Unauthenticated, unbegun: true, .. }
        )
    }

    /// What this says about the member's health. `None` if it says nothing.
    fn sample(self, took: Duration) -> Option<Sample> {
        match self {
            Self::Good { .. } => Some(Sample::Answered(took)),
            Self::Refused { code, .. } if is_answer(code) => Some(Sample::Answered(took)),
            Self::Refused { code: Code::ResourceExhausted, .. } => Some(Sample::Full(took)),
            Self::Lost { never_sent: true } => Some(Sample::Unreachable),
            Self::Refused { .. } | Self::Lost { .. } => Some(Sample::Failed(took)),
            // If the member is dead, the next connection to it will fail.
            Self::Cut { .. } => Some(Sample::AtLeast(took)),
            Self::Broken { .. } | Self::Unfit => None,
        }
    }
}

/// What is recorded when an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// For the health of its member.
    pub sample: Sample,
    /// Whether the time that it took counts for the percentiles of its method.
    pub is_timed: bool,
}

/// When a cancelled attempt counts as far too slow: it took at least this many times as long as the winner,
/// and this much longer.
const OVERDUE: (u32, Duration) = (3, Duration::from_millis(10));

impl Record {
    /// The record of attempt `number`, which ended after `took`. `limit` is how long one attempt may take.
    /// Returns `None` if the outcome says nothing about the member.
    pub fn ended(
        rules: &Rules,
        number: u32,
        took: Duration,
        outcome: Outcome,
        limit: Option<Duration>,
    ) -> Option<Self> {
        let sample = match outcome.sample(took)? {
            // Servers have many ways to say that the deadline has passed.
            Sample::Failed(_) if took >= rules.until / 2 => Sample::Expired(took),
            sample => sample,
        };
        // Of hedged copies only the first counts. The others are sent only when the first is late, so they
        // would distort the percentiles.
        let counts = number == 1 || rules.delay.is_none();
        // An attempt that ran into its timeout counts as at least that long.
        let too_long = limit.is_some_and(|limit| took >= limit);
        Some(Self { sample, is_timed: counts && (matches!(sample, Sample::Answered(_)) || too_long) })
    }

    /// The record of attempt `number`, which was cancelled after `took`. Its answer would have taken at least
    /// this long. `won` is how long the winner took, if there is one. `expired` is how long the call could
    /// take, if it ran out of time.
    pub fn cancelled(
        rules: &Rules,
        number: u32,
        took: Duration,
        won: Option<Duration>,
        expired: Option<Duration>,
    ) -> Self {
        let (times, more) = OVERDUE;
        let sample = match (won, expired) {
            (Some(won), _) if took >= won.saturating_mul(times) && took >= won + more => {
                Sample::Overdue(took)
            }
            // Only a member that had at least half of the time is to blame.
            (None, Some(allowed)) if took >= allowed / 2 => Sample::Expired(took),
            _ => Sample::AtLeast(took),
        };
        // The first of several hedged copies was already late when it was cancelled. So its time is above
        // every percentile that a policy uses.
        Self { sample, is_timed: number == 1 && rules.delay.is_some() }
    }
}
