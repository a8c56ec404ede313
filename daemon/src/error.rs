//! Errors of the supervisor, as kinds of the well-formed error, and those of its stores.

use std::{path::PathBuf, time::Duration};

use wardkeep_proto::{Kind, error::Code};

/// Errors of the supervisor.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SupervisorError {
    /// A listener could not be opened.
    #[error("cannot listen on {address}")]
    CannotListen {
        /// The requested address.
        address: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The data directory cannot be used.
    #[error("cannot use {path}")]
    DataDir {
        /// The file or directory.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The history cannot be used.
    #[error("cannot use the history {path}: {what}")]
    History {
        /// The file of the history.
        path: PathBuf,
        /// Why, and what to do.
        what: String,
    },
    /// The settings of a shared store are not valid.
    #[error("cannot use the store: {0}")]
    BadStore(String),
    /// A shared store cannot be used.
    #[error("cannot use the store {store}: {what}")]
    Store {
        /// Its address, without the password.
        store: String,
        /// Why, and what to do.
        what: String,
    },
    /// This supervisor neither leads nor reaches a leader.
    #[error("{0}")]
    NoLeader(String),
    /// Another supervisor uses the same data directory.
    #[error("another supervisor uses {path}; stop that one, or give this one another data directory")]
    DataDirInUse {
        /// The directory.
        path: PathBuf,
    },
    /// A limit of this supervisor is reached.
    #[error("this supervisor accepts at most {most} {what}")]
    Full {
        /// What is limited, in the plural.
        what: &'static str,
        /// The limit.
        most: usize,
    },
    /// No such node.
    #[error("no node is named {0}")]
    NoSuchNode(String),
    /// No such ward.
    #[error("node {node} has no ward named {ward}")]
    NoSuchWard {
        /// The node.
        node: String,
        /// The ward.
        ward: String,
    },
    /// No such group.
    #[error("no group is named {0}")]
    NoSuchGroup(String),
    /// The ward has no output, because it is not a process ward.
    #[error(
        "{node}/{ward} is not a process ward, so it has no output of its own; see the log of node {node}"
    )]
    NoOutput {
        /// The node.
        node: String,
        /// The ward.
        ward: String,
    },
    /// No error in the history has this ID.
    #[error("no error in the history has an ID that begins with {0}; list errors with `wardkeep error ls`")]
    NoSuchError(String),
    /// Several errors have an ID with this prefix.
    #[error("{many} errors have an ID that begins with {id}; type more of it")]
    WhichError {
        /// The prefix.
        id: String,
        /// How many there are.
        many: usize,
    },
    /// There is no data directory, so jobs could be lost.
    #[error("this supervisor keeps nothing on disk, so it takes no jobs; start it with --data-dir DIR")]
    NoJobs,
    /// A job is not valid.
    #[error("cannot add this job: {0}")]
    BadJob(String),
    /// Jobs cannot be stored.
    #[error("{what}")]
    Jobs {
        /// Why, and what to do.
        what: String,
    },
    /// No job has this ID.
    #[error("no job has an ID that begins with {0}; list jobs with `wardkeep job ls`")]
    NoSuchJob(String),
    /// Several jobs have an ID with this prefix.
    #[error("several jobs have an ID that begins with {0}; type more of it")]
    WhichJob(String),
    /// A configuration file cannot be applied. Nothing was changed.
    #[error("{0}")]
    Unfit(String),
    /// A node cannot be forgotten, because it is connected or is launched by this supervisor.
    #[error("cannot forget node {node}: {why}")]
    NotForgotten {
        /// The node.
        node: String,
        /// Why, and what to do.
        why: &'static str,
    },
    /// Another user of this machine tried to make a change.
    #[error(
        "only {allowed} can use this supervisor, and this request came from {who}; run the command \
         as {allowed}, or start the supervisor with --insecure to allow everyone"
    )]
    NotAllowed {
        /// The user who tried.
        who: String,
        /// The users who are allowed to.
        allowed: String,
    },
    /// Processes died while they worked on equal requests, so all nodes refuse them for a while.
    #[error(
        "all nodes refuse one request to {} for the next 10 minutes: {why}",
        wardkeep_proto::protocol::full_name(method)
    )]
    FatalRequest {
        /// The method called.
        method: String,
        /// What happened.
        why: String,
    },
    /// The node is not connected.
    #[error("node {0} is not connected to this supervisor")]
    NotAttending(String),
    /// A node with the same name is connected.
    #[error(
        "another node named {name} (PID {pid} on {machine}) is already connected; give this node another name \
         (--name, or `name` in its file)"
    )]
    NameTaken {
        /// The name that both nodes use.
        name: String,
        /// PID of the connected node.
        pid: u32,
        /// Machine of the connected node.
        machine: String,
    },
    /// The node has accepted a newer supervisor and refuses this one.
    #[error(
        "node {node} has accepted a supervisor with epoch {highest}, so it refuses this one with epoch {ours}"
    )]
    Superseded {
        /// The node.
        node: String,
        /// Epoch of this supervisor.
        ours: u64,
        /// Highest epoch that the node has seen.
        highest: u64,
    },
    /// A node violated the protocol.
    #[error("the node violated the protocol: {0}")]
    Protocol(String),
    /// A requested change has not taken effect in time.
    #[error("{what} was requested, but has not taken effect within {waited:.0?}")]
    NotSeen {
        /// The change.
        what: String,
        /// How long the supervisor waited for it.
        waited: Duration,
    },
    /// The program of a `[[notify]]` has failed.
    #[error("{0}")]
    NotNotified(String),
    /// A requested change failed.
    #[error("{0}")]
    Failed(String),
    /// The supervisor is shutting down.
    #[error("the supervisor is shutting down")]
    ShuttingDown,
    /// The commit of a change of jobs has failed. It may have been stored all the same.
    #[error("the store has not confirmed a write: {0}")]
    InDoubt(String),
    /// A request of the API is not valid.
    #[error("the request is not valid: {0}")]
    BadRequest(String),
    /// The node is connected, but counts as unreachable.
    #[error("node {0} does not answer, so nothing was changed; if this lasts, restart its process")]
    Silent(String),
    /// Like [`NotSeen`](Self::NotSeen), with the reason.
    #[error("{0}")]
    StillPending(String),
    /// A deploy is refused, or is in the way of another change.
    #[error("{0}")]
    NotDeployed(String),
    /// The `wardkeep up` that it is part of is being upgraded.
    #[error("nothing was changed, because `up` is being upgraded; try again when that is done")]
    Upgrading,
}

