//! A copy that is one run of a container. It only observes: the pool asks the engine for changes.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::join3};
use tokio::{
    io::duplex,
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use wardkeep_process::{
    LastWords, Protocol, Release, Source, Started, Tail, Usage,
    containers::{Change, Container, Engine, Health, Role, Service, State, same_run, short_id},
    output,
};
use wardkeep_proto::v1::{ExitKind, OutputStream};

use super::{
    activity,
    checks::{CHECK_INTERVAL, Checks},
    copies::{Activity, Endpoint, Place},
    health::{self, Event},
    offer,
    run::{Orders, Run},
    upstream::{Address, Fault, Known},
};
use crate::{error::NodeError, outgoing::CopyCalls, ward::Ended};

/// Time between two measurements of memory and CPU. Each costs the engine some milliseconds. A trial needs one each second.
const USAGE_INTERVAL: Duration = Duration::from_secs(15);

/// Time for the last output of a container that has ended, and for the news that it was stopped or removed.
pub(super) const LAST_NEWS: Duration = Duration::from_millis(400);

/// Time for a server to act on its stop signal.
const SIGNAL_TAKES: Duration = Duration::from_millis(300);

const PIPE_BYTES: usize = 16 << 10;

/// Why a container that runs is not ready. `is_new`: a deploy has made it, so it has to pass its `HEALTHCHECK`.
pub(super) fn gate(container: &Container, protocol: Protocol, is_new: bool) -> Option<Fault> {
    match &container.health {
        _ if container.address.is_none() && protocol != Protocol::None && container.state.is_alive() => {
            let remedy = "shares no network with wardkeep; add one of its networks to the service wardkeep";
            Some(Fault::Undescribed(remedy.to_owned()))
        }
        Health::Starting => Some(Fault::NotReady("has not passed its HEALTHCHECK yet".to_owned())),
        Health::Failing(how) if is_new => Some(Fault::Unhealthy(how.clone())),
        _ => None,
    }
}

/// Keeps the output of a container in `tail`.
pub(super) async fn read_output(
    engine: &dyn Engine,
    container: &Container,
    source: Source<'_>,
    tail: &Tail,
) -> ! {
    let (to_stdout, stdout) = duplex(PIPE_BYTES);
    let (to_stderr, stderr) = duplex(PIPE_BYTES);
    let read = |from, stream| output::read(Some(from), stream, source, tail, |_| {});
    let sent = engine.output(container, [to_stdout, to_stderr]);
    join3(sent, read(stdout, OutputStream::Stdout), read(stderr, OutputStream::Stderr)).await;
    pending().await
}

impl Run {
    pub(super) fn observer(
        self: Arc<Self>,
        engine: Arc<dyn Engine>,
        (image, container): (&str, &Known),
        number: u64,
        changed: Arc<Notify>,
    ) -> Observer {
        let release = Arc::new(Release::of_image(image));
        let origin =
            Started { generation: self.release.clone(), marks: release.marks(), release, at: Instant::now() };
        let outgoing = CopyCalls::new(&self.incarnation.home.outgoing, self.incarnation.slot, number);
        let place = Place::Container(engine.clone(), container.clone());
        let address = Address::Container(engine.clone(), container.clone());
        let endpoint = Endpoint::new(place, self.upstream(address), origin, outgoing);
        if self.program.protocol == Protocol::None {
            endpoint.state().activity = Activity::Unknown;
        }
        Observer {
            checks: Checks { settings: offer::Settings::of(&self.program), run: self, endpoint, changed },
            engine,
        }
    }
}

pub(super) struct Observer {
    pub(super) checks: Checks,
    engine: Arc<dyn Engine>,
}

impl Observer {
    pub(super) async fn run_candidate(self, image: String, known: Known, orders: Orders) -> Ended {
        let started = self.engine.start_candidate(&image, &[]).await.and_then(|id| {
            let found = self.engine.service().borrow().containers.iter().find(|it| it.id == id).cloned();
            found.ok_or_else(|| "somebody has removed it".to_owned())
        });
        let container = match started {
            Ok(container) => known.get_or_init(|| container),
            Err(why) => {
                let (name, what) =
                    (format!("a container of {}", short_id(&image)), format!("cannot be started: {why}"));
                return self.checks.run.not_serving(name, what, LastWords::default());
            }
        };
        let follow_health = async {
            let mut service = self.engine.service();
            loop {
                let now = same_run(&service.borrow_and_update(), container).cloned();
                let gate = now.and_then(|it| gate(&it, self.checks.run.program.protocol, true));
                self.checks.endpoint.note(Event::Gated(gate));
                if service.changed().await.is_err() {
                    pending::<!>().await;
                }
            }
        };
        let ended = tokio::select! {
            biased;
            never = follow_health => never,
            ended = self.run(container, orders) => ended,
        };
        if let Err(why) = self.engine.change(&container.id, Change::Remove).await {
            tracing::warn!(ward = %self.checks.run.incarnation.ward, "container {} is left behind: {why}", container.name);
        }
        ended
    }

    /// Returns when this run of the container has ended, or the copy has been told to leave and has finished its calls.
    pub(super) async fn run(&self, container: &Container, orders: Orders) -> Ended {
        let Checks { run, endpoint, changed, .. } = &self.checks;
        self.engine.count_calls_in(&container.id, Arc::<CopyCalls>::downgrade(&endpoint.outgoing));
        let mut output = Box::pin(read_output(&*self.engine, container, self.checks.source(), &run.tail));
        let mut service = self.engine.service();
        let is_watched = run.program.protocol == Protocol::None;
        tokio::select! {
            biased;
            () = service.wait_for(|service| same_run(service, container).is_none()).map(drop) => {}
            _ = self.checks.leave(orders) => {
                endpoint.upstream.http.iter().for_each(|http| http.close_idle());
                return Ended::new(ExitKind::Stopped);
            }
            never = &mut output => never,
            never = self.checks.repeat() => never,
            never = self.judge() => never,
            never = self.follow_stop_signals(container), if !is_watched => never,
            never = activity::watch(&*self.engine, container, endpoint), if is_watched => never,
            never = self.measure(container) => never,
        }
        changed.notify_one();
        let _ = timeout(LAST_NEWS, output).await;
        // Its network has gone, so nothing else may tell the calls that still wait.
        endpoint.upstream.close();
        let now = service.borrow().containers.iter().find(|it| it.id == container.id).cloned();
        let comes_back_after_clean_exit =
            now.as_ref().is_some_and(|it| it.is_exit_clean && it.state.is_wanted());
        let Some((_, how)) = now.and_then(|it| it.crash).filter(|(at, _)| *at >= container.started_at) else {
            return Ended::new(ExitKind::Stopped);
        };
        if comes_back_after_clean_exit && endpoint.state().has_answered {
            return Ended::new(ExitKind::Done);
        }
        let output = run.tail.last_words(self.checks.source());
        let why = output.reason.as_ref().map_or_default(|reason| format!(": {reason}"));
        let error =
            NodeError::ProgramEnded { program: format!("container {}", container.name), status: how + &why };
        Ended::new(ExitKind::Failed).with_error(run.failure().with_output(error.into(), output))
    }

    /// Finds out whether the container serves on after a stop signal. An open port does not show that: gunicorn keeps
    /// its port until it exits, and loses the requests that arrive meanwhile.
    async fn follow_stop_signals(&self, container: &Container) -> ! {
        let Checks { endpoint, changed, .. } = &self.checks;
        let until_stopping_is = async |wanted: bool| {
            let is_stopping = |service: &Service| {
                same_run(service, container).is_some_and(|it| matches!(it.state, State::Stopping(_)))
            };
            let is_engine_gone =
                self.engine.service().wait_for(|it| is_stopping(it) == wanted).await.is_err();
            if is_engine_gone {
                pending::<()>().await;
            }
        };
        loop {
            until_stopping_is(true).await;
            endpoint.upstream.http.iter().for_each(|http| http.close_idle());
            sleep(SIGNAL_TAKES).await;
            if endpoint.upstream.handshake().await.is_ok() {
                endpoint.note(Event::EngineSaid(health::Engine::AnswersAfterSignal));
                changed.notify_one();
            }
            until_stopping_is(false).await;
        }
    }

    /// Notes whether its checks call for a restart.
    async fn judge(&self) -> ! {
        let until_unhealthy_is = async |wanted: bool| {
            while self.checks.endpoint.state().health.failed_checks().is_some() != wanted {
                sleep(CHECK_INTERVAL).await;
            }
        };
        loop {
            until_unhealthy_is(true).await;
            let broken = async {
                let what = tokio::select! {
                    what = self.checks.exceeds_limit() => format!("has to be restarted {what}"),
                    what = self.checks.is_frozen() => what,
                };
                self.checks.endpoint.note(Event::Broken(what));
                while self.checks.endpoint.state().health.restart_reason().is_some() {
                    sleep(CHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                () = broken => {}
                () = until_unhealthy_is(false) => {}
            }
        }
    }

    async fn measure(&self, container: &Container) -> ! {
        let (mut service, endpoint) = (self.engine.service(), &self.checks.endpoint);
        let has_trial =
            |service: &Arc<Service>| service.containers.iter().any(|it| it.role == Role::Candidate);
        let mut is_first = true;
        while !endpoint.state().health.has_been_ready() {
            sleep(CHECK_INTERVAL).await;
        }
        loop {
            if let Some(used) = self.engine.usage(&container.id).await {
                let mut state = endpoint.state();
                state.usage = Usage {
                    processes: used.tasks,
                    cpu: used.cpu,
                    resident: used.memory,
                    footprint: used.memory,
                };
                // It may have run for weeks.
                if std::mem::take(&mut is_first) {
                    state.counted_cpu = used.cpu;
                }
            }
            sleep(CHECK_INTERVAL).await;
            let _ = timeout(USAGE_INTERVAL - CHECK_INTERVAL, service.wait_for(has_trial).map(drop)).await;
        }
    }
}
