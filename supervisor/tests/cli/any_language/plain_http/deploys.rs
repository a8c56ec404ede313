//! Deploys of quiet sites. `.ci/run everyday` tries more releases, real applications and a browser.

use super::*;

/// Other tests may take the processor from one release and not from the other.
const DEPLOY: &str = "deploy web -y --warm-up 0s --expect-change *:@latency";

impl Folder {
    async fn deploys(&self, flaw: &str, flags: &str, code: i32, parts: &[&str]) -> String {
        self.site.write("flaw", flaw);
        let (exit, report) = self.run(format!("{DEPLOY} {flags}").trim()).await;
        assert!(
            exit == code && parts.iter().all(|part| report.contains(part)),
            "{flaw} {flags}: {exit}, {report}"
        );
        report
    }
}

impl Web {
    /// Loads a page and its script, and returns the request for that.
    async fn view(&self) -> String {
        let script = format!("GET {}", self.ok("GET /shop").await.split('"').nth(1).unwrap());
        self.ok(&script).await;
        script
    }
}

pub(super) async fn with_visitor<T>(visit: impl AsyncFnMut(), test: impl Future<Output = T>) -> T {
    during(repeat(ms(100), visit), test).await
}

#[tokio::test]
async fn a_site_without_traffic_ships_what_has_changed_and_nothing_that_is_broken() {
    with_folder(async |folder| {
        folder.write(&folder.overlapping_ward("web", "probe = { http = '/pid' }\nsafe = ['/shop']"));
        let (_up, web) = folder.up_web("", 1).await;
        folder.deploys("", "--within 1s --accept-changes", 8, &["not proven"]).await;

        web.ok("GET /shop").await;
        folder.site.write("pages", "/shop\r\nhttp://shop.test/admin\r\n");
        let broken = ["an asset gets 404", "302 became 200", "--expect-change 'GET /admin:@status'"];
        folder.deploys("open scriptless", "--accept-changes --requests pages", 1, &broken).await;

        let changed = ["1 line differs on", "+ <footer>secret-group</footer>", " --accept-changes\n"];
        folder.deploys("footer", "--diff --requests pages", 1, &changed).await;
        let report = folder
            .deploys("footer", "--accept-changes", 0, &["2 distinct requests", "No write was tried"])
            .await;
        assert!(!report.contains('%'), "{report}");
        for text in [report, folder.ok("events -o json").await, folder.run("status -o json").await.1] {
            assert!(!text.contains("secret"), "{text}");
        }
    })
    .await;
}

#[tokio::test]
async fn pages_get_their_scripts_through_a_deploy_of_two_nodes_and_for_a_while_after_it() {
    with_folder(async |folder| {
        let ward = folder.web_ward("web", "accept_changes = 'text'\nkeep_old_assets = '15s'");
        folder.write(&ward);
        let (_up, web) = folder.up_web("", 1).await;
        folder.site.write("other.toml", &format!("name = 'other'\nlisten = '127.0.0.1:0'\n{ward}"));
        let mut other =
            folder.command(&format!("serve node --config other.toml --supervisor {}", folder.site.uri()));
        let _other = Process::start(other.stderr(Stdio::null()));
        folder.ready_copies(2).await;
        folder.site.write("pages", "/shop");

        let old_script = web.view().await;
        let deploy = folder.deploys(
            "footer",
            "--requests pages --calls 30",
            0,
            &["Changed, and accepted", "runs on 2 nodes"],
        );
        with_visitor(async || _ = web.view().await, deploy).await;
        web.ok(&old_script).await;
        assert_ne!(web.view().await, old_script);
        poll_until(ms(200), async || web.ask(&old_script).await.status == 404).await;
    })
    .await;
}

#[tokio::test]
async fn a_trial_takes_no_message_and_no_session_from_a_user() {
    with_folder(async |folder| {
        folder.write(&folder.overlapping_ward("web", "safe = ['/shop', '/notes']"));
        let (_up, web) = folder.up_web("", 1).await;
        web.ok("GET /shop").await;
        let entered = web.ask("POST /enter").await;
        let cookie = format!(
            "Cookie: sid={}\n",
            entered.head.split("sid=").nth(1).unwrap().split(';').next().unwrap()
        );

        // The roll logs the user out, so the test ends before it.
        folder.ok(&format!("{DEPLOY} --detach --calls 30")).await;
        let mut messages = 0..;
        while folder.site.fleet().await.deploys[0]
            .canary
            .iter()
            .flat_map(|it| &it.old)
            .map(|it| it.calls)
            .sum::<u64>()
            < 6
        {
            assert_eq!(web.ask_with("GET /account", &cookie).await.body, entered.body);
            assert_eq!(
                web.ask_with("GET /inbox?box=1", &cookie).await.body,
                messages.next().unwrap().to_string()
            );
            assert_eq!(folder.site.fleet().await.deploys[0].why, "");
            sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_between_a_page_and_its_shadow_is_no_change() {
    with_folder(async |folder| {
        folder.write(&folder.overlapping_ward("web", "safe = ['/shop', '/notes']"));
        let (_up, web) = folder.up_web("", 1).await;
        web.ok("POST /note?orders").await;
        let visit = async || {
            web.ok("GET /notes?orders").await;
            web.ok("POST /note?orders").await;
        };
        with_visitor(visit, folder.deploys("reads late", "--calls 10", 0, &["GET /notes"])).await;
    })
    .await;
}

#[tokio::test]
async fn a_broken_copy_is_avoided_also_if_all_copies_run_a_rejected_release() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", "copies = 2\nsafe = ['/shop']"));
        let (up, web) = folder.up_web("", 2).await;
        web.view().await;
        folder.deploys("scriptless", "", 1, &[]).await;
        up.killed().await;

        let (_up, web) = folder.up_web("", 2).await;
        folder.shows("status", "because nothing else can").await;
        // An open stream makes its copy the busier one.
        let mut stream = Raw::open(&web.0, "GET /events?go HTTP/1.1\nHost: a\n\n").await;
        stream.read_to("first").await;
        let broken = web.ok("POST /break").await;
        for _ in 0..6 {
            assert_ne!(web.ok("GET /pid").await, broken);
        }
    })
    .await;
}
