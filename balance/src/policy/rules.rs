//! Turns a policy into the rules of one race, given how busy the members are and how long attempts took
//! lately. Pure.
//!
//! The race (`call::race`) follows these rules and does not know the policies.

use std::time::Duration;

use wardkeep_proto::v1::NotHedged;

use crate::{
    Codes,
    policy::{
        CallInfo, HedgeDelay, LoadLevel, Plan, Reading, ReplicationPolicy, Retry, SentOnce,
        shape::{self, Shape},
    },
};

/// Once a tied copy has begun, the next is sent only if it takes longer than this percentile of the method's
/// attempts.
const TIED_PERCENTILE: f64 = 99.0;
/// A stream whose headers usually take longer is a subscription: it is silent until something happens.
const PROMPT: Duration = Duration::from_secs(1);

/// Why a call is sent once; `None` if it may get copies.
pub fn sent_once(plan: &Plan, rules: &Rules) -> Option<SentOnce> {
    plan.once.or(match plan.policy {
        ReplicationPolicy::Single => Some(SentOnce::Policy),
        ReplicationPolicy::Quorum { .. } => None,
        _ => rules.saturated.then_some(SentOnce::Saturated),
    })
}

/// Returns the rules for a race.
///
/// `fatal` are the codes that end a race if the plan has none of its own. `percentile` returns how long the
/// method's latest attempts took, if enough are known.
pub fn of(
    plan: &Plan,
    level: LoadLevel,
    fatal: Codes,
    percentile: impl Fn(f64) -> Option<Duration>,
) -> Rules {
    if let Some(retry) = plan.retry {
        return Rules {
            repeatable: plan.repeatable(),
            retry: plan.retry,
            ..Rules::once(retry.codes.all_but())
        };
    }
    let once = Rules::once(plan.fatal.unwrap_or(fatal));
    if !plan.repeatable() {
        return once;
    }
    let (first, most) = plan.policy.width();
    let (ours, saturated) = (plan.fatal.is_none(), level == LoadLevel::Single);
    let repeatable =
        Rules { repeatable: true, is_sequential: plan.is_sequential, first, most, ours, saturated, ..once };
    let delay = |delay| match delay {
        HedgeDelay::Percentile(p) => percentile(p).unwrap_or(HedgeDelay::COLD),
        HedgeDelay::Fixed(delay) => delay,
        HedgeDelay::Adaptive => Shape::of(&percentile).map_or(HedgeDelay::COLD, |shape| shape.delay),
    };
    // A delay below the median hedges more than every other call. Busy members cannot bear that.
    let sparing = |after| match after {
        HedgeDelay::Fixed(delay) if level != LoadLevel::Full => {
            percentile(50.0).unwrap_or_default().max(delay)
        }
        _ => delay(after),
    };
    let shares_members = plan.reading != Reading::Headers;
    let adaptive = || Rules { is_adaptive: true, shares_members, ..repeatable };
    match plan.policy {
        ReplicationPolicy::Single => repeatable,
        ReplicationPolicy::All(_) if level == LoadLevel::Full => match Shape::of(&percentile) {
            Some(shape) if first > 1 && plan.reading != Reading::Headers => {
                Rules { delay: Some(shape.delay), targets: first.saturating_add(1), ..adaptive() }
            }
            _ => repeatable,
        },
        ReplicationPolicy::All(_) => {
            let delay = Some(delay(HedgeDelay::Adaptive));
            let shares_members = shares_members && first > 1;
            Rules { first: 1, targets: first, delay, eager: true, shares_members, ..adaptive() }
        }
        // A copy of a subscription would stay open beside the first.
        ReplicationPolicy::Hedged { delay: HedgeDelay::Percentile(p), .. }
            if plan.reading == Reading::Headers && percentile(p).is_none_or(|usual| usual > PROMPT) =>
        {
            Rules { eager: true, ..repeatable }
        }
        ReplicationPolicy::Hedged { delay: HedgeDelay::Adaptive, .. } => {
            let (shape, is_stream) = (Shape::of(&percentile), plan.reading == Reading::Headers);
            let is_subscription = is_stream && percentile(shape::LATEST).is_none_or(|usual| usual > PROMPT);
            let is_idle = level == LoadLevel::Full;
            Rules {
                delay: (!is_subscription).then(|| shape.map_or(HedgeDelay::COLD, |shape| shape.delay)),
                // A request that harms its member should reach as few as possible.
                most: if is_idle && shape.is_some_and(|shape| shape.is_often_slow) {
                    most
                } else {
                    most.min(2)
                },
                quiet: (is_stream && !is_subscription).then_some(PROMPT),
                eager: true,
                ..adaptive()
            }
        }
        ReplicationPolicy::Hedged { delay: after, .. } => {
            let may_be_quiet = plan.reading == Reading::Headers && matches!(after, HedgeDelay::Percentile(_));
            Rules {
                delay: Some(sparing(after)),
                quiet: may_be_quiet.then_some(PROMPT),
                eager: true,
                ..repeatable
            }
        }
        ReplicationPolicy::Tied { delay: after, .. } => {
            let long = percentile(TIED_PERCENTILE).unwrap_or(HedgeDelay::COLD * 2);
            // No need to wait longer while the members are busy: copies that still wait in a queue are
            // withdrawn, so they add no load.
            let after = delay(after);
            let tied = Some(long.max(after * 2));
            Rules { delay: Some(after), tied, eager: true, ..repeatable }
        }
        ReplicationPolicy::Quorum { equal, .. } => {
            let equal = usize::try_from(equal.max(1)).unwrap_or(usize::MAX);
            Rules { equal, ..repeatable }
        }
    }
}

