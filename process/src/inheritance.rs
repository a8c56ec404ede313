//! Reads what a predecessor has handed over. Programs that cannot be taken over are stopped, so that none runs twice.

use std::time::Duration;

use futures_util::future::join_all;
use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use prost::Message as _;
use tokio::time::timeout;
use wardkeep_server::upgrade::{self, files, first_process};

use super::guard::group_emptied;
use crate::handover::{Envelope, NOTE, NodeState, Stop, VERSION};

/// Before programs are restarted, the predecessor gets so long for its requests. New callers wait meanwhile.
const LAST_REQUESTS: Duration = Duration::from_secs(5);

/// How long to wait for a process after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// What this process has got from its predecessor.
pub struct Inheritance {
    pub upgrades: u64,
    /// The error says why it cannot be read. The programs have been stopped then.
    pub state: Result<NodeState, String>,
}

impl Inheritance {
    pub async fn take() -> Option<Self> {
        let envelope = Envelope::decode(&*files::take_note(NOTE)?)
            .inspect_err(|error| upgrade::give_up_if_starting(&format!("the handover is damaged: {error}")))
            .ok()?;
        let state = match envelope.version {
            VERSION => NodeState::decode(&*envelope.state)
                .map_err(|error| format!("the handover is damaged: {error}")),
            other => Err(format!("the handover has version {other}, and the new program reads {VERSION}")),
        };

        if state.is_err() {
            upgrade::take_over().await;
            first_process::wait_for_predecessors(LAST_REQUESTS).await;
            for ward in &envelope.stops {
                ward.carry_out().await;
            }
        }
        Some(Self { upgrades: envelope.upgrades, state })
    }
}

impl Stop {
    async fn carry_out(&self) {
        let pids = || self.pids.iter().copied().filter(|pid| *pid > 1).map(Pid::from_raw);
        let signal = Signal::try_from(self.signal).unwrap_or(Signal::SIGTERM);
        for pid in pids() {
            let _ = if self.stops_children { kill(pid, signal) } else { killpg(pid, signal) };
        }

        let ended = || join_all(pids().map(group_emptied));
        let _ = timeout(Duration::from_millis(self.grace_ms), ended()).await;
        for pid in pids() {
            let _ = killpg(pid, Signal::SIGKILL);
        }
        let _ = timeout(KILL_TIMEOUT, ended()).await;
    }
}
