//! A real cluster: a supervisor with its data on disk, and three different nodes that it launches.

use std::{
    collections::BTreeMap,
    fs,
    net::{SocketAddr, TcpListener},
    path::{Path as FilePath, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use nix::sys::signal::Signal;
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};
use tonic::transport::Channel;
use wardkeep_client::{Member, Replicated};
use wardkeep_proto::{
    supervisors::Supervisors,
    v1::{self, Verdict, WardState, deploys_client::DeploysClient, operator_client::OperatorClient},
};

use crate::{
    Context as _, Outcome, SuiteError,
    answer::{Path, expected},
    containers::Containers,
    pb::{Question, Trouble, answer_client::AnswerClient},
    process::{self, MARK, PARENT},
    proxy::Proxy,
    shared::{Shared, Store},
    world::SmallDisk,
};

/// How long the cluster may take to become healthy.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Time limit of one call to the supervisor or to one node.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What differs from the default cluster.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Clients reach the nodes, and nodes reach the supervisor, through a [`Proxy`].
    pub proxies: bool,
    /// A panic in a handler restarts its ward.
    pub restart_on_panic: bool,
    /// Additional arguments for some of the nodes.
    pub node_args: Vec<(Path, String)>,
    /// Additional environment variables for the supervisor, which passes them on to its nodes.
    pub env: Vec<(String, String)>,
    /// Additional lines for the supervisor's configuration file.
    pub config: String,
}

impl Options {
    fn args_of(&self, path: Path) -> impl Iterator<Item = String> {
        self.node_args.iter().filter(move |(of, _)| *of == path).map(|(_, arg)| arg.clone())
    }
}

/// Where a node can be reached.
#[derive(Debug)]
pub struct Place {
    /// How it computes answers. This is also its name.
    pub path: Path,
    /// The address that it listens on.
    pub address: SocketAddr,
    /// The proxy between clients and the node.
    pub clients: Option<Proxy>,
    /// The proxy between the node and the supervisor.
    pub supervisor: Option<Proxy>,
}

/// A node as the supervisor sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// PID of its process.
    pub pid: u32,
    /// Its boot ID, which is new at each start.
    pub boot: String,
    /// Whether it is connected and healthy, and so are all its wards.
    pub healthy: bool,
    /// The incarnation of each ward.
    pub wards: BTreeMap<String, u64>,
    /// PID of the program in its process ward. 0 until it is known.
    pub program: u32,
}

/// The states of all nodes, by name.
pub type NodeStates = BTreeMap<String, NodeState>;

/// A running cluster. Dropping it kills its processes.
#[derive(Debug)]
pub struct Cluster {
    // Must stay above `dir`, in which it is mounted: fields are dropped in this order.
    disk: Option<SmallDisk>,
    dir: tempfile::TempDir,
    run: String,
    program: PathBuf,
    options: Options,
    supervisor: Option<Child>,
    containers: Option<Containers>,
    /// Its three supervisors and their database, if it has these instead of one supervisor.
    shared: Option<Shared>,
    address: SocketAddr,
    /// Its nodes.
    pub nodes: Vec<Place>,
    channel: Channel,
}

impl Cluster {
    /// Starts a cluster and waits until all nodes are healthy. `program` is the program of this suite, which
    /// can also run as a supervisor or a node.
    ///
    /// # Errors
    /// Fails if the cluster does not start.
    pub async fn start(program: &FilePath, options: Options, seed: u64) -> Outcome<Self> {
        let mut cluster = Self::prepare(program, options, seed).await?;
        cluster.start_supervisor(&[])?;
        cluster.wait_until_healthy(PATIENCE).await?;
        Ok(cluster)
    }

