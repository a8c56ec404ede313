//! Deduplicated calls: of all calls with the same ID, method and request, one runs, and all of them get its
//! reply.
//!
//! Calls that arrive within a window after a success get the stored reply. Only unary methods with side
//! effects are deduplicated.
//!
//! The run has a task of its own and goes on as long as any caller waits for it, no matter which one started
//! it. If it fails, all waiting callers get the error, and the next attempt runs again.
//!
//! A [detached](headers::DETACHED) run also goes on for a while without callers, unless the last one has withdrawn the
//! call.

use std::{
    future::{pending, ready},
    hash::BuildHasher as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited, StreamBody};
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::{Status, body::Body};
use uuid::Uuid;
use wardkeep_proto::{Error, headers};
use wardkeep_server::{
    upgrade,
    well_formed::{refuse, unbegun},
};

use crate::{
    attempts::{Arrival, AttemptRegistry, Ticket},
    error::NodeError,
    request::{Call, Registration, early_headers, layers::LayeredCall},
    ward::{CachedReply, Found, Key, ReplyCache, SharedRun, Stage},
};

/// How long a call waits for an earlier run of the same call that was cancelled but has not ended.
const CANCELLED_RUN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a detached run goes on without callers.
const LINGER: Duration = Duration::from_mins(10);

/// What a caller asks for with the header [`headers::DETACHED`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detached {
    Run,
    Join,
}

impl Detached {
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        match headers::find_header(headers, &headers::DETACHED)?.as_bytes() {
            b"run" => Some(Self::Run),
            b"join" => Some(Self::Join),
            _ => None,
        }
    }
}

/// Starts a run, joins one that is in progress, or replays the stored reply.
pub(crate) async fn serve(
    reply_cache: Arc<ReplyCache>,
    call: Arc<Call>,
    id: Uuid,
    detached: Option<(Detached, Arc<AttemptRegistry>)>,
    registration: Registration,
    request: Request<Body>,
) -> Response<Body> {
    let found = call
        .run_until_cancelled(
            find(&reply_cache, &call, id, detached.as_ref(), request),
            Call::error_before_start,
        )
        .await;
    let mut waiting = match found.flatten() {
        Ok(FoundReply::Wait(waiting)) => waiting,
        Ok(FoundReply::Answer(answer)) => {
            let reply = answer.to_response(&call, Some("replayed"));
            return respond(call, ready(reply)).await;
        }
        // Nobody reads this reply, so it is not logged.
        Ok(FoundReply::CallerGone) => return refuse(NodeError::Cancelled.into()),
        Ok(FoundReply::Refused(error)) => return unbegun(call.fail(error)),
        Err(error) => return call.fail(error),
    };
    let begun = call.run_until_cancelled(waiting.begins(), Call::error_before_start).await;
    if let Err(error) = begun.and_then(|()| call.begin(Instant::now())) {
        return call.fail(error);
    }
    let answered_call = call.clone();
    let answer = async move {
        let _registration = registration;
        match answered_call.run_until_cancelled(waiting.ends(), Call::error_after_start).await.flatten() {
            Ok(answer) => answer.to_response(&answered_call, waiting.joined.then_some("joined")),
            Err(error) => answered_call.fail(error),
        }
    };
    respond(call, answer).await
}

/// Responds to a call whose work has begun.
async fn respond(
    call: Arc<Call>,
    answer: impl Future<Output = Response<Body>> + Send + 'static,
) -> Response<Body> {
    match &call.layered {
        Some(layered) => layered.begin(&call),
        None if call.is_tied() => return early_headers::respond(call, answer),
        None => {}
    }
    answer.await
}

enum FoundReply {
    /// A run that is in progress or was just started.
    Wait(DedupeWait),
    /// The stored reply of a run that has ended.
    Answer(Arc<CachedReply>),
    /// The node does not know this call, and cannot run it now.
    Refused(Error),
    /// The caller disconnected before it had sent the whole request.
    CallerGone,
}

