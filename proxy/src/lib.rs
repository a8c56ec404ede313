//! `wardkeep proxy`: a gRPC or HTTP server in front of a replicated channel, for callers in any language.
//!
//! [`route`] decides what happens to a call. [`members`] reads the servers that the user names. [`learn`] asks them and the
//! nodes which methods may be repeated. [`health`] and [`reflection`] answer for all of them.
//! [`threads`] serve the calls, [`queues`] hold them for declared workers,
//! [`http`] takes plain HTTP, [`web`] translates for browsers, [`requests`] keeps records, and [`metrics`] counts. [`way_out`] is the same proxy in a node, and
//! [`entrance`] in `wardkeep up`, where compose services have [`labelled`] ports. [`handover`] is its part of an upgrade,
//! and [`stored_directory`] of a start without the supervisor.
//!
//! This crate is an internal part of `wardkeep` and changes with it. Do not depend on it directly.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "it is public only for our own crates")]

mod digits;
mod entrance;
mod handover;
mod health;
mod http;
mod label_gate;
mod labelled;
mod learn;
mod members;
pub mod metrics;
mod port;
mod public_ward;
mod queues;
mod quick_stop;
mod reflection;
mod requests;
mod route;
#[cfg(any(test, feature = "testing"))]
pub mod simulated;
mod stored_directory;
mod threads;
mod way_out;
mod web;

