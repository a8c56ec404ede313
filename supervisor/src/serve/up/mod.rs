//! `wardkeep up`: a supervisor, a node and a proxy in one process. A machine that has [joined](joining) another one has a
//! supervisor only as a standby. [`supervisor`] and [`node`] set those two parts up.

mod addresses;
mod changed_defaults;
mod docker;
mod flags;
mod handover;
mod jobs_mark;
mod joining;
mod node;
mod print;
mod socket_activation;
mod started;
mod stopping;
mod supervisor;

use std::{
    cell::OnceCell,
    convert::Infallible,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, future::LocalBoxFuture};
use tokio::{
    net::TcpListener,
    sync::{Notify, watch},
};
use tokio_util::sync::CancellationToken;
use wardkeep_config::{
    proxy::ProxyFile,
    up::{Machine, Settings, Source},
};
use wardkeep_console::{
    operator::{exit::Exit, options::Global, session::Session},
    project::{self, Project, fleet},
};
use wardkeep_containers::Compose;
use wardkeep_node::{Node, Upgrader};
use wardkeep_proto::{Error, identity::Role, v1};
use wardkeep_proxy::{self as proxy, Entrance, Threads};
use wardkeep_server::{panics, telemetry, upgrade::first_process};

use self::{addresses::open_entrance, handover::Handover, joining::Joined, supervisor::Opened};
use super::{
    ServeError, credentials, log, run_with_reload, shutdown_signal,
    upgrade::{Upgrades, give_up_if_failed, pass_check, until_adopted},
};
use crate::cli::args::{LogArgs, LogFormat, UpArgs, VERSION};

/// The programs' output is printed, and not logged. Its target `ward` is also the beginning of all ours.
const WARNINGS: &str = "warn,ward=off,wardkeep=warn,wardkeep::upgrade=info,wardkeep::fleet::sessions=error";

/// After an upgrade, Ctrl-C arrives twice within this time: from the terminal, and through the first process.
const ECHO: Duration = Duration::from_millis(300);

