//! What a copy of either kind needs while it runs: checks, time limits, and time for its last calls.

use std::{
    net::SocketAddr,
    pin::pin,
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use wardkeep_process::{Protocol, Source, inspect, starvation::Starvation};
use wardkeep_proto::endpoint::reachable;
use wardkeep_server::upgrade::first_process::has_predecessor;

use super::{
    copies::{CallInProgress, Endpoint},
    frozen,
    health::{Event, Failure},
    offer,
    run::{Leave, Orders, Run},
    size,
    upstream::{Address, Fault, Upstream},
};

/// Pause between two checks of a container that is well and has no calls. Its engine says at once when it ends.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Pause between two checks of a ready copy. A check that takes longer counts as failed.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between two looks at a copy that starts, or finishes its calls.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A check that has had no answer for this long is given up, and made again.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// A copy that has been ready is replaced if it accepts no connections for this long.
const UNREACHABLE_FOR: Duration = Duration::from_secs(5);

/// A program may open other ports first, for metrics for example. After this time, they look like a mistake.
const WRONG_PORT_AFTER: Duration = Duration::from_secs(3);

/// The same for a container, whose ports cannot be seen.
const CLOSED_PORT_AFTER: Duration = Duration::from_secs(20);

/// Time to exit for a copy whose calls have used up its grace.
const LAST_MOMENT: Duration = Duration::from_secs(1);

pub(super) struct Checks {
    pub(super) run: Arc<Run>,
    pub(super) settings: offer::Settings,
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) changed: Arc<Notify>,
}

