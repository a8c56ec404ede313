//! What a request carries from hop to hop: its ID, the attempt's number, the deadline, its trace, and the
//! hops it has passed.

use std::{
    io::{Cursor, Write as _},
    sync::{Arc, OnceLock},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use chrono::Utc;
use http::{HeaderMap, HeaderName, HeaderValue};
use prost::Message as _;
use tokio::{task::coop::unconstrained, time::Instant};
use uuid::Uuid;

use crate::{
    convert::{machine_name, new_id, timestamp},
    headers::{self, find_header, remove_header},
    outgoing::{self, Observer},
    v1,
};

/// Stands for "no deadline": ten years. Later deadlines are clamped to it, because a longer timeout could
/// overflow the clock. See [`RequestContext::limit`].
pub const NEVER: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// The context of the request being served.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The same for all attempts and all hops.
    pub request_id: Uuid,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// `/package.Service/Method`.
    pub method: Arc<str>,
    /// When the caller stops waiting. A request without a deadline has one that is [`NEVER`] away.
    pub deadline: Instant,
    /// The W3C `traceparent` header of the request.
    pub traceparent: Option<Arc<str>>,
    /// Whether the caller sent a request ID. If not, it knows none of our other headers either.
    pub identified: bool,
    /// `None` if this process made the call without serving a request.
    chain: Option<Arc<HopChain>>,
    /// Stores the errors of an outgoing call, if no node does.
    own_recorder: Option<Recorder>,
}

/// The hops that a request has passed. They are decoded only when an error occurs, and encoded only when a
/// call is made.
#[derive(Clone, Debug, Default)]
struct HopChain {
    received: Option<HeaderValue>,
    local: Option<LocalHop>,
    /// The encoded header for outgoing calls, built on first use.
    outgoing: OnceLock<Option<HeaderValue>>,
}

/// The ward that serves the request. The method is stored here because [`RequestContext::method`] names
/// another one in the context of an outgoing call.
#[derive(Clone, Debug)]
struct LocalHop {
    method: Arc<str>,
    by: Arc<ServedBy>,
    since: Instant,
}

/// What serves a request.
#[derive(Debug)]
pub struct ServedBy {
    /// Name of the node or supervisor.
    pub node: Arc<str>,
    /// Name of the ward; empty for services of the node itself.
    pub ward: Arc<str>,
    /// Incarnation of the ward; 0 without a ward.
    pub incarnation: u64,
    /// Stores errors that occur while a request is served. With `None` they are only logged.
    pub recorder: Option<Recorder>,
}

impl ServedBy {
    /// Creates it without a recorder.
    pub fn new(node: impl Into<Arc<str>>, ward: impl Into<Arc<str>>, incarnation: u64) -> Self {
        Self { node: node.into(), ward: ward.into(), incarnation, recorder: None }
    }
}

/// Stores errors so that they can be looked up by ID. A node passes its own recorder to the calls it serves.
#[derive(Clone)]
pub struct Recorder(Arc<RecorderParts<WriteError>>);

type WriteError = dyn Fn(&v1::Error) + Send + Sync;

struct RecorderParts<W: ?Sized> {
    observer: Option<Arc<dyn Observer>>,
    write: W,
}

impl Recorder {
    /// Creates a recorder that calls `write` with the record of each error.
    pub fn new(write: impl Fn(&v1::Error) + Send + Sync + 'static) -> Self {
        Self(Arc::new(RecorderParts { observer: None, write }))
    }

    /// Adds who sees the calls that are made while a request is served.
    #[doc(hidden)]
    #[must_use]
    pub fn with_observer(self, observer: Arc<dyn Observer>) -> Self {
        let write = move |error: &v1::Error| self.write(error);
        Self(Arc::new(RecorderParts { observer: Some(observer), write }))
    }

    /// Stores an error.
    pub fn write(&self, error: &v1::Error) {
        (self.0.write)(error);
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Recorder")
    }
}

/// Maximum number of hops that are kept. Hops in the middle are dropped first.
const MAX_HOPS: usize = 8;

/// Maximum length of the hops header, in bytes of its encoded form.
const MAX_HOPS_BYTES: usize = 2_048;

