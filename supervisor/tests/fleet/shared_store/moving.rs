//! `store export` and `store import`, and a commit without an answer.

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
        assert!(
            fleet.run_with("me", "store import --no-hold", Some("export")).await.1.starts_with("imported ")
        );
        fleet.fails("me", "store import", Some("export"), "import into an empty store").await;
        assert_eq!(fleet.ok("me", "store export").await, export);
        let restore = format!("store import --store {}", fleet.postgres.database("restored"));
        let (_, said, why) = fleet.run_with("me", &restore, Some("export")).await;
        assert!(said.contains("held 450 jobs"), "{said}{why}");
        let back = format!("--data-dir {}", site.path("back"));
        assert_eq!(
            fleet.run_with("me", &format!("store import {back} --no-hold"), Some("export")).await.0,
            0
        );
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

#[tokio::test]
async fn a_job_whose_commit_has_no_answer_is_stored_once_and_its_id_is_told() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        let _leader = fleet.supervisor(0, "leads").await;
        let add = format!("job add a.B/C {{}} --supervisor {}", fleet.addresses[0]);
        fleet.postgres.set("synchronous_standby_names", "x");
        // The setting takes effect a moment later.
        let mut confirmed = 0;
        let said = loop {
            match fleet.run_with("me", &format!("{add} --timeout 2s"), None).await {
                (0, ..) => confirmed += 1,
                (.., said) => break said,
            }
        };
        assert!(said.contains("it is not known whether job") && !said.contains("try again"), "{said}");
        let id = said.split("--id ").nth(1).unwrap().split_whitespace().next().unwrap();
        fleet.postgres.set("synchronous_standby_names", "");
        while fleet.run_with("me", &format!("{add} --id {id}"), None).await.0 != 0 {}
        assert_eq!(
            fleet.postgres.sql("SELECT count(*) FROM wardkeep.job").trim(),
            (confirmed + 1).to_string()
        );
    })
    .await;
}