/// Reads the request and looks for a run of the same call. If there is none, starts one.
async fn find(
    reply_cache: &Arc<ReplyCache>,
    call: &Arc<Call>,
    id: Uuid,
    detached: Option<&(Detached, Arc<AttemptRegistry>)>,
    request: Request<Body>,
) -> Result<FoundReply, Error> {
    let method = call.context().method.clone();
    let (parts, body) = request.into_parts();
    let Some(body) = read(body, reply_cache.max_bytes, &method).await? else {
        return Ok(FoundReply::CallerGone);
    };
    // With the caller, so that nobody gets a reply that was meant for somebody else.
    let hash = reply_cache.hasher.hash_one((&body, &call.parts.caller));
    let key = (id, method);
    let request = Request::from_parts(parts, Body::new(Full::new(body)));
    let incarnation = call.incarnation();
    // With this, the run can be withdrawn as a whole.
    let ticket =
        detached.and_then(|(_, calls)| calls.enter((id, 0), Arrival::default(), tokio::time::Instant::now()));
    let job = detached.map(|_| incarnation.home.jobs.get_or_init(Default::default).token());
    let abort = incarnation.abort_token();
    let run = Arc::new(SharedRun {
        stage: watch::Sender::new(Stage::Queued),
        cancellation: ticket
            .as_ref()
            .map_or_else(|| abort.child_token(), |it| it.attempt.cancellation(abort).clone()),
        callers: AtomicUsize::new(1),
        alone: detached.map(|_| watch::Sender::default()),
    });
    loop {
        let found = {
            let mut memory = reply_cache.memory.lock();
            let found = memory.find(&key, hash, Instant::now());
            match &found {
                Found::Running(run) if !run.cancellation.is_cancelled() => {
                    run.callers.fetch_add(1, Relaxed);
                    if let Some(alone) = &run.alone {
                        alone.send_replace(None);
                    }
                }
                Found::Nothing if matches!(detached, Some((Detached::Join, _))) => {
                    return Err(NodeError::NothingToJoin { method: key.1.to_string() }.into());
                }
                // The successor would not know the job.
                Found::Nothing if detached.is_some() && upgrade::is_leaving() => {
                    let ward = incarnation.ward.to_string();
                    let refusal =
                        NodeError::WardNotRunning { ward, state: "on a node that is being upgraded" };
                    return Ok(FoundReply::Refused(refusal.into()));
                }
                Found::Nothing => memory.begin(key.clone(), hash, run.clone()),
                _ => {}
            }
            found
        };
        let cancelled_run = match found {
            Found::Ended(answer) => return Ok(FoundReply::Answer(answer)),
            Found::Running(run) if run.cancellation.is_cancelled() => run,
            Found::Running(run) => {
                return Ok(FoundReply::Wait(DedupeWait::new(reply_cache, call, run, true)));
            }
            Found::Nothing => {
                let waiting = DedupeWait::new(reply_cache, call, run.clone(), false);
                let running = RunningCall {
                    reply_cache: reply_cache.clone(),
                    key,
                    run,
                    stored: false,
                    _ticket: ticket,
                    _job: job,
                };
                let execution = running.execute(call.clone(), request);
                call.spawn(incarnation.work().track_future(execution));
                return Ok(FoundReply::Wait(waiting));
            }
            Found::ReplyGone => return Err(NodeError::AlreadyDone { method: key.1.to_string() }.into()),
            Found::OtherRequest => {
                return Err(NodeError::RequestIdReused { method: key.1.to_string() }.into());
            }
            Found::NoRoom => {
                let full = NodeError::TooManyToRemember(incarnation.ward.to_string());
                return Ok(FoundReply::Refused(full.into()));
            }
        };
        // All callers of this run have left, so it should end soon. Wait for that and look again. If it does
        // not end, it may still do its work, and a second run must not start.
        let mut stage = cancelled_run.stage.subscribe();
        let ends = stage.wait_for(|stage| matches!(stage, Stage::Ended(_) | Stage::Dropped));
        if timeout(CANCELLED_RUN_TIMEOUT, ends).await.is_err() {
            return Err(NodeError::StillRuns { method: key.1.to_string() }.into());
        }
    }
}

/// Reads the whole request body; `None` if the caller disconnects first.
async fn read(body: Body, limit: usize, method: &str) -> Result<Option<Bytes>, Error> {
    match Limited::new(body, limit).collect().await {
        Ok(whole) => Ok(Some(whole.to_bytes())),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(NodeError::RequestTooLong { method: method.to_owned(), limit }.into())
        }
        Err(_) => Ok(None),
    }
}

/// Owned by the task of a run. If that task is dropped, the waiting callers still get an answer.
struct RunningCall {
    reply_cache: Arc<ReplyCache>,
    key: Key,
    run: Arc<SharedRun>,
    /// Whether the result has been stored.
    stored: bool,
    _ticket: Option<Ticket>,
    /// An upgrade waits for it.
    _job: Option<TaskTrackerToken>,
}

