//! Tests of the launcher `docker` against a fake engine, and against a real one if there is one.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, Mutex},
    thread::JoinHandle,
    time::Duration,
};

use tokio::time::{sleep, timeout};
use wardkeep_config::launch::{Launch, LaunchKind, SOCKET};

use crate::launcher::{
    LauncherEvent,
    docker::{ContainerNews, IfStopped, Launched, deaths::Deaths},
};

const PATIENCE: Duration = Duration::from_secs(30);

fn launch(container: &str, socket: &Path) -> Launch {
    Launch {
        node: "n".to_owned(),
        how: LaunchKind::Docker { timeout: PATIENCE },
        program: container.into(),
        args: Vec::new(),
        env: BTreeMap::new(),
        socket: socket.to_owned(),
    }
}

/// A launch that an operator has asked for.
async fn run(launch: Launch, patience: Duration) -> Result<String, String> {
    match super::run(launch, patience, IfStopped::Start).await? {
        Launched::Done(done) => Ok(done),
        Launched::LeftAlone(news) => panic!("{news:?}"),
    }
}

/// A launch that the steward has decided.
async fn repair(container: &str, socket: &Path) -> Launched {
    super::run(launch(container, socket), PATIENCE, IfStopped::Leave).await.unwrap()
}

fn stopped(what: &str) -> ContainerNews {
    ContainerNews::Stopped(what.to_owned())
}

/// Waits for the next container that has failed. Returns its node, and how it ended.
async fn next_failure(deaths: &mut Deaths, launches: &[Launch]) -> (String, String) {
    loop {
        if let LauncherEvent::ProcessExited { node, how } = deaths.next(launches).await {
            return (node, how);
        }
    }
}

/// The state of the fake engine. It has one container, `c`.
#[derive(Debug, Default)]
struct State {
    status: &'static str,
    starts: u32,
    /// `None`: it was killed.
    exit_code: Option<i32>,
    /// The engine has a `stop` event of it.
    was_told_to_stop: bool,
    /// How many containers have the label `a=b`.
    labelled: usize,
    /// Exit codes of `c` to report as events.
    ends: Vec<i32>,
    /// Accept requests, but do not answer them.
    mute: bool,
    asked: Vec<String>,
    stop: bool,
}

struct Fake {
    dir: tempfile::TempDir,
    state: Arc<Mutex<State>>,
    serving: Option<JoinHandle<()>>,
}

impl Fake {
    fn new(state: State) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("engine.sock")).unwrap();
        let state = Arc::new(Mutex::new(state));
        let of_engine = state.clone();
        let serving = std::thread::spawn(move || serve(&listener, &of_engine));
        Self { dir, state, serving: Some(serving) }
    }

    fn socket(&self) -> PathBuf {
        self.dir.path().join("engine.sock")
    }

    async fn run(&self, container: &str, patience: Duration) -> Result<String, String> {
        timeout(2 * PATIENCE, run(launch(container, &self.socket()), patience))
            .await
            .expect("the launcher hangs")
    }

    /// Returns the requests that change something.
    fn changes(&self) -> Vec<String> {
        let asked = self.state.lock().unwrap().asked.clone();
        asked
            .into_iter()
            .filter_map(|line| line.strip_prefix("POST /containers/").map(str::to_owned))
            .collect()
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.state.lock().unwrap().stop = true;
        let _ = UnixStream::connect(self.socket());
        self.serving.take().map(JoinHandle::join);
    }
}

