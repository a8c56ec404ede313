//! Mutual TLS for wardkeep: encrypted connections whose two ends know each other.
//!
//! `wardkeep join` puts a certificate and its key into a directory. [`Credentials`] reads them, renews them, and uses new
//! files as soon as they are there. Certificates of [your own authority](Credentials::open) work as well.
//!
//! ```no_run
//! use wardkeep_client::Replicated;
//! use wardkeep_node::Node;
//! use wardkeep_tls::Credentials;
//!
//! # fn example() -> Result<(), wardkeep_proto::Error> {
//! let (credentials, supervisor) = (Credentials::find()?, "https://sup.example.com:7400");
//! let node = Node::builder("shop-1").supervisor(supervisor).tls(credentials.clone());
//! let channel = Replicated::builder().directory(supervisor, "acme.Stock").tls(credentials).build()?;
//! # Ok(())
//! # }
//! ```
//!
//! [`MemberTls`] is for servers outside of the fleet. [`authority`] is the supervisor's side: it signs certificates.
#![forbid(unsafe_code)]

pub mod authority;
mod certificate;
mod credentials;
mod error;
mod files;
mod join;
mod loaded;
mod members;
mod revocable;
mod supervisors;
mod token;
mod verify;

pub use crate::{
    certificate::{Details, utc},
    credentials::Credentials,
    error::TlsError,
    files::{default_dir, has_certificate, joined_supervisor, read_secret},
    join::{join, join_as_up, join_if_needed},
    members::MemberTls,
    token::Token,
    verify::{HANDSHAKE_FAILED, PROVIDER},
};
