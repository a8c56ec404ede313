//! `wardkeep up`: a supervisor, a node and a proxy in one process.

mod docker;
mod print;

use std::{
    future::pending,
    io::ErrorKind,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures_util::{FutureExt as _, future::LocalBoxFuture};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use wardkeep_config::{
    NodeFile,
    file::{HTTP_ADDRESS, NODE_ADDRESS, SUPERVISOR_ADDRESS},
    protobuf::sources::ProtoFiles,
    proxy::{PROXY_ADDRESS, Protocol},
    up::{FILE, Settings, Source},
};
use wardkeep_console::{
    operator::{exit::Exit, options::Global, session::Session},
    project::{self, Project},
};
use wardkeep_containers::Compose;
use wardkeep_daemon::supervisor::{Supervisor, local_uri};
use wardkeep_node::{Describe as _, Node};
use wardkeep_proto::{Error, identity::Role, machine_name, tls::Tls as _};
use wardkeep_proxy::{self as proxy, Entrance, Threads, WayOut};
use wardkeep_report::repeats::Declaring;
use wardkeep_server::{panics, telemetry};
use wardkeep_tls::{
    Credentials,
    authority::{AuthorityFile, Grant},
};

use super::{
    ServeError, absolute, all_addresses, bind_supervisor, credentials, given, log, node_builder,
    run_with_reload, shutdown_signal,
};
use crate::cli::args::{HttpArgs, LogArgs, LogFormat, MethodArgs, ServeSupervisor, UpArgs};

/// Not the name of the machine: that changes with each container, and is the default of the next node.
const NODE: &str = "main";

const WARD: &str = "app";
const ANY_PORT: &str = "127.0.0.1:0";

/// The programs' output is printed, and not logged. Its target `ward` is also the beginning of all ours.
const WARNINGS: &str = "warn,ward=off,wardkeep=warn,wardkeep::fleet::sessions=error";

/// Runs a project until SIGTERM or Ctrl-C.
///
/// # Errors
/// See [`ServeError`].
pub fn up(args: UpArgs, global: Global, log_args: &LogArgs) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async move {
        let compose =
            if args.docker { Some(Compose::open().await.map_err(ServeError::Usage)?) } else { None };
        let source = Source {
            services: compose.as_ref().map(docker::services),
            ..source(&args).map_err(ServeError::Usage)?
        };
        let Settings { node: (node_file, wards), supervisor, proxy: mut proxy_file } =
            source.read().map_err(ServeError::Usage)?;
        proxy_file.trusted_proxies.extend(args.http.trusted_proxies.iter().cloned());
        proxy_file.affinity = args.affinity.clone().or(proxy_file.affinity);
        proxy_file.sticky |= args.http.sticky;
        proxy_file.loose_affinity |= args.http.loose_affinity;
        let tls_dir = global.tls_dir.clone().unwrap_or_default();
        let has_tls = !supervisor.0.insecure && AuthorityFile::of(&tls_dir).exists();
        let channel = proxy::check(&proxy_file, has_tls).map_err(ServeError::Usage)?;
        if args.check {
            return Ok(());
        }
        let _telemetry = if log_args.verbose == 0 && log_args.log_format == LogFormat::Text {
            panics::install_hook();
            telemetry::init_brief("wardkeep", WARNINGS).map_err(ServeError::Usage)?
        } else {
            log("wardkeep", log_args)?
        };
        let mut first_signal = pin!(shutdown_signal());

        // 1. All that can fail comes before a program starts.
        let folder = if args.docker {
            Some(project::IN_CONTAINER.as_ref())
        } else {
            source.file.as_deref().and_then(Path::parent)
        };
        let project =
            Project::open(&absolute(folder.unwrap_or(".".as_ref()))).await.map_err(ServeError::Usage)?;
        let published_web = match &compose {
            Some(compose) => docker::open_web(compose, &project).await.map_err(ServeError::Usage)?,
            None => None,
        };
        let listener = open_entrance(args.listen.as_ref().or(proxy_file.listen.as_ref())).await?;
        let threads =
            Threads::start().map_err(|error| ServeError::Usage(format!("cannot start threads: {error}")))?;
        let threads = Arc::new(threads);
        let shown =
            source.file.as_ref().map_or("the command line".to_owned(), |file| file.display().to_string());
        let (of_supervisor, of_node) = (source.clone(), source);
        let (file, configuration) = supervisor;
        let builder = Supervisor::builder()
            .configured(&shown, configuration, move || Ok(of_supervisor.read()?.supervisor.1));
        let flags = ServeSupervisor {
            data_dir: (file.data_dir.is_none() && file.store.is_none()).then(|| project.path("data")),
            http_listen: args.http_listen.or_else(|| {
                file.http_listen
                    .is_none()
                    .then(|| if args.docker { "off" } else { if_free(HTTP_ADDRESS) }.to_owned())
            }),
            tls_dir: tls_dir.clone(),
            ..ServeSupervisor::default()
        };
        let tls = if file.insecure { None } else { credentials(&tls_dir, Role::Supervisor)? };
        let bound =
            bind_supervisor(builder, flags, file, if_free(SUPERVISOR_ADDRESS), &mut first_signal).await;
        let remedy = "`listen` or `http_listen` under [supervisor]";
        let Some(supervisor) = bound.map_err(|error| with_remedy(error, remedy))? else { return Ok(()) };
        let (address, web) = (local_uri(supervisor.local_addr()), supervisor.http_addr().map(local_uri));
        project
            .announce(&address)
            .map_err(|error| ServeError::Usage(format!("cannot write to .wardkeep: {error}")))?;
        let session = Session::new(&Global { supervisor: Some(address.clone()), ..global });
        let session = session.map_err(|wrong| ServeError::Usage(wrong.message))?;

        // 2. They end in this order: the entrance, the node, the supervisor.
        let [stop_entrance, stop_supervisor] = [(); 2].map(|()| CancellationToken::new());
        let reload = supervisor.reload();
        let supervising =
            supervisor.run_until(stop_supervisor.cancelled()).inspect(|_| stop_entrance.cancel());
        let serving = async {
            let _then = stop_supervisor.drop_guard_ref();
            let name = node_file.name.as_deref().unwrap_or(NODE).replace("{hostname}", machine_name());
            let own = if has_tls { Some(join(&project, &tls_dir, &name, &address).await?) } else { None };
            let builder = node_builder(&name, &node_file, Some(address.clone()), own.clone());
            let builder = builder.configured(shown, wards, docker::reader(of_node, compose.clone()));
            let builder = builder.state_dir(project.releases_of(&args.command));
            let node = bind_node(builder, &node_file, &project, own.as_ref()).await?;
            node.give_way_out(WayOut::new(name.clone(), node.local_addr(), Some(address.clone()), own));

            let how = match args.command[..] {
                _ if args.docker => Declaring::WithLabel,
                [] => Declaring::InFile,
                _ => Declaring::WithFlag,
            };
            let (handle, (info, service)) = (node.handle(), node.in_process());
            let scheme = if proxy_file.takes_http() { "http://" } else { "" };
            let callers = listener.local_addr().ok().map(|address| format!("{scheme}{address}"));
            let addresses = if args.docker {
                (None, Some("run `/wardkeep web` in this container".to_owned()))
            } else {
                (callers, web)
            };
            let printing = print::run(&session, addresses, &handle, how, &stop_entrance);
            let following =
                docker::run(compose.as_deref(), &handle, (published_web, &session, &project), &stop_entrance);
            let entrance = Entrance {
                listener,
                threads: threads.clone(),
                node: (info.into(), service),
                compose: compose.clone(),
            };
            let stop_node = CancellationToken::new();
            let entering = proxy::run(
                proxy_file,
                channel,
                Some(&address),
                tls,
                Some(entrance),
                stop_entrance.cancelled(),
            );
            let hosting = node.run_until(stop_node.cancelled()).inspect(|_| stop_entrance.cancel());
            let both = async {
                tokio::select! {
                    ended = async { tokio::join!(entering.inspect(|_| stop_node.cancel()), hosting) } => ended,
                    never = Box::pin(following) => match never {},
                }
            };
            let reloading = async || {
                reload.notify_one();
                handle.reload().await;
            };
            let (entered, hosted) =
                print::during(Box::pin(printing), Box::pin(run_with_reload(both, reloading))).await;
            Ok::<_, ServeError>(entered.and(hosted)?)
        };
        let signals = async {
            first_signal.await;
            let second_signal = shutdown_signal();
            print::say("stopping; press Ctrl-C again to stop at once");
            stop_entrance.cancel();
            second_signal.await;
            // The programs end with this process.
            std::process::exit(Exit::Interrupted as i32)
        };
        tokio::select! {
            (supervised, served) = async { tokio::join!(supervising, serving) } => served.and(Ok(supervised?)),
            () = signals => pending().await,
        }
    })
}

