//! The state of nodes, wards and groups that the steward keeps.

mod group;
mod memory;
mod node;
mod table;
mod waits;
mod ward;

pub(crate) use self::{group::*, table::*, waits::*, ward::*};
pub use self::{memory::*, node::*};
pub(crate) use crate::types::Member;
