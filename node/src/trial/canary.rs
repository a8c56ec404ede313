//! Gives the candidate a share of the real calls. If it fails one that may be repeated, the old release answers.

use std::sync::Arc;

use http::{Request, Response};
use tonic::body::Body;
use wardkeep_proto::{
    affinity::Affinity,
    error::Code,
    headers,
    protocol::http::{assets::is_hashed, is_http, message::HttpRequest},
};
use wardkeep_server::boxed_service::BoxedService;

use super::{
    Reply, Tap,
    observe::{Status, Whole},
    tally::Side,
};

/// The candidate gets one call in so many, or fewer if the ward has more copies.
const SHARE: usize = 10;

impl Tap {
    pub(super) fn is_session_of_candidate(&self, request: &Request<Body>) -> bool {
        let home = Affinity::read(request.headers()).and_then(Affinity::home);
        home.is_some_and(|home| {
            Some(home.copy) == self.sides.candidate.as_ref().and_then(|it| it.newest_id())
        })
    }

    fn is_for_candidate(&self, request: &Request<Body>, visit: Option<&HttpRequest>) -> bool {
        if Affinity::read(request.headers()).and_then(Affinity::home).is_some() {
            return self.is_session_of_candidate(request);
        }
        // A ward with one copy can keep state in memory without any affinity.
        // Only the shadow finds that out, and it has seen no session outside of the safe paths.
        let may_lack_session = |visit: &HttpRequest| {
            !self.sides.old.record.rules.load().is_safe_path(visit.path())
                || self.state.lock().are_sessions_in_memory
        };
        let needs_old_copy =
            |visit: &HttpRequest| visit.is_long_poll() || visit.has_session() && may_lack_session(visit);
        if self.sides.copies == 1 && visit.is_some_and(needs_old_copy) {
            return false;
        }
        let path = request.uri().path();
        let is_failing = self.sides.failing_methods.iter().any(|it| it == path);
        let share = if is_failing { 0.5 } else { 1.0 / SHARE.max(self.sides.copies + 1) as f64 };
        // A long poll that is still open does not mean that the candidate hangs.
        let ends_soon = self.is_unary(path) && !visit.is_some_and(|it| self.is_long_poll(it));
        self.state.lock().canary.of(self.name(path)).is_candidates_turn(share, ends_soon)
    }

    /// Makes and counts a call. Tells the caller's node which release has answered, so that it can count how the caller fares with each.
    fn send_to(
        self: &Arc<Self>,
        side: Side,
        serve: impl FnOnce(Request<Body>) -> Reply,
        request: Request<Body>,
    ) -> Reply {
        let release = if side == Side::New { "new" } else { "old" };
        let mark = format!("{release} {}", self.sides.deploy).parse().ok();
        let reply = self.counted(serve, request, (|it| &mut it.canary, side));
        Box::pin(async move {
            let mut reply = reply.await;
            reply.headers_mut().extend(mark.map(|mark| (headers::CANARY, mark)));
            reply
        })
    }

    pub(super) async fn canary(self: Arc<Self>, old: BoxedService, request: Request<Body>) -> Response<Body> {
        let visit = HttpRequest::of(&request).cloned();
        let is_safe = self.is_safe(&request);
        // Only one of the releases has it, so it says nothing. If the old copies lack it, they ask the candidate.
        if is_safe && visit.as_ref().is_some_and(|it| is_hashed(it.path())) {
            return old.serve(request).await;
        }
        if !self.is_for_candidate(&request, visit.as_deref()) {
            return self.send_to(Side::Old, |it| old.serve(it), request).await;
        }

        self.state.lock().coverage.writes += u64::from(!is_safe);
        let path = request.uri().path();
        if !self.is_unary(path) || is_http(path) && !is_safe {
            return self.send_to(Side::New, |it| self.sides.new.serve(it), request).await;
        }
        self.try_candidate_first(&old, request).await
    }

    async fn try_candidate_first(
        self: &Arc<Self>,
        old: &BoxedService,
        request: Request<Body>,
    ) -> Response<Body> {
        let path = request.uri().path();
        let is_safe = self.is_safe(&request);
        let is_idempotent =
            self.sides.old.record.rules.load().may_repeat(path, self.sides.methods.get(path).copied());
        // A 404 must not take a visitor back to the old release.
        let is_at_home = self.is_session_of_candidate(&request);
        let (head, body) = request.into_parts();
        let body = match Whole::read(body).await {
            Ok(body) => body,
            Err(body) => return old.serve(Request::from_parts(head, body)).await,
        };

        let request = || Request::from_parts(head.clone(), body.body());
        let (head, reply) =
            self.send_to(Side::New, |it| self.sides.new.serve(it), request()).await.into_parts();
        let (status, reply) = match Status::of_head(&head.headers, head.extensions.get()) {
            Some(status) => (Some(status), reply),
            None => match Whole::read(reply).await {
                Ok(whole) => (whole.trailers.as_ref().and_then(Status::of), whole.body()),
                Err(reply) => (None, reply),
            },
        };

        // A write that the candidate has lost may still happen there.
        let may_repeat = is_safe || is_idempotent && !head.headers.contains_key(headers::LOST);
        if may_repeat && status.is_some_and(|it| it.is_failure) {
            // If both releases fail a request, the new one is no worse. If only the new one does, the shadow repeats it to make sure.
            let serve = |request| match self.sides.old.current.load_full() {
                Some(live) if !is_at_home => self.clone().sample(&live, request),
                _ => old.serve(request),
            };
            return self.send_to(Side::Old, serve, request()).await;
        }
        let goes_to_old =
            |it: Status| it.code == Code::Unimplemented || may_repeat && !is_at_home && it.code != Code::Ok;
        if head.headers.contains_key(headers::REFUSED) || status.is_some_and(goes_to_old) {
            let again = old.serve(request());
            return again.await;
        }
        Response::from_parts(head, reply)
    }
}
