//! Does what the pool of a ward asks of the engine.

use std::{pin::pin, sync::Arc, time::Duration};

use bollard::{
    Docker,
    container::LogOutput,
    errors::Error,
    models::{ContainerCreateBody, NetworkConnectRequest, NetworkingConfig},
    query_parameters::{
        CreateContainerOptions, LogsOptions, RemoveContainerOptions, RenameContainerOptions, StatsOptions,
    },
};
use chrono::{DateTime, Utc};
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture};
use tokio::{
    io::{AsyncWriteExt as _, DuplexStream},
    sync::watch,
    time::{Instant, sleep},
};
use wardkeep_node::containers::{
    CallCounter, Change, Container, DeployPlan, Engine, Role, Service, State, Usage,
};

use super::{
    Compose,
    container::{Known, REPLACES},
    defaults::Defaults,
    settings::{self, Image, Settings},
    unless_absent,
};
use crate::engine::{REQUEST_TIMEOUT, describe};

/// How many lines are read of what a container has written before we looked.
const EARLIER_LINES: &str = "200";

/// Time for the events of a restart to arrive.
const EVENTS_DELAY: Duration = Duration::from_millis(500);

const REOPEN_PAUSE: Duration = Duration::from_secs(2);
/// `v` would remove the anonymous volumes of a container.
const KEEPING_VOLUMES: RemoveContainerOptions = RemoveContainerOptions { force: true, v: false, link: false };

/// The engine, for one service.
#[derive(Debug)]
pub(super) struct ServiceEngine {
    pub(super) compose: Arc<Compose>,
    pub(super) service: watch::Receiver<Arc<Service>>,
}

impl ServiceEngine {
    /// A container that has the settings of the service.
    fn model(&self) -> Result<Known, String> {
        let service = self.service.borrow().clone();
        let is_being_replaced =
            |id: &String| service.containers.iter().any(|it| it.role == Role::Successor(id.clone()));
        let mut running = service
            .containers
            .iter()
            .filter(|it| it.role == Role::Member && (it.state.is_wanted() || is_being_replaced(&it.id)));
        running
            .find_map(|it| self.compose.known(&it.id))
            .ok_or_else(|| "none of its containers runs; start them with compose".to_owned())
    }
}

impl Compose {
    fn known(&self, id: &str) -> Option<Known> {
        self.project.lock().containers.get(id).cloned()
    }

    /// For a request that waits until a container has stopped.
    fn patient(&self, container: &Known) -> Docker {
        self.docker.clone().with_timeout(container.stop_timeout() + 3 * REQUEST_TIMEOUT)
    }

    /// For a request that makes, starts or removes a new container.
    fn slow(&self) -> Docker {
        self.docker.clone().with_timeout(6 * REQUEST_TIMEOUT)
    }

    async fn change(&self, container: &Known, change: Change) -> Result<(), Error> {
        let id = container.id();
        let renews = self.project.lock().role(container) == Role::Member
            && !matches!(change, Change::Replace(_) | Change::StopFor(_));
        let changed = match change {
            Change::Start => unless_absent(self.patient(container).start_container(id, None).await),
            Change::Restart => unless_absent(self.restart(container).await),
            Change::Remove => self.remove_unless_needed(container).await,
            Change::Replace(image) => self.start_successor(container, &image).await,
            Change::StopAndReplace(image) => self.stop_and_replace(container, &image).await,
            Change::StopFor(image) => self.stop_for_successor(container, &image).await.map(drop),
            Change::Resume => Box::pin(self.restart_if_not_replaced(|old| old.id() == id)).await,
        };
        let inspected = self.inspect(id).await;
        if let Some(service) = container.service().filter(|_| renews && changed.is_ok()) {
            let mut project = self.project.lock();
            project.renewed_at.insert(service.to_owned(), Utc::now());
            project.publish();
        }
        inspected.and(changed)
    }

    async fn start_successor(&self, old: &Known, image: &str) -> Result<(), Error> {
        let successor = self.create_successor(old, image).await?;
        self.start_or_remove(&successor).await
    }

    /// The successor exists before the old one stops. So after a crash of ours, [`Self::clean_up`] knows who has stopped that.
    async fn stop_for_successor(&self, old: &Known, image: &str) -> Result<String, Error> {
        let is_waiting = |it: &&Known| {
            it.label(REPLACES) == Some(old.id()) && it.state() == State::Created && it.image() == image
        };
        let waiting = self.project.lock().containers.values().find(is_waiting).map(|it| it.id().to_owned());
        let successor = match waiting {
            Some(id) => id,
            None => self.create_successor(old, image).await?,
        };
        unless_absent(self.patient(old).stop_container(old.id(), None).await)?;
        Ok(successor)
    }