use std::{
    future::{pending, ready},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{OptionFuture, join},
};
use tokio::{
    net::TcpListener,
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use wardkeep_client::{Member, Replicated, ReplicatedBuilder};
use wardkeep_config::{
    convert::with,
    proxy::{PROXY_ADDRESS, ProxyFile},
};
use wardkeep_node::{NodeError, outgoing::CopyCalls};
use wardkeep_proto::{
    Error,
    attempt::{self, LocalNode},
    context::NEVER,
    identity::Role,
    supervisors::Supervisors,
    tls::Tls,
    v1,
};
use wardkeep_server::{
    error::ServerError,
    error_buffer::ErrorBuffer,
    health::Health,
    http2::{Limits, RequestObserver as _, Strangers},
    systemd::{self, Systemd},
    upgrade::{self, GRACE, first_process, listeners},
    web_port::{self, Access},
};
use wardkeep_tls::Credentials;

pub use self::{entrance::Entrance, threads::Threads, way_out::WayOut};
use self::{
    http::{Assignment, Front},
    learn::Learner,
    members::Given,
    metrics::Metrics,
    port::Port,
    queues::Queues,
    quick_stop::QuickStop,
    requests::Records,
    route::{Router, Standalone},
};

/// The windows of results have slices of this length.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// For the threads to drop the requests that were cut off, which writes their lines.
const LAST_RECORDS: Duration = Duration::from_millis(50);

const WEB: &str = "gRPC-Web";

/// A channel with the settings, and the members that they name.
pub type Checked = (ReplicatedBuilder, Given);

/// Checks the settings.
pub fn check(file: &ProxyFile, has_certificate: bool) -> Result<Checked, String> {
    if let Some(name) = file.services.iter().find(|name| name.is_empty() || name.contains(['/', ' '])) {
        return Err(format!("{name:?} is not the name of a service; write package.Service"));
    }
    if let Some(origin) = file.allow_origins.iter().find(|origin| !web::is_origin(origin)) {
        return Err(format!(
            "{origin:?} is not an origin; write one like https://app.example.com, without a path"
        ));
    }
    if file.allow_credentials && file.allow_origins.is_empty() {
        return Err("credentials are allowed, but for no origin; add --allow-origin".to_owned());
    }
    file.directory.as_deref().map(Supervisors::parse).transpose().map_err(|error| error.to_string())?;
    file.check_protocol()?;
    http::Settings::read(file)?;
    file.access_log.as_deref().map(requests::check_path).transpose()?;
    if file.is_http() && file.members.is_empty() && file.services.is_empty() && file.own_http_wards.is_empty()
    {
        return Err(
            "no HTTP service is named; add --member ADDRESS, or --service WARD for a ward of the fleet"
                .to_owned(),
        );
    }
    let mut channel = file.channel()?;
    if file.is_http() {
        channel = http::members::speak_http(channel, file)?;
    }
    channel.clone().into_layer().map_err(|error| error.what().to_owned())?;
    // What a node accepts, and the header of a message.
    let most = Limits::default().message_bytes + 5;
    Ok((channel.max_request_bytes(most).max_reply_bytes(most), Given::read(file, has_certificate)?))
}

/// What passes calls on, and what has to run for that.
struct Parts {
    router: Arc<Router>,
    learner: Learner,
}

impl Parts {
    /// Health checks fail once `stop` is cancelled.
    fn new(
        file: &ProxyFile,
        (channel, given): Checked,
        tls: Option<Credentials>,
        standalone: Standalone,
        own_node: Option<(Member, Arc<dyn LocalNode>)>,
        stop: CancellationToken,
    ) -> Result<Self, Error> {
        let channel = given.connect(channel, tls.clone()).members(given.members.clone()).start_in_order();
        let channel = with(channel, own_node, |channel, (member, node)| channel.local_node(member, node));
        let channel = channel.connections_for_each_runtime().keep_statuses().share_allowance().build()?;
        let health = Health::default();
        health.set_problem(Some(learn::NO_NODE));
        let known = watch::Sender::new(learn::Known::before(&given.members));
        let queues = Queues::new(file, &given.members, &channel);
        let learner = Learner {
            channel,
            connector: given.connect(Replicated::builder(), tls),
            services: file.services.clone(),
            methods: file.methods(),
            patterns: file.patterns(),
            descriptors: given.descriptors,
            known,
            health,
        };
        let router = Router::new(&learner, standalone, queues, stop);
        learner.prepare();
        Ok(Self { router, learner })
    }
}

/// Serves until `shutdown` completes, and then lets the calls in progress finish.
pub async fn run(
    file: ProxyFile,
    (channel, given): Checked,
    directory: Option<&str>,
    tls: Option<Credentials>,
    entrance: Option<Entrance>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Error> {
    file.unused_keys().for_each(|line| tracing::warn!("{line}"));
    let identity = tls.as_ref().map(Tls::identity);
    let is_entrance = entrance.is_some();
    let is_joined = is_entrance && identity.as_ref().is_some_and(|it| it.role() == Role::Node);
    let is_open = !is_entrance && (file.insecure || file.web_listen.is_some() || file.is_http());
    if let Some(identity) =
        identity.as_ref().filter(|it| is_open && !matches!(it.role(), Role::Client | Role::Proxy))
    {
        let what = format!(
            "anyone could call as {identity}; join with a token for the role client, in another --tls-dir"
        );
        return Err(NodeError::Misconfigured(what).into());
    }
    // Callers use the rights of our certificate, so they have to be our own user, or show one of their own.
    let guard = tls.clone().filter(|_| !file.insecure).map(|tls| Arc::new(tls) as Arc<dyn Tls>);
    let is_shared = guard.as_ref().is_some_and(|tls| tls.identity().role() == Role::Proxy);
    let address = file.listen.as_deref().unwrap_or(PROXY_ADDRESS);
    let cannot_listen = |source| ServerError::CannotListen { address: address.to_owned(), source };
    let (listener, threads, own_node, attempts, compose) = match entrance {
        Some(Entrance { listener, threads, node, attempts, compose }) => {
            (listener, threads, Some(node), Some(attempts), compose)
        }
        None => {
            // Callers of HTTP reach only what the user has named for them.
            let what = if file.is_http() { "HTTP" } else { "gRPC" };
            let inherited = wardkeep_node::socket_of_systemd().map_err(NodeError::Misconfigured)?;
            let listener =
                listen(what, address, inherited, file.insecure || is_shared || file.is_http()).await?;
            (listener, Arc::new(Threads::start().map_err(cannot_listen)?), None, None, None)
        }
    };
    let bound = listener.local_addr().map_err(cannot_listen)?;

    let settings = http::Settings::read(&file).map_err(NodeError::Misconfigured)?;
    let records = Records::new(&file, bound, settings.trusted_proxies.clone(), attempts)
        .map_err(NodeError::Misconfigured)?;
    let metrics = Metrics::default();
    let only = match &file.services[..] {
        [service] if !file.takes_http() => service,
        _ => "",
    };
    let own_member = own_node.as_ref().map(|(node, _)| node);
    let assignment = assignment(&file, own_member);
    let mut channel = channel.keep_members().observer(metrics.clone());
    if file.health_checks != Some(false) {
        channel = channel.check_health();
    }
    if let Some(directory) = directory {
        let records = records.clone();
        channel = channel
            .directory(directory, only)
            .stored_directory(stored_directory::read(file.directory_file.as_deref(), own_member))
            .records(Arc::new(move |query, members| records.find(query, members)));
    }
    if is_joined {
        channel = channel.joined_entrance();
    }
    let (stop, calls) = (CancellationToken::new(), directory.map(|_| Arc::<CopyCalls>::default()));
    let public_ward = file.unnamed_wards.first().zip(own_member);
    let public_ward = public_ward
        .map(|(ward, node)| public_ward::PublicWard { ward: ward.clone(), node: node.name.clone() });
    let standalone = Standalone {
        is_shared,
        entrance: is_entrance.then_some(attempt::Entrance { is_joined }),
        public_ward: if bound.ip().is_loopback() { None } else { public_ward },
        has_tls: guard.is_some(),
        calls: calls.clone(),
        records: Some(records.clone()),
    };
    let Parts { router, learner } =
        Parts::new(&file, (channel, given), tls, standalone, own_node, stop.clone())?;
    let channel = learner.channel.clone();

    let limits = Limits { shutdown_grace: file.grace.unwrap_or(GRACE), ..Limits::default() };
    let open = async |what, address: Option<&str>, may_be_public| {
        OptionFuture::from(address.map(|address| listen(what, address, None, may_be_public)))
            .await
            .transpose()
    };
    let metrics_listener = open("metrics", file.http_listen.as_deref(), file.insecure || is_shared).await?;
    let web_listener = open(WEB, file.web_listen.as_deref(), file.insecure || is_entrance).await?;

    // Nothing can fail from here on.
    let _work = upgrade::work();
    settings.keep_sessions_through_upgrades();
    handover::prepare(channel.clone(), is_entrance);
    handover::take_over(&channel).await;

    let mut servers = JoinSet::new();
    let access = |tls| Access { tls, public_metrics: false, error_buffer: ErrorBuffer::log_only() };
    if let Some(listener) = metrics_listener {
        let channel = channel.clone();
        let pages = requests::page::service(records.clone(), channel.clone());
        let records = records.clone();
        let measure = move || ready(Some(metrics.families(&channel, &records)));
        servers.spawn(wardkeep_server::metrics::http::serve(
            listener,
            "proxy",
            measure,
            Some(pages),
            access(guard.clone()),
            limits,
            stop.clone(),
        ));
    }
    if let Some(listener) = web_listener {
        let service = web::service(router.clone(), &file.allow_origins, file.allow_credentials);
        servers.spawn(web_port::serve(listener, service, access(None), limits, NEVER, stop.clone()));
    }
    let quick_stop = match file.grace {
        None if compose.is_some() => Some(QuickStop::new(channel.clone(), quick_stop::IN_CONTAINER)),
        None if wardkeep_node::has_socket_of_systemd() => {
            Some(QuickStop::new(channel.clone(), quick_stop::WITH_SOCKET))
        }
        _ => None,
    };
    if let Some(compose) = compose {
        let ports = labelled::Ports {
            compose,
            router: router.clone(),
            threads: threads.clone(),
            records: records.clone(),
            quick_stop: quick_stop.clone(),
            settings: settings.clone(),
        };
        servers.spawn(ports.serve(limits, stop.clone()));
    }
    let front = file.takes_http().then(|| Front::new(router.clone(), assignment, settings));
    let port = Port {
        router: (!file.is_http()).then_some(router),
        front,
        gate: None,
        quick_stop: quick_stop.clone(),
        strangers: if is_entrance { Strangers::Welcome } else { Strangers::Limited },
        tls: if file.is_http() { None } else { guard },
    };
    let listener = threads.serve(listener, None, Some(records.clone()));
    servers.spawn(Port::serve(watch::channel(port).1, listener, limits, stop.clone()));
    tracing::info!(directory, identity = identity.map(|it| it.to_string()), "proxy up");

    tokio::select! {
        () = shutdown => {}
        () = upgrade::retired() => {}
        () = learner.run() => {}
        never = stored_directory::keep(file.directory_file.clone(), &channel) => match never {},
        () = report(&channel, calls.as_deref(), &records) => {}
        () = systemd::report("", || ready(())), if !is_entrance => {}
    }
    tracing::info!("finishing the calls in progress");
    let finished = async move { while servers.join_next().await.is_some() {} };
    if upgrade::is_leaving() {
        // Callers must not hear that the service stops.
        finished.await;
    } else {
        if let Some(systemd) = Systemd::of_this_process() {
            systemd.stopping();
            systemd.extend_timeout(limits.shutdown_grace);
        }
        stop.cancel();
        learner.health.close();
        let quickly = quick_stop.as_ref().map(|it| it.wait().inspect(|()| records.grace_is_over()));
        tokio::select! {
            _ = join(finished, first_process::wait_for_predecessors(limits.shutdown_grace)) => {}
            Some(()) = OptionFuture::from(quickly) => sleep(LAST_RECORDS).await,
        }
    }
    tokio::join!(channel.close(), records.close());
    Ok(())
}

/// The HTTP wards that a proxy serves. `own_node` is that of `up`.
fn assignment(file: &ProxyFile, own_node: Option<&Member>) -> Assignment {
    let is_named = !file.services.is_empty();
    let wards = if file.is_http() && is_named { &file.services } else { &file.own_http_wards };
    let node = if is_named { None } else { own_node.map(|node| node.name.clone()) };
    Assignment::Entrance { wards: wards.clone(), node }
}

/// Tells the supervisor once a second what the callers get, until it is dropped.
async fn report(channel: &Replicated, calls: Option<&CopyCalls>, records: &Records) {
    let Some(calls) = calls else { return pending().await };
    let started = Instant::now();
    let unreachable = watch::Sender::default();
    let checking = async {
        loop {
            sleep(REPORT_INTERVAL).await;
            unreachable.send_replace(channel.find_unreachable_nodes().await);
        }
    };
    let reporting = async {
        loop {
            let members = channel.members().borrow().clone();
            channel.report(v1::Proxy {
                dependencies: Some(calls.report(started.elapsed())),
                unreachable: unreachable.borrow().clone(),
                ..records.report(&members)
            });
            sleep(REPORT_INTERVAL).await;
        }
    };
    join(checking, reporting).await;
}

/// A socket that is `inherited` takes the place of the address, under the same rules.
async fn listen(
    what: &str,
    address: &str,
    inherited: Option<std::net::TcpListener>,
    may_be_public: bool,
) -> Result<TcpListener, Error> {
    let cannot = |source| ServerError::CannotListen { address: address.to_owned(), source };
    let is_inherited = inherited.is_some();
    let listener = match inherited {
        Some(listener) => TcpListener::from_std(listener).map_err(cannot)?,
        None => listeners::open_or_move(what, address, address).await.map_err(cannot)?,
    };
    let bound = listener.local_addr().map_err(cannot)?;

    // A name may resolve differently each time, so the rule is about the socket. No caller has been accepted yet.
    if !may_be_public && !bound.ip().is_loopback() {
        let address = if is_inherited { bound.to_string() } else { address.to_owned() };
        let safe = if what == WEB {
            "put a web server in front of 127.0.0.1"
        } else {
            "join with a token for the role proxy"
        };
        let why = format!(
            "other machines could reach {what} on {address}; {safe}, or pass --insecure to let anyone call"
        );
        return Err(NodeError::Misconfigured(why).into());
    }
    tracing::info!("serving {what} on {bound}");
    Ok(listener)
}
