//! Remembers the calls of a ward that deduplicates them: those in progress, and for some time the replies of
//! those that succeeded.
//!
//! [`CallMemory`] does no I/O and reads no clock.

use std::{
    collections::{HashMap, VecDeque},
    hash::RandomState,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Response};
use http_body_util::BodyExt as _;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use uuid::Uuid;
use wardkeep_proto::{
    descriptors::{Method, Methods},
    sync::Mutex,
};
use wardkeep_server::well_formed::refuse;

use crate::error::NodeError;

/// How many calls a ward remembers, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CacheLimits {
    /// How long a reply is kept after its call has ended.
    pub(crate) window: Duration,
    /// Most calls, including those in progress.
    pub(crate) entries: usize,
    /// Most bytes of all replies together. Also the longest request.
    pub(crate) bytes: usize,
}

/// Longest reply that several callers can share, in bytes. A stream might never end.
const MAX_REPLY_BYTES: usize = 64 << 20;

/// For calls that go on without their callers.
const DETACHED_LIMITS: CacheLimits =
    CacheLimits { window: Duration::from_mins(10), entries: 4_096, bytes: 16 << 20 };

/// A call's ID and its method.
pub(crate) type Key = (Uuid, Arc<str>);

/// The calls that a ward remembers. `R` stands for a call in progress, `P` for a reply.
#[derive(Debug)]
pub(crate) struct CallMemory<R, P> {
    limits: CacheLimits,
    entries: HashMap<Key, Entry<R, P>>,
    /// Calls that have ended, oldest first.
    ended: VecDeque<(Instant, Key)>,
    /// Those of them whose reply is stored, oldest first.
    kept: VecDeque<Key>,
    /// Size of all stored replies.
    bytes: usize,
}

#[derive(Debug)]
struct Entry<R, P> {
    /// Hash of the request.
    hash: u64,
    state: State<R, P>,
}

#[derive(Debug)]
enum State<R, P> {
    Running(R),
    /// With its reply and the size of that, unless it was too large or had to make room for others.
    Ended(Option<(P, usize)>),
}

/// What is known of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found<R, P> {
    /// It is not known, and may begin.
    Nothing,
    Running(R),
    /// It succeeded with this reply.
    Ended(P),
    /// It succeeded, but its reply was too large or had to make room for others.
    ReplyGone,
    /// Its ID belongs to a different request.
    OtherRequest,
    /// It is not known, and no more calls can be remembered.
    NoRoom,
}

impl<R: Clone, P: Clone> CallMemory<R, P> {
    pub(crate) fn new(limits: CacheLimits) -> Self {
        Self { limits, entries: HashMap::new(), ended: VecDeque::new(), kept: VecDeque::new(), bytes: 0 }
    }

    /// Looks up a call. `hash` is that of its request. Forgets calls whose window is over.
    pub(crate) fn find(&mut self, key: &Key, hash: u64, now: Instant) -> Found<R, P> {
        while let Some((at, oldest)) = self.ended.front()
            && now.saturating_duration_since(*at) >= self.limits.window
        {
            let oldest = oldest.clone();
            self.ended.pop_front();
            self.forget(&oldest);
        }
        match self.entries.get(key) {
            Some(entry) if entry.hash != hash => Found::OtherRequest,
            Some(Entry { state: State::Running(run), .. }) => Found::Running(run.clone()),
            Some(Entry { state: State::Ended(Some((reply, _))), .. }) => Found::Ended(reply.clone()),
            Some(_) => Found::ReplyGone,
            None if self.entries.len() < self.limits.entries => Found::Nothing,
            None => match self.ended.pop_front() {
                Some((_, oldest)) => {
                    self.forget(&oldest);
                    Found::Nothing
                }
                None => Found::NoRoom,
            },
        }
    }

    /// Remembers that a call is in progress.
    pub(crate) fn begin(&mut self, key: Key, hash: u64, run: R) {
        self.entries.insert(key, Entry { hash, state: State::Running(run) });
    }

