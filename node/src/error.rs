//! The failures of a node, as kinds of the well-formed error.

use std::{path::PathBuf, time::Duration};

use wardkeep_proto::{
    Kind,
    error::{Code, OUTCOME_UNKNOWN, OUTCOME_UNKNOWN_LINE},
    protocol::{full_name, in_words},
    v1,
};

/// A failure of a node, of one of its wards, or of a call to a ward.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The ward that serves this call is not running, for example because it is restarting.
    #[error("ward {ward} is {state}")]
    WardNotRunning {
        /// The ward.
        ward: String,
        /// Its state, such as `stopping`.
        state: &'static str,
    },
    /// The node is draining and takes no new calls.
    #[error("node {0} is draining")]
    Draining(String),
    /// The ward was stopped while the call was in progress.
    #[error("ward {0} was stopped while it worked on this call")]
    Stopped(String),
    /// A call was interrupted after its handler had started, and its method is not known to be idempotent.
    /// The caller must not repeat it blindly.
    #[error("{} was interrupted while it ran; its work may have been done", in_words(method))]
    OutcomeUnknown {
        /// The method called.
        method: String,
        /// What interrupted it.
        #[source]
        source: Box<NodeError>,
    },
    /// The deadline of the call has passed.
    #[error("{} had not answered when its deadline passed", in_words(method))]
    DeadlineExceeded {
        /// The method called.
        method: String,
    },
    /// The ward is at its concurrency limit, and its queue is full.
    #[error("ward {ward} is full: it works on {limit} calls at a time{}, and {waiting} are waiting", if *.is_adaptive { " (adaptive limit)" } else { "" })]
    QueueFull {
        /// The ward.
        ward: String,
        /// How many calls it works on at a time.
        limit: usize,
        /// Whether it has found this limit itself.
        is_adaptive: bool,
        /// How many calls are waiting.
        waiting: usize,
        /// Estimate of how long it takes until there is room again.
        pushback: Duration,
    },
    /// The tenant of the call has used what it may use of this node.
    #[error("tenant {tenant:?} is over its limit of {limit}")]
    OverLimit {
        /// The tenant.
        tenant: String,
        /// The limit, such as `100 calls/s`.
        limit: String,
        /// How long it takes until the tenant can make calls again.
        pushback: Duration,
    },
    /// Processes died while they worked on equal requests, so all nodes refuse them for a while.
    #[error("this request to {} is blocked on all nodes: {why} (error {error_id})", full_name(method))]
    RequestBlocked {
        /// The method called.
        method: String,
        /// What happened.
        why: String,
        /// ID of the error that the supervisor recorded when it blocked the request.
        error_id: String,
    },
    /// The request is invalid.
    #[error("{0}")]
    BadRequest(String),
    /// The caller withdrew this attempt, because another node has answered the call.
    #[error("{} was withdrawn by its caller", in_words(method))]
    Withdrawn {
        /// The method called.
        method: String,
    },
    /// A call was repeated after it had succeeded, and its reply is no longer kept.
    #[error("this call of {method} has already succeeded, and its reply is no longer kept")]
    AlreadyDone {
        /// The method called.
        method: String,
    },
    /// A call was repeated while an earlier attempt, which was cancelled, has still not ended.
    #[error("an earlier attempt of this call of {method} is still running, and may yet do its work")]
    StillRuns {
        /// The method called.
        method: String,
    },
    /// The reply is too long to be kept until all its callers have it.
    #[error("the reply of {method} is longer than {limit} bytes, or is a stream")]
    ReplyTooLong {
        /// The method called.
        method: String,
        /// Most bytes.
        limit: usize,
    },
    /// The caller asked for the reply of an earlier call, which the ward does not know.
    #[error("the ward does not know this call of {method}: it never arrived, failed, or ended long ago")]
    NothingToJoin {
        /// The method called.
        method: String,
    },
    /// Two calls with the same ID have different requests.
    #[error("the ID of this call of {method} was already used with a different request")]
    RequestIdReused {
        /// The method called.
        method: String,
    },
    /// The ward remembers requests to recognise repeated calls, and this request is too long for that.
    #[error("a request of {method} is longer than {limit} bytes, the most that can be remembered")]
    RequestTooLong {
        /// The method called.
        method: String,
        /// The longest request that the ward remembers, in bytes.
        limit: usize,
    },
    /// The ward remembers running calls to recognise repeated ones, and has no room for another.
    #[error("ward {0} is running as many calls as it can remember")]
    TooManyToRemember(String),
    /// The headers of the handler's response do not fit into the reply to a tied request.
    #[error("the response headers of {method} are too long for a tied request")]
    HeadTooLong {
        /// The method called.
        method: String,
    },
    /// The work was cancelled, because its caller has gone or its ward is stopping.
    #[error("the work was cancelled")]
    Cancelled,
    /// A [`WorkUnit`](crate::WorkUnit) was dropped without a call to [`done`](crate::WorkUnit::done).
    #[error("a unit of work of ward {ward} was dropped without being done")]
    WorkDropped {
        /// The ward.
        ward: String,
    },
    /// A program exited without being told to, and its exit status is a failure.
    #[error("{program} ended with {status}")]
    ProgramEnded {
        /// The program.
        program: String,
        /// Its exit status in words, and the line of its output that gives the reason.
        status: String,
    },
    /// A program that serves has not answered a call as a gRPC server does.
    #[error("copy {copy} {what}")]
    NoAnswer {
        /// The number of its process.
        copy: u64,
        /// What it did instead.
        what: String,
    },
    /// A program that serves has answered a call, but not with a gRPC status.
    #[error("copy {copy} {what}")]
    BadAnswer {
        /// The number of its process.
        copy: u64,
        /// What it did.
        what: String,
        /// The code that a direct caller would get.
        code: Code,
    },
    /// A process of a program that serves was stopped, because it hangs or cannot be reached.
    #[error("{program} {what}")]
    NotServing {
        /// The program.
        program: String,
        /// What is wrong with it.
        what: String,
    },
    /// A ward has exceeded a time limit. The text says what it was doing.
    #[error("it was stuck: {0}")]
    Stalled(String),
    /// A program asked to be restarted (`WATCHDOG=trigger`).
    #[error("{program} asked to be restarted: it sent WATCHDOG=trigger")]
    RestartWanted {
        /// The program.
        program: String,
    },
    /// A program announced its exit (`STOPPING=1`) and then did not exit within its grace period.
    #[error("{program} sent STOPPING=1 but did not exit within its grace of {grace:?}")]
    Overstayed {
        /// The program.
        program: String,
        /// The grace period.
        grace: Duration,
    },
    /// A program had more memory than its [limit](crate::Program::max_memory), and was stopped.
    #[error("{program} used {} MiB of memory, and its max_memory is {} MiB", used.div_ceil(1 << 20), limit >> 20)]
    OverMemory {
        /// The program.
        program: String,
        /// The memory that counts for the limit, in bytes.
        used: u64,
        /// Its limit, in bytes.
        limit: u64,
    },
    /// A thread of the node itself could not be started. For programs, see [`StartError`](crate::StartError).
    #[error("cannot start {program}")]
    CannotStart {
        /// What could not be started.
        program: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The settings of the node or of a ward are invalid.
    #[error("{0}")]
    Misconfigured(String),
    /// The configuration file cannot be applied. Nothing was changed.
    #[error("{0}")]
    Unfit(String),
    /// The node does not host the ward.
    #[error("node {node} hosts no ward named {ward}")]
    NoSuchWard {
        /// The node.
        node: String,
        /// The ward.
        ward: String,
    },
    /// The node has more wards than a supervisor accepts.
    #[error("node {node} has too many wards: its supervisor accepts at most {most} per node")]
    TooManyWards {
        /// The node.
        node: String,
        /// The limit.
        most: usize,
    },
    /// The node has ended, so a request through its handle cannot be carried out.
    #[error("the node has ended")]
    Ended,
    /// The check before a restart in place found that the new process could not run. The node keeps running.
    #[error("not restarted, because the new process could not run: {0}")]
    RestartRefused(String),
    /// It would cut off work that has to run to its end.
    #[error("not restarted: {0}")]
    RestartTooEarly(String),
    /// The node could not restart itself in place.
    #[error("cannot execute {program} for a restart in place")]
    CannotReexecute {
        /// The program.
        program: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The command came from a steward that has been replaced.
    #[error("a command of epoch {got} was refused: this node has seen epoch {highest}")]
    OldEpoch {
        /// The command's epoch.
        got: u64,
        /// The highest epoch that the node has seen.
        highest: u64,
    },
    /// The command came from a supervisor that is not in charge of this node.
    #[error("the supervisor has not welcomed this node in this session, or the node is shutting down")]
    NoMandate,
    /// The command is about an incarnation that is not the current one. It was late or repeated.
    #[error("ward {ward} is at incarnation {present}, not {asked}")]
    OtherIncarnation {
        /// The ward.
        ward: String,
        /// The incarnation that the command names.
        asked: u64,
        /// The current one.
        present: u64,
    },
    /// The node could not answer the command to restart in time, so its operator was told that it did not restart.
    #[error("not restarted, because the command was too old by the time the node could carry it out")]
    RestartTooLate,
    /// The node has ended a call that a ward has made, because the ward could not keep its time limit while it waited.
    #[error(
        "{} has not answered for {waited:.1?}, which holds up its caller; the call may still be carried out",
        in_words(method)
    )]
    WaitedTooLong {
        /// The method that was called.
        method: String,
        /// How long the call has waited.
        waited: Duration,
    },
    /// A restart in place would also end the supervisor and the proxy.
    #[error(
        "not restarted, because it is part of `wardkeep up`; restart `up` itself, or use `wardkeep ward restart` for a program and `wardkeep upgrade` for a new wardkeep"
    )]
    PartOfUp,
    /// A program was still running at the end of its grace period.
    #[error(
        "{program} was killed, because it did not exit within its grace; if its work needs longer, raise `grace`"
    )]
    Killed {
        /// The program.
        program: String,
    },
}