/// The file, and the ward that the flags describe.
fn source(args: &UpArgs) -> Result<Source, String> {
    let MethodArgs { safe, idempotent, proto, proto_path } = args.methods.clone();
    let HttpArgs { protocol, once, probe, http2, .. } = *args.http.clone();
    let file = args.config.clone().or_else(|| Path::new(FILE).exists().then(|| FILE.into()));
    let (file, given) =
        (file.as_deref().map(absolute), given(&[("http_listen", args.http_listen.is_some())]));
    if args.command.is_empty() {
        return match file {
            None if !args.docker => Err(format!(
                "there is no {FILE} here; write one with `wardkeep init`, or name a program: wardkeep up -- python app.py"
            )),
            _ if !proto.is_empty() => {
                Err(format!("--proto is for a command; in {FILE}, write serve = {{ proto = [...] }}"))
            }
            _ if args.workers.is_some() => Err(format!(
                "--workers is for a command; in {FILE}, write serve = {{ workers = N }}, or use the label wardkeep.workers"
            )),
            _ if probe.is_some() || http2 => Err(format!(
                "--probe and --http2 are for a command; in {FILE}, write probe = {{ http = \"/healthz\" }}, or `http2` in `serve`"
            )),
            _ => Ok(Source { file, ward: None, services: None, safe, idempotent, once, protocol, given }),
        };
    }
    let texts = |paths: &[PathBuf]| Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
    let (protos, folders) = (texts(&proto), texts(&proto_path));
    if !proto.is_empty() {
        ProtoFiles { files: proto, import_paths: proto_path }.describe(Path::new(""))?;
    }
    let (name, command, copies) =
        (args.name.as_deref().unwrap_or(WARD), args.command.clone(), args.copies.unwrap_or(1));
    let port = !command.iter().any(|word| word.contains("{socket}"));
    let is_http = protocol == Some(Protocol::Http);
    if !is_http && (probe.is_some() || http2) {
        return Err("--probe and --http2 are for HTTP; add --protocol http".to_owned());
    }
    let speaks = if is_http { "http" } else { "grpc" };
    let stop_first = args.stop_first;
    let mut ward = toml::toml! {
        name = name
        command = command
        copies = copies
        serve = { protocol = speaks, http2 = http2, port = port, stop_first = stop_first, proto = protos, proto_path = folders }
    };
    if let Some(workers) = args.workers
        && let Some(toml::Value::Table(serve)) = ward.get_mut("serve")
    {
        serve.insert("workers".to_owned(), i64::from(workers.get()).into());
    }
    if let Some(path) = probe {
        ward.extend(toml::toml! { probe = { http = path } });
    }
    Ok(Source { file, ward: Some(ward), services: None, safe, idempotent, once, protocol, given })
}