    /// Stores the reply of a call that succeeded.
    pub(crate) fn complete(&mut self, key: &Key, reply: P, bytes: usize, now: Instant) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let fits = bytes <= self.limits.bytes;
        entry.state = State::Ended(fits.then_some((reply, bytes)));
        self.ended.push_back((now, key.clone()));
        if fits {
            self.kept.push_back(key.clone());
            self.bytes += bytes;
        }
        while self.bytes > self.limits.bytes {
            let Some(oldest) = self.kept.pop_front() else { break };
            if let Some(Entry { state: State::Ended(reply), .. }) = self.entries.get_mut(&oldest) {
                self.bytes -= reply.take().map_or(0, |(_, bytes)| bytes);
            }
        }
    }

    /// Forgets a call in progress, because it failed and may be tried again. Keeps one that has succeeded.
    pub(crate) fn forget_failed(&mut self, key: &Key) {
        if let Some(Entry { state: State::Running(_), .. }) = self.entries.get(key) {
            self.entries.remove(key);
        }
    }

    fn forget(&mut self, key: &Key) {
        if let Some(Entry { state: State::Ended(Some((_, bytes))), .. }) = self.entries.remove(key) {
            self.bytes -= bytes;
        }
        // Both queues are in the order in which calls ended, so the reply can only be the first one.
        if self.kept.front() == Some(key) {
            self.kept.pop_front();
        }
    }
}

/// The deduplicated methods of a ward, and the calls to them that it remembers.
#[derive(Debug)]
pub(crate) struct ReplyCache {
    pub(crate) memory: Mutex<CallMemory<Arc<SharedRun>, Arc<CachedReply>>>,
    pub(crate) max_bytes: usize,
    pub(crate) hasher: RandomState,
}

/// A call in progress, which several callers may wait for.
#[derive(Debug)]
pub(crate) struct SharedRun {
    pub(crate) stage: watch::Sender<Stage>,
    /// Cancelled when nobody waits for the reply any more, or when the ward is stopped.
    pub(crate) cancellation: CancellationToken,
    /// Number of callers that wait. Changes only while the memory is locked.
    pub(crate) callers: AtomicUsize,
    /// Since when a detached run has no caller. `None` for other runs.
    pub(crate) alone: Option<watch::Sender<Option<Instant>>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Stage {
    Queued,
    Running,
    Ended(Arc<CachedReply>),
    /// It was dropped before it had ended.
    Dropped,
}

/// A complete reply.
#[derive(Debug)]
pub(crate) struct CachedReply {
    pub(crate) head: HeaderMap,
    pub(crate) data: Bytes,
    pub(crate) trailers: Option<HeaderMap>,
}

impl ReplyCache {
    /// Creates the cache for calls that go on without their callers.
    pub(crate) fn of_detached() -> Arc<Self> {
        let (memory, hasher) = (Mutex::new(CallMemory::new(DETACHED_LIMITS)), RandomState::new());
        Arc::new(Self { memory, max_bytes: DETACHED_LIMITS.bytes, hasher })
    }

    /// Creates the cache for a ward that answers these services.
    ///
    /// # Errors
    /// Names, in one line, a service that `methods` does not describe.
    pub(crate) fn new(
        limits: CacheLimits,
        services: &[String],
        methods: &Methods,
    ) -> Result<Arc<Self>, String> {
        for service in services {
            let mut known = methods.of(service).peekable();
            if known.peek().is_none() {
                return Err(format!(
                    "to dedupe its calls, add the descriptors of {service} (NodeBuilder::descriptors)"
                ));
            }
            for (path, shape) in known.filter(|(_, shape)| !shape.no_side_effects) {
                if shape.streams() {
                    tracing::info!("calls of {path} are not deduplicated, because it is a streaming method");
                }
            }
        }
        let memory = Mutex::new(CallMemory::new(limits));
        Ok(Arc::new(Self { memory, max_bytes: limits.bytes, hasher: RandomState::new() }))
    }

    /// Whether calls to a method are deduplicated.
    pub(crate) fn covers(method: Method) -> bool {
        !method.no_side_effects && !method.streams()
    }
}

impl CachedReply {
    pub(crate) async fn read(reply: Response<Body>, method: &str) -> Self {
        let (head, mut body) = reply.into_parts();
        let (mut data, mut trailers) = (BytesMut::new(), None);
        // Response bodies of a ward report failures in their trailers and never return an error.
        while let Some(Ok(frame)) = body.frame().await {
            match frame.into_data() {
                Ok(chunk) if data.len() + chunk.len() > MAX_REPLY_BYTES => {
                    let limit = MAX_REPLY_BYTES;
                    let error = NodeError::ReplyTooLong { method: method.to_owned(), limit };
                    let head = refuse(error.into()).into_parts().0.headers;
                    return Self { head, data: Bytes::new(), trailers: None };
                }
                Ok(chunk) => data.extend_from_slice(&chunk),
                Err(frame) => trailers = frame.into_trailers().ok(),
            }
        }
        Self { head: head.headers, data: data.freeze(), trailers }
    }

