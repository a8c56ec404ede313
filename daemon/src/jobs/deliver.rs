//! Sends jobs to nodes that offer their methods.
//!
//! A job runs as long as it needs. If its ward dies or stalls, or the steward gives up on its node, the delivery ends, and
//! the job is tried again. If only the connection is lost, the node goes on, and is asked for the reply.

use std::{collections::HashMap, pin::pin, sync::Arc, time::Duration};

use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::OptionFuture;
use http::uri::PathAndQuery;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{interval, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, client::Grpc, metadata::MetadataValue};
use uuid::Uuid;
use wardkeep_client::{HedgingLimits, Member, Replicated};
use wardkeep_config::{convert::with, file::SupervisorConfig, protobuf::codec::RawCodec};
use wardkeep_proto::{
    Error, date,
    error::{Code, Kind, OUTCOME_UNKNOWN},
    headers::{REFUSED, SERVED_BY},
    v1::{self, replica_client::ReplicaClient},
};
use wardkeep_server::{upgrade, wire::to_duration};
use wardkeep_tls::Credentials;

use crate::{
    election::lease::Lease,
    jobs::{
        Dispatch, Jobs, Taken,
        book::{Offers, Outcome},
        store::Delivery,
    },
};

/// How often old jobs are removed.
const TRIM_INTERVAL: Duration = Duration::from_mins(1);

/// Pause after the jobs could not be stored.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Most cancelled jobs that wait for their nodes, and how long.
const MOST_UNREACHED: usize = 1_000;

const UNREACHED_FOR: TimeDelta = TimeDelta::minutes(10);

/// How long it may take to cancel a running job.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);

/// How long deliveries go on when the supervisor stops. That is enough to reach their nodes.
const LAST_DELIVERIES: Duration = Duration::from_millis(500);

/// The same in an upgrade of `up`. Its node is replaced too, so nobody could ask it later what it has done or refused.
const LAST_DELIVERIES_OF_UPGRADE: Duration = Duration::from_secs(5);

/// Largest reply that is kept, in bytes.
const MAX_REPLY_BYTES: usize = 4 << 20;

/// The way to the process of a node.
struct Link {
    node: v1::NodeInfo,
    channel: Replicated,
    /// Cancelled when the steward gives up on the process.
    given_up: CancellationToken,
}

/// A channel to one node.
pub(super) fn channel_to(node: &v1::NodeInfo, tls: Option<Credentials>) -> Replicated {
    let member = [Member::from(node.clone())];
    // A call that is dropped must not be withdrawn: that would end its job.
    let limits = HedgingLimits::default().withdraw_in_band(false);
    let builder = Replicated::builder().members(member.clone()).hedging_limits(limits);
    let built = with(builder, tls, |builder, tls| builder.tls(tls)).build();
    // Building fails only if the address is not valid. Then each call fails, and says so.
    built.unwrap_or_else(|_| Replicated::from_static_members(member))
}

impl Link {
    /// Sends a job, and waits for its reply for as long as the node answers the steward.
    async fn ask(&self, job: &v1::Job, request: Vec<u8>) -> Outcome {
        tokio::select! {
            biased;
            called = call(self.channel.clone(), job, request) => called.unwrap_or_else(|status| failed(job, &status)),
            () = self.given_up.cancelled() => {
                Outcome::Failed { error: NodeLost::WhileRunning(job.node.clone()).into(), begun: true }
            }
        }
    }
}

/// The steward has given up on the node of a job.
#[derive(Debug, thiserror::Error)]
enum NodeLost {
    #[error("node {0} stopped answering before the job was sent")]
    BeforeSending(String),
    #[error("node {0} has stopped answering while the job ran")]
    WhileRunning(String),
}

impl Kind for NodeLost {
    fn domain(&self) -> &'static str {
        "wardkeep.supervisor"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::BeforeSending(_) => "NODE_LOST",
            Self::WhileRunning(_) => OUTCOME_UNKNOWN,
        }
    }

    fn code(&self) -> Code {
        Code::Unavailable
    }

    fn user_message(&self) -> String {
        match self {
            Self::BeforeSending(_) => "That was not started. Please try again.",
            Self::WhileRunning(_) => {
                "It is not known whether that was done. Please check before you try again."
            }
        }
        .to_owned()
    }
}

/// What was sent to nodes.
#[derive(Default)]
struct Deliveries {
    tls: Option<Credentials>,
    running: JoinSet<()>,
    /// By the name of the node.
    links: HashMap<String, Arc<Link>>,
    withdrawals: JoinSet<()>,
    /// Cancelled jobs whose nodes are not connected.
    unreached: Vec<v1::Job>,
}

