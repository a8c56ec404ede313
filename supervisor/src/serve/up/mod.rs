//! `wardkeep up`: a supervisor, a node and a proxy in one process.

mod addresses;
mod docker;
mod flags;
mod handover;
mod print;
mod socket_activation;
mod stopping;

use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures_util::{FutureExt as _, future::LocalBoxFuture};
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;
use wardkeep_config::{
    NodeFile, SupervisorFile,
    file::{HTTP_ADDRESS, NODE_ADDRESS, SupervisorConfig},
    proxy::ProxyFile,
    up::{Settings, Source},
};
use wardkeep_console::{
    operator::{exit::Exit, options::Global, session::Session},
    project::{self, Project},
};
use wardkeep_containers::Compose;
use wardkeep_daemon::supervisor::{Supervisor, local_uri};
use wardkeep_node::{Node, NodeConfig, Upgrader};
use wardkeep_proto::{Error, identity::Role, machine_name, tls::Tls as _};
use wardkeep_proxy::{self as proxy, Entrance, Threads, WayOut};
use wardkeep_server::{
    panics, telemetry,
    upgrade::{first_process, is_leaving},
};
use wardkeep_tls::{
    Credentials,
    authority::{AuthorityFile, Grant},
};

use self::{
    addresses::{ANY_PORT, if_free, open_entrance, with_remedy},
    handover::Handover,
};
use super::{
    ServeError, all_addresses, bind_supervisor, credentials, log, node_builder, run_with_reload,
    shutdown_signal,
    upgrade::{Upgrades, give_up_if_failed, pass_check, until_adopted},
};
use crate::cli::args::{LogArgs, LogFormat, ServeSupervisor, UpArgs, VERSION};

/// Not the name of the machine: that changes with each container, and is the default of the next node.
const NODE: &str = "main";

/// The programs' output is printed, and not logged. Its target `ward` is also the beginning of all ours.
const WARNINGS: &str = "warn,ward=off,wardkeep=warn,wardkeep::upgrade=info,wardkeep::fleet::sessions=error";

/// After an upgrade, Ctrl-C arrives twice within this time: from the terminal, and through the first process.
const ECHO: Duration = Duration::from_millis(300);

/// Runs a project until SIGTERM or Ctrl-C.
///
/// # Errors
/// See [`ServeError`].
pub fn up(args: UpArgs, global: Global, log_args: &LogArgs) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async move {
        let compose = match (args.docker, args.check) {
            (false, _) => None,
            (true, false) => Some(Compose::open().await.map_err(ServeError::Usage)?),
            (true, true) => Some(Compose::read().await.map_err(ServeError::Usage)?),
        };
        let working_folder = handover::working_folder();
        let mut source = flags::source(&args, &working_folder).map_err(ServeError::Usage)?;
        source.services = compose.as_ref().map(docker::services);
        let (handover, mut settings) = Handover::read(&source, &working_folder).map_err(ServeError::Usage)?;
        flags::add_to_proxy(&args, &mut settings.proxy);
        settings.proxy.observe |= args.observe || settings.node.0.observe;
        settings.node.0.observe = settings.proxy.observe;

        let tls_dir = global.tls_dir.clone().unwrap_or_default();
        let has_tls = !settings.supervisor.0.insecure && AuthorityFile::of(&tls_dir).exists();
        let channel = proxy::check(&settings.proxy, has_tls).map_err(ServeError::Usage)?;
        if args.check {
            pass_check();
            return Ok(());
        }

        let _telemetry = start_log(log_args)?;
        let first_signal = shutdown_signal();
        let folder = if args.docker {
            Some(project::IN_CONTAINER.as_ref())
        } else {
            source.named_file.as_deref().and_then(Path::parent)
        };
        let project = Project::open(folder.unwrap_or(&working_folder)).await.map_err(ServeError::Usage)?;
        project.notices.iter().for_each(|notice| print::say(notice));
        let up = Up {
            args,
            global,
            source,
            compose,
            project,
            tls_dir,
            has_tls,
            handover,
            stop_entrance: CancellationToken::new(),
            stop_waits_for: watch::Sender::default(),
        };
        Box::pin(up.run(settings, channel, first_signal)).await
    })
}

fn start_log(args: &LogArgs) -> Result<telemetry::Telemetry, ServeError> {
    if args.verbose > 0 || args.log_format != LogFormat::Text {
        return log("wardkeep", args);
    }
    panics::install_hook();
    telemetry::init_brief("wardkeep", WARNINGS).map_err(ServeError::Usage)
}

/// What the three parts share.
struct Up {
    args: UpArgs,
    global: Global,
    source: Source,
    compose: Option<Arc<Compose>>,
    project: Project,
    tls_dir: PathBuf,
    has_tls: bool,
    handover: Handover,
    /// The parts end in this order: the entrance, the node, the supervisor.
    stop_entrance: CancellationToken,
    /// For `status`.
    stop_waits_for: watch::Sender<String>,
}

