//! The errors of calls, attempts and the builder.

use std::{fmt, time::Duration};

use tonic::Status;
use wardkeep_balance::{AttemptPhase, specificity};
use wardkeep_proto::{
    Error, Kind, context,
    error::{Code, OUTCOME_UNKNOWN, OUTCOME_UNKNOWN_LINE},
    protocol::in_words,
};

use crate::{Attempt, Ending};

pub const DOMAIN: &str = "wardkeep.client";
const PEER_TIMED_OUT: &str = "PEER_TIMED_OUT";

/// What happened to one attempt of a call that failed. It is one item in the message of the call's error.
#[derive(Clone, Debug)]
pub struct Report {
    pub attempt: Attempt,
    pub uri: String,
    pub error: Option<Error>,
    /// For a quorum: equal answers have the same number.
    pub answer: u32,
    /// The member may have done the work, but its answer is missing.
    pub(crate) outcome_unknown: bool,
}

impl Report {
    /// Whether the member reported that the call's deadline has passed.
    pub fn is_timeout(&self) -> bool {
        self.error.as_ref().is_some_and(|e| (e.domain(), e.reason()) == (DOMAIN, PEER_TIMED_OUT))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Attempt { number, node, phase, took, ending, .. } = &self.attempt;
        write!(f, "[{number}] {node}")?;
        if *node != self.uri {
            write!(f, " ({})", self.uri)?;
        }
        write!(f, ", phase {phase}, {} ms: ", took.as_millis())?;
        match (ending, &self.error, phase) {
            (_, Some(error), _) => write!(f, "{:?} {error}", error.code()),
            (Ending::Answered, ..) => write!(f, "answer {}", self.answer + 1),
            (Ending::Withdrawn, ..) => f.write_str("withdrawn because another member had begun"),
            (.., AttemptPhase::Connect) => {
                f.write_str("not sent yet: it waits for a connection, or for a free stream on one")
            }
            _ => f.write_str("no answer yet"),
        }
    }
}

fn list(reports: &[Report]) -> String {
    let reports: Vec<String> = reports.iter().map(Report::to_string).collect();
    if reports.is_empty() { "none".to_owned() } else { reports.join("; ") }
}

fn counted(attempts: &[Report]) -> String {
    match attempts.len() {
        1 => "its only attempt".to_owned(),
        count => format!("all {count} attempts"),
    }
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("{}: no member is known: {why}", in_words(method))]
    NoMembers { method: String, why: String },
    #[error("{}: {} failed: {}", in_words(method), counted(attempts), list(attempts))]
    AttemptsFailed { method: String, attempts: Vec<Report> },
    /// The call may be what killed them, so it is not sent to more of them.
    #[error(
        "{}: not sent again, because several nodes died while they worked on it; attempts: {}",
        in_words(method),
        list(attempts)
    )]
    NodesDied { method: String, attempts: Vec<Report> },
    #[error("{}: fewer than {equal} equal answers: {}", in_words(method), list(attempts))]
    NoQuorum { method: String, equal: usize, attempts: Vec<Report> },
    #[error("{}: not answered within {} ms; attempts: {}", in_words(method), allowed.as_millis(), list(attempts))]
    Deadline { method: String, allowed: Duration, attempts: Vec<Report> },
    #[error(
        "{}: the request is larger than {limit} bytes, the limit for calls that may be replicated",
        in_words(method)
    )]
    RequestTooLarge { method: String, limit: usize },
    #[error("{}: the request could not be read: {status}", in_words(method))]
    RequestUnreadable { method: String, status: Status },
    #[error("{}: the reply of {node} ({uri}) was interrupted: {cause}", in_words(method))]
    ReplyBroken { method: String, node: String, uri: String, cause: String },
    /// The call must not be repeated, and a member may have carried it out.
    #[error("{0}; the call may have been carried out")]
    OutcomeUnknown(Box<CallError>),
}

/// The default pause before a call that failed may be tried again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long to wait before the call is tried again, given this failure of one of its attempts. `None` if
/// trying again does not help.
fn retry_delay(error: &Error) -> Option<Duration> {
    // A member may not know that the method is idempotent. Then its error has no retry hint.
    let passing = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
    error.retry_after().or_else(|| passing.then_some(RETRY_DELAY))
}