/// The usual address of a daemon, unless another project has it.
fn if_free(usual: &'static str) -> &'static str {
    if std::net::TcpListener::bind(usual).is_ok() { usual } else { ANY_PORT }
}

async fn open_entrance(chosen: Option<&String>) -> Result<TcpListener, ServeError> {
    let address = chosen.map_or_else(|| if_free(PROXY_ADDRESS), |it| it.trim_start_matches("http://"));
    TcpListener::bind(address).await.map_err(|error| {
        let remedy = match error.kind() {
            ErrorKind::AddrInUse => "stop the program that has it, or choose another address with --listen",
            ErrorKind::PermissionDenied => "choose a port above 1023 with --listen",
            _ => "give --listen an address of this machine, such as 127.0.0.1:50051",
        };
        ServeError::Usage(format!("cannot listen on {address}: {error}; {remedy}"))
    })
}

/// Says which keys choose another address, if one is in use.
fn with_remedy(error: ServeError, keys: &str) -> ServeError {
    match error {
        ServeError::Failed(error) if error.reason() == "CANNOT_LISTEN" => {
            ServeError::Usage(format!("{error}; stop the program that has it, or set {keys} in {FILE}"))
        }
        other => other,
    }
}

async fn bind_node(
    mut builder: wardkeep_node::NodeBuilder,
    file: &NodeFile,
    project: &Project,
    tls: Option<&Credentials>,
) -> Result<Node, ServeError> {
    if file.output_dir.is_none() {
        builder = builder.output_dir(project.path("output"));
    }
    if file.insecure {
        builder = builder.insecure();
    }
    // With TLS, other machines call it.
    let default = match tls.and_then(|tls| tls.host()) {
        Some(host) => all_addresses(&if_free(NODE_ADDRESS).replace("127.0.0.1", &host), None),
        None => ANY_PORT.to_owned(),
    };
    let bound = builder.bind(file.listen.as_deref().unwrap_or(&default)).await;
    bound.map_err(|error| with_remedy(error.into(), "`listen` at the top"))
}

/// The certificate of the node, from the authority in `tls_dir`. `supervisor` is where that is asked for it.
async fn join(project: &Project, tls_dir: &Path, name: &str, supervisor: &str) -> Result<Credentials, Error> {
    let (dir, file, now) = (project.path("tls"), AuthorityFile::of(tls_dir), SystemTime::now());
    let authority = file.read()?;
    let is_current = |known: &Credentials| {
        // Another project may have joined under the same name since.
        let (identity, until) = (known.identity().to_string(), known.details().until);
        let is_member = authority.members(now).any(|(member, it)| *member == identity && it.until == until);
        known.identity().name() == name && known.check().is_ok() && is_member
    };
    if let Some(known) = Credentials::open(&dir).ok().filter(is_current) {
        return Ok(known);
    }
    let until = now + Duration::from_secs(60);
    let grant = Grant { role: Role::Node.to_string(), name: Some(name.to_owned()), until, reusable: false };
    let mut token = file.change(now, |authority| authority.token(grant, "wardkeep up"))?;
    let host = token.supervisor.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']).to_owned());
    token.supervisor = supervisor.trim_start_matches("http://").to_owned();
    wardkeep_tls::join(&token, name, host.as_slice(), &dir)
        .await?
        .map_err(|status| Error::from_status(&status))
}
