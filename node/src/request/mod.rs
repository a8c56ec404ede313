//! The path of a call through a node.
//!
//! Read this file from top to bottom: the numbered steps run in that order. [`Router::call`] finds the ward,
//! and [`serve`] runs the call in the ward's current incarnation.

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod arrival;
pub(crate) mod audience;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod dedupe;
pub(crate) mod early_headers;
mod envelope;
pub(crate) mod handler;
pub(crate) mod isolated;
mod layers;
pub(crate) mod outcome;
pub(crate) mod routes;
pub(crate) mod shadowed;

pub use self::audience::*;
pub(crate) use self::{arrival::Arrived, body::*, call::*, routes::*};

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use arc_swap::{ArcSwap, ArcSwapOption};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Map, ready},
};
use http::{Request, Response};
use tonic::body::Body;
use tower::{Service, service_fn, util::BoxCloneSyncService};
use wardkeep_proto::{
    attempt::{LocalAttempt, LocalNode},
    headers,
    protocol::http::{is_http, message::HttpRequest},
    v1,
};
use wardkeep_server::{
    boxed_service::BoxedService,
    peer::Peer,
    redact::hide_details,
    well_formed::{self, Place, service_of},
};

use crate::{
    attempts::AttemptRegistry,
    error::NodeError,
    overload::{ConfiguredLimits, Entry, TenantTable},
    request::{admission::Rejection, arrival::Registered, dedupe::Detached, shadowed::Shadowed},
    ward::{Live, ReplyCache, Route},
};

/// The service behind a node's listener. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Router(Arc<Routing>);

/// All service wards of a node, as one tower service.
pub(crate) type Wards = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// Wraps the service wards in one layer.
pub(crate) type NodeLayer = Box<dyn FnOnce(Wards) -> Wards + Send>;

/// What a [`Router`] knows.
#[derive(Clone)]
pub(crate) struct Routing {
    pub(crate) place: Place,
    pub(crate) routes: Arc<ArcSwap<Targets>>,
    pub(crate) draining: Arc<AtomicBool>,
    /// Set while a deploy tries this node, which is drained until then.
    pub(crate) shadowed: Arc<ArcSwapOption<v1::TrialOrder>>,
    pub(crate) audience: Audience,
    pub(crate) calls: Arc<AttemptRegistry>,
    pub(crate) limits: Arc<ConfiguredLimits>,
    /// All service wards behind the tower layers of the node's owner; `None` if there are no layers.
    pub(crate) layered: Option<BoxedService>,
}

impl Service<Request<Body>> for Router {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future =
        Map<BoxFuture<'static, Response<Body>>, fn(Response<Body>) -> Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    /// 1. Denies the call if its caller has no right to it. For untrusted callers, removes internal headers from
    ///    the request, and the details of errors from the reply.
    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // The reply to a job goes to the supervisor, so this comes before `delegate`.
        let audience = self.0.audience.of(request.extensions().get());
        let (routes, place) = (self.0.routes.load(), &self.0.place);
        let service = service_of(&request);
        let target = routes.get(service).or_else(|| fallback(&routes, service));
        if self.0.draining.load(Relaxed)
            && let Some(order) = &*self.0.shadowed.load()
        {
            shadowed::mark(&mut request, target, order);
        }
        access::delegate(&mut request);
        if let Err(mut denied) = access::check(&request, target, &self.0.limits) {
            denied.hides_details |= audience == Audience::Untrusted;
            let status = denied.status(&place.served_by.node, &place.error_buffer);
            return ready(well_formed::unbegun(status.into_http())).boxed().map(Ok);
        }
        match audience {
            Audience::Trusted => self.0.route(target, request).map(Ok as fn(_) -> _),
            Audience::Untrusted => {
                let node = self.0.place.served_by.node.clone();
                // Only our own programs may say which way a request has come, how important it
                // is, and for whom it is made.
                request.headers_mut().remove(headers::HOPS);
                request.headers_mut().remove(headers::PRIORITY);
                request.headers_mut().remove(headers::ALLOWANCE);
                // Those who ask for an earlier call must not begin a new one instead.
                if Detached::of(request.headers()) == Some(Detached::Run) {
                    request.headers_mut().remove(headers::DETACHED);
                }
                if let Some(tenants) = &*self.0.limits.tenants() {
                    request.headers_mut().remove(&tenants.header);
                }
                let redacted = self.0.route(target, request).map(|answer| hide_details(answer, node));
                (Box::pin(redacted) as BoxFuture<'static, _>).map(Ok)
            }
        }
    }
}

