//! What the proxy does with a call.

use std::{future::ready, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use http::{HeaderMap, HeaderValue, Request, Response};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};
use tonic_health::pb::health_server::SERVICE_NAME as HEALTH;
use wardkeep_client::{Replicated, ReplicatedBuilder, Winner};
use wardkeep_node::outgoing::{CopyCalls, way_out::Owner};
use wardkeep_process::PROXY_VARIABLE;
use wardkeep_proto::{
    Error, Kind,
    attempt::Entrance,
    context::ServedBy,
    error::Code,
    headers,
    identity::Role,
    outgoing::Observer as _,
    patterns::ANY_SERVICE,
    protocol::http::{message::HttpRequest, ward_of},
    tls::Caller,
    v1,
};
use wardkeep_server::{
    access::{Allowed, Denied},
    boxed_service::{BoxedService, Serve},
    peer::{Peer, user_name},
    redact::hide_details_of_nodes,
    well_formed::{self, Place, refuse, service_of, unbegun},
};

use super::{
    entrance,
    health::ProxyHealth,
    learn::{self, Known, Learner},
    public_ward::PublicWard,
    queues::Queues,
    reflection,
    requests::{Recording, Records},
};

type Reply = BoxFuture<'static, Response<Body>>;

/// The proxy's name in errors.
pub(super) const NAME: &str = "proxy";

/// Why a call is not passed on.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("this proxy does not serve {0:.200}; see its option --service")]
    NotServed(String),
    #[error("no node offers {0:.200} at the moment")]
    Gone(String),
    #[error("only {user} and root may use the {PROXY_VARIABLE} of ward {ward}")]
    NotOwner { ward: Arc<str>, user: String },
    #[error("{PROXY_VARIABLE} leads only to wards; to call {0:.200}, connect to the supervisor")]
    ControlPlane(String),
}

impl Kind for Refusal {
    fn domain(&self) -> &'static str {
        "wardkeep.proxy"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Gone(_) => "NO_NODE",
            Self::NotServed(_) | Self::ControlPlane(_) => "NO_SUCH_SERVICE",
            Self::NotOwner { .. } => "NOT_ALLOWED",
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::Gone(_) => Code::Unavailable,
            Self::NotServed(_) | Self::ControlPlane(_) => Code::Unimplemented,
            Self::NotOwner { .. } => Code::PermissionDenied,
        }
    }

    fn user_message(&self) -> String {
        self.to_string()
    }

    fn retry_after(&self) -> Option<Duration> {
        matches!(self, Self::Gone(_)).then_some(Duration::from_secs(1))
    }
}

pub(super) struct Router {
    place: Place,
    pub(super) channel: Replicated,
    health: BoxedService,
    /// Serves `Health/List`.
    health_list: BoxedService,
    /// Makes channels to single members.
    connector: ReplicatedBuilder,
    known: watch::Receiver<Known>,
    /// Empty: all.
    services: Vec<String>,
    standalone: Standalone,
    queues: Queues,
}

/// What only a proxy with a process of its own has.
#[derive(Default)]
pub(super) struct Standalone {
    /// Whether nodes let it call on behalf of others.
    pub(super) is_shared: bool,
    /// Set if it is the [entrance] of `wardkeep up`.
    pub(super) entrance: Option<Entrance>,
    /// Set for an entrance beyond loopback without `services`.
    pub(super) public_ward: Option<PublicWard>,
    pub(super) has_tls: bool,
    /// Counts its calls for the supervisor, if it has one.
    pub(super) calls: Option<Arc<CopyCalls>>,
    pub(super) records: Option<Arc<Records>>,
}

