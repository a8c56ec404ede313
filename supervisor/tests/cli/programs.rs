//! Programs as docker-compose and systemd run them: variables from files, probes, users, a memory limit, output on disk.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Stdio};

use nix::sys::signal::Signal;
use wardkeep_kit::{CommandLine, Postgres, Process, free_address, installed, signal, until};

use crate::binary::{self, Site, within};

/// A supervisor and a folder for its nodes.
struct Lab {
    site: Site,
    _supervisor: Process,
}

impl CommandLine for Lab {
    /// In the output, each run of white space is one space.
    async fn run(&self, line: &str) -> (i32, String) {
        let (code, text) = self.site.run_line(line).await;
        (code, Vec::from_iter(text.split_whitespace()).join(" "))
    }
}

impl Lab {
    async fn start() -> Self {
        let site = Site::empty();
        site.write_supervisor("");
        Self { _supervisor: site.supervisor(&[]).await, site }
    }

    fn serve(&self, name: &str) -> tokio::process::Command {
        let mut command =
            binary::serve(&["node", "--name", name, "--config", "node.toml", "--listen", "127.0.0.1:0"]);
        command.args(["--supervisor", &self.site.uri()]).current_dir(self.site.dir.path());
        command
    }

    fn node(&self, name: &str, file: &str) -> Process {
        self.site.write("node.toml", file);
        Process::start(self.serve(name).env("WHO", name).stderr(Stdio::null()))
    }

    async fn runs(&self, ward: &str, incarnation: u64) {
        self.site.view().await.runs("n", ward, incarnation).await;
    }
}

fn ward(name: &str, script: &str, keys: &str) -> String {
    format!("[[ward]]\nname = {name:?}\ncommand = ['sh', '-c', {script:?}]\n{keys}\n")
}

#[tokio::test]
async fn an_env_file_is_read_at_each_start_and_config_apply_shows_no_value() {
    within(async {
        let lab = Lab::start().await;
        lab.site.write("app.env", "# settings\r\nexport TOKEN=\"secret-1 of $WHO\"\r\nMODE=file\r\n");
        let keys = "env_file = ['app.env', { path = 'absent.env', required = false }]\nenv = { MODE = '${MODE:-env}' }";
        let file = "interpolate = true\n".to_owned() + &ward("app", "echo $$TOKEN, $$MODE >>seen; exec sleep 600", keys);
        let _node = lab.node("n", &file);
        until(|| lab.site.lines("seen").len() == 1).await;
        lab.runs("app", 1).await;

        lab.site.write("app.env", "TOKEN=secret-2\nMODE=file");
        assert_eq!(lab.run("ward restart app -y").await.0, 0);
        until(|| lab.site.lines("seen").len() == 2).await;

        lab.site.write("app.env", "MODE=file\nTOKEN='secret-3");
        let (code, text) = lab.run("config apply n -y").await;
        assert!(code != 0 && text.contains("node.toml:5: ward app: env_file: app.env:2: TOKEN: the closing ' is missing"), "{text}");

        lab.site.write("app.env", "TOKEN=secret-3");
        let (code, text) = lab.run("config apply n -y").await;
        assert!(code == 0 && text.contains("ward app: env.TOKEN has changed (restarts)"), "{text}");
        until(|| lab.site.lines("seen").len() == 3).await;
        assert_eq!(lab.site.lines("seen"), ["secret-1 of n, env", "secret-2, env", "secret-3, env"]);
        assert!(!(text + &lab.run("events").await.1).contains("secret"));
    })
    .await;
}