impl LocalNode for Router {
    /// Most calls of an entrance are a stranger's, to a ward that is open to all. They begin at step 3.
    fn serve(
        &self,
        mut request: Request<Body>,
        attempt: Option<LocalAttempt<'_>>,
    ) -> BoxFuture<'static, Response<Body>> {
        let routing = &*self.0;
        if let Some(attempt) = attempt {
            if routing.audience == Audience::Trusted
                && routing.layered.is_none()
                && let Some(entrance) = attempt.entrance
                && let Some(RouteTarget::Ward(route)) = routing.routes.load().get(service_of(&request))
                && access::is_open_to_all(&request, entrance, route, &routing.limits)
            {
                return routing.call_ward(route, Arrived::local(&request, attempt), request);
            }
            attempt.write(request.headers_mut());
        }
        request.extensions_mut().insert(Peer::User(nix::unistd::geteuid().as_raw()));
        Box::pin(self.clone().call(request).map(|Ok(reply)| reply))
    }
}

impl Routing {
    /// 2. Passes the call to its target: a ward, or a service of the node itself (health, reflection,
    ///    withdrawals).
    //
    // Not an `async fn`: its future would reserve space for the request at every level of nesting.
    fn route(
        &self,
        target: Option<&RouteTarget>,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        match target {
            Some(RouteTarget::BuiltIn(service)) => {
                well_formed::serve(self.place.clone(), &**service, request)
            }
            Some(RouteTarget::Ward(route)) => match &self.layered {
                Some(layered) => layers::serve(self.place.clone(), layered, request),
                None => self.call_ward(route, Arrived::read(&request), request),
            },
            None => Box::pin(ready(self.place.no_such_service(&request))),
        }
    }

    /// 3. Refuses the call if the node is draining or the ward is not running, and a hedge if the ward has no room.
    ///    Clients then try another node.
    fn call_ward(
        &self,
        route: &Route,
        arrived: Arrived,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        // A call that only asks for the reply of an earlier one begins no work.
        let is_join = || Detached::of(request.headers()) == Some(Detached::Join);
        let is_shadowed = || request.extensions().get::<Shadowed>().is_some();
        let refusal = if self.draining.load(Relaxed) && !is_join() && !is_shadowed() {
            NodeError::Draining(self.place.served_by.node.to_string())
        } else if let Some(live) = route.current.load_full() {
            if let Some(refusal) = admission::refuse_hedge(&live, &arrived) {
                return Box::pin(ready(refusal));
            }
            let tenants = self.limits.tenants();
            if HttpRequest::of(&request).is_none() && is_http(request.uri().path()) {
                let calls = self.calls.clone();
                return Box::pin(envelope::serve(live, calls, tenants.clone(), arrived, request));
            }
            return serve(live, &self.calls, tenants.as_deref(), arrived, request);
        } else {
            NodeError::WardNotRunning { ward: route.ward.to_string(), state: "not running" }
        };
        Box::pin(ready(self.place.refuse(refusal, &route.ward, &request)))
    }
}

/// Runs a call in a running incarnation: steps 4 to 7.
//
// Not an `async fn`, so that the ward knows at once of each call that arrives, and not only when its task gets a
// turn. An overloaded ward would otherwise not notice that many are waiting for one.
pub(crate) fn serve(
    live: Arc<Live>,
    calls: &Arc<AttemptRegistry>,
    tenants: Option<&TenantTable>,
    arrived: Arrived,
    request: Request<Body>,
) -> BoxFuture<'static, Response<Body>> {
    // 4. From here on a stop of the ward waits for the call, and clients can withdraw it.
    let registered = arrived.register(live, calls, &request);
    admit_and_run(registered, calls, tenants, request)
}

