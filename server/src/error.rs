//! Errors of a server, whatever it serves.

use wardkeep_proto::{
    Kind,
    error::{Code, OUTCOME_UNKNOWN, OUTCOME_UNKNOWN_LINE},
};

/// Failures of a server, and of calls that never reached a ward.
///
/// Their domain is `wardkeep.node`, like that of a node's other errors, so that callers need not care where a
/// failure was noticed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServerError {
    /// No service with this name exists here.
    #[error("node {node} hosts no service {service}")]
    NoSuchService {
        /// The node that was called.
        node: String,
        /// Full name of the service.
        service: String,
    },
    /// A message is larger than the listener allows.
    #[error("a {what} of {bytes} bytes exceeds the limit of {most}")]
    MessageTooLarge {
        /// `request` or `reply`.
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        most: usize,
    },
    /// The deadline of the call has passed. The server does not know which methods are idempotent, so the
    /// outcome counts as unknown.
    #[error("{method} had not answered when its deadline passed")]
    DeadlineExceeded {
        /// The method called.
        method: String,
    },
    /// A listener could not be opened.
    #[error("cannot listen on {address}")]
    CannotListen {
        /// The address asked for.
        address: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The address can be reached from other machines, and `--insecure` was not given.
    #[error(
        "{address} is reachable from other machines and the traffic is not encrypted; get a certificate with `wardkeep tls init` or `wardkeep join`, pass --insecure to accept that, or listen on 127.0.0.1"
    )]
    NotLoopback {
        /// The address asked for.
        address: String,
    },
    /// A descriptor set cannot be read.
    #[error("a descriptor set cannot be read: {0}")]
    Descriptors(String),
}

impl From<prost::DecodeError> for ServerError {
    fn from(error: prost::DecodeError) -> Self {
        Self::Descriptors(error.to_string())
    }
}

impl Kind for ServerError {
    fn domain(&self) -> &'static str {
        "wardkeep.node"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::NoSuchService { .. } => "NO_SUCH_SERVICE",
            Self::MessageTooLarge { .. } => "MESSAGE_TOO_LARGE",
            Self::DeadlineExceeded { .. } => OUTCOME_UNKNOWN,
            Self::CannotListen { .. } => "CANNOT_LISTEN",
            Self::NotLoopback { .. } => "NOT_LOOPBACK",
            Self::Descriptors(_) => "MISCONFIGURED",
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::NoSuchService { .. } => Code::Unimplemented,
            // The same code as for tonic's own limit.
            Self::MessageTooLarge { .. } => Code::OutOfRange,
            Self::DeadlineExceeded { .. } => Code::DeadlineExceeded,
            // The text is not a valid address.
            Self::CannotListen { source, .. } if source.kind() == std::io::ErrorKind::InvalidInput => {
                Code::InvalidArgument
            }
            Self::CannotListen { .. } => Code::Unavailable,
            Self::NotLoopback { .. } | Self::Descriptors(_) => Code::InvalidArgument,
        }
    }

    fn user_message(&self) -> String {
        match self {
            Self::NoSuchService { .. } => "That is not offered here.",
            Self::MessageTooLarge { .. } => "That is too much at once. Please ask for less.",
            Self::DeadlineExceeded { .. } => OUTCOME_UNKNOWN_LINE,
            _ => "The service could not be set up. Please tell its operators.",
        }
        .to_owned()
    }
}
