//! A supervisor with TLS, and machines that join it. Each machine is a directory.

use std::{
    convert::Infallible,
    fs,
    future::{Ready, ready},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tonic::{
    Request, Response, Status, body::Body, client::GrpcService, server::NamedService, transport::Channel,
};
use tonic_prost::ProstCodec;
use tower::{BoxError, Service, service_fn};
use wardkeep_kit::{LocalNode, Process, Ran, free_address, within};
use wardkeep_node::{Node, NodeBuilder, ServiceWard, Ward, WardContext};
use wardkeep_proto::tls::Server;
use wardkeep_tls::Credentials;

use crate::binary::{Site, serve, wardkeep};

pub const WHO: &str = "/test.Who/Ask";
pub const FLEET: &str = "/wardkeep.v1.Operator/GetFleet";
pub const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/security.md");

pub struct Fleet {
    pub site: Site,
    /// The address of the HTTP port.
    pub http: String,
    pub supervisor: Option<Process>,
}

impl Fleet {
    /// Without certificates, and not started.
    pub fn new(config: &str) -> Self {
        let site = Site::empty();
        site.write_supervisor(config);
        Self { site, http: free_address(), supervisor: None }
    }

    /// Creates an authority whose certificates have this lifetime, and starts the supervisor.
    pub async fn init(lifetime: &str, config: &str) -> Self {
        let mut fleet = Self::new(config);
        fleet.ok("sup", &format!("tls init --name {} --lifetime {lifetime}", fleet.site.address)).await;
        fleet.start().await;
        fleet
    }

    pub async fn start(&mut self) {
        let (config, dir) = (self.site.path("supervisor.toml"), self.site.path("sup"));
        let mut command =
            serve(&["supervisor", "--config", &config, "--tls-dir", &dir, "--http-listen", &self.http]);
        self.supervisor =
            Some(Process::start(command.stderr(fs::File::create(self.site.path("log")).unwrap())));
        self.logs("supervisor up").await;
    }

    /// Waits until the supervisor has logged this.
    pub async fn logs(&self, text: &str) {
        eprintln!("waiting for {text:?} in the log");
        within(self.site.until_line("log", text)).await;
    }

    pub fn uri(&self) -> String {
        format!("https://{}", self.site.address)
    }

    /// Runs a command on a machine. Returns its exit code and all that it has printed.
    pub async fn run(&self, machine: &str, line: &str) -> (i32, String) {
        let mut command = wardkeep();
        command.args(line.split(' ')).env("WARDKEEP_TLS_DIR", self.site.path(machine)).env_remove("COLUMNS");
        Ran::of(&mut command).await.merged()
    }

    pub async fn ok(&self, machine: &str, line: &str) -> String {
        let (code, text) = self.run(machine, line).await;
        assert_eq!(code, 0, "{line}: {text}");
        text.trim().to_owned()
    }

    /// Runs a command that has to fail with one line.
    pub async fn fails(&self, machine: &str, line: &str, code: i32, why: &str) {
        let (exit, text) = self.run(machine, line).await;
        assert!(exit == code && text.contains(why) && text.lines().count() == 1, "{line}: {exit}, {text}");
    }

    /// Repeats a command on the supervisor's machine until it prints this.
    pub async fn shows(&self, line: &str, text: &str) {
        eprintln!("waiting for {text:?} from `{line}`");
        within(async { while !self.run("sup", line).await.1.contains(text) {} }).await;
    }

    pub async fn join(&self, role: &str, name: &str) -> Credentials {
        let line = self.ok("sup", &format!("tls token --role {role} --name {name}")).await;
        self.ok(name, line.strip_prefix("wardkeep ").unwrap()).await;
        self.credentials(name)
    }

    pub fn credentials(&self, machine: &str) -> Credentials {
        Credentials::open(self.site.path(machine)).unwrap()
    }

    /// A channel from a machine to the supervisor.
    pub fn channel(&self, machine: &str) -> Channel {
        self.credentials(machine).channel(&self.uri(), Server::Supervisor).unwrap()
    }

    /// Joins as a node, and starts it.
    pub async fn node(&self, name: &str, ward: ServiceWard) -> LocalNode {
        self.join("node", name).await;
        self.start_node(name, |node| node.ward(ward)).await
    }

    pub async fn start_node(&self, name: &str, more: impl FnOnce(NodeBuilder) -> NodeBuilder) -> LocalNode {
        let node =
            LocalNode::start(more(Node::builder(name).supervisor(self.uri()).tls(self.credentials(name))))
                .await;
        node.all_running().await;
        self.attends(name, true).await;
        node
    }

    pub async fn attends(&self, name: &str, so: bool) {
        let is_it = |node: &wardkeep_proto::v1::Node| {
            node.info.as_ref().unwrap().name == name && node.attending == so
        };
        self.site.until(|fleet| fleet.nodes.iter().any(is_it).then_some(())).await;
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.site.lines("log").join("\n"));
        }
    }
}

pub fn uri(node: &LocalNode) -> String {
    format!("https://{}", node.handle.local_addr())
}

pub fn channel(from: &Credentials, to: &LocalNode) -> Channel {
    from.channel(&uri(to), Server::Host("127.0.0.1".into())).unwrap()
}

/// Sends an empty request, and reads the first reply.
pub async fn call<M: prost::Message + Default + 'static>(
    channel: impl GrpcService<
        Body,
        ResponseBody: http_body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static,
    >,
    path: &str,
    headers: &[(&'static str, &str)],
) -> Result<M, Status> {
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let mut request = Request::new(());
    headers.iter().for_each(|(key, value)| _ = request.metadata_mut().insert(*key, value.parse().unwrap()));
    let replies = grpc.server_streaming(request, path.parse().unwrap(), ProstCodec::default()).await?;
    Ok(replies.into_inner().message().await?.unwrap_or_default())
}

/// A ward that tells callers who they are. Its method `Fail` fails.
pub fn who() -> ServiceWard {
    Ward::service("who", |_| Who)
}

#[derive(Clone)]
struct Who;

impl NamedService for Who {
    const NAME: &'static str = "test.Who";
}

impl Service<http::Request<Body>> for Who {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async {
            Ok(tonic::server::Grpc::new(ProstCodec::default()).unary(service_fn(answer), request).await)
        })
    }
}

fn answer(request: Request<()>) -> Ready<Result<Response<String>, Status>> {
    let context = WardContext::of(&request).unwrap();
    if context.request().unwrap().method.ends_with("/Fail") {
        return ready(Err(Status::internal("the password is wrong")));
    }
    ready(Ok(Response::new(context.caller().map(ToString::to_string).unwrap_or_default())))
}
