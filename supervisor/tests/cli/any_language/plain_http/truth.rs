//! `status`, commands and the access log say what has happened. `testing/steps/histories` checks that in random orders.

use nix::sys::signal::Signal;
use tokio::time::timeout;

use super::{deploys::with_visitor, upgrades::script_ward, *};

const UNTIL_GO: &str = "until [ -e go ]; do sleep 0.05; done";

impl Folder {
    async fn until_exists(&self, file: &str) {
        until(|| fs::exists(self.site.path(file)).unwrap()).await;
    }
}

#[tokio::test]
async fn callers_who_give_up_are_an_alarm_until_they_get_replies_again() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        let (mut up, web) = folder.up_web("", 1).await;
        let visit = async || _ = timeout(Duration::from_secs(1), web.ask("GET /search")).await;
        let owner = async {
            folder.site.write("slow", "");
            up.out.says("callers give up after").await;
            folder.fails("status", 1, "app loses").await;
            folder.fails("status", 1, "the last one at GET /search").await;

            fs::remove_file(folder.site.path("slow")).unwrap();
            folder.shows("status", "all well").await;
        };
        with_visitor(visit, owner).await;
    })
    .await;
}

#[tokio::test]
async fn a_node_that_the_proxy_cannot_reach_is_an_alarm() {
    with_folder(async |folder| {
        let ward = folder.web_ward("app", "");
        folder.write(&ward);
        let (mut up, web) = folder.up_web("", 1).await;

        let nowhere = Site::empty().uri();
        let keys = format!("name = 'far'\nlisten = '127.0.0.1:0'\nadvertise = '{nowhere}'");
        folder.site.write("far.toml", &format!("{keys}\nsupervisor = '{}'\n{ward}", folder.site.uri()));
        let _node = Process::start(folder.command("serve node --config far.toml").stderr(Stdio::null()));
        let visit = async || _ = web.ok("GET /pid").await;
        with_visitor(visit, up.out.says("node far gets no calls from proxy")).await;
        folder.fails("status", 1, &nowhere).await;
    })
    .await;
}

#[tokio::test]
async fn a_program_that_runs_once_and_fails_is_an_alarm_and_both_remedies_work() {
    with_folder(async |folder| {
        let once = |name| script_ward(name, "test -e mended", "restart = 'temporary'");
        folder.write(&[folder.web_ward("app", ""), once("backup"), once("setup")].concat());
        let _up = folder.up_web("", 1).await;
        folder.shows("status", "main/backup has failed, and is not restarted").await;
        folder.shows("status", "main/setup has failed, and is not restarted").await;

        folder.ok("ward stop backup -y").await;
        folder.site.write("mended", "");
        folder.ok("ward start setup -y").await;
        folder.shows("status", "all well").await;
    })
    .await;
}

#[tokio::test]
async fn a_shutdown_says_what_it_waits_for_and_refuses_changes() {
    with_folder(async |folder| {
        let script = format!("trap '' TERM; touch begun; {UNTIL_GO}");
        folder.write(&(folder.web_ward("app", "") + &script_ward("mailer", &script, "grace = '10m'")));
        let (mut up, _) = folder.up_web("", 1).await;
        folder.until_exists("begun").await;

        up.signal(Signal::SIGTERM);
        folder.shows("status", "mailer to finish its work").await;
        folder.fails("status", 1, "its grace of 10m").await;
        folder.fails("ward restart app -y", 2, "`up` is stopping").await;

        folder.site.write("go", "");
        assert!(up.ended().await.success());
    })
    .await;
}

#[tokio::test]
async fn a_shutdown_lets_a_migration_finish() {
    with_folder(async |folder| {
        let script = format!("echo begun >>steps; {UNTIL_GO}; echo ended >>steps");
        folder.write(&folder.web_ward("app", &format!("release_command = ['sh', '-c', '{script}']")));
        let (mut up, _) = folder.up_web("", 1).await;
        folder.ok("deploy app -y --detach").await;
        folder.until_exists("steps").await;

        up.signal(Signal::SIGTERM);
        folder.shows("status", "a release_command").await;
        folder.site.write("go", "");
        assert!(up.ended().await.success());
        assert_eq!(folder.site.lines("steps"), ["begun", "ended"]);
    })
    .await;
}