impl Up {
    async fn run(
        &self,
        settings: Settings,
        channel: proxy::Checked,
        first_signal: impl Future<Output = ()>,
    ) -> Result<(), ServeError> {
        let mut first_signal = pin!(first_signal);
        let mut upgrades = Upgrades::new(self.source.file.clone(), settings.proxy.grace);

        // All that can fail comes before a program starts.
        let published_web = match &self.compose {
            Some(compose) => docker::open_web(compose, &self.project).await.map_err(ServeError::Usage)?,
            None => None,
        };
        let inherited = socket_activation::listener().map_err(ServeError::Usage)?;
        let mut callers_wait = inherited.is_some() && first_process::is_this();
        let listener = match inherited {
            Some(listener) => listener,
            None => open_entrance(self.args.listen.as_ref().or(settings.proxy.listen.as_ref())).await?,
        };
        let threads =
            Threads::start().map_err(|error| ServeError::Usage(format!("cannot start threads: {error}")))?;
        let threads = Arc::new(threads);
        let tls =
            if settings.supervisor.0.insecure { None } else { credentials(&self.tls_dir, Role::Supervisor)? };
        let Some(supervisor) = Box::pin(self.bind_supervisor(settings.supervisor, &mut first_signal)).await?
        else {
            return Ok(());
        };
        let address = local_uri(supervisor.local_addr());
        let session = self.announce(&address)?;
        let shown = self.shown_addresses(&listener, &settings.proxy, &supervisor);

        if settings.proxy.observe {
            print::say("only observing: nothing is sent twice; see `wardkeep requests --would-have`");
        }
        let stop = &self.stop_entrance;
        let Handover { stop_supervisor, supervisor_stopped, printed, .. } = &self.handover;
        let reload = supervisor.reload();
        let supervising = supervisor.run_until(stop_supervisor.cancelled()).inspect(|ended| {
            give_up_if_failed(ended);
            supervisor_stopped.cancel();
            if !is_leaving() {
                stop.cancel();
            }
        });
        let serving = async {
            let _then = stop_supervisor.drop_guard_ref();
            let mut node = Box::pin(self.bind_node(settings.node, &address)).await?;
            callers_wait |=
                upgrades.node.insert(Upgrader::of(&mut node, VERSION)).restarted_because.is_some();
            let handle = node.handle();
            let (info, service) = node.in_process();
            let entrance = Entrance {
                listener,
                threads: threads.clone(),
                node: (info.into(), service),
                attempts: node.attempts_in_flight(),
                compose: self.compose.clone(),
            };
            let entering = async {
                until_adopted(&handle).await;
                if callers_wait {
                    stop.run_until_cancelled(socket_activation::first_starts(&handle)).await;
                }
                proxy::run(settings.proxy, channel, Some(&address), tls, Some(entrance), stop.cancelled())
                    .await
            };

            let hosting =
                upgrades.during(&self.handover, Box::pin(self.host(node, entering, published_web, &session)));
            let reloading = async || {
                reload.notify_one();
                handle.reload().await;
            };
            let printing = print::run(&session, shown, &handle, flags::declaring(&self.args), stop, printed);
            Ok::<_, ServeError>(
                print::during(Box::pin(printing), Box::pin(run_with_reload(hosting, reloading))).await?,
            )
        };

        tokio::select! {
            (supervised, served) = async { tokio::join!(supervising, serving) } => served.and(Ok(supervised?)),
            never = self.obey_signals(first_signal) => match never {},
        }
    }

    /// Runs the node until the entrance has finished its calls.
    async fn host(
        &self,
        node: Node,
        entering: impl Future<Output = Result<(), Error>>,
        published_web: Option<TcpListener>,
        session: &Session,
    ) -> Result<(), Error> {
        let handle = node.handle();
        let web = (published_web, session, &self.project);
        let following = docker::run(self.compose.as_deref(), &handle, web, &self.stop_entrance);

        let stopping =
            self.stop_entrance.cancelled().then(|()| stopping::follow(&handle, &self.stop_waits_for));

        let stop_node = CancellationToken::new();
        let entering = entering.inspect(give_up_if_failed).inspect(|_| stop_node.cancel());
        let hosting = node
            .run_until(stop_node.cancelled())
            .inspect(give_up_if_failed)
            .inspect(|_| self.stop_entrance.cancel());
        tokio::select! {
            (entered, hosted) = async { tokio::join!(entering, hosting) } => entered.and(hosted),
            never = Box::pin(following) => match never {},
            never = stopping => match never {},
        }
    }

    async fn obey_signals(&self, first_signal: impl Future<Output = ()>) -> Infallible {
        first_signal.await;
        if !first_process::is_this() {
            tokio::time::sleep(ECHO).await;
        }
        let second_signal = shutdown_signal();
        print::say("stopping; press Ctrl-C again to stop at once");
        self.stop_entrance.cancel();

        second_signal.await;
        // The programs end with this process.
        std::process::exit(Exit::Interrupted as i32)
    }

