//! Runs `wardkeep serve supervisor`, `wardkeep serve node` and `wardkeep proxy`, and [`up()`] runs all three. Flags override the environment, the
//! environment overrides the configuration file, and the file overrides the defaults.

mod up;
mod upgrade;

use std::{
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
};

use futures_util::{
    FutureExt as _,
    future::{LocalBoxFuture, maybe_done},
};
use tokio::signal::unix::SignalKind;
use wardkeep_config::{self as config, NodeFile, SupervisorFile, convert::with, proxy::ProxyFile};
use wardkeep_console::operator::{
    address::addresses,
    exit::{Exit, Failure},
    options::{DEFAULT_SUPERVISOR, Global},
};
use wardkeep_daemon::{
    supervisor::{SharedStore, Supervisor, SupervisorBuilder},
    waiting,
};
use wardkeep_node::{Node, NodeBuilder, Upgrader, signalled, telemetry::LogFormat};
use wardkeep_proto::{
    Error,
    endpoint::without_ipv4_brackets,
    identity::Role,
    machine_name,
    stable_hash::hash,
    supervisors::Supervisors,
    tls::{Tls, is_loopback},
};
use wardkeep_proxy::{self as proxy};
use wardkeep_server::{
    panics,
    process_state::raise_file_limit,
    telemetry,
    upgrade::{begin_shutdown, is_leaving, take_over},
};
use wardkeep_tls::{
    Credentials, authority::AuthorityFile, has_certificate, join_if_needed, joined_supervisor,
};

pub use self::up::up;
use self::upgrade::Upgrades;
#[doc(hidden)]
pub use self::upgrade::parent::continue_if_parent;
use crate::{
    cli::{
        args::{self, LogArgs, ProxyArgs, ServeNode, ServeSupervisor, StoreArgs, VERSION},
        store_pointer,
    },
    orphans,
};

/// Why a daemon did not start, or failed.
#[derive(Debug)]
pub enum ServeError {
    /// The command line or the configuration is wrong. The text is one line.
    Usage(String),
    /// The daemon could not start, or failed while it ran.
    Failed(Error),
}

impl From<String> for ServeError {
    fn from(line: String) -> Self {
        Self::Usage(line)
    }
}

impl From<Error> for ServeError {
    fn from(error: Error) -> Self {
        // These codes mean that the operator must change an argument, such as the address or the node's name.
        match error.code() {
            wardkeep_proto::error::Code::InvalidArgument | wardkeep_proto::error::Code::AlreadyExists => {
                Self::Usage(error.to_string())
            }
            _ => Self::Failed(error),
        }
    }
}

/// Converts the error to one line and an exit code. The line has no error ID, because no supervisor could
/// look it up.
pub fn failure(error: ServeError) -> Failure {
    match error {
        ServeError::Usage(line) => Failure::usage(line),
        ServeError::Failed(error) => Failure::new(Exit::Failed, error.to_string()),
    }
}

fn log(service: &str, args: &LogArgs) -> Result<telemetry::Telemetry, ServeError> {
    let format = match args.log_format {
        args::LogFormat::Text => LogFormat::Text,
        args::LogFormat::Json => LogFormat::Json,
    };
    panics::install_hook();
    telemetry::init(service, format, args.verbose).map_err(ServeError::Usage)
}

/// Returns a future that completes at SIGTERM or Ctrl-C, which shut a daemon down. In a terminal SIGHUP does
/// that, too: there it means that the terminal was closed. The handlers are installed before this function
/// returns, so a signal during startup leads to a clean shutdown, too.
fn shutdown_signal() -> impl Future<Output = ()> {
    // Scripts of logrotate send these. A handler stays for the life of the process, so they no longer end it.
    for kind in [SignalKind::user_defined1(), SignalKind::hangup()] {
        _ = tokio::signal::unix::signal(kind);
    }
    let hangup = io::stdin().is_terminal().then(SignalKind::hangup);
    let kinds = [SignalKind::terminate(), SignalKind::interrupt()].into_iter().chain(hangup);
    let mut signal = Box::pin(maybe_done(signalled(kinds)));
    // The first poll installs the handlers.
    let _ = (&mut signal).now_or_never();
    signal.then(|()| begin_shutdown())
}

