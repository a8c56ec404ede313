//! Why a channel cannot be built.

use wardkeep_proto::{Kind, endpoint::BadAddress, error::Code};
use wardkeep_transport::DOMAIN;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error(transparent)]
    Address(#[from] BadAddress),
    #[error("{0:?} is not a name to look up; it must look like dns:///host:port")]
    DnsName(String),
    #[error("{0:?} is not the name of a header")]
    Affinity(String),
    #[error("the file descriptor set cannot be read")]
    Descriptors(#[source] prost::DecodeError),
    #[error("a directory can only be followed inside a tokio runtime, and so can names and health")]
    NoRuntime,
    #[error("the member {0:?} is listed twice")]
    DuplicateMember(String),
    #[error("service config: {0}")]
    ServiceConfig(String),
    #[error("{0}")]
    Policy(String),
    #[error("the channel has neither members nor a directory: set one of them")]
    NoMembers,
    #[error("{0:?} is not the name of a service: write package.Service, or an empty string for all members")]
    Service(String),
}

impl Kind for ConfigError {
    fn domain(&self) -> &'static str {
        DOMAIN
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Address(bad) => bad.reason(),
            Self::DnsName(_) => "BAD_ADDRESS",
            Self::Affinity(_) => "BAD_AFFINITY",
            Self::Descriptors(_) => "BAD_DESCRIPTORS",
            Self::NoRuntime => "NO_RUNTIME",
            Self::DuplicateMember(_) => "MEMBER_LISTED_TWICE",
            Self::ServiceConfig(_) => "BAD_SERVICE_CONFIG",
            Self::Policy(_) => "BAD_POLICY",
            Self::NoMembers => "NO_MEMBERS",
            Self::Service(_) => "BAD_SERVICE",
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::NoRuntime => Code::FailedPrecondition,
            _ => Code::InvalidArgument,
        }
    }

    fn user_message(&self) -> String {
        format!("The client is not set up correctly: {self}.")
    }
}
