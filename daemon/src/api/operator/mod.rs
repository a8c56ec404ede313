//! The API for operators: a snapshot of the fleet, requests that are answered once they have taken effect,
//! and the events of the history.

pub(crate) mod config;
mod deploys;
pub(crate) mod output;
pub(crate) mod trends;
mod upgrades;
mod viewers;

use std::{sync::Arc, time::Duration};

use chrono::Utc;
use futures_util::{Stream, stream};
use tokio::{
    sync::{
        Semaphore,
        broadcast::{self, error::RecvError},
        mpsc, oneshot, watch,
    },
    time::{Instant, timeout_at},
};
use tonic::{Request, Response, Status};
use wardkeep_config::file;
use wardkeep_proto::{
    Error, context, date,
    identity::Role,
    timestamp,
    v1::{self, WatchEventsRequest, WatchOutputRequest, operator_server::Operator},
};
use wardkeep_report::names::{find_node, short_name};
use wardkeep_steward::{Cause, Event, WardId};

use crate::{
    api::{Answer, access, truncate},
    error::{self, SupervisorError},
    fleet::{
        messages::{FleetMessage, OperatorRequest, ask},
        view,
    },
    history::{
        pending::CommandKind,
        store::{Filter, millis},
        writer::Reader,
    },
    jobs::JobStats,
    part_of_up::PartOfUp,
};

/// How long before the caller's deadline to give up, so that the caller gets our answer and not a timeout of
/// its own.
const DEADLINE_MARGIN: Duration = Duration::from_millis(150);

/// How long to wait for an effect if the caller has no deadline.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long nodes may take to say which attempts they have had.
const ATTEMPTS_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of calls whose attempts are listed, unless the caller names one.
const LATEST_CALLS: usize = 10;

/// Events read from the history at a time.
const PAGE: usize = 256;

/// Maximum number of readers of output at a time.
pub(crate) const MAX_READERS: usize = 64;

/// Maximum number of errors that are counted when the beginning of an ID fits more than one.
const MAX_MATCHES: usize = 100;

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) fleet: mpsc::Sender<FleetMessage>,
    pub(crate) snapshot: watch::Receiver<Arc<v1::Fleet>>,
    pub(crate) history: Reader,
    pub(crate) notify_failures: watch::Receiver<Vec<String>>,
    pub(crate) leadership: watch::Receiver<v1::Leadership>,
    pub(crate) up: Option<PartOfUp>,
    pub(crate) trends: watch::Receiver<trends::Trends>,
    /// Events that are still to come. Weak, so that the streams of followers end with the fleet.
    pub(crate) followers: broadcast::WeakSender<Arc<v1::Event>>,
    /// [`MAX_READERS`] permits, one per reader of output.
    pub(crate) seats: Arc<Semaphore>,
    /// Reads the supervisor's own configuration file. `None` if it has none.
    pub(crate) config: Option<file::Read>,
    pub(crate) jobs: watch::Receiver<JobStats>,
    pub(crate) certificates: Option<Arc<crate::certificates::Certificates>>,
}

impl Api {
    async fn request(&self, request: OperatorRequest, reason: &str, actor: &str) -> Result<(), Error> {
        let (cause, actor) = cause_and_actor(reason, actor);
        self.ask(|answer| FleetMessage::Operator { request, cause, actor, answer }).await?
    }

    /// A snapshot of the present. The latest published one may be a few milliseconds old.
    async fn fleet_now(&self) -> Result<Arc<v1::Fleet>, Error> {
        self.ask(|answer| FleetMessage::GetFleet { answer }).await
    }

    /// The latest snapshot. The fleet is not asked.
    pub(crate) fn published(&self) -> v1::Fleet {
        let fleet = self.snapshot.borrow().clone();
        self.completed(&fleet)
    }

