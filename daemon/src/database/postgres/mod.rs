//! PostgreSQL: the store that several supervisors share. Its tables are in the schema `wardkeep`.
//!
//! Everything happens in transactions, and nothing is left in a session. So it also works behind a pooler.
//!
//! * [`driver`] sends statements. It needs the feature `postgres`, and so do the parts behind it: `settings` reads a URL,
//!   `address` connects, `tls` and `trust` encrypt, and `escape` stores text that the database would refuse.
//! * [`transactions`] makes a [`Database`](super::Database) of it, whose writes are fenced.
//! * [`lease`] and [`authority`] keep what only a shared store has.

#[cfg(feature = "postgres")]
mod address;
pub(crate) mod authority;
#[cfg_attr(not(feature = "postgres"), path = "no_driver.rs")]
pub(crate) mod driver;
#[cfg(feature = "postgres")]
mod escape;
pub(crate) mod lease;
pub(crate) mod schema;
#[cfg(feature = "postgres")]
mod settings;
mod statement;
#[cfg(test)]
#[cfg(feature = "postgres")]
pub(crate) mod tests;
#[cfg(feature = "postgres")]
mod tls;
pub(crate) mod transactions;
#[cfg(feature = "postgres")]
mod trust;
