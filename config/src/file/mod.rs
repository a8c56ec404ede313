//! The contents of the configuration files, as structs for serde, and the default values.

mod group;
mod limits;
mod node;
mod settings;
mod supervisor;
mod ward;

pub use self::{
    group::GroupEntry,
    limits::{RateEntry, ServiceEntry, TenantEntry},
    node::{NODE_ADDRESS, NodeFile, NodeFlags},
    settings::{ConfigFile, Read, SupervisorConfig},
    supervisor::{
        BLOCK_AFTER_DEATHS, HISTORY_AGE, HISTORY_BYTES, HTTP_ADDRESS, HistoryEntry, LEASE, LEASES,
        LaunchEntry, MANDATE_GRACE, MEMORY_WINDOW, NotifyEntry, SUPERVISOR_ADDRESS, StoreArgs,
        SupervisorFile, SupervisorFlags,
    },
    ward::WardEntry,
};
pub(crate) use self::{
    limits::{ConcurrencyValue, ConcurrencyWord},
    supervisor::{MIN_HISTORY_BYTES, MIN_MEMORY_WINDOW},
    ward::{GoodExit, MAX_OUTPUT, OutputEntry, Place, ServeEntry, StopTo},
};

/// Keys that flags or environment variables set. The values in the file are ignored for them.
pub type Given<'a> = &'a [&'static str];