    /// Adds what the fleet does not know to a snapshot.
    fn completed(&self, fleet: &v1::Fleet) -> v1::Fleet {
        // The snapshot may be hours old if nothing has changed since. Ages are relative to `at`, so it has to
        // be now.
        let mut fleet = v1::Fleet { at: Some(timestamp(Utc::now())), ..fleet.clone() };
        if let Some(supervisor) = &mut fleet.supervisor {
            supervisor.notify_failures = self.notify_failures.borrow().clone();
            supervisor.leadership = Some(self.leadership.borrow().clone()).filter(|it| !it.store.is_empty());
            supervisor.stop_waits_for = self.up.as_ref().map_or_default(PartOfUp::stop_waits_for);
            supervisor.job_queues = self.jobs.borrow().queues.clone();
            if let Some(certificates) = &self.certificates {
                (supervisor.certificate_problems, supervisor.certificate_notices) =
                    certificates.findings(&fleet.nodes);
            }
        }
        fleet
    }

    /// The attempts of these calls or of this query, from the nodes that answer in time.
    pub(super) async fn attempts(
        &self,
        call_ids: Vec<String>,
        query: Option<v1::RequestQuery>,
    ) -> Result<v1::AttemptList, Error> {
        let nodes = self.snapshot.borrow().nodes.iter().filter(|node| !node.left).count();
        let (answers, mut answered) = mpsc::channel(nodes + 1);
        let question =
            FleetMessage::FindAttempts { asked: v1::FindAttempts { id: 0, call_ids, query }, answers };
        self.fleet.send(question).await.map_err(|_| SupervisorError::ShuttingDown)?;
        let (mut all, deadline) = (Vec::new(), Instant::now() + ATTEMPTS_TIMEOUT);
        while let Ok(Some(found)) = timeout_at(deadline, answered.recv()).await {
            all.push(found);
        }
        Ok(v1::AttemptList { attempts: all.concat(), silent_nodes: nodes.saturating_sub(all.len()) as u32 })
    }