    fn name_of_source(&self) -> String {
        self.source.file.as_ref().map_or("the command line".to_owned(), |file| file.display().to_string())
    }

    /// Lets other commands in this folder find the supervisor, and returns our own session with it.
    fn announce(&self, address: &str) -> Result<Session, ServeError> {
        self.project
            .announce(address)
            .map_err(|error| ServeError::Usage(format!("cannot write to .wardkeep: {error}")))?;
        let global = Global { supervisor: Some(address.to_owned()), ..self.global.clone() };
        Session::new(&global).map_err(|wrong| ServeError::Usage(wrong.message))
    }

    /// Where callers go, and where the web UI is.
    fn shown_addresses(
        &self,
        listener: &TcpListener,
        file: &ProxyFile,
        supervisor: &Supervisor,
    ) -> (Option<String>, Option<String>) {
        if self.args.docker {
            return (None, Some("run `/wardkeep web` in this container".to_owned()));
        }
        let scheme = if file.takes_http() { "http://" } else { "" };
        let callers = listener.local_addr().ok().map(|address| format!("{scheme}{address}"));
        (callers, supervisor.http_addr().map(local_uri))
    }

    async fn bind_supervisor(
        &self,
        (file, configuration): (SupervisorFile, SupervisorConfig),
        shutdown: impl Future<Output = ()>,
    ) -> Result<Option<Supervisor>, ServeError> {
        let source = self.source.clone();
        let args = self.args.clone();
        let has_tls = self.has_tls;
        let read_again = move || {
            let mut settings = source.read()?;
            flags::add_to_proxy(&args, &mut settings.proxy);
            drop(proxy::check(&settings.proxy, has_tls)?);
            Ok(settings.supervisor.1)
        };
        let mut builder = Supervisor::builder().configured(self.name_of_source(), configuration, read_again);
        builder.stop_waits_for = Some(self.stop_waits_for.subscribe());

        let mut flags = ServeSupervisor {
            http_listen: self.args.http_listen.clone(),
            tls_dir: self.tls_dir.clone(),
            ..ServeSupervisor::default()
        };
        if file.data_dir.is_none() && file.store.is_none() {
            flags.data_dir = Some(self.project.path("data"));
        }
        if flags.http_listen.is_none() && file.http_listen.is_none() {
            flags.http_listen = Some(if self.args.docker { "off".to_owned() } else { if_free(HTTP_ADDRESS) });
        }

        let is_for_other_machines = self.has_tls && file.listen.is_none();
        let data_dir = file.data_dir.clone().or(flags.data_dir.clone());
        let bound = bind_supervisor(builder, flags, file, if_free, shutdown).await;
        if let Ok(Some(supervisor)) = &bound
            && is_for_other_machines
        {
            addresses::warn_if_moved(&self.tls_dir, supervisor.local_addr());
        }
        self.handover.note_data(data_dir.unwrap_or_else(|| self.project.path("")));
        bound.map_err(|error| with_remedy(error, "`listen` or `http_listen` under [supervisor]"))
    }

    async fn bind_node(
        &self,
        (file, wards): (NodeFile, NodeConfig),
        supervisor: &str,
    ) -> Result<Node, ServeError> {
        let name = file.name.as_deref().unwrap_or(NODE).replace("{hostname}", machine_name());
        let tls = if self.has_tls {
            Some(join(&self.project, &self.tls_dir, &name, supervisor).await?)
        } else {
            None
        };

        let mut builder = node_builder(&name, &file, Some(supervisor.to_owned()), tls.clone())
            .configured(
                self.name_of_source(),
                wards,
                docker::reader(self.source.clone(), self.compose.clone()),
            )
            .part_of_up()
            .state_dir(self.project.releases_of(&self.args.command));
        if let Source { named_file: Some(name), file: Some(path), .. } = &self.source {
            builder = builder.earlier_file(self.project.first_target(name, path).display().to_string());
        }
        if file.output_dir.is_none() {
            builder = builder.output_dir(self.project.path("output"));
        }
        if file.insecure {
            builder = builder.insecure();
        }

        // With TLS, other machines call it.
        let default = match tls.as_ref().and_then(|tls| tls.host()) {
            Some(host) => if_free(&all_addresses(&NODE_ADDRESS.replace("127.0.0.1", &host), None)),
            None => ANY_PORT.to_owned(),
        };
        let bound = builder.bind(file.listen.as_deref().unwrap_or(&default)).await;
        let node = bound.map_err(|error| with_remedy(error.into(), "`listen` at the top"))?;
        node.give_way_out(WayOut::new(
            name,
            node.local_addr(),
            Some(supervisor.to_owned()),
            tls,
            file.observe,
        ));
        Ok(node)
    }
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