    async fn stop_and_replace(&self, old: &Known, image: &str) -> Result<(), Error> {
        let successor = self.stop_for_successor(old, image).await?;
        if let Err(error) = self.start_or_remove(&successor).await {
            self.patient(old).start_container(old.id(), None).await?;
            return Err(error);
        }
        self.remove(old).await
    }

    async fn create_successor(&self, old: &Known, id: &str) -> Result<String, Error> {
        let deployed = old.service().and_then(|service| self.project.lock().deployed.get(service).cloned());
        let deployed = deployed.as_ref().filter(|(image, _)| image == id).map(|(_, name)| name.as_str());
        let name = deployed.or(settings::earlier_name(old, id)).unwrap_or(old.tag());
        let image = Image { id, name, digest: &self.digest_for_compose(old, id).await? };
        let settings = settings::successor(old, &self.defaults(old, id).await?, &image);
        self.create(settings, name, id).await
    }

    async fn restart(&self, container: &Known) -> Result<(), Error> {
        let (id, docker) = (container.id(), self.patient(container));
        if container.state() == State::Paused {
            docker.unpause_container(id).await?;
        }
        let restarted = docker.restart_container(id, None).await;
        let further_stops = || self.known(id).map_or(0, |now| now.stops.saturating_sub(container.stops));
        if restarted.is_err() || further_stops() > 0 {
            sleep(EVENTS_DELAY).await;
        }
        match (&restarted, further_stops()) {
            // Somebody has sent a stop signal, too, and not for a restart.
            (Ok(()), 1..) => _ = docker.stop_container(id, None).await?,
            (Err(_), 1) => {
                self.project.lock().containers.get_mut(id).into_iter().for_each(Known::note_failed_start)
            }
            _ => {}
        }
        restarted
    }

    /// A `compose up` that finds a container and its successor takes one of them for surplus. If it removes the successor while the
    /// old one stops, that one runs again. Otherwise the service would be left without a container.
    async fn remove_unless_needed(&self, old: &Known) -> Result<(), Error> {
        let is_successor = |it: &&Known| it.label(REPLACES) == Some(old.id());
        let successor = self.project.lock().containers.values().find(is_successor).cloned();
        if let Some(successor) = successor
            && old.state() == State::Running
        {
            unless_absent(self.patient(old).stop_container(old.id(), None).await)?;
            if self.is_being_removed(&successor).await? {
                return unless_absent(self.patient(old).start_container(old.id(), None).await);
            }
        }
        self.remove(old).await
    }

    /// If it does not run, this waits for its end, and for the removal that Compose sends right after that.
    async fn is_being_removed(&self, container: &Known) -> Result<bool, Error> {
        let deadline = Instant::now() + container.stop_timeout() + REQUEST_TIMEOUT;
        let mut has_ended = false;
        while Instant::now() < deadline {
            self.inspect(container.id()).await?;
            match self.known(container.id()).map(|it| it.state()) {
                None => return Ok(true),
                Some(State::Stopping(_)) => {}
                Some(state) if state.is_alive() || has_ended => break,
                Some(_) => has_ended = true,
            }
            sleep(EVENTS_DELAY).await;
        }
        Ok(false)
    }

    async fn remove(&self, container: &Known) -> Result<(), Error> {
        let (id, docker) = (container.id(), self.patient(container));
        unless_absent(docker.stop_container(id, None).await)?;
        unless_absent(docker.remove_container(id, Some(KEEPING_VOLUMES)).await)?;
        self.inspect(id).await?;
        self.rename_successors().await
    }

    /// Gives each container that has taken the place of another its name.
    async fn rename_successors(&self) -> Result<(), Error> {
        let due = {
            let project = self.project.lock();
            let is_due = |it: &&Known| {
                it.label(REPLACES).is_some()
                    && project.role(it) == Role::Member
                    && it.name() != it.final_name()
            };
            Vec::from_iter(project.containers.values().filter(is_due).cloned())
        };
        for container in due {
            let options = RenameContainerOptions { name: container.final_name().to_owned() };
            // Compose may have made another of that name. It finds its containers by their labels.
            if let Err(error) = self.docker.rename_container(container.id(), options).await {
                tracing::warn!("container {} keeps this name: {}", container.name(), describe(&error));
            }
            self.inspect(container.id()).await?;
        }
        Ok(())
    }

