//! A node with three programs: one lacks an environment variable, one leaks memory, and one stalls now and
//! then. None of them harms the others, and `wardkeep status` alone shows what is wrong with each.

use std::{path::Path, time::Duration};

use wardkeep_kit::{FleetView, Process, ward, within_time};
use wardkeep_proto::v1::WardState;

use crate::binary::{run, serve};

const PATIENCE: Duration = Duration::from_secs(180);

async fn story() {
    let inputs = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli/three_wards");
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("supervisor.toml");
    // Memory is measured every two seconds, so the leak is reported after some ten measurements.
    std::fs::write(&config, "listen = \"127.0.0.1:0\"\nmemory_window = \"12s\"\n").unwrap();
    let mut supervisor = Process::start(&mut serve(&["supervisor", "--config", config.to_str().unwrap()]));
    let uri = format!("http://{}", supervisor.err.word_after("address=").await);
    let config = inputs.join("node.toml");
    let args =
        ["node", "--config", config.to_str().unwrap(), "--listen", "127.0.0.1:0", "--supervisor", &uri];
    let mut node = Process::start(serve(&args).current_dir(&inputs));
    node.err.says("connected to the supervisor").await;

    let view = FleetView::of(&uri).await;
    view.ward("app-1", "api", |ward| ward.state() == WardState::Quarantined).await;
    // Only `api` is quarantined, whatever happens to the others. A leak is no reason to restart anything.
    let fleet = view
        .until(|fleet| {
            let grows = ward(fleet, "app-1", "cache")?.memory_growth.is_some();
            let stalled = ward(fleet, "app-1", "worker")
                .is_some_and(|w| w.state() == WardState::Running && w.restarts > 0);
            let rests = ward(fleet, "app-1", "api")?.state() == WardState::Quarantined;
            (grows && stalled && rests).then(|| fleet.clone())
        })
        .await;
    assert_eq!(ward(&fleet, "app-1", "cache").unwrap().incarnation, 1);
    assert!(fleet.groups.is_empty(), "{:?}", fleet.groups);

    let expected = [
        "app-1/api gave up after 5 restarts in 30s",
        "DATABASE_URL",
        "the memory of app-1/cache grows steadily",
        "app-1/worker runs, but stalled",
    ];
    // `api` is tried again, and `worker` stalls again. Meanwhile `status` says something else of them.
    loop {
        let (code, text, _) = run(&uri, &["status"]).await;
        if expected.iter().all(|part| text.contains(part)) {
            assert_eq!(code, 1, "{text}");
            return;
        }
        eprintln!("{text}");
    }
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn a_failing_program_harms_no_other_and_status_shows_what_is_wrong_with_each() {
    within_time(PATIENCE, story()).await;
}
