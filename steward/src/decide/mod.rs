//! The steward's decisions. Each file adds methods to [`Steward`](crate::Steward) for one subject.

pub(crate) mod attach;
pub(crate) mod escalate;
pub(crate) mod group;
pub(crate) mod launch;
pub(crate) mod node;
mod order;
pub(crate) mod plan;
pub(crate) mod recall;
mod retry;
pub(crate) mod tree;
pub(crate) mod ward;