/// Delivers jobs until `stop`. What runs then goes on, and the next supervisor asks for it.
pub(crate) async fn run(
    jobs: Jobs,
    dispatch: Dispatch,
    mut view: watch::Receiver<Arc<v1::DirectoryView>>,
    mut config: watch::Receiver<SupervisorConfig>,
    tls: Option<Credentials>,
    lease: Option<Lease>,
    stop: CancellationToken,
) {
    let Dispatch { offers, mut taken, next_look, mut lost } = dispatch;
    let looks = look(&jobs, offers.subscribe(), next_look);
    let mut deliveries = Deliveries { tls, ..Default::default() };
    view.mark_changed();
    let sends = async {
        loop {
            tokio::select! {
                Ok(()) = view.changed() => {
                    let new = Some(Arc::new(deliveries.offers(&view.borrow_and_update())));
                    offers.send_if_modified(|known| std::mem::replace(known, new) != *known);
                }
                Some(taken) = taken.recv() => deliveries.begin(&jobs, taken),
                Some(job) = lost.recv() => deliveries.withdraw(job),
                else => return,
            }
        }
    };
    stop.run_until_cancelled(async {
        // No job begins before its limits apply.
        configure(&jobs, &mut config).await;
        let follows_file = async {
            while config.changed().await.is_ok() {
                configure(&jobs, &mut config).await;
            }
        };
        tokio::join!(looks, sends, follows_file)
    })
    .await;

    offers.send_replace(None);
    let limit = if upgrade::is_leaving() { LAST_DELIVERIES_OF_UPGRADE } else { LAST_DELIVERIES };
    tokio::select! {
        biased;
        // Another supervisor may be asking for these jobs already.
        Some(_) = OptionFuture::from(lease.as_ref().map(Lease::ended)) => {}
        _ = timeout(limit, deliveries.finish(&jobs, taken)) => {}
    }
}

/// Applies the settings of queues in the supervisor's file.
async fn configure(jobs: &Jobs, config: &mut watch::Receiver<SupervisorConfig>) {
    loop {
        let file = config.borrow_and_update().limits.queues.clone();
        let Err(error) = jobs.store(move |book| book.configure(&file, Utc::now())).await else { return };
        tracing::warn!("{error}");
        sleep(RETRY_INTERVAL).await;
    }
}

