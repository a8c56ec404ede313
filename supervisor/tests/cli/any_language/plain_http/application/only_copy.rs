//! A program that cannot run twice, under default settings. `.ci/run histories` has more such programs.

use super::*;

impl Folder {
    fn counter_release(&self, name: &str, files: &[&str]) {
        self.release(name, files);
        self.site.write(&format!("{name}/app.py"), include_str!("counter.py"));
    }

    async fn up_counter(&self, keys: &str) -> (Process, Web) {
        self.password("first-secret");
        self.counter_release("1", &[]);
        self.write(&self.site_ward(keys).replace(", stop_first = false", ""));
        self.up_web("", 1).await
    }

    /// Runs a command while a visitor counts. No request may fail, and no count may be lost.
    async fn run_while_counting(&self, web: &Web, line: &str) -> (i32, String) {
        let is_over = std::cell::Cell::new(false);
        let visit = async {
            let mut count: u64 = web.ok("POST /").await.parse().unwrap();
            let mut is_last = false;
            while !is_last {
                is_last = is_over.get();
                let next: u64 = web.ok("POST /").await.parse().unwrap();
                assert_eq!(next % 1000, count % 1000 + 1, "{line}");
                count = next;
                sleep(Duration::from_millis(100)).await;
            }
        };
        let command = async {
            let ended = self.run(line).await;
            is_over.set(true);
            ended
        };
        tokio::join!(command, visit).0
    }
}

#[tokio::test]
async fn its_state_outlasts_a_restart_a_new_secret_and_a_deploy_with_a_migration() {
    with_folder(async |folder| {
        let migration = format!("release_command = '{} -B app.py migrate'", folder.python);
        let (_up, web) = folder.up_counter(&migration).await;
        assert_eq!(folder.run_while_counting(&web, "ward restart web -y").await.0, 0);
        folder.password("second-secret");
        assert_eq!(folder.run_while_counting(&web, "config apply -y").await.0, 0);

        folder.counter_release("2", &[]);
        let (exit, report) = folder.run_while_counting(&web, "deploy web -y").await;
        assert!(exit == 0 && report.contains("serve.stop_first = false"), "{report}");
        assert!(report.contains("migrating with ${PASSWORD}"), "{report}");
        assert_eq!(web.ok("GET /").await, "2");
        assert_eq!(web.ok("POST /").await.parse::<u64>().unwrap() / 1000, 1, "the migration has run once");
    })
    .await;
}

#[tokio::test]
async fn a_broken_release_goes_back_and_its_password_is_not_shown() {
    with_folder(async |folder| {
        let (_up, web) = folder.up_counter("").await;
        for (flaw, why) in [("crashes", "cannot log in with ${PASSWORD}"), ("pages-fail", "500")] {
            folder.counter_release(flaw, &[flaw]);
            let (exit, report) = folder.run_while_counting(&web, "deploy web -y").await;
            assert!(exit == 1 && report.contains(why), "{report}");
            assert_eq!(web.ok("GET /").await, "1");
        }
        for line in ["status -o json", "events -o json", "error ls -o json"] {
            assert!(!folder.run(line).await.1.contains("first-secret"), "{line}");
        }
    })
    .await;
}

#[tokio::test]
async fn the_watch_undoes_a_release_whose_writes_fail_but_not_while_the_database_is_down() {
    with_folder(async |folder| {
        let (_up, web) = folder.up_counter("").await;
        let write = async || _ = web.ask("POST /").await;
        folder.counter_release("2", &["writes-fail"]);
        folder.ok("deploy web -y").await;
        with_visitor(write, folder.shows("events", "the earlier release runs again")).await;
        assert_eq!(web.ok("GET /").await, "1");

        // A method that fails when a deploy begins is not held against it.
        let works = |it: &v1::CallResults| it.failed_in_a_row == 0;
        folder
            .site
            .until(|fleet| fleet.wards[0].results.as_ref()?.methods.iter().all(works).then_some(()))
            .await;
        folder.counter_release("3", &[]);
        folder.ok("deploy web -y").await;
        folder.site.write("no-database", "");
        with_visitor(write, folder.shows("events", "it stays, because")).await;
        poll_until(ms(100), async || web.ok("GET /").await == "3").await;
    })
    .await;
}

#[tokio::test]
async fn a_deploy_whose_writes_fail_from_the_start_does_not_report_success() {
    with_folder(async |folder| {
        let (_up, web) = folder.up_counter("").await;
        folder.counter_release("2", &["writes-fail"]);
        let write = async || {
            web.ask("POST /").await;
            sleep(Duration::from_millis(250)).await;
        };
        let (exit, report) = with_visitor(write, folder.run("deploy web -y")).await;
        assert_eq!(exit, 1, "{report}");
        assert_eq!(web.ok("GET /").await, "1");
    })
    .await;
}

#[tokio::test]
async fn variables_that_cannot_be_read_stop_no_copy_and_lose_no_release() {
    with_folder(async |folder| {
        let (up, web) = folder.up_counter("").await;
        folder.password("\"open");
        let (exit, text) = folder.run_while_counting(&web, "ward restart web -y").await;
        assert!(exit == 1 && text.contains("PASSWORD"), "{text}");

        folder.password("first-secret");
        folder.ok("ward restart web -y").await;
        folder.counter_release("2", &[]);
        folder.ok("deploy web -y").await;
        folder.password("\"open");
        folder.run_while_counting(&web, "ward restart web -y").await;
        folder.password("first-secret");
        folder.counter_release("3", &[]);
        let (_up, web) = folder.restart_up(up, 1).await;
        assert_eq!(web.ok("GET /").await, "2");
    })
    .await;
}

#[tokio::test]
async fn mended_variables_start_a_quarantined_ward() {
    with_folder(async |folder| {
        let (_up, web) = folder.up_counter("").await;
        folder.password("wrong");
        assert_eq!(folder.run("config apply -y").await.0, 1);
        folder.shows("ward ls", "quarantined").await;
        folder.password("second-secret");
        folder.ok("config apply -y").await;
        assert_eq!(web.ok("GET /").await, "1");
    })
    .await;
}

#[tokio::test]
async fn a_failure_during_the_stop_is_reported() {
    with_folder(async |folder| {
        let (mut up, _web) = folder.up_counter("").await;
        folder.site.write("full-disk", "");
        let restarted = folder.run("ward restart web -y").await.1;
        assert!(restarted.contains("the count cannot be saved"), "{restarted}");
        let (stopped, _) = tokio::join!(folder.run("down"), up.ended());
        assert!(stopped.1.contains("the count cannot be saved"), "{stopped:?}");
    })
    .await;
}

#[tokio::test]
async fn the_projects_folder_has_no_variables_and_an_old_project_is_told_once_what_changes() {
    with_folder(async |folder| {
        let (up, _web) = folder.up_counter("").await;
        folder.counter_release("2", &[]);
        folder.ok("deploy web -y").await;
        let mut grep = tokio::process::Command::new("grep");
        let found =
            grep.args(["-rl", "first-secret", &folder.site.path(".wardkeep")]).output().await.unwrap();
        assert_eq!(found.status.code(), Some(1), "{found:?}");

        let told = folder.site.path(".wardkeep/changed-defaults");
        assert_eq!(fs::read_to_string(&told).unwrap(), "");
        fs::remove_file(&told).unwrap();
        let (_up, web) = folder.restart_up(up, 1).await;
        assert_eq!(web.ok("GET /").await, "2");
        assert!(fs::read_to_string(&told).unwrap().contains("write serve.stop_first = false"));
    })
    .await;
}