/// Runs a project until SIGTERM or Ctrl-C.
///
/// # Errors
/// See [`ServeError`].
pub fn up(
    args: UpArgs,
    mut global: Global,
    log_args: &LogArgs,
) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async move {
        let compose = match (args.docker, args.check) {
            (false, _) => None,
            (true, false) => Some(docker::open().await?),
            (true, true) => Some(Compose::read().await?),
        };
        let working_folder = handover::working_folder();
        let mut source = flags::source(&args, &working_folder)?;
        source.services = compose.as_ref().map(docker::services);
        let folder = if args.docker {
            Some(project::IN_CONTAINER.as_ref())
        } else {
            source.named_file.as_deref().and_then(Path::parent)
        };
        let folder = folder.unwrap_or(&working_folder).to_owned();
        let tls_dir_of_machine = global.tls_dir.clone().unwrap_or_default();
        let own_tls_dir = fleet::own_tls_dir(&tls_dir_of_machine, &fleet::data_of(&folder));
        let is_beside_fleet = own_tls_dir.is_some();
        let tls_dir = own_tls_dir.unwrap_or_else(|| tls_dir_of_machine.clone());
        global.tls_dir = Some(tls_dir.clone());
        let machine = joining::machine(&args.joining, &folder, &tls_dir)?;
        let (handover, mut settings) = Handover::read(&source, &machine, &working_folder)?;
        flags::add_to_proxy(&args, &mut settings.proxy);
        settings.proxy.observe |= args.observe || settings.node.0.observe;
        settings.node.0.observe = settings.proxy.observe;

        let has_tls = joining::has_tls(&machine, &settings, &tls_dir)?;
        let channel = proxy::check(&settings.proxy, has_tls)?;
        addresses::check_public(&settings.proxy, args.listen.as_ref())?;
        if args.check {
            pass_check();
            return Ok(());
        }

        let _telemetry = start_log(log_args)?;
        let mut first_signal = Box::pin(shutdown_signal());
        let project = Project::open(&folder).await?;
        project.notices.iter().for_each(|notice| print::say(notice));
        changed_defaults::tell_once(&project, &settings);
        if machine == Machine::First {
            fleet::claim(&tls_dir, &fleet::data_of(&folder));
        } else if machine == Machine::Alone && is_beside_fleet {
            print::say(&format!(
                "the fleet of this machine is another project's, so this one runs alone; if it is this one's: ln -sfn {} {}",
                fleet::data_of(&folder).display(),
                tls_dir_of_machine.join(fleet::OWNER).display()
            ));
        }
        let marks = joining::marks_of(&project, &source, &settings.supervisor.0);
        let joined = tokio::select! {
            biased;
            joined = Box::pin(joining::join(&args.joining, &machine, &settings, &project, &marks)) => joined?,
            () = &mut first_signal => return Ok(()),
        };
        let up = Up {
            args,
            global,
            source,
            compose,
            project,
            tls_dir,
            has_tls,
            is_beside_fleet,
            marks,
            machine,
            joined,
            handover,
            reload_supervisor: Notify::new(),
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
    /// The machine has the fleet of another project. That one's other machines know it by the default port.
    is_beside_fleet: bool,
    marks: v1::ProjectMarks,
    machine: Machine,
    joined: Option<Joined>,
    handover: Handover,
    reload_supervisor: Notify,
    /// The parts end in this order: the entrance, the node, the supervisor.
    stop_entrance: CancellationToken,
    /// For `status`.
    stop_waits_for: watch::Sender<String>,
}

impl Up {
    async fn run(
        &self,
        mut settings: Settings,
        channel: proxy::Checked,
        first_signal: impl Future<Output = ()>,
    ) -> Result<(), ServeError> {
        let mut first_signal = pin!(first_signal);
        let mut upgrades = Upgrades::new(self.source.file.clone(), settings.proxy.grace);

        // All that can fail comes before a program starts.
        let published_web = match &self.compose {
            Some(compose) => docker::open_web(compose, &self.project).await?,
            None => None,
        };
        let inherited = socket_activation::listener()?;
        let mut callers_wait = inherited.is_some() && first_process::is_this();
        let listener = match inherited {
            Some(listener) => listener,
            None => open_entrance(self.args.listen.as_ref().or(settings.proxy.listen.as_ref())).await?,
        };
        let threads = Threads::start().map_err(|error| format!("cannot start threads: {error}"))?;
        let threads = Arc::new(threads);
        if let Ok(address) = listener.local_addr() {
            addresses::check_public(&settings.proxy, Some(&address.to_string()))?;
        }
        self.mark_jobs(&settings.supervisor.0);

        let is_insecure = settings.supervisor.0.insecure;
        let of_node = node::Settings::of(settings.node, &settings.supervisor);
        let name = self.machine.node(&of_node.file);
        self.note_start(&name);
        let Opened { supervisor, address, web, is_store_away } = tokio::select! {
            biased;
            opened = Box::pin(self.open_supervisor(settings.supervisor, &name)) => opened?,
            () = &mut first_signal => return Ok(()),
        };
        let session = self.announce(&address)?;
        let shown = self.shown_addresses(&listener, &settings.proxy, web);
        // Only now: a supervisor that was restored from a backup has just made its certificate.
        let (directory, tls) = match &self.joined {
            Some(joined) => (joined.supervisor.clone(), Some(joined.credentials.clone())),
            None if is_insecure => (address.clone(), None),
            None => (address.clone(), credentials(&self.tls_dir, Role::Supervisor)?),
        };
        settings.proxy.directory_file = self.has_tls.then(|| self.project.path("directory"));

        if settings.proxy.observe {
            print::say("only observing: nothing is sent twice; see `wardkeep requests --would-have`");
        }
        let stop = &self.stop_entrance;
        let Handover { stop_supervisor, printed, .. } = &self.handover;
        let supervising = Box::pin(self.supervise(supervisor, &name));
        let serving = async {
            let _then = stop_supervisor.drop_guard_ref();
            let mut node = Box::pin(self.bind_node(of_node, &name, &address, is_store_away)).await?;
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
                proxy::run(settings.proxy, channel, Some(&directory), tls, Some(entrance), stop.cancelled())
                    .await
            };

            let hosting =
                upgrades.during(&self.handover, Box::pin(self.host(node, entering, published_web, &session)));
            let reloading = async || {
                self.reload_supervisor.notify_one();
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
        let before_stop = OnceCell::new();
        let entering = entering.inspect(give_up_if_failed).inspect(|_| {
            before_stop.get_or_init(|| handle.snapshots().borrow().clone());
            stop_node.cancel();
        });
        let hosting = node
            .run_until(stop_node.cancelled())
            .inspect(give_up_if_failed)
            .inspect(|_| self.stop_entrance.cancel());
        let ended = tokio::select! {
            (entered, hosted) = async { tokio::join!(entering, hosting) } => entered.and(hosted),
            never = Box::pin(following) => match never {},
            never = stopping => match never {},
        };

        if let Some(before) = before_stop.get() {
            self.note_stop_failures(stopping::failures(before, &handle.snapshots().borrow()));
        }
        Box::pin(self.unmark_if_no_jobs_wait(session)).await;
        ended
    }

    async fn obey_signals(&self, first_signal: impl Future<Output = ()>) -> Infallible {
        first_signal.await;
        self.note_stop();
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
        self.project.announce(address).map_err(|error| format!("cannot write to .wardkeep: {error}"))?;
        let mut global = Global { supervisor: Some(address.to_owned()), ..self.global.clone() };
        if let Some(joined) = &self.joined {
            global.supervisor = Some(joined.supervisor.clone());
            global.tls_dir = Some(self.project.joined_dir());
        }
        Session::new(&global).map_err(|wrong| ServeError::Usage(wrong.message))
    }

    /// Where callers go, and where the web UI is.
    fn shown_addresses(
        &self,
        listener: &TcpListener,
        file: &ProxyFile,
        web: Option<String>,
    ) -> (Option<String>, Option<String>) {
        if self.args.docker {
            return (None, Some("run `/wardkeep web` in this container".to_owned()));
        }
        let scheme = if file.takes_http() { "http://" } else { "" };
        let callers = listener.local_addr().ok().map(|address| format!("{scheme}{address}"));
        (callers, web)
    }
}
