//! Asks a running program what its [`Probe`] says.

use std::{
    error::Error as _,
    fmt,
    future::pending,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{net::TcpStream, time::sleep};
use tonic::transport::Channel;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use wardkeep_proto::{Error, causes::root_cause, error::Code, tls::plain_channel};
use wardkeep_server::open_files::is_shortage;

use crate::{
    Guard, LastWords, Program,
    http_probe::{self, host_and_port},
    probe::{Probe, Way},
    starvation::Starvation,
    subprocess,
};

/// Bytes of a command's output that are kept.
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// Time between two looks at processes whose answer is overdue.
const STARVATION_STEP: Duration = Duration::from_millis(100);

/// A probe of one run of a program.
pub struct Prober {
    probe: Probe,
    command: Option<Program>,
    guard: Arc<Guard>,
    client: Option<HealthClient<Channel>>,
}

impl fmt::Display for Prober {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A query or an argument may be a secret.
        match &self.probe.ways[0] {
            Way::Grpc { endpoint, .. } => endpoint.uri().fmt(f),
            Way::Http(uri, _) => write!(f, "http://{}{}", host_and_port(uri), uri.path()),
            Way::Tcp(address) => address.fmt(f),
            Way::Command(path, _) => path.display().fmt(f),
        }
    }
}

impl Prober {
    pub fn new(probe: &Probe, of: &Program, guard: Arc<Guard>) -> Self {
        Self {
            probe: probe.clone(),
            command: of.probe_program(probe).map(|it| it.captures(MAX_ANSWER_BYTES)),
            guard,
            client: None,
        }
    }

    /// Asks the program with this PID once. While it or the probe gets no processor, the timeout does not run, and `starved`
    /// is called again and again.
    pub async fn ask(&mut self, program: Option<i32>, starved: impl Fn()) -> Result<(), ProbeFailure> {
        let limit = self.probe.timeout;
        let mut first = None;
        for way in self.probe.ways.clone() {
            let command = OnceLock::new();
            let answer = tokio::select! {
                biased;
                answer = self.ask_by(&way, &command) => answer,
                () = overdue(limit, program, &command, &starved) => {
                    Err(ProbeFailure::Unhealthy(format!("no answer within {limit:?}")))
                }
            };

            match answer {
                Ok(()) => {
                    self.probe.ways = vec![way];
                    return Ok(());
                }
                Err(failure) => first = first.or(Some(failure)),
            }
        }
        first.map_or(Ok(()), Err)
    }

    /// `command` gets the PID of a probe that is one.
    async fn ask_by(&mut self, way: &Way, command: &OnceLock<i32>) -> Result<(), ProbeFailure> {
        match way {
            Way::Grpc { endpoint, service } => {
                let connect =
                    || wardkeep_server::accepting_compressed!(HealthClient::new(plain_channel(endpoint)));
                grpc(self.client.get_or_insert_with(connect), service).await
            }
            Way::Http(uri, redirects) => {
                http_probe::check(uri, *redirects).await.map_err(|error| ProbeFailure::of(&*error))
            }
            Way::Tcp(address) => {
                TcpStream::connect(address).await.map(drop).map_err(|error| ProbeFailure::of(&error))
            }
            Way::Command(..) => match &self.command {
                Some(program) => run(program, &self.guard, command).await,
                None => Err(ProbeFailure::NotAsked("it has no command".into())),
            },
        }
    }
}

/// Returns when no answer is to be expected. `command` has the PID of a probe that is one.
async fn overdue(limit: Duration, program: Option<i32>, command: &OnceLock<i32>, starved: &impl Fn()) {
    sleep(limit).await;
    let watched = Vec::from_iter(program.iter().chain(command.get()).map(|pid| Starvation::of(*pid)));
    let is_starved = || watched.iter().any(|it| it.goes_on(limit));
    // One that hangs in a loop looks the same at first.
    if is_starved() {
        sleep(STARVATION_STEP).await;
    }

    // One look may find all of them asleep, with the answer unread or on its way. So after a wait for a processor, the
    // timeout is reset once.
    let mut left = if is_starved() { limit } else { Duration::ZERO };
    while !left.is_zero() {
        if is_starved() {
            starved();
        } else {
            left = left.saturating_sub(STARVATION_STEP);
        }
        sleep(STARVATION_STEP).await;
    }

    // A command has answered with its exit status. The wait for the rest of its output has its own deadline.
    if command.get().is_some_and(|pid| subprocess::has_ended(pid.cast_unsigned())) {
        pending::<()>().await;
    }
}