impl CallError {
    /// Turns this into [`CallError::OutcomeUnknown`] if a member may have carried out the call. Use it for
    /// calls that must not be repeated.
    pub fn for_sent_once(self) -> Self {
        let outcome_unknown = match &self {
            Self::ReplyBroken { .. } => true,
            // There are no attempts if the deadline passed while the reply was streamed to the caller.
            Self::Deadline { attempts, .. } if attempts.is_empty() => true,
            _ => self.attempts().iter().any(|attempt| attempt.outcome_unknown),
        };
        if outcome_unknown { Self::OutcomeUnknown(Box::new(self)) } else { self }
    }

    /// The error that tells the caller most about the failure.
    fn most_specific(attempts: &[Report]) -> Option<&Error> {
        let errors = attempts.iter().filter_map(|attempt| attempt.error.as_ref());
        // `max_by_key` returns the last of equal items. The reversal makes that the first failure.
        errors.rev().max_by_key(|e| specificity(e.code()))
    }

    fn attempts(&self) -> &[Report] {
        match self {
            Self::AttemptsFailed { attempts, .. }
            | Self::NodesDied { attempts, .. }
            | Self::NoQuorum { attempts, .. }
            | Self::Deadline { attempts, .. } => attempts,
            Self::OutcomeUnknown(how) => how.attempts(),
            _ => &[],
        }
    }

    /// Makes the well-formed error, which refers to the errors of the attempts by their IDs. Those that
    /// originated here are recorded now. If a call succeeds, the failures of its other attempts are not worth
    /// a record.
    #[track_caller]
    pub fn into_error(self) -> Error {
        let errors = || self.attempts().iter().filter_map(|attempt| attempt.error.as_ref());
        errors().filter(|e| originated_here(e)).for_each(Error::record);
        let related: Vec<String> = errors().map(|e| e.id().to_owned()).collect();
        // A handler's deliberate error reaches the caller with its message and its details.
        let said = match &self {
            Self::AttemptsFailed { attempts, .. } => {
                Self::most_specific(attempts).filter(|e| is_deliberate(e))
            }
            _ => None,
        };
        let said = said.cloned();
        // If nobody stores this error, the record of a node is what an ID can lead to.
        let is_stored = context::current().is_some_and(|context| context.recorder().is_some());
        let of_node = errors().filter(|e| !originated_here(e)).rev().max_by_key(|e| specificity(e.code()));
        let borrowed = if is_stored { None } else { of_node.map(|e| e.id().to_owned()) };
        let error = Error::new(self).related(related);
        let error = said.iter().fold(error, Error::speaking_for);
        let error = borrowed.iter().fold(error, |error, id| error.with_borrowed_id(id));
        error.record();
        error
    }
}

/// Whether a handler returned this error on purpose. Errors of nodes and of this client are not deliberate.
pub(crate) fn is_deliberate(error: &Error) -> bool {
    !error.is_malformed() && !error.domain().starts_with("wardkeep.")
}

/// Whether this process has the only record of the error: it was created here, or made from a status without
/// details.
pub fn originated_here(error: &Error) -> bool {
    error.as_proto().node.is_empty()
}

