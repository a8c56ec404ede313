//! The nodes, one for each solver. They are started here, or found through a supervisor.

use std::{process::Stdio, time::Duration};

use tokio::{
    process::{Child, ChildStdin, Command},
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Request, Response};
use wardkeep_client::{HedgingLimits, Member, Replicated, ReplicationPolicy};
use wardkeep_examples::{
    Failure, listening,
    pb::{self, SolveReply, SolveRequest, solver_client::SolverClient},
    sat::{Solver, processes},
    sat_node::{MAX_REPLY_BYTES, MAX_REQUEST_BYTES},
};
use wardkeep_proto::{
    Error, machine_name,
    v1::{self, operator_client::OperatorClient},
};

const START_TIMEOUT: Duration = Duration::from_secs(20);
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long killed programs may take to disappear.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A client that calls one node, or all nodes at once.
pub(crate) type Client = SolverClient<Replicated>;

pub(crate) struct Cluster {
    pub nodes: Vec<SolverNode>,
    started: Vec<(Child, Option<ChildStdin>)>,
}

/// A node with a solver.
pub(crate) struct SolverNode {
    pub name: String,
    uri: String,
    /// Its process ID, if it runs on this machine.
    pid: Option<u32>,
}

/// The result of a call.
pub(crate) enum Outcome {
    Answered(Response<SolveReply>),
    OutOfTime,
    Failed(Error),
}

impl Cluster {
    /// Uses the nodes of a supervisor. Without one, starts a node for each solver that is installed.
    pub(crate) async fn join(supervisor: Option<&str>) -> Result<Self, Failure> {
        match supervisor {
            Some(uri) => Self::of(uri).await,
            None => Self::start().await,
        }
    }

    async fn start() -> Result<Self, Failure> {
        let installed = Solver::installed();
        if installed.is_empty() {
            let packages = Solver::ALL.map(Solver::name).join(" ");
            return Err(Failure::usage(format!(
                "no SAT solver is installed: apt-get install {packages} (one is enough, two make a race)"
            )));
        }
        let mut cluster = Self { nodes: Vec::new(), started: Vec::new() };
        for (solver, program) in installed {
            let mut child = Command::new(std::env::current_exe().map_err(Failure::failed)?)
                .args(["node", "--until-eof", "--solver", solver.name(), "--program"])
                .arg(program)
                .env_remove("WARDKEEP_SUPERVISOR")
                .env("RUST_LOG", std::env::var("RUST_LOG").unwrap_or_else(|_| "error".to_owned()))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .map_err(Failure::failed)?;
            let uri = listening(&mut child, START_TIMEOUT).await;
            let uri = uri.ok_or_else(|| Failure::failed(format!("the node of {solver} did not start")))?;
            cluster.nodes.push(SolverNode { name: solver.to_string(), uri, pid: child.id() });
            let stdin = child.stdin.take();
            cluster.started.push((child, stdin));
        }
        Ok(cluster)
    }

    async fn of(supervisor: &str) -> Result<Self, Failure> {
        let channel = wardkeep_client::endpoint(supervisor).map_err(Failure::usage)?.connect_lazy();
        let mut operator = OperatorClient::new(channel);
        let asked = operator.get_fleet(v1::GetFleetRequest {});
        let asked = timeout(START_TIMEOUT, asked)
            .await
            .map_err(|_| Failure::failed(format!("the supervisor {supervisor} does not answer")))?;
        let fleet = asked
            .map_err(|status| {
                Failure::failed(format!(
                    "the supervisor {supervisor} returned an error: {}",
                    status.message()
                ))
            })?
            .into_inner();
        let nodes = fleet.nodes.into_iter().filter(|node| node.attending).filter_map(|node| node.info);
        let nodes: Vec<SolverNode> = nodes
            .filter(|info| info.labels.contains_key("solver"))
            .map(|info| SolverNode {
                pid: (info.machine == machine_name()).then_some(info.pid),
                name: info.name,
                uri: info.uri,
            })
            .collect();
        if nodes.is_empty() {
            return Err(Failure::usage(format!(
                "no node of {supervisor} has a SAT solver. To start one: \
                 sat-portfolio node --solver minisat --supervisor {supervisor}"
            )));
        }
        Ok(Self { nodes, started: Vec::new() })
    }

