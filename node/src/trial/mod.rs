//! The calls of a ward during a deploy. The node only sends and counts them, and its supervisor judges.
//!
//! [`Tap`] stands between the request path and the ward. It gives copies of calls to [`shadow`], or a share of them to the [`canary`].
//! [`own_requests`] adds requests that no caller has made, and so does [`page_check`] where there is no shadow. [`ask`] sends a shadowed call, [`compare`] finds out what its replies mean, and
//! [`assets`] whether a page still has its scripts.
//!
//! [`observe`] sees how a call ends, [`tally`] counts calls, and [`coverage`] distinct requests. [`replies`] says in what two answers differ,
//! [`http_messages`] has what is different for HTTP, [`schema`] compares descriptors, and [`usage`] memory and CPU. [`candidate`] is about a whole node on trial.

mod ask;
mod assets;
mod canary;
pub(crate) mod candidate;
mod compare;
mod coverage;
mod http_messages;
mod observe;
pub(crate) mod own_requests;
pub(crate) mod page_check;
mod replies;
pub(crate) mod schema;
mod shadow;
mod tally;
pub(crate) mod usage;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use http::{Request, Response, Uri};
use tokio::{
    sync::{RwLock, mpsc},
    time::Instant,
};
use tonic::body::Body;
use wardkeep_proto::{
    descriptors::Methods,
    fields::Types,
    protocol::http::{is_http, message::HttpRequest, routes},
    sync::Mutex,
    v1,
};
use wardkeep_server::{boxed_service::BoxedService, deploys::schema::Schema};

use self::{
    ask::Again,
    assets::Assets,
    compare::Sample,
    coverage::Coverage,
    observe::observed,
    tally::{Side, Tally},
};
use crate::{
    attempts::AttemptRegistry,
    serving::{Control, Copies},
    ward::{Intercept, Live, Route, WardContext},
};

type Reply = BoxFuture<'static, Response<Body>>;

/// What a [`Tap`] does with calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Pass,
    Shadow,
    Canary,
    /// The copies get the new release. All calls count for it, and the candidate keeps its sessions.
    Rolling,
    /// They have it.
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
    /// The copies of the old release. Empty unless it is a program.
    pub(crate) pool: Arc<Copies>,
    pub(crate) probe: Option<Uri>,
    pub(crate) keeps_examples: bool,
    /// Has the candidate, if that is a copy.
    pub(crate) candidate: Option<Arc<Copies>>,
    /// A new process of the old release.
    pub(crate) control: Option<Control>,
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
    /// See [`v1::UndoCheck`].
    pub(crate) failing_methods: Vec<String>,
    /// The candidate's calls are timed from then on.
    pub(crate) warm_at: Instant,
}

/// See the [module](self).
pub(crate) struct Tap {
    sides: Sides,
    state: Mutex<State>,
    samples: mpsc::Sender<Sample>,
    /// An own request has the candidate to itself. If other shadowed calls waited behind it, the candidate would look slower.
    turn: RwLock<()>,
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
    coverage: Coverage,
    assets: Assets,
    /// A new process has not known the session of a request.
    are_sessions_in_memory: bool,
    /// The repeats of the node's own requests have run into a rate limit of the application.
    is_rate_limited: bool,
    shadowable_calls: u64,
    other_calls: u64,
    /// HTTP requests that may change data: how many are in progress, and when the last one has ended.
    open_writes: usize,
    last_write: Option<Instant>,
    /// All shadowed calls, with their repeats. No copy counts them.
    sent_to_candidate: u64,
    usage: Option<v1::TrialUsage>,
    /// `None` unless both releases have descriptors.
    schema_changes: Option<Vec<v1::SchemaChange>>,
}

impl Tap {
    /// The future makes the shadowed calls.
    pub(crate) fn new(sides: Sides) -> (Arc<Self>, impl Future<Output = ()>) {
        let (samples, queue) = mpsc::channel(shadow::QUEUE);
        let tap = Arc::new(Self {
            sides,
            undescribed: Mutex::default(),
            state: Mutex::default(),
            samples,
            turn: RwLock::default(),
        });
        (tap.clone(), shadow::run(tap, queue))
    }

    pub(crate) fn set(&self, mode: Mode) {
        // A page of the candidate asks for its assets within moments.
        if mode == Mode::Canary
            && let Some(candidate) = &self.sides.candidate
        {
            candidate.lend_assets();
        }
        self.state.lock().mode = mode;
    }

    /// Adds the counts to a report.
    pub(crate) fn report(&self, trial: &mut v1::Trial) {
        trial.skipped_routes = self.sides.pool.routes_of_long_polls();
        let rules = self.sides.old.record.rules.load();
        trial.left_out_routes = Vec::from_iter(self.sides.pool.pages.lock().left_out.iter().cloned());
        trial.left_out_routes.retain(|route| !rules.is_safe_path(&routes::pattern(route)));

        let mut state = self.state.lock();
        state.coverage.report(trial);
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
        let mut named = self.undescribed.lock();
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
        serve: impl FnOnce(Request<Body>) -> Reply,
        request: Request<Body>,
        (tally, side): (fn(&mut State) -> &mut Tally, Side),
    ) -> Reply {
        let (tap, path) = (self.clone(), request.uri().path());
        let (name, is_unary) = (self.name(path).to_owned(), self.is_unary(path));
        tally(&mut self.state.lock()).of(&name).begin(side);
        observed(left(&request), 0, serve(request), move |ending| {
            let is_timed = is_unary && Instant::now() >= tap.sides.warm_at;
            tally(&mut tap.state.lock()).of(&name).end(side, &ending, is_timed);
        })
    }

    /// Whether a call is known to change nothing.
    fn is_safe(&self, request: &Request<Body>) -> bool {
        let path = request.uri().path();
        if let Some(request) = HttpRequest::of(request) {
            return request.is_safe;
        }
        self.sides.methods.get(path).is_some_and(|it| it.no_side_effects)
            || self.sides.old.record.is_declared_safe(path)
            || self.sides.named.iter().any(|it| it == path)
    }

    fn is_long_poll(&self, visit: &HttpRequest) -> bool {
        visit.is_long_poll() || self.sides.pool.has_long_polls(visit.path())
    }
}

/// The time until the deadline of a call.
fn left(request: &Request<Body>) -> Option<Duration> {
    request.extensions().get::<WardContext>()?.remaining()
}

impl Intercept for Tap {
    fn serve(self: Arc<Self>, live: &Live, request: Request<Body>) -> Reply {
        let mode =
            if request.extensions().get::<Again>().is_some() { Mode::Pass } else { self.state.lock().mode };
        match mode {
            Mode::Pass => live.service.serve(request),
            Mode::Shadow => self.sample(live, request),
            Mode::Canary => Box::pin(self.canary(live.service.clone(), request)),
            Mode::Rolling if self.is_session_of_candidate(&request) => {
                self.counted(|it| self.sides.new.serve(it), request, (|it| &mut it.rolled, Side::New))
            }
            Mode::Rolling | Mode::Rolled => {
                self.counted(|it| live.service.serve(it), request, (|it| &mut it.rolled, Side::New))
            }
        }
    }
}
