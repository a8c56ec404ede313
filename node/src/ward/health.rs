//! Probes a program again and again.
//!
//! The ward is ready at the first success, and every success counts as a pulse. If failures go on, the ward's pulse
//! timeout gets it restarted. A probe that could not start, or gets no processor, leaves the last answer in force.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use wardkeep_process::{Probe, ProbeFailure, Prober, Program};

use crate::ward::{Incarnation, time_text};

/// Longest time between two probes until the program is ready.
const MAX_INTERVAL_AT_START: Duration = Duration::from_millis(200);

/// Probes until this future is dropped. It is `ready` already if it was so before an upgrade.
pub(crate) async fn watch(probe: &Probe, program: &Program, incarnation: &Arc<Incarnation>, mut ready: bool) {
    let mut prober = Prober::new(probe, program, incarnation.home.guard.clone());
    let address = prober.to_string();
    let mut healthy = true;
    let mut was_not_asked = false;
    let since = time_text();
    let show_not_ready = |why: &str| {
        incarnation.set_status(format!("not ready since {since}: its health probe ({address}) says: {why}"));
    };
    if ready {
        // Its status may say otherwise, and only a change renews that.
        incarnation.set_status(String::new());
    } else {
        show_not_ready("no answer yet");
    }
    loop {
        sleep(if ready { probe.interval } else { probe.interval.min(MAX_INTERVAL_AT_START) }).await;
        let excuse = || {
            if ready && healthy {
                incarnation.heart.pulse();
            }
        };
        match prober.ask(incarnation.program_group(), excuse).await {
            Ok(()) => {
                incarnation.heart.pulse();
                if !std::mem::replace(&mut ready, true) {
                    incarnation.report_ready();
                    incarnation.set_status(String::new());
                }
                if !std::mem::replace(&mut healthy, true) | std::mem::take(&mut was_not_asked) {
                    incarnation.set_status("its health probe succeeds again".to_owned());
                }
            }
            Err(why) if !ready => show_not_ready(&why.to_string()),
            Err(ProbeFailure::NotAsked(why)) => {
                excuse();
                was_not_asked = true;
                incarnation.set_status(format!("its health probe cannot run: {why}"));
            }
            Err(ProbeFailure::Unhealthy(why)) => {
                healthy = false;
                incarnation.set_status(format!("its health probe fails: {why}"));
            }
        }
    }
}