impl RequestContext {
    /// Reads the context of an incoming request. Missing or unreadable headers get a default: a new ID,
    /// attempt 1, no deadline.
    pub fn from_headers(method: &str, headers: &HeaderMap, now: Instant) -> Self {
        let text = |name: &HeaderName| find_header(headers, name).and_then(|v| v.to_str().ok());
        let request_id = id(headers, &headers::REQUEST_ID);
        let identified = request_id.is_some();
        let attempt = if identified { text(&headers::ATTEMPT).and_then(|t| t.parse().ok()) } else { None };
        let received = if identified { find_header(headers, &headers::HOPS).cloned() } else { None };
        Self {
            request_id: request_id.unwrap_or_else(new_id),
            attempt: attempt.unwrap_or(1),
            method: method.into(),
            deadline: now + text(&headers::GRPC_TIMEOUT).and_then(parse_timeout).unwrap_or(NEVER).min(NEVER),
            traceparent: traceparent(headers),
            identified,
            chain: Some(Arc::new(HopChain { received, ..Default::default() })),
            own_recorder: None,
        }
    }

    /// Creates the context of an outgoing call. If `outer` is the request being served, the call inherits its
    /// hops, its trace and its recorder.
    pub fn of_call(
        outer: Option<&Self>,
        request_id: Uuid,
        method: impl Into<Arc<str>>,
        deadline: Instant,
    ) -> Self {
        Self {
            request_id,
            attempt: 1,
            method: method.into(),
            deadline,
            traceparent: outer.and_then(|outer| outer.traceparent.clone()),
            identified: true,
            chain: outer.and_then(|outer| outer.chain.clone()),
            own_recorder: None,
        }
    }

    /// The context of this outgoing call at a node in the same process. `headers` may name its trace.
    #[doc(hidden)]
    pub fn arrived(&self, headers: &HeaderMap) -> Self {
        Self {
            method: self.method.clone(),
            traceparent: traceparent(headers),
            chain: Some(Arc::new(HopChain { received: self.hops_header(), ..Default::default() })),
            own_recorder: None,
            ..*self
        }
    }

    /// Records that the request has reached a ward. Errors that occur from now on name this ward.
    pub fn enter(&mut self, by: impl Into<Arc<ServedBy>>, now: Instant) {
        let before = self.local().is_some().then(|| write_hops(self.hops()));
        let local = LocalHop { method: self.method.clone(), by: by.into(), since: now };
        let chain = Arc::make_mut(self.chain.get_or_insert_default());
        chain.received = before.unwrap_or_else(|| chain.received.take());
        chain.local = Some(local);
        chain.outgoing = OnceLock::new();
    }

    /// The hops the request has passed, outermost first. While a ward serves the request, the last hop is
    /// that ward. Empty if the header cannot be decoded.
    pub fn hops(&self) -> Vec<v1::Hop> {
        let mut hops = self.received().map_or_default(read_hops);
        if let Some(first) = hops.first_mut()
            && first.entered_at.is_none()
        {
            first.entered_at = created_at(self.request_id);
        }
        let Some(LocalHop { method, by, since }) = self.local() else { return hops };
        if hops.len() >= MAX_HOPS {
            hops.remove(MAX_HOPS / 2);
        }
        hops.push(v1::Hop {
            method: String::from(&**method),
            machine: machine_name().to_owned(),
            node: String::from(&*by.node),
            ward: String::from(&*by.ward),
            incarnation: by.incarnation,
            entered_at: Some(timestamp(Utc::now() - since.elapsed())),
            ..Default::default()
        });
        hops
    }

    /// The method, ward and incarnation that serve the request. In the context of an outgoing call, they are
    /// those of the request that the call is made for.
    pub fn served(&self) -> Option<(&str, &str, u64)> {
        self.local().map(|local| (&*local.method, &*local.by.ward, local.by.incarnation))
    }

    /// Stores errors that occur while the request is served. `None`: they are only logged.
    pub fn recorder(&self) -> Option<&Recorder> {
        self.local().and_then(|local| local.by.recorder.as_ref()).or(self.own_recorder.as_ref())
    }

    /// Sets the [recorder](Self::recorder) of an outgoing call, unless the request being served has one.
    #[doc(hidden)]
    pub fn record_with(&mut self, recorder: &Recorder) {
        if self.recorder().is_none() {
            self.own_recorder = Some(recorder.clone());
        }
    }

    fn received(&self) -> Option<&HeaderValue> {
        self.chain.as_ref()?.received.as_ref()
    }

    fn local(&self) -> Option<&LocalHop> {
        self.chain.as_ref()?.local.as_ref()
    }

    /// Time left until the deadline, or zero once it has passed. Without a deadline this is years: see
    /// [`Self::limit`].
    pub fn remaining(&self, now: Instant) -> Duration {
        self.deadline.saturating_duration_since(now)
    }

    /// Time left until the deadline. `None` if there is no deadline.
    pub fn limit(&self, now: Instant) -> Option<Duration> {
        Some(self.remaining(now)).filter(|left| *left < NEVER / 2)
    }

