//! The outcome of an attempt, and what all attempts of a call share.

use std::{
    error::Error as StdError,
    sync::{Arc, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::Response;
use tokio::{sync::Notify, time::Instant};
use tonic::body::Body;
use uuid::Uuid;
use wardkeep_balance::{
    policy::Rules,
    race::{Outcome, Pushback},
};
use wardkeep_proto::{
    Error,
    causes::find,
    context::{RequestContext, sync_scope},
    error::Code,
    framing::messages,
    headers::{GRPC_STATUS, LOST, REFUSED, find_header},
};

use crate::{
    AttemptError,
    call::{Method, Shared, Template},
    connection::{ConnectError, HeadersTooLarge, NotSent, Peer},
    originated_here,
};

/// What all attempts of a call share.
pub struct Call {
    pub(crate) shared: Arc<Shared>,
    pub(crate) template: Template,
    pub(crate) method: Arc<Method>,
    pub(crate) rules: Rules,
    /// The number of members that it may ask.
    pub(crate) members: usize,
    /// Context of the call. Each attempt copies it, and sets its own `attempt` and perhaps an earlier
    /// deadline.
    pub(crate) context: Arc<RequestContext>,
    /// An ID that no other call has, by which members know its attempts. `None` if the caller has set it.
    pub(crate) id: Option<Uuid>,
    pub(crate) started: Instant,
    /// Time from the start of the call to its deadline.
    pub(crate) allowed: Duration,
    /// Notified when a member says that it has begun the work.
    pub(crate) began: Notify,
}

impl Call {
    /// Logs and stores an error that the caller gets, unless a node has done that.
    pub(crate) fn record(&self, error: &Error) {
        if originated_here(error) {
            sync_scope(self.context.clone(), || error.record());
        }
    }

    /// Whether the caller gets this error of a member as it is, even if other attempts have failed in other ways.
    pub(crate) fn keeps_status(&self, error: &Error) -> bool {
        self.shared.settings.keeps_statuses && originated_here(error)
    }

    /// Whether the bodies of two replies have equal messages.
    pub(crate) fn is_same_answer(&self, one: &[u8], other: &[u8]) -> bool {
        if one == other {
            return true;
        }
        let types = self.shared.methods.read().unwrap_or_else(PoisonError::into_inner).declared.types.clone();
        let is_same = |(one, other)| types.differences(&self.method.path, one, other).is_empty();
        messages(one).count() == messages(other).count() && messages(one).zip(messages(other)).all(is_same)
    }
}

/// What cancelled attempts are compared with, to see whether their members are to blame.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Verdict {
    /// How long the winning attempt took.
    pub(crate) won_in: Option<Duration>,
    /// Whether the call's deadline has passed.
    pub(crate) expired: bool,
}

/// How an attempt ended.
pub enum AttemptOutcome {
    /// A reply for the caller. For a quorum, also the bytes of its messages.
    Good(Response<Body>, Bytes),
    /// An HTTP reply with a 4xx status, or a hedge's redirect. It is no error, but another attempt may have a better one.
    Declined(Code, Response<Body>),
    /// An error that the member returned, and the reply that carried it.
    Refused(Error, Response<Body>, Option<Pushback>),
    /// No usable reply came.
    Failed(Error, Outcome),
}

impl AttemptOutcome {
    /// The outcome as the race sees it. Equal answers have the same number.
    pub(crate) fn for_race(&self, answer: u32) -> Outcome {
        match self {
            Self::Good(..) => Outcome::Good { answer },
            Self::Declined(code, _) => {
                let code = if *code == Code::Ok { Code::FailedPrecondition } else { *code };
                Outcome::Refused { code, pushback: None, unbegun: false }
            }
            Self::Refused(error, reply, pushback) => {
                // For untrusted members the header REFUSED has been removed.
                let unbegun =
                    reply.headers().contains_key(REFUSED) && reply.headers().contains_key(GRPC_STATUS);
                Outcome::Refused { code: error.code(), pushback: *pushback, unbegun }
            }
            Self::Failed(_, how) => *how,
        }
    }

    /// How many servers behind a node or a proxy have lost the call.
    pub(crate) fn losses(&self) -> usize {
        let Self::Refused(_, reply, _) = self else { return 0 };
        let count = find_header(reply.headers(), &LOST).and_then(|it| it.to_str().ok()?.parse::<u8>().ok());
        count.unwrap_or_default().into()
    }

    pub(crate) fn code(&self) -> Code {
        self.error().map_or(Code::Ok, Error::code)
    }

    /// Whether the member may have done the work without telling the result.
    pub(crate) fn is_unknown(&self) -> bool {
        match self {
            // A permanent error, such as a reply that is not gRPC, is reported as it is.
            Self::Failed(error, Outcome::Lost { never_sent: false }) => error.retry_after().is_some(),
            Self::Failed(_, Outcome::Broken { unprocessed: false } | Outcome::Cut { .. }) => true,
            _ => false,
        }
    }

    pub(crate) fn error(&self) -> Option<&Error> {
        match self {
            Self::Good(..) | Self::Declined(..) => None,
            Self::Refused(error, ..) | Self::Failed(error, _) => Some(error),
        }
    }
}

impl From<AttemptError> for AttemptOutcome {
    fn from(error: AttemptError) -> Self {
        let how = match error {
            AttemptError::HeadersTooLarge { .. } => Outcome::Unfit,
            _ => Outcome::Lost { never_sent: matches!(error, AttemptError::Connect { .. }) },
        };
        Self::Failed(error.into(), how)
    }
}

/// The error of an attempt that got no reply.
pub fn transport_error(peer: &Peer, error: &(dyn StdError + 'static)) -> AttemptError {
    let uri = peer.uri.clone();
    if find::<tonic::TimeoutExpired>(error).is_some() {
        return AttemptError::TimedOut { uri };
    }
    if let Some(error) = find::<HeadersTooLarge>(error) {
        return AttemptError::HeadersTooLarge { uri, what: error.to_string() };
    }
    // tonic only says "transport error". The cause is more useful.
    let root = match error.source() {
        Some(source) if error.is::<tonic::transport::Error>() => source,
        _ => error,
    };
    let unconnected = find::<ConnectError>(error).is_some() || find::<tonic::ConnectError>(error).is_some();
    match unconnected {
        true => AttemptError::Connect { uri, cause: peer.cause(root) },
        false => AttemptError::Transport { uri, cause: peer.cause(root) },
    }
}

/// The outcome of an attempt whose connection failed.
pub fn lost(peer: &Peer, error: &(dyn StdError + 'static)) -> AttemptOutcome {
    match transport_error(peer, error) {
        why @ AttemptError::Transport { .. } => AttemptOutcome::Failed(why.into(), loss(error)),
        why => why.into(),
    }
}

/// Finds out what a transport error means for a call on that connection.
pub fn loss(error: &(dyn StdError + 'static)) -> Outcome {
    const UNPROCESSED: Outcome = Outcome::Broken { unprocessed: true };
    const CUT: Outcome = Outcome::Cut { is_node: false, is_silent: false };
    // Only this stream failed.
    const STREAM: Outcome = Outcome::Lost { never_sent: false };
    if find::<NotSent>(error).is_some() {
        return UNPROCESSED;
    }
    if let Some(h2) = find::<h2::Error>(error) {
        return match h2.reason() {
            Some(h2::Reason::REFUSED_STREAM) if h2.is_remote() => UNPROCESSED,
            // A GOAWAY names the last stream that the server may have processed. h2 returns this error only
            // for later streams. Earlier ones go on, or end with the connection.
            Some(_) if h2.is_remote() && h2.is_go_away() => UNPROCESSED,
            // One side took many resets or small frames for an attack.
            Some(h2::Reason::ENHANCE_YOUR_CALM) => Outcome::Broken { unprocessed: false },
            _ if h2.is_io() || h2.is_go_away() => CUT,
            _ => STREAM,
        };
    }
    // A channel of the user.
    match find::<hyper::Error>(error) {
        // The connection was closed before the request was sent.
        Some(hyper) if hyper.is_canceled() => UNPROCESSED,
        Some(_) => CUT,
        None => STREAM,
    }
}
