//! A machine that is short of memory or files. `.ci/run full_machine` has real limits, and the kernel's kills.

use wardkeep_kit::skip;

use super::{deploys::with_visitor, *};

const APART: [&str; 2] = ["--map-root-user", "--mount"];

/// Whether a process can get a `/proc/meminfo` of our making.
async fn can_fake_memory() -> bool {
    let mut unshare = tokio::process::Command::new("unshare");
    let tried = unshare.args(APART).args(["mount", "--bind", "/dev/null", "/proc/meminfo"]).output().await;
    let works = tried.is_ok_and(|it| it.status.success());
    if !works {
        skip("unshare cannot make a namespace for mounts");
    }
    works
}

impl Folder {
    /// Starts `up` through another command, which ends with `exec "$@"`.
    async fn up_behind(&self, words: &[&str], copies: u64) -> (Process, Web) {
        self.site.write("web.py", include_str!("web.py"));
        let usual = self.command("up --listen 127.0.0.1:0");
        let usual = usual.as_std();
        let mut command = tokio::process::Command::new(words[0]);
        command.args(&words[1..]).arg("sh").arg(usual.get_program()).args(usual.get_args());
        command.envs(usual.get_envs().filter_map(|(name, value)| Some((name, value?))));
        self.start_web(command.current_dir(self.site.dir.path()).stdin(Stdio::null()), copies).await
    }

    /// Each start of a copy notes how many of them run. Only the one who stops a copy gets its memory back.
    async fn up_on_full_machine(&self, keys: &str, copies: u64) -> (Process, Web) {
        let meminfo =
            |free| format!("printf 'MemTotal: 1048576 kB\\nMemAvailable: {free:7} kB\\n' 1<>meminfo");
        let script = format!(
            "touch running.$$; set -- running.*; echo $# >>starts; {}\n\
             trap : TERM; {} -B web.py; rm running.$$; {}",
            meminfo(4_096),
            self.python,
            meminfo(500_000)
        );
        self.site.write("start.sh", &script);
        self.site.write("meminfo", "MemTotal: 1048576 kB\nMemAvailable:  500000 kB\n");
        self.write(&format!(
            "[[ward]]\nname = 'web'\ncommand = 'sh start.sh'\nserve = {{ protocol = 'http', stop_first = false }}\n{keys}\n"
        ));

        let mount = "mount --bind meminfo /proc/meminfo && exec \"$@\"";
        self.up_behind(&["unshare", APART[0], APART[1], "sh", "-c", mount], copies).await
    }

    fn most_at_once(&self) -> u32 {
        fs::read_to_string(self.site.path("starts"))
            .unwrap()
            .lines()
            .map(|it| it.parse().unwrap())
            .max()
            .unwrap()
    }
}

#[tokio::test]
async fn without_memory_for_another_copy_a_restart_and_a_deploy_stop_one_first_and_say_so() {
    if !can_fake_memory().await {
        return;
    }
    with_folder(async |folder| {
        let (_up, web) = folder.up_on_full_machine("copies = 2", 2).await;
        folder.shows("status", "is short of memory: only 4 MiB of the machine's 1024 MiB are free").await;
        let before = web.ok("POST /pid").await.parse().unwrap();
        with_visitor(async || _ = web.ok("GET /search").await, folder.ok("ward restart web -y")).await;
        assert!(!lives(before) && folder.ok("ward show web").await.contains("2 of 2"));
        folder.shows("explain web", "  copy 1 is stopped before the next one starts").await;

        let deploy = "deploy web -y --warm-up 0s --calls 10 --expect-change *:@latency";
        let report = with_visitor(async || _ = web.ok("GET /search").await, folder.ok(deploy)).await;
        assert!(report.contains("One old copy on main is stopped first"), "{report}");
        assert_eq!(folder.most_at_once(), 2);
    })
    .await;
}

#[tokio::test]
async fn the_only_copy_is_stopped_first_only_with_the_flag_that_the_refusal_names() {
    if !can_fake_memory().await {
        return;
    }
    with_folder(async |folder| {
        let (_up, web) = folder.up_on_full_machine("", 1).await;
        folder.shows("ward show web -o json", "a copy needs about").await;
        let before = web.ok("POST /pid").await;
        let file = fs::read_to_string(folder.site.path("wardkeep.toml")).unwrap();
        for (line, flag) in [
            ("ward restart web", "--stop-first"),
            ("deploy web", "--ignore-memory"),
            ("config apply", "--stop-first"),
        ] {
            if line == "config apply" {
                folder.site.write("wardkeep.toml", &file.replace("serve =", "env = { A = '1' }\nserve ="));
            }
            let (exit, refusal) = folder.run(&format!("{line} -y")).await;
            assert!(exit == 2 && refusal.contains(flag) && refusal.contains("1024"), "{line}: {refusal}");
        }
        assert_eq!(web.ok("POST /pid").await, before);

        with_visitor(async || _ = web.ok("GET /search").await, folder.ok("config apply -y --stop-first"))
            .await;
        with_visitor(async || _ = web.ok("GET /search").await, folder.ok("ward restart web -y --stop-first"))
            .await;
        assert_ne!(web.ok("POST /pid").await, before);
        assert_eq!(folder.most_at_once(), 1);
    })
    .await;
}

