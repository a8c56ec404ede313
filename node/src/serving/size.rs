//! Follows how much memory a copy and its children take.

use std::time::Duration;

use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike as _,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use wardkeep_process::{machine::Machine, size::Size};

use super::copies::Endpoint;

/// For so long after it is ready, a copy may still be growing: the first worker of a server answers while the others load.
pub(super) const NEW_FOR: Duration = Duration::from_secs(10);

/// The least time between two measurements, while a copy is new and afterwards.
const PAUSE_IF_NEW: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_secs(2);

/// A measurement walks the page tables, so the pause after it is at least so many times as long.
const PAUSE_FACTOR_IF_NEW: u32 = 10;
const PAUSE_FACTOR: u32 = 500;

/// But a large copy is still measured so often.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// A copy that is ready waits no longer for its measurement.
const LONGEST_DELAY: Duration = Duration::from_secs(1);

/// Call it just before a copy counts as ready, because the next start may be decided at once.
pub(super) async fn note_when_ready(endpoint: &Endpoint) {
    let Some(group) = endpoint.group() else { return };
    if let Ok(Ok(size)) = timeout(LONGEST_DELAY, spawn_blocking(move || Size::of(group))).await {
        let known = &mut endpoint.state().size;
        known.now = size.now;
        known.at_start = size.peak.max(known.at_start);
    }
}

pub(super) async fn follow(endpoint: &Endpoint, group: i32, machine: &Machine) -> ! {
    let mut ready_at = endpoint.state().offer.is_some().then_some(endpoint.started.at);
    let mut pids = Vec::new();
    let mut kills = machine.kills();
    loop {
        let is_ready = endpoint.state().offer.is_some();
        let (size, took) = spawn_blocking(move || measure(group)).await.unwrap_or_default();

        endpoint.state().size.now = size.now;
        if is_ready {
            ready_at.get_or_insert_with(Instant::now);
        } else {
            let known = &mut endpoint.state().size.at_start;
            *known = size.peak.max(*known);
        }

        // A call whose caller has left has ended with its process. The server may never answer again to show that.
        if pids.iter().any(|pid| !size.pids.contains(pid)) {
            let before = std::mem::replace(&mut kills, machine.kills());
            if kills > before {
                endpoint.state().abandoned_at = None;
            }
        }
        pids = size.pids;

        let is_new = ready_at.is_none_or(|at| at.elapsed() < NEW_FOR);
        let pause = if is_new {
            PAUSE_IF_NEW.max(took * PAUSE_FACTOR_IF_NEW)
        } else {
            PAUSE.max(took * PAUSE_FACTOR)
        };
        sleep(pause.min(LONGEST_PAUSE)).await;
    }
}

/// Also returns the processor time that this has taken. On a busy machine, the time by the clock is far longer.
fn measure(group: i32) -> (Size, Duration) {
    let used = || {
        let micros = getrusage(UsageWho::RUSAGE_THREAD)
            .map_or(0, |it| (it.user_time() + it.system_time()).num_microseconds());
        Duration::from_micros(micros.unsigned_abs())
    };
    let before = used();
    (Size::of(group), used().saturating_sub(before))
}
