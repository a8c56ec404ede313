//! The path of a replicated call. Start reading at [`call`]. The numbered steps run in that order.
//!
//! The caller's own future polls all attempts. When the call is dropped or has its winner, the other attempts
//! are cancelled, or go on for a moment in [`crate::connection::tasks`].

pub mod attempt;
pub mod attempts;
pub mod cancel;
pub(crate) mod channel_state;
pub(crate) mod classify;
mod decompress;
mod http;
pub mod identify;
pub(crate) mod latency;
pub mod outcome;
pub(crate) mod progress;
pub mod reply;
pub mod request;
mod send;
mod streaming;

pub(crate) use self::{attempts::*, request::*};
pub use self::{channel_state::*, latency::*, outcome::*, reply::*};

use std::{
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use ::http::{Request, Response};
use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::{sync::Notify, time::Instant};
use tonic::{Status, body::Body};
use uuid::Uuid;
use wardkeep_balance::policy::{CallInfo, Plan, ReplicationPolicy, Rules, rules};
use wardkeep_proto::{
    Kind,
    affinity::Affinity,
    context::{self, RequestContext},
    headers::{ALLOWANCE, remove_header},
    protocol::http::message::HttpRequest,
};

use crate::{
    CallError, CallSummary, Ending, Report, call::identify::TIMER_SKEW, connection::BoxFuture,
    records::RecordCall,
};

/// Carries out a call.
//
// Not an `async fn`: its future would have space for each argument twice, and would be compiled in the caller's crate.
pub fn call(
    shared: Arc<Shared>,
    mut method: Arc<Method>,
    request: Request<Body>,
    context: Arc<RequestContext>,
    id: Option<Uuid>,
    started: Instant,
    record: Option<Arc<dyn RecordCall>>,
) -> BoxFuture<Result<Response<Body>, Status>> {
    let http = HttpRequest::of(&request).cloned();
    let (mut parts, body) = request.into_parts();
    // A handler may pass on the headers of its own call.
    let has_allowance = remove_header(&mut parts.headers, &ALLOWANCE).is_some();
    Box::pin(async move {
        shared.stats.calls.fetch_add(1, Relaxed);
        let deadline = context.limit(started).map(|_| context.deadline);
        let allowed = context.remaining(started);
        let fail = |error: Option<CallError>| {
            let overdue =
                || CallError::Deadline { method: context.method.to_string(), allowed, attempts: Vec::new() };
            shared.stats.failed_calls.fetch_add(1, Relaxed);
            context::sync_scope(context.clone(), || Status::from(error.unwrap_or_else(overdue).into_error()))
        };
        let affinity = shared.affinity(&method, &parts.headers);
        let session = affinity.and_then(Affinity::session);

        // 1. What is known about the method: whether it may be repeated, its policy and its latencies. The first view
        //    of the directory may say that it may be.
        if !method.plan.repeatable() && shared.members.is_empty() {
            let first_view = shared.wait_for_members(&method, affinity, method.plan.policy);
            Box::pin(in_time(deadline, first_view)).await.map_err(fail)?;
            method = shared.method(&method.path);
        }
        let plan = if session.is_some() {
            Plan { policy: ReplicationPolicy::Single, ..method.plan }
        } else if context.served().is_some() {
            method.plan.while_serving()
        } else {
            method.plan
        };
        let settings = &shared.settings;

        // 2. A request that may be sent several times is buffered. Then its first member is chosen. If all are full, it
        //    waits for the next free worker.
        let payload = if http.as_ref().is_some_and(|request| request.is_whole) {
            Payload::Shared(Bytes::new())
        } else if plan.repeatable() {
            let reading = Payload::read(body, settings.max_request_bytes, &method.path, plan.reading);
            in_time(deadline, reading).await.map_err(fail)?
        } else {
            Payload::once(body, plan.retry.is_some())
        };
        let mut now = Instant::now();
        let mut targets = match shared.pick(&method, affinity, plan.policy, now) {
            Some(targets) => targets,
            None => {
                let first_view = shared.wait_for_members(&method, affinity, plan.policy);
                let targets = Box::pin(in_time(deadline, first_view)).await.map_err(fail)?;
                now = Instant::now();
                targets
            }
        };

        if session.is_none() && (targets.are_full() || targets.line().waiting() > 0) {
            let pick = || shared.pick(&method, affinity, plan.policy, Instant::now());
            let worker = shared.wait_for_worker(targets, pick).map(Ok);
            targets = Box::pin(in_time(deadline, worker)).await.map_err(fail)?;
            now = Instant::now();
        }

        // 3. How many copies are allowed. There are fewer while the members are busy.
        let plan = &payload.plan(&plan);
        let info =
            CallInfo { method: method.key, began_at: shared.members.channel_shared.since_created(started) };
        let level = shared.budget.lock().begin_call(info, targets.utilisation, plan.policy.width().0);
        let percentile = |percent| method.timings.lock().percentile(started, percent);
        let mut rules = Rules {
            rounds: settings.hedging_limits.rounds,
            spread: fastrand::f64(),
            until: allowed,
            call: info,
            session,
            observes: settings.observes,
            steps_down: settings.hedging_limits.step_down,
            ..rules::of(plan, level, settings.fatal, percentile)
        };
        rules.shares_members &= targets.may_share_member();
        if rules.races_if_room() {
            rules.first = targets.room_to_race(rules.first);
        }
        if has_allowance && settings.shares_allowance && rules.equal == 1 && rules.retry.is_none() {
            rules.most = 1;
        }
        let call = Arc::new(Call {
            shared: shared.clone(),
            template: Template { parts, http, payload },
            method,
            rules,
            members: targets.count(),
            context: context.clone(),
            id,
            started,
            allowed,
            began: Notify::new(),
        });

        // 4. The attempts run, and one of them wins.
        let mut running = RunningAttempts::new(call, targets, record);
        let ended = by(deadline, pin!(running.run(now))).await;
        conclude(&mut running, ended).map_err(|error| {
            let mut status = fail(Some(error));
            running.add_losses(status.metadata_mut().as_mut());
            status
        })
    })
}

/// The result of a call. `ended` is `None` after its deadline, and `Some(None)` if all attempts have failed.
fn conclude(
    running: &mut RunningAttempts,
    ended: Option<Option<Response<Body>>>,
) -> Result<Response<Body>, CallError> {
    let call = running.call.clone();
    let Call { method, rules, context, allowed, .. } = &*call;
    let path = || method.path.to_string();
    let overdue = |attempts| CallError::Deadline { method: path(), allowed: *allowed, attempts };
    let result = match ended {
        // 5. The winner's reply.
        Some(Some(reply)) => Ok(reply),
        // 6. No attempt won. If all members gave the same error, the caller gets it. Otherwise one error
        //    lists all attempts.
        Some(None) => {
            let attempts = running.reports();
            let nearly_over = context.remaining(Instant::now()) < TIMER_SKEW;
            let answered = attempts.iter().any(|report| report.attempt.ending == Ending::Answered);
            if nearly_over && attempts.iter().any(Report::is_timeout) {
                Err(overdue(attempts))
            } else if let Some(reply) = running.common_error() {
                Ok(reply)
            } else if running.is_fatal() {
                Err(CallError::NodesDied { method: path(), attempts })
            } else if rules.equal > 1 && answered {
                Err(CallError::NoQuorum { method: path(), equal: rules.equal, attempts })
            } else {
                Err(CallError::AttemptsFailed { method: path(), attempts })
            }
        }
        None => {
            // Now slow members can be blamed for it.
            running.verdict.expired = true;
            Err(overdue(running.reports()))
        }
    };

    // 7. If a member may have carried out a call that must not be repeated, the error says so.
    let result =
        result.map_err(|error| if method.plan.may_overlap() { error } else { error.for_sent_once() });
    if let Some(observer) = &call.shared.settings.observer {
        let code = match &result {
            Ok(_) => running.delivered,
            Err(error) => Kind::code(error),
        };
        let (attempts, elapsed) = (running.summaries(), call.started.elapsed());
        let not_hedged = running.why_not_hedged();
        observer.called(&CallSummary {
            method: &method.path,
            code,
            elapsed,
            attempts: &attempts,
            not_hedged,
        });
    }
    result
}

/// The error is `None` if the deadline has passed.
async fn in_time<T>(
    deadline: Option<Instant>,
    step: impl Future<Output = Result<T, CallError>>,
) -> Result<T, Option<CallError>> {
    by(deadline, pin!(step)).await.ok_or(None)?.map_err(Some)
}

/// Runs a future until the deadline, if there is one. Returns `None` if that has passed.
async fn by<F: Future>(deadline: Option<Instant>, future: Pin<&mut F>) -> Option<F::Output> {
    match deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}
