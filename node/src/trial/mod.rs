//! The calls of a ward during a deploy. The node only sends and counts them, and its supervisor judges.
//!
//! [`Tap`] stands between the request path and the ward. It gives copies of calls to [`shadow`], or a share of them to
//! the candidate. [`observe`] sees how a call ends, and [`tally`] counts. [`replies`] says in what two answers differ,
//! [`envelopes`] has what is different for HTTP, [`schema`] compares descriptors, and [`usage`] memory and CPU. [`candidate`] is about a whole node on trial.

pub(crate) mod candidate;
mod envelopes;
mod observe;
mod replies;
pub(crate) mod schema;
mod shadow;
mod tally;
pub(crate) mod usage;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use tokio::{runtime::Handle, sync::mpsc, time::Instant};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use wardkeep_proto::{
    affinity::Affinity,
    descriptors::Methods,
    error::Code,
    fields::Types,
    headers,
    protocol::http::{is_http, is_marked_safe},
    v1,
};
use wardkeep_server::{boxed_service::BoxedService, deploys::schema::Schema};

use self::{
    observe::{Status, Whole, observed},
    shadow::{Again, Sample},
    tally::{Side, Tally},
};
use crate::{
    attempts::AttemptRegistry,
    ward::{Intercept, Live, Route, WardContext},
};

/// The candidate gets one call in so many, or fewer if the ward has more copies.
const CANARY_SHARE: usize = 10;

/// The candidate gets new sessions. If it has had no call for this long, one that exists moves there, as all would in the roll.
/// Otherwise a service whose users never change could not be deployed.
const SESSION_MOVES_AFTER: Duration = Duration::from_secs(3);

/// What a [`Tap`] does with calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Pass,
    Shadow,
    Canary,
    /// The copies get the new release, or have it. All calls count for it.
    Rolled,
}

/// The two releases, and what is known about their methods.
pub(crate) struct Sides {
    /// The ID of the deploy.
    pub(crate) deploy: String,
    pub(crate) old: Arc<Route>,
    pub(crate) copies: usize,
    pub(crate) attempts: Arc<AttemptRegistry>,
    pub(crate) new: BoxedService,
    /// The ID by which sessions know the candidate, if that is a copy.
    pub(crate) candidate: Option<u32>,
    /// A new process of the old release.
    pub(crate) control: Option<BoxedService>,
    /// Whether `new` is another node, which has to be told who calls.
    pub(crate) needs_caller: bool,
    /// What both releases say.
    pub(crate) methods: Methods,
    /// Those of the old release, so that a new field is no difference.
    pub(crate) types: Types,
    pub(crate) schema: Schema,
    pub(crate) services: Vec<String>,
    /// Methods that are shadowed on the operator's word.
    pub(crate) named: Vec<String>,
    /// The candidate's calls are timed from then on.
    pub(crate) warm_at: Instant,
}

/// See the [module](self).
pub(crate) struct Tap {
    sides: Sides,
    state: Mutex<State>,
    samples: mpsc::Sender<Sample>,
    /// The paths of the methods that are counted by name, although no descriptors have them.
    undescribed: Mutex<std::collections::BTreeSet<String>>,
}

const MAX_UNDESCRIBED: usize = 32;

#[derive(Default)]
struct State {
    mode: Mode,
    shadow: Tally,
    canary: Tally,
    rolled: Tally,
    /// When the candidate last got a real call, or else when the canary had its first.
    candidate_called_at: Option<Instant>,
    shadowable_calls: u64,
    other_calls: u64,
    /// All shadowed calls, with their repeats. No copy counts them.
    sent_to_candidate: u64,
    usage: Option<v1::TrialUsage>,
    /// `None` unless both releases have descriptors.
    schema_changes: Option<Vec<v1::SchemaChange>>,
}

impl Tap {
    /// The handle owns the task that makes shadowed calls.
    pub(crate) fn start(sides: Sides, runtime: &Handle) -> (Arc<Self>, AbortOnDropHandle<()>) {
        let (samples, queue) = mpsc::channel(shadow::QUEUE);
        let tap = Arc::new(Self { sides, undescribed: Mutex::default(), state: Mutex::default(), samples });
        (tap.clone(), AbortOnDropHandle::new(runtime.spawn(shadow::run(tap, queue))))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, mode: Mode) {
        self.state().mode = mode;
    }

    /// Adds the counts to a report.
    pub(crate) fn report(&self, trial: &mut v1::Trial) {
        let state = self.state();
        trial.shadow = state.shadow.message();
        trial.canary = state.canary.message();
        trial.rolled = state.rolled.message();
        trial.shadowable_calls = state.shadowable_calls;
        trial.other_calls = state.other_calls;
        trial.usage.clone_from(&state.usage);
        trial.schemas_compared = state.schema_changes.is_some();
        trial.schema_changes = state.schema_changes.clone().unwrap_or_default();
    }

