//! The ways to call the servers.

use std::{path::Path, process::Command, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::uri::PathAndQuery;
use tokio::time::{sleep, timeout};
use tonic::{
    Request, Status,
    body::Body,
    client::{Grpc, GrpcService},
    codegen::StdError,
    transport::Endpoint,
};
use tonic_prost::ProstCodec;
use wardkeep_client::{Member, Replicated, ReplicationPolicy};

use super::{METHOD, Result, plain_http::wire, server::Conduct};

pub(super) const DEADLINE: Duration = Duration::from_secs(1);
/// The most attempts of wardkeep's proxy by default. Each other proxy gets as many.
pub(super) const ATTEMPTS: u32 = 4;
pub(super) const SLOW_METHOD: &str = "/test.Work/Think";

/// The path of a method, and the text of its request.
pub type Question = (&'static str, Bytes);
/// Makes a call, and returns the text of its reply.
pub type Caller =
    Arc<dyn Fn(Question) -> BoxFuture<'static, std::result::Result<Bytes, Status>> + Send + Sync>;

/// Makes a call over a channel.
///
/// # Errors
/// Fails if the call does.
pub async fn ask<T>(channel: T, (path, text): Question) -> std::result::Result<Bytes, Status>
where
    T: GrpcService<Body, ResponseBody: http_body::Body<Data = Bytes, Error: Into<StdError>> + Send + 'static>,
{
    let (mut grpc, mut request) = (Grpc::new(channel), Request::new(text));
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    request.set_timeout(DEADLINE);
    Ok(grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::default()).await?.into_inner())
}

/// A plain tonic client of one address, once that answers.
pub(super) async fn direct(address: &str) -> Result<Caller> {
    let channel = Endpoint::from_shared(format!("http://{address}"))?.connect_lazy();
    answering(Arc::new(move |question| ask(channel.clone(), question).boxed()), address).await
}

pub(super) async fn answering(caller: Caller, address: &str) -> Result<Caller> {
    let answers = async {
        while caller((METHOD, "hello".into())).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), answers).await.map_err(|_| format!("nothing answers at {address}"))?;
    Ok(caller)
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Way {
    Proxy,
    /// `wardkeep up`, which starts servers of its own.
    Up,
    ProxyRacing,
    UpRacing,
    /// `wardkeep up` of the last release.
    UpReleased,
    /// A node that starts three servers of its own.
    Node,
    EnvoyHedged,
    EnvoyRacing,
    Envoy,
    HaProxy,
    Nginx,
    Relay,
    All,
    Hedged,
    Single,
    Tower,
    HaProxyWithTimeout,
    Caddy,
    Traefik,
}

impl Way {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proxy => "wardkeep",
            Self::Node => "a node in front of a program",
            Self::EnvoyHedged => "Envoy, hedged",
            Self::EnvoyRacing => "Envoy, racing",
            Self::Envoy => "Envoy",
            Self::HaProxy => "HAProxy",
            Self::Nginx => "nginx",
            Self::Relay => "a bare relay on h2",
            Self::All => "All(2)",
            Self::Hedged => "Hedged",
            Self::Single => "Single",
            Self::Tower => "tower",
            Self::Up => "wardkeep up",
            Self::ProxyRacing => "wardkeep, racing",
            Self::UpRacing => "wardkeep up, racing",
            Self::UpReleased => "wardkeep up 0.1.3",
            Self::HaProxyWithTimeout => "HAProxy with a timeout",
            Self::Caddy => "Caddy",
            Self::Traefik => "Traefik",
        }
    }

    pub(super) fn is_up(self) -> bool {
        matches!(self, Self::Up | Self::UpRacing | Self::UpReleased)
    }

    /// Whether it is ours, and starts several attempts at once.
    pub(super) fn races(self) -> bool {
        matches!(self, Self::ProxyRacing | Self::UpRacing | Self::All)
    }

    /// Its keys under `[proxy]`.
    pub(super) fn policy(self) -> &'static str {
        if self.races() { "policy = 'all'\nattempts = 3\n" } else { "" }
    }

    /// The version of its program, or `None` if that is not installed. Empty if it needs none.
    pub(super) fn version(self) -> Option<String> {
        let (program, flag) = match self {
            Self::EnvoyHedged | Self::EnvoyRacing | Self::Envoy => ("envoy", "--version"),
            Self::HaProxy | Self::HaProxyWithTimeout => ("haproxy", "-v"),
            Self::Nginx => ("nginx", "-v"),
            Self::Caddy => ("caddy", "version"),
            Self::Traefik => ("traefik", "version"),
            _ => return Some(String::new()),
        };
        let output = Command::new(program).arg(flag).output().ok()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).ok()?;
        text.split([' ', '/', '-', '\n'])
            .find(|word| word.contains('.'))
            .map(|word| word.trim_start_matches('v').to_owned())
    }
}

/// The versions of the other proxies, as a sentence. `file` has their settings.
pub(super) fn versions(ways: &[Way], file: &str) -> String {
    let each = ways.iter().map(|way| {
        format!(
            "{} {}",
            way.name(),
            way.version().unwrap_or_else(|| "is skipped, because it is not installed".into())
        )
    });
    format!("{}. The settings are in `testing/measure/src/proxies/{file}`.", Vec::from_iter(each).join("; "))
}

/// What a way is set up for.
pub(super) struct Setup<'a> {
    pub(super) members: &'a [String],
    /// Those of the servers.
    pub(super) conducts: &'a [Conduct],
    pub(super) clients: usize,
    /// Whether the servers have a health service.
    pub(super) has_health: bool,
    /// The median time of a call. The timeouts of peers are tuned to it.
    pub(super) usual_seconds: f64,
    /// For configuration files.
    pub(super) dir: &'a Path,
}

impl<'a> Setup<'a> {
    /// For one client, and quick servers that have a health service.
    pub(super) fn new(members: &'a [String], conducts: &'a [Conduct], dir: &'a Path) -> Self {
        Self { members, conducts, clients: 1, has_health: true, usual_seconds: 0.0, dir }
    }

    pub(super) fn is_http(&self) -> bool {
        self.conducts.iter().any(|it| it.is_http)
    }

    /// So many usual times. One counts as at least 4 ms, because timers are not exact.
    pub(super) fn usual_times(&self, times: f64) -> Duration {
        Duration::from_secs_f64(self.usual_seconds.max(0.004) * times)
    }

    /// A plain client of one address in the protocol of the servers, once that answers.
    pub(super) async fn direct(&self, address: &str) -> Result<Caller> {
        if self.is_http() { answering(wire::caller(address), address).await } else { direct(address).await }
    }
}

/// wardkeep's client, with its default policy unless one is given.
pub(super) fn client(addresses: &[String], policy: Option<ReplicationPolicy>) -> Result<Caller> {
    let members = addresses.iter().map(|it| Member::new(it, format!("http://{it}")));
    let mut builder = Replicated::builder().members(members).safe_patterns(["*".to_owned()]);
    if let Some(policy) = policy {
        builder = builder.policy(policy);
    }
    let channel = builder.build()?;
    Ok(Arc::new(move |question| ask(channel.clone(), question).boxed()))
}
