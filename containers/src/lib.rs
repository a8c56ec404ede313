//! The compose project in whose container `wardkeep up --docker` runs. Its labelled services are wards.
//!
//! [`connect`] finds the engine and the project. This file follows the engine's events, and [`project`] keeps what they say.
//! [`container`] and [`labels`] read one container and one service. [`changes`] does what a ward's pool asks for, and
//! [`settings`] describes the containers that a deploy makes, with [`defaults`] for what comes from their image. [`plan`] says what a deploy
//! will not do, [`images`] keeps the images that it needs, and [`neighbours`] finds the services that a restart leaves behind.
//! [`first_check`] shortens the wait for a new container. [`guard`] stands between all this and the engine.
//!
//! Events only say which container to inspect, and whether it was asked to stop. So a lost one cannot leave a wrong state behind.
//!
//! This crate is an internal part of `wardkeep` and changes with it. Do not depend on it directly.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "it is public only for our own crates")]

mod changes;
mod connect;
mod container;
mod defaults;
pub mod engine;
mod first_check;
pub mod guard;
mod images;
mod labels;
mod neighbours;
mod plan;
mod project;
mod settings;

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bollard::{
    Docker,
    errors::Error,
    models::{ContainerSummary, EventMessageTypeEnum as Kind},
    query_parameters::ListContainersOptions,
};
use chrono::{DateTime, Utc};
use futures_util::{Stream, StreamExt as _};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout_at},
};
use wardkeep_config::containers::Labelled;
use wardkeep_node::outgoing::CopyCalls;
use wardkeep_proto::sync::Mutex;

pub(crate) use self::labels::Description;
use self::{changes::ServiceEngine, container::PROJECT, project::Project};
use crate::engine::{Event, describe};

/// The stream of events is opened anew at this interval, in case it has died silently. All containers are listed then.
const RENEW_INTERVAL: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// An engine that has been away for this long is a problem.
const SHOWN_AFTER: Duration = Duration::from_secs(3);

/// Not those of `exec`: each health check has three.
const EVENTS: [&str; 19] = [
    "create",
    "start",
    "kill",
    "die",
    "stop",
    "restart",
    "destroy",
    "pause",
    "unpause",
    "health_status",
    "rename",
    "connect",
    "disconnect",
    "tag",
    "untag",
    "delete",
    "pull",
    "load",
    "import",
];

/// See the [module](self).
#[derive(Debug)]
pub struct Compose {
    docker: Docker,
    name: String,
    project: Mutex<Project>,
    /// Held from a question to the engine until its answer is noted, so that no older answer follows a newer one.
    asking: tokio::sync::Mutex<()>,
    has_stale: Notify,
}

fn is_absent(error: &Error) -> bool {
    matches!(error, Error::DockerResponseServerError { status_code: 404, .. })
}

/// Includes those that are stopped.
async fn list_containers(docker: &Docker, project: &str) -> Result<Vec<ContainerSummary>, Error> {
    let filters = HashMap::from([("label".to_owned(), vec![format!("{PROJECT}={project}")])]);
    let options = ListContainersOptions { all: true, filters: Some(filters), ..Default::default() };
    docker.list_containers(Some(options)).await
}

/// `None` if the engine has no such thing.
fn if_present<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    answer.map(Some).or_else(|error| if is_absent(&error) { Ok(None) } else { Err(error) })
}

fn unless_absent<T>(answer: Result<T, Error>) -> Result<(), Error> {
    if_present(answer).map(drop)
}

fn engine_says(error: Error) -> String {
    format!("the container engine says: {}", describe(&error))
}

impl Compose {
    /// Reads the project, and cleans up after a deploy that was cut off.
    ///
    /// # Errors
    /// Says in one line why there is no engine or no project, and what to do.
    pub async fn open() -> Result<Arc<Self>, String> {
        let compose = Self::read().await?;
        compose.clean_up().await.map_err(engine_says)?;
        compose.project.lock().publish();
        Ok(compose)
    }

    /// Like [`Self::open`], and changes nothing.
    pub async fn read() -> Result<Arc<Self>, String> {
        let docker = connect::engine().await?;
        let (own_id, name) = connect::own_container(&docker).await?;
        let project = Mutex::new(Project::new(own_id, connect::is_podman(&docker).await));
        let compose =
            Arc::new(Self { docker, name, project, asking: Default::default(), has_stale: Notify::new() });
        let read = async {
            compose.look_at_all().await?;
            // The engine remembers its last events. They tell a container that was killed from one that was stopped.
            let mut past = pin!(compose.events_until(Some(Utc::now())));
            while let Some(event) = past.next().await {
                compose.project.lock().note(&event?);
            }
            Ok(())
        };
        read.await.map_err(engine_says)?;
        compose.project.lock().publish();
        Ok(compose)
    }

