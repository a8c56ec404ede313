//! A tower layer that gives any gRPC channel the error handling of this crate, without replication.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use http::{Request, Response};
use tokio::time::{Instant, timeout_at};
use tonic::{Status, body::Body};
use tower::{Layer, Service};
use wardkeep_balance::race::Outcome;
use wardkeep_proto::{
    Error,
    causes::find,
    context::{self, RequestContext},
    framing::Framing,
    headers::{GRPC_ACCEPT_ENCODING, GRPC_STATUS},
};
use wardkeep_transport::{
    AttemptError, CallError,
    call::{PassThrough, body, identify, outcome},
    connection::{BoxError, BoxFuture, Peer, peer},
    originated_here,
};

/// A layer that turns every failure of a channel into one well-formed error, whether it is in headers, in
/// trailers, in the middle of a stream or on the connection. Each call also tells the server its request ID,
/// the time that is left if there is a deadline, and the nodes that the request has passed.
///
/// Use it for channels that are not [`Replicated`](crate::Replicated), which does all this by itself:
///
/// ```
/// use tower::Layer as _;
/// use wardkeep_client::{WellFormedLayer, endpoint};
/// use wardkeep_proto::{Error, v1::{GetFleetRequest, operator_client::OperatorClient}};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Error> {
/// let uri = "http://127.0.0.1:9";
/// let channel = WellFormedLayer::of(uri).layer(endpoint(uri)?.connect_lazy());
/// let status = OperatorClient::new(channel).get_fleet(GetFleetRequest {}).await.unwrap_err();
/// let error = Error::from_status(&status);
/// assert_eq!(error.reason(), "CONNECT_FAILED");
/// assert!(error.what().starts_with("http://127.0.0.1:9: could not connect"));
/// # Ok(())
/// # }
/// ```
///
/// The layer cannot see errors that tonic makes above it. If a message cannot be decoded, or is larger than
/// the client's limit, you get a bare status from tonic.
#[must_use]
#[derive(Clone, Debug)]
pub struct WellFormedLayer {
    peer: Arc<Peer>,
    quiet: bool,
    default_deadline: Option<Duration>,
}

impl WellFormedLayer {
    /// Creates a layer for a channel to this address. The address appears in errors.
    pub fn of(uri: impl Into<String>) -> Self {
        let uri = uri.into();
        let peer = Arc::new(Peer { name: uri.clone(), uri, trusted: true });
        Self { peer, quiet: false, default_deadline: None }
    }

    /// Does not trust the server's errors. See [`Member::trusted`](crate::Member::trusted).
    pub fn untrusted(mut self) -> Self {
        Arc::make_mut(&mut self.peer).trusted = false;
        self
    }

    /// Logs only malformed errors. Use this if the caller logs all other failures itself.
    pub(crate) fn quiet(mut self) -> Self {
        self.quiet = true;
        self
    }

    /// Sets the deadline of calls that have none, neither their own nor that of a request being served. By
    /// default such calls have no deadline.
    ///
    /// The deadline covers the whole call, including a streaming reply. Calls that should last longer must
    /// set their own `grpc-timeout`.
    pub fn default_deadline(mut self, deadline: Duration) -> Self {
        self.default_deadline = Some(deadline);
        self
    }

    /// Logs an error, and turns it into a status.
    fn status(&self, error: impl Into<Error>) -> Status {
        let error = error.into();
        self.log(&error);
        error.into()
    }

    fn log(&self, error: &Error) {
        if !self.quiet || error.is_malformed() {
            error.log();
        }
    }
}

impl<S> Layer<S> for WellFormedLayer {
    type Service = WellFormedChannel<S>;

    fn layer(&self, inner: S) -> Self::Service {
        WellFormedChannel { inner, layer: self.clone() }
    }
}

/// The channel that [`WellFormedLayer`] makes.
#[derive(Clone)]
pub struct WellFormedChannel<S> {
    inner: S,
    layer: WellFormedLayer,
}

impl<S> fmt::Debug for WellFormedChannel<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WellFormedChannel").field("peer", &self.layer.peer).finish_non_exhaustive()
    }
}

impl<S, B> Service<Request<Body>> for WellFormedChannel<S>
where
    S: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send + 'static>,
    B: http_body::Body<Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let layer = &self.layer;
        let ready = self.inner.poll_ready(cx);
        ready.map_err(|error| layer.status(no_reply_error(&layer.peer, error.into(), None)))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let (now, layer) = (Instant::now(), self.layer.clone());
        let context = Arc::new(identify::context_of(
            &request,
            request.uri().path().into(),
            layer.default_deadline,
            now,
        ));
        context.write(request.headers_mut(), now);
        let accepted = request.headers().get(GRPC_ACCEPT_ENCODING).cloned();
        let allowed = context.remaining(now);
        // Errors that are made from here on get this request's ID.
        let sent = context::sync_scope(context.clone(), || self.inner.call(request));
        Box::pin(context::scope(context.clone(), async move {
            let Ok(sent) = timeout_at(context.deadline, sent).await else {
                let method = context.method.to_string();
                let late = CallError::Deadline { method, allowed, attempts: Vec::new() };
                return Err(late.for_sent_once().into_error().into());
            };
            let reply = sent.map_err(|error| {
                layer.status(no_reply_error(&layer.peer, error.into(), Some(&context.method)))
            })?;
            let accepted = accepted.as_ref().and_then(|text| text.to_str().ok());
            layer.check_reply(reply.map(body), accepted, context, allowed)
        }))
    }
}

impl WellFormedLayer {
    fn check_reply(
        &self,
        reply: Response<Body>,
        accepted: Option<&str>,
        context: Arc<RequestContext>,
        allowed: Duration,
    ) -> Result<Response<Body>, Status> {
        let peer = &self.peer;
        let (mut head, body) = reply.into_parts();
        if head.headers.contains_key(GRPC_STATUS) {
            match peer.failure(&mut head.headers, false) {
                Some(failure) if peer::is_timeout(&failure) => {
                    return Err(self.status(AttemptError::TimedOut { uri: peer.uri.clone() }));
                }
                Some(failure) if originated_here(&failure) => self.log(&failure),
                _ => {}
            }
            return Ok(Response::from_parts(head, Body::empty()));
        }
        peer.check_head(&mut head, accepted).map_err(|error| self.status(error))?;
        let seen = Framing::of(&head.headers);
        let body = PassThrough::new(Default::default(), body, seen, peer.clone(), context, allowed);
        Ok(Response::from_parts(head, Body::new(body)))
    }
}

/// The error of a call that got no reply. If a lower layer returned a status, that is used. `sent` is the
/// method if the request may have been sent.
fn no_reply_error(peer: &Peer, error: BoxError, sent: Option<&str>) -> Error {
    if let Some(status) = find::<Status>(&*error) {
        return Error::from_status(status);
    }
    let unprocessed = outcome::loss(&*error) == Outcome::Broken { unprocessed: true };
    match (outcome::transport_error(peer, &*error), sent) {
        // This layer does not know which methods may be repeated, so it assumes that this one may not.
        (AttemptError::Transport { uri, cause }, Some(method)) if !unprocessed => {
            let (method, node) = (method.to_owned(), peer.name.clone());
            CallError::ReplyBroken { method, node, uri, cause }.for_sent_once().into()
        }
        (why, _) => why.into(),
    }
}