impl Router {
    /// Health checks fail once `stop` is cancelled.
    pub(super) fn new(
        learner: &Learner,
        standalone: Standalone,
        queues: Queues,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            place: Place::of_proxy(ServedBy::new(NAME, "", 0), learner.channel.recorder().cloned()),
            channel: learner.channel.clone(),
            health: ProxyHealth::service(learner, stop),
            health_list: Arc::new(learner.health.clone()),
            connector: learner.connector.clone(),
            known: learner.known.subscribe(),
            services: learner.services.clone(),
            standalone,
            queues,
        })
    }

    /// `calls` are those of the container that calls, if that is a copy of a ward.
    pub(super) fn call(self: &Arc<Self>, request: Request<Body>, calls: Option<&Arc<CopyCalls>>) -> Reply {
        let hides_details = self.standalone.entrance.is_some() && entrance::is_stranger(&request);
        let reply = self.route(request, calls.or(self.standalone.calls.as_ref()));
        if hides_details { reply.map(hide_details_of_nodes).boxed() } else { reply }
    }

    /// For callers from which somebody else hides the details of errors.
    pub(super) fn call_with_details(self: &Arc<Self>, request: Request<Body>) -> Reply {
        self.route(request, self.standalone.calls.as_ref())
    }

    /// For a call that has arrived at the way out of a program.
    pub(super) fn call_for(self: &Arc<Self>, owner: &Owner, mut request: Request<Body>) -> Reply {
        let peer = request.extensions().get().copied();
        if let Err(refusal) = self.admit_owner(owner, peer.as_ref(), request.headers_mut()) {
            return ready(unbegun(refusal.to_untrusted_status(NAME).into_http())).boxed();
        }
        if service_of(&request).starts_with("wardkeep.v1.") {
            let refusal = Refusal::ControlPlane(service_of(&request).to_owned());
            return ready(self.place.refuse(refusal, "", &request)).boxed();
        }
        self.route(request, Some(&owner.calls))
    }

    /// Checks that a caller may use the way out of a program, and says in the `headers` of its call whose that is.
    pub(super) fn admit_owner(
        &self,
        owner: &Owner,
        peer: Option<&Peer>,
        headers: &mut HeaderMap,
    ) -> Result<(), Error> {
        if !matches!(peer, Some(Peer::User(user)) if *user == 0 || *user == owner.user) {
            let refusal =
                Error::from(Refusal::NotOwner { ward: owner.ward.clone(), user: user_name(owner.user) })
                    .at(NAME, "", 0);
            self.place.error_buffer.write_limited(&owner.ward, &refusal);
            return Err(refusal);
        }
        if owner.is_other_user {
            headers.insert(headers::OTHER_USER, HeaderValue::from_static("1"));
        }
        Ok(())
    }

    /// The most workers that a server for the calls with this path has shown.
    pub(super) fn most_workers(&self, path: &str) -> usize {
        self.channel.most_workers(wardkeep_proto::protocol::service_of(path))
    }

    pub(super) fn record_http(&self, request: &mut Request<Body>) -> Recording {
        self.standalone.records.as_ref().map_or_default(|it| it.begin_http(request))
    }

    /// Sends the call that carries an HTTP request. `calls` are those of the program that makes it.
    pub(super) fn send_http(
        &self,
        mut call: Request<Body>,
        request: Arc<HttpRequest>,
        calls: Option<&Arc<CopyCalls>>,
        recording: &Recording,
    ) -> impl Future<Output = Response<Body>> + use<> {
        if self.standalone.entrance.is_some() {
            entrance::identify(&mut call);
        }
        self.forget_connection(&mut call);
        call.extensions_mut().insert(request);

        let send = |call| self.queues.send(&self.channel, call, recording);
        let reply = match calls.or(self.standalone.calls.as_ref()) {
            Some(calls) => calls.clone().observe(call, false, &send),
            None => send(call),
        };
        reply.unwrap_or_else(Status::into_http)
    }

    /// Members must not take the caller's connection for ours.
    fn forget_connection(&self, call: &mut Request<Body>) {
        call.extensions_mut().clear();
        if let Some(entrance) = self.standalone.entrance {
            call.extensions_mut().insert(entrance);
        }
    }

    /// The error with which an HTTP request has been refused. It is logged and stored.
    pub(super) fn error_of(&self, mut refusal: Response<Body>) -> Error {
        let error = self.place.check(refusal.headers_mut());
        error.unwrap_or_else(|| {
            self.record(Error::from_status(&Status::internal("the node's answer has no HTTP reply")))
        })
    }

    /// Logs and stores an error that has arisen here.
    pub(super) fn record(&self, error: Error) -> Error {
        let error = error.at(NAME, "", 0);
        self.place.error_buffer.write(&error);
        error
    }

    fn route(self: &Arc<Self>, mut request: Request<Body>, calls: Option<&Arc<CopyCalls>>) -> Reply {
        let own = match service_of(&request) {
            HEALTH if request.uri().path().ends_with("/List") => Some(self.health_list.clone()),
            HEALTH => Some(self.health.clone()),
            service => self.known.borrow().reflection.get(service).cloned(),
        };
        let recording = match (&own, &self.standalone.records) {
            (None, Some(records)) => records.begin_grpc(&mut request),
            _ => Recording::default(),
        };
        if let Err(denied) = self.identify(&mut request, own.is_some()) {
            let reply = unbegun(denied.status(NAME, &self.place.error_buffer).into_http());
            return ready(recording.grpc_reply(reply)).boxed();
        }
        if own.is_some() && service_of(&request) != HEALTH {
            let members = self.channel.members().borrow().clone();
            let backends = reflection::backends(&members, &self.services, &self.connector, request.headers());
            request.extensions_mut().insert(backends);
        }
        if let Some(service) = own {
            return well_formed::serve(self.place.clone(), &*service, request);
        }
        let forward = |request| {
            well_formed::serve(self.place.clone(), &Forward(self.clone(), recording.clone()), request)
        };
        let Some(calls) = calls else {
            return forward(request).map(|reply| recording.grpc_reply(reply)).boxed();
        };
        let (router, is_stream) = (self.clone(), self.channel.is_stream(request.uri().path()));
        let reply = calls.clone().observe(request, is_stream, &|request| forward(request).map(Ok).boxed());
        // The node has ended the call.
        let ended = move |status: Status| {
            let mut reply = status.into_http();
            router.place.check(reply.headers_mut());
            reply
        };
        reply.unwrap_or_else(ended).map(|reply| recording.grpc_reply(reply)).boxed()
    }

    /// Checks a caller who needs a certificate, and names it to the nodes.
    fn identify(&self, request: &mut Request<Body>, is_for_us: bool) -> Result<(), Denied> {
        for name in [
            headers::ON_BEHALF_OF,
            headers::CALLER,
            headers::CALLER_IS_UP,
            headers::DELIVERY,
            headers::DETACHED,
            headers::TIED,
            headers::SESSION,
        ] {
            headers::remove_header(request.headers_mut(), &name);
        }
        if self.standalone.entrance.is_some() && !is_for_us {
            entrance::identify(request);
            return Ok(());
        }
        if self.standalone.entrance.is_some() && self.standalone.has_tls {
            entrance::mark_if_foreign(request);
        }
        let Some(caller) = request.extensions().get::<Caller>() else { return Ok(()) };
        if is_for_us {
            return Allowed::of(request.uri().path()).check(caller, request);
        }
        Allowed::Roles(&[Role::Client]).check(caller, request)?;
        let Some(identity) = caller.identity() else { return Ok(()) };
        let Some(name) = identity.uri().parse().ok().filter(|_| self.standalone.is_shared) else {
            return Err(Denied::known(
                identity,
                request.uri().path(),
                "to serve others, a proxy needs the role proxy",
            ));
        };
        request.headers_mut().insert(headers::ON_BEHALF_OF, name);
        Ok(())
    }

    /// Finds out whether calls to a service can be passed on.
    async fn admit(&self, service: &str) -> Result<(), Refusal> {
        let is_listed = self.services.iter().any(|listed| listed == service);
        if !is_listed && !self.services.is_empty()
            || [v1::replica_server::SERVICE_NAME, v1::offers_server::SERVICE_NAME].contains(&service)
            // Only the proxy makes envelopes. A caller's own could have any host and any headers.
            || ward_of(service).is_some()
            || self.standalone.entrance.is_some() && service.starts_with("wardkeep.v1.")
        {
            return Err(Refusal::NotServed(service.to_owned()));
        }
        learn::until_settled(&self.known, service).await;
        if let Some(public) = &self.standalone.public_ward
            && public.excludes(service, &self.channel.members().borrow())
        {
            return Err(Refusal::NotServed(service.to_owned()));
        }

        let known = self.known.borrow();
        let is_taken =
            known.takes_any_service || known.services.get(ANY_SERVICE).is_some_and(|it| it.is_offered);
        match known.services.get(service) {
            Some(seen) if !seen.is_offered && !is_taken => Err(Refusal::Gone(service.to_owned())),
            // If it was never offered, the nodes know whether it may be starting, and the channel why there are no nodes.
            _ => Ok(()),
        }
    }
}

