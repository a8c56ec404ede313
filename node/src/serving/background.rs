//! A copy that is a process and gets no calls, such as a worker of a queue.
//!
//! It runs as the program of a ward without copies does, with its probe or its notifications. Its time limits are its own.

use std::{path::PathBuf, pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};
use wardkeep_process::{LastWords, Started};
use wardkeep_proto::v1::ExitKind;

use super::{
    copies::{Endpoint, Place},
    health::Event,
    run::{Launched, Orders, Run},
    upstream::{Address, Fault},
};
use crate::ward::{
    Ended, Incarnation, StopOrder, Sweep,
    process::{self, Begun},
};

/// A copy that has been ready for so long has started well. Large frameworks take some seconds to find an error in their imports.
pub(super) const FIRST_SECONDS: Duration = Duration::from_secs(5);

/// Time is counted in such steps, so that time in which the node itself was frozen is left out.
const STEP: Duration = Duration::from_millis(100);

struct BackgroundCopy {
    run: Arc<Run>,
    /// See [`Incarnation::for_copy`].
    own: Arc<Incarnation>,
    endpoint: Arc<Endpoint>,
    changed: Arc<Notify>,
}

/// The time limit that a copy has exceeded.
#[derive(Clone, Copy)]
enum Overdue {
    Start(Duration),
    Pulse,
}

impl Run {
    pub(super) fn run_in_background(
        self: Arc<Self>,
        begun: Begun,
        own: Arc<Incarnation>,
        origin: Started,
        orders: Orders,
        changed: Arc<Notify>,
    ) -> Launched {
        let nowhere = self.upstream(Address::Unix(PathBuf::new()));
        let endpoint = Endpoint::new(Place::Group(begun.group()), nowhere, origin, own.calls().clone());
        if begun.is_ready() {
            endpoint.state().set_ready(Arc::default());
        }
        let copy = BackgroundCopy { run: self, own, endpoint: endpoint.clone(), changed };
        (endpoint, copy.run(begun, orders).boxed())
    }
}

impl BackgroundCopy {
    async fn run(self, begun: Begun, mut orders: Orders) -> Ended {
        let grace = self.run.spec.grace;
        let (stop, stop_signal) = watch::channel(None);
        let mut ended = pin!(process::run(
            begun,
            self.own.clone(),
            stop_signal,
            self.run.tail.clone(),
            self.run.spec.clone()
        ));
        let mut limits = pin!(self.exceeds_limit());
        let mut overdue = None;
        let mut is_hosted = true;
        let ended = loop {
            tokio::select! {
                ended = &mut ended => break ended,
                limit = &mut limits, if stop.borrow().is_none() => {
                    overdue = Some(limit);
                    stop.send_replace(Some(StopOrder { grace, stalled: matches!(limit, Overdue::Pulse) }));
                }
                changed = orders.changed(), if is_hosted => {
                    is_hosted = changed.is_ok();
                    let grace = orders.borrow().map_or(Duration::ZERO, |leave| leave.grace);
                    stop.send_replace(Some(StopOrder { grace, stalled: false }));
                }
            }
        };

        let what = match overdue {
            None => return ended,
            Some(Overdue::Pulse) if ended.error.is_some() => {
                return Ended { kind: ExitKind::Failed, ..ended };
            }
            Some(Overdue::Pulse) => "has given no sign of life within its pulse_timeout".to_owned(),
            Some(Overdue::Start(limit)) => format!("was not ready after {limit:?}"),
        };
        let failure = self.run.not_serving(self.run.program.name(), what, LastWords::default());
        Ended { leftover: ended.leftover, ..failure }
    }

    /// Passes on what the program says about itself, until it is overdue.
    async fn exceeds_limit(&self) -> Overdue {
        let mut limit = self.run.spec.start_timeout;
        let mut waited = Duration::ZERO;
        self.note_not_ready();
        while !self.endpoint.state().health.has_been_ready() && !self.own.is_copy_ready() {
            self.step().await;
            waited += STEP;
            if let Some(more) = self.own.take_start_extension() {
                limit = limit.map(|limit| limit.max(waited.saturating_add(more)));
            }
            if let Some(limit) = limit.filter(|limit| waited >= *limit) {
                return Overdue::Start(limit);
            }
        }
        self.note_ready();

        let ready_at = Instant::now();
        let mut pulses = Sweep::default();
        let mut silent_for = Duration::ZERO;
        loop {
            self.step().await;
            self.endpoint.state().has_answered = ready_at.elapsed() >= FIRST_SECONDS;
            silent_for = if pulses.pulsed(&self.own.heart) { Duration::ZERO } else { silent_for + STEP };
            let Some(limit) = self.run.spec.pulse_timeout else { continue };
            if silent_for >= limit / 2 && self.endpoint.outgoing.excuse(limit) {
                silent_for = Duration::ZERO;
            }
            if silent_for >= limit {
                return Overdue::Pulse;
            }
        }
    }

    async fn step(&self) {
        sleep(STEP).await;
        if let Some(status) = self.own.status() {
            self.endpoint.state().status.clone_from(&status);
        }
    }

    fn note_not_ready(&self) {
        let why = if self.run.program.notify { "has not sent READY=1" } else { "has not passed its probe" };
        self.endpoint.note(Event::CheckFailed(Fault::NotReady(why.to_owned())));
    }

    fn note_ready(&self) {
        let mut state = self.endpoint.state();
        let offer = state.offer.clone().unwrap_or_default();
        state.set_ready(offer);
        self.changed.notify_one();
    }
}