    /// Waits until the deadline has passed. Without a deadline it waits forever.
    pub async fn expired(&self) {
        match self.limit(Instant::now()) {
            // Work that never waits uses up tokio's budget for each poll of its task. A timer beside it would never
            // fire.
            Some(_) => unconstrained(tokio::time::sleep_until(self.deadline)).await,
            None => std::future::pending().await,
        }
    }

    /// The trace ID (32 hex digits), if the request is part of a trace.
    pub fn trace_id(&self) -> Option<&str> {
        self.traceparent.as_deref().and_then(|t| t.get(3..35))
    }

    /// Writes the ID, the attempt's number, the time left and the hops into the headers of an attempt.
    ///
    /// HTTP/2 sends a header that repeats as one byte. So what is the same for most calls has the same value,
    /// and what is not is marked as sensitive: such headers are not stored, and do not replace those that
    /// repeat.
    pub fn write(&self, headers: &mut HeaderMap, now: Instant) {
        let mut text = Uuid::encode_buffer();
        let id = HeaderValue::from_str(self.request_id.hyphenated().encode_lower(&mut text));
        if let Ok(mut id) = id {
            id.set_sensitive(true);
            headers.insert(headers::REQUEST_ID, id);
        }
        set(headers, headers::ATTEMPT, (self.attempt != 1).then(|| self.attempt.into()));
        set(headers, headers::GRPC_TIMEOUT, self.limit(now).map(format_timeout));
        if let Some(hops) = self.hops_header() {
            headers.insert(headers::HOPS, hops);
        }
    }

    fn hops_header(&self) -> Option<HeaderValue> {
        match &self.chain {
            Some(chain) => chain.outgoing.get_or_init(|| self.outgoing_hops()).clone(),
            None => first_hop(),
        }
    }

    fn outgoing_hops(&self) -> Option<HeaderValue> {
        let hops = self.hops();
        if hops.is_empty() {
            return first_hop();
        }
        let mut header = write_hops(hops)?;
        header.set_sensitive(true);
        Some(header)
    }
}

/// Sets a header, or removes it.
fn set(headers: &mut HeaderMap, name: HeaderName, value: Option<HeaderValue>) {
    match value {
        Some(value) => _ = headers.insert(name, value),
        None => _ = remove_header(headers, &name),
    }
}

/// The header of a request whose first hop is this process. The request ID has the time.
fn first_hop() -> Option<HeaderValue> {
    static FIRST: OnceLock<Option<HeaderValue>> = OnceLock::new();
    let machine = || machine_name().to_owned();
    FIRST.get_or_init(|| write_hops(vec![v1::Hop { machine: machine(), ..Default::default() }])).clone()
}

fn id(headers: &HeaderMap, name: &HeaderName) -> Option<Uuid> {
    find_header(headers, name).and_then(|v| Uuid::try_parse_ascii(v.as_bytes()).ok())
}

/// Who sees the calls of the ward whose code is running, if any.
#[doc(hidden)]
pub fn observer() -> Option<Arc<dyn Observer>> {
    match current() {
        Some(context) => context.recorder()?.0.observer.clone(),
        None => outgoing::of_task(),
    }
}

/// Identifies an incoming call, whatever its attempt. `None` if it has no request ID, or one that other calls
/// may share: calls made while serving a request carry the ID of that request, and need a [`CALL_ID`](crate::headers::CALL_ID) of
/// their own.
pub fn call_id(headers: &HeaderMap, context: &RequestContext) -> Option<Uuid> {
    if !context.identified {
        return None;
    }
    let is_first = || context.received().is_none_or(is_one_hop) || context.hops().len() <= 1;
    id(headers, &headers::CALL_ID).or_else(|| is_first().then_some(context.request_id))
}

/// When an ID was created, if it has the time in it (UUID version 7).
fn created_at(id: Uuid) -> Option<prost_types::Timestamp> {
    let (seconds, nanos) = id.get_timestamp()?.to_unix();
    Some(prost_types::Timestamp { seconds: seconds.try_into().ok()?, nanos: nanos.try_into().ok()? })
}

fn write_hops(hops: Vec<v1::Hop>) -> Option<HeaderValue> {
    let mut path = v1::Path { hops };
    while path.encoded_len() > MAX_HOPS_BYTES * 3 / 4 && path.hops.len() > 1 {
        path.hops.remove(path.hops.len() / 2);
    }
    let text = STANDARD_NO_PAD.encode(path.encode_to_vec());
    (text.len() <= MAX_HOPS_BYTES).then(|| HeaderValue::try_from(text).ok()).flatten()
}

