//! The well-formed error.
//!
//! An [`Error`] is one pointer wide and holds everything that a person at either end needs: an ID that leads
//! from the user's one line to the full record, the time and machine where it occurred, a stable reason, and
//! whether trying again may help.
//!
//! You make one from a [`Kind`], usually an enum of your own, with `?` or [`Error::new`]. There is
//! deliberately no conversion from other error types: a failure that nobody described does not compile at a
//! boundary. To pass such a failure on, call [`ResultExt::unexpected`], which marks the error as malformed,
//! that is, as a bug.
//!
//! ```
//! use wardkeep_proto::{Error, Kind, error::Code};
//!
//! #[derive(Debug, thiserror::Error)]
//! enum Shelf {
//!     #[error("shelf {0} has no room for another book")]
//!     Full(u32),
//! }
//!
//! impl Kind for Shelf {
//!     fn domain(&self) -> &'static str { "library.example.com" }
//!     fn reason(&self) -> &'static str { "SHELF_FULL" }
//!     fn code(&self) -> Code { Code::ResourceExhausted }
//!     fn user_message(&self) -> String { "That shelf is full. Please choose another one.".into() }
//! }
//!
//! fn put(shelf: u32) -> Result<(), Error> {
//!     Err(Shelf::Full(shelf))?
//! }
//!
//! let error = put(7).unwrap_err();
//! assert_eq!(error.reason(), "SHELF_FULL");
//! let status = tonic::Status::from(error.clone());
//! assert_eq!(Error::from_status(&status).id(), error.id());
//! ```

pub(crate) mod cause;
pub(crate) mod code;
pub(crate) mod decode;
pub(crate) mod details;
pub(crate) mod encode;
pub(crate) mod hash;
pub(crate) mod headers;
pub(crate) mod into_status;
pub(crate) mod log;
pub(crate) mod record;
pub(crate) mod stack;
#[cfg(feature = "symbols")]
pub mod symbols;
pub(crate) mod unexpected;
#[doc(hidden)]
pub mod unsent;

pub use tonic::Status;

pub(crate) use self::record::{Inner, default_user_message, one_line, site_of, with_id};

#[cfg(any(feature = "anyhow", feature = "eyre"))]
pub use crate::error::unexpected::ReportExt;
pub use crate::error::{
    code::Code,
    decode::{Came, remove_bad_details},
    encode::{ERROR_ID_KEY, MAX_DETAILS_BYTES},
    hash::{EXACT_HASH_VERSION, GROUP_HASH_VERSION, exact_hash, group_hash, logical_site},
    headers::{add_id, read_headers, write_headers},
    log::tell_kept_back,
    record::{
        Error, Kind, LAYOUT_VERSION, OUTCOME_UNKNOWN, OUTCOME_UNKNOWN_LINE, UNEXPECTED_LINE,
        UNEXPECTED_LINE_WITHOUT_ID,
    },
    stack::{Frames, build_id, is_of_this_build},
    unexpected::{Bug, Io, IoExt, ResultExt},
};
