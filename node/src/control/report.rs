//! Reports to the steward in charge, and snapshots for those who watch the node.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use chrono::Utc;
use wardkeep_proto::{
    timestamp,
    v1::{self, node_message::Kind as Up},
};
use wardkeep_server::wire;
use wardkeep_steward::{Event, WardId};

use crate::control::{ControlLoop, NodeSnapshot, Setup};

impl ControlLoop {
    /// Reports the heartbeats of all wards to the steward in charge.
    pub(crate) fn report(&mut self) {
        let runtime_lag = self.setup.runtime.lag();
        let beats = self.setup.host.beats(self.setup.runtime.active_time.total);
        let slept = std::mem::take(&mut self.setup.runtime.suspended);
        if self.setup.leadership.is_own() {
            let node: Arc<str> = self.setup.info.name.as_str().into();
            if !slept.is_zero() {
                self.tell_own_steward(Event::NodeSlept { node: node.clone(), slept });
            }
            return self.tell_own_steward(Event::Report { node, runtime_lag, beats });
        }
        self.report_sequence += 1;
        let report = v1::Report {
            sequence: self.report_sequence,
            runtime_lag_ms: u32::try_from(runtime_lag.as_millis()).unwrap_or(u32::MAX),
            leaked_threads: self.setup.host.leaked(),
            unlived_ms: u32::try_from(slept.as_millis()).unwrap_or(u32::MAX),
            at: Some(timestamp(Utc::now())),
            resident_bytes: self.maintenance.resident.take().unwrap_or_default(),
            shortages: self.maintenance.shortages.take(),
            ..wire::report(&beats)
        };
        self.send(Up::Report(report));
    }

    /// Passes an event to the node's own steward, if that is in charge. [`Self::settle`] carries out what it
    /// decides.
    pub(crate) fn tell_own_steward(&mut self, event: Event) {
        let actions = self.setup.leadership.step(self.now(), event);
        self.pending_actions.extend(actions);
    }

    /// Reports a change of one ward to the steward in charge, and updates its gRPC health.
    pub(crate) fn report_change(&mut self, change: v1::WardChange) {
        let slot = change.slot;
        let Some(ward) = self.setup.host.name(slot) else { return };
        self.show_health(slot, change.state());
        if self.setup.host.is_leaving(slot) {
            return;
        }
        if let Some(event) = wire::ward_event(WardId::new(self.name(), ward), &change) {
            self.tell_own_steward(event);
        }
        // The change may be a death, so what has succeeded before it comes first.
        self.report_request_evidence();
        self.send(Up::WardChange(change));
    }

    /// Tells the supervisor what it needs to judge requests that were in progress at deaths.
    pub(crate) fn report_request_evidence(&mut self) {
        if self.welcomed
            && let Some(evidence) = self.setup.host.home.fatal_requests.take_evidence()
        {
            self.send(Up::RequestEvidence(evidence));
        }
    }

    /// The first message of a session. It describes the whole node.
    pub(crate) fn hello(&self) -> v1::Hello {
        let highest_epoch = self.setup.leadership.epoch;
        #[cfg(any(test, feature = "testing"))]
        let highest_epoch =
            if self.setup.hooks.has(crate::control::hooks::Flaw::ForgetsEpochs) { 0 } else { highest_epoch };
        let mut wards = self.setup.host.view();
        for ward in &mut wards {
            // They follow the welcome. The Hello has no room for them.
            ward.results = None;
            ward.dependencies = None;
            let name = ward.spec.as_ref().map_or_default(|spec| spec.name.as_str());
            // The node's own steward is about to restart it. The supervisor must not count this restart again.
            if self.setup.leadership.will_restart(name) {
                ward.set_state(v1::WardState::Backoff);
            }
        }
        v1::Hello {
            protocol: 1,
            node: Some(self.setup.info.clone()),
            wards,
            slots: self.setup.host.view_slots(),
            groups: self.setup.leadership.groups.iter().map(wire::group_spec_message).collect(),
            highest_epoch,
            draining: self.setup.draining.load(Relaxed) || self.is_finishing_work,
            history: self.setup.leadership.history.clone(),
            restartable: self.setup.restartable,
            at: Some(timestamp(Utc::now())),
            died: self.died.clone(),
        }
    }

    /// Sends a message to the supervisor, if there is a session. If the supervisor does not read, the session
    /// is dropped. The Hello of the next session describes the whole node again, so nothing is lost.
    pub(crate) fn send(&mut self, kind: Up) {
        if let Some(link) = &self.link
            && let Err(refused) = link.up.try_send(v1::NodeMessage { kind: Some(kind) })
        {
            self.link = None;
            if let Some(Up::Errors(records)) = refused.into_inner().kind {
                self.setup.error_buffer.give_back(records);
            }
        }
    }

    /// Sends the errors that have waited long enough for their tracebacks.
    pub(crate) fn send_errors_due(&mut self, now: Duration) {
        while let Some(records) = self.setup.tracebacks.take(&self.setup.host, now) {
            self.send(Up::Errors(records));
        }
    }

    /// Sends the remaining errors before a successor takes over.
    pub(crate) async fn send_last_errors(&mut self) {
        self.send_errors_due(Duration::MAX);
        while self.link.is_some() {
            match self.setup.symbolizer.next(&self.setup.error_buffer) {
                Some(records) => self.send(Up::Errors(records)),
                None if self.setup.symbolizer.is_busy() => tokio::time::sleep(Duration::from_millis(5)).await,
                None => return,
            }
        }
    }

    /// Publishes a snapshot of the changed state, if somebody is watching. This can be delayed for a node with
    /// many wards.
    pub(crate) fn publish(&mut self) {
        self.setup.snapshots.outdated = true;
        self.publish_if_due();
    }

    /// Publishes a snapshot if one had to wait.
    pub(crate) fn publish_if_due(&mut self) {
        let Setup { snapshots, host, leadership, draining, .. } = &mut *self.setup;
        snapshots.publish_if_due(|| NodeSnapshot {
            wards: host.view(),
            draining: draining.load(Relaxed) || self.is_finishing_work,
            attending: self.welcomed,
            alone: leadership.is_own(),
            leaked_threads: host.leaked(),
        });
    }
}
