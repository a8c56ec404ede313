//! Probes a program again and again.
//!
//! The ward is ready at the first success, and every success counts as a pulse. If failures go on, the ward's pulse
//! timeout gets it restarted.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::{
    process::{Probe, Prober, Program},
    ward::{Incarnation, time_text},
};

/// Longest time between two probes until the program is ready.
const MAX_INTERVAL_AT_START: Duration = Duration::from_millis(200);

/// Probes until this future is dropped.
pub(crate) async fn watch(probe: &Probe, program: &Program, incarnation: &Arc<Incarnation>) {
    let mut prober = Prober::new(probe, program, incarnation.home.guard.clone());
    let address = prober.to_string();
    let (mut ready, mut healthy, since) = (false, true, time_text());
    let show_not_ready = |why: &str| {
        incarnation.set_status(format!("not ready since {since}: its health probe ({address}) says: {why}"));
    };
    show_not_ready("no answer yet");
    loop {
        sleep(if ready { probe.interval } else { probe.interval.min(MAX_INTERVAL_AT_START) }).await;
        match prober.ask().await {
            Ok(()) => {
                incarnation.heart.pulse();
                if !std::mem::replace(&mut ready, true) {
                    incarnation.report_ready();
                    incarnation.set_status(String::new());
                }
                if !std::mem::replace(&mut healthy, true) {
                    incarnation.set_status("its health probe succeeds again".to_owned());
                }
            }
            Err(why) if !ready => show_not_ready(&why),
            Err(why) => {
                healthy = false;
                incarnation.set_status(format!("its health probe fails: {why}"));
            }
        }
    }
}