/// Runs the daemon and calls `reload` at each SIGHUP. In a terminal SIGHUP shuts the daemon down instead, see
/// [`shutdown_signal`].
async fn run_with_reload<T>(daemon: impl Future<Output = T>, reload: impl AsyncFn()) -> T {
    if io::stdin().is_terminal() {
        return daemon.await;
    }
    // One listener for all of them, so that none is lost during a reload.
    let mut hangup = match tokio::signal::unix::signal(SignalKind::hangup()) {
        Ok(hangup) => hangup,
        Err(error) => {
            tracing::warn!(%error, "cannot install a handler for SIGHUP");
            return daemon.await;
        }
    };
    let hangups = async {
        loop {
            hangup.recv().await;
            if !is_leaving() {
                tracing::info!("SIGHUP: reading the configuration again");
                reload().await;
            }
        }
    };
    tokio::select! {
        biased;
        ended = daemon => ended,
        () = hangups => unreachable!("the loop never ends"),
    }
}

/// Runs a supervisor until SIGTERM or Ctrl-C.
///
/// # Errors
/// See [`ServeError`].
pub fn supervisor(args: ServeSupervisor, log_args: &LogArgs) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    // Boxed so that this code is compiled here, and not once more in each crate that calls it.
    Box::pin(async move {
        let given = [args.keys.given(), args.store.given()].concat();
        let (mut file, configuration) = match &args.config {
            Some(path) => config::supervisor(path, &given)?,
            None => Default::default(),
        };
        if args.check {
            return Ok(());
        }
        let telemetry = log("wardkeep-supervisor", log_args)?;
        let (mut shutdown, _reaping) = (pin!(shutdown_signal()), orphans::reap());
        raise_file_limit();
        // `pkill -USR2 wardkeep` is meant for nodes and proxies.
        let _ignored = tokio::signal::unix::signal(SignalKind::user_defined2());
        let mut builder = Supervisor::builder();
        builder.notifies_systemd = true;
        if let Some(path) = args.config.clone() {
            let read = absolute(&path);
            let name = read.display().to_string();
            builder =
                builder.configured(name, configuration, move || Ok(config::supervisor(&read, &given)?.1));
        }
        builder.join_secrets = args.join_secrets;
        args.keys.add_to(&mut file);
        args.store.add_to(&mut file);
        let bound = bind_supervisor(builder, file, &args.tls_dir, str::to_owned, &mut shutdown);
        let Some(supervisor) = bound.await? else { return Ok(()) };
        let reload = supervisor.reload();
        let result = run_with_reload(supervisor.run_until(shutdown), async || reload.notify_one()).await;
        drop(telemetry);
        Ok(result?)
    })
}

