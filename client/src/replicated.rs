//! The replicated channel as a tower service, which generated clients can use.

use std::{
    fmt,
    sync::{Arc, PoisonError},
    task::{Context, Poll},
};

use http::{Request, Response};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::DropGuard;
use tonic::{Status, body::Body};
use tower::Service;
use wardkeep_balance::policy::methods::Declared;
use wardkeep_proto::{
    Error,
    context::{self, NEVER, Recorder},
    descriptors::Methods,
    fields::Types,
    outgoing::Reply,
    protocol::http::message::HttpRequest,
    v1,
};
use wardkeep_transport::{
    call::{self, Shared, identify},
    connection::BoxFuture,
    records::RecordCall,
};

use crate::{Member, StatsSnapshot, error_reports::ErrorReports, roster::Roster};

/// A channel that sends calls to several members. The [crate documentation](crate) explains how. It is cheap
/// to clone. Clones share members, connections and counters.
#[derive(Clone)]
pub struct Replicated {
    pub(crate) shared: Arc<Shared>,
    pub(crate) roster: Arc<Roster>,
    /// Set if the channel follows a directory. The recorder adds to the reports.
    pub(crate) errors: Option<(Arc<ErrorReports>, Recorder)>,
    /// Stops the channel's tasks when the last clone is dropped.
    pub(crate) _stop: Arc<DropGuard>,
}

impl Replicated {
    /// The members. The receiver is notified when they change.
    pub fn members(&self) -> watch::Receiver<Arc<[Member]>> {
        self.shared.members.published.subscribe()
    }

    /// Replaces the [members](crate::ReplicatedBuilder::members) that you have set. Those that keep their name and address
    /// keep their connections. Calls in progress go on.
    ///
    /// # Errors
    /// Fails if an address is invalid, or if a member is listed twice. Then nothing changes.
    pub fn set_members(&self, members: impl IntoIterator<Item = Member>) -> Result<(), Error> {
        Ok(self.roster.give(members.into_iter().collect())?)
    }

    /// The counters of this channel, and what it knows about each member.
    pub fn stats(&self) -> StatsSnapshot {
        let shared = &self.shared;
        let lingering = shared.tasks.losers();
        let mut stats = shared.stats.snapshot();
        stats.members = shared.members.stats(Instant::now());
        stats.lingering = lingering;
        stats
    }

    /// Replaces what the channel knows from [descriptors](crate::ReplicatedBuilder::descriptors). Use it if you learn them
    /// while you run, through reflection for example. Calls in progress are not affected.
    pub fn describe(&self, methods: Methods) {
        let mut known = self.shared.methods.write().unwrap_or_else(PoisonError::into_inner);
        if known.declared.shapes != methods {
            known.declared.shapes = methods;
            known.called.clear();
        }
    }

    /// Like [`describe`](Self::describe), for the types by which a quorum compares replies. It compares the bytes of
    /// replies whose type it does not know.
    pub fn describe_replies(&self, types: Types) {
        self.shared.methods.write().unwrap_or_else(PoisonError::into_inner).declared.types = Arc::new(types);
    }

    /// The paths of the methods of a service (`package.Service`) that may be sent more than once, because descriptors,
    /// [`idempotent`](crate::ReplicatedBuilder::idempotent) or the service config say so. They are sorted.
    pub fn idempotent_methods(&self, service: &str) -> Vec<String> {
        let declared = &self.shared.methods.read().unwrap_or_else(PoisonError::into_inner).declared;
        let of_wards = declared.shapes.of(service).filter(|(path, shape)| {
            !shape.client_streaming && self.shared.members.declared(path) != Declared::Nothing
        });
        let all = of_wards.map(|(path, _)| path.to_owned()).chain(declared.repeatable(service));
        Vec::from_iter(std::collections::BTreeSet::from_iter(all))
    }

    /// Whether one of the user's members is ready for a service, which is checked from now on. It waits a moment for first
    /// checks. `None` if these members get no calls to it, or if their health services do not know it.
    #[doc(hidden)]
    pub async fn health_of(&self, service: &str) -> Option<bool> {
        self.roster.health_of(service).await
    }

    /// Keeps the members that the directory has listed so far, whatever it says from now on.
    #[doc(hidden)]
    pub fn leave_directory(&self) {
        self.roster.has_left_directory.cancel();
    }

