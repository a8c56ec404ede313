//! Takes the request of an attempt to its member: a plain HTTP server, the node in this process, a channel of the user, or a gRPC server.

use std::{error::Error as _, pin::pin, sync::atomic::Ordering::Relaxed, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use tower::{Service as _, ServiceExt as _};
use tracing::Span;
use wardkeep_balance::AttemptPhase;
use wardkeep_proto::{
    attempt::{AttemptOptions, Entrance, LocalAttempt, LocalNode},
    context::RequestContext,
    headers::{AFFINITY, GRPC_ACCEPT_ENCODING, RETRY},
    protocol::http::envelope,
    trace,
};

use crate::{
    call::{AttemptOutcome, attempt::RunningAttempt, classify::broken_reply, lost},
    connection::{AnyChannel, BoxError, BoxFuture, FROZEN},
};

/// gRFC A6: the number of earlier attempts.
const PREVIOUS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");

impl RunningAttempt {
    /// Sends the request and waits for the head of the reply.
    pub(super) async fn send(
        &self,
        context: &RequestContext,
        span: &Span,
    ) -> Result<Response<Body>, AttemptOutcome> {
        let template = &self.call.template;
        if let Some(node) = &self.link.local_node {
            return Ok(self.send_to_local_node(&**node, context, span).await);
        }
        if let (Some(server), Some(request)) = (&self.link.http_server, &template.http) {
            self.note_head_sent();
            let on_resend = || _ = self.progress.resent_at.set(Instant::now());
            let sent =
                server.send(request, &template.parts, template.body(self.progress.clone()), &on_resend);
            return sent.await.map_err(|error| self.without_reply(&error));
        }

        // Built when it can be sent, so that its `grpc-timeout` is right.
        let request = || self.request_for_wire(context, span);
        match &self.link.custom {
            Some(channel) => Box::pin(self.send_over(channel.clone(), request))
                .await?
                .map_err(|error| self.without_reply(&error)),
            None if self.call.rules.session.is_some() && self.link.is_node() => {
                Box::pin(self.send_for_session(request)).await
            }
            None => self.send_on_connection(request).await,
        }
    }

    /// A session gets no hedge. So a request that changes nothing leaves a dead node by itself, as the session's next request would.
    async fn send_for_session(
        &self,
        request: impl FnOnce() -> Request<Body>,
    ) -> Result<Response<Body>, AttemptOutcome> {
        let may_leave = self.call.rules.repeatable && !self.call.rules.is_sequential;
        tokio::select! {
            biased;
            reply = self.send_on_connection(request) => reply,
            error = self.link.until_dead(), if may_leave => Err(lost(&self.link.peer, &error)),
        }
    }

    fn send_to_local_node(
        &self,
        node: &dyn LocalNode,
        context: &RequestContext,
        span: &Span,
    ) -> BoxFuture<Response<Body>> {
        let mut request = self.request(span);
        match &self.call.template.http {
            Some(http) => _ = request.extensions_mut().insert(http.clone()),
            // A program passes it on with its own calls.
            None => self.write_context(context, request.headers_mut()),
        }
        self.note_head_sent();
        let attempt =
            LocalAttempt { context, call_id: self.call.id, options: self.options, entrance: self.entrance() };
        node.serve(request, Some(attempt))
    }

    async fn send_on_connection(
        &self,
        request: impl FnOnce() -> Request<Body>,
    ) -> Result<Response<Body>, AttemptOutcome> {
        let peer = &self.link.peer;
        let stream = self.link.stream().await.map_err(|error| lost(peer, &error))?;
        _ = self.progress.sent.set(stream.count());

        let (reply, withheld) = {
            let mut request = request();
            let withheld =
                self.call.template.http.as_ref().map(|http| envelope::seal_request(&mut request, http));
            (stream.send(request).map_err(|error| self.without_reply(&error))?, withheld)
        };
        if withheld.is_some() {
            self.note_head_sent();
        }
        let reply = tokio::select! {
            biased;
            reply = reply => reply,
            Some(()) = self.until_stream_is_frozen() => Err(FROZEN.into()),
        };
        let reply = reply.map_err(|error| self.without_reply(&error))?;

        let Some(withheld) = withheld else { return Ok(reply) };
        // The first part is all of a short reply. If the node dies before, another can still answer.
        Box::pin(envelope::open_reply(reply, withheld)).await.map_err(|status| match status.source() {
            Some(_) => broken_reply(peer, &status),
            None => peer.malformed("it has no valid head").into(),
        })
    }

    /// A body that is streamed tells of its own progress.
    fn note_head_sent(&self) {
        let is_whole = self.call.template.is_in_memory();
        self.progress.reached(if is_whole { AttemptPhase::Headers } else { AttemptPhase::Send });
    }

    fn entrance(&self) -> Option<Entrance> {
        self.call.template.parts.extensions.get().copied()
    }

    /// The call as its caller has made it, and what any member needs to know of that.
    fn request(&self, span: &Span) -> Request<Body> {
        let mut request = self.call.template.request(self.progress.clone());
        let headers = request.headers_mut();
        trace::inject(span, headers);
        // A node chooses among its copies by the same value.
        if let Some(name) = &self.call.shared.settings.affinity
            && self.link.is_node()
            && let Some(key) = headers.get(name).cloned()
        {
            headers.entry(AFFINITY).or_insert(key);
        }
        if self.call.rules.equal > 1 {
            // Compressed answers may differ although their content is equal.
            headers.insert(GRPC_ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        request
    }

    fn write_context(&self, context: &RequestContext, headers: &mut HeaderMap) {
        context.write(headers, Instant::now());
        if self.number > 1 {
            headers.insert(PREVIOUS, HeaderValue::from(self.number - 1));
            // The caller's own headers may have it, for example in a proxy.
            headers.remove(RETRY);
        }
    }

    fn request_for_wire(&self, context: &RequestContext, span: &Span) -> Request<Body> {
        let mut request = self.request(span);
        let headers = request.headers_mut();
        self.write_context(context, headers);
        if self.link.is_node() {
            self.options.write(headers);
        } else {
            AttemptOptions { room_needed: None, is_recorded: false, ..self.options }.write(headers);
        }
        if let Some(entrance) = self.entrance() {
            entrance.write(headers);
        }
        request
    }

    /// How long a stream without a message waits for a frozen member. It may be in the queue of a server with one thread, so one that
    /// cannot move on to another member has as long as nginx gives it.
    pub(super) fn patience_at_start(&self) -> Duration {
        let can_move_on = self.call.method.plan.repeatable() && (self.number as usize) < self.call.members;
        if can_move_on { Duration::ZERO } else { Duration::from_secs(60) }
    }

    /// Completes if the member freezes while the call is known to be a stream. A unary call waits for its
    /// deadline: a server with one thread looks frozen while it computes the answer.
    async fn until_stream_is_frozen(&self) -> Option<()> {
        let is_stream = || self.call.method.streams_replies || self.progress.phase() < AttemptPhase::Headers;
        is_stream().then(|| self.link.until_frozen(self.patience_at_start()))??.await;
        is_stream().then_some(())
    }

    /// Sends the request over a channel of the user.
    async fn send_over(
        &self,
        mut channel: AnyChannel,
        request: impl FnOnce() -> Request<Body>,
    ) -> Result<Result<Response<Body>, BoxError>, AttemptOutcome> {
        let link = &self.link;
        let request = || {
            let mut request = request();
            // The user's layers may read them.
            request.extensions_mut().clone_from(&self.call.template.parts.extensions);
            request
        };
        let mut sending = pin!(async { channel.ready().await?.call(request()).await });
        // A call that cannot move on to another member waits until its own deadline.
        if !self.call.method.plan.repeatable() {
            return Ok(sending.await);
        }
        let limit = link.send_timeout();
        loop {
            let signs_of_life = link.signs_of_life.load(Relaxed);
            match timeout(limit, &mut sending).await {
                Ok(sent) => return Ok(sent),
                Err(_) if self.progress.phase() > AttemptPhase::Connect => return Ok(sending.await),
                // The member answers other calls, so this one is only waiting for a free stream.
                Err(_) if link.signs_of_life.load(Relaxed) > signs_of_life => {}
                Err(_) => return Err(self.not_sent(limit)),
            }
        }
    }
}