/// Opens the store and the listeners of a supervisor. If no address is set, `choose` makes one of the usual one.
/// Returns `None` if `shutdown` completes while it waits for its store.
async fn bind_supervisor(
    builder: SupervisorBuilder,
    file: SupervisorFile,
    tls_dir: &Path,
    choose: fn(&str) -> String,
    shutdown: impl Future<Output = ()>,
) -> Result<Option<Supervisor>, ServeError> {
    let SupervisorFile { listen, advertise, store, store_password_file, store_secret_file, .. } = file;
    let mut builder = builder.seed(u64::from(std::process::id()));
    builder = with(builder, file.data_dir, SupervisorBuilder::data_dir);
    let mut authority = AuthorityFile::of(tls_dir);
    let mut default = config::file::SUPERVISOR_ADDRESS.to_owned();
    let shared = StoreArgs { store, store_password_file, store_secret_file };
    if let Some(url) = &shared.store {
        let mut store = SharedStore::at(url, shared.store_password_file.as_deref())?;
        let meanwhile = || {
            let own = Credentials::open(tls_dir).ok().filter(|it| it.identity().role() == Role::Supervisor);
            let own = own.filter(|_| !file.insecure).map(|it| Arc::new(it) as Arc<dyn Tls>);
            let default =
                if own.is_some() { all_addresses(&default, advertise.as_deref()) } else { default.clone() };
            (listen.clone().unwrap_or_else(|| choose(&default)), own)
        };
        tokio::select! {
            biased;
            () = shutdown => return Ok(None),
            ready = run_with_reload(waiting::for_store(&store, meanwhile), async || {}) => ready?,
        }
        store = with(store, file.lease, SharedStore::lease);
        store = with(store, advertise.clone(), SharedStore::advertise);
        let secret_file = &shared.store_secret_file;
        let local = std::mem::replace(&mut authority, store.authority(tls_dir, secret_file.as_deref())?);
        if local.exists() && !authority.exists() {
            return Err(ServeError::Usage(format!(
                "the authority is in {}, where other supervisors cannot use it; move it with `wardkeep store export` \
                     and `import`, with --store-secret-file",
                local.path().display()
            )));
        }
        builder = builder.store(store);
    }
    if !builder.join_secrets.is_empty() && (file.insecure || !authority.exists()) {
        let why = "--join-secret needs an authority; run `wardkeep tls init` first, and leave out --insecure";
        return Err(ServeError::Usage(why.to_owned()));
    }
    if file.insecure {
        builder = builder.insecure();
    } else if authority.exists() || credentials(tls_dir, Role::Supervisor)?.is_some() {
        default = all_addresses(
            authority.read().as_ref().map_or(config::file::SUPERVISOR_ADDRESS, |it| it.address()),
            advertise.as_deref(),
        );
        let is_shared = shared.store.is_some() && authority.exists();
        builder = builder.tls_of(authority)?;
        if !is_shared {
            store_pointer::remove(tls_dir);
        } else if let Err(error) = store_pointer::write(tls_dir, &shared) {
            tracing::warn!(
                "`wardkeep tls` needs --store, because {} cannot be written: {error}",
                tls_dir.display()
            );
        }
    }
    if file.public_metrics {
        builder = builder.public_metrics();
    }
    builder = match file.http_listen {
        None => builder.http_if_free(config::file::HTTP_ADDRESS),
        Some(off) if off == "off" => builder,
        Some(address) => builder.http(address),
    };
    Ok(Some(builder.bind(&listen.unwrap_or_else(|| choose(&default))).await?))
}

/// The certificate in a directory, if there is one for this role. With another one, such as that of an operator, a daemon
/// stays on loopback as if there were none.
fn credentials(dir: &Path, role: Role) -> Result<Option<Credentials>, Error> {
    if !has_certificate(dir) {
        return Ok(None);
    }
    let found = Credentials::open(dir)?;
    if found.identity().role() != role {
        tracing::warn!(
            "no TLS: the certificate in {} is for {}, not for a {role}",
            dir.display(),
            found.identity()
        );
        return Ok(None);
    }
    if let Err(why) = found.check() {
        tracing::error!("other machines will refuse this one: {why}");
    }
    Ok(Some(found))
}

/// The address to listen on so that other machines reach `host:port`, and the address that is advertised.
fn all_addresses(address: &str, advertised: Option<&str>) -> String {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let is_ipv6 = host.contains(':') || advertised.is_some_and(|it| without_ipv4_brackets(it).contains('['));
    format!("{}:{port}", if is_ipv6 { "[::]" } else { "0.0.0.0" })
}

/// A path with which a file is found again if the working directory changes.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Runs the guard of `up --docker` until its container ends.
///
/// # Errors
/// See [`ServeError`].
pub fn engine_guard() -> LocalBoxFuture<'static, Result<(), ServeError>> {
    Box::pin(async { wardkeep_containers::guard::serve().await? })
}

