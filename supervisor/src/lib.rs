//! The supervisor of wardkeep, and the command `wardkeep`.
//!
//! [`supervisor::Supervisor`] is the daemon. Nodes connect to it, and its steward restarts their wards.
//! Clients find wards through its directory, and operators use its API.
//!
//! The modules `cli`, `config` and `serve` are the inside of the command `wardkeep`. They are hidden from
//! these pages, and can change in any release.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod cli;
mod orphans;
#[cfg(test)]
mod reference;
#[doc(hidden)]
pub mod serve;

#[doc(hidden)]
pub use wardkeep_config as config;
#[doc(inline)]
pub use wardkeep_daemon::supervisor;

/// Supervisors for simulations of whole clusters. Needs the feature `testing`.
#[cfg(feature = "testing")]
pub mod testing {
    pub use wardkeep_daemon::testing::Disk;
    #[doc(hidden)]
    pub use wardkeep_daemon::testing::problems;
    #[doc(hidden)]
    pub use wardkeep_proxy::simulated::simulated_proxy;
}
