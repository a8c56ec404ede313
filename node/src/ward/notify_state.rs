//! Handles what a program reports through sd_notify, and keeps the status line that operators see.

use std::sync::Arc;

use chrono::Utc;
use wardkeep_process::{Message, Program};

use crate::ward::Incarnation;

/// What a program has reported so far. See the [module](self).
pub(crate) struct NotifyState<'a> {
    incarnation: &'a Arc<Incarnation>,
    /// The program will send `READY=1`, but has not done so yet.
    awaits_ready: bool,
    /// A health probe decides whether the program is alive, so its own pulses do not count.
    probed: bool,
    /// When the program was started, as text.
    since: String,
    doing: &'static str,
    status: String,
}

/// The current time, as text for operators.
pub(crate) fn time_text() -> String {
    Utc::now().format("%b %-d %H:%M:%S UTC").to_string()
}

impl<'a> NotifyState<'a> {
    pub(crate) fn new(incarnation: &'a Arc<Incarnation>, program: &Program, is_ready: bool) -> Self {
        let awaits_ready = program.notify && !is_ready;
        let probed = program.probe.is_some();
        let (since, doing, status) = (time_text(), "", String::new());
        let state = Self { incarnation, awaits_ready, probed, since, doing, status };
        if awaits_ready {
            state.update_status();
        }
        state
    }

    /// Updates the state, and tells the node that the program is ready or alive, or needs more time to start.
    pub(crate) fn handle(&mut self, message: Message) {
        match message {
            Message::Ready => {
                self.doing = "";
                if std::mem::take(&mut self.awaits_ready) {
                    self.incarnation.report_ready();
                }
            }
            Message::Reloading => self.doing = "reloading",
            Message::Stopping => self.doing = "stopping",
            Message::Status(text) => self.status = text,
            Message::Pulse if !self.probed => return self.incarnation.heart.pulse(),
            Message::Extend(time) if self.awaits_ready => return self.incarnation.extend_start(time),
            Message::Pulse | Message::Extend(_) | Message::Trigger => return,
        }
        self.update_status();
    }

    fn update_status(&self) {
        let waits = format!("not ready since {}: it has not sent READY=1 (sd_notify)", self.since);
        let doing = if self.awaits_ready { &waits } else { self.doing };
        let parts = [doing, &self.status].into_iter().filter(|part| !part.is_empty());
        self.incarnation.set_status(parts.collect::<Vec<_>>().join("; "));
    }
}