    /// What a later process needs to find the nodes without the directory. It is empty until they are known.
    #[doc(hidden)]
    pub fn directory_to_store(&self) -> watch::Receiver<v1::DirectoryView> {
        self.roster.to_store.subscribe()
    }

    /// Whether the directory has answered, and names have been looked up.
    #[doc(hidden)]
    pub fn knows_members(&self) -> bool {
        self.roster.source.borrow().seen
    }

    /// The most workers that a server of this service has shown.
    #[doc(hidden)]
    pub fn most_workers(&self, service: &str) -> usize {
        self.shared.members.most_workers(service)
    }

    /// Takes errors to the supervisor of the directory, like those of the channel itself. `None` without a directory.
    #[doc(hidden)]
    pub fn recorder(&self) -> Option<&Recorder> {
        self.errors.as_ref().map(|(_, recorder)| recorder)
    }

    /// Whether the descriptors say that the requests or the replies of a method are a stream.
    #[doc(hidden)]
    pub fn is_stream(&self, path: &str) -> bool {
        let known = self.shared.methods.read().unwrap_or_else(PoisonError::into_inner);
        known.declared.shapes.get(path).is_some_and(|shape| shape.streams())
    }

    /// Whether they say that of its replies.
    #[doc(hidden)]
    pub fn streams_replies(&self, path: &str) -> bool {
        let known = self.shared.methods.read().unwrap_or_else(PoisonError::into_inner);
        known.declared.shapes.get(path).is_some_and(|shape| shape.server_streaming)
    }

    /// Tells the supervisor of the directory how the calls of a proxy end. It replaces a report that has not been sent yet.
    #[doc(hidden)]
    pub fn report(&self, proxy: v1::Proxy) {
        if let Some((reports, _)) = &self.errors {
            reports.proxy.send_replace(Some(proxy));
        }
    }

    /// For the report of a proxy. It connects only to nodes that have not replied to their attempts since the last call of this.
    #[doc(hidden)]
    pub fn find_unreachable_nodes(&self) -> futures_util::future::BoxFuture<'_, Vec<v1::UnreachableNode>> {
        self.shared.members.find_unreachable_nodes()
    }

    /// Stops following the directory, cancels losing attempts that still run, and waits until they have
    /// ended. Clones of this channel keep working with the last known members. The connections close when the
    /// last clone and the last call are gone.
    ///
    /// First it waits up to 2 s for the channel's latest errors to reach the supervisor, so that their IDs can be looked up.
    pub async fn close(self) {
        if let Some((reports, _)) = &self.errors {
            reports.flush().await;
        }
        self.shared.tasks.close().await;
    }
}

impl fmt::Debug for Replicated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.members().borrow().clone();
        f.debug_struct("Replicated").field("members", &members).finish_non_exhaustive()
    }
}

impl Service<Request<Body>> for Replicated {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(observer) = context::observer() else { return self.send(request) };
        let is_stream = self.is_stream(request.uri().path());
        observer.observe(request, is_stream, &|request| self.send(request))
    }
}

impl Replicated {
    /// Like [`call`](Service::call), for a proxy, which observes its calls itself.
    #[doc(hidden)]
    pub fn send(&self, request: Request<Body>) -> Reply {
        self.send_recorded(request, None)
    }

    /// Like [`send`](Self::send). Passes the attempts to `record`.
    #[doc(hidden)]
    pub fn send_recorded(&self, mut request: Request<Body>, record: Option<Arc<dyn RecordCall>>) -> Reply {
        let now = Instant::now();
        let shared = self.shared.clone();
        let mut method = shared.method(request.uri().path());
        if let Some(safe) = &method.if_safe
            && HttpRequest::of(&request).is_some_and(|it| it.is_safe)
        {
            method = safe.clone();
        }
        let mut context =
            identify::context_of(&request, method.path.clone(), shared.settings.default_deadline, now);
        if let Some(timeout) = method.plan.timeout {
            context.deadline = context.deadline.min(now + timeout.min(NEVER));
        }
        if let Some(recorder) = self.recorder() {
            context.record_with(recorder);
        }
        let id = identify::assign_call_id(&mut request, &context);
        let checks = self.roster.first_checks(&method.path, now, context.remaining(now));
        let call = call::call(shared, method, request, context.into(), id, now, record);
        let Some(checks) = checks else { return call };
        Box::pin(async move {
            checks.await;
            call.await
        })
    }
}