    /// Removes the containers that an earlier process was about to remove. Its candidates may take long to stop, so they are only noted.
    pub(super) async fn clean_up(&self) -> Result<(), Error> {
        Box::pin(self.restart_if_not_replaced(|_| true)).await?;
        let left = {
            let mut project = self.project.lock();
            project.left_candidates =
                project.containers.values().filter(|it| it.is_candidate()).cloned().collect();
            let is_replaced = |old: &Known| {
                let is_successor =
                    |it: &Known| it.label(REPLACES) == Some(old.id()) && it.state() == State::Running;
                !old.state().is_wanted() && project.containers.values().any(is_successor)
            };
            Vec::from_iter(project.containers.values().filter(|it| is_replaced(it)).cloned())
        };
        self.remove_all(left).await;
        self.rename_successors().await
    }

    /// Starts the containers again that were stopped for a successor which has never run.
    async fn restart_if_not_replaced(&self, is_meant: impl Fn(&Known) -> bool) -> Result<(), Error> {
        let waiting =
            {
                let project = self.project.lock();
                let created = project.containers.values().filter(|it| it.state() == State::Created);
                Vec::from_iter(created.filter_map(|it| {
                    Some((it.clone(), project.containers.get(it.label(REPLACES)?)?.clone()))
                }))
            };
        for (successor, old) in waiting.into_iter().filter(|(_, old)| is_meant(old)) {
            // The engine may still be stopping it.
            if old.state() != State::Running {
                unless_absent(self.patient(&old).restart_container(old.id(), None).await)?;
                self.inspect(old.id()).await?;
            }
            self.remove(&successor).await?;
        }
        Ok(())
    }

    pub(super) async fn remove_all(&self, left: Vec<Known>) {
        for removed in
            futures_util::future::join_all(left.iter().map(|container| self.remove(container))).await
        {
            removed.unwrap_or_else(|error| {
                tracing::warn!("a container of a deploy is left behind: {}", describe(&error))
            });
        }
    }

    async fn defaults(&self, old: &Known, image: &str) -> Result<Defaults, Error> {
        Ok(Defaults { old: self.defaults_of(old.image()).await?, new: self.defaults_of(image).await? })
    }

    /// Makes a container, and returns its ID. If that fails, none is left.
    async fn create(&self, settings: Settings, tag: &str, image: &str) -> Result<String, Error> {
        let Settings { name, body, mut networks } = settings;
        // `compose ps` shows what is named here.
        let is_tagged = self.image(tag).await.is_ok_and(|it| it.id.as_deref() == Some(image));
        // Engines before 25 take only one network at first.
        let first =
            body.host_config.as_ref().and_then(|host| networks.remove_entry(host.network_mode.as_ref()?));
        let body = ContainerCreateBody {
            image: Some(if is_tagged { tag } else { image }.to_owned()),
            networking_config: Some(NetworkingConfig { endpoints_config: Some(first.into_iter().collect()) }),
            ..body
        };
        let docker = self.slow();
        let options = CreateContainerOptions { name: Some(name), ..Default::default() };
        let id = docker.create_container(Some(options), body).await?.id;
        let connect = async {
            self.inspect(&id).await?;
            if self.known(&id).and_then(|it| it.inspected.image).as_deref() != Some(image) {
                return Err(
                    std::io::Error::other(format!("{tag} has just been given to another image")).into()
                );
            }
            for (network, endpoint) in networks {
                let request =
                    NetworkConnectRequest { container: id.clone(), endpoint_config: Some(endpoint) };
                docker.connect_network(&network, request).await?;
            }
            Ok(())
        };
        self.remove_if_failed(&id, connect.await).await.map(|()| id)
    }

    async fn start_or_remove(&self, id: &str) -> Result<(), Error> {
        self.remove_if_failed(id, self.slow().start_container(id, None).await.map(drop)).await
    }

    async fn remove_if_failed(&self, id: &str, outcome: Result<(), Error>) -> Result<(), Error> {
        if outcome.is_err() {
            self.slow().remove_container(id, Some(KEEPING_VOLUMES)).await?;
        }
        self.inspect(id).await.and(outcome)
    }