/// Steps 5 to 7.
fn admit_and_run(
    Registered { call, registration, id }: Registered,
    calls: &Arc<AttemptRegistry>,
    tenants: Option<&TenantTable>,
    mut request: Request<Body>,
) -> BoxFuture<'static, Response<Body>> {
    let now = call.timing.arrived;
    let detached = Detached::of(request.headers());
    let is_join = detached == Some(Detached::Join);
    if is_join && id.is_none() {
        let unknown = NodeError::NothingToJoin { method: call.context().method.to_string() };
        return Box::pin(ready(call.fail(unknown.into())));
    }
    // The run that is joined counts already.
    if let Some(tenants) = tenants.filter(|_| !is_join) {
        if tenants.header == headers::CALLER {
            let name = call.parts.caller.as_ref().and_then(|caller| caller.to_string().parse().ok());
            request.headers_mut().remove(headers::CALLER);
            request.headers_mut().extend(name.map(|name| (headers::CALLER, name)));
        }
        let of_http = HttpRequest::of(&request).map(|it| &it.headers);
        let named_in =
            of_http.filter(|it| tenants.header != headers::CALLER && it.contains_key(&tenants.header));
        match tenants.enter(named_in.unwrap_or(request.headers()), now) {
            Ok(entered) => _ = call.tenant.set(Arc::new(entered)),
            Err(over) => return Box::pin(ready(call.reject(Rejection::OverLimit(over)))),
        }
    }

    // 5. If the ward deduplicates this method, a repeated call gets the reply of the first attempt.
    let record = &call.live.record;
    let cache = record
        .reply_cache
        .as_ref()
        .filter(|_| record.method(&call.context().method).is_some_and(ReplyCache::covers));
    let detached = detached.map(|detached| (detached, calls.clone()));
    let cache =
        cache.or_else(|| detached.as_ref().map(|_| record.detached.get_or_init(ReplyCache::of_detached)));
    if let Some((cache, id)) = cache.cloned().zip(id) {
        return Box::pin(dedupe::serve(cache, call, id, detached, registration, request));
    }

    // 6. The ward admits the call, lets it wait, or refuses it because it is overloaded.
    let entry = match call.arrive(now) {
        Some(Entry::Refused(full)) => return Box::pin(ready(call.reject(Rejection::Full(full)))),
        entry => entry,
    };
    Box::pin(run(call, entry, registration, request))
}

#[expect(clippy::manual_async_fn, reason = "the future of an `async fn` has space for each argument twice")]
fn run(
    call: Arc<Call>,
    entry: Option<Entry>,
    registration: Registration,
    request: Request<Body>,
) -> impl Future<Output = Response<Body>> {
    async move {
        let permit = match call.admit(entry).await {
            Ok(permit) => permit,
            Err(rejection) => return call.reject(rejection),
        };

        // 7. The handler runs until it answers, the deadline passes, the caller disconnects or the ward is
        //    stopped.
        //    `handler` makes its errors well-formed. `body` applies the same limits to the reply, up to its last
        //    byte.
        if let Some(layered) = &call.layered {
            // It has a task of its own already.
            if call.is_tied() || call.live.isolated {
                layered.begin(&call);
                layered.watched().await;
            }
            call.handle(permit, registration, request).await
        } else if call.is_tied() {
            // The caller sent the request to several nodes, and needs to know as soon as one of them begins. The
            // handler makes progress, and ends at its deadline, even if the caller does not read.
            let answer = isolated::serve(call.clone(), permit, registration, request);
            early_headers::respond(call, answer)
        } else if call.live.isolated {
            // The ward has a stall timeout. The caller must get an answer even if the handler blocks its thread.
            Box::pin(isolated::serve(call, permit, registration, request)).await
        } else {
            call.handle(permit, registration, request).await
        }
    }
}

impl Routing {
    /// Puts the service wards behind layers, of which the first is the outermost.
    pub(crate) fn behind(mut self, layers: Vec<NodeLayer>, audience: Audience) -> Router {
        if !layers.is_empty() {
            // This copy has no layers yet, so behind the last layer it calls the wards directly. It trusts
            // its callers, because the layers and the log see errors in full.
            let wards = Router(Arc::new(self.clone()));
            let wards = Wards::new(service_fn(move |request| layers::call_wards(wards.clone(), request)));
            self.layered = Some(Arc::new(layers.into_iter().rfold(wards, |wards, layer| layer(wards))));
        }
        Router(Arc::new(Self { audience, ..self }))
    }
}
