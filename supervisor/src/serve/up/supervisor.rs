//! The supervisor of `wardkeep up`. The other parts do not wait for its database.

use std::{future::pending, path::PathBuf, time::Duration};

use futures_util::{FutureExt as _, future::LocalBoxFuture};
use tokio::time::{sleep, timeout};
use wardkeep_config::{
    SupervisorFile,
    file::{HTTP_ADDRESS, SupervisorConfig},
    up::FILE,
};
use wardkeep_daemon::supervisor::{Supervisor, local_uri};
use wardkeep_proto::{Error, tls::Tls as _};
use wardkeep_proxy::{self as proxy};
use wardkeep_server::upgrade::is_leaving;
use wardkeep_tls::{Credentials, has_certificate, joined_supervisor};

use super::{
    Up,
    addresses::{self, if_free, with_remedy},
    flags, print,
};
use crate::serve::{ServeError, bind_supervisor, failure, upgrade::give_up_if_failed};

/// A database that is well has answered by then, so mistakes in the settings end `up` before a program starts.
const STORE_PATIENCE: Duration = Duration::from_secs(2);

/// Between two tries of a supervisor that fails to start while the site is served.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// `None` if the supervisor was stopped before its store has answered.
type Binding<'a> = LocalBoxFuture<'a, Result<Option<Supervisor>, ServeError>>;

/// A supervisor that listens, or will.
pub(super) struct Opened<'a> {
    /// `None` on a machine that has joined, and is no standby.
    pub(super) supervisor: Option<Binding<'a>>,
    /// Where commands reach this one, or else another.
    pub(super) address: String,
    pub(super) web: Option<String>,
    pub(super) is_store_away: bool,
}

