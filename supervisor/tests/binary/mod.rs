//! Runs the binary `wardkeep`: its commands, and a supervisor with a node.
#![allow(dead_code, reason = "each test program uses its own part")]

use std::{fs, process::Stdio, time::Duration};

use tokio::process::Command;
use wardkeep_kit::{FleetView, Process, Ran, free_address, until, within_time};
use wardkeep_proto::v1::{Event, Fleet};

pub const WARDKEEP: &str = env!("CARGO_BIN_EXE_wardkeep");

/// Runs a test that starts several processes. It has more time than others.
pub async fn within<T>(test: impl Future<Output = T>) -> T {
    within_time(Duration::from_secs(120), test).await
}

/// The command `wardkeep`, without the variables of the test's environment that configure it, and without the
/// port for metrics.
pub fn wardkeep() -> Command {
    let mut command = Command::new(WARDKEEP);
    for (key, _) in std::env::vars().filter(|(key, _)| key.starts_with("WARDKEEP") || key == "RUST_LOG") {
        command.env_remove(key);
    }
    // The machine that runs the tests may have joined a fleet.
    command.env("WARDKEEP_TLS_DIR", "/nonexistent");
    command.env("XDG_STATE_HOME", concat!(env!("CARGO_TARGET_TMPDIR"), "/state"));
    command.env("WARDKEEP_HTTP_LISTEN", "off").stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// The command `wardkeep serve`, whose log the test reads.
pub fn serve(args: &[&str]) -> Command {
    let mut command = wardkeep();
    command.arg("serve").args(args).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Runs a command against this supervisor. Returns exit code, stdout and stderr.
pub async fn run(uri: &str, args: &[&str]) -> (i32, String, String) {
    Ran::of(wardkeep().args(args).args(["--supervisor", uri])).await.parts()
}

/// The address of a supervisor, and a folder with the files of the supervisor and of one node.
pub struct Site {
    pub dir: tempfile::TempDir,
    pub address: String,
}

impl Site {
    pub fn empty() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), address: free_address() }
    }

    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    pub fn uri(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Writes the supervisor's file: its address, its folder and a quick pulse, followed by `more`.
    pub fn write_supervisor(&self, more: &str) {
        self.write_default_supervisor(&format!("pulse_interval = \"50ms\"\n{more}"));
    }

    /// Like [`Site::write_supervisor`], with the default pulse.
    pub fn write_default_supervisor(&self, more: &str) {
        let own = format!("listen = {:?}\ndata_dir = {:?}\n", self.address, self.path("data"));
        self.write("supervisor.toml", &(own + more));
    }

    /// The lines of a file. None if the file does not exist.
    pub fn lines(&self, file: &str) -> Vec<String> {
        fs::read_to_string(self.path(file)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Waits until a line of a file contains this text.
    pub async fn until_line(&self, file: &str, text: &str) {
        until(|| self.lines(file).iter().any(|line| line.contains(text))).await;
    }

    /// Starts the supervisor with these environment variables.
    pub async fn supervisor(&self, env: &[(&str, &str)]) -> Process {
        let config = self.path("supervisor.toml");
        let mut supervisor =
            Process::start(serve(&["supervisor", "--config", &config]).envs(env.iter().copied()));
        supervisor.err.says("supervisor up").await;
        supervisor
    }

    /// Starts the node, and waits until it is connected.
    pub async fn node(&self) -> Process {
        let (config, uri) = (self.path("node.toml"), self.uri());
        let args = ["node", "--config", &config, "--listen", "127.0.0.1:0", "--supervisor", &uri];
        let mut node = Process::start(&mut serve(&args));
        node.err.says("connected to the supervisor").await;
        node
    }

    /// Runs a command against the supervisor. Returns exit code, stdout and stderr.
    pub async fn run(&self, args: &[&str]) -> (i32, String, String) {
        run(&self.uri(), args).await
    }

    /// Runs a command whose words are separated by single spaces. Returns the exit code, and stdout followed by stderr.
    pub async fn run_line(&self, line: &str) -> (i32, String) {
        let (code, out, err) = self.run(&Vec::from_iter(line.split(' '))).await;
        (code, out + &err)
    }

    /// What the supervisor shows. Waits until it listens.
    pub async fn view(&self) -> FleetView {
        FleetView::of(&self.uri()).await
    }

    /// Asks for the fleet until `seen` returns something.
    pub async fn until<T>(&self, seen: impl Fn(&Fleet) -> Option<T>) -> T {
        self.view().await.until(seen).await
    }

    /// The fleet now.
    pub async fn fleet(&self) -> Fleet {
        self.view().await.fleet().await
    }

    /// All events in the history.
    pub async fn events(&self) -> Vec<Event> {
        self.view().await.history().await
    }
}

/// A small file system. It is unmounted when this is dropped.
pub struct Tmpfs<'a>(&'a std::path::Path);

impl<'a> Tmpfs<'a> {
    /// Mounts one on a new directory. Says that the test is skipped if that is not allowed.
    pub fn mount(dir: &'a std::path::Path, size: &str) -> Option<Self> {
        fs::create_dir(dir).unwrap();
        let args = ["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"];
        let mounted = std::process::Command::new("mount").args(args).arg(dir).output();
        if !mounted.is_ok_and(|output| output.status.success()) {
            wardkeep_kit::skip("only root can mount a small disk");
            return None;
        }
        Some(Self(dir))
    }
}

impl Drop for Tmpfs<'_> {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg("-l").arg(self.0).status();
    }
}