impl Kind for CallError {
    fn domain(&self) -> &'static str {
        DOMAIN
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::NoMembers { .. } => "NO_MEMBERS",
            Self::AttemptsFailed { .. } => "ATTEMPTS_FAILED",
            Self::NodesDied { .. } => "NODES_DIED",
            Self::NoQuorum { .. } => "NO_QUORUM",
            Self::Deadline { .. } => "DEADLINE_EXCEEDED",
            Self::RequestTooLarge { .. } => "REQUEST_TOO_LARGE",
            Self::RequestUnreadable { .. } => "REQUEST_UNREADABLE",
            Self::ReplyBroken { .. } => "REPLY_BROKEN",
            Self::OutcomeUnknown(_) => OUTCOME_UNKNOWN,
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::NoMembers { .. } | Self::NodesDied { .. } | Self::ReplyBroken { .. } => Code::Unavailable,
            Self::AttemptsFailed { attempts, .. } => {
                Self::most_specific(attempts).map_or(Code::Unavailable, Error::code)
            }
            // The members may agree again in a moment.
            Self::NoQuorum { .. } => Code::Aborted,
            Self::Deadline { .. } => Code::DeadlineExceeded,
            Self::RequestTooLarge { .. } => Code::ResourceExhausted,
            Self::RequestUnreadable { status, .. } => status.code().into(),
            Self::OutcomeUnknown(how) => Kind::code(&**how),
        }
    }

    fn user_message(&self) -> String {
        const BUSY: &str = "The service is busy or restarting. Please try again in a moment.";
        match self {
            Self::NoMembers { .. } => BUSY.to_owned(),
            Self::AttemptsFailed { attempts, .. } => Self::most_specific(attempts)
                .filter(|e| e.reason() != OUTCOME_UNKNOWN)
                .map(|e| e.user_message().to_owned())
                .filter(|line| !line.is_empty())
                .unwrap_or_else(|| BUSY.to_owned()),
            Self::NodesDied { .. } => {
                "The service had problems with this request. Please report this ID.".to_owned()
            }
            Self::NoQuorum { .. } => "The answers did not agree. Please try again in a moment.".to_owned(),
            Self::Deadline { .. } => "It took too long. Please try again.".to_owned(),
            Self::RequestTooLarge { .. } => "The request is too large. Please send less at once.".to_owned(),
            Self::RequestUnreadable { .. } => "The request could not be sent completely.".to_owned(),
            Self::ReplyBroken { .. } => "The answer was interrupted. Please try again.".to_owned(),
            Self::OutcomeUnknown(_) => OUTCOME_UNKNOWN_LINE.to_owned(),
        }
    }

    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::RequestTooLarge { .. }
            | Self::RequestUnreadable { .. }
            | Self::NodesDied { .. }
            | Self::OutcomeUnknown(_) => None,
            Self::AttemptsFailed { attempts, .. } => {
                // Another member may answer next time, so the shortest pause counts.
                let pauses = attempts.iter().filter_map(|a| retry_delay(a.error.as_ref()?));
                pauses.min().map(|pause| pause.max(RETRY_DELAY))
            }
            _ => Some(RETRY_DELAY),
        }
    }
}

/// Why an attempt got no answer from its member.
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    #[error("{uri}: could not connect: {cause}")]
    Connect { uri: String, cause: String },
    #[error("{uri}: {what}")]
    HeadersTooLarge { uri: String, what: String },
    #[error("{uri}: the channel did not start to send the request within {} ms", limit.as_millis())]
    NotSent { uri: String, limit: Duration },
    #[error("{uri}: the connection failed: {cause}")]
    Transport { uri: String, cause: String },
    #[error("{uri}: malformed reply: {what}")]
    Malformed { uri: String, what: &'static str },
    #[error("{uri}: reply larger than {limit} bytes")]
    ReplyTooLarge { uri: String, limit: usize },
    #[error("{uri}: HTTP status {status} instead of a gRPC reply")]
    NotGrpc { uri: String, status: http::StatusCode },
    #[error("{uri}: no answer within {} ms, the limit for one attempt", limit.as_millis())]
    TookTooLong { uri: String, limit: Duration },
    #[error("{uri}: the server reported that the call's deadline has passed")]
    TimedOut { uri: String },
}

