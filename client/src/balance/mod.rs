//! Load balancing: which members get the attempts of a call, and in which order.

pub(crate) mod affinity;
pub(crate) mod cost;
pub(crate) mod health;
pub(crate) mod members;
mod pace;
pub(crate) mod pick;
mod queueing;
pub(crate) mod subchannel;

pub(crate) use self::{
    cost::*, health::*, members::*, pace::Pace, pick::*, queueing::Queueing, subchannel::*,
};
