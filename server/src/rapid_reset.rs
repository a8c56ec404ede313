//! Handles requests that the client resets before the server has looked at them.
//!
//! Clients that race several attempts do this when a node is slow, and rapid-reset attacks do nothing else
//! (CVE-2023-44487). Such a request is dropped before its handler begins. An attack differs from a race in that no request of its connection is ever answered. Each
//! connection therefore has a `ResetBudget` for such requests, which refills over time and with each
//! request that is answered. A connection that has used it up is told to go away.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};
use wardkeep_proto::sync::Mutex;

/// How many resets an answered request makes up for. When clients race, a node wins some of the calls.
const RESETS_PER_ANSWER: u64 = 16;

/// Time in which an empty budget refills completely.
const RECOVERY: Duration = Duration::from_secs(4);

/// How many more requests a connection may reset before they are looked at.
#[derive(Debug)]
pub(crate) struct ResetBudget {
    limit: u64,
    answered: AtomicU64,
    account: Mutex<Account>,
    spent: Notify,
}

#[derive(Debug)]
struct Account {
    left: u64,
    answered: u64,
    filled_at: Instant,
}

impl ResetBudget {
    /// Creates a full budget for this many requests.
    pub(crate) fn new(limit: usize, now: Instant) -> Self {
        let limit = u64::try_from(limit).unwrap_or(u64::MAX);
        Self {
            limit,
            answered: AtomicU64::new(0),
            account: Mutex::new(Account { left: limit, answered: 0, filled_at: now }),
            spent: Notify::new(),
        }
    }

    /// Records that a request was answered.
    pub(crate) fn answered(&self) {
        self.answered.fetch_add(1, Relaxed);
    }

    /// Records that a request was reset before it was looked at.
    pub(crate) fn abandoned(&self, now: Instant) {
        let mut account = self.account.lock();
        let answered = self.answered.load(Relaxed);
        let earned_by_answers = (answered - account.answered).saturating_mul(RESETS_PER_ANSWER);
        let elapsed = now.saturating_duration_since(account.filled_at);
        let share = elapsed.as_secs_f64() / RECOVERY.as_secs_f64();
        let earned_by_time = (self.limit as f64 * share) as u64;
        // Less than a whole request is kept for the next time.
        if earned_by_time > 0 {
            account.filled_at = now;
        }
        account.answered = answered;
        account.left =
            account.left.saturating_add(earned_by_answers).saturating_add(earned_by_time).min(self.limit);
        match account.left.checked_sub(1) {
            Some(left) => account.left = left,
            None => self.spent.notify_one(),
        }
    }

    /// Completes when the budget is used up.
    pub(crate) async fn spent(&self) {
        self.spent.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Whether the budget is used up.
    fn is_spent(budget: &ResetBudget) -> bool {
        let spent = std::pin::pin!(budget.spent());
        spent.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn many_resets_use_up_the_budget_and_it_refills_over_time() {
        let now = Instant::now();
        let budget = ResetBudget::new(1_000, now);
        (0..1_000).for_each(|_| budget.abandoned(now));
        assert!(!is_spent(&budget));
        (0..250).for_each(|_| budget.abandoned(now + SECOND));
        assert!(!is_spent(&budget), "a quarter has been refilled");
        budget.abandoned(now + SECOND);
        assert!(is_spent(&budget));
    }

    #[test]
    fn a_client_with_some_answered_requests_never_uses_up_the_budget() {
        let now = Instant::now();
        let budget = ResetBudget::new(1_000, now);
        for _ in 0..100_000 {
            budget.answered();
            (0..10).for_each(|_| budget.abandoned(now));
        }
        assert!(!is_spent(&budget));
    }

    #[test]
    fn short_steps_refill_the_budget_too() {
        let mut now = Instant::now();
        let budget = ResetBudget::new(100, now);
        // Twenty resets a second, while twenty-five are refilled. The steps are so short that each refills
        // only a part of one.
        for _ in 0..10_000 {
            now += SECOND / 20;
            budget.abandoned(now);
        }
        assert!(!is_spent(&budget));
    }
}