#[tokio::test]
async fn a_program_is_ready_when_its_probe_succeeds_and_is_restarted_when_that_ends() {
    if !installed("python3") {
        return;
    }
    within(async {
        let lab = Lab::start().await;
        let web = |name: &str, probe: &str| {
            let address = free_address();
            let script = format!("echo $$ >{name}.pid; exec python3 -m http.server --bind {}", address.replace(':', " "));
            ward(name, &script, &format!("grace = '1s'\nprobe = {{ {}, interval = '100ms', timeout = '1s' }}", probe.replace('@', &address)))
        };
        let file = [
            web("http", "http = 'http://@/ok'"),
            web("address", "address = 'http://@/ok'"),
            web("tcp", "tcp = '@'"),
            ward("command", "exec sleep 600", "env = { FILE = 'ok' }\nprobe = { command = ['sh', '-c', 'cat $FILE'], interval = '100ms', timeout = '1s' }"),
        ];
        let _node = lab.node("n", &file.concat());
        lab.runs("tcp", 1).await;
        lab.shows("ward show http", "/ok) says: 404 Not Found").await;
        lab.shows("ward show command", "(sh) says: cat: ok: No such file or directory (exit status: 1)").await;
        lab.site.write("ok", "");
        for ward in ["http", "address", "command"] {
            lab.runs(ward, 1).await;
        }
        signal(lab.site.lines("http.pid")[0].parse().unwrap(), Signal::SIGSTOP);
        lab.runs("http", 2).await;
        fs::remove_file(lab.site.path("ok")).unwrap();
        lab.site.view().await.ward("n", "command", |ward| ward.incarnation == 2).await;
    })
    .await;
}

#[tokio::test]
async fn a_program_over_its_memory_is_stopped_in_order_and_explain_says_why() {
    within(async {
        let lab = Lab::start().await;
        let script = "trap 'echo in order >stopped; exit' TERM; [ -e stopped ] || big=$(head -c 40000000 /dev/zero | tr '\\0' x); sleep 600 & wait";
        let _node = lab.node("n", &ward("leak", script, "max_memory = '30MiB'"));
        lab.runs("leak", 2).await;
        assert_eq!(lab.site.lines("stopped"), ["in order"]);
        lab.shows("explain leak", "MiB of memory, and its max_memory is 30 MiB").await;
    })
    .await;
}

#[tokio::test]
async fn shared_pages_count_once_for_max_memory_and_a_mapped_file_does_not_count() {
    if !installed("python3") {
        return;
    }
    within(async {
        let lab = Lab::start().await;
        let forks = "data = b'x' * (30 << 20)\nos.fork()\nos.fork()";
        // Not in the temporary folder: that may be a tmpfs, whose pages are shared memory.
        let index = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        index.as_file().set_len(100 << 20).unwrap();
        let maps = format!(
            "f = open({:?})\nm = mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ)\nm[::4096]",
            index.path()
        );
        let shares = "m = mmap.mmap(-1, 100 << 20)\nm[::4096] = b'x' * 25600";
        // These begin when the others are as large as they get.
        let later = "while not os.path.exists('go'): time.sleep(0.05)";
        let programs = [
            ("forks", forks.to_owned()),
            ("maps", maps),
            ("writes", format!("{later}\nos.fork()\nos.fork()\ndata = b'x' * (30 << 20)")),
            ("shares", format!("{later}\n{shares}")),
        ];
        let mut file = String::new();
        for (name, code) in programs {
            lab.site.write(
                &format!("{name}.py"),
                &format!("import mmap, os, time\n{code}\nopen('{name}', 'w')\ntime.sleep(600)"),
            );
            file += &ward(
                name,
                &format!("exec python3 {name}.py"),
                "max_memory = '90MiB'\nrestart = 'temporary'",
            );
        }
        let _node = lab.node("n", &file);
        until(|| ["forks", "maps"].iter().all(|name| fs::exists(lab.site.path(name)).unwrap())).await;
        lab.site.write("go", "");
        for name in ["writes", "shares"] {
            lab.shows(&format!("explain {name}"), "and its max_memory is 90 MiB").await;
        }
        assert_eq!(lab.run("ward ls --state running -o name").await.1, "n/forks n/maps");
    })
    .await;
}

#[tokio::test]
async fn what_works_but_is_doubtful_gets_a_warning_with_file_and_line() {
    let site = Site::empty();
    site.write("app.env", "A=1\nPASSWORD=north$wind42\n");
    for (daemon, file, says) in [
        (
            "node",
            "[[ward]]\nname = 'w'\ncommand = ['true']\nenv_file = 'app.env'",
            "ward w: env_file: app.env:2: PASSWORD: a $name in its value is not set",
        ),
        (
            "supervisor",
            "[[schedule]]\nname = 's'\nmethod = 'a.B/C'\ncron = '0/15 0 */2 * mon'",
            "f.toml:4: cron: \"0/15 0 */2 * mon\" runs if either the day or the weekday matches",
        ),
    ] {
        site.write("f.toml", file);
        let mut command =
            binary::serve(&[daemon, "--config", "f.toml", "--check", "--listen", &free_address()]);
        let ran =
            command.env("WARDKEEP_DATA_DIR", "data").current_dir(site.dir.path()).output().await.unwrap();
        let said = String::from_utf8(ran.stderr).unwrap();
        assert!(ran.status.success() && said.contains(says) && !said.contains("wind42"), "{said}");
    }
}

