//! What a server accepts from its clients.

use std::time::Duration;

/// How long calls may still arrive or finish on a connection that has been told to go away: one that resets
/// too many requests, or one that opens while the server is about to end.
pub(crate) const LAST_CALLS_GRACE: Duration = Duration::from_secs(1);

/// Largest request of a caller without a valid certificate, in bytes. Health services apply it after decompression, too.
pub const SMALL_REQUEST_BYTES: usize = 8 * 1024;

/// Limits on what peers can use.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of open connections. Never more than three quarters of the files that the process may
    /// open. If there are too many, idle connections are closed, beginning with the peer that has the most.
    pub connections: usize,
    /// Maximum number of concurrent calls on one connection.
    pub streams: u32,
    /// Maximum number of streams that were reset and not yet accepted. This is also how many requests of one
    /// connection may be reset before they are looked at, in about four seconds. Replicated calls reset
    /// losing attempts all the time, so allow at least twice the number of calls in flight.
    pub pending_resets: usize,
    /// Maximum size of the headers of a request, in bytes.
    pub header_bytes: u32,
    /// How long a new connection may take to send the HTTP/2 preface.
    pub handshake_timeout: Duration,
    /// Maximum size of a message in bytes, in either direction. It applies to all services. tonic has a
    /// smaller limit for requests, 4 MiB, which a service can raise.
    pub message_bytes: usize,
    /// How often a connection is probed with a ping. A peer that is in the middle of sending headers cannot
    /// answer, so this time and `keepalive_timeout` also limit how long headers may take.
    pub keepalive_interval: Duration,
    /// How long the answer to the ping may take.
    pub keepalive_timeout: Duration,
    /// How long calls may take to finish when the server ends.
    pub shutdown_grace: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 10_000,
            streams: 4_096,
            pending_resets: 16_384,
            header_bytes: 32 * 1024,
            handshake_timeout: Duration::from_secs(10),
            message_bytes: 64 << 20,
            keepalive_interval: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(10),
            shutdown_grace: Duration::from_secs(10),
        }
    }
}