    /// Sends a message to the fleet, and waits for the answer.
    async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> FleetMessage) -> Result<T, Error> {
        Ok(ask(&self.fleet, question).await.ok_or(SupervisorError::ShuttingDown)?)
    }

    /// Waits until a request has taken effect. `seen` looks at each new snapshot. It returns `Some` when the
    /// effect is there, `None` to wait on, and an error if it will never come. `what` describes the request
    /// in errors.
    async fn wait<T>(
        &self,
        what: String,
        mut seen: impl FnMut(&v1::Fleet) -> Result<Option<T>, String>,
    ) -> Result<T, Error> {
        let begun = Instant::now();
        let deadline = deadline(begun);
        let mut snapshot = self.snapshot.clone();
        loop {
            let now = snapshot.borrow_and_update().clone();
            match seen(&now) {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => {}
                Err(why) => return Err(SupervisorError::Failed(format!("{what}: {why}")).into()),
            }
            match timeout_at(deadline, snapshot.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(SupervisorError::ShuttingDown.into()),
                Err(_) => return Err(SupervisorError::NotSeen { what, waited: begun.elapsed() }.into()),
            }
        }
    }

    /// Passes on a request about a ward, and waits for its effect unless the caller does not want to.
    async fn change_ward(
        &self,
        request: Request<v1::WardRequest>,
        event: fn(WardId, Cause) -> Event,
        verb: &str,
        seen: fn(before: &v1::Ward, now: &v1::Ward) -> bool,
    ) -> Answer<v1::WardOutcome> {
        let mut request = request.into_inner();
        // No valid name is longer, so a name that is cut here is not found anyway.
        truncate::sentence(&mut request.node);
        truncate::sentence(&mut request.ward);
        let id = WardId::new(request.node.as_str(), request.ward.as_str());
        let before = find_ward(&*self.fleet_now().await?, &request.node, &request.ward);
        let change = OperatorRequest::Ward { ward: id.clone(), event, force: request.force };
        self.request(change, &request.reason, &request.actor).await?;
        let before = before.unwrap_or_default();
        if request.detach {
            return Ok(Response::new(v1::WardOutcome { before: Some(before), after: None }));
        }
        let after = self.wait(format!("{verb} of {id}"), |fleet| {
            match find_ward(fleet, &request.node, &request.ward) {
                Some(now) if seen(&before, &now) => Ok(Some(now)),
                Some(now) if quarantined_again(&now, before.incarnation) => {
                    Err(format!("it ended again at once and is quarantined ({})", now.status))
                }
                Some(now) if has_run_to_its_end(&now, before.incarnation) && now.failed => {
                    Err(format!("it has failed ({})", now.status))
                }
                Some(now) if has_run_to_its_end(&now, before.incarnation) => Ok(Some(now)),
                Some(now) => can_start(&now, before.incarnation).map(|()| None),
                None => Err("its node has reconnected without it".to_owned()),
            }
        });
        let after = Some(after.await.map_err(|late| self.explained(late, &request.node, &request.ward))?);
        Ok(Response::new(v1::WardOutcome { before: Some(before), after }))
    }

    /// Passes on a request about a node, and waits for its effect unless the caller does not want to.
    async fn change_node(
        &self,
        request: v1::NodeRequest,
        wanted: OperatorRequest,
        verb: &str,
        seen: fn(before: &v1::Node, now: &v1::Node) -> bool,
    ) -> Answer<v1::NodeOutcome> {
        let before = find_node(&*self.fleet_now().await?, &request.node).cloned();
        self.request(wanted, &request.reason, &request.actor).await?;
        let before = before.unwrap_or_default();
        if request.detach {
            return Ok(Response::new(v1::NodeOutcome { before: Some(before), after: None }));
        }
        let after = self.wait(format!("{verb} of {}", request.node), |fleet| {
            Ok(find_node(fleet, &request.node).filter(|now| seen(&before, now)).cloned())
        });
        let after = Some(after.await.map_err(|late| self.explained(late, &request.node, ""))?);
        Ok(Response::new(v1::NodeOutcome { before: Some(before), after }))
    }

    /// Adds to a timeout what the node or the ward is waiting for.
    fn explained(&self, error: Error, node: &str, ward: &str) -> Error {
        let fleet = self.snapshot.borrow();
        let is_away = find_node(&fleet, node)
            .is_some_and(|it| !it.attending || it.verdict() == v1::Verdict::Unreachable);
        let why = if is_away {
            "the node does not answer; if its process has ended, its output says why".to_owned()
        } else {
            find_ward(&fleet, node, ward).map_or_default(|ward| ward.status)
        };
        if error.reason() != "NOT_SEEN" || why.is_empty() {
            return error;
        }
        SupervisorError::StillPending(format!("{} ({why}); it goes on", error.what())).into()
    }

    /// Waits until the history says that a node could not be launched.
    async fn launch_failure(&self, node: &str) -> Option<Error> {
        let mut events = self.followers.upgrade()?.subscribe();
        let mut is_launched = false;
        loop {
            let event = events.recv().await.ok()?;
            if event.node != node {
                continue;
            }
            is_launched |= event.launch_requested;
            if is_launched && !event.launch_failure.is_empty() {
                let what =
                    format!("restart of {node}: {}; the supervisor keeps trying", event.launch_failure);
                return Some(SupervisorError::Failed(what).into());
            }
        }
    }
}

fn unreadable(what: String) -> Error {
    SupervisorError::Failed(format!("the history cannot be read: {what}")).into()
}

/// The cause of a request, as events and errors show it, and who made it. `actor` is what the caller says, and
/// counts only if it has no certificate.
fn cause_and_actor(reason: &str, actor: &str) -> (Cause, String) {
    let mut reason = reason.to_owned();
    let mut actor = access::caller().map_or_else(|| actor.to_owned(), |caller| caller.to_string());
    truncate::sentence(&mut reason);
    truncate::id(&mut actor);
    let asked = format!("requested by {}", if actor.is_empty() { "an operator" } else { &actor });
    let reason = if reason.is_empty() { asked } else { format!("{asked}: {reason}") };
    let traceparent = context::current().and_then(|c| c.traceparent.clone());
    (Cause { reason, traceparent, ..Cause::default() }, actor)
}

/// When to give up waiting, so that the caller still gets our answer.
fn deadline(begun: Instant) -> Instant {
    let limit = context::current().and_then(|context| context.limit(begun));
    begun + limit.unwrap_or(DEFAULT_TIMEOUT).saturating_sub(DEADLINE_MARGIN)
}

fn find_ward(fleet: &v1::Fleet, node: &str, name: &str) -> Option<v1::Ward> {
    fleet.wards.iter().find(|ward| ward.node == node && short_name(ward) == name).cloned()
}

