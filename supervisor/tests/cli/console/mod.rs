//! What operators see: the page in a real browser, `top` in a real terminal, what stalled wards were doing, and notifications.

mod stalls;
mod top;

use std::time::Duration;

use serde_json::Value as Json;
use tokio::process::Command;
use wardkeep_kit::{LocalNode, Process, free_address, python, skip, until, within_time};
use wardkeep_node::{Node, Ward, WardContext};

use crate::binary::{Site, WARDKEEP, within};

/// Starts a supervisor with these settings.
async fn supervisor(settings: &str, env: &[(&str, &str)]) -> (Site, Process) {
    let site = Site::empty();
    site.write_default_supervisor(settings);
    let supervisor = site.supervisor(env).await;
    (site, supervisor)
}

/// Four nodes with 500 wards each.
async fn large_fleet(site: &Site) -> Vec<LocalNode> {
    let idle = |context: WardContext| async move {
        context.cancelled().await;
        Ok(())
    };
    let mut nodes = Vec::new();
    for n in 0..4 {
        let node = Node::builder(format!("node-{n}")).supervisor(site.uri());
        nodes.push(
            LocalNode::start(
                (0..500).fold(node, |node, n| node.ward(Ward::task(format!("ward-{n:03}"), idle))),
            )
            .await,
        );
    }
    nodes
}

async fn works(command: &mut Command) -> bool {
    command.output().await.is_ok_and(|output| output.status.success())
}

async fn in_browser(args: &[&str]) {
    let Some(python) = python().await else { return };
    if !works(
        Command::new(&python).args(["-c", "import playwright, shutil; assert shutil.which('chromium')"]),
    )
    .await
    {
        return skip("the page needs chromium, and playwright for Python");
    }
    let mut script = Command::new(python);
    script.args([
        "-B",
        concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/interop/python/browser.py"),
        WARDKEEP,
    ]);
    let ran =
        within_time(Duration::from_secs(400), script.args(args).kill_on_drop(true).output()).await.unwrap();
    eprint!("{}", String::from_utf8_lossy(&ran.stdout));
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn the_page_shows_causes_and_lets_only_its_user_act() {
    // It waits for a leak to be found. On a busy machine, a node measures its programs too rarely for that.
    wardkeep_kit::alone();
    in_browser(&[]).await;
}

#[tokio::test]
async fn the_page_shows_a_cause_and_lets_only_its_user_stop_a_ward() {
    in_browser(&["--quick"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; `.ci/run long` runs it"]
async fn the_page_shows_two_thousand_wards() {
    let http = free_address();
    let (site, _supervisor) = supervisor("", &[("WARDKEEP_HTTP_LISTEN", &http)]).await;
    let _nodes = large_fleet(&site).await;
    in_browser(&["--large", &format!("http://{http}/")]).await;
}

#[tokio::test]
async fn a_program_is_told_when_a_problem_begins_and_when_it_ends() {
    within(async {
        let notify =
            |command: &str| format!("[[notify]]\ncommand = {command}\nafter = '4s'\npause = '100ms'");
        let (site, supervisor) = supervisor("", &[]).await;
        let script = format!("test -e {} && exec sleep 600; echo no disk >&2; exit 1", site.path("fixed"));
        site.write(
            "node.toml",
            &format!("name = 'n'\n[[ward]]\nname = 'w'\ncommand = ['sh', '-c', '{script}']"),
        );
        let _node = site.node().await;
        site.view()
            .await
            .ward("n", "w", |ward| ward.state() == wardkeep_proto::v1::WardState::Quarantined)
            .await;
        site.write_default_supervisor(&notify("['/no/such/program']"));
        site.run(&["config", "apply", "-y"]).await;
        site.until(|fleet| fleet.supervisor.as_ref()?.notify_failures.first().cloned()).await;
        assert!(
            site.run(&["status"]).await.1.contains("[[notify]] default fails: cannot run /no/such/program")
        );

        let told = notify(&format!("['sh', '-c', 'cat >> {}', 'secret']", site.path("told")));
        site.write_default_supervisor(&told);
        let (code, said, why) = site.run(&["config", "apply", "-y"]).await;
        assert!(code == 0 && !said.contains("secret"), "{said}{why}");
        until(|| site.lines("told").len() == 1).await;
        // The next supervisor does not repeat it, and tells its end.
        until(|| !site.lines("data/notified.json").is_empty()).await;
        supervisor.killed().await;
        let _supervisor = site.supervisor(&[]).await;
        site.view().await.node("n", |node| node.attending).await;
        site.write("fixed", "");
        assert_eq!(site.run(&["ward", "start", "w", "-y"]).await.0, 0);
        until(|| site.lines("told").len() == 2).await;
        let [began, ended] = [0, 1].map(|n| site.lines("told")[n].parse::<Json>().unwrap());
        assert!(
            began["began"][0]["text"].as_str().unwrap().contains("no disk") && began["open"] == 1,
            "{began}"
        );
        assert!(ended["ended"][0]["subject"] == "n/w" && ended["open"] == 0, "{ended}");
    })
    .await;
}