    /// The name under which a method is counted. Callers can send any path.
    fn name<'a>(&self, path: &'a str) -> &'a str {
        let is_known = self.sides.methods.get(path).is_some() || self.sides.named.iter().any(|it| it == path);
        if is_known || self.has_room_for(path) { path } else { "" }
    }

    /// Whether a method that no descriptors have gets a name. The first few do, unless their service is described.
    fn has_room_for(&self, path: &str) -> bool {
        let mut named = self.undescribed.lock().unwrap_or_else(PoisonError::into_inner);
        named.contains(path)
            || named.len() < MAX_UNDESCRIBED
                && wardkeep_server::wire::check_text("", path).is_ok()
                && !self.sides.schema.describes(path.split('/').nth(1).unwrap_or_default())
                && named.insert(path.to_owned())
    }

    /// Whether a call is known to end. An HTTP request ends with the head of its reply.
    fn is_unary(&self, path: &str) -> bool {
        is_http(path) || self.sides.methods.get(path).is_some_and(|method| !method.streams())
    }

    /// Makes a call, and counts it for one side of a tally.
    fn counted(
        self: &Arc<Self>,
        service: &BoxedService,
        request: Request<Body>,
        (tally, side): (fn(&mut State) -> &mut Tally, Side),
    ) -> BoxFuture<'static, Response<Body>> {
        let (tap, path) = (self.clone(), request.uri().path());
        let (name, is_unary) = (self.name(path).to_owned(), self.is_unary(path));
        tally(&mut self.state()).of(&name).begin(side);
        observed(left(&request), 0, service.serve(request), move |ending| {
            let is_timed = is_unary && Instant::now() >= tap.sides.warm_at;
            tally(&mut tap.state()).of(&name).end(side, &ending, is_timed);
        })
    }

    /// Tells the caller's node which release has answered, so that it can count how the caller fares with each.
    fn marked(
        &self,
        reply: BoxFuture<'static, Response<Body>>,
        side: &str,
    ) -> BoxFuture<'static, Response<Body>> {
        let mark = format!("{side} {}", self.sides.deploy).parse().ok();
        Box::pin(async move {
            let mut reply = reply.await;
            reply.headers_mut().extend(mark.map(|mark| (headers::CANARY, mark)));
            reply
        })
    }

    fn is_for_candidate(&self, request: &Request<Body>) -> bool {
        let path = request.uri().path();
        let share = 1.0 / CANARY_SHARE.max(self.sides.copies + 1) as f64;
        let now = Instant::now();
        let mut state = self.state();
        let lacks_calls = now - *state.candidate_called_at.get_or_insert(now) > SESSION_MOVES_AFTER;

        let is_for_candidate = match Affinity::read(request.headers()).and_then(Affinity::home) {
            Some(home) => Some(home.copy) == self.sides.candidate || lacks_calls,
            None => state.canary.of(self.name(path)).is_candidates_turn(share, self.is_unary(path)),
        };
        if is_for_candidate {
            state.candidate_called_at = Some(now);
        }
        is_for_candidate
    }

    fn canary(self: Arc<Self>, live: &Live, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let (path, tally): (_, fn(&mut State) -> &mut Tally) = (request.uri().path(), |it| &mut it.canary);
        if !self.is_for_candidate(&request) {
            return self.marked(self.counted(&live.service, request, (tally, Side::Old)), "old");
        }
        let is_safe_http = is_http(path) && is_marked_safe(request.headers());
        if !self.is_unary(path) || is_http(path) && !is_safe_http {
            return self.marked(self.counted(&self.sides.new, request, (tally, Side::New)), "new");
        }
        let may_repeat = is_safe_http
            || self.sides.methods.get(path).is_some_and(|method| method.idempotent)
            || self.sides.old.record.rules.load().may_repeat(path);
        let (old, (head, body)) = (live.service.clone(), request.into_parts());
        Box::pin(async move {
            let body = match Whole::read(body).await {
                Ok(body) => body,
                Err(body) => return old.serve(Request::from_parts(head, body)).await,
            };
            let request = || Request::from_parts(head.clone(), body.body());
            let (head, reply) = self
                .marked(self.counted(&self.sides.new, request(), (tally, Side::New)), "new")
                .await
                .into_parts();
            let (status, reply) = match Status::of(&head.headers) {
                Some(status) => (Some(status), reply),
                None => match Whole::read(reply).await {
                    Ok(whole) => (whole.trailers.as_ref().and_then(Status::of), whole.body()),
                    Err(reply) => (None, reply),
                },
            };
            let is_unbegun = head.headers.contains_key(headers::REFUSED);
            let goes_to_old =
                |it: Status| it.code == Code::Unimplemented || may_repeat && it.code != Code::Ok;
            if is_unbegun || status.is_some_and(goes_to_old) {
                let again = old.serve(request());
                return again.await;
            }
            Response::from_parts(head, reply)
        })
    }
}

/// The time until the deadline of a call.
fn left(request: &Request<Body>) -> Option<Duration> {
    request.extensions().get::<WardContext>()?.remaining()
}

impl Intercept for Tap {
    fn serve(self: Arc<Self>, live: &Live, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let mode = if request.extensions().get::<Again>().is_some() { Mode::Pass } else { self.state().mode };
        match mode {
            Mode::Pass => live.service.serve(request),
            Mode::Shadow => self.sample(live, request),
            Mode::Canary => self.canary(live, request),
            Mode::Rolled => self.counted(&live.service, request, (|it| &mut it.rolled, Side::New)),
        }
    }
}
