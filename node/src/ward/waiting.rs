//! Keeps a ward that only waits for a dependency from counting as stalled. Its steward sees the same heartbeats as ever.

use std::time::Duration;

use crate::ward::{HostedWard, WardTable};

impl WardTable {
    /// Call it after each sweep.
    pub(crate) fn excuse_waiting_wards(&mut self) {
        for (slot, _) in self.home.outgoing.all() {
            if let Some(hosted) = self.at_mut(slot).filter(|hosted| hosted.control.is_some()) {
                hosted.excuse_if_waiting();
            }
        }
    }
}

impl HostedWard {
    fn excuse_if_waiting(&mut self) {
        let Some(incarnation) = self.incarnation.clone() else { return };
        let (heart, spec) = (&incarnation.heart, self.ward.spec.clone());
        // The pool looks after the health checks of its copies.
        if self.pool().is_none()
            && spec.pulse_timeout.is_some_and(|limit| incarnation.calls().is_held_up(limit))
        {
            heart.pulse();
        }
        let Some(limit) = spec.stall_timeout else { return };
        let overdue = self.sweep.overdue_slices(heart, early(limit));
        if overdue.is_empty() {
            return;
        }
        match self.pool() {
            Some(pool) => pool.copies.excuse_waiting(heart, &overdue, limit),
            None if incarnation.calls().excuse(limit) => self.sweep.renew(&overdue),
            None => {}
        }
    }
}

/// From half of its time limit on, the steward suspects a ward. An age is too low by up to an eighth of the limit.
fn early(limit: Duration) -> Duration {
    limit * 3 / 8
}