/// Why a probe has not succeeded, in words.
#[derive(Debug, thiserror::Error)]
pub enum ProbeFailure {
    #[error("{0}")]
    Unhealthy(String),
    /// It could not start, which says nothing about the program.
    #[error("{0}")]
    NotAsked(String),
}

impl ProbeFailure {
    fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        if is_shortage(error) {
            Self::NotAsked(root_cause(error))
        } else {
            Self::Unhealthy(root_cause(error))
        }
    }
}

async fn grpc(client: &mut HealthClient<Channel>, service: &str) -> Result<(), ProbeFailure> {
    let status = match client.check(HealthCheckRequest { service: service.to_owned() }).await {
        Ok(answer) if answer.get_ref().status() == ServingStatus::Serving => return Ok(()),
        Ok(answer) => {
            return Err(ProbeFailure::Unhealthy(answer.get_ref().status().as_str_name().to_owned()));
        }
        Err(status) if is_shortage(&status) => return Err(ProbeFailure::of(&status)),
        Err(status) => status,
    };
    Err(ProbeFailure::Unhealthy(match (Code::from(status.code()), status.source().map(root_cause)) {
        (Code::NotFound, _) => format!("it has no service {service:?}; correct the probe's service"),
        (Code::Unimplemented, _) => "it does not serve grpc.health.v1; check the probe's address".to_owned(),
        (Code::Unavailable, Some(cause)) => cause,
        (_, Some(cause)) => {
            format!("{cause}; if it is no gRPC server, use `http`, `tcp` or `command` in the probe")
        }
        (_, None) => Error::from_status(&status).what().to_owned(),
    }))
}

/// Succeeds if the program exits with 0. It is killed when this is dropped.
async fn run(program: &Program, guard: &Arc<Guard>, pid: &OnceLock<i32>) -> Result<(), ProbeFailure> {
    let output = subprocess::run(program, guard, drop, pending(), |started| _ = pid.set(started)).await;
    let output = output.map_err(|error| ProbeFailure::NotAsked(error.what().to_owned()))?;
    if output.status.success() {
        return Ok(());
    }
    let printed = [&output.stderr, &output.stdout].map(|bytes| String::from_utf8_lossy(bytes));
    Err(ProbeFailure::Unhealthy(match printed.iter().find_map(|text| LastWords::of_text(text).reason) {
        Some(reason) => format!("{reason:.200} ({})", output.status),
        None => output.status.to_string(),
    }))
}

#[cfg(test)]
mod tests {
    use std::{ffi::OsString, pin::pin};

    use futures_util::FutureExt as _;
    use tokio::time::Instant;

    use super::*;

    fn prober_of(script: &str) -> Prober {
        let mut probe = Probe::command(["sh", "-c", script].into_iter().map(OsString::from)).unwrap();
        probe.timeout = Duration::from_millis(1);
        Prober::new(&probe, &Program::new("true"), Arc::default())
    }

    #[tokio::test]
    async fn a_command_that_has_ended_has_answered_even_if_the_node_reads_that_late() {
        let folder = tempfile::tempdir().unwrap();
        let pid_file = folder.path().join("pid");
        // What it leaves behind keeps its output open, so the answer is not complete at once.
        let script = format!("setsid sh -c 'sleep 1 &'; echo $$ > {}", pid_file.display());
        let mut prober = prober_of(&script);
        let mut answer = pin!(prober.ask(None, || ()));
        assert!(answer.as_mut().now_or_never().is_none());

        // The node does not run until the command has ended.
        let deadline = Instant::now() + Duration::from_secs(60);
        let pid = || std::fs::read_to_string(&pid_file).ok()?.trim().parse().ok();
        while !pid().is_some_and(subprocess::has_ended) {
            assert!(Instant::now() < deadline, "the command has not ended");
            std::thread::sleep(Duration::from_millis(10));
        }

        answer.await.unwrap();
    }

    #[tokio::test]
    async fn a_command_that_hangs_has_not_answered() {
        let failure = prober_of("sleep 600").ask(None, || ()).await.unwrap_err();

        assert_eq!(failure.to_string(), "no answer within 1ms");
    }
}
