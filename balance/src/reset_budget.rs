//! How many calls may be cancelled on a connection. Pure.
//!
//! Cancelling a call resets its stream, and servers close a connection with too many resets because they look
//! like an attack ("rapid reset"). The usual limit is 20 streams that were reset before the server has
//! accepted them.
//!
//! The client can tell how many those are at most. A server accepts streams in order. So a reply to a request
//! that was sent after a reset shows that the server has accepted the stream that was reset.

use std::{collections::VecDeque, time::Duration};

/// Resets of streams that the server may not have accepted yet: half of what servers tolerate by default.
const MAX_UNSEEN: usize = 10;

/// After this time, any server that is alive has accepted the request.
pub(crate) const ACCEPTED_AFTER: Duration = Duration::from_millis(500);

/// Limits for cancelled calls. [`HedgingLimits`](crate::policy::HedgingLimits) describes them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CancelLimits {
    pub per_second: u32,
    pub renew_after: u64,
}

/// Counts the calls that were cancelled on one connection, and decides whether another one may be.
#[derive(Clone, Debug)]
pub struct Cancels {
    per_second: u32,
    /// The server is one of our nodes, which accept any number of resets.
    unlimited: bool,
    /// Requests started so far.
    started: u64,
    /// One entry for each reset whose stream the server may not have accepted yet: the value of `started` at
    /// that time.
    unseen: VecDeque<u64>,
    /// A token bucket for `per_second`.
    tokens: f64,
    filled_at: Duration,
    /// Calls cancelled since the connection was opened.
    pub total: u64,
}

impl Cancels {
    pub fn new(per_second: u32) -> Self {
        let tokens = f64::from(per_second);
        let (unseen, filled_at) = (VecDeque::with_capacity(MAX_UNSEEN), Duration::ZERO);
        Self { per_second, unlimited: false, started: 0, unseen, tokens, filled_at, total: 0 }
    }

    /// Counts a request that is being sent. Returns its number, for [`Cancels::answered`].
    pub fn started(&mut self) -> u64 {
        self.started += 1;
        self.started
    }

    /// Records that the headers of the reply to this request have arrived. `ours` says that they are from one
    /// of our nodes.
    pub fn answered(&mut self, number: u64, ours: bool) {
        self.unlimited |= ours;
        while self.unseen.front().is_some_and(|before| *before < number) {
            self.unseen.pop_front();
        }
    }

    /// Whether a request that was sent `age` ago may be cancelled now. If so, it is counted as cancelled.
    pub fn take(&mut self, now: Duration, age: Duration) -> bool {
        if !self.unlimited {
            let passed = now.saturating_sub(self.filled_at).as_secs_f64();
            let most = f64::from(self.per_second);
            self.tokens = (self.tokens + passed * most).min(most);
            self.filled_at = now;
            let young = age < ACCEPTED_AFTER;
            if self.tokens < 1.0 || young && self.unseen.len() >= MAX_UNSEEN {
                return false;
            }
            self.tokens -= 1.0;
            if young {
                self.unseen.push_back(self.started);
            }
        }
        self.total += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    #[test]
    fn unseen_resets_are_limited_until_a_later_request_is_answered() {
        let mut cancels = Cancels::new(100);
        let early = cancels.started();
        assert_eq!((0..20).filter(|_| cancels.take(NOW, Duration::ZERO)).count(), MAX_UNSEEN);
        cancels.answered(early, false);
        assert!(!cancels.take(NOW, Duration::ZERO), "a request from before the resets proves nothing");
        assert!(cancels.take(NOW, ACCEPTED_AFTER), "an old request has been accepted");
        let later = cancels.started();
        cancels.answered(later, false);
        assert!(cancels.take(NOW, Duration::ZERO));
    }

    #[test]
    fn cancels_per_second_are_limited() {
        let mut cancels = Cancels::new(5);
        let mut cancel = |at| {
            let number = cancels.started();
            let taken = cancels.take(at, Duration::ZERO);
            cancels.answered(number + 1, false);
            taken
        };
        assert_eq!((0..20).filter(|_| cancel(NOW)).count(), 5);
        assert_eq!((0..20).filter(|_| cancel(NOW * 2)).count(), 5);
    }

    #[test]
    fn our_own_nodes_accept_any_number() {
        let mut cancels = Cancels::new(1);
        let number = cancels.started();
        cancels.answered(number, true);
        assert!((0..1_000).all(|_| cancels.take(NOW, Duration::ZERO)));
        assert_eq!(cancels.total, 1_000);
    }

    proptest! {
        #[test]
        fn other_servers_never_have_more_than_half_of_the_unseen_resets_they_tolerate(
            moves in prop::collection::vec(0u8..3, 1..400),
        ) {
            let mut cancels = Cancels::new(1_000);
            // Requests in the order in which they were sent, and accepted; true if the request was reset.
            let (mut sent, mut accepted) = (Vec::new(), 0usize);
            for step in moves {
                match step {
                    0 => { cancels.started(); sent.push(false); }
                    1 if sent.iter().any(|reset| !reset) && cancels.take(NOW, Duration::ZERO) => {
                        let i = sent.iter().rposition(|reset| !reset).unwrap();
                        sent[i] = true;
                    }
                    // The server answers the next request that was not reset.
                    2 => if let Some(i) = (accepted..sent.len()).find(|i| !sent[*i]) {
                        accepted = i + 1;
                        cancels.answered(i as u64 + 1, false);
                    },
                    _ => {}
                }
                let pending = sent.iter().skip(accepted).filter(|reset| **reset).count();
                prop_assert!(pending <= MAX_UNSEEN, "{pending} resets are pending");
            }
        }
    }
}
