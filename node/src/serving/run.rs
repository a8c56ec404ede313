//! An incarnation of a program that serves, and how its pool starts and ends a copy of either kind.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use wardkeep_process::{
    Kept, LastReady, LastWords, Probe, Program, Protocol, Serve, Tail, containers::Container,
    handover::CopyState,
};
use wardkeep_proto::v1::ExitKind;
use wardkeep_steward::WardSpec;
use wardkeep_transport::upstream::Settings as HttpSettings;

use super::{
    copies::Endpoint,
    upstream::{Address, Known, Upstream},
};
use crate::{
    error::NodeError,
    ward::{Ended, Incarnation, Route, process::FailureReport},
};

/// How long a copy that is replaced may work on its last calls, at least.
pub(super) const LAST_CALLS: Duration = Duration::from_mins(10);

/// The same while new calls wait for it to end. They wait for 30 s, and the next process has to start in that time, too.
const LAST_CALLS_WHILE_OTHERS_WAIT: Duration = Duration::from_secs(20);

/// A copy is not replaced for its `max_memory` before it has been ready for this long.
const MIN_AGE_AT_LIMIT: Duration = Duration::from_secs(10);

/// An incarnation of a program with copies.
#[derive(Clone)]
pub(crate) struct Run {
    pub(crate) incarnation: Arc<Incarnation>,
    pub(crate) program: Arc<Program>,
    pub(crate) release: Kept,
    pub(crate) last_ready: LastReady,
    pub(crate) serve: Serve,
    pub(crate) spec: Arc<WardSpec>,
    pub(crate) route: Arc<Route>,
    pub(crate) tail: Arc<Tail>,
}

/// Tells a copy to end. All times count from `since`.
#[derive(Clone, Copy)]
pub(super) struct Leave {
    pub(super) since: Instant,
    /// Time for streams to end, and then for the process.
    pub(super) grace: Duration,
    /// Time for other calls.
    pub(super) patience: Duration,
    /// One of its calls has exceeded the stall timeout.
    pub(super) is_stuck: bool,
}

pub(super) type Orders = watch::Receiver<Option<Leave>>;

/// What a new copy is.
pub(super) enum Launch {
    Process,
    /// A process beside copies that serve. If memory runs out, the kernel takes this one.
    Newcomer,
    /// A process that a predecessor has started.
    Adopted(Box<CopyState>),
    /// A container that runs already.
    Container(Box<Container>),
    /// A new container of this image, which is removed when the copy ends.
    Candidate(String),
}

/// A copy, and the future that runs it to its end.
pub(super) type Launched = (Arc<Endpoint>, BoxFuture<'static, Ended>);

impl Run {
    /// Why a copy has to be replaced, if it has to.
    pub(super) fn worn_out(&self, memory: u64, calls: u64, age: Duration) -> Option<String> {
        // If the limit is too low for a new copy, that must not keep the machine busy with starts.
        let limit = self.program.max_memory.filter(|limit| memory > *limit && age >= MIN_AGE_AT_LIMIT);
        let over = limit
            .map(|limit| NodeError::OverMemory { program: "it".into(), used: memory, limit }.to_string());
        over.or_else(|| self.serve.recycle.reason(memory, calls, age))
    }

    /// The memory above which a copy is replaced.
    pub(super) fn memory_limit(&self) -> u64 {
        self.program.max_memory.into_iter().chain(self.serve.recycle.memory).min().unwrap_or(u64::MAX)
    }

    /// How long a copy that is replaced may work on calls that are no streams.
    pub(super) fn time_for_last_calls(&self) -> Duration {
        LAST_CALLS.max(self.spec.grace).max(self.spec.stall_timeout.unwrap_or_default())
    }

    /// The same from the moment at which it takes no more calls.
    pub(super) fn patience(&self) -> Duration {
        if self.is_exclusive() {
            LAST_CALLS_WHILE_OTHERS_WAIT.max(self.spec.grace)
        } else {
            self.time_for_last_calls()
        }
    }

    /// See [`NodeBuilder::observe`](crate::NodeBuilder::observe).
    pub(super) fn observes(&self) -> bool {
        self.incarnation.home.observes
    }

    /// Whether two copies cannot run at the same time.
    pub(super) fn is_exclusive(&self) -> bool {
        self.program.stops_first(self.serve.copies)
    }

    pub(super) fn failure(&self) -> FailureReport<'_> {
        FailureReport { program: &self.program, incarnation: &self.incarnation }
    }

    pub(super) fn not_serving(&self, program: String, what: String, output: LastWords) -> Ended {
        let error = NodeError::NotServing { program, what };
        Ended::new(ExitKind::Failed).with_error(self.failure().with_output(error.into(), output))
    }

    pub(super) fn upstream(&self, address: Address) -> Upstream {
        if !self.program.is_http() {
            return Upstream::new(address);
        }
        let probe = self.program.probe.as_ref().and_then(Probe::http_target).cloned();
        Upstream::of_http(
            address,
            HttpSettings {
                is_http2: self.program.protocol == Protocol::Http2,
                probe,
                never_resends: self.observes(),
            },
        )
    }

    /// Starts a copy. It notifies `changed` when it is ready or has other services.
    pub(super) fn start(
        self: Arc<Self>,
        what: Launch,
        number: u64,
        orders: Orders,
        changed: Arc<Notify>,
    ) -> Result<Launched, Ended> {
        match (what, self.program.engine.clone()) {
            (Launch::Container(container), Some(engine)) => {
                let known = Known::new(Container::clone(&container).into());
                let observer = self.observer(engine, (&container.image, &known), number, changed);
                let endpoint = observer.checks.endpoint.clone();
                Ok((endpoint, async move { observer.run(&container, orders).await }.boxed()))
            }
            (Launch::Candidate(image), Some(engine)) => {
                let known = Known::default();
                let observer = self.observer(engine, (&image, &known), number, changed);
                Ok((observer.checks.endpoint.clone(), observer.run_candidate(image, known, orders).boxed()))
            }
            (Launch::Adopted(state), _) => Ok(self.adopt_process(*state, orders, changed)),
            (what, _) => self.start_process(number, matches!(what, Launch::Newcomer), orders, changed),
        }
    }
}
