//! One service of a tree. Like most programs, it passes on nothing: no deadline, no cancellation, no header and no error ID.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use clap::ValueEnum;
use futures_util::future::try_join_all;
use h2::{RecvStream, client::SendRequest, server::SendResponse};
use http::{HeaderMap, Request, Response};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::sleep,
};
use tokio_util::task::TaskTracker;

use crate::{Context as _, Outcome, SuiteError};

/// Each service is `Answer`, in a package of its own within this one.
pub(super) const PACKAGE: &str = "wardkeep.faults.v1";

/// The method of users, and the one of batch jobs, which take long and call nobody.
pub(super) const READ: &str = "Ask";
pub(super) const HEAVY: &str = "AskOnce";

/// As the pool of threads in many servers. A call keeps its worker while it waits for other services.
const WORKERS: usize = 32;

/// Connections to its own database, and how long a call needs one.
const CONNECTIONS: usize = 2;
const QUERY: Duration = Duration::from_millis(10);
const HEAVY_QUERY: Duration = Duration::from_millis(500);

/// What a call takes longer while the service is slow.
const DELAY: Duration = Duration::from_millis(700);

/// A message without fields.
const EMPTY_MESSAGE: [u8; 5] = [0; 5];

/// What goes wrong with a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// Each call fails.
    Fails,
    /// Each call takes far longer.
    Slow,
    /// No call ends.
    Hangs,
    /// Its process ends at each call.
    Crashes,
    /// It gets more heavy calls than it can answer.
    Overloaded,
}

/// The arguments of one process.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Its name, which is also the last part of its package
    name: String,
    /// The folder of the run. If it has a file with its name, it has the fault
    dir: PathBuf,
    port: u16,
    fault: Fault,
    /// The fault strikes after it has called the other services, and not before
    #[arg(long)]
    late: bool,
    /// The services that it calls
    calls: Vec<String>,
}

struct Tier {
    args: Args,
    workers: Semaphore,
    connections: Semaphore,
    way_out: SendRequest<Bytes>,
}

/// Connects to an HTTP/2 server. A task of `tasks` runs the connection.
pub(super) async fn connect(address: &str, tasks: &TaskTracker) -> Outcome<SendRequest<Bytes>> {
    let stream = TcpStream::connect(address).await.context(address)?;
    stream.set_nodelay(true).context(address)?;
    let (sender, connection) = h2::client::handshake(stream).await.context(address)?;
    tasks.spawn(connection);
    Ok(sender)
}

/// Calls a method of a service. Fails unless the status is OK.
pub(super) async fn call(
    sender: SendRequest<Bytes>,
    service: &str,
    method: &str,
    timeout: Option<&str>,
) -> Outcome<()> {
    let mut request = Request::post(format!("http://tree/{PACKAGE}.{service}.Answer/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    if let Some(timeout) = timeout {
        request = request.header("grpc-timeout", timeout);
    }
    let request = request.body(()).context("a request")?;
    let (reply, mut stream) =
        sender.ready().await.context(service)?.send_request(request, false).context(service)?;
    // Each request is another number, as those of users differ.
    let message =
        [&[0, 0, 0, 0, 4, 8][..], &[fastrand::u8(128..), fastrand::u8(128..), fastrand::u8(1..128)]].concat();
    stream.send_data(message.into(), true).context(service)?;
    let (head, mut body) = reply.await.context(service)?.into_parts();
    while let Some(chunk) = body.data().await {
        body.flow_control().release_capacity(chunk.context(service)?.len()).context(service)?;
    }
    let end = body.trailers().await.context(service)?.unwrap_or(head.headers);
    if end.get("grpc-status").is_some_and(|status| status == "0") {
        Ok(())
    } else {
        Err(SuiteError("something went wrong".to_owned()))
    }
}

/// Serves until it is killed.
///
/// # Errors
/// Fails if it cannot listen, or has no way out.
pub async fn serve(args: Args) -> Outcome<()> {
    let tasks = TaskTracker::new();
    let way_out = connect(&std::env::var("WARDKEEP_PROXY").context("WARDKEEP_PROXY")?, &tasks).await?;
    let listener = TcpListener::bind(("127.0.0.1", args.port)).await.context("its port")?;
    let start = args.dir.join(format!("started-{}-{}", args.name, std::process::id()));
    std::fs::write(start, "").context("the note of its start")?;
    let tier = Arc::new(Tier {
        args,
        workers: Semaphore::new(WORKERS),
        connections: Semaphore::new(CONNECTIONS),
        way_out,
    });
    loop {
        let (stream, _) = listener.accept().await.context("its port")?;
        stream.set_nodelay(true).context("a connection")?;
        let (tier, calls) = (tier.clone(), tasks.clone());
        tasks.spawn(async move {
            let Ok(mut connection) = h2::server::handshake(stream).await else { return };
            while let Some(Ok((request, respond))) = connection.accept().await {
                calls.spawn(tier.clone().answer(request, respond));
            }
        });
    }
}

impl Tier {
    async fn answer(
        self: Arc<Self>,
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
    ) -> Option<()> {
        let (head, mut body) = request.into_parts();
        while let Some(chunk) = body.data().await {
            body.flow_control().release_capacity(chunk.ok()?.len()).ok()?;
        }
        let head_of_reply = Response::builder().header("content-type", "application/grpc");
        let (code, message) = match head.uri.path().rsplit('/').next() {
            Some(method @ (READ | HEAVY)) => match self.work(method).await {
                Ok(()) => {
                    let mut stream = respond.send_response(head_of_reply.body(()).ok()?, false).ok()?;
                    stream.send_data(Bytes::from_static(&EMPTY_MESSAGE), false).ok()?;
                    return stream
                        .send_trailers(HeaderMap::from_iter([("grpc-status".parse().ok()?, 0.into())]))
                        .ok();
                }
                Err(error) => (tonic::Code::Unknown, error.0),
            },
            _ => (tonic::Code::Unimplemented, String::new()),
        };
        let failure = head_of_reply.header("grpc-status", code as i32).header("grpc-message", message);
        respond.send_response(failure.body(()).ok()?, true).ok().map(drop)
    }

    async fn work(&self, method: &str) -> Outcome<()> {
        let _worker = self.workers.acquire().await.context("a worker")?;
        if method == HEAVY {
            return self.query(HEAVY_QUERY).await;
        }
        if !self.args.late {
            self.suffer().await?;
        }
        try_join_all(self.args.calls.iter().map(|service| call(self.way_out.clone(), service, READ, None)))
            .await?;
        if self.args.late {
            self.suffer().await?;
        }
        self.query(QUERY).await
    }

    async fn query(&self, takes: Duration) -> Outcome<()> {
        let _connection = self.connections.acquire().await.context("a connection")?;
        sleep(takes).await;
        Ok(())
    }

    async fn suffer(&self) -> Outcome<()> {
        if !self.args.dir.join(&self.args.name).exists() {
            return Ok(());
        }
        match self.args.fault {
            // The text is the same as for the failure of another service, so it gives nothing away.
            Fault::Fails => return Err(SuiteError("something went wrong".to_owned())),
            Fault::Slow => sleep(DELAY).await,
            Fault::Hangs => std::future::pending().await,
            Fault::Crashes => std::process::exit(1),
            Fault::Overloaded => {}
        }
        Ok(())
    }
}