    /// What an operator has to know about the engine.
    pub fn warning(&self) -> Option<&'static str> {
        self.project.lock().is_podman.then_some("Podman is not supported: its events do not tell a stop from a crash, so containers that end are not started again")
    }

    /// What the labels of each service say, by its name.
    pub fn descriptions(&self) -> watch::Receiver<BTreeMap<String, Description>> {
        self.project.lock().descriptions.subscribe()
    }

    /// The services that are wards now.
    pub fn wards(self: &Arc<Self>) -> Vec<Labelled> {
        let project = self.project.lock();
        let ward = |(name, description): (&String, &Description)| {
            let engine = ServiceEngine { compose: self.clone(), service: project.service(name)? };
            Some(description.ward(name, Arc::new(engine)))
        };
        project.descriptions.borrow().iter().filter_map(ward).collect()
    }

    /// Who counts the calls that come from this address.
    pub fn caller(&self, address: IpAddr) -> Option<Arc<CopyCalls>> {
        self.project.lock().caller(address)
    }

    /// Sets what is wrong with the ports of services, by their names.
    pub fn set_port_problems(&self, problems: BTreeMap<String, String>) {
        let mut project = self.project.lock();
        if project.port_problems != problems {
            project.port_problems = problems;
            project.publish();
        }
    }

    /// The address on the engine's machine that leads to this port of our container.
    pub fn published(&self, port: u16) -> Option<String> {
        self.project.lock().own()?.published(port)
    }

    /// Keeps the project up to date.
    pub async fn follow(&self) -> ! {
        let candidates = std::mem::take(&mut self.project.lock().left_candidates);
        tokio::join!(
            self.follow_events(),
            self.refresh(),
            self.keep_images(),
            self.run_first_checks(),
            self.remove_all(candidates)
        )
        .0
    }

    async fn follow_events(&self) -> ! {
        let mut failing_since = None;
        loop {
            let Err(error) = self.follow_stream(&mut failing_since).await else { continue };
            self.project.lock().are_images_stale = true;
            self.has_stale.notify_one();
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= SHOWN_AFTER {
                let why = describe(&error);
                let mut project = self.project.lock();
                project.engine_problem = Some(format!(
                    "the container engine cannot be reached, so nothing is healed, and calls go to the containers last seen: {why}"
                ));
                project.publish();
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn events_until(&self, until: Option<DateTime<Utc>>) -> impl Stream<Item = Result<Event, Error>> + use<> {
        engine::events(&self.docker, &[("event", &EVENTS)], Some(self.project.lock().last_event), until)
    }

    async fn follow_stream(&self, failing_since: &mut Option<Instant>) -> Result<(), Error> {
        // The stream begins with the events that we have missed.
        self.look_at_all().await?;
        let (mut events, renewal) = (pin!(self.events_until(None)), Instant::now() + RENEW_INTERVAL);
        loop {
            let Ok(event) = timeout_at(renewal.min(Instant::now() + SHOWN_AFTER), events.next()).await else {
                self.note_answer(failing_since);
                if Instant::now() >= renewal {
                    return Ok(());
                }
                continue;
            };
            let ended = || Error::IOError { err: std::io::ErrorKind::UnexpectedEof.into() };
            self.handle(&event.ok_or_else(ended)??);
            self.note_answer(failing_since);
        }
    }

    fn note_answer(&self, failing_since: &mut Option<Instant>) {
        if failing_since.take().is_some() {
            let mut project = self.project.lock();
            project.engine_problem = None;
            project.publish();
        }
    }

    /// Takes an event in at once. Whatever it asks to be inspected must not hold up the news that a container is being stopped.
    fn handle(&self, event: &Event) {
        let mut project = self.project.lock();
        let id = match event.kind {
            Some(Kind::IMAGE) => None,
            Some(Kind::CONTAINER) if event.attributes.get(PROJECT) == Some(&self.name) => {
                Some(event.id.clone())
            }
            Some(Kind::NETWORK) => event.attributes.get("container").filter(|id| project.has(id)).cloned(),
            _ => None,
        };
        if let Some(id) = &id {
            project.containers.entry(id.clone()).or_default();
        }
        if !project.note(event) {
            return;
        }
        project.are_images_stale |= event.kind == Some(Kind::IMAGE);
        match event.action.as_str() {
            // The engine may be slow to inspect a container that it stops.
            "kill" => project.publish(),
            _ => project.stale.extend(id),
        }
        self.has_stale.notify_one();
    }

    /// Inspects what events have named.
    async fn refresh(&self) -> ! {
        loop {
            let (id, images) = {
                let mut project = self.project.lock();
                let id = project.stale.pop_first();
                let images =
                    id.is_none() && (std::mem::take(&mut project.are_images_stale) || project.has_new_tag());
                (id, images)
            };
            let asked = match &id {
                Some(id) => self.inspect(id).await,
                None if images => self.look_at_images().await,
                None => {
                    self.has_stale.notified().await;
                    continue;
                }
            };
            if asked.is_err() {
                sleep(RETRY_PAUSE).await;
                let mut project = self.project.lock();
                project.stale.extend(id);
                project.are_images_stale |= images;
            }
        }
    }

    async fn inspect(&self, id: &str) -> Result<(), Error> {
        let _in_order = self.asking.lock().await;
        let found = if_present(self.docker.inspect_container(id, None).await)?;
        let mut project = self.project.lock();
        project.set(id, found);
        project.publish();
        Ok(())
    }

    /// Inspects the containers that are not as we know them.
    async fn look_at_all(&self) -> Result<(), Error> {
        let listed = list_containers(&self.docker, &self.name).await?;
        let changed = self.project.lock().differing_from(&listed);
        for id in changed {
            self.inspect(&id).await?;
        }
        if self.project.lock().has_new_tag() {
            self.look_at_images().await?;
        }
        self.project.lock().publish();
        Ok(())
    }
}
