//! Wards that share a release with the site, and those that only share its link.

use super::*;

const FOLLOWS: &str = "release_with = 'web'";

/// The most processes that have run at a time, and the fewest after the first of them had ended.
fn most_and_fewest(notes: &[Note]) -> (i32, i32) {
    let counts = Vec::from_iter(notes.iter().scan(0, |running, note| {
        *running += if note.starts { 1 } else { -1 };
        Some(*running)
    }));
    let first_end = notes.iter().position(|it| !it.starts).unwrap();
    (*counts.iter().max().unwrap(), *counts[first_end..].iter().min().unwrap())
}

#[tokio::test]
async fn workers_get_a_release_one_at_a_time_between_its_trial_and_its_roll_and_go_back_with_it() {
    with_folder(async |folder| {
        let wards = [
            folder.site_ward(""),
            folder.worker("clock", FOLLOWS),
            folder.worker("mail", &format!("{FOLLOWS}\ncopies = 2")),
        ];
        let (up, web) = folder.first_up(&wards, 4).await;
        folder.release("2", &[]);
        let report = folder.passes(&web).await;
        let steps = ["share of the calls", "replacing clock", "replacing mail", "replacing the copies"];
        assert!(steps.map(|step| report.find(step).expect(&report)).is_sorted(), "{report}");
        assert!(report.contains("Released with it: clock") && !report.contains("Note:"), "{report}");
        folder.runs("clock", &["2"]).await;
        folder.runs("mail", &["2", "2"]).await;
        assert_eq!(most_and_fewest(&folder.notes("clock")), (1, 0));
        assert_eq!(most_and_fewest(&folder.notes("mail")), (2, 1));
        assert!(folder.ok("status").await.contains("all well"));

        let (exit, refusal) = folder.run("deploy mail -y").await;
        assert!(exit == 2 && refusal.contains("wardkeep deploy web"), "{refusal}");

        folder.ok("deploy web --undo -y").await;
        folder.runs("mail", &["1", "1"]).await;
        folder.ok("ward restart clock -y").await;
        folder.runs("clock", &["1"]).await;
        let (_up, web) = folder.restart_up(up, 4).await;
        assert_eq!(web.ok("POST /release").await, "1");
        folder.runs("clock", &["1"]).await;
        folder.runs("mail", &["1", "1"]).await;
    })
    .await;
}

#[tokio::test]
async fn a_worker_that_crashes_fails_the_deploy_and_no_worker_gets_a_release_that_fails_its_trial() {
    with_folder(async |folder| {
        let wards = [folder.site_ward(""), folder.worker("mail", &format!("{FOLLOWS}\ncopies = 2"))];
        let (_up, web) = folder.first_up(&wards, 3).await;
        let before = folder.runs("mail", &["1", "1"]).await;
        folder.release("2", &["broken"]);
        assert!(!folder.is_stopped(&web).await.contains("real tasks"));
        folder.crash("mail").await;
        folder.runs("mail", &["1", "1"]).await;
        assert!(folder.notes("mail").iter().all(|it| it.release == "1"));
        assert!(lives(before[1].pid));

        folder.release("3", &["crashes"]);
        let report = folder.is_stopped(&web).await.replace('\n', " ");
        assert!(
            report.contains("main/mail has failed") && report.contains("may have handled real tasks"),
            "{report}"
        );
        folder.runs("mail", &["1", "1"]).await;
        assert_eq!(web.ok("POST /release").await, "1");

        folder.release("4", &[]);
        let crash = async {
            folder.shows("status", "is watched until").await;
            // One crash may be an accident.
            for _ in 0..2 {
                folder.runs("mail", &["4", "4"]).await;
                folder.crash("mail").await;
            }
        };
        let ((exit, report), ()) = tokio::join!(folder.deploy(&web, "--watch 2m"), crash);
        assert!(exit == 1 && report.contains("after the rollout"), "{report}");
        folder.runs("mail", &["1", "1"]).await;
        assert_eq!(web.ok("POST /release").await, "1");
    })
    .await;
}

#[tokio::test]
async fn a_worker_without_the_key_is_left_alone_and_named_and_the_advice_works() {
    with_folder(async |folder| {
        let (_up, web) = folder.first_up(&[folder.site_ward(""), folder.worker("mail", "")], 1).await;
        let before = folder.runs("mail", &["1"]).await;
        folder.release("2", &[]);
        assert!(folder.passes(&web).await.contains("Note: mail on main runs current -> 1"));
        assert!(folder.ok("status").await.contains("add release_with = \"web\""));
        assert!(lives(before[0].pid));

        folder.release("3", &["broken"]);
        folder.is_stopped(&web).await;
        folder.crash("mail").await;
        folder.runs("mail", &["3"]).await;
        folder.shows("status", "current -> 3, which was rejected").await;
        assert_eq!(folder.run("status").await.0, 1);

        folder.write(&[folder.site_ward(""), folder.worker("mail", FOLLOWS)].concat());
        folder.ok("config apply -y").await;
        folder.runs("mail", &["2"]).await;
        assert!(!folder.ok("status").await.contains("mail on main"));
    })
    .await;
}