impl Checks {
    pub(super) fn source(&self) -> Source<'_> {
        self.run.incarnation.source(self.endpoint.number)
    }

    /// Returns when its checks have failed for too long: "after 5s, because it ...".
    pub(super) async fn exceeds_limit(&self) -> String {
        // Counted in steps, so that time in which the node itself was frozen is left out.
        let (step, mut lasted) = (CHECK_INTERVAL / 10, Duration::ZERO);
        let mut starvation = None;
        loop {
            sleep(step).await;
            let Some(Failure { fault, since }) = self.endpoint.state().health.failed_checks().cloned() else {
                starvation = None;
                lasted = Duration::ZERO;
                continue;
            };
            if let (Fault::Silent, Some(group), Some(limit)) =
                (&fault, self.endpoint.group(), self.run.spec.pulse_timeout)
                && starvation.get_or_insert_with(|| Starvation::of(group)).goes_on(limit)
            {
                continue;
            }

            let mut state = self.endpoint.state();
            lasted = since.elapsed().min(lasted + step);
            let is_unreachable = state.health.has_been_ready()
                && !state.may_be_finishing()
                && matches!(fault, Fault::NotListening(_) | Fault::NotHttp2 | Fault::ClosesConnections);
            if is_unreachable && self.run.observes() && lasted >= UNREACHABLE_FOR {
                state.would_be_replaced.get_or_insert_with(|| fault.to_string());
            }

            let limit = if !state.health.has_been_ready() {
                self.run.spec.start_timeout
            } else if is_unreachable && !self.run.observes() {
                Some(UNREACHABLE_FOR)
            } else {
                self.run.spec.pulse_timeout
            };
            // A check needs a free handler, and a program may say that it is not serving while a dependency is away.
            let may_wait =
                state.health.has_been_ready() && matches!(fault, Fault::Silent | Fault::NotReady(_));
            if may_wait
                && limit.is_some_and(|limit| lasted >= limit / 2 && self.endpoint.outgoing.excuse(limit))
            {
                lasted = Duration::ZERO;
            }
            if let Some(limit) = limit.filter(|limit| lasted >= *limit) {
                return format!("after {limit:?}, because it {fault}");
            }
        }
    }

    /// Returns when it is to be replaced because it is frozen.
    pub(super) async fn is_frozen(&self) -> String {
        let is_wanted = || {
            let is_allowed = self.run.route.record.rules.load().replace_frozen;
            if is_allowed && self.run.observes() {
                self.endpoint.note_replacement("neither answers nor uses the processor".to_owned());
                return false;
            }
            is_allowed
        };
        let lasted = frozen::watch(&self.endpoint, self.run.time_for_last_calls(), is_wanted).await;
        if self.endpoint.group().is_some() {
            // Even SIGKILL may not reach it.
            self.endpoint.upstream.close();
        }
        format!("was frozen: it has neither answered nor used the processor for {lasted:?}")
    }

    /// Checks the copy again and again, and notes the results in its state.
    pub(super) async fn repeat(&self) -> ! {
        let (started, probe) = (Instant::now(), self.run.program.probe.as_ref());
        let (interval, patience) =
            probe.map_or((CHECK_INTERVAL, CHECK_INTERVAL), |it| (it.interval, it.timeout));
        let unhealthy = |fault| self.endpoint.note(Event::CheckFailed(fault));
        let mut calls_before = 0;
        loop {
            // For gRPC, a new connection, as the next call may need one. It runs on the control loop's runtime: that of the
            // calls may be stuck.
            let upstream = LazyLock::new(|| Upstream::new(self.endpoint.upstream.address.clone()));
            let known = self.endpoint.state().offer.clone();
            let gate = self.endpoint.state().health.gate().cloned();
            let is_gated = gate.is_some();
            let mut asked = match &self.endpoint.upstream.http {
                _ if is_gated || self.run.program.protocol == Protocol::None => {
                    std::future::ready(gate.map_or_else(|| Ok(known.clone().unwrap_or_default()), Err))
                        .boxed()
                }
                Some(http) => async {
                    // It may have answered since a long request began. Then no further request need come, as the
                    // other copies have less to do.
                    if frozen::is_stopped_with_calls(&self.endpoint) {
                        http.ping().await?;
                    }
                    offer::ask_http(http, &self.run.route, known.clone()).await
                }
                .boxed(),
                None => offer::ask(&upstream, &self.settings, known.clone()).boxed(),
            };
            let mut answer = timeout(patience, &mut asked).await;
            if answer.is_err() {
                unhealthy(Fault::Silent);
                answer = timeout(CHECK_TIMEOUT, &mut asked).await;
            }
            match answer.unwrap_or(Err(Fault::Silent)) {
                Ok(offer) => {
                    if known.is_none() {
                        size::note_when_ready(&self.endpoint).await;
                    }
                    if known.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &offer)) {
                        self.changed.notify_one();
                    }
                    self.endpoint.state().set_ready(offer);
                }
                Err(fault @ Fault::NotListening(_))
                    if known.is_none() && started.elapsed() > WRONG_PORT_AFTER =>
                {
                    unhealthy(self.wrong_port().await.unwrap_or(fault));
                }
                Err(Fault::NotAsked(_)) => {}
                Err(fault) => unhealthy(fault),
            }
            let (is_ready, is_idle) = {
                let state = self.endpoint.state();
                let had_calls = std::mem::replace(&mut calls_before, state.total_calls) != state.total_calls;
                (state.health.has_been_ready(), !had_calls && state.health.is_ready())
            };
            sleep(if is_gated {
                // That has asked nobody, and callers may be waiting.
                POLL_INTERVAL
            } else if !is_ready {
                (started.elapsed() / 10).clamp(POLL_INTERVAL, CHECK_INTERVAL)
            } else if is_idle && probe.is_none() && self.endpoint.group().is_none() {
                IDLE_CHECK_INTERVAL
            } else {
                interval
            })
            .await;
        }
    }

    /// Looks where a copy listens that cannot be reached. If only its IP address differs, the next check goes there.
    async fn wrong_port(&self) -> Option<Fault> {
        let expected = &self.endpoint.upstream.address;
        let Some(group) = self.endpoint.group() else {
            return (self.endpoint.started.at.elapsed() >= CLOSED_PORT_AFTER)
                .then(|| Fault::ClosedPort(expected.to_string()));
        };
        let listeners = spawn_blocking(move || inspect::listeners(group)).await.ok()?;
        if let Address::Tcp(address) = expected
            && let Some(found) = listeners.iter().find(|it| it.port() == address.load().port())
        {
            address.store(Arc::new(reachable(*found)));
            return None;
        }
        let port = listeners.iter().map(SocketAddr::port).min()?;
        Some(Fault::WrongPort { port, expected: expected.to_string() })
    }

    /// Waits for the order to leave, and then for the last calls. Returns how long the process may take to exit, or
    /// `None` as soon as it is found to be stuck.
    pub(super) async fn leave(&self, mut orders: Orders) -> Option<Duration> {
        let mut answers = pin!(frozen::answers(&self.endpoint).fuse());
        loop {
            let Ok(Some(leave)) = orders.wait_for(Option::is_some).await.map(|leave| *leave) else {
                return Some(Duration::ZERO);
            };
            if leave.is_stuck {
                return None;
            }
            let is_drained = self.is_drained(leave);
            // A server with one thread answers only when it has finished the call whose caller has left.
            let may_be_working =
                self.endpoint.state().abandoned_at.is_some() && leave.since.elapsed() < leave.patience;
            if is_drained && !may_be_working {
                return Some(
                    leave.grace.saturating_sub(leave.since.elapsed()).max(leave.grace.min(LAST_MOMENT)),
                );
            }
            tokio::select! {
                () = &mut answers, if is_drained => self.endpoint.state().abandoned_at = None,
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Whether all calls have ended, or have had their time.
    pub(super) fn is_drained(&self, Leave { since, grace, patience, is_stuck }: Leave) -> bool {
        if since.elapsed() < patience && has_predecessor() {
            return false;
        }
        let state = self.endpoint.state();
        // A stream may never end. But a silent copy may be in the middle of its work for one.
        let for_streams = if state.health.is_given_up() { patience } else { grace };
        let time_for = |call: &CallInProgress| {
            if call.is_job && !is_stuck && !grace.is_zero() && !state.health.is_given_up() {
                self.run.time_for_last_calls()
            } else if call.streams {
                for_streams
            } else if call.request.is_some() && self.run.is_exclusive() && self.run.program.engine.is_none() {
                // It is repeated at the next process, for which others wait.
                grace
            } else {
                patience
            }
        };
        state.calls.values().all(|call| since.elapsed() >= time_for(call))
    }
}
