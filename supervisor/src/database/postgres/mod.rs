//! PostgreSQL: the store that several supervisors share. Its tables are in the schema `wardkeep`.
//!
//! Everything happens in transactions, and nothing is left in a session. So it also works behind a pooler.
//!
//! * [`driver`] connects, and sends statements. It is the only part that needs the feature `postgres`.
//! * [`transactions`] makes a [`Database`](super::Database) of it, whose writes are fenced.
//! * [`lease`] and [`authority`] keep what only a shared store has.

pub(crate) mod authority;
#[cfg_attr(not(feature = "postgres"), path = "no_driver.rs")]
pub(crate) mod driver;
pub(crate) mod lease;
pub(crate) mod schema;
mod statement;
#[cfg(test)]
#[cfg(feature = "postgres")]
pub(crate) mod tests;
#[cfg(feature = "postgres")]
mod tls;
pub(crate) mod transactions;