#[tokio::test]
async fn output_outlasts_its_node_and_one_command_follows_all_nodes() {
    within(async {
        let lab = Lab::start().await;
        let file = |word: &str| {
            "output_dir = 'logs'\n".to_owned()
                + &ward("app", &format!("echo {word} $WHO; exec sleep 600"), "")
        };
        let first = lab.node("n", &file("first"));
        until(|| lab.site.lines("logs/n/app.log").len() == 1).await;
        lab.runs("app", 1).await;
        let mut command = binary::wardkeep();
        command.args(["ward", "logs", "app", "-f", "--supervisor", &lab.site.uri()]).stdout(Stdio::piped());
        let mut follower = Process::start(&mut command);
        assert!(follower.out.next().await.ends_with("out first n"));

        first.killed().await;
        let _again = lab.node("n", &file("second"));
        assert!(follower.out.next().await.ends_with("out second n"));
        assert_eq!(lab.run("ward logs app -o name").await, (0, "second n".into()));
        for line in ["ward logs app --since 1d -o name", "ward logs app -n 5 -o name"] {
            assert_eq!(lab.run(line).await, (0, "first n second n".into()));
        }
        assert_eq!(lab.run("ward logs app --since 2999-01-01T00:00:00Z").await, (0, String::new()));

        let other = lab.node("other", &file("third"));
        let line = follower.out.next().await;
        assert!(line.starts_with("other ") && line.ends_with("out third other"), "{line}");
        assert_eq!(
            lab.run("ward logs app --since 1h -o name").await,
            (0, "first n second n third other".into())
        );
        assert_eq!(lab.run("ward logs app --node other -o name").await, (0, "third other".into()));
        other.killed().await;
        let (_, text) = lab.shows("ward logs app -o name", "no output from other").await;
        assert!(text.starts_with("second n"), "{text}");
    })
    .await;
}

#[tokio::test]
async fn what_cannot_work_gets_one_line_with_file_line_and_remedy() {
    let site = Site::empty();
    site.write("bad.env", "A=1\nB 2\n");
    let node = |keys: &str| ("node", format!("[[ward]]\nname = 'w'\ncommand = ['true']\n{keys}"));
    let schedule = |keys: &str| ("supervisor", format!("[[schedule]]\nname = 's'\nmethod = 'a.B/C'\n{keys}"));
    for ((daemon, file), says) in [
        (
            node("env_file = 'bad.env'"),
            "ward w: env_file: bad.env:2: this is not like NAME=value; correct it",
        ),
        (node("env_file = 'no.env'"), "no.env; create it, or correct the path"),
        (node("env_file = 7"), "env_file is a path or a list of paths"),
        (node("user = 'no-such-user'"), "ward w: user: /etc/passwd has no user \"no-such-user\"; create it"),
        (node("max_memory = 512"), "ward w: max_memory is 512 bytes; add a unit"),
        (node("probe = { http = 'https://h/' }"), "ward w: probe: http has no TLS; use"),
        (node("probe = { http = '/healthz' }"), "ward w: probe: http needs a URL"),
        (
            node("probe = { tcp = 'h:1', follow_redirects = true }"),
            "ward w: probe: follow_redirects is for HTTP",
        ),
        (node("probe = { tcp = 'redis' }"), "ward w: probe: tcp needs a host and a port"),
        (
            node("probe = { command = ['no-such-probe'] }"),
            "ward w: probe: there is no program no-such-probe; install it",
        ),
        (node("probe = { tcp = 'h:1', http = 'http://h/' }"), "ward w: probe needs exactly one of"),
        (schedule("cron = '61 * * * *'"), "schedule s: cron \"61 * * * *\" is not valid"),
        (schedule("time_zone = 'Europe/Berln'\ncron = '@daily'"), "did you mean \"Europe/Berlin\"?"),
    ] {
        site.write("f.toml", &file);
        let mut command = binary::serve(&[daemon, "--config", "f.toml", "--check"]);
        let ran =
            command.env("WARDKEEP_DATA_DIR", "data").current_dir(site.dir.path()).output().await.unwrap();
        let said = String::from_utf8(ran.stderr).unwrap();
        assert!(
            said.starts_with("wardkeep: f.toml:4: ") && said.contains(says) && said.lines().count() == 1,
            "{said}"
        );
        assert_eq!(ran.status.code(), Some(2));
    }
}

