//! The portfolio of SAT solvers: answers are right, and all processes of a solver are gone as soon as nobody
//! waits for it.
//!
//! Some tests need real solvers (the packages `minisat picosat cadical cryptominisat clasp`). If they are not
//! installed, these tests are skipped. With `WARDKEEP_CI=1` they fail instead.

use std::{
    env,
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use nix::{
    sys::{signal::Signal, stat::Mode},
    unistd::mkfifo,
};
use tempfile::TempDir;
use tokio::{io::AsyncReadExt as _, net::unix::pipe, process::Command};
use tonic::{Code, Request};
use wardkeep_client::{Member, Replicated, ReplicationPolicy, ResponseExt as _};
use wardkeep_examples::{
    pb::{self, SolveRequest, solve_reply::Outcome, solver_client::SolverClient},
    sat::{Family, Formula, Solver},
    sat_node,
};
use wardkeep_proto::Error;

use crate::support::{Process, host, in_time, listening, signal};

const UNSATISFIABLE: &str = "p cnf 1 2\n1 0\n-1 0\n";
/// A script that never ends, and has child processes.
const BUSY: &str = "sleep 1000 & (sleep 1000; true) & sleep 1000";

/// A node in a process of its own. The process ends when this is dropped.
struct Node {
    process: Process,
    uri: String,
}

impl Node {
    /// `dir` is for temporary files. A node that is killed leaves some behind.
    async fn start(dir: &TempDir, solver: Solver, program: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sat-portfolio"));
        command.args(["node", "--until-eof", "--solver", solver.name(), "--program"]).arg(program);
        command.env_remove("WARDKEEP_SUPERVISOR").env("RUST_LOG", "error").env("TMPDIR", dir.path());
        let (process, address) = listening(command.stdin(Stdio::piped())).await;
        Self { process, uri: format!("http://{address}") }
    }

    async fn stop(mut self) {
        drop(self.process.child.stdin.take());
        assert!(in_time(30, "the end of the node", self.process.child.wait()).await.unwrap().success());
    }
}

/// Writes a shell script that plays the role of a solver.
fn script(dir: &TempDir, name: &str, text: &str) -> PathBuf {
    let path = dir.path().join(name);
    fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// A client that calls all these nodes at once.
fn client<'a>(nodes: impl IntoIterator<Item = (&'a str, &'a str)>) -> SolverClient<Replicated> {
    let members: Vec<_> = nodes.into_iter().map(|(name, uri)| Member::new(name, uri)).collect();
    let policy = ReplicationPolicy::All(u32::try_from(members.len()).unwrap());
    let replicated = Replicated::builder()
        .start_in_order()
        .members(members)
        .descriptors(pb::FILE_DESCRIPTOR_SET)
        .policy(policy);
    SolverClient::new(replicated.build().unwrap())
}

fn request(dimacs: impl Into<Vec<u8>>, seconds: u64) -> Request<SolveRequest> {
    let mut request = Request::new(SolveRequest { dimacs: dimacs.into() });
    request.set_timeout(Duration::from_secs(seconds));
    request
}

/// Tells when programs have ended. They hold a pipe open, and so do all processes that they start. It closes
/// when the last one has ended.
struct Held {
    path: PathBuf,
    pipe: pipe::Receiver,
}

impl Held {
    fn new(dir: &TempDir) -> Self {
        let path = dir.path().join("held");
        let _ = fs::remove_file(&path);
        mkfifo(&path, Mode::S_IRWXU).unwrap();
        let pipe = pipe::OpenOptions::new().open_receiver(&path).unwrap();
        Self { path, pipe }
    }

    /// Writes a script that holds the pipe open and writes one byte to it when it starts. It has no version.
    fn script(&self, dir: &TempDir, name: &str, text: &str) -> PathBuf {
        let held = self.path.display();
        script(dir, name, &format!("[ \"$1\" != --version ] || exit\nexec 3>'{held}'; printf x >&3\n{text}"))
    }

    /// Writes such a script that runs the command `first`, and then a real solver.
    fn solver(&self, dir: &TempDir, solver: Solver, first: &str) -> PathBuf {
        let program = solver.find().unwrap();
        self.script(dir, solver.name(), &format!("{first}\nexec '{}' \"$@\"", program.display()))
    }

    /// Waits until this many programs have started.
    async fn run(&mut self, programs: usize) {
        in_time(60, "starting the solvers", self.pipe.read_exact(&mut vec![0; programs])).await.unwrap();
    }

    /// Waits until all of them have ended.
    async fn gone(mut self, why: &str) {
        let mut more = Vec::new();
        in_time(10, &format!("the end of the solvers when {why}"), self.pipe.read_to_end(&mut more))
            .await
            .unwrap();
        assert_eq!(more, b"", "another has begun");
    }
}

/// Whether these solvers are installed. If not, prints that the test is skipped.
fn installed(solvers: &[Solver]) -> bool {
    let missing: Vec<_> = solvers.iter().filter(|s| s.find().is_none()).map(|s| s.name()).collect();
    if missing.is_empty() {
        return true;
    }
    wardkeep_kit::skip(&format!("these SAT solvers are not installed: {}", missing.join(" ")));
    false
}

#[tokio::test]
async fn the_first_answer_wins_and_the_process_groups_of_the_others_are_gone() {
    if !installed(&[Solver::Minisat, Solver::Cadical, Solver::Cryptominisat]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    // CryptoMiniSat solves parity formulas quickly. Let it begin only when all three run, so that the others
    // have begun, too.
    let gate = dir.path().join("gate");
    mkfifo(&gate, Mode::S_IRWXU).unwrap();
    let mut held = Held::new(&dir);
    let program = held.solver(&dir, Solver::Cryptominisat, &format!("read -r _ <'{}'", gate.display()));
    let winner = Node::start(&dir, Solver::Cryptominisat, &program).await;
    let minisat = Node::start(&dir, Solver::Minisat, &held.solver(&dir, Solver::Minisat, "")).await;
    let cadical = Node::start(&dir, Solver::Cadical, &held.solver(&dir, Solver::Cadical, "")).await;

    let instance = Family::Parity.make(60, 1);
    let nodes = [("minisat", &*minisat.uri), ("cryptominisat", &*winner.uri), ("cadical", &*cadical.uri)];
    let mut client = client(nodes);
    let race = client.solve(request(instance.formula.to_dimacs(), 240));
    let open = async {
        held.run(3).await;
        let mut gate = OpenOptions::new().read(true).write(true).open(&gate).unwrap();
        gate.write_all(b"go\n").unwrap();
        gate
    };
    let (reply, _gate) = in_time(300, "the race", async { tokio::join!(race, open) }).await;
    let reply = reply.unwrap();
    assert_eq!(reply.winner().unwrap().node, "cryptominisat");
    assert_eq!(Some(reply.get_ref().outcome() == Outcome::Satisfiable), instance.satisfiable);
    held.gone("one has won").await;
    for node in [minisat, winner, cadical] {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_solver_is_gone_after_its_caller_its_deadline_or_its_node_has_gone() {
    let dir = tempfile::tempdir().unwrap();
    for way in ["the caller leaves", "its time is up", "the node ends", "the node is killed"] {
        let mut held = Held::new(&dir);
        let program = held.script(&dir, "busy", BUSY);
        let mut node = Node::start(&dir, Solver::Picosat, &program).await;
        let (pid, uri) = (node.process.pid(), node.uri.clone());
        let mut client = client([("busy", &*uri)]);
        let seconds = if way == "its time is up" { 10 } else { 600 };
        let mut call = Box::pin(client.solve(request(UNSATISFIABLE, seconds)));
        tokio::select! {
            () = held.run(1) => {}
            ended = &mut call => panic!("{way}: it has ended before: {ended:?}"),
        };
        match way {
            "the caller leaves" => drop(call),
            "its time is up" => {
                let status = in_time(60, way, call).await.unwrap_err();
                assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
            }
            "the node ends" => {
                drop(node.process.child.stdin.take());
                assert!(in_time(60, way, call).await.is_err());
            }
            _ => {
                signal(pid, Signal::SIGKILL);
                assert!(in_time(60, way, call).await.is_err());
                in_time(10, way, node.process.child.wait()).await.unwrap();
            }
        }
        held.gone(way).await;
        if node.process.child.try_wait().unwrap().is_none() {
            node.stop().await;
        }
    }
}

#[tokio::test]
async fn a_wrong_or_missing_answer_is_a_well_formed_error_and_never_wins() {
    let dir = tempfile::tempdir().unwrap();
    let honest = script(&dir, "honest", "echo 's UNSATISFIABLE'\nexit 20");
    let honest = host(sat_node::builder("honest", Solver::Clasp, honest).await).await;
    for (at, (does, code, kind)) in [
        ("echo 's SATISFIABLE'\necho 'v 1 0'\nexit 10", Code::DataLoss, "WRONG_MODEL"),
        ("echo 's SATISFIABLE'\necho 'v 1 -1 0'\nexit 10", Code::DataLoss, "WRONG_MODEL"),
        ("echo 's SATISFIABLE'\nexit 20", Code::Aborted, "NO_ANSWER"),
        ("head -c 100000 /dev/urandom\nexit 10", Code::Aborted, "NO_ANSWER"),
        ("echo 's UNKNOWN'\nexit 0", Code::Aborted, "NO_ANSWER"),
        ("echo 'out of memory' >&2\nexit 1", Code::Aborted, "NO_ANSWER"),
        ("kill -s KILL $$", Code::Aborted, "NO_ANSWER"),
    ]
    .into_iter()
    .enumerate()
    {
        let program = script(&dir, &format!("bad-{at}"), does);
        let bad = host(sat_node::builder("bad", Solver::Cadical, program).await).await;
        let alone = client([("bad", &*bad.uri())]).solve(request(UNSATISFIABLE, 60)).await.unwrap_err();
        let error = Error::from_status(&alone);
        // The error may be that of the client. Then its list of attempts has the solver's error.
        assert!(!error.is_malformed(), "{does}: {error:?}");
        assert!(error.what().contains(kind) || error.reason() == kind, "{does}: {error:?}");
        assert_eq!(alone.code(), code, "{does}: {error:?}");
        let both = client([("bad", &*bad.uri()), ("honest", &*honest.uri())]);
        let reply = { both }.solve(request(UNSATISFIABLE, 60)).await.unwrap();
        assert_eq!(reply.winner().unwrap().node, "honest", "{does}");
        assert_eq!(reply.get_ref().outcome(), Outcome::Unsatisfiable, "{does}");
        bad.stop().await;
    }
    let refused =
        client([("honest", &*honest.uri())]).solve(request("p cnf 1 2\n1 0\n", 60)).await.unwrap_err();
    let error = Error::from_status(&refused);
    assert_eq!((refused.code(), error.reason()), (Code::InvalidArgument, "BAD_FORMULA"), "{error:?}");
    honest.stop().await;
}

#[tokio::test]
async fn all_solvers_give_the_same_right_answer() {
    if !installed(&Solver::ALL) {
        return;
    }
    let mut nodes = Vec::new();
    for (solver, program) in Solver::installed() {
        nodes.push((solver, host(sat_node::builder(solver.name(), solver, program).await).await));
    }
    let mut instances: Vec<_> = (0..6).map(|seed| Family::Random.make(60, seed)).collect();
    instances.extend(
        [(Family::Planted, 80), (Family::Pigeonhole, 5), (Family::Parity, 12)].map(|(f, s)| f.make(s, 1)),
    );
    for mut instance in instances {
        for (solver, node) in &nodes {
            let mut client = client([(solver.name(), &*node.uri())]);
            let reply = client.solve(request(instance.formula.to_dimacs(), 120)).await.unwrap().into_inner();
            let says = reply.outcome() == Outcome::Satisfiable;
            let known = *instance.satisfiable.get_or_insert(says);
            assert_eq!(known, says, "{solver} on {instance}");
            assert!(
                !says || instance.formula.unsatisfied_by(&reply.model).is_none(),
                "{solver} on {instance}"
            );
            assert_eq!(reply.solver, solver.name());
            assert_eq!(reply.version.is_empty(), *solver == Solver::Minisat, "{solver}: {}", reply.version);
        }
    }
    for (_, node) in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_large_formula_is_sent_and_its_model_comes_back() {
    if !installed(&[Solver::Cadical]) {
        return;
    }
    let program = Solver::Cadical.find().unwrap();
    let node = host(sat_node::builder("cadical", Solver::Cadical, program).await).await;
    // Request and reply are both larger than gRPC's default limit.
    let variables = 1_200_000;
    let formula = Formula::new((1..variables).map(|v| [-v, v + 1]));
    let dimacs = formula.to_dimacs();
    assert!(dimacs.len() > 16 << 20);
    let members = [Member::new("cadical", node.uri())];
    let replicated =
        Replicated::builder().start_in_order().members(members).descriptors(pb::FILE_DESCRIPTOR_SET);
    let replicated = replicated.max_request_bytes(sat_node::MAX_REQUEST_BYTES).build().unwrap();
    let client = SolverClient::new(replicated).max_decoding_message_size(sat_node::MAX_REPLY_BYTES);
    let reply = { client }.solve(request(dimacs, 240)).await.unwrap().into_inner();
    assert_eq!(formula.unsatisfied_by(&reply.model), None);
    node.stop().await;
}

async fn command(args: &[&str], path: Option<&str>) -> (Output, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sat-portfolio"));
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    if let Some(path) = path {
        command.env("PATH", path);
    }
    let output = in_time(240, "the command", command.output()).await.unwrap();
    let told =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    (output, told)
}

#[tokio::test]
async fn the_command_shows_who_won_and_who_lost() {
    if !installed(&Solver::ALL) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    for (family, size, code, verdict) in
        [(Family::Planted, 100, 10, "s SATISFIABLE\nv "), (Family::Pigeonhole, 6, 20, "s UNSATISFIABLE\nc ")]
    {
        let file = dir.path().join("formula.cnf");
        fs::write(&file, family.make(size, 1).formula.to_dimacs()).unwrap();
        let (output, told) = command(&["race", file.to_str().unwrap(), "--model"], None).await;
        assert_eq!(output.status.code(), Some(code), "{told}");
        assert!(told.starts_with(verdict), "{told}");
        assert_eq!((told.matches(" won").count(), told.matches(" lost").count()), (1, 4), "{told}");
    }
    let (output, told) = command(&["table", "--sizes", "1", "--seconds", "60"], None).await;
    assert!(output.status.success(), "{told}");
    assert!(told.contains("4 of 4 solved") && told.contains("all at once: "), "{told}");
}

#[tokio::test]
async fn usage_errors_are_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let empty = dir.path().to_str().unwrap();
    let file = dir.path().join("formula.cnf");
    fs::write(&file, UNSATISFIABLE).unwrap();
    for (args, line) in [
        (&["race", file.to_str().unwrap()][..], "no SAT solver is installed: apt-get install minisat"),
        (&["table"], "no SAT solver is installed: apt-get install minisat"),
        (&["race", "/no/such/file"], "/no/such/file: No such file"),
        (&["node", "--solver", "minisat"], "minisat is not installed: apt-get install minisat"),
    ] {
        let (output, told) = command(args, Some(empty)).await;
        assert_eq!(output.status.code(), Some(2), "{told}");
        assert!(told.starts_with(&format!("sat-portfolio: {line}")) && told.lines().count() == 1, "{told}");
    }
}
