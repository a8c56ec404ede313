//! The processes of one tree: a supervisor, two nodes that each have all services, and a proxy for the users.

use std::{fs, path::Path, process::Stdio, time::Duration};

use clap::ValueEnum as _;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep},
};

use super::Plan;
use crate::{Context as _, Outcome, SuiteError, pb, process};

const NODES: [&str; 2] = ["n1", "n2"];

/// How long a fleet may take to start on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// All processes are killed when this is dropped.
pub(super) struct Fleet {
    dir: TempDir,
    supervisor: String,
    pub(super) proxy: String,
    daemons: Vec<Child>,
}

impl Drop for Fleet {
    fn drop(&mut self) {
        process::kill_marked(&self.mark());
    }
}

impl Fleet {
    pub(super) async fn start(plan: &Plan) -> Outcome<Self> {
        let dir = tempfile::tempdir().context("a folder")?;
        let (supervisor, proxy) = (wardkeep_kit::free_address(), wardkeep_kit::free_address());
        let mut fleet = Self { dir, supervisor, proxy, daemons: Vec::new() };
        let notify = "[[notify]]\ncommand = ['sh', '-c', 'cat >> notified']\npause = '1s'\n";
        fs::write(fleet.dir().join("supervisor.toml"), notify).context("the supervisor's file")?;
        let listen = fleet.supervisor.clone();
        fleet.spawn(
            "supervisor",
            &[
                "serve",
                "supervisor",
                "--config",
                "supervisor.toml",
                "--listen",
                &listen,
                "--http-listen",
                "off",
            ],
        )?;
        let wards = fleet.wards(plan)?;
        for node in NODES {
            let file = format!("{node}.toml");
            fs::write(fleet.dir().join(&file), format!("name = '{node}'\n{wards}"))
                .context("a node's file")?;
            fleet.spawn(
                node,
                &["serve", "node", "--config", &file, "--listen", &wardkeep_kit::free_address()],
            )?;
        }
        let listen = fleet.proxy.clone();
        fleet.spawn("proxy", &["proxy", "--listen", &listen])?;
        let (begun, all) = (Instant::now(), plan.calls.len() * NODES.len());
        while fleet.output(&["ward", "ls", "--state", "running", "-o", "name"]).await?.lines().count() < all
            || !fleet.output(&["status"]).await?.contains("\nproxy ")
        {
            if begun.elapsed() > START_TIMEOUT {
                return Err(SuiteError(format!(
                    "the fleet does not start: {}",
                    fleet.output(&["status"]).await?
                )));
            }
            sleep(Duration::from_millis(500)).await;
        }
        Ok(fleet)
    }

    /// The wards of a node's file. Each gets descriptors in which the service has its name.
    fn wards(&self, plan: &Plan) -> Outcome<String> {
        let program = std::env::current_exe().context("this program")?.display().to_string();
        let fault = plan.fault.to_possible_value().map(|it| it.get_name().to_owned()).unwrap_or_default();
        let mut text = String::new();
        for (name, calls) in &plan.calls {
            let mut descriptors =
                FileDescriptorSet::decode(pb::FILE_DESCRIPTOR_SET).context("the descriptors")?;
            for file in &mut descriptors.file {
                file.name = Some(format!("{name}.proto"));
                file.package = Some(format!("{}.{name}", super::tier::PACKAGE));
                for method in file.service.iter_mut().flat_map(|service| &mut service.method) {
                    for kind in [&mut method.input_type, &mut method.output_type].into_iter().flatten() {
                        *kind =
                            kind.replace(super::tier::PACKAGE, &format!("{}.{name}", super::tier::PACKAGE));
                    }
                }
                file.message_type.iter_mut().for_each(|message| message.field.truncate(1));
            }
            fs::write(self.dir().join(format!("{name}.pb")), descriptors.encode_to_vec())
                .context("the descriptors")?;
            let mut command = vec![program.as_str(), "tier", name, ".", "{port}", &fault];
            command.extend(plan.strikes_late.then_some("--late"));
            command.extend(calls.iter().map(String::as_str));
            text += &format!(
                "[[ward]]\nname = '{name}'\ncommand = {command:?}\nserve = {{ descriptors = '{name}.pb' }}\nstall_timeout = '5s'\n"
            );
        }
        Ok(text)
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn mark(&self) -> String {
        self.dir().display().to_string()
    }

    fn command(&self, args: &[&str]) -> Outcome<Command> {
        let mut command = Command::new(std::env::current_exe().context("this program")?);
        command.arg("wardkeep").args(args).current_dir(self.dir()).stdin(Stdio::null()).kill_on_drop(true);
        command
            .env("WARDKEEP_SUPERVISOR", format!("http://{}", self.supervisor))
            .env_remove("WARDKEEP_PROXY")
            .env_remove("COLUMNS");
        command
            .env("WARDKEEP_TLS_DIR", self.dir())
            .env("XDG_STATE_HOME", self.dir())
            .env("TMPDIR", self.dir());
        command.env(process::MARK, self.mark()).env(process::PARENT, std::process::id().to_string());
        Ok(command)
    }

    fn spawn(&mut self, name: &str, args: &[&str]) -> Outcome<()> {
        let log = fs::File::create(self.dir().join(format!("{name}.log"))).context("a log")?;
        self.daemons.push(self.command(args)?.stdout(Stdio::null()).stderr(log).spawn().context(name)?);
        Ok(())
    }

    /// What a command prints.
    pub(super) async fn output(&self, args: &[&str]) -> Outcome<String> {
        let output = self.command(args)?.output().await.context("wardkeep")?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// How often the processes of a service have been started again.
    pub(super) fn restarts(&self, service: &str) -> usize {
        let files = fs::read_dir(self.dir()).into_iter().flatten().flatten();
        let starts = files
            .filter(|file| file.file_name().to_string_lossy().starts_with(&format!("started-{service}-")));
        starts.count().saturating_sub(NODES.len())
    }

    /// The text of each notification so far.
    pub(super) fn notifications(&self) -> Vec<String> {
        let lines = fs::read_to_string(self.dir().join("notified")).unwrap_or_default();
        let text =
            |line| Some(serde_json::from_str::<serde_json::Value>(line).ok()?["text"].as_str()?.to_owned());
        lines.lines().filter_map(text).collect()
    }
}
