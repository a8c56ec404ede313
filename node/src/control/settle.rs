//! Carries out what the node's own steward decides.

use std::time::Duration;

use wardkeep_proto::{Error, v1::node_message::Kind as Up};
use wardkeep_server::event_text;
use wardkeep_steward::{Action, Note, WardId, What};

use crate::{
    control::ControlLoop,
    ward::{NextTry, WardTable},
};

impl ControlLoop {
    /// Reports all changes to the steward in charge and carries out what the node's own steward decides,
    /// until there is nothing left to do. Starts and stops come first. Writing logs and the history comes
    /// after them.
    pub(crate) fn settle(&mut self) {
        for (slot, offer) in std::mem::take(&mut self.setup.host.offers) {
            self.offer(slot, offer);
        }
        let mut touched = false;
        loop {
            for change in std::mem::take(&mut self.setup.host.changes) {
                touched = true;
                self.report_change(change);
            }
            let actions = std::mem::take(&mut self.pending_actions);
            let quiet = actions.is_empty();
            touched |= !quiet;
            let mut notes = Vec::new();
            for action in actions {
                match action {
                    Action::Note(note) => notes.push(note),
                    // It may be late: the ward can have changed since the steward decided.
                    action => {
                        let (now, leadership) = (self.now(), &self.setup.leadership);
                        if let Some(Err(error)) =
                            act(&mut self.setup.host, action, |id| leadership.next_try(id, now))
                        {
                            tracing::debug!(%error, "an action of the steward came too late");
                        }
                    }
                }
            }
            if touched {
                // Let the runtime of the wards start what was just spawned: its thread may be waiting for
                // this CPU core.
                std::thread::yield_now();
            }
            self.setup.host.write_down();
            notes.iter().for_each(|note| self.record_note(note));
            if quiet {
                break;
            }
        }
        touched |= self.finish_removals();
        self.continue_applying();
        self.continue_rolling_restart();
        for output in self.output_requests.take_answers(&self.setup.host, self.now()) {
            self.send(Up::Output(output));
        }
        let leaked_before = self.setup.snapshots.sender.borrow().leaked_threads;
        if touched || leaked_before != self.setup.host.leaked() {
            self.publish();
        }
    }

    /// Logs what the node's own steward has done, and keeps it for the next supervisor.
    fn record_note(&mut self, note: &Note) {
        // It is no news that the node attends its own steward. A start is logged only once, when the ward is
        // running.
        let (leadership, ward) = (&self.setup.leadership, note.ward.as_ref());
        match note.what {
            What::NodeAttended { .. } => return,
            What::WardStarting if !ward.is_some_and(|ward| leadership.waits(ward)) => return,
            _ => {}
        }
        let retry_after = ward.and_then(|ward| leadership.next_try(ward, self.now())).map(|(_, after)| after);
        let mut event = event_text::event_with_retry(note, retry_after);
        event.decision = event_text::decision(note, |group| leadership.period(group));
        let error = event.error.as_ref().map(|e| e.id.as_str());
        tracing::info!(target: "steward", error, "{}: {}", event.ward, event.text);
        self.setup.leadership.remember(event);
    }
}

/// Carries out an action of the node's own steward. Returns `None` if the ward is gone.
fn act(
    host: &mut WardTable,
    action: Action,
    next_try: impl FnOnce(&WardId) -> Option<(u32, Duration)>,
) -> Option<Result<(), Error>> {
    Some(match action {
        Action::Start { ward, after_incarnation, .. } => {
            host.start(host.slot(&ward.ward)?, after_incarnation)
        }
        Action::Stop { ward, incarnation, grace, replaced, stalled, .. } => {
            host.stop_or_replace(host.slot(&ward.ward)?, incarnation, Some(grace), replaced, stalled)
        }
        Action::Hold { ward, incarnation, quarantined } => {
            let retry = next_try(&ward).map(|(tries, after)| NextTry::new(tries, after));
            host.hold(host.slot(&ward.ward)?, incarnation, quarantined, retry)
        }
        Action::Release { ward, incarnation } => host.release(host.slot(&ward.ward)?, incarnation),
        // Launches and restarts of the process do not occur here: the node's own steward was never told that
        // they are possible. Notes are handled by the caller.
        Action::Launch { .. } | Action::RestartNode { .. } | Action::Note(_) => return None,
    })
}
