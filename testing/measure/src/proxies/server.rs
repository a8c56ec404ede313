//! The servers. They have the service of `testing/interop/python/worker.py`: a request says "sleep SECONDS CALL". Any other
//! request is sent back.

use std::{
    collections::HashMap,
    convert::Infallible,
    fs::{self, File},
    ops::Range,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture, stream};
use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto,
};
use serde::{Deserialize, Serialize};
use tokio::{net::UnixListener, runtime::Handle, sync::Semaphore, time::sleep};
use tonic::{
    Request, Response, Status,
    body::Body,
    server::{Grpc, NamedService},
    transport::Server,
};
use tonic_prost::ProstCodec;
use wardkeep_client::testing::Dice;
use wardkeep_node::{Node, Ward};

use super::{Caller, METHOD, Process, Result, Rig, plain_http::wire, work_log::Working};
use crate::report;

const PYTHON_SCRIPTS: &str = "testing/interop/python";

/// How a server behaves.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Conduct {
    /// With the numbers of the server and of a call, it decides how that call goes.
    pub(super) seed: u64,
    pub(super) number: u64,
    pub(super) is_node: bool,
    pub(super) is_http: bool,
    /// Calls that it works on at a time. A node is not told.
    pub(super) places: usize,
    /// Multiplies the time that a request asks for.
    pub(super) slowness: f64,
    /// The share of calls that take longer, and by how much.
    pub(super) hiccups: f64,
    pub(super) hiccup: Duration,
    /// It finishes calls that were cancelled, as servers with threads do.
    pub(super) ignores_cancels: bool,
    /// The share of calls that fail at once.
    pub(super) failures: f64,
    /// The numbers of the calls that take 2 s.
    pub(super) stalls: Range<u64>,
    /// It is a Python server, for calls of so many seconds. Only `slowness`, `is_node` and `work_log` apply then.
    pub(super) python_seconds: Option<f64>,
    /// See [`work_log`](super::work_log).
    pub(super) work_log: Option<PathBuf>,
}

impl Default for Conduct {
    fn default() -> Self {
        Self {
            seed: 0,
            number: 0,
            is_node: false,
            is_http: false,
            places: 10_000,
            slowness: 1.0,
            hiccups: 0.0,
            hiccup: Duration::from_millis(100),
            ignores_cancels: false,
            failures: 0.0,
            stalls: 0..0,
            python_seconds: None,
            work_log: None,
        }
    }
}

impl Conduct {
    pub(super) fn start(&self, rig: &Rig) -> Result<Process> {
        Process::start(|address| match &self.work_log {
            Some(log) if self.python_seconds.is_some() && self.is_node => {
                let file = format!("{}.{}.toml", log.display(), self.number);
                fs::write(&file, self.python_ward())?;
                Ok(node_command(rig, &file, address))
            }
            _ if self.python_seconds.is_some() => Ok(self.python(address)),
            _ => Ok((rig.job)(&format!("proxies {address} {}", serde_json::to_string(self)?))),
        })
    }

    pub(super) fn python(&self, address: &str) -> Command {
        let slower = self.python_seconds.unwrap_or_default() * (self.slowness - 1.0);
        let mut python = python();
        python.args(["-B", "worker.py", address]).current_dir(report::path(PYTHON_SCRIPTS));
        python.env("SLOWER", slower.to_string()).envs(self.work_log.iter().map(|log| ("WORK_LOG", log)));
        python
    }

    /// The file of a node that runs the Python server.
    fn python_ward(&self) -> String {
        let python = self.python("unix:{socket}");
        let command = Vec::from_iter(std::iter::once(python.get_program()).chain(python.get_args()));
        let env = python
            .get_envs()
            .map(|(name, value)| format!("env.{} = {:?}\n", name.display(), value.unwrap_or_default()));
        let dir = report::path(PYTHON_SCRIPTS);
        format!(
            "[[ward]]\nname = 'work'\ncommand = {command:?}\ndir = {dir:?}\nserve = true\n{}",
            String::from_iter(env)
        )
    }

    /// How long a call takes that has arrived so many times. `None` if it fails.
    fn takes(&self, seconds: f64, call: u64, times: u64) -> Option<Duration> {
        let mut dice = Dice::new(self.seed << 56 | self.number << 48 | times << 32 | call);
        let usual = dice.lognormal(Duration::from_secs_f64(seconds * self.slowness), 0.3);
        let more = if self.stalls.contains(&call) {
            Duration::from_secs(2)
        } else {
            self.hiccup * u32::from(dice.chance(self.hiccups))
        };
        (!dice.chance(self.failures)).then_some(usual + more)
    }
}

pub(super) fn python() -> Command {
    Command::new(std::env::var_os("WARDKEEP_PYTHON").unwrap_or_else(|| "python3".into()))
}

pub(super) fn node_command(rig: &Rig, file: &str, address: &str) -> Command {
    rig.wardkeep(&format!("serve node --config {file} --listen {address}"))
}

