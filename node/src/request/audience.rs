//! What callers may see of an error.
//!
//! Untrusted callers get the status that the ward returned on purpose, the error ID and a retry hint.
//! Everything else is removed: causes, file names, and the names of nodes and wards.

use wardkeep_proto::{identity::Role, tls::Caller};

/// Who can call a node's listener. Set it with [`NodeBuilder::audience`](crate::NodeBuilder::audience).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Audience {
    /// Your own people and programs. They get errors with all details.
    #[default]
    Trusted,
    /// Anyone. They get a message, an error ID and a retry hint, but no internals.
    Untrusted,
}

impl Audience {
    /// The audience of one call at a node with this setting.
    pub(crate) fn of(self, caller: Option<&Caller>) -> Self {
        match caller {
            Some(Caller::Unknown(_)) => Self::Untrusted,
            Some(Caller::Known { identity, .. })
                if !matches!(identity.role(), Role::Client | Role::Proxy) =>
            {
                Self::Trusted
            }
            _ => self,
        }
    }
}