/// Whether an incarnation after this one was started, and the ward is quarantined again.
fn quarantined_again(now: &v1::Ward, before: u64) -> bool {
    now.state() == v1::WardState::Quarantined && now.incarnation > before
}

/// Whether an incarnation after this one has ended by itself, and no other follows. A short one is never seen running.
fn has_run_to_its_end(now: &v1::Ward, before: u64) -> bool {
    let is_permanent = now.spec.as_ref().is_some_and(|spec| spec.restart() == v1::Restart::Permanent);
    now.state() == v1::WardState::Stopped && now.incarnation > before && !now.held && !is_permanent
}

/// Fails if the copies of an incarnation after this one do not become ready.
fn can_start(now: &v1::Ward, before: u64) -> Result<(), String> {
    let Some(copies) = now.copies.as_ref().filter(|it| it.cannot_start && now.incarnation > before) else {
        return Ok(());
    };
    let old = match copies.ready {
        0 => "",
        1 if copies.wanted == 1 && copies.containers.is_none() => {
            ". The old copy keeps serving. If the program cannot run twice, remove `stop_first = false`"
        }
        _ => ". The old copies keep serving",
    };
    Err(format!("{}{old}", copies.problem))
}

fn boot(node: &v1::Node) -> &str {
    node.info.as_ref().map_or_default(|info| info.boot_id.as_str())
}

#[tonic::async_trait]
impl Operator for Api {
    async fn get_fleet(&self, _: Request<v1::GetFleetRequest>) -> Answer<v1::Fleet> {
        if let Some(up) = &self.up {
            up.until_nodes_are_back(self.snapshot.clone()).await;
        }
        Ok(Response::new(self.completed(&*self.fleet_now().await?)))
    }

    async fn poll_fleet(&self, _: Request<v1::GetFleetRequest>) -> Answer<v1::Fleet> {
        // Either nothing has happened since, or the fleet task is stuck. That must not look like "all well".
        if date(self.snapshot.borrow().at).is_none_or(|at| (Utc::now() - at).num_seconds() != 0) {
            self.fleet_now().await?;
        }
        Ok(Response::new(self.published()))
    }

    async fn record_errors(&self, request: Request<v1::ErrorRecords>) -> Answer<v1::RecordErrorsResponse> {
        let mut records = request.into_inner();
        truncate::errors(&mut records);
        // A caller speaks only as itself.
        if let Some(caller) = access::caller().filter(|caller| caller.role() != Role::Supervisor) {
            let is_of_own_node =
                |record: &v1::Error| caller.role() == Role::Node && record.node == caller.name();
            for record in records.records.iter_mut().filter(|it| !is_of_own_node(it)) {
                record.node = caller.to_string();
                record.ward.clear();
            }
            if let Some(proxy) = &mut records.proxy {
                proxy.machine = caller.to_string();
            }
        }
        self.fleet
            .send(FleetMessage::Errors(records))
            .await
            .map_err(|_| Error::from(SupervisorError::ShuttingDown))?;
        Ok(Response::new(v1::RecordErrorsResponse {}))
    }

    async fn get_trends(&self, _: Request<v1::GetTrendsRequest>) -> Answer<v1::Trends> {
        Ok(Response::new(self.trends.borrow().message()))
    }

    async fn list_attempts(&self, request: Request<v1::ListAttemptsRequest>) -> Answer<v1::AttemptList> {
        let mut id = request.into_inner().call_id;
        truncate::id(&mut id);
        let mut calls = vec![id];
        if calls[0].is_empty() {
            let latest = self.attempts(Vec::new(), None).await?;
            calls = latest.attempts.into_iter().map(|attempt| attempt.call_id).collect();
            // IDs begin with their time.
            calls.sort_by(|a, b| b.cmp(a));
            calls.dedup();
            calls.truncate(LATEST_CALLS);
        }
        Ok(Response::new(self.attempts(calls, None).await?))
    }

    async fn start_ward(&self, request: Request<v1::WardRequest>) -> Answer<v1::WardOutcome> {
        let seen = |_: &v1::Ward, now: &v1::Ward| now.state() == v1::WardState::Running;
        self.change_ward(request, |ward, cause| Event::StartWard { ward, cause }, "start", seen).await
    }