/// Whether a header has exactly one hop. Reads only its beginning: a single hop is one field, which is as long
/// as the rest. Returns false if the hop has more than 127 bytes.
fn is_one_hop(header: &HeaderValue) -> bool {
    let text = header.as_bytes();
    let mut start = [0; 3];
    let is_read = text.get(..4).is_some_and(|text| STANDARD_NO_PAD.decode_slice(text, &mut start).is_ok());
    let [_, length, _] = start;
    is_read && length < 0x80 && usize::from(length) + 2 == text.len() * 3 / 4
}

/// Decodes the hops of a request. Size and number are bounded because the header comes from a peer.
fn read_hops(header: &HeaderValue) -> Vec<v1::Hop> {
    let text = Some(header.as_bytes()).filter(|text| text.len() <= MAX_HOPS_BYTES);
    let bytes = text.and_then(|text| STANDARD_NO_PAD.decode(text).ok()).unwrap_or_default();
    let Ok(path) = v1::Path::decode(bytes.as_slice()) else { return Vec::new() };
    path.hops.into_iter().take(MAX_HOPS).collect()
}

fn traceparent(headers: &HeaderMap) -> Option<Arc<str>> {
    let text = find_header(headers, &headers::TRACEPARENT)?.to_str().ok()?;
    is_traceparent(text).then(|| text.into())
}

fn is_traceparent(text: &str) -> bool {
    text.len() >= 55 && text.is_ascii() && text.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-')
}

tokio::task_local! {
    static CURRENT: Arc<RequestContext>;
}

/// The context of the request that this task serves, if any.
pub fn current() -> Option<Arc<RequestContext>> {
    CURRENT.try_with(Clone::clone).ok()
}

/// Runs a future as part of serving this request. Calls that it makes inherit the request's ID and deadline.
pub fn scope<F: Future>(
    context: impl Into<Arc<RequestContext>>,
    future: F,
) -> impl Future<Output = F::Output> {
    CURRENT.scope(context.into(), future)
}

/// Runs a closure as part of serving this request.
pub fn sync_scope<T>(context: impl Into<Arc<RequestContext>>, work: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(context.into(), work)
}

/// Parses gRPC's timeout header: at most eight digits and a unit (`H M S m u n`).
pub fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let n: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(n * 3_600),
        "M" => Duration::from_secs(n * 60),
        "S" => Duration::from_secs(n),
        "m" => Duration::from_millis(n),
        "u" => Duration::from_micros(n),
        "n" => Duration::from_nanos(n),
        _ => return None,
    })
}