fn serve(listener: &UnixListener, state: &Mutex<State>) {
    let mut unanswered = Vec::new();
    for stream in listener.incoming() {
        let mut stream = stream.unwrap();
        let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map_while(Result::ok);
        let request = lines.next();
        lines.by_ref().take_while(|line| !line.is_empty()).for_each(drop);
        // Not locked before the request has arrived: the test may wait for the lock on the thread that sends it.
        let mut state = state.lock().unwrap();
        if state.stop {
            return;
        }
        // The launcher first connects without sending a request, to see whether the engine listens.
        let Some(request) = request else { continue };
        if state.mute {
            unanswered.push(stream);
            continue;
        }
        let mut words = request.split(' ');
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        let is_about_the_past = path.contains("until=");
        let path = path.split('?').next().unwrap();
        let known = ["/version", "/containers", "/events"];
        let path = known.iter().find_map(|of| path.find(of)).map_or(path, |at| &path[at..]);
        let asked = format!("{method} {path}{}", if is_about_the_past { "/past" } else { "" });
        let (code, body) = answer(&mut state, &asked);
        state.asked.push(asked);
        let head = format!("HTTP/1.1 {code} x\r\nContent-Type: application/json\r\nConnection: close\r\n");
        let length = if code == 204 || code == 304 {
            String::new()
        } else {
            format!("Content-Length: {}\r\n", body.len())
        };
        let _ = write!(stream, "{head}{length}\r\n{body}");
    }
}