#[tokio::test]
async fn a_kill_after_the_grace_is_told_apart_from_a_clean_stop() {
    with_folder(async |folder| {
        let script = "mkdir crashed && exit 1; trap '' TERM; touch begun; sleep 600";
        let busy = script_ward("busy", script, "grace = '500ms'");
        folder.write(&[folder.web_ward("app", ""), busy, script_ward("idle", "exec sleep 600", "")].concat());
        let _up = folder.up_web("", 1).await;
        folder.until_exists("begun").await;

        assert!(!folder.ok("ward restart idle -y").await.contains("was killed"));
        assert!(folder.ok("ward restart busy -y").await.contains("was killed"));
        folder.shows("events --ward main/busy", "was killed").await;
    })
    .await;
}

#[tokio::test]
async fn a_key_that_a_flag_overrides_does_not_count_as_applied() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        let _up = folder.up_web("--access-log one.log", 1).await;
        folder.write(&folder.web_ward("app", "[proxy]\naccess_log = 'two.log'"));
        let report = folder.ok("config apply -y").await;
        assert!(report.contains("0 changes applied, 1 overridden by flags"), "{report}");
    })
    .await;
}

#[tokio::test]
async fn the_access_log_has_requests_that_were_cut_or_unreadable_and_outlives_logrotate() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", "[proxy]\naccess_log = 'access.log'\ngrace = '1s'"));
        let (up, web) = folder.up_web("", 1).await;
        let line = async |index: usize| {
            until(|| folder.site.lines("access.log").len() > index).await;
            folder.site.lines("access.log")[index].parse::<serde_json::Value>().unwrap()
        };

        up.signal(Signal::SIGUSR1);
        web.ask_with("GET /pid", "Referer: https://ann:secret@shop.test/cart#secret\n").await;
        let first = line(0).await.to_string();
        assert!(first.contains("shop.test/cart") && !first.contains("secret"), "{first}");

        assert_eq!(web.ask_with("GET /pid", "not a header\n").await.status, 400);
        assert_eq!(line(1).await["http.response.status_code"], 400);

        let mut stream = Raw::open(&web.0, "GET /events?go HTTP/1.1\nHost: a\n\n").await;
        stream.read_to("first").await;
        folder.ok("upgrade").await;
        assert_eq!(line(2).await["wardkeep.outcome"], "failed");
    })
    .await;
}

#[tokio::test]
async fn each_program_gets_its_whole_grace_at_a_shutdown() {
    with_folder(async |folder| {
        let script = "trap 'sleep 7; echo >>finished; exit' TERM; echo >>begun; sleep 600 & wait";
        let workers = ["a", "b", "c", "d"].map(|name| script_ward(name, script, "grace = '15s'"));
        folder.write(&(folder.web_ward("app", "") + &workers.concat()));
        let (mut up, _) = folder.up_web("", 1).await;
        until(|| folder.site.lines("begun").len() == 4).await;

        up.signal(Signal::SIGTERM);
        until(|| folder.site.lines("finished").len() >= 2).await;
        assert!(up.ended().await.success());
        assert_eq!(folder.site.lines("finished").len(), 4);
    })
    .await;
}

#[tokio::test]
async fn a_deploy_names_the_routes_that_it_has_skipped() {
    with_folder(async |folder| {
        folder.write(&folder.overlapping_ward("app", "safe = ['/shop']"));
        let (_up, web) = folder.up_web("", 1).await;
        web.ok("GET /pid").await;
        web.ok("GET /shop").await;
        web.ok("GET /save?2.1").await;
        let poll = async || _ = web.ask("GET /shop?timeout=1").await;
        let report = with_visitor(poll, folder.ok("deploy app -y --expect-change *:@latency")).await;
        assert!(report.contains("those of long polls: GET /save, GET /shop."), "{report}");
        assert!(report.contains("safe = [\"/pid\"]"), "{report}");
    })
    .await;
}

#[tokio::test]
async fn a_deploy_ends_with_its_up_and_does_not_go_on_with_other_files() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        let (up, _) = folder.up_web("", 1).await;
        folder.site.write("web.py", "import time; open('begun', 'w'); time.sleep(600)");
        let kill = async {
            folder.until_exists("begun").await;
            up.killed().await;
        };
        tokio::join!(folder.fails("deploy app -y", 5, "`up` has ended"), kill);

        let _up = folder.up_web("", 1).await;
        folder.shows("events", "node main cannot go on: it has restarted").await;
    })
    .await;
}

#[tokio::test]
async fn a_route_that_is_never_answered_is_kept_apart_from_others() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        let (_up, web) = folder.up_web("", 1).await;
        folder.site.write("slow", "");
        let visit = async || _ = timeout(Duration::from_secs(2), web.ask("GET /search")).await;
        with_visitor(visit, folder.shows("requests -o jsonl", r#""route":"GET /search""#)).await;
    })
    .await;
}
