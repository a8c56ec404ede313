//! Gets the types of messages from a server.

pub(crate) mod reflect;
pub(crate) mod types;