impl SupervisorError {
    /// The reason, the gRPC code, and the line for users.
    fn facts(&self) -> (&'static str, Code, &'static str) {
        use Code::{FailedPrecondition, InvalidArgument, NotFound, Unavailable};
        let (missing, setup) =
            ("That does not exist.", "The service could not be set up. Please tell its operators.");
        match self {
            Self::CannotListen { .. } => ("CANNOT_LISTEN", Unavailable, setup),
            Self::DataDir { .. } => ("DATA_DIR", Unavailable, setup),
            Self::History { .. } => ("HISTORY", Unavailable, setup),
            Self::BadStore(_) => ("BAD_STORE", InvalidArgument, setup),
            Self::Store { .. } => ("STORE", Unavailable, setup),
            Self::NoLeader(_) => (
                "NO_LEADER",
                Unavailable,
                "No supervisor leads at the moment. Nodes heal their own wards until one does.",
            ),
            Self::DataDirInUse { .. } => ("DATA_DIR_IN_USE", FailedPrecondition, setup),
            Self::Full { .. } => {
                ("FULL", Code::ResourceExhausted, "There is no room for more at the moment.")
            }
            Self::NoSuchNode(_) => ("NO_SUCH_NODE", NotFound, missing),
            Self::NoSuchWard { .. } => ("NO_SUCH_WARD", NotFound, missing),
            Self::NoSuchGroup(_) => ("NO_SUCH_GROUP", NotFound, missing),
            Self::NoSuchError(_) => ("NO_SUCH_ERROR", NotFound, missing),
            Self::NoSuchJob(_) => ("NO_SUCH_JOB", NotFound, missing),
            Self::WhichJob(_) => ("WHICH_JOB", InvalidArgument, "More than one job matches."),
            Self::NoJobs => ("NO_JOBS", FailedPrecondition, "This supervisor takes no jobs."),
            Self::BadJob(_) => ("BAD_JOB", InvalidArgument, "The job is not valid."),
            Self::Jobs { .. } => {
                ("JOBS", Unavailable, "The job could not be stored. Please try again in a moment.")
            }
            Self::InDoubt(_) => (
                "IN_DOUBT",
                Unavailable,
                "It is not known whether that was stored. If you add a job again, give it the same ID.",
            ),
            Self::NoOutput { .. } => ("NO_OUTPUT", FailedPrecondition, "That ward has no output of its own."),
            Self::WhichError { .. } => ("WHICH_ERROR", InvalidArgument, "More than one error matches."),
            Self::Unfit(_) => ("UNFIT_CONFIG", FailedPrecondition, "The configuration was not applied."),
            Self::NotForgotten { .. } => ("NOT_FORGOTTEN", FailedPrecondition, "That node is in use."),
            Self::NotAllowed { .. } => {
                ("NOT_ALLOWED", Code::PermissionDenied, "You are not allowed to do that.")
            }
            Self::FatalRequest { .. } => {
                ("FATAL_REQUEST", FailedPrecondition, "The service had problems with this request.")
            }
            Self::NotAttending(_) | Self::Silent(_) => {
                ("NOT_ATTENDING", FailedPrecondition, "That node cannot be reached at the moment.")
            }
            Self::NameTaken { .. } => ("NAME_TAKEN", Code::AlreadyExists, "That name is taken."),
            Self::Superseded { .. } => ("SUPERSEDED", FailedPrecondition, "Another supervisor is in charge."),
            Self::Protocol(_) => ("PROTOCOL", InvalidArgument, "The request is not valid."),
            Self::BadRequest(_) => ("BAD_REQUEST", InvalidArgument, "The request is not valid."),
            Self::NotSeen { .. } | Self::StillPending(_) => {
                let line = "The change was requested, but has not taken effect yet.";
                ("NOT_SEEN", Code::DeadlineExceeded, line)
            }
            Self::NotDeployed(_) => ("NOT_DEPLOYED", FailedPrecondition, "Nothing was changed."),
            Self::NotNotified(_) => ("NOT_NOTIFIED", Unavailable, setup),
            Self::Failed(_) => ("FAILED", Code::Aborted, "The change failed."),
            Self::Upgrading => {
                let line =
                    "Nothing was changed, because `up` is being upgraded. Please try again in a moment.";
                ("UPGRADING", Code::FailedPrecondition, line)
            }
            Self::ShuttingDown => {
                let line = "The supervisor is restarting. Please try again in a moment.";
                ("SHUTTING_DOWN", Unavailable, line)
            }
        }
    }
}