impl Kind for AttemptError {
    fn domain(&self) -> &'static str {
        DOMAIN
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Connect { .. } => "CONNECT_FAILED",
            Self::HeadersTooLarge { .. } => "HEADERS_TOO_LARGE",
            Self::NotSent { .. } => "NOT_SENT",
            Self::Transport { .. } => "CONNECTION_LOST",
            Self::Malformed { .. } => "REPLY_MALFORMED",
            Self::ReplyTooLarge { .. } => "REPLY_TOO_LARGE",
            Self::NotGrpc { .. } => "NOT_GRPC",
            Self::TookTooLong { .. } => "ATTEMPT_TIMED_OUT",
            Self::TimedOut { .. } => PEER_TIMED_OUT,
        }
    }

    fn code(&self) -> Code {
        match self {
            // This includes streams that were reset with ENHANCE_YOUR_CALM. RESOURCE_EXHAUSTED would look as
            // if the member were too busy.
            Self::Connect { .. } | Self::NotSent { .. } | Self::Transport { .. } => Code::Unavailable,
            Self::Malformed { .. } => Code::Internal,
            Self::HeadersTooLarge { .. } | Self::ReplyTooLarge { .. } => Code::ResourceExhausted,
            Self::TimedOut { .. } | Self::TookTooLong { .. } => Code::DeadlineExceeded,
            // gRPC's mapping has INTERNAL for this one.
            Self::NotGrpc { status: http::StatusCode::BAD_REQUEST, .. } => Code::Unknown,
            Self::NotGrpc { status, .. } => Code::of_http(*status),
        }
    }

    fn user_message(&self) -> String {
        match self.retry_after() {
            _ if matches!(self, Self::HeadersTooLarge { .. }) => {
                "The request is too large. Please send less at once.".to_owned()
            }
            Some(_) => "The service is busy or restarting. Please try again in a moment.".to_owned(),
            None => wardkeep_proto::error::UNEXPECTED_LINE.to_owned(),
        }
    }

    fn retry_after(&self) -> Option<Duration> {
        matches!(self.code(), Code::Unavailable | Code::DeadlineExceeded).then_some(RETRY_DELAY)
    }

    /// No gRPC server sends such replies. They are a bug, perhaps of a proxy in between.
    fn is_malformed(&self) -> bool {
        matches!(self, Self::Malformed { .. } | Self::NotGrpc { .. })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use wardkeep_proto::causes::chain;

    use super::*;

    fn report(number: u32, status: Status) -> Report {
        let attempt = Attempt {
            found_no_room: false,
            number,
            node: format!("n{number}"),
            started_after: Duration::ZERO,
            took: Duration::from_millis(7),
            phase: AttemptPhase::Body,
            ending: Ending::Failed(status.code().into()),
            late_cost: Arc::default(),
        };
        let (uri, error) = (format!("http://h{number}:1"), Some(Error::from_status(&status)));
        Report { attempt, uri, error, answer: 0, outcome_unknown: false }
    }

    #[test]
    fn the_most_specific_code_wins_not_the_first() {
        let attempts =
            vec![report(1, Status::unavailable("down")), report(2, Status::internal("index is corrupt"))];
        let ids: Vec<_> = attempts.iter().map(|a| a.error.as_ref().unwrap().id().to_owned()).collect();
        let error = CallError::AttemptsFailed { method: "/a.B/C".into(), attempts }.into_error();
        assert_eq!(error.code(), Code::Internal);
        assert_eq!(error.as_proto().related_ids, ids);
        for part in
            ["/a.B/C", "[1] n1 (http://h1:1), phase body, 7 ms: Unavailable down", "[2] n2", "corrupt"]
        {
            assert!(error.what().contains(part), "{part:?} is not in {:?}", error.what());
        }
        assert!(error.retry_after().is_some());
    }

    #[test]
    fn the_root_cause_is_named_once() {
        let root = std::io::Error::other("connection refused");
        let error = CallError::ReplyBroken {
            method: "/a.B/C".into(),
            node: "n".into(),
            uri: "http://h:1".into(),
            cause: chain(&root),
        };
        assert_eq!(chain(&error).matches("connection refused").count(), 1);
    }

    #[test]
    fn an_error_that_nobody_stores_has_the_id_of_a_node() {
        let of_node = Error::from_status(&Status::internal("corrupt")).at("n2", "w", 1);
        let attempts = vec![report(1, Status::unavailable("down")), report(2, of_node.clone().into())];
        let told = Status::from(CallError::AttemptsFailed { method: "/a.B/C".into(), attempts }.into_error());
        let error = Error::from_status(&told);
        assert_eq!((error.id(), error.reason()), (of_node.id(), "ATTEMPTS_FAILED"));
        assert!(told.message().ends_with(of_node.id()), "{told}");
    }
}
