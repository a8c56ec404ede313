//! Calls that stay with one server, as proxies, clients and nodes all see them. Pure.
//!
//! Affinity for a cache is a preference: a call goes elsewhere if that is faster. The state of a *session* exists only at its
//! [`Home`], so its requests go elsewhere only if that is gone, is leaving, or fails several users.

use std::{fmt, time::Duration};

use http::{HeaderMap, HeaderValue};

use crate::{
    headers::{AFFINITY, SESSION, find_header},
    stable_hash::hash,
};

/// A server that answers nothing keeps its sessions for this long. It may be busy, and nginx waits as long.
pub const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Our cookie has this in front of the name of its ward. Browsers send a cookie to all ports of a host.
pub const COOKIE_PREFIX: &str = "wardkeep-";

/// A server is crowded if it has at least this many calls in progress, and more than this many times the mean of the others.
const CROWDED_CALLS: usize = 8;
const CROWDED_TIMES: usize = 2;

/// Where a session lives. Its text is in users' cookies, so the form must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// The [`id`] of the member's name.
    pub member: u32,
    /// The ID of the copy. 0 if the member is no node.
    pub copy: u32,
}

impl Home {
    /// Reads what [`Display`](fmt::Display) has written.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let (member, copy) = text.split_at_checked(8).filter(|(_, copy)| copy.len() == 8)?;
        Some(Self {
            member: u32::from_str_radix(member, 16).ok()?,
            copy: u32::from_str_radix(copy, 16).ok()?,
        })
    }
}

impl fmt::Display for Home {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}{:08x}", self.member, self.copy)
    }
}

/// Stands for the name of a member or a container, and is the same in every process.
pub fn id(name: &str) -> u32 {
    hash(name.as_bytes()) as u32
}

/// Why a call belongs to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affinity {
    /// That server is likely to have the data for this key at hand.
    Cache(u64),
    /// Only that server knows the user.
    Session {
        /// Tells users apart, and chooses a home while there is none.
        key: u64,
        /// `None` if it is not known.
        home: Option<Home>,
    },
}

impl Affinity {
    /// Reads the headers of a call.
    pub fn read(headers: &HeaderMap) -> Option<Self> {
        let key = hash(find_header(headers, &AFFINITY)?.as_bytes());
        Some(match find_header(headers, &SESSION) {
            Some(home) => Self::Session { key, home: Home::parse(home.as_bytes()) },
            None => Self::Cache(key),
        })
    }

    /// Marks the call of an HTTP request as that of a session.
    pub fn write_session(headers: &mut HeaderMap, key: HeaderValue, home: Option<Home>) {
        let home = home.and_then(|home| HeaderValue::try_from(home.to_string()).ok());
        headers.insert(AFFINITY, key);
        headers.insert(SESSION, home.unwrap_or(HeaderValue::from_static("new")));
    }

    /// Puts the servers in an order, by rendezvous hashing.
    pub fn key(self) -> u64 {
        match self {
            Self::Cache(key) | Self::Session { key, .. } => key,
        }
    }

    /// The key, if this is a session.
    pub fn session(self) -> Option<u64> {
        match self {
            Self::Cache(_) => None,
            Self::Session { key, .. } => Some(key),
        }
    }

    /// The home, if this is a session that has one.
    pub fn home(self) -> Option<Home> {
        match self {
            Self::Cache(_) => None,
            Self::Session { home, .. } => home,
        }
    }
}

/// Whether a server has so many of `all` calls in progress that it is not worth its cache.
pub fn is_crowded(own: usize, all: usize, servers: usize) -> bool {
    own >= CROWDED_CALLS && own * servers.saturating_sub(1) > CROWDED_TIMES * all.saturating_sub(own)
}

/// The last two sessions whose bad requests have counted against a server.
///
/// A user's requests all go to one server, so they would make it look worse than the others although it is not.
#[derive(Clone, Copy, Debug, Default)]
pub struct BadSessions([Option<u64>; 2]);

impl BadSessions {
    /// Notes a request that has failed or was slow. Returns whether it counts. It takes three users to keep counting.
    pub fn counts(&mut self, session: Option<u64>) -> bool {
        if session.is_none() {
            return true;
        }
        if self.0.contains(&session) {
            return false;
        }
        self.0 = [session, self.0[0]];
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_keeps_its_text() {
        let home = Home { member: id("main"), copy: 26 };
        assert_eq!(home.to_string(), "ce9803c80000001a");
        assert_eq!(Home::parse(b"ce9803c80000001a"), Some(home));
        for wrong in ["new", "", "ce9803c81a", "ce9803c80000001a0", "ce9803c80000001g", "1234567ä0000001"] {
            assert_eq!(Home::parse(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn bad_requests_keep_counting_only_if_they_come_from_several_users() {
        let counted = |users: u64| {
            let mut bad = BadSessions::default();
            (0..30_u64).filter(|request| bad.counts(request.checked_rem(users))).count()
        };
        assert_eq!([1, 2, 3].map(counted), [1, 2, 30]);
        assert_eq!(counted(0), 30, "requests without a session all count");
    }
}
