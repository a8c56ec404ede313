//! Several supervisors with one PostgreSQL, as operators use them. `cargo faults` breaks them in more ways.
#![cfg(feature = "postgres")]

mod connecting;
mod leading;
mod moving;
mod running;
mod security;

use std::{fs, process::Stdio};

use serde_json::Value as Json;
use wardkeep_kit::{Postgres, Process, Ran, free_address};

use crate::binary::{Site, serve, wardkeep};

/// A node with one program.
const NODE: &str = "name = \"n\"\n[[ward]]\nname = \"w\"\ncommand = [\"sleep\", \"600\"]\n";

/// A database, and the addresses of its supervisors. Each machine is a directory.
struct Fleet {
    site: Site,
    postgres: Postgres,
    addresses: [String; 3],
    /// Variables of all commands.
    env: Vec<(&'static str, String)>,
}

impl Fleet {
    fn new() -> Option<Self> {
        let (site, postgres) = (Site::empty(), Postgres::start()?);
        site.write("node.toml", NODE);
        // Tests run beside each other, so a shorter lease could end by accident.
        site.write("supervisor.toml", "lease = \"10s\"\n");
        let env = vec![("WARDKEEP_STORE", postgres.url())];
        Some(Self { site, postgres, addresses: [(); 3].map(|()| free_address()), env })
    }

    fn all(&self) -> String {
        self.addresses.join(",")
    }

    /// Starts a daemon on a machine, and waits until it logs this.
    async fn start(&self, machine: &str, args: &[&str], logs: &str) -> Process {
        let log = format!("{machine}.log");
        let mut command = serve(args);
        command.envs(self.env.clone()).env("WARDKEEP_TLS_DIR", self.site.path(machine));
        let process = Process::start(command.stderr(fs::File::create(self.site.path(&log)).unwrap()));
        self.logs(machine, logs).await;
        process
    }

    async fn logs(&self, machine: &str, text: &str) {
        self.site.until_line(&format!("{machine}.log"), text).await;
    }

    /// Starts supervisor `n`, and waits until it "leads" or "stands by".
    async fn supervisor(&self, n: usize, does: &str) -> Process {
        let args =
            ["supervisor", "--config", &self.site.path("supervisor.toml"), "--listen", &self.addresses[n]];
        self.start(&format!("sup-{n}"), &args, &format!("this supervisor {does}")).await
    }

    async fn node(&self, supervisors: &str) -> Process {
        let config = self.site.path("node.toml");
        let args = ["node", "--config", &config, "--listen", "127.0.0.1:0", "--supervisor", supervisors];
        self.start("n", &args, "connected to the supervisor").await
    }

    /// Runs a command on a machine, with a file as its input. Returns its exit code, stdout and stderr.
    async fn run_with(&self, machine: &str, line: &str, input: Option<&str>) -> (i32, String, String) {
        let mut command = wardkeep();
        command.args(line.split(' ')).envs(self.env.clone()).env("WARDKEEP_TLS_DIR", self.site.path(machine));
        command
            .stdin(input.map_or(Stdio::null(), |name| fs::File::open(self.site.path(name)).unwrap().into()));
        Ran::of(command.env_remove("COLUMNS")).await.parts()
    }

    async fn ok(&self, machine: &str, line: &str) -> String {
        let (code, out, err) = self.run_with(machine, line, None).await;
        assert_eq!(code, 0, "{line}: {out}{err}");
        out
    }

    /// Runs a command that has to fail with one line.
    async fn fails(&self, machine: &str, line: &str, input: Option<&str>, why: &str) -> i32 {
        let (code, _, err) = self.run_with(machine, line, input).await;
        assert!(code != 0 && err.contains(why) && err.lines().count() == 1, "{line}: {code}, {err}");
        code
    }

    /// Repeats `status` until `is` accepts its document.
    async fn status(&self, machine: &str, at: &str, is: impl Fn(&Json) -> bool) -> Json {
        let mut before = String::new();
        loop {
            let (_, out, err) =
                self.run_with(machine, &format!("status -o json --supervisor {at}"), None).await;
            if let Some(status) = serde_json::from_str(&out).ok().filter(&is) {
                return status;
            }
            if !err.is_empty() && std::mem::replace(&mut before, err) != before {
                eprintln!("{before}");
            }
        }
    }
}

fn ward_runs(status: &Json) -> bool {
    status["wards"][0]["state"] == "running"
}

impl Drop for Fleet {
    fn drop(&mut self) {
        for machine in ["sup-0", "sup-1", "sup-2", "n"].into_iter().filter(|_| std::thread::panicking()) {
            eprintln!("--- {machine}\n{}", self.site.lines(&format!("{machine}.log")).join("\n"));
        }
    }
}
