//! The state of nodes, and of launches and restarts in progress. "Active" means active time: see
//! `steward.rs`.

use std::{sync::Arc, time::Duration};

use crate::{
    timing::{Detector, Streak},
    types::{Cause, Time, Verdict, WardId},
};

#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) boot: u128,
    pub(crate) attached: bool,
    /// When the node left on purpose (active).
    pub(crate) left: Option<Time>,
    /// How long it may then take to stop its wards.
    pub(crate) stops_within: Duration,
    /// Whether it left for good.
    pub(crate) for_good: bool,
    /// The node was connected to the previous steward.
    pub(crate) remembered: bool,
    /// Its process has ended, and no new one has connected yet.
    pub(crate) exited: bool,
    pub(crate) verdict: Verdict,
    /// When something last arrived from the node, in real and in active time.
    pub(crate) heard: Option<Time>,
    pub(crate) heard_active: Time,
    /// When the last report arrived (active). Wards are judged only for times that reports cover.
    pub(crate) reported: Time,
    pub(crate) detector: Detector,
    /// Its async runtime is late, but does not count as stalled yet.
    pub(crate) lagging: bool,
    /// It looks unhealthy, but there is no verdict yet.
    pub(crate) suspected: bool,
    /// Position in the start order of nodes: the order of their first sessions.
    pub(crate) rank: u64,
    /// For how long its async runtime had not run, according to the last report.
    pub(crate) lag: Duration,
    /// Table places of its wards by slot, which is the start order. Removed wards have
    /// [`NO_PLACE`](crate::state::NO_PLACE).
    pub(crate) order: Vec<u32>,
    /// Table places of wards with work in progress.
    pub(crate) busy: Vec<u32>,
    /// Table places of wards that look overdue, but for a time that no report covers yet. They are checked
    /// when the next report arrives.
    pub(crate) awaiting_report: Vec<u32>,
    /// How long it has not run since its last report.
    pub(crate) slept: Duration,
    pub(crate) launch: Option<Launch>,
    /// The node can restart its own process.
    pub(crate) restartable: bool,
    /// Number of threads that abandoned wards have left behind.
    pub(crate) leaked: u32,
    /// Set while the node has been asked to restart.
    pub(crate) escalation: Option<Escalation>,
    /// When it was last restarted by escalation.
    pub(crate) escalated: Option<Time>,
}

impl Node {
    pub(crate) fn is_ready(&self) -> bool {
        self.attached && self.verdict != Verdict::Unreachable
    }

    /// Records that a session began.
    pub(crate) fn begin(&mut self, boot: u128, now: Time, active_now: Time) {
        (self.boot, self.attached, self.left, self.exited) = (boot, true, None, false);
        (self.for_good, self.stops_within) = (false, Duration::ZERO);
        (self.heard, self.heard_active, self.reported) = (Some(now), active_now, active_now);
        self.lag = Duration::ZERO;
        self.detector.restarted();
        self.lagging = false;
        if let Some(launch) = &mut self.launch {
            launch.awaited = false;
            launch.ends_old = false;
            launch.heard();
        }
    }

    /// Whether the node should be sending reports, so that its silence means something.
    pub(crate) fn is_expected(&self) -> bool {
        self.heard.is_some() && !self.exited && self.left.is_none() && self.verdict != Verdict::Unreachable
    }

    /// Whether the node has left for good, and is not launched again.
    pub(crate) fn is_gone(&self) -> bool {
        self.for_good && self.launch.as_ref().is_none_or(|launch| launch.is_external)
    }

    /// When the node must be back (active), if it left on purpose and is expected to return.
    pub(crate) fn back_by(&self) -> Option<Time> {
        let patience = self.stops_within.saturating_add(GOODBYE_PATIENCE);
        self.left.filter(|_| !self.is_gone()).map(|left| left.saturating_add(patience))
    }
}

/// The state of a node's launcher.
#[derive(Debug, Default)]
pub(crate) struct Launch {
    /// How long the launcher may take.
    pub(crate) takes: Duration,
    /// The node has never connected, and the launcher has not started its process yet.
    pub(crate) awaited: bool,
    /// Others start and stop the node, too, and the launcher only repairs it. What they have stopped stays so.
    pub(crate) is_external: bool,
    pub(crate) due: Option<(Time, Cause)>,
    /// Since when (active) a launched process has been expected to connect. `None` once the node has been
    /// heard.
    pub(crate) last: Option<Time>,
    pub(crate) streak: Streak,
    /// The launcher is also ending the old process, so its exit must be ignored.
    pub(crate) ends_old: bool,
}

impl Launch {
    pub(crate) fn heard(&mut self) {
        (self.due, self.last) = (None, None);
    }

    /// Records that the launcher has been asked to start the process.
    pub(crate) fn begin(&mut self, active_now: Time, exited: bool) {
        (self.awaited, self.due) = (false, None);
        (self.last, self.ends_old) = (Some(active_now.saturating_add(self.takes)), !exited);
    }
}

/// How long a node that left on purpose may take to come back, once it has stopped its wards. After that it counts as unreachable.
pub const GOODBYE_PATIENCE: Duration = Duration::from_secs(10);

/// A node restart that has been requested.
#[derive(Debug)]
pub(crate) struct Escalation {
    /// When it was requested (active).
    pub(crate) since: Time,
    /// The group that gave up, if that is the reason.
    pub(crate) group: Option<GaveUp>,
}

impl Escalation {
    pub(crate) fn ends(&self) -> Time {
        self.since.saturating_add(ESCALATION_PATIENCE)
    }
}

/// A group that gave up and is down until its node has restarted.
#[derive(Clone, Debug)]
pub(crate) struct GaveUp {
    pub(crate) name: Arc<str>,
    pub(crate) recent: u32,
    pub(crate) ward: WardId,
}

/// How long a node may take to restart when it is asked to. After that, the restart counts as failed.
pub const ESCALATION_PATIENCE: Duration = Duration::from_mins(1);
