//! Asks a program for its gRPC health (`grpc.health.v1`).
//!
//! The ward is ready at the first SERVING, and every SERVING counts as a pulse. Any other answer, or none,
//! does not. If that goes on, the ward's pulse timeout gets it restarted.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use tonic_health::pb::health_client::HealthClient;

use crate::{
    process::Probe,
    ward::{Incarnation, time_text},
};

/// Longest time between two probes until the program is ready.
const MAX_INTERVAL_AT_START: Duration = Duration::from_millis(200);

/// Probes until this future is dropped.
pub(crate) async fn watch(probe: &Probe, incarnation: &Arc<Incarnation>) {
    let mut client = wardkeep_server::accepting_compressed!(HealthClient::new(probe.endpoint.connect_lazy()));
    let (mut ready, mut healthy, since) = (false, true, time_text());
    let show_not_ready = |why: &str| {
        let address = probe.endpoint.uri();
        incarnation.set_status(format!("not ready since {since}: its health probe ({address}) says: {why}"));
    };
    show_not_ready("no answer yet");
    loop {
        sleep(if ready { probe.interval } else { probe.interval.min(MAX_INTERVAL_AT_START) }).await;
        match probe.ask(&mut client).await {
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
