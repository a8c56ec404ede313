//! A whole application: a site, its workers, its secrets and its scheduled commands. `.ci/run application` has a real one.

mod commands;
mod only_copy;
mod secrets;
mod workers;

use super::{deploys::with_visitor, *};

/// Other tests may take the processor from one release and not from the other.
const DEPLOY: &str = "deploy web -y --warm-up 0s --calls 10 --expect-change *:@latency";

/// A line of the workers' log.
#[derive(Clone, Debug)]
struct Note {
    starts: bool,
    name: String,
    release: String,
    pid: u32,
    password: String,
}

impl Folder {
    /// Makes a release with these empty files, and moves the link `current` to it.
    fn release(&self, name: &str, files: &[&str]) {
        fs::create_dir(self.site.path(name)).unwrap();
        self.site.write(&format!("{name}/app.py"), include_str!("app.py"));
        self.site.write(&format!("{name}/worker.sh"), include_str!("worker.sh"));
        files.iter().for_each(|file| self.site.write(&format!("{name}/{file}"), ""));
        self.link(name);
    }

    fn link(&self, release: &str) {
        std::os::unix::fs::symlink(release, self.site.path("next")).unwrap();
        fs::rename(self.site.path("next"), self.site.path("current")).unwrap();
    }

    fn password(&self, password: &str) {
        self.site.write(".env", &format!("PASSWORD={password}\n"));
    }

    fn in_release(&self, name: &str, command: &str, keys: &str) -> String {
        let env_file = self.site.path(".env");
        format!(
            "[[ward]]\nname = '{name}'\ncommand = {command}\ndir = 'current'\nenv_file = {env_file:?}\n{keys}\n"
        )
    }

    fn site_ward(&self, keys: &str) -> String {
        let keys = format!("serve = {{ protocol = 'http', stop_first = false }}\n{keys}");
        self.in_release("web", &format!("'{} -B app.py'", self.python), &keys)
    }

    fn worker(&self, name: &str, keys: &str) -> String {
        self.in_release(name, &format!("'sh worker.sh {name}'"), keys)
    }

    /// Starts release 1 with these wards.
    async fn first_up(&self, wards: &[String], copies: u64) -> (Process, Web) {
        self.password("first-secret");
        self.release("1", &[]);
        self.write(&wards.concat());
        self.up_web("", copies).await
    }

    async fn deploy(&self, web: &Web, flags: &str) -> (i32, String) {
        with_visitor(async || _ = web.ask("GET /").await, self.run(format!("{DEPLOY} {flags}").trim())).await
    }

    async fn passes(&self, web: &Web) -> String {
        let (exit, report) = self.deploy(web, "").await;
        assert_eq!(exit, 0, "{report}");
        report
    }

    async fn is_stopped(&self, web: &Web) -> String {
        let (exit, report) = self.deploy(web, "").await;
        assert_eq!(exit, 1, "{report}");
        report
    }

    fn notes(&self, name: &str) -> Vec<Note> {
        let note = |line: &String| {
            let [what, name, release, pid, password] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let [name, release, password] = [name, release, password].map(str::to_owned);
            Note { starts: what == "start", name, release, pid: pid.parse().unwrap(), password }
        };
        self.site.lines("log").iter().map(note).filter(|it| it.name == name).collect()
    }

    /// Waits until exactly these releases run under a name, and returns their processes.
    async fn runs(&self, name: &str, releases: &[&str]) -> Vec<Note> {
        eventually(ms(50), async || {
            let running =
                Vec::from_iter(self.notes(name).into_iter().filter(|it| it.starts && lives(it.pid)));
            if !running.iter().map(|it| &it.release).eq(releases) {
                return Err(format!("{name} does not run {releases:?}: {running:?}"));
            }
            Ok(running)
        })
        .await
    }

    /// Kills the oldest process of a name, and waits until it is gone.
    async fn crash(&self, name: &str) {
        let pid = self.notes(name).iter().find(|it| it.starts && lives(it.pid)).unwrap().pid;
        signal(pid, Signal::SIGKILL);
        until(|| !lives(pid)).await;
    }

    async fn restart_up(&self, mut up: Process, copies: u64) -> (Process, Web) {
        let (stopped, _) = tokio::join!(self.ok("down"), up.ended());
        assert!(stopped.contains("stopped"), "{stopped}");
        self.up_web("", copies).await
    }
}
