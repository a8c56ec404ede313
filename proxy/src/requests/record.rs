//! What a proxy keeps of one request. requests.proto describes the fields.

use std::{borrow::Cow, time::Duration};

use chrono::{DateTime, Utc};
use http::uri::PathAndQuery;
use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_proto::{
    duration,
    error::Code,
    protocol::{self, http::OTHER_ROUTES},
    requests::{self, Attempt, Keep, Reply, Shelf},
    timestamp,
    v1::{self, AttemptEnding, NotHedged, RequestOutcome},
};

use super::losses::Ending;

pub(super) enum Target {
    /// The path of the call.
    Grpc(String),
    Http {
        /// `GET /users/17`.
        path: String,
        /// `None` if no ward was found for it.
        call_path: Option<PathAndQuery>,
    },
}

pub(super) struct Record {
    pub(super) id: Uuid,
    pub(super) request_id: Uuid,
    pub(super) trace_id: String,
    pub(super) forwarded_id: String,
    pub(super) target: Target,
    pub(super) arrived: Instant,
    /// `None` until its reply begins.
    pub(super) took: Option<Duration>,
    pub(super) lasted: Duration,
    pub(super) reply: Reply,
    pub(super) request_bytes: u64,
    pub(super) reply_bytes: u64,
    pub(super) attempts: Vec<Attempt>,
    pub(super) not_hedged: NotHedged,
    /// By the proxy itself.
    pub(super) would_have: v1::WouldHave,
    /// Nodes judge it by the rights of the proxy, and not by those of its caller.
    pub(super) has_rights_of_proxy: bool,
    /// An access rule of ours has refused it.
    pub(super) is_denied: bool,
    /// The proxy has closed its connection at the end of the grace.
    pub(super) is_cut_off: bool,
    /// A browser is going to show the reply.
    pub(super) is_page: bool,
}

impl Keep for Record {
    fn shelf(&self) -> Option<Shelf> {
        Shelf::of(self.outcome(), self.places() > 1 || self.would_have.hedged, self.took())
    }

    fn places(&self) -> usize {
        self.attempts.iter().map(Attempt::parts).sum::<usize>().max(1)
    }
}

impl Record {
    pub(super) fn new(target: Target) -> Self {
        Self {
            id: Uuid::nil(),
            request_id: Uuid::nil(),
            trace_id: String::new(),
            forwarded_id: String::new(),
            target,
            arrived: Instant::now(),
            took: None,
            lasted: Duration::ZERO,
            reply: Reply::default(),
            request_bytes: 0,
            reply_bytes: 0,
            attempts: Vec::new(),
            not_hedged: NotHedged::Unspecified,
            would_have: v1::WouldHave::default(),
            has_rights_of_proxy: false,
            is_denied: false,
            is_cut_off: false,
            is_page: false,
        }
    }

    pub(super) fn call_path(&self) -> Option<&str> {
        match &self.target {
            Target::Grpc(path) => Some(path),
            Target::Http { call_path, .. } => call_path.as_ref().map(PathAndQuery::as_str),
        }
    }

    pub(super) fn service(&self) -> &str {
        self.call_path().map_or("", protocol::service_of)
    }

    pub(super) fn took(&self) -> Duration {
        self.took.unwrap_or(self.lasted)
    }

    pub(super) fn started_at(&self) -> DateTime<Utc> {
        Utc::now() - self.arrived.elapsed()
    }

    pub(super) fn ended(&self) -> Instant {
        self.arrived + self.lasted
    }

    pub(super) fn outcome(&self) -> RequestOutcome {
        let has_begun = || self.attempts.iter().any(|it| it.ending != AttemptEnding::NotBegun);
        if self.is_cut_off {
            RequestOutcome::Failed
        } else if self.took.is_none() {
            RequestOutcome::Cancelled
        } else if self.reply.code == Some(Code::ResourceExhausted) && !has_begun() {
            RequestOutcome::Refused
        } else if self.reply.is_failure() {
            RequestOutcome::Failed
        } else {
            RequestOutcome::Answered
        }
    }

    /// `None` if it says nothing about the service: its caller has made a mistake, was rightly refused, or has left a long poll.
    pub(super) fn ending(&self) -> Option<Ending> {
        if self.is_denied {
            return self.has_rights_of_proxy.then(|| Ending::Denied(self.reply.message()));
        }
        if matches!(self.reply.http, Some(400..=499 | 501)) || self.reply.code == Some(Code::Unimplemented) {
            return None;
        }
        if self.took.is_none() || self.reply.code == Some(Code::DeadlineExceeded) {
            let (Target::Grpc(path) | Target::Http { path, .. }) = &self.target;
            if protocol::http::visit::names_long_poll(path) {
                return None;
            }
            let waited = self.took();
            let queued = requests::queued(waited, &self.attempt_messages());
            return Some(Ending::Left { waited, queued, is_page: self.is_page });
        }
        match self.outcome() {
            // The program's own rate limit, like a 429.
            RequestOutcome::Failed if self.reply.code == Some(Code::ResourceExhausted) => None,
            RequestOutcome::Failed | RequestOutcome::Refused => Some(Ending::Failed(self.reply.message())),
            _ => Some(Ending::Answered(self.took())),
        }
    }

    pub(super) fn would_have_with_nodes(&self) -> Option<v1::WouldHave> {
        let limited = self.attempts.iter().any(|it| it.would_be_limited);
        requests::would_have(Some(self.would_have), Some(v1::WouldHave { limited, ..Default::default() }))
    }

    pub(super) fn attempt_messages(&self) -> Vec<v1::RequestAttempt> {
        match &self.attempts[..] {
            [only] => only.messages(),
            all => all.iter().flat_map(Attempt::messages).collect(),
        }
    }

    /// Without its proxy and its ward.
    pub(super) fn message(&self, with_path: bool) -> v1::RequestRecord {
        let attempts = self.attempt_messages();
        v1::RequestRecord {
            id: self.id.to_string(),
            request_id: self.request_id.to_string(),
            trace_id: self.trace_id.clone(),
            forwarded_id: self.forwarded_id.clone(),
            route: self.call_path().map_or(Cow::Borrowed(OTHER_ROUTES), protocol::name).into_owned(),
            path: match &self.target {
                Target::Http { path, .. } if with_path => path.clone(),
                _ => String::new(),
            },
            started_at: Some(timestamp(self.started_at())),
            took: Some(duration(self.took())),
            lasted: Some(duration(self.lasted)),
            queued: Some(duration(requests::queued(self.took(), &attempts))),
            outcome: self.outcome().into(),
            status: Some(self.reply.message()),
            request_bytes: self.request_bytes,
            reply_bytes: self.reply_bytes,
            attempts,
            not_hedged: self.not_hedged.into(),
            would_have: self.would_have_with_nodes(),
            ..Default::default()
        }
    }
}
