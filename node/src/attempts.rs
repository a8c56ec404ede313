//! Registry of the attempts that this node is running or has recently finished. With it, a client can
//! withdraw an attempt by its ID instead of resetting its stream, and learns how far the attempt had come.
//!
//! Only calls that carry a call ID are registered. The registry is bounded. A call that finds it full runs as
//! usual, but cannot be withdrawn by ID.
//!
//! [`records`] tells operators about the attempts that have ended.

pub(crate) mod in_flight;
mod records;

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{
        Arc, MutexGuard, OnceLock,
        atomic::{
            AtomicBool, AtomicU8, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use http::HeaderValue;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use uuid::Uuid;
use wardkeep_proto::{
    Error, duration,
    headers::LOSERS,
    requests::{Kept, Run},
    sync::Mutex,
    v1::{self, replica_server},
};
use wardkeep_server::wire::to_duration;

pub(crate) use self::records::{Arrival, Origin};
use self::records::{Ended, Notes};
use crate::{
    error::NodeError,
    losers::{Losers, RunOn},
};

const SHARDS: usize = 16;

/// 65,536 in all shards together.
const MAX_IN_FLIGHT_PER_SHARD: usize = 4_096;

/// 4,096 in all shards together.
const MAX_ENDED_PER_SHARD: usize = 256;

/// 256 in all shards together, of each kind that is kept for longer.
const MAX_REMARKABLE_PER_SHARD: usize = 16;

/// Of longer paths, no copy is kept after the call.
const MAX_METHOD_BYTES: usize = 256;

/// Identifies an attempt: the ID of the call and the number of the attempt.
pub(crate) type AttemptKey = (Uuid, u32);

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct AttemptRegistry {
    shards: [Mutex<Shard>; SHARDS],
}

#[derive(Debug, Default)]
struct Shard {
    in_flight: HashMap<AttemptKey, Arc<Attempt>>,
    /// The attempts that have ended. Each call adds one and few look for one, so there is no index.
    ended: Kept<Ended, MAX_ENDED_PER_SHARD, MAX_REMARKABLE_PER_SHARD>,
}

impl AttemptRegistry {
    fn shard(&self, name: &AttemptKey) -> MutexGuard<'_, Shard> {
        let last = usize::from(name.0.as_bytes()[15]);
        self.shards[last % SHARDS].lock()
    }

    /// Registers an attempt. Returns `None` if there is no room, or if an attempt with this key is in flight.
    pub(crate) fn enter(
        self: &Arc<Self>,
        name: AttemptKey,
        arrival: Arrival,
        now: Instant,
    ) -> Option<Ticket> {
        let mut shard = self.shard(&name);
        let has_room = shard.in_flight.len() < MAX_IN_FLIGHT_PER_SHARD;
        let attempt = match shard.in_flight.entry(name) {
            Entry::Vacant(free) if has_room => free.insert(Arc::default()).clone(),
            _ => return None,
        };
        drop(shard);
        Some(Ticket { calls: self.clone(), name, attempt, arrival, arrived: now })
    }

    /// Cancels an attempt if it is in flight. Returns its fate.
    pub(crate) fn withdraw(&self, name: AttemptKey) -> v1::AttemptEnd {
        let shard = self.shard(&name);
        let Some(attempt) = shard.in_flight.get(&name).cloned() else {
            return match shard.ended.recent().iter().rfind(|ended| ended.name == name) {
                Some(ended) => ended.end,
                None => v1::AttemptEnd { fate: v1::Fate::Unknown.into(), ..Default::default() },
            };
        };
        // The call that this cancels may need the lock to unregister itself.
        drop(shard);
        attempt.withdraw()
    }

    /// Like [`Self::withdraw`], but the attempt may run on.
    fn withdraw_loser(&self, name: AttemptKey) -> v1::AttemptEnd {
        let attempt = self.shard(&name).in_flight.get(&name).cloned();
        match attempt {
            Some(attempt) if attempt.lose() => attempt.end(),
            _ => self.withdraw(name),
        }
    }

    #[cfg(test)]
    fn known(&self) -> usize {
        let shards = self.shards.iter().map(|shard| shard.lock());
        shards.map(|shard| shard.in_flight.len() + shard.ended.recent().len()).sum()
    }

    #[cfg(test)]
    fn kept(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().ended.all().count()).sum()
    }
}

// Stages of an attempt. `Attempt::is_withdrawn` relies on the order: the two withdrawn stages are the last.

const QUEUED: u8 = 0;

const RUNNING: u8 = 1;

