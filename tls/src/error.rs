//! What can be wrong with certificates and their files.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
};

use wardkeep_proto::{Kind, error::Code, identity::BadIdentity};

/// A failure that has to do with certificates. Its text is one line that says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read or written, or has the wrong content.
    #[error("{}: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// A request is not valid, or cannot be carried out now.
    #[error("{0}")]
    Refused(String),
    /// The supervisor cannot be reached, or has refused a request.
    #[error("{0}")]
    Supervisor(String),
}

impl TlsError {
    pub(crate) fn file(path: impl AsRef<Path>, why: impl Display) -> Self {
        Self::File { path: path.as_ref().to_owned(), why: why.to_string() }
    }
}

impl From<BadIdentity> for TlsError {
    fn from(bad: BadIdentity) -> Self {
        Self::Refused(bad.to_string())
    }
}

impl From<rcgen::Error> for TlsError {
    fn from(error: rcgen::Error) -> Self {
        Self::Refused(format!("cannot create a key or a certificate: {error}"))
    }
}

impl Kind for TlsError {
    fn domain(&self) -> &'static str {
        "wardkeep.tls"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::File { .. } => "BAD_FILE",
            Self::Refused(_) => "REFUSED",
            Self::Supervisor(_) => "NOT_RENEWED",
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::File { .. } => Code::FailedPrecondition,
            Self::Refused(_) => Code::InvalidArgument,
            Self::Supervisor(_) => Code::Unavailable,
        }
    }

    fn user_message(&self) -> String {
        match self {
            Self::Refused(why) => why.clone(),
            _ => "Certificates are not set up correctly. Please tell the operators.".to_owned(),
        }
    }
}
