//! One allowance of attempts for a call, shared by client, proxy and node.
//!
//! A call that servers lose may be what kills them, so at most two get the chance. Only one layer repeats it: the first that has
//! attempts of its own to send. The layers below say how many of their servers have lost it.

use super::{Outcome, Race, log::MAX_DEATHS};

impl<M: Clone + PartialEq> Race<M> {
    /// Whether a node or a proxy that gets the next attempt has to leave all repeats to this race.
    pub fn keeps_allowance(&self) -> bool {
        let is_last = self.log.counted() >= self.rules.most || self.log.losses > 0;
        self.rules.keeps_allowance(self.equals > 1, is_last)
    }

    /// The member of the attempt that is about to end with this outcome says that so many of its servers have lost it.
    pub fn count_losses(&mut self, outcome: Outcome, servers: usize) {
        self.log.has_losses_below |= servers > 0;
        // The log counts that outcome itself.
        if !matches!(outcome, Outcome::Cut { .. }) {
            self.log.losses += servers;
        }
    }

    /// Whether the last member may be asked once more. Perhaps only the connections have ended, and the call cannot spread any further.
    pub(super) fn has_last_chance(&self) -> bool {
        let log = &self.log;
        self.free() == 0 && log.resends == 0 && !log.has_losses_below && log.losses < self.rules.most
    }

    pub fn losses(&self) -> usize {
        self.log.losses
    }

    /// Whether another server may begin the call. Each attempt that still runs may be lost, too. A quorum cannot wait for that.
    pub(super) fn has_allowance(&self) -> bool {
        let at_risk = self.log.losses + self.log.running.len();
        self.log.losses == 0 || self.rules.equal > 1 || at_risk < MAX_DEATHS.min(self.rules.most)
    }
}
