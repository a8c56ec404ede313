//! The certificate authority of a supervisor: its key, its tokens, and the machines that have joined.
//!
//! [`Authority`] has the rules, and uses neither clock nor disk. [`AuthorityFile`] keeps it in one file. Commands change
//! that file directly, so they also work while the supervisor is down or all certificates have expired.

mod file;
mod root;
mod state;
#[cfg(test)]
mod tests;

pub use self::{
    file::AuthorityFile,
    state::{Authority, Change, Grant, Member},
};
