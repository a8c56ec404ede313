//! How soon a ward runs again after a crash, and how soon a frozen node is detected.

mod freeze;
mod local;
pub(crate) mod probe;
mod remote;

pub use self::{local::group, remote::through};

use std::time::Duration;

use tokio::sync::mpsc;

use crate::report::{Goal, Report, Table};

pub use freeze::job as frozen;

pub fn measure(rounds: usize) -> Result<Report, Box<dyn std::error::Error>> {
    // Printing the panics would take most of the time.
    std::panic::set_hook(Box::new(|_| {}));
    let local = local::table(rounds);
    let remote = remote::table(rounds);
    let freeze = freeze::table(rounds.div_ceil(3));
    let goals = goals(&remote, &freeze);
    let notes = vec![local::NOTE.to_owned(), remote::note(&remote), freeze::NOTE.to_owned()];
    Ok(Report {
        group: "heal".into(),
        title: "Heal".into(),
        command: "cargo measure heal".into(),
        rounds,
        tables: vec![local, remote, freeze],
        goals,
        notes,
        ..Default::default()
    })
}

fn goals(remote: &Table, freeze: &Table) -> Vec<Goal> {
    let (there, trip) = (remote.median(remote::IN_MEMORY, 0), remote.median(remote::TRIP, 0));
    let frozen = freeze.median(freeze::DEFAULT, 0);
    vec![
        Goal {
            what: format!(
                "with a supervisor, it runs again within three round trips: {:.1} round trips ({there:.0} \
                µs)",
                there / trip
            ),
            met: there <= 3.0 * trip,
        },
        Goal {
            what: format!("a frozen node that reported every 500 ms is detected within 3 s: {frozen:.2} s"),
            met: frozen <= 3.0,
        },
    ]
}

/// Causes this many crashes, with a pause before each. Returns how long each restart took, in microseconds.
async fn time_restarts(times: usize, began: &mut mpsc::UnboundedReceiver<u64>, crash: impl Fn()) -> Vec<f64> {
    let mut took = Vec::new();
    began.recv().await.expect("the first run begins");
    for _ in 0..times {
        tokio::time::sleep(Duration::from_millis(2)).await;
        crash();
        let again = tokio::time::timeout(Duration::from_secs(20), began.recv()).await;
        took.push(again.expect("it is restarted in time").expect("the sender is alive") as f64 / 1_000.0);
    }
    took
}

fn percentiles(mut took: Vec<f64>) -> Vec<f64> {
    took.sort_by(f64::total_cmp);
    vec![took[took.len() / 2], took[took.len() * 99 / 100]]
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("the runtime starts")
}
