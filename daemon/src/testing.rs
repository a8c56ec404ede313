//! Supervisors for simulations of whole clusters. Needs the feature `testing`.

use std::{net::SocketAddr, time::Duration};

use wardkeep_proto::{Error, v1};
use wardkeep_report::alarms::Diagnosis;
use wardkeep_server::http2::Listener;

#[doc(hidden)]
pub use crate::api::metrics::example::example as example_metrics;
pub use crate::history::disk::Disk;
use crate::{
    epoch,
    supervisor::{Engine, Supervisor, SupervisorBuilder},
};

impl SupervisorBuilder {
    /// Creates a supervisor on any listener, with its history on `disk`. Each write takes as long as `takes`
    /// returns. It starts no threads, so every run is the same under simulated time.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub fn simulated<L: Listener>(
        self,
        listener: L,
        address: SocketAddr,
        disk: &Disk,
        takes: fn() -> Duration,
    ) -> Result<Supervisor<L>, Error> {
        let (epoch, history) = (epoch::next(None)?, disk.open(takes)?);
        Ok(Supervisor {
            builder: self,
            listener,
            http: None,
            address,
            engine: Engine::own(epoch, history, None, None),
            reload: Default::default(),
        })
    }
}

/// The problems for which `wardkeep status` exits with 1.
#[doc(hidden)]
pub fn problems(fleet: &v1::Fleet) -> Vec<String> {
    Diagnosis::of(fleet).findings.problems.into_iter().map(|problem| problem.text).collect()
}
