//! Wraps services that are not part of a ward. Calls get their context and trace, panics are contained,
//! deadlines are enforced, and no malformed error leaves the process.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Frame, SizeHint};
use tokio::time::Instant;
use tonic::{Status, body::Body, server::NamedService};
use tower::{Layer, Service};
use tracing::Instrument as _;
use wardkeep_proto::{
    Error, Kind,
    context::{self, Recorder, RequestContext, ServedBy},
    error::{Came, ERROR_ID_KEY, read_headers, write_headers},
    headers,
    outgoing::Observer,
    protocol,
    tls::Caller,
    trace,
};

use crate::{
    access::stranger,
    boxed_service::Serve,
    error::ServerError,
    error_buffer::ErrorBuffer,
    panics::{self, Contained},
};

/// A tower layer for a tonic server of your own, so that no malformed error leaves it. Errors get an ID and
/// are logged once, in full. Panics become errors. Calls that handlers make inherit the deadline and the
/// trace.
///
/// ```no_run
/// # extern crate wardkeep_server as wardkeep_node;
/// use tonic::transport::Server;
/// use wardkeep_node::WellFormedLayer;
/// # use tonic_health::pb::health_server::HealthServer as GreeterServer;
/// # type Greeter = tonic_health::server::HealthService;
///
/// # async fn example(greeter: Greeter) -> Result<(), tonic::transport::Error> {
/// Server::builder()
///     .layer(WellFormedLayer::new("greeter-1"))
///     .add_service(GreeterServer::new(greeter))
///     .serve("127.0.0.1:50051".parse().unwrap())
///     .await
/// # }
/// ```
///
/// A `Node` does all of this without the layer. The layer restarts nothing and counts nothing.
#[derive(Clone, Debug)]
pub struct WellFormedLayer(Place);

impl WellFormedLayer {
    /// Creates the layer. `name` is the name of the process in errors.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        panics::install_hook();
        Self(Place::new(ServedBy::new(name, "", 0), ErrorBuffer::log_only()))
    }
}

impl<S> Layer<S> for WellFormedLayer {
    type Service = WellFormed<S>;

    fn layer(&self, inner: S) -> WellFormed<S> {
        WellFormed { inner, place: self.0.clone() }
    }
}

/// A service under a [`WellFormedLayer`].
#[derive(Clone, Debug)]
pub struct WellFormed<S> {
    inner: S,
    place: Place,
}

impl<S: NamedService> NamedService for WellFormed<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Serve> Service<Request<Body>> for WellFormed<S> {
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        // Each call uses a clone of the service and waits for that one.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        serve(self.place.clone(), &self.inner, request).map(Ok).boxed()
    }
}

/// Where errors occur, and the buffer that stores them.
#[derive(Clone, Debug)]
pub struct Place {
    /// The ward, or a service of the node or supervisor itself.
    pub served_by: Arc<ServedBy>,
    /// Stores errors until they are sent to the supervisor.
    pub error_buffer: ErrorBuffer,
    /// Set while a caller without a valid certificate is served.
    stranger: Option<String>,
    /// Leaves the status of another server as it is, once a channel has given it an ID.
    is_proxy: bool,
}

impl Place {
    /// Creates it. Errors that are recorded while a request is served go to the same buffer.
    pub fn new(served_by: ServedBy, error_buffer: ErrorBuffer) -> Self {
        let ServedBy { node, ward, incarnation, .. } = &served_by;
        let recorder =
            error_buffer.stores().then(|| error_buffer.recorder(node.clone(), ward.clone(), *incarnation));
        let served_by = Arc::new(ServedBy { recorder, ..served_by });
        Self { served_by, error_buffer, stranger: None, is_proxy: false }
    }

    /// Creates it for a proxy. `recorder` is that of its channel.
    pub fn of_proxy(served_by: ServedBy, recorder: Option<Recorder>) -> Self {
        Self { is_proxy: true, ..Self::new(served_by, ErrorBuffer::passing_to(recorder)) }
    }

    /// Creates it for a ward. `observer` sees the calls that the ward makes while it serves a request.
    #[doc(hidden)]
    pub fn of_ward(served_by: ServedBy, error_buffer: ErrorBuffer, observer: Arc<dyn Observer>) -> Self {
        let mut place = Self::new(served_by, error_buffer);
        if let Some(served_by) = Arc::get_mut(&mut place.served_by) {
            served_by.recorder = served_by.recorder.take().map(|it| it.with_observer(observer));
        }
        place
    }

    fn write(&self, error: &Error) {
        match &self.stranger {
            Some(caller) => self.error_buffer.write_limited(caller, error),
            None => self.error_buffer.write(error),
        }
    }

    /// Makes sure that the error in these headers or trailers is well-formed.
    ///
    /// A status that carries no valid error of ours is replaced by an error made from it. If the error occurred
    /// here, its place is filled in, and it is logged in full and stored. An error that already has a place came
    /// from another node. It is passed on unchanged and logged in one line. Returns the error if there is one.
    pub fn check(&self, headers: &mut HeaderMap) -> Option<Error> {
        self.check_reply_with(headers, false, |error| error)
    }