impl Up {
    /// `node` is the name of the node in this process.
    pub(super) async fn open_supervisor<'a>(
        &'a self,
        settings: (SupervisorFile, SupervisorConfig),
        node: &'a str,
    ) -> Result<Opened<'a>, ServeError> {
        let file = &settings.0;
        if let Some(joined) = &self.joined
            && !self.is_standby(file)
        {
            // With it, commands would keep the rights of a supervisor.
            _ = std::fs::remove_dir_all(self.project.standby_dir());
            return Ok(Opened {
                supervisor: None,
                address: joined.supervisor.clone(),
                web: None,
                is_store_away: false,
            });
        }
        let expected = self.expected_address(file, node);
        let mut binding = self.bind_supervisor(settings, node).boxed_local();
        let bound = match expected {
            Some(address) => match timeout(STORE_PATIENCE, &mut binding).await {
                Ok(bound) => bound?,
                Err(_) => {
                    return Ok(Opened { supervisor: Some(binding), address, web: None, is_store_away: true });
                }
            },
            None => binding.await?,
        };
        let address = bound.as_ref().map(|it| local_uri(it.local_addr())).unwrap_or_default();
        let web = bound.as_ref().and_then(Supervisor::http_addr).map(local_uri);
        Ok(Opened { supervisor: Some(async { Ok(bound) }.boxed_local()), address, web, is_store_away: false })
    }

    /// A token does not make a standby. The owner does, by putting the store's secret there.
    fn is_standby(&self, file: &SupervisorFile) -> bool {
        let secret = file.store_secret_file.as_ref().filter(|_| file.store.is_some());
        if let Some(missing) = secret.filter(|it| !it.exists()) {
            print::say(&format!(
                "this machine is no standby, because it does not have {}",
                missing.display()
            ));
        }
        secret.is_some_and(|it| it.exists())
    }

    /// Where a supervisor with a shared store is going to listen. `None` if the node cannot start without it.
    fn expected_address(&self, file: &SupervisorFile, node: &str) -> Option<String> {
        file.store.as_ref()?;
        let last_used = match &self.joined {
            Some(joined) => joined.supervisor.clone(),
            None => {
                self.earlier_certificate(node).filter(|it| it.identity().is_up() && self.has_tls)?;
                joined_supervisor(&self.project.path(wardkeep_console::project::NODE_CERTIFICATE))?
            }
        };
        match &file.listen {
            Some(listen) => Some(listen.parse().map_or_else(|_| format!("http://{listen}"), local_uri)),
            None => Some(format!("http://127.0.0.1:{}", last_used.rsplit_once(':')?.1)),
        }
    }

    /// Runs until `stop_supervisor` is cancelled, or until the supervisor fails. Then `up` stops, unless it hands over.
    pub(super) async fn supervise(&self, binding: Option<Binding<'_>>, node: &str) -> Result<(), Error> {
        let stop = &self.handover.stop_supervisor;
        let supervisor = match binding {
            Some(binding) => stop.run_until_cancelled(self.until_bound(binding, node)).await.flatten(),
            None => None,
        };
        let ended = match supervisor {
            Some(supervisor) => {
                let reload = supervisor.reload();
                let reloading = async {
                    loop {
                        self.reload_supervisor.notified().await;
                        reload.notify_one();
                    }
                };
                tokio::select! {
                    ended = supervisor.run_until(stop.cancelled()) => ended,
                    never = reloading => never,
                }
            }
            None => {
                stop.cancelled().await;
                Ok(())
            }
        };
        give_up_if_failed(&ended);
        self.handover.supervisor_stopped.cancel();
        if !is_leaving() {
            self.stop_entrance.cancel();
        }
        ended
    }

    async fn until_bound(&self, first: Binding<'_>, node: &str) -> Option<Supervisor> {
        let mut bound = first.await;
        let mut told = String::new();
        loop {
            let why = match bound {
                Ok(supervisor) => return supervisor,
                Err(error) => failure(error).message,
            };
            if why != told {
                print::say(&format!("this machine serves without its supervisor: {why}"));
                told = why;
            }
            sleep(RETRY_PAUSE).await;
            bound = match self.source.read_for(&self.machine) {
                Ok(settings) => Box::pin(self.bind_supervisor(settings.supervisor, node)).await,
                Err(why) => Err(ServeError::Usage(why)),
            };
        }
    }

    /// Where the supervisor's certificate is.
    fn supervisor_dir(&self) -> PathBuf {
        if self.joined.is_some() { self.project.standby_dir() } else { self.tls_dir.clone() }
    }

    /// The host by which other machines know this one.
    fn own_host(&self) -> Option<String> {
        let host = match &self.joined {
            Some(joined) => joined.credentials.host()?,
            None => Credentials::open(&self.tls_dir).ok().filter(|_| self.has_tls)?.host()?,
        };
        Some(if host.contains(':') { format!("[{host}]") } else { host })
    }

    async fn bind_supervisor(
        &self,
        (mut file, configuration): (SupervisorFile, SupervisorConfig),
        node: &str,
    ) -> Result<Option<Supervisor>, ServeError> {
        let source = self.source.clone();
        let machine = self.machine.clone();
        let args = self.args.clone();
        let has_tls = self.has_tls;
        let read_again = move || {
            let mut settings = source.read_for(&machine)?;
            flags::add_to_proxy(&args, &mut settings.proxy);
            drop(proxy::check(&settings.proxy, has_tls)?);
            addresses::check_public(&settings.proxy, args.listen.as_ref())?;
            Ok(settings.supervisor.1)
        };
        let mut builder = Supervisor::builder().configured(self.name_of_source(), configuration, read_again);
        builder.stop_waits_for = Some(self.stop_waits_for.subscribe());
        node.clone_into(&mut builder.own_node);

        if file.data_dir.is_none() && file.store.is_none() {
            file.data_dir = Some(self.project.path("data"));
        }
        let usual = || if self.args.docker { "off".to_owned() } else { if_free(HTTP_ADDRESS) };
        file.http_listen = Some(self.args.http_listen.clone().or(file.http_listen).unwrap_or_else(usual));
        if file.store.is_some() && file.advertise.is_none() && file.listen.is_none() {
            file.advertise = self.own_host();
        }

        let is_for_other_machines = self.has_tls && self.joined.is_none() && file.listen.is_none();
        let data_dir = file.data_dir.clone();
        builder.project = Some(self.marks.clone());
        let choose = if self.is_beside_fleet { beside_fleet } else { if_free };
        let bound = bind_supervisor(builder, file, &self.supervisor_dir(), choose, pending()).await;
        if let Ok(Some(supervisor)) = &bound {
            if self.joined.is_some() && !has_certificate(&self.supervisor_dir()) {
                let why = format!(
                    "the `store` in {FILE} has no certificate authority; move that of the first machine there"
                );
                return Err(ServeError::Usage(why));
            }
            if is_for_other_machines {
                addresses::warn_if_moved(&self.tls_dir, supervisor.local_addr());
            }
        }
        self.handover.note_data(data_dir.unwrap_or_else(|| self.project.path("")));
        bound.map_err(|error| with_remedy(error, "`listen` or `http_listen` under [supervisor]"))
    }
}

/// Leaves the default port to the other project, which may not have started yet. This one stays the same, for a fleet of its own.
fn beside_fleet(default: &str) -> String {
    let Some((host, port)) = default.rsplit_once(':') else { return if_free(default) };
    if_free(&format!("{host}:{}", port.parse::<u16>().map_or(0, |port| port.saturating_add(10))))
}