/// Looks for jobs that can run when time has passed or nodes have changed, and removes old jobs.
async fn look(
    jobs: &Jobs,
    mut offers: watch::Receiver<Option<Arc<Offers>>>,
    mut next_look: watch::Receiver<Option<DateTime<Utc>>>,
) {
    let mut trim = interval(TRIM_INTERVAL);
    loop {
        let left = next_look.borrow_and_update().map(|at| (at - Utc::now()).to_std().unwrap_or_default());
        let trims = tokio::select! {
            // Milliseconds are cut off.
            () = sleep(left.unwrap_or(TRIM_INTERVAL) + Duration::from_millis(1)) => false,
            Ok(()) = offers.changed() => false,
            _ = trim.tick() => true,
            Ok(()) = next_look.changed() => continue,
        };
        let more = match trims {
            true => jobs.store(|book| book.trim(Utc::now())).await,
            false => jobs.look().await.map(|()| false),
        };
        match more {
            Ok(true) => trim.reset_immediately(),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!("{error}");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

impl Deliveries {
    /// Where jobs can be sent. Ends the deliveries to nodes that are unresponsive or gone.
    fn offers(&mut self, view: &v1::DirectoryView) -> Offers {
        let mut offers = Offers::default();
        // The jobs of a service that is down wait for it, and do not go to a ward that takes any service.
        let offered = view.members.iter().flat_map(|member| &member.offers);
        offers.ready.extend(offered.map(|offer| (offer.service.clone(), Vec::new())));
        for member in view.members.iter().filter(|member| !member.unresponsive) {
            let Some(node) = &member.node else { continue };
            let place = (node.name.clone(), node.boot_id.clone());
            // Its successor would not know the job.
            let takes_jobs = member.ready && node.upgrades.as_ref().is_none_or(|it| !it.under_way);
            for offer in member.offers.iter().filter(|offer| takes_jobs && offer.ready) {
                offers.ready.entry(offer.service.clone()).or_default().push(place.clone());
                for method in &offer.missing_methods {
                    offers
                        .lacking
                        .entry(format!("{}/{method}", offer.service))
                        .or_default()
                        .push(place.clone());
                }
            }
            offers.draining.extend(member.draining.then(|| place.clone()));
            offers.boots.insert(place.0, place.1);
            self.connect(node);
        }
        let gone = self.links.extract_if(|name, _| !offers.boots.contains_key(name));
        gone.for_each(|(_, link)| link.given_up.cancel());
        let now = Utc::now();
        for job in std::mem::take(&mut self.unreached) {
            // After that, the node has given up by itself.
            if date(job.ended_at).is_some_and(|ended| now - ended < UNREACHED_FOR) {
                self.withdraw(job);
            }
        }
        offers
    }

    /// Makes sure that there is a link to this process of a node.
    fn connect(&mut self, node: &v1::NodeInfo) {
        let old = self.links.get(&node.name);
        if old.is_some_and(|old| old.node.boot_id == node.boot_id) {
            return;
        }
        let channel = channel_to(node, self.tls.clone());
        let mut link = Link { node: node.clone(), channel, given_up: CancellationToken::new() };
        match old {
            // It has restarted in place. A reply may be on its way, and a call that waited at its socket reaches the
            // new image. Either ends by itself with a known outcome.
            Some(old) if (old.node.pid, &old.node.uri) == (node.pid, &node.uri) => {
                link.given_up = old.given_up.clone();
            }
            Some(old) => old.given_up.cancel(),
            None => {}
        }
        self.links.insert(node.name.clone(), Arc::new(link));
    }

    /// The link to the process that has got a job.
    fn link(&self, job: &v1::Job) -> Option<&Arc<Link>> {
        self.links.get(&job.node).filter(|link| link.node.boot_id == job.boot_id)
    }

    fn begin(&mut self, jobs: &Jobs, taken: Taken) {
        for (delivery, cancelled) in taken {
            let link = self.link(&delivery.job).cloned();
            self.running.spawn(deliver(jobs.clone(), link, delivery, cancelled));
        }
        while self.running.try_join_next().is_some() {}
    }

    /// Sends the jobs that are stored as running, and waits for all deliveries. The next supervisor cannot tell a job
    /// that was never sent from one that its node has forgotten.
    async fn finish(&mut self, jobs: &Jobs, mut taken: mpsc::Receiver<Taken>) {
        // After this, the thread has passed on all that it has taken.
        let mut written = pin!(jobs.look());
        loop {
            tokio::select! {
                biased;
                Some(taken) = taken.recv() => self.begin(jobs, taken),
                _ = &mut written => break,
            }
        }
        while let Ok(taken) = taken.try_recv() {
            self.begin(jobs, taken);
        }
        while self.running.join_next().await.is_some() {}
    }

    /// Cancels a job that may still run although the connection to its node was lost.
    fn withdraw(&mut self, job: v1::Job) {
        match self.link(&job) {
            Some(link) => {
                let channel = link.channel.clone();
                self.withdrawals.spawn(async move { withdraw(channel, &job).await });
            }
            None if self.unreached.len() < MOST_UNREACHED => self.unreached.push(job),
            None => {}
        }
        while self.withdrawals.try_join_next().is_some() {}
    }
}

/// Sends a job to a node, and stores how it ended. There is no link if the node has gone since the job was taken.
async fn deliver(
    jobs: Jobs,
    link: Option<Arc<Link>>,
    Delivery { job, request }: Delivery,
    cancelled: CancellationToken,
) {
    let outcome = if let Some(link) = link {
        let mut called = pin!(link.ask(&job, request));
        let outcome = cancelled.run_until_cancelled(called.as_mut()).await;
        if outcome.is_none() {
            // If the call were just dropped, the node would go on with it.
            withdraw(link.channel.clone(), &job).await;
        }
        outcome
    } else {
        Some(Outcome::Failed { error: NodeLost::BeforeSending(job.node.clone()).into(), begun: false })
    };
    jobs.running().remove(&job.call_id);
    let Some(outcome) = outcome.filter(|_| !cancelled.is_cancelled()) else {
        // Whoever has cancelled it waits for this.
        let _ = jobs.ends.send(job.id.as_str().into());
        // Another job can have its place. If this fails, there is another look soon.
        let _ = jobs.look().await;
        return;
    };
    let id: Arc<str> = job.id.as_str().into();
    let ended = Arc::new((job, outcome));
    let ended = loop {
        let ended = ended.clone();
        match jobs.store(move |store| store.ended(&ended.0, &ended.1, Utc::now())).await {
            Ok(ended) => break ended,
            // The disk may be full.
            Err(error) => tracing::warn!(job = %id, "{error}"),
        }
        sleep(RETRY_INTERVAL).await;
    };
    if let Some(ended) = ended {
        if ended.state() == v1::JobState::Dead {
            let error = ended.error.as_ref().map(|error| error.id.as_str());
            tracing::warn!(job = %id, method = ended.method, error, "a job is dead: {}", ended.why);
        }
        // Nobody may be waiting for it.
        let _ = jobs.ends.send(id);
    }
}

fn failed(job: &v1::Job, status: &Status) -> Outcome {
    let error = Error::from_status(status);
    // A handler may pass on this error from a call of its own.
    let is_about_job = job.may_run && error.as_proto().node == job.node;
    if is_about_job && (error.domain(), error.reason()) == ("wardkeep.node", "ALREADY_DONE") {
        return Outcome::ReplyLost;
    }
    // Either the node says that it has not begun, or our own client could not reach it.
    let refused = status.metadata().contains_key(REFUSED.as_str());
    let ours = error.domain() == "wardkeep.client" && error.as_proto().node.is_empty();
    let unsent = ours && error.code() == Code::Unavailable;
    let begun = error.reason() == OUTCOME_UNKNOWN || !(refused || unsent);
    Outcome::Failed { error, begun }
}

async fn call(channel: Replicated, job: &v1::Job, message: Vec<u8>) -> Result<Outcome, Status> {
    let invalid = |what: &str| Status::invalid_argument(format!("{what} is not valid"));
    let path: PathAndQuery = format!("/{}", job.method).parse().map_err(|_| invalid("the method"))?;
    let mut request = Request::new(message.into());
    if let Some(timeout) = to_duration(job.timeout) {
        request.set_timeout(timeout);
    }
    // A node that has the call already answers with its reply, even if the connection was lost meanwhile.
    let id = |id: &str| id.parse().map_err(|_| invalid("the ID"));
    let headers = request.metadata_mut();
    headers.insert("wardkeep-request-id", id(&job.id)?);
    headers.insert("wardkeep-call-id", id(&job.call_id)?);
    headers.insert("wardkeep-delivery", job.deliveries.into());
    if !job.owner.is_empty() {
        headers.insert("wardkeep-on-behalf-of", id(&job.owner)?);
    }
    if job.owner_is_up {
        headers.insert("wardkeep-caller-is-up", 1.into());
    }
    if let Some(at) = date(job.scheduled_at) {
        headers.insert("wardkeep-scheduled-at", id(&at.to_rfc3339_opts(chrono::SecondsFormat::Secs, true))?);
    }
    let begins = if job.may_run { "join" } else { "run" };
    headers.insert("wardkeep-detached", MetadataValue::from_static(begins));
    let priority = match job.priority() {
        v1::JobPriority::Critical => "critical",
        v1::JobPriority::Batch => "batch",
        v1::JobPriority::Normal | v1::JobPriority::Unspecified => "normal",
    };
    headers.insert("wardkeep-priority", MetadataValue::from_static(priority));
    let mut grpc = Grpc::new(channel).max_decoding_message_size(MAX_REPLY_BYTES);
    grpc.ready().await.map_err(|e| Status::from_error(e.into()))?;
    let response = grpc.unary(request, path, RawCodec).await?;
    let served_by = response.metadata().get(SERVED_BY.as_str()).and_then(|name| name.to_str().ok());
    let served_by = served_by.unwrap_or_default().to_owned();
    Ok(Outcome::Done { reply: response.into_inner().into(), served_by })
}

/// Cancels the call of a job on its node.
async fn withdraw(channel: Replicated, job: &v1::Job) {
    let call_id = Uuid::parse_str(&job.call_id).unwrap_or_default().as_bytes().to_vec();
    // Its run, and the call that waits for it or has not begun it yet.
    let attempts = [0, 1].map(|attempt| v1::AttemptRef { call_id: call_id.clone(), attempt }).into();
    let withdrawn = async { ReplicaClient::new(channel).withdraw(v1::WithdrawRequest { attempts }).await };
    if let Ok(Err(status)) = timeout(WITHDRAW_TIMEOUT, withdrawn).await {
        tracing::warn!(
            job = job.id,
            node = job.node,
            "a cancelled job may go on for a while: {}",
            status.message()
        );
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_node::NodeError;

    use super::*;

    #[test]
    fn only_the_answer_to_a_join_says_that_a_job_is_done_already() {
        let is_done = |may_run, from| {
            let error = Error::from(NodeError::AlreadyDone { method: "/a.B/C".into() }).at(from, "w", 1);
            let job = v1::Job { may_run, node: "n".into(), ..Default::default() };
            matches!(failed(&job, &error.into()), Outcome::ReplyLost)
        };
        assert_eq!([is_done(true, "n"), is_done(false, "n"), is_done(true, "other")], [true, false, false]);
    }
}