impl NodeError {
    pub(crate) fn blocked(request: v1::BlockedRequest) -> Self {
        let v1::BlockedRequest { request, why, error_id, .. } = request;
        Self::RequestBlocked { method: request.unwrap_or_default().method, why, error_id }
    }

    /// Its reason and its gRPC code.
    fn identity(&self) -> (&'static str, Code) {
        match self {
            Self::WardNotRunning { .. } => ("WARD_NOT_RUNNING", Code::Unavailable),
            Self::Draining(_) => ("NODE_DRAINING", Code::Unavailable),
            Self::Stopped(_) => ("WARD_STOPPED", Code::Unavailable),
            Self::OutcomeUnknown { source, .. } => (OUTCOME_UNKNOWN, source.code()),
            Self::DeadlineExceeded { .. } => ("DEADLINE_EXCEEDED", Code::DeadlineExceeded),
            Self::QueueFull { .. } => ("QUEUE_FULL", Code::ResourceExhausted),
            Self::OverLimit { .. } => ("TENANT_OVER_LIMIT", Code::ResourceExhausted),
            Self::RequestBlocked { .. } => ("REQUEST_BLOCKED", Code::FailedPrecondition),
            Self::BadRequest(_) => ("BAD_REQUEST", Code::InvalidArgument),
            Self::Withdrawn { .. } => ("WITHDRAWN", Code::Cancelled),
            Self::AlreadyDone { .. } => ("ALREADY_DONE", Code::AlreadyExists),
            Self::StillRuns { .. } => ("STILL_RUNS", Code::Aborted),
            Self::ReplyTooLong { .. } => ("REPLY_TOO_LONG", Code::OutOfRange),
            Self::NothingToJoin { .. } => ("NOTHING_TO_JOIN", Code::NotFound),
            Self::RequestIdReused { .. } => ("REQUEST_ID_REUSED", Code::InvalidArgument),
            Self::RequestTooLong { .. } => ("REQUEST_TOO_LONG", Code::ResourceExhausted),
            Self::TooManyToRemember(_) => ("TOO_MANY_TO_REMEMBER", Code::ResourceExhausted),
            Self::HeadTooLong { .. } => ("HEAD_TOO_LONG", Code::Internal),
            Self::Cancelled => ("CANCELLED", Code::Cancelled),
            Self::WorkDropped { .. } => ("WORK_DROPPED", Code::Aborted),
            Self::ProgramEnded { .. } => ("PROGRAM_ENDED", Code::Unavailable),
            Self::NoAnswer { .. } => ("NO_ANSWER", Code::Unavailable),
            Self::BadAnswer { code, .. } => ("NO_ANSWER", *code),
            Self::NotServing { .. } => ("NOT_SERVING", Code::Unavailable),
            Self::Stalled(_) => ("STALLED", Code::Unavailable),
            Self::WaitedTooLong { .. } => ("WAITED_TOO_LONG", Code::DeadlineExceeded),
            Self::RestartWanted { .. } => ("RESTART_WANTED", Code::Unavailable),
            Self::OverMemory { .. } => ("OVER_MEMORY", Code::Unavailable),
            Self::Killed { .. } => ("KILLED", Code::Aborted),
            Self::Overstayed { .. } => ("OVERSTAYED", Code::Unavailable),
            Self::CannotStart { .. } => ("CANNOT_START", Code::Unavailable),
            Self::Misconfigured(_) => ("MISCONFIGURED", Code::InvalidArgument),
            Self::Unfit(_) => ("UNFIT_CONFIG", Code::FailedPrecondition),
            Self::NoSuchWard { .. } => ("NO_SUCH_WARD", Code::NotFound),
            Self::TooManyWards { .. } => ("TOO_MANY_WARDS", Code::ResourceExhausted),
            Self::Ended => ("NODE_ENDED", Code::FailedPrecondition),
            Self::RestartRefused(_) | Self::RestartTooEarly(_) | Self::RestartTooLate | Self::PartOfUp => {
                ("RESTART_REFUSED", Code::FailedPrecondition)
            }
            Self::CannotReexecute { .. } => ("CANNOT_REEXECUTE", Code::Unavailable),
            Self::OldEpoch { .. } => ("OLD_EPOCH", Code::FailedPrecondition),
            Self::NoMandate => ("NO_MANDATE", Code::FailedPrecondition),
            Self::OtherIncarnation { .. } => ("OTHER_INCARNATION", Code::FailedPrecondition),
        }
    }
}