    pub(crate) fn succeeded(&self) -> bool {
        let status = self.trailers.as_ref().unwrap_or(&self.head).get("grpc-status");
        status.is_some_and(|status| status == "0")
    }

    pub(crate) fn bytes(&self) -> usize {
        let headers = self.head.iter().chain(self.trailers.iter().flatten());
        let text: usize = headers.map(|(key, value)| key.as_str().len() + value.len()).sum();
        self.data.len() + text
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(n: u8) -> Key {
        (Uuid::from_bytes([n; 16]), "/a.B/C".into())
    }

    fn memory(entries: usize, bytes: usize) -> CallMemory<u8, u8> {
        CallMemory::new(CacheLimits { window: 10 * SECOND, entries, bytes })
    }

    #[test]
    fn a_call_runs_once_and_is_remembered_for_its_window() {
        let (mut memory, start) = (memory(9, 99), Instant::now());
        assert_eq!(memory.find(&key(1), 7, start), Found::Nothing);
        memory.begin(key(1), 7, 1);
        assert_eq!(memory.find(&key(1), 7, start), Found::Running(1));
        assert_eq!(memory.find(&key(1), 8, start), Found::OtherRequest);
        assert_eq!(memory.find(&(key(1).0, "/a.B/D".into()), 8, start), Found::Nothing);
        memory.complete(&key(1), 42, 3, start + SECOND);
        assert_eq!(memory.find(&key(1), 7, start + 10 * SECOND), Found::Ended(42));
        assert_eq!(memory.find(&key(1), 8, start + 10 * SECOND), Found::OtherRequest);
        assert_eq!(memory.find(&key(1), 8, start + 11 * SECOND), Found::Nothing);
        assert_eq!((memory.entries.len(), memory.bytes, memory.kept.len()), (0, 0, 0));
    }

    #[test]
    fn a_failed_call_may_be_tried_again() {
        let (mut memory, now) = (memory(9, 99), Instant::now());
        memory.begin(key(1), 7, 1);
        memory.forget_failed(&key(1));
        assert_eq!(memory.find(&key(1), 8, now), Found::Nothing);
    }

    #[test]
    fn the_oldest_call_makes_room_and_a_call_in_progress_is_never_forgotten() {
        let (mut memory, now) = (memory(2, 5), Instant::now());
        for n in 1..=2 {
            memory.begin(key(n), 7, n);
        }
        assert_eq!(memory.find(&key(3), 7, now), Found::NoRoom);
        memory.complete(&key(1), 1, 4, now);
        memory.complete(&key(2), 2, 4, now);
        assert_eq!(memory.find(&key(1), 7, now), Found::ReplyGone, "no room for both replies");
        assert_eq!(memory.find(&key(2), 7, now), Found::Ended(2));
        assert_eq!(memory.find(&key(3), 7, now), Found::Nothing);
        memory.begin(key(3), 7, 3);
        assert_eq!(memory.find(&key(2), 7, now), Found::Ended(2), "the first made room");
        memory.complete(&key(3), 3, 6, now);
        assert_eq!(memory.find(&key(3), 7, now), Found::ReplyGone, "larger than the whole limit");
        assert_eq!(memory.find(&key(2), 7, now), Found::Ended(2));
    }

    proptest! {
        #[test]
        fn the_limits_hold_whatever_happens(
            steps in prop::collection::vec((0u8..12, 0u64..2, 0usize..8, 0u64..4), 0..200),
        ) {
            let (mut memory, mut now) = (memory(4, 10), Instant::now());
            for (n, hash, bytes, seconds) in steps {
                now += seconds as u32 * SECOND;
                match memory.find(&key(n), hash, now) {
                    Found::Nothing => memory.begin(key(n), hash, n),
                    Found::Running(_) if bytes == 7 => memory.forget_failed(&key(n)),
                    Found::Running(_) => memory.complete(&key(n), n, bytes * 2, now),
                    _ => {}
                }
                prop_assert!(memory.entries.len() <= 4 && memory.bytes <= 10);
                prop_assert!(memory.ended.len() <= 4 && memory.kept.len() <= memory.ended.len());
                let kept: usize = memory.entries.values().map(|entry| match &entry.state {
                    State::Ended(Some((_, bytes))) => *bytes,
                    _ => 0,
                }).sum();
                prop_assert_eq!(kept, memory.bytes);
            }
        }
    }
}