/// What a race may do.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rules {
    /// Whether the request may be sent to several members.
    pub repeatable: bool,
    /// See [`Plan::is_sequential`].
    pub is_sequential: bool,
    /// Copies sent at once.
    pub first: usize,
    /// The channel sends fewer copies while its members are busy.
    pub steps_down: bool,
    /// The most copies. Those that were withdrawn, never reached a member, or met a silent one do not count.
    pub most: usize,
    /// Copies go to at most this many members. Further ones are only asked when an attempt has failed.
    pub targets: usize,
    /// The members are too busy: another copy is sent only if it adds no load.
    pub saturated: bool,
    /// Time after which the next copy is sent; `None` if time alone sends none.
    pub delay: Option<Duration>,
    /// The delay is adaptive, so the call is hedged only while that helps.
    pub is_adaptive: bool,
    /// The adaptive hedge of a very late call may go to a member that works on it already, if no other has room.
    pub shares_members: bool,
    /// For tied copies: replaces `delay` once a node has begun the work.
    pub tied: Option<Duration>,
    /// From this time on, the call is taken for a subscription, and only one copy stays open.
    pub quiet: Option<Duration>,
    /// Whether a failure that is not fatal sends the next copy at once.
    pub eager: bool,
    /// Whether our meaning of the status codes applies, and not that of a service config (gRFC A6). With
    /// ours, a deliberate answer about state, such as `NOT_FOUND`, stands unless another attempt says
    /// otherwise. And after "too busy", another copy is sent only if the budget allows it.
    pub ours: bool,
    /// If this is set, it alone decides what follows an attempt that a member may have begun.
    pub retry: Option<Retry>,
    /// How often the attempts are repeated when all have failed for reasons that may pass.
    pub rounds: u32,
    /// Jitter for the pauses between these rounds, and for the wait before a hedge, from 0 (shortest) to 1 (longest).
    pub spread: f64,
    /// No round begins later than this, counted from the start of the call.
    pub until: Duration,
    /// How many answers must be equal.
    pub equal: usize,
    /// Codes that end the race.
    pub fatal: Codes,
    /// What the budget knows of the call.
    pub call: CallInfo,
    /// The key of its session, if it has one. Another member then gets it only if the first is gone or leaving.
    pub session: Option<u64>,
    /// Hedges and retries are only noted.
    pub observes: bool,
}

impl Rules {
    /// Whether the call begins with one attempt, whose answer would end it.
    pub fn begins_alone(&self) -> bool {
        self.first == 1 && self.equal == 1 && self.tied.is_none()
    }

    /// Whether the copies after the first need room, so that a busy node may refuse them. A quorum needs all its votes.
    pub fn races_if_room(&self) -> bool {
        self.steps_down && self.equal == 1
    }

    /// When the first attempt is late.
    pub fn first_delay(&self) -> Option<Duration> {
        // The adaptive delay of a new method is a guess, and may be longer than the deadline.
        self.delay.map(|delay| if self.is_adaptive { delay.min(self.until / 2) } else { delay })
    }

    /// Whether the retry budget applies. A policy of a service config does what gRFC A6 says, as in any other client.
    pub(crate) fn is_budgeted(&self) -> bool {
        self.repeatable && self.ours && self.retry.is_none()
    }

    /// Whether a node or a proxy that gets an attempt has to leave all repeats to its sender.
    pub fn keeps_allowance(&self, has_equals: bool, is_last: bool) -> bool {
        let has_other_attempts = (self.first > 1 || self.delay.is_some()) && has_equals;
        self.repeatable && self.equal == 1 && !self.observes && (has_other_attempts || is_last)
    }

    /// Why a call with so many attempts could get no hedge, however late it were.
    pub fn why_never_hedged(&self, attempts: usize, has_equals: bool) -> Option<NotHedged> {
        if !self.repeatable || self.is_sequential {
            Some(NotHedged::NotSafe)
        } else if self.session.is_some() {
            Some(NotHedged::Session)
        } else if self.delay.is_none() || attempts >= self.most {
            Some(NotHedged::Policy)
        } else if !has_equals && !self.shares_members {
            Some(NotHedged::NoOtherCopy)
        } else {
            None
        }
    }

    /// The request is sent once. Another member gets it only if the first has never seen it.
    pub(crate) fn once(fatal: Codes) -> Self {
        Self {
            first: 1,
            most: usize::MAX,
            targets: usize::MAX,
            ours: true,
            spread: 0.5,
            until: Duration::MAX,
            equal: 1,
            fatal,
            ..Self::default()
        }
    }
}