impl Kind for SupervisorError {
    fn domain(&self) -> &'static str {
        "wardkeep.supervisor"
    }

    fn reason(&self) -> &'static str {
        self.facts().0
    }

    fn code(&self) -> Code {
        self.facts().1
    }

    fn user_message(&self) -> String {
        self.facts().2.to_owned()
    }

    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::ShuttingDown
            | Self::NoLeader(_)
            | Self::NotAttending(_)
            | Self::Full { .. }
            | Self::InDoubt(_)
            | Self::Jobs { .. } => Some(Duration::from_secs(1)),
            _ => None,
        }
    }
}

/// Name of the supervisor in the places of errors.
pub(crate) const NAME: &str = "supervisor";

/// Why an operation of a store failed: a message of one line for people.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct StoreError(pub(crate) String);

impl StoreError {
    const OF_ROW: &str = "the database refuses a row: ";

    pub fn of(why: impl ToString) -> Self {
        Self(why.to_string())
    }

    /// The database works, but will never take this row.
    #[cfg(feature = "postgres")]
    pub(crate) fn of_row(why: &str) -> Self {
        Self(format!("{}{why}", Self::OF_ROW))
    }

    pub(crate) fn is_of_row(&self) -> bool {
        self.0.starts_with(Self::OF_ROW)
    }
}
