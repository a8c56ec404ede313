//! The servers and the visitors of one run of a day, in simulated time.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{runtime::Builder, task::LocalSet};
use wardkeep_measure::days::{Day, caller::Reply, server::Site};

use crate::{
    Result,
    network::Network,
    processes::{self, Process},
    visitors::Visitors,
};

/// The time before the first request, in which everything starts.
pub(crate) const START: Duration = Duration::from_secs(4);

#[derive(Clone)]
pub(crate) struct Stage {
    pub(crate) site: Arc<Site>,
    pub(crate) network: Network,
    pub(crate) copies: Vec<Arc<Process>>,
    pub(crate) visitors: Arc<Visitors>,
}

/// How a day has gone.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Outcome {
    pub(crate) replies: Vec<Reply>,
    pub(crate) work: Duration,
    pub(crate) attempts: u64,
    pub(crate) restarts: usize,
    pub(crate) logouts: usize,
    /// The first problem in `status`.
    pub(crate) alarm: Option<String>,
}

impl From<Vec<Reply>> for Outcome {
    fn from(replies: Vec<Reply>) -> Self {
        Self { replies, ..Self::default() }
    }
}

/// Runs the servers of a day while `balancer` sends its requests. Adds to its outcome what servers and visitors have counted.
pub(crate) fn play(day: &Day, balancer: impl AsyncFnOnce(&Stage) -> Result<Outcome>) -> Result<Outcome> {
    // wardkeep's own random choices come from this thread's generator.
    fastrand::seed(0);
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
    LocalSet::new().block_on(&runtime, async {
        // `RUST_LOG` shows the log of a day.
        let _log = wardkeep_node::telemetry::init_brief("days", "off")?;
        let site = Site::new(day.servers, None);
        let network = Network::default();
        let (copies, _servers) = processes::start(day, &site, &network, START);
        let visitors =
            if day.habits.has_sessions { Visitors::with_sessions_at(&copies) } else { Visitors::default() };
        let stage = Stage { site, network, copies, visitors: visitors.into() };

        let outcome = balancer(&stage).await?;
        let (work, attempts) = stage.site.finish().await;
        Ok(Outcome { work, attempts, logouts: stage.visitors.logouts.load(Relaxed), ..outcome })
    })
}