    /// Chooses the ports and starts the proxies, but no process yet.
    ///
    /// # Errors
    /// Fails if no port is free, or if the directory or a proxy cannot be created.
    pub async fn prepare(program: &FilePath, options: Options, seed: u64) -> Outcome<Self> {
        let dir = tempfile::Builder::new().prefix("wardkeep-faults-").tempdir().context("a directory")?;
        let run = format!("{}-{:016x}", std::process::id(), fastrand::u64(..));
        let mut ports = Ports::default();
        let address = ports.free()?;
        let mut nodes = Vec::new();
        let mut rng = fastrand::Rng::with_seed(seed);
        for path in Path::ALL {
            let at = ports.free()?;
            let (mut clients, mut supervisor) = (None, None);
            if options.proxies {
                // A seed for each proxy: with the same one, they would all reset their connections at the
                // same time.
                let mut proxy =
                    async |to| Proxy::start("127.0.0.1:0", to, rng.u64(..)).await.context("a proxy");
                clients = Some(proxy(at).await?);
                supervisor = Some(proxy(address).await?);
            }
            nodes.push(Place { path, address: at, clients, supervisor });
        }
        let endpoint = wardkeep_client::node_endpoint(&format!("http://{address}")).context("its address")?;
        let channel = endpoint.connect_lazy();
        let program = program.to_owned();
        let (disk, supervisor, containers) = (None, None, None);
        Ok(Self {
            disk,
            dir,
            run,
            program,
            options,
            supervisor,
            containers,
            shared: None,
            address,
            nodes,
            channel,
        })
    }

    /// Starts a cluster in containers of this image, and waits until all nodes are healthy.
    ///
    /// # Errors
    /// Fails if the cluster does not start.
    pub async fn start_in_containers(image: &str) -> Outcome<Self> {
        let mut cluster = Self::prepare(FilePath::new(image), Options::default(), 0).await?;
        let containers = Containers::prepare(image, &cluster.run).await?;
        cluster.address = containers.supervisor();
        for place in &mut cluster.nodes {
            place.address = containers.node(place.path);
        }
        cluster.channel =
            wardkeep_client::node_endpoint(&cluster.uri()).context("its address")?.connect_lazy();
        let config = cluster.dir.path().join("supervisor.toml");
        fs::write(&config, containers.config()).context(config.display())?;
        cluster.containers = Some(containers);
        let containers = cluster.containers()?;
        containers.start_supervisor(&config).await?;
        for path in Path::ALL {
            containers.start_node(path).await?;
        }
        cluster.wait_until_healthy(PATIENCE).await?;
        Ok(cluster)
    }

    /// Starts three supervisors at once on an empty database, and three nodes. Waits until these are healthy.
    ///
    /// # Errors
    /// Fails if the cluster does not start.
    pub async fn start_shared(
        program: &FilePath,
        options: Options,
        store: Store,
        seed: u64,
    ) -> Outcome<Self> {
        let mut cluster = Self::prepare(program, options, seed).await?;
        let mut ports = Ports(cluster.ports());
        cluster.shared =
            Some(Shared::prepare(store, [ports.free()?, ports.free()?, ports.free()?], seed).await?);
        let supervisors = Supervisors::parse(&cluster.uri()).context("their addresses")?;
        cluster.channel = supervisors.channel(None).context("their addresses")?;
        (0..3).try_for_each(|n| cluster.start_member(n, &[]))?;
        // Nodes that start earlier may connect through a standby, and then miss what happens to the leader's network.
        cluster.shared()?.until(PATIENCE, |leaders| leaders.len() == 1).await?;
        let supervisors = cluster.shared()?.uri(|member| member.from_nodes.address());
        let start = |place: &Place| {
            let mut command = cluster.command(&format!("{}.log", place.path))?;
            command.args(["node", &format!("--path={}", place.path), &format!("--listen={}", place.address)]);
            command.args(cluster.options.args_of(place.path));
            command.args(["--supervisor", &supervisors]).spawn().context("a node")
        };
        cluster.shared()?.nodes = cluster.nodes.iter().map(start).collect::<Outcome<_>>()?;
        cluster.wait_until_healthy(PATIENCE).await?;
        Ok(cluster)
    }

