//! A panic in a ward is reported once, as an error, and not by the panic hook as well.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use wardkeep_node::{Restart, Ward};
use wardkeep_proto::v1::{self, WardState};

use crate::support::*;

#[tokio::test]
async fn the_previous_panic_hook_runs_for_all_panics_except_those_of_wards() {
    static PRINTED: AtomicU64 = AtomicU64::new(0);
    let Some(()) = wardkeep_kit::own_process() else { return };
    std::panic::set_hook(Box::new(|_| {
        PRINTED.fetch_add(1, SeqCst);
    }));
    let task = Ward::task("task", |_| async { panic!("in a task") }).restart(Restart::Temporary);
    with(node([Ward::from(trouble(&Insides::default())), task.into()]), async |node| {
        node.running("trouble", 1).await;
        node.until(|now| find(now, "task").status.contains("in a task")).await;
        let mut client = node.client().await;
        client.start_ward(make("panic")).await.unwrap_err();
        let ask = v1::WatchEventsRequest { limit: 1, ..Default::default() };
        let mut events = client.watch_events(ask).await.unwrap().into_inner();
        while let Ok(Some(_)) = events.message().await {}
        assert_eq!(PRINTED.load(SeqCst), 0);
        std::thread::spawn(|| panic!("elsewhere")).join().unwrap_err();
        assert_eq!(PRINTED.load(SeqCst), 1);
        assert_eq!(find(&node.now(), "task").state(), WardState::Stopped);
    })
    .await;
}