const FINISHED: u8 = 2;

const WITHDRAWN_QUEUED: u8 = 3;

const WITHDRAWN_RUNNING: u8 = 4;

/// An attempt in flight.
#[derive(Debug, Default)]
pub(crate) struct Attempt {
    /// [`QUEUED`] at first.
    stage: AtomicU8,
    /// See [`Attempt::cancellation`].
    cancellation: OnceLock<CancellationToken>,
    /// Means nothing unless the stage says that the attempt has begun.
    began: OnceLock<Instant>,
    /// Nanoseconds from `began` to its end. 0 while it is in flight.
    wall: AtomicU64,
    /// Nanoseconds spent computing.
    busy: AtomicU64,
    /// A [`v1::AttemptOutcome`].
    outcome: AtomicU8,
    has_lost: AtomicBool,
    pub(crate) notes: Mutex<Notes>,
    /// Those of the replica that works on it, until it has lost.
    pub(crate) losers: Mutex<Option<Arc<Losers>>>,
    /// Set if it has lost, and is not cancelled for that.
    pub(crate) run_on: Mutex<Option<RunOn>>,
}

impl Attempt {
    /// Marks the attempt as running. Returns false if it was withdrawn before; its handler must not start
    /// then.
    pub(crate) fn begin(&self, now: Instant) -> bool {
        // Set the time before the stage. Otherwise `end` could see a running attempt without a start time.
        let _ = self.began.set(now);
        self.stage.compare_exchange(QUEUED, RUNNING, SeqCst, SeqCst).is_ok()
    }

    /// Another attempt has won. Returns whether this one runs on.
    pub(crate) fn lose(&self) -> bool {
        self.has_lost.store(true, SeqCst);
        let mut run_on = self.run_on.lock();
        let is_in_handler = self.stage.load(SeqCst) == RUNNING && self.outcome.load(Relaxed) == 0;
        if is_in_handler && let Some(losers) = self.losers.lock().take() {
            *run_on = losers.lost(Instant::now());
        }
        run_on.is_some()
    }

    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost.load(SeqCst)
    }

    /// The handler has returned a reply, or an error.
    pub(crate) fn answered(&self, is_good: bool) {
        let outcome = if is_good { v1::AttemptOutcome::Answered } else { v1::AttemptOutcome::Failed };
        self.outcome.store(outcome as u8, Relaxed);
    }

    fn outcome(&self) -> v1::AttemptOutcome {
        if self.is_withdrawn() {
            return v1::AttemptOutcome::Cancelled;
        }
        i32::from(self.outcome.load(Relaxed)).try_into().unwrap_or_default()
    }

    /// The copies or the handler that have had an attempt that has `arrived` then.
    pub(crate) fn runs(&self, arrived: Instant, is_program: bool) -> Vec<Run> {
        let handler_began = self.began.get().map(|began| *began - arrived);
        self.notes.lock().runs(arrived, is_program, handler_began)
    }

    /// Adds to the time that was spent computing for this attempt.
    pub(crate) fn worked(&self, time: Duration) {
        self.busy.fetch_add(nanos(time), Relaxed);
    }

    /// A token that is cancelled when the attempt is withdrawn, and together with `abort`. Most attempts are
    /// answered before anybody has to wait for it, so it is created on first use.
    pub(crate) fn cancellation(&self, abort: &CancellationToken) -> &CancellationToken {
        let token = self.cancellation.get_or_init(|| abort.child_token());
        // `withdraw` sets the stage first and looks for a token second. So either it finds this token, or the
        // stage is seen here.
        if self.is_withdrawn() {
            token.cancel();
        }
        token
    }

    fn withdraw(&self) -> v1::AttemptEnd {
        for (from, to) in [(QUEUED, WITHDRAWN_QUEUED), (RUNNING, WITHDRAWN_RUNNING)] {
            if self.stage.compare_exchange(from, to, SeqCst, SeqCst).is_ok()
                && let Some(token) = self.cancellation.get()
            {
                token.cancel();
            }
        }
        self.end()
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.stage.load(SeqCst) > FINISHED
    }

    /// Its fate. If it is still in flight, this includes what it has cost so far.
    fn end(&self) -> v1::AttemptEnd {
        let stage = self.stage.load(SeqCst);
        let Some(began) = self.began.get().filter(|_| !matches!(stage, QUEUED | WITHDRAWN_QUEUED)) else {
            return v1::AttemptEnd { fate: v1::Fate::Queued.into(), ..Default::default() };
        };
        let wall = match self.wall.load(Relaxed) {
            0 => began.elapsed(),
            ended => Duration::from_nanos(ended),
        };
        let fate = if stage == FINISHED { v1::Fate::Finished } else { v1::Fate::Running };
        let busy = Duration::from_nanos(self.busy.load(Relaxed));
        v1::AttemptEnd { fate: fate.into(), wall: Some(duration(wall)), busy: Some(duration(busy)) }
    }

    /// The value of the trailer `wardkeep-fate`, with times in microseconds: `running;wall=1234;busy=56` or
    /// `queued`.
    pub(crate) fn fate_header(&self) -> HeaderValue {
        let end = self.end();
        let fate = match end.fate() {
            v1::Fate::Running => "running",
            v1::Fate::Finished => "finished",
            _ => return HeaderValue::from_static("queued"),
        };
        let micros = |time| to_duration(time).unwrap_or_default().as_micros();
        let text = format!("{fate};wall={};busy={}", micros(end.wall), micros(end.busy));
        HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static("running"))
    }

    fn finish(&self, now: Instant) -> v1::AttemptEnd {
        self.run_on.lock().take();
        if let Some(began) = self.began.get() {
            self.wall.store(nanos(now - *began).max(1), Relaxed);
        }
        let _ = self.stage.compare_exchange(RUNNING, FINISHED, SeqCst, SeqCst);
        self.end()
    }
}

pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Held by a registered call until it ends. Dropping it records the fate of the attempt.
#[derive(Debug)]
pub(crate) struct Ticket {
    calls: Arc<AttemptRegistry>,
    arrival: Arrival,
    arrived: Instant,
    name: AttemptKey,
    pub(crate) attempt: Arc<Attempt>,
}

impl Ticket {
    /// Whether this node has answered another attempt of its call. The entrance of `up` drops its losers, and does not withdraw them.
    pub(crate) fn has_lost_here(&self) -> bool {
        /// No call has nearly as many attempts at a time.
        const NEAR: u32 = 8;
        let (call, number) = self.name;
        let shard = self.calls.shard(&self.name);
        let near = number.saturating_sub(NEAR)..number.saturating_add(NEAR);
        let running = near.filter_map(|other| Some(shard.in_flight.get(&(call, other))?.outcome()));
        let ended = shard.ended.recent().iter().filter(|it| it.name.0 == call).map(|it| it.outcome);
        running.chain(ended).any(|outcome| outcome == v1::AttemptOutcome::Answered)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let now = Instant::now();
        let Self { calls, name, attempt, arrival, arrived } = self;
        let mut ended = Ended {
            name: *name,
            end: attempt.finish(now),
            outcome: attempt.outcome(),
            during: *arrived..now,
            arrival: std::mem::take(arrival),
            notes: std::mem::take(&mut attempt.notes.lock()),
        };

        let mut shard = calls.shard(name);
        shard.in_flight.remove(name);
        let method = &mut ended.arrival.method;
        if method.len() > MAX_METHOD_BYTES {
            *method = Arc::default();
        } else if let Some(last) = shard.ended.recent().back().filter(|last| last.arrival.method == *method) {
            // Thousands of small strings that outlive their calls would slow the allocator down.
            *method = last.arrival.method.clone();
        }
        shard.ended.add(ended);
    }
}

/// Most attempts that one request can withdraw.
const MAX_PER_REQUEST: usize = 1_024;

/// The gRPC service with which clients withdraw attempts.
pub(crate) struct Replica(pub(crate) Arc<AttemptRegistry>);