impl Kind for NodeError {
    fn domain(&self) -> &'static str {
        "wardkeep.node"
    }

    fn reason(&self) -> &'static str {
        self.identity().0
    }

    fn code(&self) -> Code {
        self.identity().1
    }

    fn user_message(&self) -> String {
        match self {
            Self::WardNotRunning { .. } | Self::Draining(_) | Self::Stopped(_) => {
                "The service is restarting. Please try again in a moment."
            }
            Self::BadRequest(_)
            | Self::RequestIdReused { .. }
            | Self::RequestTooLong { .. }
            | Self::ReplyTooLong { .. } => {
                "The request is not valid. Please check what you sent."
            }
            Self::RequestBlocked { .. } => {
                "The service had problems with this request and does not accept it for now. Please report this ID."
            }
            Self::Stalled(_) | Self::NoAnswer { .. } | Self::BadAnswer { .. } => "The service did not answer. Please try again in a moment.",
            Self::OutcomeUnknown { .. } | Self::WaitedTooLong { .. } => OUTCOME_UNKNOWN_LINE,
            Self::DeadlineExceeded { .. } => "It took too long. Please try again.",
            Self::Unfit(_) => "The configuration was not applied.",
            Self::RestartRefused(_) | Self::RestartTooEarly(_) | Self::RestartTooLate | Self::PartOfUp => "The node was not restarted and keeps running.",
            Self::Cancelled | Self::Withdrawn { .. } => "The request was cancelled.",
            Self::AlreadyDone { .. } => "That has been done already.",
            Self::StillRuns { .. } | Self::NothingToJoin { .. } => {
                "It is not known whether that was done. Please check before you try again."
            }
            Self::QueueFull { .. } | Self::TooManyToRemember(_) => {
                "The service is busy. Please try again in a moment."
            }
            Self::OverLimit { .. } => "You have made too many requests. Please try again later.",
            Self::HeadTooLong { .. } => wardkeep_proto::error::UNEXPECTED_LINE,
            Self::WorkDropped { .. } => "Some work was abandoned. Please try again.",
            _ => "The service could not be set up. Please tell its operators.",
        }
        .to_owned()
    }

    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::WardNotRunning { .. }
            | Self::Draining(_)
            | Self::Stalled(_)
            | Self::Stopped(_)
            | Self::BadAnswer { .. }
            | Self::NoAnswer { .. } => Some(Duration::from_millis(200)),
            Self::DeadlineExceeded { .. } => Some(Duration::ZERO),
            Self::QueueFull { pushback, .. } | Self::OverLimit { pushback, .. } => Some(*pushback),
            Self::TooManyToRemember(_) => Some(Duration::from_millis(100)),
            _ => None,
        }
    }
}
