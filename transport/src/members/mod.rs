//! The servers of a channel. `table` has them all, each as an [`Endpoint`]. A call compares up to 16 of them (`targets`).

mod endpoint;
mod table;
mod targets;
mod view;

pub use self::{endpoint::*, table::*};
pub(crate) use self::{
    targets::{CallTargets, Order, PickRequest},
    view::service_and_name,
};
