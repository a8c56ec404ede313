//! Messages whose types are known only at run time: gets the types from a server, and converts from and to JSON.

pub(crate) mod dynamic;
pub(crate) mod editions;
pub(crate) mod json;
mod mapping;
pub(crate) mod reflect;
pub(crate) mod types;
