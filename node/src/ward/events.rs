//! What happens to wards without an order: they become ready, and they end. The table records it, and each
//! change of a ward.

use chrono::Utc;
use prost::Message as _;
use wardkeep_proto::{Error, cut, timestamp, v1};
use wardkeep_server::{error_buffer::limit_texts, wire};
use wardkeep_steward::{Phase, Restart};

use crate::ward::{Ended, Incarnation, MAX_STATUS_BYTES, WardEvent, WardTable};

/// Longest text of an error in a message about a ward, in bytes. The error buffer has the full text.
const MAX_ERROR_BYTES: usize = 2_048;

/// Most causes of an error in a message about a ward.
const MAX_CAUSES: usize = 4;

impl WardTable {
    /// Waits until something happens to a ward. Cancel safe.
    pub(crate) async fn noticed(&mut self) -> WardEvent {
        loop {
            tokio::select! {
                biased;
                // Never closed: `self.home` can send, too.
                Some(event) = self.events.recv() => return event,
                Some(ended) = self.runs.join_next() => {
                    // Panics are contained and nobody aborts a run, so this never fails.
                    if let Ok((incarnation, ended)) = ended {
                        return WardEvent::Ended(incarnation, ended);
                    }
                }
                Some(_) = self.pools.join_next() => {}
                Some(_) = self.leftovers.join_next() => return WardEvent::LeftoverEnded,
            }
        }
    }

    /// Records an event.
    pub(crate) fn settle(&mut self, noticed: WardEvent) {
        match noticed {
            WardEvent::Ready(incarnation) => {
                let slot = incarnation.slot;
                let Some(hosted) = self.at_mut(slot) else { return };
                if hosted.number == incarnation.number && hosted.phase == Phase::Starting {
                    hosted.phase = Phase::Running;
                    self.note(slot, None);
                }
            }
            WardEvent::Ended(incarnation, ended) => self.ended(&incarnation, ended),
            WardEvent::Copies { slot, copies, exit } => {
                let Some(hosted) = self.at_mut(slot) else { return };
                hosted.more().copies = Some(*copies);
                self.note_links_of_copies(slot);
                self.review_releases(slot);
                self.note(slot, None);
                if let Some((change, exit)) = self.changes.last_mut().zip(exit) {
                    let error = exit.error.map(|error| shorten(Error::from_proto(error)));
                    change.copy_exit = Some(v1::CopyExit { error, ..*exit });
                }
            }
            WardEvent::Offers(slot, offer) => {
                // Its copies have changed, even if their number has not.
                self.note(slot, None);
                self.note_release(slot);
                self.review_releases(slot);
                self.offers.push((slot, offer));
            }
            WardEvent::LeftoverEnded => {}
        }
    }

    /// Notes the release of a program that serves, once all its copies have the same.
    fn note_release(&self, slot: u32) {
        let Some(pool) = self.at(slot).and_then(|hosted| hosted.pool()) else { return };
        if let [first, others @ ..] = pool.copies.started().as_slice()
            && others.iter().all(|other| other.marks == first.marks)
        {
            self.home.fatal_requests.set_ward_release(slot, &first.marks.encode_to_vec());
        }
    }

    pub(crate) fn ended(&mut self, incarnation: &Incarnation, ended: Ended) {
        if let Some(leftover) = ended.leftover {
            self.leftovers.spawn(leftover);
        }
        let slot = incarnation.slot;
        let Some(hosted) = self.at_mut(slot) else { return };
        // If a task ends by itself while it is being stopped, its end is reported twice.
        if hosted.number != incarnation.number || hosted.control.take().is_none() {
            return;
        }
        hosted.outdated = false;
        if let Some(more) = &mut hosted.more {
            more.oldest_work = None;
            // The run has done this already, unless it panicked. Calls must not reach an incarnation that has
            // ended.
            if let (Some(route), None) = (&more.route, &more.pool) {
                route.current.store(None);
            }
            // It has counted the copies that were ready.
            if more.pool.is_some() && ended.kind == v1::ExitKind::Stopped {
                more.status.clear();
            }
        }
        hosted.phase = hosted.phase_when_down();
        hosted.failed = !matches!(ended.kind, v1::ExitKind::Done | v1::ExitKind::Stopped);
        hosted.count_end(ended.error.as_ref());
        let error = ended
            .error
            .or(ended.unclean_stop)
            .map(|e| e.at(&incarnation.home.node, &incarnation.ward, incarnation.number));
        if let Some(error) = &error {
            let more = hosted.more();
            error.id().clone_into(&mut more.last_error_id);
            error.what().clone_into(&mut more.status);
            cut(&mut more.status, MAX_STATUS_BYTES);
        }
        if ended.kind == v1::ExitKind::Done && hosted.ward.spec.restart == Restart::Permanent {
            // This is no failure, but the ward is restarted, and after too many restarts it is quarantined.
            // The status explains why.
            let status = match hosted.ward.kind() {
                v1::WardKind::Process => {
                    "exited with code 0, but is permanent; set restart = \"transient\" if it should finish"
                }
                _ => "returned, but is permanent; use Restart::Transient if it should finish",
            };
            status.clone_into(&mut hosted.more().status);
        }
        // The panic of a call was logged when it happened.
        if hosted.ward.kind() != v1::WardKind::Service || ended.kind != v1::ExitKind::Panicked {
            self.unwritten.extend(error.clone());
        }
        let exit = v1::Exit {
            kind: ended.kind.into(),
            error: error.map(shorten),
            traceparent: ended.traceparent.as_deref().unwrap_or_default().to_owned(),
            requests: incarnation.cut_off().to_vec(),
        };
        self.note(slot, Some(exit));
    }

    /// Adds the current state of a ward to the changes.
    pub(crate) fn note(&mut self, slot: u32, exit: Option<v1::Exit>) {
        let Some(hosted) = self.at(slot) else { return };
        self.changes.push(v1::WardChange {
            slot: hosted.slot,
            incarnation: hosted.number,
            state: wire::state(hosted.phase).into(),
            exit,
            status: hosted.more.as_ref().map_or_default(|more| more.status.clone()),
            at: Some(timestamp(Utc::now())),
            fenced_replies: hosted.fenced(),
            start_extension: None,
            copies: hosted.copies(),
            copy_exit: None,
            crashes: hosted.more.as_ref().and_then(|more| more.crashes.clone()),
            links: hosted.more.as_ref().map_or_default(|more| more.links.clone()),
        });
    }
}

/// Shortens an error for a message about its ward, so that one ward cannot fill the session with the
/// supervisor.
fn shorten(error: Error) -> v1::Error {
    let mut record = error.into_proto();
    record.causes.truncate(MAX_CAUSES);
    limit_texts(&mut record, MAX_ERROR_BYTES);
    record.output.clear();
    record.activities.clear();
    record
}