    /// Passes on output until the stream ends. `None` if nobody reads it any more.
    async fn read_output(
        &self,
        id: &str,
        since: DateTime<Utc>,
        [stdout, stderr]: &mut [DuplexStream; 2],
    ) -> Option<()> {
        let (since, tail) = (since.timestamp().try_into().unwrap_or_default(), EARLIER_LINES.to_owned());
        let options =
            LogsOptions { follow: true, stdout: true, stderr: true, since, tail, ..Default::default() };
        let mut output = pin!(self.docker.logs(id, Some(options)));
        while let Some(Ok(part)) = output.next().await {
            let to = if matches!(part, LogOutput::StdErr { .. }) { &mut *stderr } else { &mut *stdout };
            to.write_all(&part.into_bytes()).await.ok()?;
        }
        Some(())
    }
}

impl Engine for ServiceEngine {
    fn service(&self) -> watch::Receiver<Arc<Service>> {
        self.service.clone()
    }

    fn change(&self, id: &str, change: Change) -> BoxFuture<'static, Result<(), String>> {
        let (compose, container) = (self.compose.clone(), self.compose.known(id));
        Box::pin(async move {
            let Some(container) = container else { return Ok(()) };
            let verb = match change {
                Change::Start | Change::Resume => "start",
                Change::Restart => "restart",
                Change::Replace(_) | Change::StopAndReplace(_) | Change::StopFor(_) => "replace",
                Change::Remove => "remove",
            };
            let changed = compose.change(&container, change).await;
            changed.map_err(|error| {
                format!("the engine does not {verb} container {}: {}", container.name(), describe(&error))
            })
        })
    }

    fn plan_deploy(&self, image: Option<String>) -> BoxFuture<'static, Result<DeployPlan, String>> {
        let compose = self.compose.clone();
        let old = self.model();
        Box::pin(async move { compose.plan_deploy(&old?, image).await })
    }

    fn look_at_images(&self) -> BoxFuture<'static, ()> {
        let compose = self.compose.clone();
        // If the engine is away, each ward says so.
        Box::pin(async move { _ = compose.look_at_images().await })
    }

    fn start_candidate(&self, image: &str, command: &[String]) -> BoxFuture<'static, Result<String, String>> {
        let command = command.to_vec();
        let (compose, image, like) = (self.compose.clone(), image.to_owned(), self.model());
        Box::pin(async move {
            let like = like?;
            let start = async {
                let unique = uuid::Uuid::new_v4().simple().to_string();
                let mut settings =
                    settings::candidate(&like, &compose.defaults(&like, &image).await?, &unique[..6]);
                if !command.is_empty() {
                    settings.body.cmd = Some(command);
                }
                let id = compose.create(settings, like.tag(), &image).await?;
                compose.start_or_remove(&id).await.map(|()| id)
            };
            start.await.map_err(|error| describe(&error))
        })
    }

    fn output(&self, container: &Container, mut to: [DuplexStream; 2]) -> BoxFuture<'static, ()> {
        let (compose, id, mut since) = (self.compose.clone(), container.id.clone(), container.started_at);
        Box::pin(async move {
            // The stream may break while the container runs.
            while compose.read_output(&id, since, &mut to).await.is_some() {
                since = Utc::now();
                sleep(REOPEN_PAUSE).await;
            }
        })
    }

    fn usage(&self, id: &str) -> BoxFuture<'static, Option<Usage>> {
        let (compose, id) = (self.compose.clone(), id.to_owned());
        let ask = async move {
            let options = StatsOptions { stream: false, one_shot: true };
            let stats = pin!(compose.docker.stats(&id, Some(options))).next().await?.ok()?;
            let memory = stats.memory_stats.unwrap_or_default();
            // The names of cgroup v2 and v1. Unlike `docker stats`, this leaves out all cached files, which only grow.
            let own =
                ["anon", "total_rss"].iter().find_map(|name| memory.stats.as_ref()?.get(*name).copied());
            let transfers =
                stats.blkio_stats.and_then(|it| it.io_service_bytes_recursive).unwrap_or_default();
            let transfers = transfers
                .iter()
                .filter(|it| matches!(it.op.as_deref(), Some("read" | "write" | "Read" | "Write")));
            Some(Usage {
                disk: transfers.filter_map(|it| it.value).sum(),
                tasks: stats.pids_stats.and_then(|it| it.current?.try_into().ok()).unwrap_or(1),
                cpu: Duration::from_nanos(stats.cpu_stats?.cpu_usage?.total_usage?),
                memory: own.or(memory.usage).unwrap_or_default(),
            })
        };
        ask.boxed()
    }

    fn count_calls_in(&self, id: &str, calls: CallCounter) {
        let mut project = self.compose.project.lock();
        if project.has(id) {
            project.calls.insert(id.to_owned(), calls);
        }
    }
}