#[tokio::test]
async fn with_memory_to_spare_a_new_copy_starts_beside_the_old_one_and_is_the_first_to_be_killed_for_a_while()
{
    with_folder(async |folder| {
        folder.write(&folder.overlapping_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        let score = |pid: &str| {
            fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).unwrap().trim().parse::<i32>().unwrap()
        };
        let usual = score("self") + 1..1_000;
        let old = web.ok("POST /pid").await;
        assert!(usual.contains(&score(&old)));

        folder.site.write("slow", "");
        let held = Raw::open(&web.0, "POST /search HTTP/1.1\nHost: a\nConnection: close\n\n").await;
        folder.site.until(|fleet| (fleet.wards[0].work_in_progress == 1).then_some(())).await;
        folder.ok("ward restart web -y").await;
        folder.shows("ward show web", &format!("{old}: copy 1, finishing its work")).await;
        let new = web.ok("POST /pid").await;
        assert_eq!(score(&new), 1_000);

        fs::remove_file(folder.site.path("slow")).unwrap();
        assert_eq!(held.reply().await.body, "found");
        until(|| usual.contains(&score(&new))).await;
    })
    .await;
}

#[tokio::test]
async fn callers_that_use_up_the_open_files_are_named_and_keep_nothing_from_being_restarted() {
    with_folder(async |folder| {
        let db = "[[ward]]\nname = 'db'\ncommand = 'sleep 1000'\nprobe = { command = ['true'], interval = '100ms' }\n";
        folder.write(&[folder.overlapping_ward("web", ""), db.to_owned()].concat());
        let (_up, web) = folder.up_behind(&["sh", "-c", "ulimit -n 256 && exec \"$@\""], 1).await;
        folder.site.write("slow", "");
        let mut callers = Vec::new();
        for _ in 0..400 {
            callers.push(Raw::open(&web.0, "POST /search HTTP/1.1\nHost: a\n\n").await);
        }

        folder.shows("status", "is short of open files: wardkeep may open 256").await;
        folder.ok("ward restart web -y").await;
        assert_eq!(folder.incarnation_of("db").await, 1);
        folder.ok("ward restart db -y").await;
        fs::remove_file(folder.site.path("slow")).unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_program_that_has_used_up_its_open_files_is_named() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", ""));
        let (_up, web) = folder.up_behind(&["sh", "-c", "ulimit -Sn 100 && exec \"$@\""], 1).await;
        assert!(!folder.ok("status").await.contains("open files"));
        let pid = web.ok("POST /files").await;
        folder.shows("explain web", &format!("is short of open files: PID {pid} of web has")).await;
    })
    .await;
}

#[tokio::test]
async fn a_probe_that_cannot_start_restarts_nothing_and_one_that_fails_does() {
    with_folder(async |folder| {
        let probe =
            "probe = { command = ['./probe'], interval = '100ms', timeout = '500ms' }\npulse_timeout = '2s'";
        folder.write(
            &[
                folder.web_ward("web", ""),
                format!("[[ward]]\nname = 'db'\ncommand = 'sleep 1000'\n{probe}\n"),
            ]
            .concat(),
        );
        std::os::unix::fs::symlink("/bin/true", folder.site.path("probe")).unwrap();
        let (_up, _web) = folder.up_web("", 1).await;
        let is_running = |ward: &v1::Ward| ward.state() == v1::WardState::Running;
        folder.site.until(|fleet| fleet.wards.iter().all(is_running).then_some(())).await;

        fs::remove_file(folder.site.path("probe")).unwrap();
        folder.shows("ward show db", "its health probe cannot run").await;
        sleep(Duration::from_secs(4)).await;
        assert_eq!(folder.incarnation_of("db").await, 1);

        std::os::unix::fs::symlink("/bin/false", folder.site.path("probe")).unwrap();
        folder.site.until(|fleet| fleet.wards.iter().any(|it| it.incarnation == 2).then_some(())).await;
    })
    .await;
}
