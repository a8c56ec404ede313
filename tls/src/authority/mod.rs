//! The certificate authority of a supervisor: its key, its tokens, and the machines that have joined.
//!
//! [`Authority`] has the rules, and uses neither clock nor disk. [`AuthorityFile`] keeps it in one file, or in a
//! [`SharedStore`]. Commands change it there, so they also work while the supervisor is down or all certificates have expired.

mod file;
mod root;
mod shared;
mod state;
#[cfg(test)]
mod tests;

pub use self::{
    file::AuthorityFile,
    shared::{Sealed, Secret, SharedStore},
    state::{Authority, Change, Grant, Member},
};