impl RunningCall {
    /// Runs the call and stores its reply. `first` is the call that started the run.
    async fn execute(mut self, first: Arc<Call>, request: Request<Body>) {
        let call = Arc::new(Call::for_shared_run(&first, self.run.cancellation.clone()));
        let run = self.run.clone();
        let work = self.work(call, first.layered.as_deref(), request);
        tokio::select! {
            () = work => {}
            never = run.ends_alone() => never,
        }
    }

    async fn work(&mut self, call: Arc<Call>, layered: Option<&LayeredCall>, request: Request<Body>) {
        let reply = match call.admit(call.arrive(Instant::now())).await {
            Ok(permit) => {
                self.run.stage.send_replace(Stage::Running);
                if let Some(layered) = layered {
                    layered.watched().await;
                }
                let token = call.incarnation().work().token();
                let registration = Registration { _token: token, ticket: None };
                call.handle(permit, registration, request).await
            }
            Err(rejection) => call.reject(rejection),
        };
        let answer = Arc::new(CachedReply::read(reply, &self.key.1).await);
        let mut memory = self.reply_cache.memory.lock();
        if answer.succeeded() {
            memory.complete(&self.key, answer.clone(), answer.bytes(), Instant::now());
        } else {
            memory.forget_failed(&self.key);
        }
        drop(memory);
        self.stored = true;
        self.run.stage.send_replace(Stage::Ended(answer));
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        if !self.stored {
            self.reply_cache.memory.lock().forget_failed(&self.key);
            self.run.stage.send_replace(Stage::Dropped);
        }
    }
}

/// A caller that waits for a run. When the last one is dropped, the run is cancelled.
struct DedupeWait {
    reply_cache: Arc<ReplyCache>,
    call: Arc<Call>,
    run: Arc<SharedRun>,
    stage: watch::Receiver<Stage>,
    /// Another caller started the run.
    joined: bool,
}

impl DedupeWait {
    fn new(reply_cache: &Arc<ReplyCache>, call: &Arc<Call>, run: Arc<SharedRun>, joined: bool) -> Self {
        let stage = run.stage.subscribe();
        Self { reply_cache: reply_cache.clone(), call: call.clone(), run, stage, joined }
    }

    async fn begins(&mut self) {
        let _ = self.stage.wait_for(|stage| !matches!(stage, Stage::Queued)).await;
    }

    async fn ends(&mut self) -> Result<Arc<CachedReply>, Error> {
        let ended = self.stage.wait_for(|stage| matches!(stage, Stage::Ended(_) | Stage::Dropped)).await;
        match ended.as_deref() {
            Ok(Stage::Ended(answer)) => Ok(answer.clone()),
            _ => Err(NodeError::Cancelled.into()),
        }
    }
}

impl Drop for DedupeWait {
    fn drop(&mut self) {
        // `find` adds callers under the same lock, so none can join a run that is being cancelled here.
        let _memory = self.reply_cache.memory.lock();
        if self.run.callers.fetch_sub(1, Relaxed) == 1 {
            match &self.run.alone {
                Some(alone) if !self.call.is_cancelled() => _ = alone.send_replace(Some(Instant::now())),
                _ => self.run.cancellation.cancel(),
            }
        }
    }
}

impl SharedRun {
    /// Cancels a detached run that has had no caller for too long. Never completes.
    async fn ends_alone(&self) -> ! {
        let Some(alone) = &self.alone else { pending::<!>().await };
        let mut alone = alone.subscribe();
        loop {
            let since = *alone.borrow_and_update();
            let changed = alone.changed();
            match since {
                None => drop(changed.await),
                Some(since) if timeout_at(since + LINGER, changed).await.is_err() => {
                    self.cancellation.cancel();
                    pending::<!>().await;
                }
                Some(_) => {}
            }
        }
    }
}

impl CachedReply {
    /// The stored reply as a response to this caller. `twin` is the value of the header [`headers::TWIN`].
    fn to_response(&self, call: &Call, twin: Option<&'static str>) -> Response<Body> {
        let (mut head, mut trailers) = (self.head.clone(), self.trailers.clone());
        call.add_fate_and_load(trailers.as_mut().unwrap_or(&mut head));
        let body = match trailers {
            Some(trailers) => {
                // A stream has no known size. With one, hyper would announce a `content-length`, and an error
                // in place of the reply could not be read.
                let frames = [Frame::data(self.data.clone()), Frame::trailers(trailers)];
                Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>))))
            }
            None => Body::empty(),
        };
        call.incarnation().sign(&mut head);
        head.extend(twin.map(|twin| (headers::TWIN, HeaderValue::from_static(twin))));
        let mut response = Response::new(body);
        *response.headers_mut() = head;
        response
    }
}
