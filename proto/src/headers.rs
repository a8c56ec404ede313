//! The names of all headers and trailers that wardkeep reads or writes.

use http::{HeaderMap, HeaderName, HeaderValue};

/// The request's UUIDv7. It is the same for all attempts.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("wardkeep-request-id");

/// The UUIDv7 of one call. It is the same for all attempts of the call. Only calls made while serving a
/// request have one, because they share the ID of that request.
pub const CALL_ID: HeaderName = HeaderName::from_static("wardkeep-call-id");

/// Asks a node to go on with a unary call if the connection of its caller is lost. The caller can ask again with the same
/// ID, and gets the reply. `run` begins the call if the node does not know it, `join` does not.
pub const DETACHED: HeaderName = HeaderName::from_static("wardkeep-detached");

/// How often a job has been sent to a node, from 1. A later run of the same job has a higher number, so a handler can use
/// it as a fencing token.
pub const DELIVERY: HeaderName = HeaderName::from_static("wardkeep-delivery");

/// The SPIFFE ID of the caller for whom a supervisor or a proxy makes this call. Nodes check the rights of that caller.
/// They ignore the header from other roles.
pub const ON_BEHALF_OF: HeaderName = HeaderName::from_static("wardkeep-on-behalf-of");

/// A supervisor that stands by has passed this call on to the leader. The value is the caller's IP address, or empty.
pub const FORWARDED_FOR: HeaderName = HeaderName::from_static("wardkeep-forwarded-for");

/// Role and name of the caller, such as `client/web-1`. A node sets it for programs that serve, and if its tenants are
/// named by this header.
pub const CALLER: HeaderName = HeaderName::from_static("wardkeep-caller");

/// `1` marks a call that a node makes for a deploy, and the calls that a candidate makes for those. No user gets its reply.
pub const SHADOW: HeaderName = HeaderName::from_static("wardkeep-shadow");

/// During the canary of a deploy, which release has answered: `old DEPLOY` or `new DEPLOY`. Sent in the head.
pub const CANARY: HeaderName = HeaderName::from_static("wardkeep-canary");

/// A node makes this call for a program of another user. So the call does not get the rights of the node's user.
pub const OTHER_USER: HeaderName = HeaderName::from_static("wardkeep-other-user");

/// The call has come through the entrance of `wardkeep up`, at which wards without `allow` are open to everyone.
/// [`ON_BEHALF_OF`] names its caller.
#[doc(hidden)]
pub const ENTRANCE: HeaderName = HeaderName::from_static("wardkeep-entrance");

/// The value of [`ENTRANCE`] on a machine that has joined with `wardkeep up --join`.
#[doc(hidden)]
pub const JOINED_ENTRANCE: &str = "joined";

/// On a job, or a call that a standby passes on or a node shadows: its caller is the node of a `wardkeep up`.
#[doc(hidden)]
pub const CALLER_IS_UP: HeaderName = HeaderName::from_static("wardkeep-caller-is-up");

/// `1` says that the HTTP request in this envelope may be hedged, repeated and shadowed.
#[doc(hidden)]
pub const SAFE: HeaderName = HeaderName::from_static("wardkeep-safe");

/// Calls with the same value go to the same member, and to the same copy.
#[doc(hidden)]
pub const AFFINITY: HeaderName = HeaderName::from_static("wardkeep-affinity");

/// The [`AFFINITY`] of this HTTP request is a session. The value is its home, or `new`.
#[doc(hidden)]
pub const SESSION: HeaderName = HeaderName::from_static("wardkeep-session");

/// The ID of the copy that has answered an HTTP request. Sent in the head.
#[doc(hidden)]
pub const COPY: HeaderName = HeaderName::from_static("wardkeep-copy");

/// In the head of a 404 for an asset, once for each: the ID of a node that may have another release.
#[doc(hidden)]
pub const ASSET_NODE: HeaderName = HeaderName::from_static("wardkeep-asset-node");

/// The status of the HTTP reply in this envelope. Sent in the head.
#[doc(hidden)]
pub const HTTP_STATUS: HeaderName = HeaderName::from_static("wardkeep-http-status");

/// The route of an HTTP request that its program has failed. The path of its call may not name it yet.
#[doc(hidden)]
pub const ROUTE: HeaderName = HeaderName::from_static("wardkeep-route");

/// `1` says that a proxy keeps a record of this request, and asks the node for [`RUNS`].
#[doc(hidden)]
pub const RECORDED: HeaderName = HeaderName::from_static("wardkeep-recorded");

/// Which copies have had this attempt, and when: see [`Run`](crate::requests::Run). Sent in the head.
#[doc(hidden)]
pub const RUNS: HeaderName = HeaderName::from_static("wardkeep-runs");

/// `1` says that the node would have queued or refused this attempt without `--observe`. Sent with [`RUNS`].
#[doc(hidden)]
pub const WOULD_LIMIT: HeaderName = HeaderName::from_static("wardkeep-would-limit");