    async fn stop_ward(&self, request: Request<v1::WardRequest>) -> Answer<v1::WardOutcome> {
        let seen = |_: &v1::Ward, now: &v1::Ward| {
            matches!(now.state(), v1::WardState::Stopped | v1::WardState::Quarantined)
        };
        self.change_ward(request, |ward, cause| Event::StopWard { ward, cause }, "stop", seen).await
    }

    async fn restart_ward(&self, request: Request<v1::WardRequest>) -> Answer<v1::WardOutcome> {
        self.check_release(request.get_ref()).await?;
        self.check_room(request.get_ref()).await?;
        let seen = |before: &v1::Ward, now: &v1::Ward| {
            now.state() == v1::WardState::Running && now.incarnation > before.incarnation
        };
        self.change_ward(request, |ward, cause| Event::RestartWard { ward, cause }, "restart", seen).await
    }

    async fn unblock_ward(&self, request: Request<v1::WardRequest>) -> Answer<v1::WardOutcome> {
        let v1::WardRequest { mut node, mut ward, reason, actor, .. } = request.into_inner();
        [&mut node, &mut ward].into_iter().for_each(truncate::sentence);
        let before = find_ward(&*self.fleet_now().await?, &node, &ward);
        let id = WardId::new(node.as_str(), ward.as_str());
        self.request(OperatorRequest::Unblock(id), &reason, &actor).await?;
        let after = find_ward(&*self.fleet_now().await?, &node, &ward);
        Ok(Response::new(v1::WardOutcome { before, after }))
    }

    async fn start_group(&self, request: Request<v1::GroupRequest>) -> Answer<v1::GroupOutcome> {
        let v1::GroupRequest { mut group, reason, actor, detach } = request.into_inner();
        truncate::sentence(&mut group);
        let before = self.fleet_now().await?;
        let rests = |ward: &&v1::Ward| {
            let spec = ward.spec.as_ref().filter(|spec| !spec.group.is_empty());
            let within = spec.is_some_and(|spec| view::chain(&before, &spec.group).contains(&group));
            within && ward.state() != v1::WardState::Running && ward.verdict() != v1::Verdict::Unreachable
        };
        let rests: Vec<_> = before.wards.iter().filter(rests).cloned().collect();
        self.request(OperatorRequest::StartGroup(group.clone()), &reason, &actor).await?;
        if detach {
            return Ok(Response::new(v1::GroupOutcome { started: rests }));
        }
        let started = self.wait(format!("start of group {group}"), |fleet| {
            let (mut started, mut settled) = (Vec::new(), true);
            for before in &rests {
                let Some(now) = find_ward(fleet, &before.node, short_name(before)) else { continue };
                if quarantined_again(&now, before.incarnation) {
                    let (node, name) = (&now.node, short_name(&now));
                    return Err(format!("{node}/{name} ended again and is quarantined ({})", now.status));
                }
                match now.state() {
                    v1::WardState::Running => started.push(now),
                    // A ward that is only started by name stays stopped, and a ward whose node goes away is
                    // not waited for.
                    v1::WardState::Stopped | v1::WardState::Unknown => {}
                    _ => settled = false,
                }
            }
            Ok(settled.then_some(started))
        });
        Ok(Response::new(v1::GroupOutcome { started: started.await? }))
    }