    /// Like [`check`](Self::check). If the reply is that of a program, its exceptions are grouped by cause. `complete` can
    /// add to the error before it is stored.
    #[doc(hidden)]
    pub fn check_reply_with(
        &self,
        headers: &mut HeaderMap,
        of_program: bool,
        complete: impl FnOnce(Error) -> Error,
    ) -> Option<Error> {
        let (error, came) = read_headers(headers)?;
        let mut error = complete(error);
        if came == Came::Whole && !error.as_proto().node.is_empty() {
            error.log_passing();
            return Some(error);
        }
        if self.is_proxy && came != Came::Whole && headers.contains_key(ERROR_ID_KEY) {
            return Some(error);
        }
        if of_program && came == Came::Adopted {
            if let Some(route) = headers.remove(headers::ROUTE) {
                error = self.error_buffer.group_by_route(error, route.to_str().unwrap_or_default());
            }
            error = self.error_buffer.group_by_cause(error);
        }
        let ServedBy { node, ward, incarnation, .. } = &*self.served_by;
        let error = error.at(node, ward, *incarnation);
        self.write(&error);
        // Metadata that the handler added to the status is kept.
        write_headers(headers, error.clone());
        Some(error)
    }

    /// Refuses a call before it reaches a service. The refusal is logged, so that its ID can be looked up.
    #[track_caller]
    pub fn refuse(&self, refusal: impl Kind, ward: &str, request: &Request<Body>) -> Response<Body> {
        let (node, now) = (&self.served_by.node, Instant::now());
        let mut context = RequestContext::from_headers(request.uri().path(), request.headers(), now);
        context.enter(ServedBy::new(node.clone(), ward, 0), now);
        let error = context::sync_scope(context, || Error::from(refusal).at(node, ward, 0));
        self.error_buffer.write(&error);
        unbegun(refuse(error))
    }

    /// Refuses a call to a service that does not exist here.
    #[track_caller]
    pub fn no_such_service(&self, request: &Request<Body>) -> Response<Body> {
        let service = match service_of(request) {
            "" => request.uri().path(),
            service => service,
        };
        let node = self.served_by.node.to_string();
        let refusal = ServerError::NoSuchService { node, service: service.to_owned() };
        self.refuse(refusal, "", request)
    }
}

/// The full name of the service that a request is for. Empty if the path contains none.
pub fn service_of(request: &Request<Body>) -> &str {
    protocol::service_of(request.uri().path())
}

/// Creates the reply for a call that fails before it has a body.
pub fn refuse(error: Error) -> Response<Body> {
    Status::from(error).into_http()
}

/// Marks a refusal with the header that says that no work was begun.
pub fn unbegun(mut refusal: Response<Body>) -> Response<Body> {
    refusal.headers_mut().insert(headers::REFUSED, HeaderValue::from_static("1"));
    refusal
}

/// Serves a request with a service, and makes its errors well-formed.
pub fn serve(
    mut place: Place,
    service: &(impl Serve + ?Sized),
    request: Request<Body>,
) -> BoxFuture<'static, Response<Body>> {
    if let Some(Caller::Unknown(_)) = request.extensions().get() {
        place.stranger = Some(stranger(request.extensions()));
    }
    let (headers, now) = (request.headers(), Instant::now());
    let mut context = RequestContext::from_headers(request.uri().path(), headers, now);
    context.enter(place.served_by.clone(), now);
    let span = tracing::trace_span!(target: trace::CALLS, "call", otel.name = %context.method, otel.kind = "server",
        rpc.system = "grpc");
    trace::follow(&span, headers);
    let call = Call { place, context: Arc::new(context) };
    let answer = context::scope(call.context.clone(), Contained::new(service.serve(request)));
    let judged = async move {
        let answered = tokio::select! {
            biased;
            answered = answer => answered,
            () = call.context.expired() => Err(call.overdue()),
        };
        match answered {
            Ok(response) => {
                let (mut head, body) = response.into_parts();
                call.adopt(&mut head.headers);
                Response::from_parts(head, Body::new(Guarded { inner: body, call, over: false, limit: None }))
            }
            Err(error) => call.fail(error).into_http(),
        }
    };
    Box::pin(judged.instrument(span))
}

struct Call {
    place: Place,
    context: Arc<RequestContext>,
}

impl Call {
    fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        context::sync_scope(self.context.clone(), work)
    }

    fn adopt(&self, headers: &mut HeaderMap) {
        self.within(|| drop(self.place.check(headers)));
    }

    fn overdue(&self) -> Error {
        self.within(|| ServerError::DeadlineExceeded { method: self.context.method.to_string() }.into())
    }

    fn fail(&self, error: Error) -> Status {
        let error = error.at(&self.place.served_by.node, "", 0);
        self.place.write(&error);
        error.into()
    }
}

/// The body of a reply. It ends with a well-formed status, whatever happens in the middle.
struct Guarded {
    inner: Body,
    call: Call,
    over: bool,
    /// Completes at the deadline. Created only when the body has to wait for the first time.
    limit: Option<BoxFuture<'static, ()>>,
}

impl http_body::Body for Guarded {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.over {
            return Poll::Ready(None);
        }
        let inner = Pin::new(&mut this.inner);
        let error = match this.call.within(|| panics::contain(|| inner.poll_frame(cx))) {
            Ok(Poll::Ready(Some(Ok(mut frame)))) => {
                frame.trailers_mut().into_iter().for_each(|trailers| this.call.adopt(trailers));
                return Poll::Ready(Some(Ok(frame)));
            }
            Ok(Poll::Ready(Some(Err(status)))) => this.call.within(|| Error::from_status(&status)),
            Ok(Poll::Ready(None)) => return Poll::Ready(None),
            Ok(Poll::Pending) => {
                let context = this.call.context.clone();
                let limit = || Box::pin(async move { context.expired().await }) as BoxFuture<'static, ()>;
                ready!(this.limit.get_or_insert_with(limit).as_mut().poll(cx));
                this.call.overdue()
            }
            Err(panic) => panic,
        };
        this.over = true;
        let mut trailers = HeaderMap::new();
        // Our own header values are always valid.
        let _ = this.call.fail(error).add_header(&mut trailers);
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.over || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        panics::discard(std::mem::take(&mut self.inner));
    }
}
