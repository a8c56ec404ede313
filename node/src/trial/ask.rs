//! Sends a shadowed call to one of the releases. No caller gets the reply.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, header::HOST, request::Parts};
use http_body_util::{BodyExt as _, Full};
use tokio::{sync::oneshot, time::timeout};
use tonic::body::Body;
use wardkeep_proto::{
    context::format_timeout, headers, protocol::http::message::HttpRequest, stable_hash::hash,
};
use wardkeep_server::boxed_service::BoxedService;

use super::{
    Tap, http_messages,
    observe::{Ending, observed},
};
use crate::{
    request::{self, Arrived},
    serving::OneCopy,
};

/// Calls with a longer request or reply are left out.
pub(super) const MAX_BYTES: usize = 4 << 20;

/// How long a call may take of which it is not known how long the old release needs.
const FIRST_PATIENCE: Duration = Duration::from_secs(10);

/// An extension of a request that asks the old release again.
#[derive(Clone)]
pub(super) struct Again;

/// Who gets a shadowed call.
#[derive(Clone, Copy)]
pub(super) enum Asked {
    Candidate,
    /// The old release. Consecutive numbers choose different processes. An odd one prefers a copy to the control.
    Old(usize),
}

/// A request as it is shadowed.
#[derive(Clone)]
pub(super) struct Shadowed {
    pub(super) head: Parts,
    pub(super) body: Bytes,
    /// Set for HTTP.
    pub(super) visit: Option<HttpRequest>,
    /// At a copy that serves, it might take something from its user.
    pub(super) avoids_copies: bool,
    pub(super) patience: Duration,
}

impl Shadowed {
    pub(super) fn of_grpc(head: Parts, body: Bytes) -> Self {
        Self { head, body, visit: None, avoids_copies: false, patience: FIRST_PATIENCE }
    }

    pub(super) fn of_http(mut head: Parts, visit: HttpRequest) -> Self {
        head.extensions.insert(Arc::new(http_messages::shadowed(&visit)));
        Self { visit: Some(visit), ..Self::of_grpc(head, Bytes::new()) }
    }

    /// Requests that ask for the same have the same.
    pub(super) fn key(&self) -> u64 {
        match &self.visit {
            Some(visit) => key_of(visit),
            None => hash(&[self.head.uri.path().as_bytes(), &self.body].concat()),
        }
    }
}

pub(super) fn key_of(visit: &HttpRequest) -> u64 {
    let host = visit.headers.get(HOST).map_or_default(|it| it.as_bytes());
    hash(&[host, visit.target.as_str().as_bytes()].concat())
}

impl Tap {
    fn control(&self) -> Option<&BoxedService> {
        self.sides.control.as_ref().filter(|it| it.copies.newest_id().is_some()).map(|it| &it.service)
    }

    pub(super) fn can_ask_old(&self, request: &Shadowed) -> bool {
        !request.avoids_copies || self.control().is_some()
    }

    /// `None` if the call was refused before it began, or if there is no process that may get it.
    pub(super) async fn ask(&self, asked: Asked, shadowed: &Shadowed) -> Option<Ending> {
        let mut request =
            Request::from_parts(shadowed.head.clone(), Body::new(Full::new(shadowed.body.clone())));
        request.extensions_mut().insert(Again);
        request.headers_mut().insert(headers::GRPC_TIMEOUT, format_timeout(shadowed.patience));
        let reply = match (asked, self.control()) {
            (Asked::Candidate, _) => {
                self.state.lock().sent_to_candidate += 1;
                self.sides.new.serve(request)
            }
            (Asked::Old(_), control) if shadowed.avoids_copies => control?.serve(request),
            (Asked::Old(turn), Some(control)) if turn % 2 == 0 && self.sides.copies == 1 => {
                control.serve(request)
            }
            (Asked::Old(turn), _) => {
                request.extensions_mut().insert(OneCopy(turn));
                request.headers_mut().remove(headers::ON_BEHALF_OF);
                let live = self.sides.old.current.load_full()?;
                request::serve(live, &self.sides.attempts, None, Arrived::read(&request), request)
            }
        };

        let (report, mut ending) = oneshot::channel();
        let reply = observed(Some(shadowed.patience), MAX_BYTES, reply, |ending| _ = report.send(ending));
        let read = async {
            let mut body = reply.await.into_body();
            // A stream of events has its ending at its head.
            while ending.is_empty()
                && let Some(Ok(_)) = body.frame().await
            {}
        };
        let _ = timeout(shadowed.patience, read).await;
        ending.try_recv().ok().filter(|ending| ending.status.is_some())
    }

    /// `None` if the call gives no answer to compare.
    pub(super) async fn answer(&self, asked: Asked, request: &Shadowed) -> Option<Ending> {
        self.ask(asked, request).await.filter(Ending::is_answer)
    }
}