/// The attempt's number, from 1.
pub const ATTEMPT: HeaderName = HeaderName::from_static("wardkeep-attempt");

/// In a later attempt, `1` says that no other attempt of the call is in progress. It then keeps the call's priority.
pub const RETRY: HeaderName = HeaderName::from_static("wardkeep-retry");

/// In a request: this is a hedge, and only worth its load if the ward has this many free workers. In the head of a refusal: it has not.
pub const HEDGE: HeaderName = HeaderName::from_static("wardkeep-hedge");

/// In a request, `1` says that its sender keeps the rest of the call's attempts for itself. A node or a proxy lets only one server
/// begin it. Only trusted callers can set it.
pub const ALLOWANCE: HeaderName = HeaderName::from_static("wardkeep-allowance");

/// In the head of a failed reply: how many servers have begun the call and lost it. They count towards the attempts of its sender.
pub const LOST: HeaderName = HeaderName::from_static("wardkeep-lost");

/// In a withdrawal: so many of its first attempts have lost to another attempt of their call.
pub const LOSERS: HeaderName = HeaderName::from_static("wardkeep-losers");

/// How many attempts a proxy has made for a call. Sent in the head.
pub const ATTEMPTS: HeaderName = HeaderName::from_static("wardkeep-attempts");

/// What answered: `NODE/WARD/INCARNATION`.
pub const SERVED_BY: HeaderName = HeaderName::from_static("wardkeep-served-by");

/// In a request, how important the call is: `critical`, `normal` or `batch`. An overloaded ward refuses the least
/// important calls first. Only trusted callers can set it.
pub const PRIORITY: HeaderName = HeaderName::from_static("wardkeep-priority");

/// In a request, `1` asks the node to send the head of the reply as soon as the work begins. See [`BEGAN`].
pub const TIED: HeaderName = HeaderName::from_static("wardkeep-tied");

/// In the head of a reply to a request with [`TIED`], `1` says that the work has begun. The handler's own
/// headers follow in the body, before all messages: see [`early_headers`](crate::early_headers).
pub const BEGAN: HeaderName = HeaderName::from_static("wardkeep-began");

/// How busy the ward is, from `0.00` to `1.00`. Sent in the trailers of calls that have a request ID.
pub const LOAD: HeaderName = HeaderName::from_static("wardkeep-load");

/// How far a withdrawn attempt had come, and what it cost in microseconds: `running;wall=1234;busy=56`, or
/// `queued`. Sent in the trailers of that attempt.
pub const FATE: HeaderName = HeaderName::from_static("wardkeep-fate");

/// Marks a reply that was produced by an earlier attempt of the same call: `joined` if that attempt was still
/// running, `replayed` if it had ended. Sent in the head.
pub const TWIN: HeaderName = HeaderName::from_static("wardkeep-twin");

/// How long to wait before the next attempt, in milliseconds (gRFC A6).
pub const RETRY_PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");

/// Says that no work was begun, so that even a call that must not be repeated can be sent to another node.
/// Sent in the head of a failed reply. Only nodes may set it, never a ward.
pub const REFUSED: HeaderName = HeaderName::from_static("wardkeep-refused");

/// The hops that the request has passed: an encoded `v1::Path`.
pub const HOPS: HeaderName = HeaderName::from_static("wardkeep-hops-bin");

/// Why a daemon is not serving, in UTF-8. Sent in the head of the reply to a health check.
pub const HEALTH_REASON: &str = "wardkeep-reason-bin";

/// The status code of a call.
pub const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The message of a failed call, percent-encoded.
pub const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The details of a failed call: an encoded `google.rpc.Status`.
pub const GRPC_DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");

/// How the messages are compressed.
pub const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The compressions that the caller can read.
pub const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// Time left until the deadline, in gRPC's own format.
pub const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// W3C trace context.
pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Looks up a header. Calls have few headers, so comparing their names is quicker than hashing one.
#[inline]
pub fn find_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    if headers.is_empty() { None } else { search(headers, name) }
}

// Not inlined: a call looks up many headers, and one copy of the loop stays in the processor's cache.
#[inline(never)]
fn search<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    // Most are not there, and `keys` finds that out sooner than `iter`.
    headers.keys().find(|key| key == name)?;
    headers.iter().find(|(key, _)| key == name).map(|(_, value)| value)
}

/// Removes a header that is seldom there.
#[doc(hidden)]
#[inline]
pub fn remove_header(headers: &mut HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    find_header(headers, name)?;
    headers.remove(name)
}

/// Removes all headers with such names.
#[doc(hidden)]
#[inline]
pub fn remove_headers(headers: &mut HeaderMap, is_removed: impl Fn(&HeaderName) -> bool) {
    for name in Vec::from_iter(headers.keys().filter(|name| is_removed(name)).cloned()) {
        headers.remove(name);
    }
}
