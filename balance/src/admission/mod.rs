//! Decides which calls a ward works on, which wait, and which are refused.
//!
//! [`rules`] has the rules, and [`waiting`] the order. `routes` says which routes are overloaded, `limit` how many of their
//! calls the ward should work on at a time, and `requests` which calls belong together. `simulation` tries that with
//! services of many kinds, in virtual time.

mod limit;
mod requests;
mod routes;
pub mod rules;
#[cfg(test)]
mod simulation;
pub mod waiting;
