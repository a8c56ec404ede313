//! Load balancing: which members get the attempts of a call, and in which order.
//!
//! A call compares up to 16 members. They are ordered by their [`Class`]. Within a class, the cheapest goes first ([`pick`]). The [`cost`] of a member is
//!
//! ```text
//! slowness × (attempts in flight + 1) × slow start ÷ (1 − reported load)
//! ```
//!
//! * *Slowness* is its mean latency as a multiple of the median member's ([`LatencyEstimate`]). It is 1 while the difference may be chance.
//!   A failure adds a second for 3 s. It applies to at most three attempts.
//! * *Attempts in flight* are as [`Occupancy`](crate::load::Occupancy) counts them.
//! * *Slow start* is 4 for most calls while the member has just come back, and otherwise 1.
//! * *Reported load* is `wardkeep-load`, at most 0.9. It fades with its age.
//!
//! A member is in one of these states ([`health`]):
//!
//! | state | class | it begins | it ends |
//! |---|---|---|---|
//! | good | `Good` | | |
//! | full | `Good`, at the cost of its queue | when it has a limit, and all its workers are busy | with the end of a call |
//! | stale | `Probe` | after 5 s without a call, or sooner if it is passed over as slow ([`Recheck`]) | with the next call, which forgets its latency |
//! | suspected | `Suspected` | when the directory says so, or it answers no health check and is idle or takes no new connection | the same |
//! | on probation | `OnProbation` | after three failures in a row, or a failed connection | after a pause |
//! | due for a probe | `Probe` | after that pause | with an answer, or else with a longer probation |
//! | in slow start | `Good` | with that answer, or when its wards have restarted | after 5 s |

pub mod affinity;
mod cost;
mod health;
mod latency_estimate;
pub mod pick;
mod recheck;

pub use self::{cost::*, health::*, pick::*};
use self::{latency_estimate::LatencyEstimate, recheck::Recheck};