/// Marks the values that a server may fail to parse as sensitive, which keeps them out of HPACK's table. All callers share
/// that table, and if grpcio finds a bad value in it, it fails each later call with a header of the same name.
fn keep_out_of_header_table(headers: &mut HeaderMap) {
    for (name, value) in headers {
        let is_harmless = match name.as_str() {
            "te" => value == "trailers",
            "content-type" => value == "application/grpc",
            "grpc-accept-encoding" => value.to_str().is_ok(),
            name => !name.starts_with("grpc-") && !name.ends_with("-bin") && value.to_str().is_ok(),
        };
        if !is_harmless {
            value.set_sensitive(true);
        }
    }
}

/// Passes a call on to the nodes.
struct Forward(Arc<Router>, Recording);

impl Serve for Forward {
    fn serve(&self, mut request: Request<Body>) -> Reply {
        let router = self.0.clone();
        let recording = self.1.clone();
        Box::pin(async move {
            let service = service_of(&request);
            if let Err(refusal) = router.admit(service).await {
                return unbegun(refuse(refusal.into()));
            }
            router.forget_connection(&mut request);
            keep_out_of_header_table(request.headers_mut());
            let mut reply = router
                .queues
                .send(&router.channel, request, &recording)
                .await
                .unwrap_or_else(Status::into_http);
            let attempts = reply.extensions().get::<Winner>().map(|winner| winner.attempts);
            reply.headers_mut().extend(attempts.map(|attempts| (headers::ATTEMPTS, attempts.into())));
            reply
        })
    }
}
