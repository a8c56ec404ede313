//! Metrics for monitoring systems: `/metrics` on an HTTP port of its own, in Prometheus' text format or in
//! OpenMetrics. docs/reference/metrics.md lists them.
//!
//! `fleet::tally` counts what the steward decides. `families` makes metrics of these counts and of a snapshot
//! of the fleet, and is pure. `wardkeep_server::metrics` serves them. The fleet task itself answers each
//! scrape, so scrapes fail when it hangs.

#[cfg(any(test, feature = "testing"))]
pub(crate) mod example;
pub(crate) mod families;
mod graph;
pub(crate) mod process;

use std::time::Duration;

use tokio::{sync::mpsc, time::timeout};
use wardkeep_server::metrics::{Family, Labels, Value};

use crate::fleet::messages::{FleetMessage, ask};

/// If there are more wards than this, none has series of its own. The same goes for groups.
pub(crate) const MAX_WARD_SERIES: usize = 10_000;

/// How long the fleet may take to answer. Prometheus gives up after ten seconds by default.
const FLEET_TIMEOUT: Duration = Duration::from_secs(5);

/// The metrics of a supervisor, which has a fleet while it leads. `None` if that does not answer.
pub(crate) async fn of_fleet(fleet: Option<mpsc::Sender<FleetMessage>>) -> Option<Vec<Family>> {
    let Some(fleet) = fleet else { return Some(families::of_standby(process::own().as_ref())) };
    let request = ask(&fleet, |answer| FleetMessage::Measure { answer });
    let measured = timeout(FLEET_TIMEOUT, request).await.ok()??;
    Some(families::families(&measured, process::own().as_ref()))
}

/// The wards or groups that have series of their own.
fn unless_too_many<T>(all: &[T]) -> &[T] {
    if all.len() <= MAX_WARD_SERIES { all } else { &[] }
}

/// A series for each of these things that has a value.
fn each<T>(labeled: &[(Labels, T)], value: impl Fn(&T) -> Option<Value>) -> Vec<(Labels, Value)> {
    labeled.iter().filter_map(|(labels, it)| Some((labels.clone(), value(it)?))).collect()
}