#[tokio::test]
async fn before_the_first_deploy_a_crash_keeps_the_release_and_a_restart_takes_the_files() {
    with_folder(async |folder| {
        let wards = [folder.site_ward(""), folder.worker("mail", FOLLOWS), folder.worker("other", "")];
        let (_up, web) = folder.first_up(&wards, 2).await;
        folder.runs("other", &["1"]).await;
        folder.runs("mail", &["1"]).await;
        folder.release("2", &[]);
        let pid = web.ok("POST /pid").await.parse().unwrap();
        signal(pid, Signal::SIGKILL);
        until(|| !lives(pid)).await;
        folder.crash("mail").await;
        folder.crash("other").await;
        folder.runs("mail", &["1"]).await;
        folder.runs("other", &["2"]).await;
        folder.site.until(|fleet| fleet.wards.iter().all(|it| it.incarnation == 2).then_some(())).await;
        folder.ready_copies(2).await;
        assert_eq!(web.ok("POST /release").await, "1");

        folder.ok("ward restart web mail -y").await;
        assert_eq!(web.ok("POST /release").await, "2");
        folder.runs("mail", &["2"]).await;
    })
    .await;
}

#[tokio::test]
async fn an_earlier_undo_is_not_taken_for_one_of_a_restart_that_has_no_copy_yet() {
    with_folder(async |folder| {
        let (_up, web) = folder.first_up(&[folder.site_ward("")], 1).await;
        folder.release("2", &[]);
        folder.passes(&web).await;
        folder.ok("deploy web --undo -y").await;

        folder.release("3", &[]);
        folder.site.write("3/app.py", "import time; time.sleep(1000)");
        folder.ok("ward stop web -y").await;
        folder.ok("ward restart web -y --detach").await;
        folder.shows("ward show web", ", starting").await;
        let (exit, refusal) = folder.run("deploy web --undo -y").await;
        assert!(exit == 2 && refusal.contains("no deploy to undo"), "{refusal}");
    })
    .await;
}

#[tokio::test]
async fn a_migration_that_has_failed_does_not_keep_the_last_good_release_from_starting() {
    with_folder(async |folder| {
        let migrate = "'test ! -e bad-migration'";
        let wards = [
            folder.site_ward(&format!("after = ['migrate']\nrelease_command = {migrate}")),
            folder.in_release("migrate", migrate, "restart = 'transient'"),
        ];
        let (up, web) = folder.first_up(&wards, 1).await;
        folder.release("2", &["bad-migration"]);
        folder.is_stopped(&web).await;
        let (_up, web) = folder.restart_up(up, 1).await;
        assert_eq!(web.ok("POST /release").await, "1");
        assert!(folder.ok("run migrate -- pwd -P").await.ends_with("/1\n"));
        // An operator still gets what is in the files.
        folder.run("ward start migrate -y").await;
        folder.shows("explain migrate", "exit status: 1").await;
    })
    .await;
}

#[tokio::test]
async fn copies_that_get_no_calls_are_scaled_probed_and_kept_through_an_upgrade() {
    with_folder(async |folder| {
        let probe =
            "probe = { command = ['test', '!', '-e', '../ill'], interval = '100ms' }\npulse_timeout = '3s'";
        let (_up, _web) = folder.first_up(&[folder.site_ward(""), folder.worker("mail", probe)], 1).await;
        folder.runs("mail", &["1"]).await;
        for copies in [3, 2] {
            folder.write(
                &[folder.site_ward(""), folder.worker("mail", &format!("{probe}\ncopies = {copies}"))]
                    .concat(),
            );
            folder.ok("config apply -y").await;
            folder.runs("mail", &vec!["1"; copies]).await;
        }
        assert_eq!(folder.notes("mail").iter().filter(|it| it.starts).count(), 4);

        let before = folder.runs("mail", &["1", "1"]).await;
        folder.ok("upgrade -y").await;
        folder.crash("mail").await;
        assert_eq!(folder.runs("mail", &["1", "1"]).await[0].pid, before[1].pid);

        folder.site.write("ill", "");
        until(|| !lives(before[1].pid)).await;
        fs::remove_file(folder.site.path("ill")).unwrap();
        folder.runs("mail", &["1", "1"]).await;
        folder.ok("ward stop mail -y").await;
        folder.runs("mail", &[]).await;
    })
    .await;
}

#[tokio::test]
async fn an_undo_gives_workers_the_release_of_the_site_also_if_they_were_stopped_or_behind() {
    with_folder(async |folder| {
        let wards = [
            folder.site_ward(""),
            folder.worker("clock", FOLLOWS),
            folder.worker("mail", &format!("{FOLLOWS}\ncopies = 2")),
        ];
        let (_up, web) = folder.first_up(&wards, 4).await;
        let before = folder.runs("mail", &["1", "1"]).await;
        folder.ok("ward restart mail -y").await;
        assert!(!before.iter().any(|it| lives(it.pid)));
        folder.ok("ward stop mail -y").await;
        assert!(!folder.ok("ward show mail").await.contains("2 of 2"));

        folder.release("2", &[]);
        folder.ok("ward restart web -y").await;
        folder.shows("status", "wardkeep ward restart main/clock").await;
        folder.release("3", &[]);
        folder.passes(&web).await;
        folder.runs("mail", &[]).await;
        folder.ok("deploy web --undo -y").await;
        folder.ok("ward start mail -y").await;
        folder.runs("mail", &["2", "2"]).await;
        folder.runs("clock", &["2"]).await;
    })
    .await;
}