/// Runs a node until SIGTERM or Ctrl-C.
///
/// # Errors
/// See [`ServeError`].
pub fn node(args: ServeNode, log_args: &LogArgs) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    // Boxed so that this code is compiled here, and not once more in each crate that calls it.
    Box::pin(async move {
        let mut given = args.keys.given();
        given.extend(args.supervisor.is_some().then_some("supervisor"));
        let flags = args.keys.clone();
        let tls_dir = args.tls_dir.clone();
        let name_of = move |file: &NodeFile| {
            let own = Credentials::open(&tls_dir).ok().map(|it| it.identity());
            let certified = own.filter(|it| it.role() == Role::Node && !flags.insecure && !file.insecure);
            let name =
                flags.name.as_deref().or(file.name.as_deref()).or(certified.as_ref().map(|it| it.name()));
            name.unwrap_or("{hostname}").replace("{hostname}", machine_name())
        };
        let (mut file, configuration) = match &args.config {
            Some(path) => upgrade::text_at_start(path)
                .and_then(|text| config::node_named(path, &text, &given, &name_of))?,
            None => Default::default(),
        };
        args.keys.add_to(&mut file);
        let telemetry = log("wardkeep-node", log_args)?;
        let shutdown = shutdown_signal();
        let mut upgrades = Upgrades::new(args.config.clone(), None);
        let name = file.name.as_ref().map(|name| name.replace("{hostname}", machine_name()));
        let tls = match &args.token_file {
            _ if file.insecure => None,
            Some(token) if !args.check => {
                Some(join_if_needed(token, name.as_deref().unwrap_or(machine_name()), &args.tls_dir).await?)
            }
            _ => credentials(&args.tls_dir, Role::Node)?,
        };
        let certified = tls.as_ref().map(|tls| tls.identity().name().to_owned());
        let joined = tls.as_ref().and_then(|_| joined_supervisor(&args.tls_dir));
        let host = tls.as_ref().map(|tls| tls.details().hosts.into_iter().next().unwrap_or_default());
        let default = host.map_or_else(
            || config::file::NODE_ADDRESS.to_owned(),
            |host| all_addresses(&format!("{host}:7500"), file.advertise.as_deref()),
        );
        let name = name.or(certified).unwrap_or_else(|| machine_name().to_owned());
        let supervisors = args
            .supervisor
            .or(file.supervisor.clone())
            .or(joined)
            .map(|text| addresses(&text, tls.is_some()));
        let supervisors = supervisors.transpose().map_err(|wrong| wrong.message)?;
        let mut builder =
            node_builder(&name, &file, supervisors.clone(), tls.clone()).restartable().check_flag("--check");
        if let Some(path) = args.config {
            let read = absolute(&path);
            let name = read.display().to_string();
            builder = builder.configured(name, configuration, move || {
                Ok(config::node_named(&read, &config::input::file(&read)?, &given, &name_of)?.1)
            });
        }
        if file.insecure {
            builder = builder.insecure();
        }
        let listen = file.listen.unwrap_or(default);
        if args.check {
            builder.check(&listen).await?;
            upgrade::pass_check();
            return Ok(());
        }
        let mut node = builder.bind(&listen).await?;
        upgrades.node = Some(Upgrader::of(&mut node, VERSION));
        let directory_file = supervisors.as_deref().and_then(|it| directory_file(it, &[&name]));
        let address = node.local_addr();
        node.give_way_out(proxy::WayOut::keeping_directory(
            name,
            address,
            supervisors,
            directory_file,
            tls,
            file.observe,
        ));
        let handle = node.handle();
        let serving = run_with_reload(node.run_until(shutdown), async || handle.reload().await);
        let taking_over = upgrade::until_adopted(&handle).then(|()| take_over());
        let (result, ()) = tokio::join!(upgrades.during(&(), serving), taking_over);
        drop(telemetry);
        Ok(result?)
    })
}

