//! The supervision logic of wardkeep as a pure state machine: events and a time go in, actions come out.
//!
//! The steward does no I/O, reads no clock and draws no random numbers. The same events at the same times
//! with the same seed give the same actions. It runs in the supervisor, or in a node that has none. The host
//! passes events to [`Steward::step`], carries out the actions it returns, and sends [`Event::Tick`] at
//! [`Steward::next_wake`] at the latest. The steward accepts events in any order, and its memory is bounded
//! by the size of the fleet.
//!
//! # Theory of operation
//!
//! * **Incarnations order all messages.** The node numbers the incarnations of a ward, one more at each
//!   start, also if the start fails. Messages about an older incarnation are dropped with a note. A message
//!   about a newer one is accepted as the new state. Each command names the incarnation it is about.
//! * **Failures are classified.** *Crashed* is reported by the node. *Stalled* is decided by the age of the
//!   oldest unit of work or, for an idle ward, by its last pulse, and only for times that the node's reports
//!   cover. *Runtime-stalled* and *unreachable* are verdicts on nodes and restart no ward.
//! * **A ward without a group is supervised on its own.** It has its own restart limit and backoff. If it
//!   exceeds the limit, only this ward is quarantined.
//! * **The group decides about its wards.** Strategy, intensity and period work as in OTP. Then follow a
//!   backoff with jitter and the restart budget of the fleet. Wards that are restarted together stop in
//!   reverse start order and start in start order, one after the other.
//! * **Groups nest.** If a group gives up, or shuts down because its significant members have ended, its
//!   parent treats it as a member that ended. If the outermost group gives up, its wards are quarantined.
//! * **Healthy work is kept.** If a node reconnects with the same boot ID, its wards keep running. Wards that
//!   an operator stopped stay down until an operator starts them.
//! * **A quarantine** lasts until an operator lifts it, or, [with retries](Steward::with_retries), until a try
//!   succeeds.
//! * **Each start keeps the order** of `rest_for_one` groups and of [`WardRules::after`].
//! * **Results are judged among [`Siblings`].** The host feeds them, and has the steward
//!   [replace](Steward::replace) a ward that is an outlier.
//! * **The steward suspects itself first.** Time in which the steward was late does not count as silence of a
//!   node. If most nodes fall silent together, all of them get twice the time.
//!
//! ```
//! use std::time::Duration;
//! use wardkeep_steward::{
//!     Action, Cause, Config, Event, ExitKind, Phase, Steward, WardId, WardReport, WardSpec,
//! };
//!
//! let mut steward = Steward::new(Config::default());
//! let (spec, phase) = (WardSpec::new("search"), Phase::Running);
//! let report = WardReport { spec, phase, incarnation: 1, held: false, failed: false, in_progress: 0 };
//! let attached =
//!     Event::NodeAttached { node: "trigram".into(), boot: 7, wards: vec![report], groups: vec![] };
//! steward.step(Duration::from_secs(1), attached);
//!
//! let ward = WardId::new("trigram", "search");
//! let cause = Cause { reason: "panicked".into(), ..Cause::default() };
//! let exited = Event::WardExited { ward, incarnation: 1, kind: ExitKind::Panicked, cause };
//! let actions = steward.step(Duration::from_secs(2), exited);
//! assert!(actions.iter().any(|action| matches!(action, Action::Start { after_incarnation: 1, .. })));
//! ```
#![forbid(unsafe_code)]

mod decide;
mod siblings;
mod slots;
mod state;
mod steward;
mod timing;
mod types;

pub use crate::{
    decide::{plan::START_PATIENCE, tree::MAX_DEPTH, ward::REPEAT_AFTER},
    siblings::{Evidence, Siblings, Standing, Symptom, slow_after},
    slots::Slots,
    state::{
        ESCALATION_PATIENCE, GOODBYE_PATIENCE, GroupEnd, MOST_DECIDED, Memory, Rest, Resume, WardMemory,
    },
    steward::Steward,
    types::*,
};