    async fn restart_node(&self, request: Request<v1::NodeRequest>) -> Answer<v1::NodeOutcome> {
        let request = request.into_inner();
        let restart = OperatorRequest::Order(CommandKind::RestartNode, request.clone());
        let seen = |before: &v1::Node, now: &v1::Node| now.attending && boot(now) != boot(before);
        let (node, before, waits) = (request.node.clone(), self.fleet_now().await?, !request.detach);
        let outcome = tokio::select! {
            biased;
            Some(failed) = self.launch_failure(&node), if waits => return Err(failed.into()),
            outcome = self.change_node(request, restart, "restart", seen) => outcome?,
        };
        // The caller may go on to the next node, so what ran on this one has to run again.
        let ran = |it: &v1::Ward| {
            it.copies.as_ref().map_or(it.state() == v1::WardState::Running, |it| it.ready > 0)
        };
        let served = before.wards.iter().filter(|it| it.node == node && ran(it));
        let served = served.filter_map(|ward| Some((ward.spec.as_ref()?, ward.copies.is_some())));
        for (ward, has_copies) in served.filter(|_| outcome.get_ref().after.is_some()) {
            let serves = |fleet: &v1::Fleet| match find_ward(fleet, &node, &ward.name) {
                Some(now) if now.state() == v1::WardState::Quarantined => {
                    Err(format!("it is quarantined ({})", now.status))
                }
                // A program that takes long to fail is never quarantined.
                Some(now) if has_copies && now.state() == v1::WardState::Backoff => Err(now.status),
                Some(now) if !matches!(now.state(), v1::WardState::Running | v1::WardState::Stopped) => {
                    can_start(&now, 0).map(|()| None)
                }
                _ => Ok(Some(())),
            };
            self.wait(format!("start of {node}/{} after the restart of its node", ward.name), serves).await?;
        }
        Ok(outcome)
    }

    async fn drain_node(&self, request: Request<v1::NodeRequest>) -> Answer<v1::NodeOutcome> {
        let request = request.into_inner();
        let drain = OperatorRequest::Order(CommandKind::Drain, request.clone());
        self.change_node(request, drain, "drain", |_, now| now.draining).await
    }

    async fn undrain_node(&self, request: Request<v1::NodeRequest>) -> Answer<v1::NodeOutcome> {
        let request = request.into_inner();
        let undrain = OperatorRequest::Order(CommandKind::Undrain, request.clone());
        self.change_node(request, undrain, "undrain", |_, now| !now.draining).await
    }

    async fn forget_node(&self, request: Request<v1::NodeRequest>) -> Answer<v1::NodeOutcome> {
        let mut request = request.into_inner();
        truncate::sentence(&mut request.node);
        let forget = OperatorRequest::ForgetNode(request.node.clone());
        // Once the request is accepted, there is nothing to wait for.
        request.detach = true;
        self.change_node(request, forget, "removal", |_, _| true).await
    }

    async fn apply_config(&self, request: Request<v1::ConfigRequest>) -> Answer<v1::ConfigOutcome> {
        let mut request = request.into_inner();
        truncate::sentence(&mut request.node);
        let before = self.fleet_now().await?;
        let outcome = self.apply(&request).await?;
        if !request.dry_run && !request.detach {
            self.until_applied(&request.node, &before, &outcome).await?;
        }
        Ok(Response::new(outcome))
    }

    async fn list_errors(&self, _: Request<v1::ListErrorsRequest>) -> Answer<v1::ErrorList> {
        Ok(Response::new(self.ask(|answer| FleetMessage::ListErrors { answer }).await?))
    }

    async fn get_error(&self, request: Request<v1::GetErrorRequest>) -> Answer<v1::Error> {
        let is_viewer = request.metadata().contains_key(access::VIEWER);
        let mut id = request.into_inner().id;
        truncate::id(&mut id);
        self.ask(|answer| FleetMessage::FlushErrors { answer }).await?;
        let mut found = self.history.errors(&id, MAX_MATCHES).await.map_err(unreadable)?;
        if is_viewer {
            found.iter_mut().flat_map(|error| &mut error.output).for_each(viewers::hide_queries);
        }
        let exact = found.iter().position(|error| error.id == id);
        let nothing = match (exact, found.len()) {
            (Some(at), _) => return Ok(Response::new(found.swap_remove(at))),
            (None, 1) => return Ok(Response::new(found.remove(0))),
            (None, 0) => SupervisorError::NoSuchError(id),
            (None, many) => SupervisorError::WhichError { id, many },
        };
        // An error that has a location already is not logged. Looking for errors must not create new ones.
        Err(Error::from(nothing).at(error::NAME, "", 0).into())
    }

    type WatchEventsStream = std::pin::Pin<Box<dyn Stream<Item = Result<v1::Event, Status>> + Send>>;

