//! Load balancing: which members get the attempts of a call, and in which order.

pub(crate) mod affinity;
pub(crate) mod health;
pub(crate) mod members;
pub(crate) mod pick;
pub(crate) mod subchannel;

pub(crate) use self::{health::*, members::*, pick::*, subchannel::*};
