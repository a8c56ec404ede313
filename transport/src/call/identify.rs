//! The identity of a call: its request ID, the nodes it has passed, its deadline and its call ID.

use std::{sync::Arc, time::Duration};

use http::{HeaderValue, Request};
use tokio::time::Instant;
use tonic::body::Body;
use uuid::Uuid;
use wardkeep_proto::{
    context::{self, NEVER, RequestContext},
    headers::{CALL_ID, GRPC_TIMEOUT, REQUEST_ID, find_header},
    new_id,
};

/// Makes the context of a new call. The request ID comes from the caller's headers, or from the request that
/// is being served, or is new.
///
/// The deadline is the earliest of the caller's `grpc-timeout` and that of the request being served. If there
/// is neither, `default` is used.
pub fn context_of(
    request: &Request<Body>,
    method: Arc<str>,
    default: Option<Duration>,
    now: Instant,
) -> RequestContext {
    let outer = context::current();
    let text = |name| find_header(request.headers(), &name)?.to_str().ok();
    let set = text(GRPC_TIMEOUT).and_then(context::parse_timeout);
    let left = outer.as_ref().and_then(|outer| outer.limit(now));
    let limit = set.into_iter().chain(left).min().or(default);
    let deadline = now + limit.unwrap_or(NEVER).min(NEVER);
    let request_id = text(REQUEST_ID).and_then(|t| Uuid::parse_str(t).ok());
    let request_id = request_id.or(outer.as_ref().map(|c| c.request_id)).unwrap_or_else(new_id);
    RequestContext::of_call(outer.as_deref(), request_id, method, deadline)
}

/// Returns an ID that no other call has, by which members know its attempts. This is the request ID, if it is
/// new. Calls made while serving a request share that request's ID, so they get an ID of their own, which is
/// added to the headers.
///
/// Returns `None` if the caller has set the ID. It may have used the same one for other calls.
pub fn assign_call_id(request: &mut Request<Body>, context: &RequestContext) -> Option<Uuid> {
    let serving = context::current().is_some();
    let headers = request.headers_mut();
    let has = |name| find_header(headers, &name).is_some();
    let named = has(CALL_ID) || (has(REQUEST_ID) && !serving);
    if named || !serving {
        return (!named).then_some(context.request_id);
    }
    let id = new_id();
    let mut value = HeaderValue::from_str(id.hyphenated().encode_lower(&mut Uuid::encode_buffer())).ok()?;
    // It never comes again, and would only push other headers out of HPACK's table.
    value.set_sensitive(true);
    headers.insert(CALL_ID, value);
    Some(id)
}

/// A member keeps the deadline with its own timer, which may run out a little before ours.
pub(crate) const TIMER_SKEW: Duration = Duration::from_millis(50);