    /// Starts one of the supervisors that share a database, with these environment variables.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn start_member(&mut self, n: usize, env: &[(&str, &str)]) -> Outcome<()> {
        let mut command = self.command(&format!("supervisor-{n}.log"))?;
        let shared = self.shared()?;
        command
            .args(["wardkeep", "serve", "supervisor", "--store", &shared.url(n)])
            .envs(env.iter().copied());
        let member = &mut shared.supervisors[n];
        member.process =
            Some(command.arg(format!("--listen={}", member.address)).spawn().context("a supervisor")?);
        Ok(())
    }

    /// Its three supervisors and their database.
    ///
    /// # Errors
    /// Fails if the cluster has one supervisor.
    pub fn shared(&mut self) -> Outcome<&mut Shared> {
        self.shared.as_mut().ok_or_else(|| SuiteError("there is no shared store".to_owned()))
    }

    /// Its containers.
    ///
    /// # Errors
    /// Fails if the cluster consists of processes.
    pub fn containers(&self) -> Outcome<&Containers> {
        self.containers.as_ref().ok_or_else(|| SuiteError("there are no containers".to_owned()))
    }

    /// Data directory of the supervisor.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Moves the supervisor's data to a file system of this size. The supervisor must not be running.
    ///
    /// # Errors
    /// Fails if the file system cannot be mounted, or is too small for the data.
    pub fn move_to_small_disk(&mut self, bytes: u64) -> Outcome<()> {
        let (data, aside) = (self.data_dir(), self.beside("aside"));
        fs::rename(&data, &aside).context("the data directory")?;
        self.disk = Some(SmallDisk::mount(&data, bytes)?);
        for entry in fs::read_dir(&aside).context("the data directory")?.flatten() {
            fs::copy(entry.path(), data.join(entry.file_name())).context("the data directory")?;
        }
        Ok(())
    }

    /// Fills the small file system up completely. To make room again, remove the file whose path is returned.
    ///
    /// # Errors
    /// Fails if there is no small file system, or if it cannot be written to.
    pub fn fill_disk(&self) -> Outcome<PathBuf> {
        self.disk.as_ref().ok_or_else(|| SuiteError("there is no small disk".to_owned()))?.fill()
    }

    /// URI of the supervisor, or of all three.
    pub fn uri(&self) -> String {
        self.shared
            .as_ref()
            .map_or_else(|| format!("http://{}", self.address), |it| it.uri(|member| member.address))
    }

    /// Address of the supervisor.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Where one of the nodes can be reached.
    pub fn place(&self, path: Path) -> &Place {
        // There is a place for every path, so the fallback is never used.
        self.nodes.iter().find(|place| place.path == path).unwrap_or(&self.nodes[0])
    }

    /// Ports of all nodes and of the supervisor.
    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|place| place.address.port()).chain([self.address.port()]).collect()
    }

    /// The PID of the supervisor, while it runs.
    pub fn supervisor_pid(&self) -> Option<u32> {
        self.supervisor.as_ref()?.id()
    }

    // --- the supervisor's process ---

    /// Starts the supervisor with these environment variables, in addition to those of the cluster.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn start_supervisor(&mut self, env: &[(&str, &str)]) -> Outcome<()> {
        let config = self.dir.path().join("supervisor.toml");
        fs::write(&config, self.config()).context(config.display())?;
        let mut command = self.command("supervisor.log")?;
        command.args(["wardkeep", "serve", "supervisor", "--config"]).arg(&config);
        command.arg("--data-dir").arg(self.data_dir());
        command.envs(env.iter().copied());
        self.supervisor = Some(command.spawn().context("the supervisor")?);
        Ok(())
    }

    /// A command that runs this suite's program with the mark of this cluster.
    fn command(&self, log: &str) -> Outcome<Command> {
        let log = self.dir.path().join(log);
        let log = fs::File::options().create(true).append(true).open(&log).context(log.display())?;
        let mut command = Command::new(&self.program);
        for (key, _) in std::env::vars().filter(|(key, _)| key.starts_with("WARDKEEP_")) {
            // CI finds the processes that it started by this variable.
            if key != "WARDKEEP_CI_RUN" {
                command.env_remove(key);
            }
        }
        command
            .env(MARK, &self.run)
            .env("WARDKEEP_TLS_DIR", "/nonexistent")
            .env("XDG_STATE_HOME", self.dir.path())
            .env("WARDKEEP_HTTP_LISTEN", "off")
            .env(PARENT, std::process::id().to_string())
            .envs(self.options.env.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("its log")?)
            .stderr(log)
            // Ctrl-C must reach only the suite, which then stops everything in order.
            .process_group(0)
            .kill_on_drop(true);
        Ok(command)
    }

    fn config(&self) -> String {
        let mut text = format!("listen = \"{}\"\n{}\n", self.address, self.options.config);
        for place in &self.nodes {
            let path = place.path.name();
            let supervisor = place.supervisor.as_ref().map_or(self.address, Proxy::address);
            let mut launch = vec![
                self.program.to_string_lossy().into_owned(),
                "node".to_owned(),
                format!("--path={path}"),
                format!("--listen={}", place.address),
                format!("--supervisor=http://{supervisor}"),
            ];
            if let Some(clients) = &place.clients {
                launch.push(format!("--advertise=http://{}", clients.address()));
            }
            if self.options.restart_on_panic {
                launch.push("--restart-on-panic".to_owned());
            }
            launch.extend(self.options.args_of(place.path));
            text.push_str(&format!("[[node]]\nname = {path:?}\nlaunch = {launch:?}\n"));
        }
        text
    }

    /// Starts a second supervisor with this data directory, which may be that of the first one.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn second_supervisor(&self, listen: SocketAddr, data_dir: &FilePath) -> Outcome<Child> {
        let mut command = self.command("second.log")?;
        command.args(["wardkeep", "serve", "supervisor", "--listen", &listen.to_string(), "--data-dir"]);
        command.arg(data_dir);
        command.spawn().context("a second supervisor")
    }

    /// Starts one more node, which nobody restarts. Its log is `beside("more.log")`. Its only ward creates
    /// the file `beside("more.began")`.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn extra_node(&self, name: &str) -> Outcome<Child> {
        let (config, began) = (self.beside("more.toml"), self.beside("more.began"));
        let ward = format!(
            "[[ward]]\nname = \"more\"\nrestart = \"temporary\"\ncommand = [\"touch\", {:?}]\n",
            began.to_string_lossy()
        );
        fs::write(&config, ward).context(config.display())?;
        let mut command = self.command("more.log")?;
        command.args(["wardkeep", "serve", "node", "--listen", "127.0.0.1:0", "--name", name]);
        command.arg("--config").arg(&config).args(["--supervisor", &self.uri()]);
        command.spawn().context("one more node")
    }

    /// Path of a file or directory next to the data directory.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Kills the supervisor.
    ///
    /// # Errors
    /// Fails if the supervisor is not running.
    pub async fn kill_supervisor(&mut self) -> Outcome<()> {
        let mut child =
            self.supervisor.take().ok_or_else(|| SuiteError("there is no supervisor".to_owned()))?;
        child.kill().await.context("the supervisor")
    }

    /// Waits until the supervisor exits by itself.
    ///
    /// # Errors
    /// Fails if it does not exit within [`PATIENCE`].
    pub async fn supervisor_ended(&mut self) -> Outcome<ExitStatus> {
        let mut child =
            self.supervisor.take().ok_or_else(|| SuiteError("there is no supervisor".to_owned()))?;
        timeout(PATIENCE, child.wait()).await.context("the supervisor's end")?.context("the supervisor")
    }

    /// Sends a signal to the supervisor.
    ///
    /// # Errors
    /// Fails if the supervisor is not running.
    pub fn signal_supervisor(&self, signal: Signal) -> Outcome<()> {
        let pid = self.supervisor_pid().ok_or_else(|| SuiteError("there is no supervisor".to_owned()))?;
        process::signal(pid, signal)
    }

    // --- what the supervisor knows ---

    /// A client of the supervisor's operator API.
    pub fn operator(&self) -> OperatorClient<Channel> {
        OperatorClient::new(self.channel.clone())
    }

    /// A client of the supervisor's API for deploys.
    pub fn deploys(&self) -> DeploysClient<Channel> {
        DeploysClient::new(self.channel.clone())
    }

    /// The fleet as the supervisor sees it.
    ///
    /// # Errors
    /// Fails if the supervisor does not answer.
    pub async fn fleet(&self) -> Outcome<v1::Fleet> {
        let asked =
            timeout(CALL_TIMEOUT, async { self.operator().get_fleet(v1::GetFleetRequest {}).await }).await;
        Ok(asked.context("the supervisor")?.context("the supervisor")?.into_inner())
    }

    /// What `wardkeep status` prints, in one line.
    ///
    /// # Errors
    /// Fails if the command cannot be run.
    pub async fn status(&self) -> Outcome<String> {
        let mut command = self.command("status.log")?;
        command.args(["wardkeep", "--supervisor", &self.uri(), "status"]).stdout(Stdio::piped());
        let printed = command.output().await.context("wardkeep status")?.stdout;
        Ok(String::from_utf8_lossy(&printed).split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// The nodes as the supervisor sees them.
    ///
    /// # Errors
    /// Fails if the supervisor does not answer.
    pub async fn node_states(&self) -> Outcome<NodeStates> {
        let fleet = self.fleet().await?;
        let nodes = fleet.nodes.iter().filter_map(|node| {
            let info = node.info.as_ref()?;
            let wards: Vec<_> = fleet.wards.iter().filter(|ward| ward.node == info.name).collect();
            let runs =
                |w: &&v1::Ward| w.state() == WardState::Running && w.verdict() == Verdict::Healthy && !w.held;
            let state = NodeState {
                pid: info.pid,
                boot: info.boot_id.clone(),
                healthy: node.attending
                    && node.verdict() == Verdict::Healthy
                    && !node.draining
                    && wards.len() == self.wards()
                    && wards.iter().all(runs),
                wards: wards
                    .iter()
                    .map(|w| (w.spec.as_ref().map_or(String::new(), |s| s.name.clone()), w.incarnation))
                    .collect(),
                program: wards.iter().filter_map(|w| w.usage.as_ref()).map(|usage| usage.pid).sum(),
            };
            Some((info.name.clone(), state))
        });
        Ok(nodes.collect())
    }

    /// Number of wards on each node. In containers there is no process ward.
    fn wards(&self) -> usize {
        if self.containers.is_some() { 2 } else { 3 }
    }

    /// The state of one node.
    ///
    /// # Errors
    /// Fails if the supervisor does not answer, or does not know the node.
    pub async fn node_state(&self, path: Path) -> Outcome<NodeState> {
        let mut node_states = self.node_states().await?;
        node_states.remove(path.name()).ok_or_else(|| SuiteError(format!("no node {path}")))
    }

    /// Waits until `is` accepts the states of the nodes, and returns them.
    ///
    /// # Errors
    /// Fails after `patience`, with the latest states.
    pub async fn until(&self, patience: Duration, is: impl Fn(&NodeStates) -> bool) -> Outcome<NodeStates> {
        let deadline = Instant::now() + patience;
        loop {
            let seen = self.node_states().await;
            match seen {
                Ok(node_states) if is(&node_states) => return Ok(node_states),
                seen if Instant::now() >= deadline => {
                    return Err(SuiteError(format!(
                        "the nodes did not get into the expected state within {patience:?}: {seen:?}"
                    )));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until every node is healthy according to the supervisor, and answers correctly.
    ///
    /// # Errors
    /// Fails after `patience`.
    pub async fn wait_until_healthy(&self, patience: Duration) -> Outcome<NodeStates> {
        let node_states =
            self.until(patience, |now| now.len() == 3 && now.values().all(|state| state.healthy)).await?;
        for place in &self.nodes {
            let deadline = Instant::now() + patience;
            while let Err(why) = self.answers(place.path).await {
                if Instant::now() >= deadline {
                    return Err(why);
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(node_states)
    }

    /// Checks that a node answers correctly.
    ///
    /// # Errors
    /// Fails if it does not.
    pub async fn answers(&self, path: Path) -> Outcome<()> {
        let question = Question { number: 1_000, ..Question::default() };
        let reply = self.client_of(path)?.ask(question).await.context(path)?.into_inner();
        if reply.sum == expected(1_000) {
            Ok(())
        } else {
            Err(SuiteError(format!("{path} gave a wrong answer: {reply:?}")))
        }
    }

    /// A client that calls only this node, on a connection of its own.
    ///
    /// # Errors
    /// Fails if the node's address is invalid.
    pub fn client_of(&self, path: Path) -> Outcome<AnswerClient<Replicated>> {
        let place = self.place(path);
        let at = place.clients.as_ref().map_or(place.address, Proxy::address);
        let channel = Replicated::builder()
            .members([Member::new(path.name(), format!("http://{at}"))])
            .default_deadline(CALL_TIMEOUT)
            .build()
            .context(path)?;
        Ok(AnswerClient::new(channel))
    }

    /// Causes trouble on one node. Does not wait for the result of the call.
    ///
    /// # Errors
    /// Fails if the node's address is invalid.
    pub async fn trouble(&self, path: Path, trouble: Trouble) -> Outcome<()> {
        let question = Question { number: 1, wait_ms: 0, trouble: Some(trouble) };
        let mut alone = self.client_of(path)?;
        // Depending on the trouble, the call is never answered. But if it is dropped before it has connected and
        // begun, there is no trouble.
        let _ = timeout(Duration::from_secs(1), alone.ask_once(question)).await;
        Ok(())
    }

    /// The last lines of the log of the supervisor or of a node, for people who look into a failure.
    pub fn log(&self, name: &str, lines: usize) -> String {
        let path = match name {
            "supervisor" => self.dir.path().join("supervisor.log"),
            name => self.data_dir().join(format!("{name}.log")),
        };
        let text = fs::read_to_string(path).unwrap_or_default();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Stops the cluster in order: the supervisor gets SIGTERM and stops its nodes. Containers are removed.
    ///
    /// # Errors
    /// Fails if the supervisor exits with an error, or leaves processes behind.
    pub async fn stop(mut self) -> Outcome<()> {
        let mut ended = Ok(());
        if self.supervisor.is_some() {
            self.signal_supervisor(Signal::SIGTERM)?;
            let status = self.supervisor_ended().await?;
            if !status.success() {
                ended = Err(SuiteError(format!("the supervisor ended with {status}")));
            }
        }
        if self.shared.is_some() {
            // Nobody stops these nodes.
            process::kill_marked(&self.run);
        }
        let left = process::marked(&self.run);
        if ended.is_ok() && !left.is_empty() {
            ended = Err(SuiteError(format!("the supervisor has exited and left processes behind: {left:?}")));
        }
        for place in &mut self.nodes {
            for proxy in [place.clients.take(), place.supervisor.take()].into_iter().flatten() {
                proxy.stop().await;
            }
        }
        ended
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        process::kill_marked(&self.run);
        if let Some(keep) = std::env::var_os("WARDKEEP_FAULTS_KEEP") {
            let _ = fs::create_dir_all(&keep);
            let to = FilePath::new(&keep).join(&self.run);
            // Keeps logs and data for people who look into a failure.
            let _ = std::process::Command::new("cp").arg("-r").arg(self.dir.path()).arg(&to).status();
            if let Some(containers) = &self.containers {
                containers.keep_logs(&to);
            }
        }
    }
}

/// Chooses free ports outside the range that the system uses for outgoing connections. So a node that is
/// restarted finds its port free.
#[derive(Debug, Default)]
struct Ports(Vec<u16>);

impl Ports {
    fn free(&mut self) -> Outcome<SocketAddr> {
        for _ in 0..1_000 {
            let port = fastrand::u16(10_000..30_000);
            if !self.0.contains(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok() {
                self.0.push(port);
                return Ok(SocketAddr::from(([127, 0, 0, 1], port)));
            }
        }
        Err(SuiteError("no port is free".to_owned()))
    }
}