#[tonic::async_trait]
impl replica_server::Replica for Replica {
    async fn withdraw(
        &self,
        request: Request<v1::WithdrawRequest>,
    ) -> Result<Response<v1::WithdrawReply>, Status> {
        let losers = request.metadata().as_ref().get(LOSERS);
        let losers: usize = losers.and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or_default();
        let named = request.into_inner().attempts;
        let count = named.len();
        if count > MAX_PER_REQUEST {
            let what = format!("{count} attempts to withdraw in one request; the limit is {MAX_PER_REQUEST}");
            return Err(Error::from(NodeError::BadRequest(what)).into());
        }
        let attempts = named.iter().enumerate().map(|(place, named)| {
            // An invalid ID becomes the nil ID, which no call has: the reply says that the attempt is
            // unknown.
            let id = Uuid::from_slice(&named.call_id).unwrap_or_default();
            let name = (id, named.attempt);
            if place < losers { self.0.withdraw_loser(name) } else { self.0.withdraw(name) }
        });
        Ok(Response::new(v1::WithdrawReply { attempts: attempts.collect() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enter(calls: &Arc<AttemptRegistry>, name: AttemptKey) -> Option<Ticket> {
        AttemptRegistry::enter(calls, name, Arrival::default(), Instant::now())
    }

    fn fate(calls: &AttemptRegistry, name: AttemptKey) -> v1::Fate {
        calls.withdraw(name).fate()
    }

    #[test]
    fn the_fate_of_a_withdrawn_attempt_does_not_change_later() {
        let calls = Arc::new(AttemptRegistry::default());
        let [queued, running, finished, stranger] = [1, 2, 3, 4].map(|attempt| (Uuid::now_v7(), attempt));
        let abort = CancellationToken::new();
        let waits = enter(&calls, queued).unwrap();
        let runs = enter(&calls, running).unwrap();
        let ends = enter(&calls, finished).unwrap();
        assert!(enter(&calls, running).is_none(), "an attempt with this key is in flight");
        assert!(runs.attempt.begin(Instant::now()) && ends.attempt.begin(Instant::now()));
        drop(ends);
        let wanted = [v1::Fate::Queued, v1::Fate::Running, v1::Fate::Finished, v1::Fate::Unknown];
        let names = [queued, running, finished, stranger];
        assert_eq!(names.map(|name| fate(&calls, name)), wanted);
        assert!(
            waits.attempt.cancellation(&abort).is_cancelled()
                && runs.attempt.cancellation(&abort).is_cancelled()
        );
        assert!(!waits.attempt.begin(Instant::now()), "a withdrawn attempt never begins");
        drop((waits, runs));
        assert_eq!(names.map(|name| fate(&calls, name)), wanted);
        assert!(enter(&calls, running).is_some(), "the key of an attempt that has ended can be used again");
    }

    #[test]
    fn an_attempt_that_is_reported_as_queued_never_begins() {
        let attempts: Vec<_> = (0..200_000).map(|_| Attempt::default()).collect();
        let (now, turn) = (Instant::now(), AtomicU64::new(0));
        let (begun, fates) = std::thread::scope(|threads| {
            let begin = |(attempt, number): (&Attempt, u64)| {
                turn.store(number, Relaxed);
                attempt.begin(now)
            };
            let attempts = &attempts;
            let begins = threads.spawn(move || attempts.iter().zip(0..).map(begin).collect::<Vec<_>>());
            let mut fates = Vec::new();
            while !begins.is_finished() {
                let number = turn.load(Relaxed) as usize;
                if fates.last().is_none_or(|(last, _)| *last != number) {
                    fates.push((number, attempts[number].withdraw().fate()));
                }
            }
            (begins.join().unwrap(), fates)
        });
        for (number, fate) in fates {
            assert_eq!(fate == v1::Fate::Queued, !begun[number], "attempt {number} was {fate:?}");
        }
    }

    #[test]
    fn the_cost_of_an_attempt_does_not_change_after_its_end() {
        let calls = Arc::new(AttemptRegistry::default());
        let name = (Uuid::now_v7(), 1);
        let ticket = enter(&calls, name).unwrap();
        assert!(ticket.attempt.begin(Instant::now()));
        ticket.attempt.worked(Duration::from_secs(1_000));
        let attempt = ticket.attempt.clone();
        drop(ticket);
        let end = calls.withdraw(name);
        assert_eq!(end, calls.withdraw(name));
        assert_eq!(end.busy, Some(duration(Duration::from_secs(1_000))));
        assert!(attempt.fate_header().to_str().unwrap().starts_with("finished;wall="), "{end:?}");
    }

    #[test]
    fn the_registry_is_bounded() {
        let calls = Arc::new(AttemptRegistry::default());
        let id = Uuid::now_v7();
        let held: Vec<_> = (0..5_000).filter_map(|attempt| enter(&calls, (id, attempt))).collect();
        assert_eq!(held.len(), MAX_IN_FLIGHT_PER_SHARD);
        drop(held);
        // They have all ended without a reply, so the older ones are of one kind.
        let kept = MAX_ENDED_PER_SHARD + MAX_REMARKABLE_PER_SHARD;
        assert_eq!(calls.kept(), kept);
        assert_eq!(calls.known(), MAX_ENDED_PER_SHARD);
        for _ in 0..50_000 {
            drop(enter(&calls, (Uuid::now_v7(), 1)));
        }
        assert!(calls.known() <= SHARDS * MAX_ENDED_PER_SHARD);
        assert!(calls.kept() <= SHARDS * kept);
        assert!(enter(&calls, (id, 1)).is_some());
    }
}
