//! What the registry keeps of an attempt that has ended, and how operators find it.

use std::{cmp::Reverse, collections::HashSet, ops::Range, sync::Arc, time::Duration};

use chrono::Utc;
use http::HeaderMap;
use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_proto::{
    attempt::AttemptOptions,
    duration,
    error::Code,
    headers, protocol,
    requests::{self, Keep, Reply, Run, Shelf, query},
    timestamp,
    v1::{self, AttemptEnding, AttemptReason, RequestOutcome},
};
use wardkeep_server::wire::to_duration;

use super::{AttemptKey, AttemptRegistry};

/// Most attempts that are found without a query.
const MAX_FOUND: usize = 32;

/// Who has sent an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The node itself, or a deploy. It is no user's request.
    #[default]
    Wardkeep,
    Client {
        is_retry: bool,
    },
    /// It keeps a record of its own.
    Proxy,
}

impl Origin {
    pub(crate) fn of(headers: &HeaderMap, options: AttemptOptions) -> Self {
        if headers::find_header(headers, &headers::SHADOW).is_some() {
            Self::Wardkeep
        } else if options.is_recorded {
            Self::Proxy
        } else {
            Self::Client { is_retry: options.is_retry }
        }
    }
}

/// What is known of an attempt when it arrives.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrival {
    pub(crate) origin: Origin,
    pub(crate) method: Arc<str>,
    pub(crate) ward: Arc<str>,
    pub(crate) is_program: bool,
    pub(crate) request_id: Uuid,
    pub(crate) trace_id: Option<Box<str>>,
}

/// What is noted while it runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes {
    copies: Vec<AtCopy>,
    /// The time from its arrival until its reply began.
    pub(crate) took: Option<Duration>,
    pub(crate) reply: Reply,
    pub(crate) would_have: v1::WouldHave,
}

#[derive(Clone, Debug)]
struct AtCopy {
    copy: u64,
    release: u32,
    sent: Instant,
    fault: Option<(Instant, AttemptEnding)>,
}

impl Notes {
    pub(crate) fn sent_to(&mut self, copy: u64, release: u32) {
        self.copies.truncate(Run::MOST - 1);
        self.copies.reserve_exact(1);
        self.copies.push(AtCopy { copy, release, sent: Instant::now(), fault: None });
    }

    /// The last copy has given no reply.
    pub(crate) fn fault(&mut self, ending: AttemptEnding) {
        if let Some(last) = self.copies.last_mut() {
            last.fault = Some((Instant::now(), ending));
        }
    }

    /// The last copy has closed its connection, and gets the attempt again.
    pub(crate) fn resent(&mut self) {
        self.fault(AttemptEnding::Lost);
        if let Some(&AtCopy { copy, release, .. }) = self.copies.last() {
            self.sent_to(copy, release);
        }
    }

