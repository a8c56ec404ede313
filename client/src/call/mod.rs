//! The path of a replicated call. Start reading at [`call`]. The numbered steps run in that order.
//!
//! The caller's own future polls all attempts. When the call is dropped or has its winner, the other attempts
//! are cancelled, or go on for a moment in [`crate::connection::tasks`].

pub(crate) mod attempt;
pub(crate) mod attempts;
pub(crate) mod cancel;
pub(crate) mod channel_state;
pub(crate) mod classify;
mod decompress;
mod envelope;
pub(crate) mod identify;
pub(crate) mod latency;
pub(crate) mod outcome;
pub(crate) mod progress;
pub(crate) mod race;
pub(crate) mod reply;
pub(crate) mod request;
mod streaming;

pub(crate) use self::{attempts::*, channel_state::*, latency::*, outcome::*, race::*, reply::*, request::*};

use std::{
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use http::{Request, Response};
use tokio::{sync::Notify, time::Instant};
use tonic::{Status, body::Body};
use uuid::Uuid;
use wardkeep_proto::{
    Kind,
    affinity::Affinity,
    context::{self, RequestContext},
    headers::{ALLOWANCE, find_header},
};

use crate::{
    CallError, CallSummary, Ending, Report,
    call::identify::TIMER_SKEW,
    policy::{CallInfo, Plan, ReplicationPolicy, Rules, rules},
    records::RecordCall,
};

/// Carries out a call.
//
// Not an `async fn`: its future would have space for each argument twice.
pub(crate) fn call(
    shared: Arc<Shared>,
    mut method: Arc<Method>,
    request: Request<Body>,
    context: Arc<RequestContext>,
    id: Option<Uuid>,
    started: Instant,
    record: Option<Arc<dyn RecordCall>>,
) -> impl Future<Output = Result<Response<Body>, Status>> + Send {
    let (mut parts, body) = request.into_parts();
    // A handler may pass on the headers of its own call.
    let has_allowance =
        find_header(&parts.headers, &ALLOWANCE).is_some() && parts.headers.remove(ALLOWANCE).is_some();
    async move {
        shared.stats.calls.fetch_add(1, Relaxed);
        let deadline = context.limit(started).map(|_| context.deadline);
        let allowed = context.remaining(started);
        let overdue =
            || CallError::Deadline { method: context.method.to_string(), allowed, attempts: Vec::new() };
        let fail = |error: CallError| {
            shared.stats.failed_calls.fetch_add(1, Relaxed);
            context::sync_scope(context.clone(), || Status::from(error.into_error()))
        };
        let affinity = shared.affinity(&method, &parts.headers);
        let session = affinity.and_then(Affinity::session);

        // 1. What is known about the method: whether it may be repeated, its policy and its latencies. The first view
        //    of the directory may say that it may be.
        if !method.plan.repeatable() && shared.members.is_empty() {
            let first_view = Box::pin(shared.candidates(&method, affinity));
            by(deadline, pin!(first_view)).await.unwrap_or_else(|| Err(overdue())).map_err(fail)?;
            method = shared.method(&method.path);
        }
        let Method { path, plan, timings, .. } = &*method;
        let plan = &if session.is_some() {
            Plan { policy: ReplicationPolicy::Single, ..*plan }
        } else if context.served().is_some() {
            plan.while_serving()
        } else {
            *plan
        };
        let settings = &shared.settings;

        // 2. A request that may be sent several times is buffered. Then the members are put in order.
        let prepared = {
            let prepare = pin!(async {
                let payload = match plan.repeatable() {
                    true => Payload::read(body, settings.max_request_bytes, path, plan.reading).await?,
                    false => Payload::once(body, plan.retry.is_some()),
                };
                Ok((payload, shared.candidates(&method, affinity).await?.under(plan.policy)))
            });
            by(deadline, prepare).await
        };
        let (payload, targets) = match prepared.unwrap_or_else(|| Err(overdue())) {
            Ok(prepared) => prepared,
            Err(error) => return Err(fail(error)),
        };

        // 3. How many copies are allowed. There are fewer while the members are busy.
        let plan = &payload.plan(plan);
        let began_at = shared.members.wiring.since_created(started);
        let latencies = || timings.lock();
        let info = CallInfo { method: method.key, began_at };
        let level = shared.budget.lock().begin_call(info, targets.utilisation, plan.policy.width().0);
        let mut rules = Rules {
            rounds: settings.hedging_limits.rounds,
            spread: fastrand::f64(),
            until: allowed,
            call: info,
            session,
            observes: settings.observes,
            ..rules::of(plan, level, settings.fatal, |percent| latencies().percentile(started, percent))
        };
        if has_allowance && settings.shares_allowance && rules.equal == 1 && rules.retry.is_none() {
            rules.most = 1;
        }
        let call = Call {
            shared: shared.clone(),
            template: Template { parts, payload },
            method: method.clone(),
            rules,
            members: targets.links.len(),
            context: context.clone(),
            id,
            started,
            allowed,
            began: Notify::new(),
            is_recorded: record.is_some(),
        };
        let mut running = Box::new(RunningAttempts::new(call, targets, record));
        race(&mut running).await.map_err(|error| {
            let mut status = fail(error);
            running.add_losses(status.metadata_mut().as_mut());
            status
        })
    }
}

/// Runs the attempts of a call until there is a result.
async fn race(running: &mut RunningAttempts) -> Result<Response<Body>, CallError> {
    // 4. The race decides when attempts start and which reply wins. It does no I/O: `running` carries out its
    //    decisions.
    let ended = {
        let call = &running.call;
        let deadline = call.context.limit(call.started).map(|_| call.context.deadline);
        let run = pin!(running.run());
        by(deadline, run).await
    };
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
    let result = result.map_err(|error| if method.plan.repeatable() { error } else { error.for_sent_once() });
    if let Some(observer) = &call.shared.settings.observer {
        let code = match &result {
            Ok(_) => running.delivered,
            Err(error) => Kind::code(error),
        };
        let (attempts, elapsed) = (running.summaries(), call.started.elapsed());
        observer.called(&CallSummary { method: &method.path, code, elapsed, attempts: &attempts });
    }
    result
}

/// Runs a future until the deadline, if there is one. Returns `None` if that has passed.
async fn by<F: Future>(deadline: Option<Instant>, future: Pin<&mut F>) -> Option<F::Output> {
    match deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}
