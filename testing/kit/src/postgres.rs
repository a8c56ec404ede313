//! PostgreSQL servers, each in a folder and on a port of its own.

use std::{
    env, fs,
    net::SocketAddr,
    os::unix::{fs::chown, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::Duration,
};

use nix::unistd::{User, geteuid};
use tempfile::TempDir;

use crate::{PATIENCE, free_address, skip};

/// The server ends when its standard input is closed. So it also ends if the test is killed.
const WATCHED: &str = r#""$0" -D data >>log 2>&1 & read -r _; kill -QUIT $!; wait"#;

/// A server with the database `fleet`. The user `wardkeep` needs no password. Dropping this stops it.
#[derive(Debug)]
pub struct Postgres {
    programs: PathBuf,
    dir: TempDir,
    /// Where it listens.
    pub address: SocketAddr,
    server: Option<Child>,
}

impl Postgres {
    /// The folder with PostgreSQL's programs: in `PATH`, or where Debian puts them.
    pub fn programs() -> Option<PathBuf> {
        let path: Vec<_> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
        let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let mut all = path.into_iter().chain(debian.map(|version| version.path().join("bin")));
        all.find(|dir| dir.join("initdb").exists() && dir.join("psql").exists())
    }

    /// Starts one that does not wait for the disk. If PostgreSQL is not installed, the test is [skipped](skip).
    pub fn start() -> Option<Self> {
        let started = Self::start_in(&env::temp_dir(), "fsync = off");
        if started.is_none() {
            skip("PostgreSQL is not installed");
        }
        started
    }

    /// Starts one in a new folder in `parent`, with more lines for `postgresql.conf`. `None` if it is not installed.
    pub fn start_in(parent: &Path, settings: &str) -> Option<Self> {
        let mut new = Self::empty(Self::programs()?, parent);
        new.run(
            "initdb",
            &["-D", "data", "-U", "wardkeep", "--auth=trust", "--no-sync", "-E", "UTF8", "--locale=C"],
        );
        new.configure(settings);
        new.resume();
        new.sql_in("postgres", "CREATE DATABASE fleet");
        Some(new)
    }

    /// Starts a standby that streams from this one. Its name is `standby`.
    pub fn standby(&self, settings: &str) -> Self {
        let mut new = Self::empty(self.programs.clone(), self.dir.path().parent().unwrap());
        let primary = format!("{}?application_name=standby", self.url());
        new.run("pg_basebackup", &["-D", "data", "-d", &primary, "-R", "--checkpoint=fast", "--no-sync"]);
        new.configure(settings);
        new.resume();
        new
    }

    fn empty(programs: PathBuf, parent: &Path) -> Self {
        let dir = tempfile::tempdir_in(parent).unwrap();
        Self::hand_over(dir.path());
        Self { programs, dir, address: free_address().parse().unwrap(), server: None }
    }

    /// Gives a file or folder to the user who runs the servers.
    pub fn hand_over(path: &Path) {
        chown(path, owner().map(|user| user.uid.as_raw()), None).unwrap();
    }

    /// Its data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn configure(&self, settings: &str) {
        let (file, port) = (self.data().join("postgresql.conf"), self.address.port());
        let own = format!(
            "port = {port}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\n{settings}\n"
        );
        fs::write(&file, fs::read_to_string(&file).unwrap() + &own).unwrap();
    }

    /// The URL of its database.
    pub fn url(&self) -> String {
        format!("postgres://wardkeep@{}/fleet", self.address)
    }

    /// Creates another database, and returns its URL.
    pub fn database(&self, name: &str) -> String {
        self.sql(&format!("CREATE DATABASE {name}"));
        format!("postgres://wardkeep@{}/{name}", self.address)
    }

    /// Runs SQL in its database, and returns the rows as `psql -At` prints them.
    pub fn sql(&self, sql: &str) -> String {
        self.sql_in("fleet", sql)
    }

    /// The same in another database.
    pub fn sql_in(&self, database: &str, sql: &str) -> String {
        self.run(
            "psql",
            &["-XAtq", "-d", &format!("postgres://wardkeep@{}/{database}", self.address), "-c", sql],
        )
    }

    /// Changes a setting while it runs.
    pub fn set(&self, name: &str, value: &str) {
        self.sql(&format!("ALTER SYSTEM SET {name} = '{value}'"));
        self.sql("SELECT pg_reload_conf()");
    }

    /// Stops it at once, like a crash.
    pub fn crash(&mut self) {
        if let Some(mut server) = self.server.take() {
            // This closes its standard input first.
            server.wait().unwrap();
        }
    }

    /// Starts it again, and waits until it accepts connections.
    pub fn resume(&mut self) {
        let mut watched = self.command(Path::new("sh"));
        watched.args(["-c", WATCHED]).arg(self.programs.join("postgres")).process_group(0);
        self.server =
            Some(watched.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let mut ask = self.command(&self.programs.join("pg_isready"));
        ask.args([
            "-q",
            "-h",
            "127.0.0.1",
            "-U",
            "wardkeep",
            "-d",
            "postgres",
            "-p",
            &self.address.port().to_string(),
        ]);
        let pause = Duration::from_millis(20);
        for _ in 0..PATIENCE.as_millis() / pause.as_millis() {
            if ask.status().unwrap().success() {
                return;
            }
            sleep(pause);
        }
        panic!(
            "PostgreSQL does not start: {}",
            fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
        );
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        if let Some(user) = owner() {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        command.current_dir(self.dir.path()).env("HOME", self.dir.path()).stdin(Stdio::null());
        command
    }

    fn run(&self, program: &str, args: &[&str]) -> String {
        let done = self.command(&self.programs.join(program)).args(args).output().unwrap();
        assert!(done.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8_lossy(&done.stdout).trim().to_owned()
    }
}

/// PostgreSQL refuses to run as root.
fn owner() -> Option<User> {
    geteuid().is_root().then(|| User::from_name("nobody").unwrap().unwrap())
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
    }
}
