//! Decides how many attempts a call makes, and when.
//!
//! [`methods`] knows which methods may be repeated, and their policies. [`rules`] turns a policy into the
//! rules of one race, with a delay from the [`shape`] of the latencies.
//! [`attempt_budget`] limits replication so that it does no harm: by how hedges have fared ([`hedge_wait`]), by the counts
//! that the user has set ([`hedging`], [`budget`]), and while the members are busy ([`load_level`], [`parallel`]).
//! [`service_config`] reads gRPC's own way to
//! write policies, which includes a [`retry`] after a pause.

pub(crate) mod attempt_budget;
pub mod budget;
mod hedge_wait;
pub(crate) mod hedging;
pub(crate) mod load_level;
pub mod methods;
mod parallel;
pub mod retry;
pub mod rules;
pub mod service_config;
pub mod shape;

pub use self::{attempt_budget::*, budget::*, hedging::*, methods::*, retry::*, rules::*, service_config::*};
pub(crate) use self::{hedge_wait::HedgeWait, load_level::*, parallel::ParallelPause};

use std::time::Duration;

/// How many members a request is sent to, and when.
///
/// This is the most that happens. A request that must not be repeated is sent once, whatever the policy, and
/// fewer copies are sent while they would do harm (see [`HedgingLimits`]).
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum ReplicationPolicy {
    /// Sends one copy. Another member is tried only if the first cannot be reached or says `UNAVAILABLE`.
    Single,
    /// Sends this many copies at once, or fewer if fewer members are ready. The first success wins. A member
    /// that cannot be reached or says `UNAVAILABLE` is replaced by another one. 0 counts as 1. If all copies are late, one more is sent
    /// as a hedge.
    ///
    /// Use it for the lowest latency, if the members can bear the load.
    All(u32),
    /// Sends one copy, and another one each time the delay has passed without a success (hedging, as in gRFC
    /// A6).
    ///
    /// The next copy is sent at once if an attempt fails and another member may do better. That is not so for
    /// deliberate answers, such as `NOT_FOUND`. If a member is too busy, the next copy counts against the
    /// budget for hedges.
    ///
    /// Use it to cut the slow tail at little extra load.
    Hedged {
        /// Time between one copy and the next.
        delay: HedgeDelay,
        /// The most copies, including the first.
        max_attempts: u32,
    },
    /// Like [`Hedged`](Self::Hedged), but copies that still wait in a queue are withdrawn as soon as one node
    /// has begun the work.
    ///
    /// Use it with a short delay if requests spend their time in queues. Once a node has begun, another copy
    /// is sent only if that node takes far longer than usual.
    Tied {
        /// Time between one copy and the next, until a node has begun the work.
        delay: HedgeDelay,
        /// The most copies, including the first. Withdrawn copies do not count.
        max_attempts: u32,
    },
    /// Sends `of` copies at once. The reply is the one that `equal` members give. Replies are compared by their fields
    /// if the descriptors have their type, and otherwise byte for byte.
    ///
    /// Replies are read to their end before they are compared, also those of server-streaming methods. If too
    /// few are equal, the call fails with `NO_QUORUM`.
    Quorum {
        /// How many replies must be equal.
        equal: u32,
        /// How many members get the request.
        of: u32,
    },
}

impl Default for ReplicationPolicy {
    /// `All(2)`: two copies bring most of what replication can do against a slow tail, at twice the load.
    ///
    /// Unless you set a policy, calls that a handler makes while it serves a call are hedged instead. Otherwise each tier would
    /// double the load again.
    fn default() -> Self {
        Self::All(2)
    }
}

/// How long to wait before the next copy is sent.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum HedgeDelay {
    /// Always this long.
    Fixed(Duration),
    /// The time within which this percentage of the method's latest attempts were answered.
    /// `Percentile(95.0)` hedges about one call in 20. Must be at least 50 and less than 100.
    ///
    /// Until 50 attempts are known, the delay is [`HedgeDelay::COLD`].
    Percentile(f64),
    /// The time at which the method's usual attempts have been answered, however many slow ones there are. This needs no tuning.
    ///
    /// A hedge needs a free worker, and leaves another one free. If no other has room, a very late call gets it at the same member. It is sent later
    /// after hedges that have not helped. A call gets more than two attempts only while more than 3 % of the attempts are
    /// slow. Until 50 attempts are known, the delay is at least [`HedgeDelay::COLD`].
    Adaptive,
}

impl HedgeDelay {
    /// The delay while too few attempts are known for a percentile: 50 ms.
    pub const COLD: Duration = Duration::from_millis(50);
}

impl ReplicationPolicy {
    /// The default for calls that a handler makes. Its own caller may have sent copies, and those would multiply.
    #[doc(hidden)]
    pub const WHILE_SERVING: Self = Self::Hedged { delay: HedgeDelay::Adaptive, max_attempts: 4 };

    /// Says what is wrong with this policy; `None` if it is valid.
    pub(crate) fn fault(self) -> Option<String> {
        match self {
            Self::Quorum { equal, of } if equal == 0 || equal > of => {
                Some(format!("a quorum of {equal} equal replies out of {of} is impossible: want 1 to {of}"))
            }
            Self::Hedged { delay: HedgeDelay::Percentile(p), .. }
            | Self::Tied { delay: HedgeDelay::Percentile(p), .. }
                if !(50.0..100.0).contains(&p) =>
            {
                Some(format!("a hedge delay at percentile {p} is invalid: want 50 or more, less than 100"))
            }
            _ => None,
        }
    }

    /// How many copies are sent at once, and how many at most.
    #[doc(hidden)]
    pub fn width(self) -> (usize, usize) {
        let count = |n: u32| usize::try_from(n.max(1)).unwrap_or(usize::MAX);
        match self {
            Self::Single => (1, usize::MAX),
            Self::All(n) => (count(n), usize::MAX),
            Self::Hedged { max_attempts, .. } | Self::Tied { max_attempts, .. } => (1, count(max_attempts)),
            Self::Quorum { of, .. } => (count(of), usize::MAX),
        }
    }
}