/// Writes those of the servers into `dir`, and returns their file.
pub(super) fn descriptors(dir: &Path) -> Result<PathBuf> {
    let text = |it: &str| Some(it.to_owned());
    let method = |name| MethodDescriptorProto {
        name: text(name),
        input_type: text(".test.Text"),
        output_type: text(".test.Text"),
        ..Default::default()
    };
    let method = vec![method("Do"), method("Think")];
    let file = vec![FileDescriptorProto {
        name: text("work.proto"),
        package: text("test"),
        message_type: vec![DescriptorProto { name: text("Text"), ..Default::default() }],
        service: vec![ServiceDescriptorProto { name: text("Work"), method, options: None }],
        ..Default::default()
    }];
    let path = dir.join("work.bin");
    fs::write(&path, FileDescriptorSet { file }.encode_to_vec())?;
    Ok(path)
}

/// The file of a node with three copies of a plain server.
pub(super) fn node(dir: &Path) -> Result<String> {
    let descriptors = descriptors(dir)?;
    let us = std::env::current_exe()?;
    let job = format!("proxies {{socket}} {}", serde_json::to_string(&Conduct::default())?);
    Ok(format!(
        "[[ward]]\nname = 'work'\ncommand = [{us:?}]\nenv = {{ WARDKEEP_BENCH_JOB = '{job}' }}\ncopies = 3\n\
        serve = {{ descriptors = {descriptors:?} }}"
    ))
}

pub(super) async fn run(address: &str, conduct: Conduct) -> Result<()> {
    let Conduct { is_node, is_http, ignores_cancels, .. } = conduct;
    let work_log = conduct
        .work_log
        .as_ref()
        .map(|path| File::options().create(true).append(true).open(path))
        .transpose()?;
    let state = Arc::new(State {
        places: Semaphore::new(conduct.places),
        conduct,
        work_log,
        arrived: Mutex::default(),
    });
    let handler: Caller = Arc::new(move |(_, text)| {
        let answer = state.clone().answer(text);
        if !ignores_cancels {
            return answer.boxed();
        }
        Handle::current().spawn(answer).unwrap_or_else(|error| Err(Status::from_error(error.into()))).boxed()
    });
    if is_http { wire::serve(address, handler).await } else { serve(address, is_node, handler).await }
}

/// Gives each call to `handler`. `address` may be the path of a Unix socket.
pub(super) async fn serve(address: &str, is_node: bool, handler: Caller) -> Result<()> {
    let work = Work(handler);
    if is_node {
        let node = Node::builder("server").ward(Ward::service("work", move |_| work.clone()));
        node.bind(address).await?.run_until(std::future::pending()).await?;
    } else {
        let (_reporter, health) = tonic_health::server::health_reporter();
        let server = Server::builder().add_service(health).add_service(work);
        if address.starts_with('/') {
            let listener = UnixListener::bind(address)?;
            let incoming =
                stream::poll_fn(|cx| listener.poll_accept(cx).map_ok(|(stream, _)| stream).map(Some));
            server.serve_with_incoming(incoming).await?;
        } else {
            server.serve(address.parse()?).await?;
        }
    }
    Ok(())
}

struct State {
    conduct: Conduct,
    places: Semaphore,
    work_log: Option<File>,
    /// How often each call has arrived.
    arrived: Mutex<HashMap<u64, u64>>,
}

impl State {
    fn arrived(&self) -> MutexGuard<'_, HashMap<u64, u64>> {
        self.arrived.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn answer(self: Arc<Self>, text: Bytes) -> std::result::Result<Bytes, Status> {
        let order = || {
            let (seconds, call) = str::from_utf8(text.strip_prefix(b"sleep ")?).ok()?.split_once(' ')?;
            let call = call.parse().ok()?;
            let times = *self.arrived().entry(call).and_modify(|times| *times += 1).or_insert(1);
            Some((call, self.conduct.takes(seconds.parse().ok()?, call, times)))
        };
        if let Some((call, takes)) = order() {
            let takes = takes.ok_or_else(|| Status::internal("it fails on purpose"))?;
            let _place = self.places.acquire().await;
            let _working = self.work_log.as_ref().map(|log| Working::begin(log, call));
            sleep(takes).await;
        }
        Ok(text)
    }
}

#[derive(Clone)]
struct Work(Caller);

impl NamedService for Work {
    const NAME: &'static str = "test.Work";
}

impl tower::Service<http::Request<Body>> for Work {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, std::result::Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::result::Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let handler = self.0.clone();
        let method = tower::service_fn(move |request: Request<Bytes>| {
            handler((METHOD, request.into_inner())).map_ok(Response::new)
        });
        Box::pin(
            async move { Ok(Grpc::new(ProstCodec::<Bytes, Bytes>::default()).unary(method, request).await) },
        )
    }
}
