//! What there is to say about a fleet, for the command, the page, `top` and notifications alike.
//!
//! It does no I/O, and imports nothing else of this crate.

pub(crate) mod alarms;
pub(crate) mod causes;
pub(crate) mod changes;
pub(crate) mod containers;
pub(crate) mod deploys;
pub(crate) mod figures;
pub(crate) mod format;
pub(crate) mod graph;
pub(crate) mod names;
pub(crate) mod narrative;
pub(crate) mod problems;
pub(crate) mod proof;
pub(crate) mod releases;
pub(crate) mod repeats;
pub(crate) mod schedules;
pub(crate) mod services;
pub(crate) mod tree;
pub(crate) mod words;
