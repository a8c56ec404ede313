//! Simulates channels and servers in virtual time, for tests and measurements.
//!
//! A simulated channel makes its decisions with the same pure code as a real one. Instead of sockets there
//! are queues. The same seed gives the same result. This is not a public API and may change at any time.

pub(crate) mod channel;
pub(crate) mod dice;
#[cfg(test)]
pub(crate) mod overload;
#[cfg(test)]
pub(crate) mod recovery;
#[cfg(test)]
mod stack;
#[cfg(test)]
mod tiers;
#[cfg(test)]
mod troubles;
pub(crate) mod world;

pub use crate::testing::{
    channel::{Pilot, Tally},
    dice::Dice,
    world::{Calls, Ill, Seen, Server, World},
};