fn answer(state: &mut State, asked: &str) -> (u16, String) {
    match asked {
        "GET /version" => (200, r#"{"ApiVersion":"1.41","MinAPIVersion":"1.12"}"#.to_owned()),
        "GET /events/past" if state.was_told_to_stop => (200, "{\"Action\":\"stop\"}\n".to_owned()),
        "GET /events/past" => (200, String::new()),
        "GET /events" => {
            let actor =
                |code| format!(r#"{{"ID":"c","Attributes":{{"name":"box-1","a":"b","exitCode":"{code}"}}}}"#);
            let event = |code| format!(r#"{{"Type":"container","Action":"die","Actor":{}}}"#, actor(code));
            (200, state.ends.drain(..).map(event).collect::<Vec<_>>().join("\n"))
        }
        "GET /containers/json" => {
            let one = format!(r#"{{"Id":"c{}"}}"#, "0".repeat(63));
            (200, format!("[{}]", vec![one; state.labelled].join(",")))
        }
        "GET /containers/c/json" | "GET /containers/c00000000000/json" if state.status != "removed" => {
            let code = state.exit_code.unwrap_or(137);
            let (running, paused) = (state.status != "exited", state.status == "paused");
            let (status, starts) = (state.status, state.starts);
            let started = format!("2026-01-01T00:00:{starts:02}Z");
            let state = format!(
                r#"{{"Status":"{status}","Running":{running},"Paused":{paused},"StartedAt":"{started}","ExitCode":{code}}}"#
            );
            (200, format!(r#"{{"Id":"c","State":{state}}}"#))
        }
        _ if !asked.starts_with("POST /containers/c") => {
            (404, r#"{"message":"No such container:\n x"}"#.to_owned())
        }
        _ => {
            match (asked.rsplit('/').next().unwrap(), state.status) {
                ("unpause", "paused") => state.status = "running",
                ("kill", "running") => state.status = "exited",
                ("start", "exited") => (state.status, state.starts) = ("running", state.starts + 1),
                ("start", "running") => return (304, String::new()),
                (what, status) => return (409, format!(r#"{{"message":"cannot {what} what is {status}"}}"#)),
            }
            (204, String::new())
        }
    }
}

#[tokio::test]
async fn a_container_runs_after_a_launch_whatever_its_state_was() {
    for (status, requests, says) in [
        ("exited", &["c/start"][..], "container c was started, in "),
        ("running", &["c/kill", "c/start"], "container c was killed and started, in "),
        ("paused", &["c/unpause", "c/kill", "c/start"], "container c was unpaused, killed and started, in "),
    ] {
        let fake = Fake::new(State { status, ..State::default() });
        let done = fake.run("c", PATIENCE).await.unwrap();
        assert!(done.starts_with(says), "{done}");
        assert_eq!(fake.changes(), requests);
        assert_eq!(fake.state.lock().unwrap().starts, 1);
    }
}

#[tokio::test]
async fn a_container_that_was_stopped_or_removed_is_left_alone_and_its_end_is_no_failure() {
    let exited =
        |code| State { status: "exited", exit_code: Some(code), ends: vec![code], ..State::default() };
    let unknown = ContainerNews::NotFound("container c does not exist".to_owned());
    for (state, of_launch, of_event) in [
        (exited(0), stopped("container c was stopped"), "stopped"),
        (exited(143), stopped("container c was stopped"), "stopped"),
        (State { was_told_to_stop: true, ..exited(137) }, stopped("container c was stopped"), "stopped"),
        (State { status: "removing", ..exited(137) }, stopped("container c was removed"), "removed"),
        (State { status: "removed", ..exited(137) }, unknown, "removed"),
    ] {
        let fake = Fake::new(state);
        assert_eq!(repair("c", &fake.socket()).await, Launched::LeftAlone(of_launch));
        assert!(fake.changes().is_empty());

        let launches = [launch("c", &fake.socket())];
        let mut deaths = Deaths::default();
        deaths.follow(&launches);
        let news = stopped(&format!("container c was {of_event}"));
        let reported = timeout(PATIENCE, deaths.next(&launches)).await.unwrap();
        assert_eq!(reported, LauncherEvent::Container { node: "n".to_owned(), news });
    }
    for code in [1, 137] {
        let fake = Fake::new(exited(code));
        assert!(matches!(repair("c", &fake.socket()).await, Launched::Done(_)));
        assert_eq!(fake.changes(), ["c/start"]);
    }
}

#[tokio::test]
async fn a_label_means_the_one_container_that_has_it() {
    let fake = Fake::new(State { status: "exited", labelled: 1, ..State::default() });
    fake.run("a=b", PATIENCE).await.unwrap();
    assert_eq!(fake.changes(), ["c00000000000/start"]);
    for (labelled, says) in [(0, "no container has the label a=b"), (2, "2 containers have the label a=b: ")]
    {
        let fake = Fake::new(State { status: "exited", labelled, ..State::default() });
        let error = fake.run("a=b", PATIENCE).await.unwrap_err();
        assert!(error.starts_with(says), "{error}");
        assert!(fake.changes().is_empty());
    }
}

#[tokio::test]
async fn errors_say_in_one_line_what_is_wrong() {
    let fake = Fake::new(State { status: "exited", ..State::default() });
    let at = fake.socket().display().to_string();
    let unknown = fake.run("x", PATIENCE).await.unwrap_err();
    assert_eq!(unknown, format!("container x: the engine at {at} says: No such container: x"));

    let nowhere = fake.dir.path().join("nowhere");
    let missing = run(launch("c", &nowhere), PATIENCE).await.unwrap_err();
    let wanted = format!("the container engine at {} cannot be reached: No such file", nowhere.display());
    assert!(missing.starts_with(&wanted) && missing.ends_with("(is it mounted here?)"), "{missing}");

    let closed = fake.dir.path().join("closed");
    drop(UnixListener::bind(&closed).unwrap());
    let refused = run(launch("c", &closed), PATIENCE).await.unwrap_err();
    assert!(refused.contains("cannot be reached: Connection refused"), "{refused}");
}

#[tokio::test]
async fn an_engine_that_does_not_answer_times_out() {
    let fake = Fake::new(State { mute: true, ..State::default() });
    let error = fake.run("c", Duration::from_millis(300)).await.unwrap_err();
    let at = fake.socket().display().to_string();
    assert_eq!(error, format!("container c: the engine at {at} did not finish within 300ms"));
}

/// Returns the next container failure that is reported, if there is one in time.
async fn next_report(launches: Vec<Launch>, within: Duration) -> Option<(String, String)> {
    let mut deaths = Deaths::default();
    deaths.follow(&launches);
    timeout(within, next_failure(&mut deaths, &launches)).await.ok()
}

#[tokio::test]
async fn a_container_that_failed_and_stays_down_is_reported_whatever_name_the_launch_uses() {
    let ended = || State { status: "exited", ends: vec![0, 137], ..State::default() };
    for (node, container) in [("n", "c"), ("n", "box-1"), ("n", "a=b"), ("node-*", "box-*"), ("of-*", "a=*")]
    {
        let fake = Fake::new(ended());
        let launch = Launch { node: node.to_owned(), ..launch(container, &fake.socket()) };
        let report = next_report(vec![launch], PATIENCE).await;
        let (report, how) = report.unwrap_or_else(|| panic!("{container}: nothing is reported"));
        let star = if container == "a=*" { "b" } else { "1" };
        assert_eq!((report, how.as_str()), (node.replace('*', star), "in container c, exit code 137"));
    }
}

#[tokio::test]
async fn containers_that_exited_normally_or_run_again_or_have_no_node_are_not_reported() {
    let [well, again, strange, taken] = [
        State { status: "exited", ends: vec![0], exit_code: Some(0), ..State::default() },
        State { status: "running", ends: vec![1], ..State::default() },
        State { status: "exited", ends: vec![1], ..State::default() },
        State { status: "exited", ends: vec![1], ..State::default() },
    ]
    .map(Fake::new);
    let own = |fake: &Fake, container| vec![launch(container, &fake.socket())];
    let many = Launch { node: "*".to_owned(), ..launch("box-*", &taken.socket()) };
    let one = Launch { node: "1".to_owned(), ..launch("another", &taken.socket()) };
    let ends = [own(&well, "c"), own(&again, "c"), own(&strange, "x"), vec![many, one]];
    let report =
        futures_util::future::join_all(ends.map(|launches| next_report(launches, Duration::from_secs(4))));
    assert_eq!(report.await, [None, None, None, None]);
}

#[tokio::test]
async fn an_engine_that_was_away_is_followed_again() {
    let fake = Fake::new(State { status: "exited", ..State::default() });
    let launches = [launch("c", &fake.socket())];
    let mut deaths = Deaths::default();
    deaths.follow(&launches);
    let later = async {
        // Wait until the engine has answered once and closed the connection.
        while !fake.state.lock().unwrap().asked.iter().any(|asked| asked == "GET /events") {
            sleep(Duration::from_millis(10)).await;
        }
        fake.state.lock().unwrap().ends.push(3);
        std::future::pending::<()>().await
    };
    let report = async { timeout(PATIENCE, next_failure(&mut deaths, &launches)).await.unwrap() };
    tokio::select! {
        report = report => assert_eq!(report.1, "in container c, exit code 3"),
        () = later => {}
    }
}

// ------------------------------------------------------------------------------------------- a real engine

/// A container of a real engine. It is removed with its image when this is dropped.
struct Real(String);

fn docker(args: &[&str]) -> Option<String> {
    let done = Command::new("docker").args(args).stdin(Stdio::null()).output().ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

impl Real {
    /// Starts a container that does nothing, from an image with one program. Fails with the reason if that is
    /// not possible here.
    fn new(purpose: &str) -> Result<Self, &'static str> {
        docker(&["info"]).ok_or("Docker does not answer")?;
        let name = format!("wardkeep-launcher-test-{purpose}-{}", std::process::id());
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("idle.c");
        std::fs::write(&source, "#include <unistd.h>\nint main(void) { for (;;) pause(); }\n").unwrap();
        let built =
            Command::new("cc").args(["-static", "-o"]).arg(dir.path().join("idle")).arg(&source).status();
        built
            .ok()
            .filter(std::process::ExitStatus::success)
            .ok_or("there is no C compiler that links statically")?;
        let tar = dir.path().join("image.tar");
        let packed = Command::new("tar").arg("-C").arg(dir.path()).arg("-cf").arg(&tar).arg("idle").status();
        packed.ok().filter(std::process::ExitStatus::success).ok_or("there is no tar")?;
        let real = Self(name);
        docker(&["import", tar.to_str().unwrap(), &real.0]).ok_or("no image can be made")?;
        let label = format!("wardkeep.test={}", real.0);
        let run =
            ["run", "--detach", "--network", "none", "--name", &real.0, "--label", &label, &real.0, "/idle"];
        docker(&run).ok_or("no container can be made")?;
        Ok(real)
    }

    /// Like [`Real::new`], but skips the test if that fails.
    fn here(purpose: &str) -> Option<Self> {
        Self::new(purpose).inspect_err(|why| wardkeep_kit::skip(why)).ok()
    }

    fn state(&self) -> String {
        docker(&["inspect", "--format", "{{.State.Status}} {{.State.Pid}}", &self.0]).unwrap()
    }
}

impl Drop for Real {
    fn drop(&mut self) {
        docker(&["rm", "--force", &self.0]);
        docker(&["rmi", "--force", &self.0]);
    }
}

#[tokio::test]
async fn a_real_engine_restarts_a_container_that_runs_or_was_killed_or_paused() {
    let Some(real) = Real::here("restart") else { return };
    let name = real.0.as_str();
    let label = format!("wardkeep.test={name}");
    for (before, container, says) in [
        (None, name, "was killed and started"),
        (Some("kill"), name, "was started"),
        (Some("pause"), name, "was unpaused, killed and started"),
        (Some("stop"), label.as_str(), "was started"),
    ] {
        let was = real.state();
        match before {
            Some("stop") => docker(&["stop", "--time", "0", name]).map(drop),
            Some(command) => docker(&[command, name]).map(drop),
            None => Some(()),
        }
        .unwrap();
        let done = run(launch(container, Path::new(SOCKET)), PATIENCE).await.unwrap();
        assert!(done.contains(says), "{done}");
        let is = real.state();
        assert!(is.starts_with("running ") && is != was, "{before:?}: {was}, then {is}");
    }
    let error = run(launch("wardkeep-no-such-container", Path::new(SOCKET)), PATIENCE).await.unwrap_err();
    assert!(error.ends_with("says: No such container: wardkeep-no-such-container"), "{error}");
}

#[tokio::test]
async fn a_real_engine_tells_a_stop_that_took_too_long_from_a_kill() {
    let Some(real) = Real::here("stop") else { return };
    let (name, socket) = (real.0.as_str(), Path::new(SOCKET));
    // As PID 1, its program ignores SIGTERM.
    docker(&["stop", "--time", "0", name]).unwrap();
    assert_eq!(docker(&["inspect", "--format", "{{.State.ExitCode}}", name]).unwrap(), "137");
    assert_eq!(
        repair(name, socket).await,
        Launched::LeftAlone(stopped(&format!("container {name} was stopped")))
    );
    docker(&["start", name]).unwrap();
    docker(&["kill", name]).unwrap();
    docker(&["wait", name]).unwrap();
    assert!(matches!(repair(name, socket).await, Launched::Done(_)));
    docker(&["rm", "--force", name]).unwrap();
    assert!(matches!(repair(name, socket).await, Launched::LeftAlone(ContainerNews::NotFound(_))));
}

#[tokio::test]
async fn a_real_engine_reports_that_a_container_was_killed() {
    let Some(real) = Real::here("events") else { return };
    let name = real.0.as_str();
    let launches = [launch(name, Path::new(SOCKET))];
    let mut deaths = Deaths::default();
    deaths.follow(&launches);
    let id = docker(&["inspect", "--format", "{{.Id}}", name]).unwrap();
    // Kill it repeatedly: an engine reports events only to clients that are connected at the time.
    let kills = async {
        loop {
            docker(&["start", name]).unwrap();
            docker(&["kill", name]).unwrap();
            sleep(3 * Duration::from_secs(1)).await;
        }
    };
    let report =
        async { timeout(PATIENCE, next_failure(&mut deaths, &launches)).await.expect("nothing is reported") };
    tokio::select! {
        (node, how) = report => assert_eq!((node.as_str(), how), ("n", format!("in container {}, exit code 137", &id[..12]))),
        () = kills => {}
    }
}
