//! Who leads, and what the others do meanwhile.

use std::process::Stdio;

use nix::sys::signal::Signal;
use tokio::process::Command;
use wardkeep_client::{Job, Jobs, Replicated};
use wardkeep_kit::{Process, free_address, skip, until};

use super::{Fleet, ward_runs};
use crate::binary::within;

async fn add_job(at: &str) {
    Jobs::at(&format!("http://{at}")).unwrap().add(Job::call("acme.Thumbs/Render", &())).await.unwrap();
}

#[tokio::test]
async fn any_supervisor_will_do_and_the_next_leader_knows_what_the_last_one_did() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        let [a, b, c] = fleet.addresses.clone();
        let mut first = fleet.supervisor(0, "leads").await;
        let _others = (fleet.supervisor(1, "stands by").await, fleet.supervisor(2, "stands by").await);
        // It knows only one that stands by.
        let _node = fleet.node(&b).await;
        let has_standbys =
            |status: &serde_json::Value| status["supervisor"]["leadership"]["standbys"][1].is_object();
        let before = fleet.status("me", &c, |status| ward_runs(status) && has_standbys(status)).await;
        let text = fleet.ok("me", &format!("status --supervisor {c}")).await;
        assert!(text.starts_with("1 node, 1 ward: all well\n"), "{text}");
        assert!(
            text.contains(&format!("leader: http://{a} for "))
                && text.contains("may be lost with its primary")
        );
        let channel = Replicated::builder().directory(&format!("http://{c}"), "").build().unwrap();
        channel.members().wait_for(|members| members.len() == 1).await.unwrap();

        fleet.ok("me", &format!("ward stop n/w -y --reason holiday --supervisor {c}")).await;
        add_job(&b).await;
        first.signal(Signal::SIGTERM);
        assert!(first.ended().await.success());

        let is_back = |status: &serde_json::Value| status["nodes"][0]["attending"] == true;
        let after = fleet.status("me", &fleet.all(), is_back).await;
        assert!(after["supervisor"]["epoch"].as_u64() > before["supervisor"]["epoch"].as_u64());
        assert_eq!(after["wards"][0]["state"], "stopped");
        let standbys = after["supervisor"]["leadership"]["standbys"].to_string();
        assert!(!standbys.contains(&a), "it has left in order: {standbys}");
        assert!(
            fleet.ok("me", &format!("explain n/w --supervisor {}", fleet.all())).await.contains("holiday")
        );
        assert!(fleet.ok("me", &format!("job ls -o json --supervisor {b}")).await.contains("acme.Thumbs"));
    })
    .await;
}

#[tokio::test]
async fn without_the_database_nobody_leads_and_status_says_why() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        let told = fleet.site.path("told");
        let notify = format!("[[notify]]\nname = \"me\"\ncommand = [\"tee\", {told:?}]\nafter = \"1s\"\n");
        fleet.site.write("supervisor.toml", &notify);
        let _supervisor = fleet.supervisor(0, "leads").await;
        let _node = fleet.node(&fleet.all()).await;
        let before = fleet.status("me", &fleet.all(), ward_runs).await;
        assert_eq!(before["notices"][0], "no supervisor stands by; start another with the same --store");

        fleet.postgres.crash();
        fleet.logs("sup-0", "no longer leads").await;
        let status = format!("status --supervisor {}", fleet.all());
        assert_eq!(fleet.fails("me", &status, None, "No supervisor leads at the moment").await, 1);
        fleet
            .fails("me", &status, None, &format!("{}: error connecting to server", fleet.postgres.url()))
            .await;
        fleet.logs("n", "the node now restarts its own wards").await;
        until(|| fleet.site.lines("told").concat().contains("no supervisor leads")).await;
        let channel =
            Replicated::builder().directory(&format!("http://{}", fleet.all()), "").build().unwrap();
        channel.members().wait_for(|members| members.len() == 1).await.unwrap();

        fleet.postgres.resume();
        let after = fleet.status("me", &fleet.all(), ward_runs).await;
        assert_eq!(after["wards"][0]["incarnation"], before["wards"][0]["incarnation"]);
    })
    .await;
}

#[tokio::test]
async fn a_leader_moves_above_an_epoch_that_a_node_has_seen() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        let first = fleet.supervisor(0, "leads").await;
        first.killed().await;
        // In the year 2109.
        let high = 1_u64 << 42;
        fleet.postgres.sql(&format!("UPDATE wardkeep.lease SET epoch = {high}, ends_at = now()"));
        let second = fleet.supervisor(0, "leads").await;
        let _node = fleet.node(&fleet.all()).await;
        second.killed().await;
        // As after a restore from an old backup.
        fleet.env = vec![("WARDKEEP_STORE", fleet.postgres.database("restored"))];
        let _third = fleet.supervisor(0, "leads").await;
        let status = fleet.status("me", &fleet.all(), ward_runs).await;
        assert_eq!(status["supervisor"]["epoch"], high + 2);
    })
    .await;
}

#[tokio::test]
async fn it_works_behind_a_pooler() {
    let Some(mut fleet) = Fleet::new() else { return };
    let Some(pooler) =
        ["/usr/sbin/pgbouncer", "/usr/bin/pgbouncer"].into_iter().find(|it| std::fs::exists(it).unwrap())
    else {
        return skip("pgbouncer is not installed");
    };
    within(async {
        let (address, server) = (free_address(), fleet.postgres.address.port());
        let port = address.rsplit(':').next().unwrap();
        let config = format!(
            "[databases]\nfleet = host=127.0.0.1 port={server} user=wardkeep\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
            listen_port = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\nserver_round_robin = 1\n\
            log_connections = 0\nlog_disconnections = 0\n"
        );
        fleet.site.write("pooler.ini", &config);
        let mut command = Command::new(pooler);
        let user = nix::unistd::geteuid().is_root().then_some(["-u", "nobody"]);
        let mut pooler = Process::start(command.args(user.iter().flatten()).arg(fleet.site.path("pooler.ini")).stderr(Stdio::piped()));
        pooler.err.says("process up").await;
        fleet.env = vec![("WARDKEEP_STORE", format!("postgres://wardkeep@{address}/fleet"))];

        let (first, _second) = (fleet.supervisor(0, "leads").await, fleet.supervisor(1, "stands by").await);
        let _node = fleet.node(&fleet.all()).await;
        add_job(&fleet.all()).await;
        first.signal(Signal::SIGTERM);
        fleet.logs("sup-1", "this supervisor leads").await;
        fleet.status("me", &fleet.addresses[1], ward_runs).await;
        fleet.ok("me", &format!("ward restart n/w -y --supervisor {}", fleet.addresses[1])).await;
    })
    .await;
}

#[tokio::test]
async fn what_cannot_work_is_refused_in_one_line() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        let serve = |more: &str| format!("serve supervisor --listen 127.0.0.1:0 {more}");
        assert_eq!(
            fleet.fails("me", &serve("--store mysql://x"), None, "postgres://USER@HOST/DATABASE").await,
            2
        );
        let file = serve(&format!("--config {}", fleet.site.path("bad.toml")));
        for (text, why) in [
            ("store = \"postgres://u:p@h/d\"", "bad.toml:1: store must not have a password"),
            ("lease = \"10ms\"", "bad.toml:1: lease must be between"),
            ("[[node]]\nname = \"n\"\nlaunch = [\"x\"]", "a node cannot be a child of one supervisor"),
        ] {
            fleet.site.write("bad.toml", text);
            assert_eq!(fleet.fails("me", &file, None, why).await, 2);
        }
    })
    .await;
}
