//! What a channel tells a member about an attempt. A node in the same process gets these values, and any other gets headers.

use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use tokio::time::Instant;
use tonic::body::Body;
use uuid::Uuid;

use crate::{
    context::RequestContext,
    headers::{
        ALLOWANCE, ENTRANCE, HEDGE, JOINED_ENTRANCE, ON_BEHALF_OF, RECORDED, RETRY, TIED, remove_header,
    },
};

/// How a member is to treat an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttemptOptions {
    /// See [`RETRY`].
    pub is_retry: bool,
    /// See [`HEDGE`].
    pub room_needed: Option<usize>,
    /// See [`ALLOWANCE`].
    pub keeps_allowance: bool,
    /// See [`RECORDED`].
    pub is_recorded: bool,
    /// See [`TIED`].
    pub is_tied: bool,
}

impl AttemptOptions {
    /// Reads the headers of a call.
    pub fn read(headers: &HeaderMap) -> Self {
        let mut options = Self::default();
        for (name, value) in headers {
            if name == RETRY {
                options.is_retry = value == "1";
            } else if name == HEDGE {
                options.room_needed = value.to_str().ok().and_then(|workers| workers.parse().ok());
            } else if name == ALLOWANCE {
                options.keeps_allowance = true;
            } else if name == RECORDED {
                options.is_recorded = true;
            } else if name == TIED {
                options.is_tied = value == "1";
            }
        }
        options
    }

    /// Writes what [`Self::read`] reads.
    pub fn write(self, headers: &mut HeaderMap) {
        let flags: [(bool, HeaderName); 4] = [
            (self.is_retry, RETRY),
            (self.keeps_allowance, ALLOWANCE),
            (self.is_recorded, RECORDED),
            (self.is_tied, TIED),
        ];
        for (is_set, name) in flags {
            if is_set {
                headers.insert(name, HeaderValue::from_static("1"));
            }
        }
        if let Some(workers) = self.room_needed {
            headers.insert(HEDGE, workers.into());
        } else {
            remove_header(headers, &HEDGE);
        }
    }
}

/// An extension of a call that has come through the entrance of `wardkeep up`. Its caller is a stranger, unless [`ON_BEHALF_OF`]
/// names one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entrance {
    /// Its machine has joined the fleet of another one.
    pub is_joined: bool,
}

impl Entrance {
    /// Says it in the headers of a call.
    pub fn write(self, headers: &mut HeaderMap) {
        // Nodes of earlier releases refuse a stranger, who has no valid identity.
        headers.entry(ON_BEHALF_OF).or_insert(HeaderValue::from_static("stranger"));
        headers
            .insert(ENTRANCE, HeaderValue::from_static(if self.is_joined { JOINED_ENTRANCE } else { "1" }));
    }
}

/// An attempt that stays in its process.
#[derive(Clone, Copy, Debug)]
pub struct LocalAttempt<'a> {
    /// That of its sender.
    pub context: &'a RequestContext,
    /// `None` if its caller has set the ID in the headers. See [`call_id`](crate::context::call_id).
    pub call_id: Option<Uuid>,
    /// How the node is to treat it.
    pub options: AttemptOptions,
    /// Set in `wardkeep up`.
    pub entrance: Option<Entrance>,
}

impl LocalAttempt<'_> {
    /// Says the same in the headers of its call.
    pub fn write(self, headers: &mut HeaderMap) {
        self.context.write(headers, Instant::now());
        self.options.write(headers);
        if let Some(entrance) = self.entrance {
            entrance.write(headers);
        }
    }
}

/// A node in the process of its callers. They have the rights of its user.
pub trait LocalNode: Send + Sync {
    /// Serves a call. Without an `attempt`, its headers say everything.
    fn serve(
        &self,
        call: Request<Body>,
        attempt: Option<LocalAttempt<'_>>,
    ) -> BoxFuture<'static, Response<Body>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_the_same_after_the_wire() {
        for bits in 0..32 {
            let options = AttemptOptions {
                is_retry: bits & 1 > 0,
                room_needed: (bits & 2 > 0).then_some(3),
                keeps_allowance: bits & 4 > 0,
                is_recorded: bits & 8 > 0,
                is_tied: bits & 16 > 0,
            };
            let mut headers = HeaderMap::from_iter([(HEDGE, HeaderValue::from_static("9"))]);
            options.write(&mut headers);
            assert_eq!(AttemptOptions::read(&headers), options);
        }
    }
}
