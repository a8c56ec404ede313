//! Why a program cannot be set up, or has given no result. To callers, these are errors of the node.

use wardkeep_proto::{Kind, error::Code};

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    #[error("{0}")]
    Misconfigured(String),
    #[error("the work was cancelled")]
    Cancelled,
    #[error("{program} ended with {status}")]
    ProgramEnded { program: String, status: String },
}

impl Kind for ProgramError {
    fn domain(&self) -> &'static str {
        "wardkeep.node"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Misconfigured(_) => "MISCONFIGURED",
            Self::Cancelled => "CANCELLED",
            Self::ProgramEnded { .. } => "PROGRAM_ENDED",
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::Misconfigured(_) => Code::InvalidArgument,
            Self::Cancelled => Code::Cancelled,
            Self::ProgramEnded { .. } => Code::Unavailable,
        }
    }

    fn user_message(&self) -> String {
        match self {
            Self::Cancelled => "The request was cancelled.",
            _ => "The service could not be set up. Please tell its operators.",
        }
        .to_owned()
    }
}
