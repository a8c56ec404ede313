//! `run`, schedules that start wards, `init` with a Procfile, `logs` of all wards, and `down`.

use super::*;

impl Folder {
    async fn release_and_password_of(&self, ward: &str) -> String {
        let mut command = self.command(&format!("run {ward} -- sh -c"));
        let output = command.arg("echo $(basename $(pwd -P)) $PASSWORD; exit 42").output().await.unwrap();
        assert_eq!(output.status.code(), Some(42), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }
}

#[tokio::test]
async fn a_command_gets_the_release_that_runs_and_not_the_one_in_the_files() {
    with_folder(async |folder| {
        folder.password("first-secret");
        folder.release("1", &[]);
        folder.write(&[folder.site_ward(""), folder.worker("other", "")].concat());
        assert_eq!(folder.release_and_password_of("web").await, "1 first-secret");

        let (mut up, web) = folder.up_web("", 1).await;
        folder.runs("other", &["1"]).await;
        folder.release("2", &["broken"]);
        assert_eq!(folder.release_and_password_of("web").await, "1 first-secret");
        assert_eq!(folder.release_and_password_of("other").await, "1 first-secret");
        folder.is_stopped(&web).await;
        folder.password("not-applied");
        assert_eq!(folder.release_and_password_of("web").await, "1 first-secret");

        assert_eq!(folder.run("run web -- no-such-program").await.0, 127);
        let (exit, text) = folder.run("run wbe -- true").await;
        assert!(exit == 2 && text.contains("it has web, other"), "{text}");
        tokio::join!(folder.ok("down"), up.ended());
        assert_eq!(folder.release_and_password_of("web").await, "1 first-secret");
        assert!(folder.ok("down").await.contains("not up"));
    })
    .await;
}

#[tokio::test]
async fn a_schedule_starts_its_ward_without_overlap_in_the_live_release_and_a_failure_is_an_alarm() {
    with_folder(async |folder| {
        let script = r#"
            mkdir ../lock || echo overlap >> ../runs
            basename $(pwd -P) >> ../runs; echo saved; sleep 1.5; rmdir ../lock; test ! -e ../disk-is-full"#;
        let backup =
            folder.in_release("backup", &format!("['sh', '-c', {script:?}]"), "release_with = 'web'");
        let schedule = "[[supervisor.schedule]]\nname = 'often'\nward = 'backup'\ncron = '* * * * * *'\n";
        let (_up, web) = folder.first_up(&[folder.site_ward(""), backup, schedule.to_owned()], 1).await;
        until(|| folder.site.lines("runs").len() >= 2).await;
        folder.release("2", &[]);
        let before = folder.site.lines("runs").len();
        until(|| folder.site.lines("runs").len() > before + 1).await;
        assert!(folder.site.lines("runs").iter().all(|it| it == "1"), "{:?}", folder.site.lines("runs"));
        assert!(folder.ok("ward logs backup").await.contains("saved"));
        assert!(folder.ok("job ls -o name").await.trim().is_empty());

        folder.passes(&web).await;
        until(|| folder.site.lines("runs").last().unwrap() == "2").await;
        folder.site.write("disk-is-full", "");
        folder.shows("job schedules", "often fails: sh ended with exit status: 1").await;
        // `status` reads a snapshot, which comes a moment later.
        folder.shows("status", "often fails").await;
        assert_eq!(folder.run("status").await.0, 1);
        fs::remove_file(folder.site.path("disk-is-full")).unwrap();
        while folder.run("status").await.0 != 0 {}
        assert!(!folder.site.lines("runs").contains(&"overlap".to_owned()));
    })
    .await;
}

#[tokio::test]
async fn down_lets_a_scheduled_command_finish_and_call_the_site() {
    with_folder(async |folder| {
        let script = r#"
import os, pathlib, time, urllib.request
pathlib.Path("../begun").touch()
while not os.path.exists("../go"): time.sleep(0.05)
request = urllib.request.Request(f"http://{os.environ['WARDKEEP_PROXY']}/release", b"", {"Host": "web"})
pathlib.Path("../finished").write_bytes(urllib.request.urlopen(request).read())"#;
        let report = folder.in_release(
            "report",
            &format!("[{:?}, '-c', {script:?}]", folder.python),
            "grace = '10ms'",
        );
        let schedule = "[[supervisor.schedule]]\nname = 'often'\nward = 'report'\ncron = '* * * * * *'\n";
        let (mut up, _web) = folder.first_up(&[folder.site_ward(""), report, schedule.to_owned()], 1).await;
        until(|| fs::exists(folder.site.path("begun")).unwrap()).await;

        let finish = async {
            folder.shows("status -o json", "a scheduled command").await;
            folder.site.write("go", "");
        };
        tokio::join!(folder.ok("down"), finish, up.ended());
        assert_eq!(folder.site.lines("finished"), ["1"]);
    })
    .await;
}

#[tokio::test]
async fn a_procfile_serves_after_two_commands_and_the_logs_of_all_wards_are_merged() {
    with_folder(async |folder| {
        fs::remove_file(folder.site.path("wardkeep.toml")).unwrap();
        folder.password("first-secret");
        folder.release("1", &[]);
        let procfile = format!(
            "release: echo migrated\r\nweb: MODE=live {} -B app.py $PORT\r\nworker: sh worker.sh worker\r\n",
            folder.python
        );
        folder.site.write("current/Procfile", &procfile);
        folder.ok("init").await;
        let written = fs::read_to_string(folder.site.path("wardkeep.toml")).unwrap();
        assert!(!written.contains("first-secret"), "{written}");
        folder.write(&written);

        let (mut up, web) = folder.up_web("", 2).await;
        assert_eq!(web.ok("POST /MODE").await, "live");
        assert_eq!(folder.runs("worker", &["1"]).await[0].password, "first-secret");
        let (_, logs) = folder.shows("logs", "worker has started").await;
        let names = Vec::from_iter(logs.lines().map(|line| line.split(' ').next().unwrap()));
        assert_eq!(names, ["release", "worker"], "{logs}");

        let mut following = Process::start(folder.command("logs -f -o name").stdout(Stdio::piped()));
        assert_eq!(
            [following.out.next().await, following.out.next().await],
            ["migrated", "worker has started"]
        );
        folder.ok("ward start release -y").await;
        assert_eq!(following.out.next().await, "migrated");

        // A second signal would cut off the worker.
        tokio::join!(folder.ok("down"), folder.ok("down"), up.ended());
        assert!(!folder.notes("worker").last().unwrap().starts);
    })
    .await;
}