/// Where a proxy keeps the directory of these supervisors. `owner` tells it from the other proxies of this user. Nodes on
/// one machine with their supervisor come and go with it, and their ports are used again.
fn directory_file(supervisors: &str, owner: &[&str]) -> Option<PathBuf> {
    if is_loopback(Supervisors::parse(supervisors).ok()?.first()) {
        return None;
    }
    // systemd lists the folders of `StateDirectory=`.
    let of_unit = std::env::var_os("STATE_DIRECTORY").and_then(|all| std::env::split_paths(&all).next());
    let name = hash([&[supervisors], owner].concat().join("\0").as_bytes());
    Some(of_unit.or_else(wardkeep_console::project::state_dir)?.join(format!("directories/{name:016x}")))
}

/// A node with the keys of its file that no flag overrides.
fn node_builder(
    name: &str,
    file: &NodeFile,
    supervisors: Option<String>,
    tls: Option<Credentials>,
) -> NodeBuilder {
    let mut builder = Node::builder(name).notifies_systemd();
    builder = with(builder, supervisors, NodeBuilder::supervisor);
    builder = with(builder, tls, NodeBuilder::tls);
    builder = with(builder, file.advertise.clone(), NodeBuilder::advertise);
    builder = with(builder, file.machine.clone(), NodeBuilder::machine);
    builder = with(builder, file.zone.clone(), NodeBuilder::zone);
    builder = with(builder, file.output_dir.clone(), NodeBuilder::output_dir);
    if file.observe {
        builder = builder.observe();
    }
    if file.ephemeral {
        builder = builder.ephemeral();
    }
    file.labels.iter().fold(builder, |builder, (key, value)| builder.label(key, value))
}

/// Runs a proxy until SIGTERM or Ctrl-C.
///
/// # Errors
/// See [`ServeError`].
pub fn proxy(
    args: ProxyArgs,
    global: Global,
    log_args: &LogArgs,
) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    // Boxed so that this code is compiled here, and not once more in each crate that calls it.
    Box::pin(async move {
        let mut file: ProxyFile = args.config.as_deref().map(config::read).transpose()?.unwrap_or_default();
        file.directory = global.supervisor.or(file.directory);
        args.keys.add_to(&mut file);
        args.methods.add_to(&mut file);
        args.access_log.add_to(&mut file);
        file.add_http_flags(*args.http);

        let tls_dir = global.tls_dir.unwrap_or_default();
        let joins = args.token_file.is_some() || has_certificate(&tls_dir);
        let directory = file.directory.map(|text| addresses(&text, joins));
        file.directory = directory.transpose().map_err(|wrong| wrong.message)?;
        // Otherwise the warnings come when the channel is built.
        let _warnings = args.check.then(|| log("wardkeep-proxy", log_args)).transpose()?;
        let channel = proxy::check(&file, joins)?;
        if args.check {
            upgrade::pass_check();
            return Ok(());
        }
        let upgrades = Upgrades::new(None, file.grace);
        let telemetry = log("wardkeep-proxy", log_args)?;
        let _reaping = orphans::reap();
        raise_file_limit();
        let tls = match &args.token_file {
            Some(token) => {
                Some(join_if_needed(token, args.name.as_deref().unwrap_or(machine_name()), &tls_dir).await?)
            }
            None => has_certificate(&tls_dir)
                .then(|| Credentials::open(&tls_dir))
                .transpose()
                .map_err(Error::from)?,
        };
        let of_project = || wardkeep_console::project::supervisor().filter(|_| file.members.is_empty());
        let directory = file.directory.clone().or_else(of_project).or_else(|| joined_supervisor(&tls_dir));
        // HTTP members are no nodes, so a proxy with only those needs nothing of the fleet.
        let is_alone = file.is_http() && file.services.is_empty() && file.directory.is_none();
        let (directory, tls) = if is_alone { (None, None) } else { (directory, tls) };
        let directory = directory.as_deref().or(file.members.is_empty().then_some(DEFAULT_SUPERVISOR));
        let owner = [file.listen.as_deref().unwrap_or_default(), &file.services.join(",")];
        file.directory_file = directory.and_then(|it| directory_file(it, &owner));
        let serving = Box::pin(proxy::run(file, channel, directory, tls, None, shutdown_signal()));
        let result = upgrades.during(&(), serving).await;
        drop(telemetry);
        Ok(result?)
    })
}