    /// The handler of a program only looks for a copy, so its beginning is no run.
    pub(super) fn runs(
        &self,
        arrived: Instant,
        is_program: bool,
        handler_began: Option<Duration>,
    ) -> Vec<Run> {
        if !is_program {
            return Vec::from_iter(handler_began.map(|began| Run { began, ..Run::default() }));
        }
        let run = |it: &AtCopy| Run {
            copy: it.copy,
            release: it.release,
            began: it.sent - arrived,
            fault: it.fault.map(|(at, ending)| (at - arrived, ending)),
        };
        self.copies.iter().map(run).collect()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Ended {
    pub(super) name: AttemptKey,
    pub(super) end: v1::AttemptEnd,
    pub(super) outcome: v1::AttemptOutcome,
    pub(super) during: Range<Instant>,
    pub(super) arrival: Arrival,
    pub(super) notes: Notes,
}

impl Keep for Ended {
    fn shelf(&self) -> Option<Shelf> {
        let is_repeated = self.name.1 > 1 || self.notes.copies.len() > 1;
        Shelf::of(self.request_outcome(), is_repeated, self.took())
    }
}

impl Ended {
    fn lasted(&self) -> Duration {
        self.during.end - self.during.start
    }

    fn took(&self) -> Duration {
        self.notes.took.unwrap_or_else(|| self.lasted())
    }

    fn request_outcome(&self) -> RequestOutcome {
        let reply = &self.notes.reply;
        let has_no_reply = self.notes.took.is_none() && matches!(reply.code, None | Some(Code::Cancelled));
        if self.outcome == v1::AttemptOutcome::Cancelled || has_no_reply {
            RequestOutcome::Cancelled
        } else if reply.code == Some(Code::ResourceExhausted) && self.end.wall.is_none() {
            RequestOutcome::Refused
        } else if reply.is_failure() {
            RequestOutcome::Failed
        } else {
            RequestOutcome::Answered
        }
    }

    fn attempt(&self) -> requests::Attempt {
        let handler_began = to_duration(self.end.wall).map(|ran| self.lasted().saturating_sub(ran));
        requests::Attempt {
            number: self.name.1,
            reason: match (self.name.1, self.arrival.origin) {
                (1, _) => AttemptReason::First,
                (_, Origin::Client { is_retry: true }) => AttemptReason::Retry,
                _ => AttemptReason::Hedge,
            },
            took: self.took(),
            ending: match self.request_outcome() {
                RequestOutcome::Answered => AttemptEnding::Answered,
                RequestOutcome::Cancelled => AttemptEnding::Cancelled,
                _ => AttemptEnding::Failed,
            },
            reply: self.notes.reply.clone(),
            runs: Some(self.notes.runs(self.during.start, self.arrival.is_program, handler_began)),
            ..Default::default()
        }
    }

    /// The supervisor adds the node and the time.
    fn record(&self) -> v1::RequestRecord {
        v1::RequestRecord {
            id: self.name.0.to_string(),
            request_id: self.arrival.request_id.to_string(),
            trace_id: self.arrival.trace_id.as_deref().unwrap_or_default().to_owned(),
            ward: self.arrival.ward.to_string(),
            route: protocol::name(&self.arrival.method).into_owned(),
            took: Some(duration(self.took())),
            lasted: Some(duration(self.lasted())),
            outcome: self.request_outcome().into(),
            status: Some(self.notes.reply.message()),
            attempts: self.attempt().messages(),
            would_have: requests::would_have(Some(self.notes.would_have), None),
            ..Default::default()
        }
    }

    fn message(&self, record: Option<v1::RequestRecord>) -> v1::EndedAttempt {
        v1::EndedAttempt {
            call_id: self.name.0.to_string(),
            attempt: self.name.1,
            node: String::new(),
            method: self.arrival.method.to_string(),
            arrived_at: Some(timestamp(Utc::now() - self.during.start.elapsed())),
            took: Some(duration(self.lasted())),
            ran: self.end.wall,
            outcome: self.outcome.into(),
            record,
        }
    }
}

impl AttemptRegistry {
    /// Answers a question of the supervisor.
    pub(crate) fn find(&self, asked: &v1::FindAttempts) -> Vec<v1::EndedAttempt> {
        let ids: HashSet<Uuid> = asked.call_ids.iter().filter_map(|id| id.parse().ok()).collect();
        let now = Instant::now();
        let is_wanted = |ended: &Ended| match &asked.query {
            Some(query) if asked.call_ids.is_empty() => {
                ended.arrival.origin != Origin::Proxy && query::wants_age(query, now - ended.during.end)
            }
            None if asked.call_ids.is_empty() => {
                ended.name.1 > 1 || ended.outcome == v1::AttemptOutcome::Cancelled
            }
            _ => ids.contains(&ended.name.0),
        };

        let mut found = Vec::new();
        for shard in &self.shards {
            let shard = shard.lock();
            let of_users = shard.ended.all().filter(|it| it.arrival.origin != Origin::Wardkeep);
            found.extend(of_users.filter(|it| is_wanted(it)).cloned());
        }
        found.sort_by_key(|ended| Reverse(ended.during.end));

        let Some(query) = &asked.query else {
            return found.iter().take(MAX_FOUND).map(|ended| ended.message(None)).collect();
        };
        let matching =
            found.iter().map(|it| (it, it.record())).filter(|(_, record)| query::matches(query, record));
        let limit = query::limit(query) * query::ATTEMPTS_PER_RECORD;
        matching.take(limit).map(|(it, record)| it.message(Some(record))).collect()
    }
}