const STACK: &str = r#"
interpolate = true

[[ward]]
name = "postgres"
command = ["sh", "-ec", "[ -d db/data ] || initdb -D db/data --no-sync; exec postgres -D db/data -k '' -c fsync=off"]
user = "postgres"
env_file = "db.env"
probe = { command = ["pg_isready"] }
stop_signal = "SIGINT"
stop_to = "program"

[[ward]]
name = "migrate"
command = ["sh", "-ec", "psql -c 'CREATE TABLE notes ()'; echo migrate >>order"]
env_file = "db.env"
restart = "transient"
after = ["postgres"]

[[ward]]
name = "web"
command = ["sh", "-ec", "psql -c 'TABLE notes'; echo $$GREETING >>order; exec '${PYTHON}' -m http.server --bind 127.0.0.1 ${WEB_PORT}"]
env_file = ["db.env", "web.env"]
probe = { http = "http://127.0.0.1:${WEB_PORT}/order" }
after = ["migrate"]

[[ward]]
name = "work"
command = ["sh", "-ec", "echo work >>order; exec '${PYTHON}' -B worker.py $$WARDKEEP_ADDRESS"]
serve = true
after = ["web"]

[[ward]]
name = "notifies"
command = ["sh", "-ec", "echo $$(id -un) $$USER $$HOME $$CACHE >/dev/stdout; exec /usr/bin/python3 -c \"$$0\"", """
import os, socket, time
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b'READY=1', os.environ['NOTIFY_SOCKET'])
time.sleep(600)"""]
user = "nobody"
env_file = "cache.env"
notify = true

[[ward]]
name = "serves"
command = ["sh", "-ec", "touch $$WARDKEEP_SOCKET; echo $$(id -un) may bind; exec sleep 600"]
user = "nobody"
serve = true
"#;

#[tokio::test]
async fn a_database_with_its_own_user_a_migration_a_web_app_and_a_service_start_in_order() {
    let Some(python) = wardkeep_kit::python().await else { return };
    let Some(programs) = Postgres::programs().filter(|_| nix::unistd::geteuid().is_root()) else {
        return wardkeep_kit::skip("it needs root and PostgreSQL");
    };
    for _ in 0..wardkeep_kit::scaled(1, 10) {
        within(async {
            let lab = Lab::start().await;
            let (site, port) = (&lab.site, || free_address().replace("127.0.0.1:", ""));
            fs::set_permissions(site.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
            wardkeep_kit::shell(site.dir.path(), "mkdir db; chown postgres db");
            for file in ["worker.py", "work.proto"] {
                fs::copy(
                    format!("{}/../testing/interop/python/{file}", env!("CARGO_MANIFEST_DIR")),
                    site.path(file),
                )
                .unwrap();
            }
            site.write(
                "db.env",
                &format!(
                    "PATH={}:$PATH\nPGHOST=127.0.0.1\nPGPORT={}\nPGUSER=postgres",
                    programs.display(),
                    port()
                ),
            );
            site.write("web.env", "GREETING='web app'");
            site.write("cache.env", "CACHE=$HOME/$USER");
            site.write("node.toml", STACK);
            let mut node = Process::start(
                lab.serve("n").env("PYTHON", &python).env("WEB_PORT", port()).stderr(Stdio::null()),
            );
            lab.runs("work", 1).await;
            assert_eq!(site.lines("order"), ["migrate", "web app", "work"]);
            assert!(site.fleet().await.wards.iter().all(|ward| ward.incarnation == 1));
            lab.shows("call test.Work/Do {}", "text").await;
            lab.runs("notifies", 1).await;
            lab.shows("ward logs notifies", "nobody nobody /nonexistent /nonexistent/nobody").await;
            lab.shows("ward logs serves", "nobody may bind").await;
            node.signal(Signal::SIGTERM);
            assert!(node.ended().await.success());
            assert!(
                !fs::exists(site.path("db/data/postmaster.pid")).unwrap(),
                "the database has stopped in order"
            );
        })
        .await;
    }
}
