//! `store export` and `store import`.

use wardkeep_client::{Job, Jobs};

use super::{Fleet, ward_runs};
use crate::binary::within;

#[tokio::test]
async fn everything_moves_from_sqlite_to_postgresql_and_back() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        let (site, data) = (&fleet.site, fleet.site.path("data"));
        site.write_supervisor("");
        let alone = site.supervisor(&[]).await;
        let _node = fleet.node(&format!("{},{}", site.address, fleet.addresses[0])).await;
        fleet.status("me", &site.address, ward_runs).await;
        assert_eq!(site.run(&["ward", "stop", "n/w", "-y", "--reason", "holiday"]).await.0, 0);
        let jobs = Jobs::at(&site.uri()).unwrap();
        // More than a page.
        jobs.add_all((0..450).map(|n| Job::call("acme.Thumbs/Render", &format!("photo {n}")))).await.unwrap();
        let export = fleet.ok("me", &format!("store export --data-dir {data}")).await;
        alone.killed().await;

        site.write("cut", &export[..export.trim_end().rfind('\n').unwrap()]);
        fleet.fails("me", "store import", Some("cut"), "the export is not complete").await;
        fleet
            .fails("me", "store import", Some("node.toml"), "line 1 is not from `wardkeep store export`")
            .await;
        site.write("changed", &export.replace("holiday", "workday"));
        fleet.fails("me", "store import", Some("changed"), "the export is damaged").await;
        site.write("export", &export);
        assert!(fleet.run_with("me", "store import", Some("export")).await.1.starts_with("imported "));
        fleet.fails("me", "store import", Some("export"), "import into an empty store").await;
        assert_eq!(fleet.ok("me", "store export").await, export);
        let back = format!("--data-dir {}", site.path("back"));
        assert_eq!(fleet.run_with("me", &format!("store import {back}"), Some("export")).await.0, 0);
        assert_eq!(fleet.ok("me", &format!("store export {back}")).await, export);

        site.write("supervisor.toml", "");
        let _leader = fleet.supervisor(0, "leads").await;
        let at = &fleet.addresses[0];
        let is_whole = |status: &serde_json::Value| {
            status["nodes"][0]["attending"] == true && status["supervisor"]["jobs"]["waiting"] == 450
        };
        assert_eq!(fleet.status("me", at, is_whole).await["wards"][0]["state"], "stopped");
        assert!(fleet.ok("me", &format!("explain n/w --supervisor {at}")).await.contains("holiday"));
        fleet.fails("me", "store import", Some("export"), "uses it").await;
    })
    .await;
}