    /// A client that calls all nodes at once.
    pub(crate) fn all(&self) -> Result<Client, Failure> {
        client(&self.nodes)
    }

    /// A client that calls only the node with this index.
    pub(crate) fn alone(&self, node: usize) -> Result<Client, Failure> {
        client(&self.nodes[node..=node])
    }

    /// The solvers that run now on this machine: the index of the node, and the process group of the solver.
    pub(crate) fn groups(&self) -> Vec<(usize, i32)> {
        let pids: Vec<u32> = self.nodes.iter().filter_map(|node| node.pid).collect();
        let at = |pid: u32| self.nodes.iter().position(|node| node.pid == Some(pid));
        processes::groups_of(&pids).into_iter().filter_map(|(pid, group)| Some((at(pid)?, group))).collect()
    }

    /// Waits until no solver runs on this machine any more, and `groups` are gone. Returns how long each
    /// process group was still there.
    ///
    /// # Errors
    /// Fails if some still run after 5 s.
    pub(crate) async fn all_gone(&self, groups: &[(usize, i32)]) -> Result<Vec<(i32, Duration)>, Failure> {
        let began = Instant::now();
        let mut left: Vec<i32> = groups.iter().chain(&self.groups()).map(|(_, group)| *group).collect();
        left.sort_unstable();
        left.dedup();
        let mut gone = Vec::new();
        loop {
            let still = processes::left_of(&left);
            let at = began.elapsed();
            gone.extend(left.extract_if(.., |group| !still.contains(group)).map(|group| (group, at)));
            if left.is_empty() {
                return Ok(gone);
            }
            if at > KILL_TIMEOUT {
                return Err(Failure::failed(format!("solvers still run, process groups {left:?}")));
            }
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Stops the nodes that were started here.
    pub(crate) async fn stop(self) {
        let (mut children, inputs): (Vec<_>, Vec<_>) = self.started.into_iter().unzip();
        // A node exits when its standard input closes.
        drop(inputs);
        for child in &mut children {
            if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                let _ = child.kill().await;
            }
        }
    }
}

fn client(nodes: &[SolverNode]) -> Result<Client, Failure> {
    let replicated = Replicated::builder()
        .members(nodes.iter().map(|node| Member::new(&node.name, &node.uri)))
        .descriptors(pb::FILE_DESCRIPTOR_SET)
        .policy(ReplicationPolicy::All(u32::try_from(nodes.len()).unwrap_or(u32::MAX)))
        // Harder problems take longer, which is no sign of load.
        .hedging_limits(HedgingLimits::default().step_down(false))
        .max_request_bytes(MAX_REQUEST_BYTES)
        .max_reply_bytes(MAX_REPLY_BYTES)
        .build()
        .map_err(Failure::failed)?;
    let client = SolverClient::new(replicated).max_decoding_message_size(MAX_REPLY_BYTES);
    Ok(client.max_encoding_message_size(MAX_REQUEST_BYTES))
}

/// Solves a formula. If the time limit passes, or the returned future is dropped, the nodes kill their
/// solvers.
pub(crate) async fn solve(client: &mut Client, dimacs: Vec<u8>, limit: Duration) -> Outcome {
    let mut request = Request::new(SolveRequest { dimacs });
    request.set_timeout(limit);
    match client.solve(request).await {
        Ok(reply) => Outcome::Answered(reply),
        Err(status) if status.code() == Code::DeadlineExceeded => Outcome::OutOfTime,
        Err(status) => Outcome::Failed(Error::from_status(&status)),
    }
}
