//! Tells a frozen program from a busy one.
//!
//! A health check needs a free handler, so a busy program fails it, too. A program is frozen if it neither answers the
//! HTTP/2 handshake of a new connection nor uses the processor.
//!
//! An HTTP server has no such handshake, and many have one thread. Such a server looks frozen while it waits for a slow query.
//! So unless a signal has stopped it, it gets more time, and all the time for which a caller waits.
//!
//! A gRPC server may have one thread, too. So a program of either kind is not killed while it has work. It is *given up*: the
//! pool replaces it, and it has the usual time for its last calls.

use std::{sync::Arc, time::Duration};

use tokio::{task::spawn_blocking, time::sleep};
use wardkeep_process::{ProcessStats, containers::same_run, has_stopped_process};
use wardkeep_server::upgrade::first_process::has_predecessor;

use super::{
    copies::{Endpoint, Place},
    health::Event,
    upstream::Fault,
};

const FROZEN_AFTER: Duration = Duration::from_secs(10);

/// The same for an HTTP server that may be waiting. nginx gives a request as long.
const ASLEEP_FOR: Duration = Duration::from_mins(1);

/// Operators see it after this time.
const SHOWN_AFTER: Duration = Duration::from_secs(3);

const STEP: Duration = Duration::from_millis(500);

/// Returns when the copy is frozen, and `is_wanted` says that it is to be replaced then. Returns how long it had to be.
/// One that has work gets the time to `drain` on top of that.
pub(super) async fn watch(endpoint: &Endpoint, drain: Duration, is_wanted: impl Fn() -> bool) -> Duration {
    loop {
        sleep(STEP).await;
        let is_silent = {
            let state = endpoint.state();
            state.health.has_been_ready()
                && state.health.failed_checks().is_some_and(|it| is_silence(&it.fault))
        };
        if is_silent {
            tokio::select! {
                biased;
                () = answers(endpoint) => endpoint.note(Event::Answered),
                limit = rests(endpoint, drain, &is_wanted) => return limit,
            }
        }
    }
}

/// Returns when a stream has waited long enough for a copy that is given up. One that may not be repeated waits as long as behind nginx.
pub(super) async fn until_stream_is_lost(endpoint: Arc<Endpoint>, may_repeat: bool) {
    loop {
        while !endpoint.state().health.is_given_up() {
            endpoint.stopped.notified().await;
        }
        if !may_repeat {
            sleep(ASLEEP_FOR - FROZEN_AFTER).await;
        }
        if endpoint.state().health.is_given_up() {
            return;
        }
    }
}

/// A listener whose backlog is full cannot be reached.
fn is_silence(fault: &Fault) -> bool {
    matches!(fault, Fault::Silent | Fault::Unreachable(_))
}

/// Returns when the copy answers a new connection, if only by refusing it.
pub(super) async fn answers(endpoint: &Endpoint) {
    while endpoint.upstream.handshake().await.is_err_and(|fault| is_silence(&fault)) {
        sleep(STEP).await;
    }
}

/// Whether callers wait for a copy that a signal has stopped.
pub(super) fn is_stopped_with_calls(endpoint: &Endpoint) -> bool {
    if endpoint.state().calls.is_empty() {
        return false;
    }
    match &endpoint.place {
        &Place::Group(group) => has_stopped_process(group),
        Place::Container(engine, container) => container.get().is_some_and(|container| {
            same_run(&engine.service().borrow(), container).is_some_and(|it| it.is_stopped_by_signal)
        }),
    }
}

/// The processor time of a copy, if it does not run now, and whether a signal has stopped it.
async fn cpu_at_rest(endpoint: &Endpoint) -> Option<(Option<Duration>, bool)> {
    match &endpoint.place {
        &Place::Group(group) => {
            let stats = spawn_blocking(ProcessStats::take).await.ok()?.ok()?;
            Some((stats.cpu_at_rest(group), stats.is_stopped(group)))
        }
        Place::Container(engine, container) => {
            let container = container.get()?;
            let is_stopped = same_run(&engine.service().borrow(), container)?.is_stopped_by_signal;
            Some((Some(engine.usage(&container.id).await?.cpu), is_stopped))
        }
    }
}

/// Returns when the processes of the copy have not run for too long. Returns that limit.
async fn rests(endpoint: &Endpoint, drain: Duration, is_wanted: impl Fn() -> bool) -> Duration {
    // Counted in steps, so that time in which the node itself was frozen is left out.
    let (mut before, mut lasted) = (None, Duration::ZERO);
    loop {
        sleep(STEP).await;
        let (used, is_stopped) = cpu_at_rest(endpoint).await.unwrap_or_default();
        if is_stopped {
            endpoint.stopped.notify_waiters();
        }
        let may_wait = endpoint.upstream.http.is_some() && !is_stopped;
        let is_waited_for = may_wait && endpoint.state().calls.values().any(|call| !call.streams);
        let has_rested = used.is_some() && std::mem::replace(&mut before, used) == used;
        // A server with one thread may go from call to call, also to one that was cancelled, and never get to a handshake.
        let is_at_work = !is_stopped && endpoint.state().finished_at.is_some_and(|at| at.elapsed() < STEP);
        lasted = if has_rested && !is_waited_for && !is_at_work { lasted + STEP } else { Duration::ZERO };
        // A server with one thread looks the same while it waits for a call of its own.
        if lasted >= FROZEN_AFTER / 2 && endpoint.outgoing.excuse(FROZEN_AFTER) {
            lasted = Duration::ZERO;
        }

        let may_be_working = !is_stopped && (endpoint.state().has_work() || has_predecessor());
        endpoint
            .note(Event::LookedAt { seems_frozen: lasted >= SHOWN_AFTER && !may_wait && !may_be_working });
        let limit = if may_wait { ASLEEP_FOR } else { FROZEN_AFTER };
        if lasted < limit || !is_wanted() {
            continue;
        }
        if !may_be_working || lasted >= limit.saturating_add(drain) {
            return limit;
        }
        endpoint.note(Event::GivenUp);
        endpoint.stopped.notify_waiters();
    }
}