/// Formats gRPC's timeout header: at most eight digits and a unit. Milliseconds are exact enough from 100 ms
/// on, and then most calls with the same timeout have the same header.
pub fn format_timeout(timeout: Duration) -> HeaderValue {
    const MAX_VALUE: u128 = 99_999_999;
    let units = [
        (timeout.as_nanos(), 'n', 99_999),
        (timeout.as_micros(), 'u', 99_999),
        (timeout.as_millis(), 'm', MAX_VALUE),
        (u128::from(timeout.as_secs()), 'S', MAX_VALUE),
    ];
    let fits = |(n, unit, most)| (n <= most).then_some((n, unit));
    let (n, unit) = units.into_iter().find_map(fits).unwrap_or((MAX_VALUE, 'S'));
    // Room for eight digits and the unit.
    let mut text = Cursor::new([0; 9]);
    let _ = write!(text, "{n}{unit}");
    let length = usize::try_from(text.position()).unwrap_or_default();
    HeaderValue::from_bytes(&text.get_ref()[..length]).unwrap_or(HeaderValue::from_static("30S"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::headers::{CALL_ID, GRPC_TIMEOUT, HOPS, REQUEST_ID, TRACEPARENT};

    proptest! {
        #[test]
        fn a_timeout_survives_the_header_to_within_its_unit(nanos in 0u64..10_000_000_000_000) {
            let timeout = Duration::from_nanos(nanos);
            let header = format_timeout(timeout);
            let read = parse_timeout(header.to_str().unwrap()).unwrap();
            prop_assert!(read <= timeout);
            prop_assert!(timeout - read <= timeout / 99 + Duration::from_nanos(1));
        }

        #[test]
        fn no_text_makes_the_timeout_parser_panic(text in "\\PC{0,12}") {
            let _ = parse_timeout(&text);
        }
    }

    #[tokio::test]
    async fn the_deadline_is_noticed_beside_work_that_never_waits() {
        let begun = Instant::now();
        let context = RequestContext::of_call(None, new_id(), "/a.B/C", begun + Duration::from_millis(5));
        let work = async {
            while begun.elapsed() < Duration::from_secs(10) {
                tokio::task::coop::consume_budget().await;
            }
        };
        tokio::select! {
            biased;
            () = work => panic!("the deadline has passed long ago"),
            () = context.expired() => {}
        }
    }

    #[test]
    fn unreadable_headers_get_their_defaults() {
        let mut headers = HeaderMap::new();
        headers.insert(REQUEST_ID, "nonsense".parse().unwrap());
        headers.insert(GRPC_TIMEOUT, "soon".parse().unwrap());
        headers.insert(TRACEPARENT, "x".parse().unwrap());
        let now = Instant::now();
        let context = RequestContext::from_headers("/a.B/C", &headers, now);
        assert_eq!(context.attempt, 1);
        assert_eq!(context.limit(now), None);
        assert_eq!(context.trace_id(), None);
    }

    #[test]
    fn a_call_without_a_deadline_makes_calls_without_one() {
        let now = Instant::now();
        let outer = RequestContext::from_headers("/a.B/C", &HeaderMap::new(), now);
        let mut headers = HeaderMap::new();
        headers.insert(GRPC_TIMEOUT, "1S".parse().unwrap());
        outer.write(&mut headers, now);
        assert!(!headers.contains_key(GRPC_TIMEOUT));
        headers.insert(GRPC_TIMEOUT, "99999999H".parse().unwrap());
        let long = RequestContext::from_headers("/a.B/C", &headers, now);
        assert_eq!(long.limit(now), None, "a deadline too far away for the clock counts as none");
    }

    #[test]
    fn a_call_made_while_serving_a_request_needs_its_own_call_id() {
        let now = Instant::now();
        let outer = RequestContext::from_headers("/a.B/C", &HeaderMap::new(), now);
        let mut headers = HeaderMap::new();
        let id = |headers: &HeaderMap| {
            let context = RequestContext::from_headers("/a.B/C", headers, now);
            call_id(headers, &context)
        };
        assert_eq!(id(&headers), None);
        outer.write(&mut headers, now);
        assert_eq!(id(&headers), Some(outer.request_id));
        let mut serving = RequestContext::from_headers("/a.B/C", &headers, now);
        serving.enter(ServedBy::new("n", "w", 1), now);
        serving.write(&mut headers, now);
        assert_eq!(id(&headers), None);
        let own = new_id();
        headers.insert(CALL_ID, own.to_string().parse().unwrap());
        assert_eq!(id(&headers), Some(own));
    }

    #[test]
    fn the_hops_of_a_request_grow_with_each_ward_and_stay_bounded() {
        let now = Instant::now();
        let mut headers = HeaderMap::new();
        for n in 0..20 {
            let mut context = RequestContext::from_headers("/a.B/C", &headers, now);
            context.enter(ServedBy::new(format!("node-{n}"), "ward", n), now);
            headers = HeaderMap::new();
            context.write(&mut headers, now);
        }
        let hops = RequestContext::from_headers("/a.B/C", &headers, now).hops();
        assert!(hops.len() <= MAX_HOPS, "{}", hops.len());
        assert_eq!(hops.first().unwrap().node, "node-0");
        assert_eq!(hops.last().unwrap().node, "node-19");
    }

    #[test]
    fn the_hops_of_an_outgoing_call_name_the_method_served_not_the_method_called() {
        let now = Instant::now();
        let mut outer = RequestContext::from_headers("/a.B/Served", &HeaderMap::new(), now);
        outer.enter(ServedBy::new("node", "ward", 1), now);
        let call = RequestContext::of_call(Some(&outer), outer.request_id, "/a.B/Called", now);
        assert_eq!(call.hops()[0].method, "/a.B/Served");
        let mut headers = HeaderMap::new();
        call.write(&mut headers, now);
        let mut inner = RequestContext::from_headers("/a.B/Called", &headers, now);
        inner.enter(ServedBy::new("other", "ward", 1), now);
        let methods: Vec<_> = inner.hops().into_iter().map(|hop| hop.method).collect();
        assert_eq!(methods, ["/a.B/Served", "/a.B/Called"]);
    }

    #[test]
    fn a_malformed_hops_header_is_ignored() {
        for text in ["%%%", "AAAA", &"A".repeat(5_000)] {
            let mut headers = HeaderMap::new();
            headers.insert(HOPS, text.parse().unwrap());
            assert!(RequestContext::from_headers("/a.B/C", &headers, Instant::now()).hops().is_empty());
        }
    }
}