    async fn watch_events(&self, request: Request<WatchEventsRequest>) -> Answer<Self::WatchEventsStream> {
        let request = request.into_inner();
        let subscribe = || {
            let followers = self.followers.upgrade().ok_or(SupervisorError::ShuttingDown)?;
            Ok::<_, Error>(followers.subscribe())
        };
        let live = request.follow.then(subscribe).transpose()?;
        let filter = self.filter(request);
        let events = EventStream::new(self.history.clone(), filter, live);
        let stream = stream::try_unfold(events, async |mut events| {
            let next = events.next().await.map_err(unreadable)?;
            Ok(next.map(|event| (event, events)))
        });
        Ok(Response::new(Box::pin(stream)))
    }

    type WatchOutputStream = std::pin::Pin<Box<dyn Stream<Item = Result<v1::WardOutput, Status>> + Send>>;

    async fn watch_output(&self, request: Request<WatchOutputRequest>) -> Answer<Self::WatchOutputStream> {
        let is_viewer = request.metadata().contains_key(access::VIEWER);
        let mut request = request.into_inner();
        truncate::sentence(&mut request.node);
        truncate::sentence(&mut request.ward);
        let full = |_| Error::from(SupervisorError::Full { what: "output readers", most: MAX_READERS });
        let seat = self.seats.clone().try_acquire_owned().map_err(full)?;
        let reader = output::Reader::new(self.fleet.clone(), request, seat);
        let stream = stream::try_unfold(reader, move |mut reader| async move {
            let mut next = reader.next().await?;
            if is_viewer && let Some(output) = &mut next {
                output.lines.iter_mut().for_each(|line| viewers::hide_queries(&mut line.text));
            }
            Ok(next.map(|output| (output, reader)))
        });
        Ok(Response::new(Box::pin(stream)))
    }
}

impl Api {
    fn filter(&self, mut request: WatchEventsRequest) -> Filter {
        // No valid name is longer, so a name that is cut here is not found anyway.
        truncate::sentence(&mut request.node);
        truncate::sentence(&mut request.ward);
        let fleet = self.snapshot.borrow();
        let spec = find_ward(&fleet, &request.node, &request.ward).and_then(|ward| ward.spec);
        let group = spec.map(|spec| spec.group).filter(|group| !group.is_empty());
        Filter {
            after: request.after_sequence,
            since: request.since.map(millis),
            newest: request.limit as usize,
            groups: group.map_or_default(|group| view::chain(&fleet, &group)),
            node: request.node,
            ward: request.ward,
        }
    }
}

/// Events from the history, page by page, and then new ones as they happen.
struct EventStream {
    reader: Reader,
    filter: Filter,
    /// Sequence number of the last event that was returned. `None`: none yet.
    read: Option<u64>,
    page: std::vec::IntoIter<v1::Event>,
    /// How many past events may still be returned. Events that happen during the reading are not among the
    /// newest ones that were asked for.
    left: usize,
    in_the_past: bool,
    live: Option<broadcast::Receiver<Arc<v1::Event>>>,
}

impl EventStream {
    fn new(reader: Reader, filter: Filter, live: Option<broadcast::Receiver<Arc<v1::Event>>>) -> Self {
        let left = if filter.newest == 0 || live.is_some() { usize::MAX } else { filter.newest };
        Self { reader, filter, read: None, page: Vec::new().into_iter(), left, in_the_past: true, live }
    }

    async fn next(&mut self) -> Result<Option<v1::Event>, String> {
        loop {
            while self.in_the_past && self.left > 0 {
                if let Some(event) = self.page.next() {
                    self.left -= 1;
                    self.read = Some(event.sequence);
                    return Ok(Some(event));
                }
                let page = self.reader.page(&self.filter, self.read, PAGE).await?;
                self.in_the_past = !page.is_empty();
                self.page = page.into_iter();
            }
            let Some(live) = &mut self.live else { return Ok(None) };
            let after = self.read.unwrap_or(self.filter.after);
            match live.recv().await {
                Ok(event) if event.sequence > after && self.filter.matches(&event) => {
                    self.read = Some(event.sequence);
                    return Ok(Some(v1::Event::clone(&event)));
                }
                Ok(_) => {}
                // The events that a slow reader missed are in the history.
                Err(RecvError::Lagged(_)) => {
                    self.in_the_past = self.read.is_some() || self.filter.newest == 0;
                }
                Err(RecvError::Closed) => return Ok(None),
            }
        }
    }
}
