//! How a command ends: an exit code that scripts can rely on, and one line that says why.

use std::{error::Error as StdError, process::ExitCode};

use serde_json::{Value as Json, json};
use tonic::Status;
use wardkeep_proto::{
    Error,
    causes::root_cause,
    error::{Code, UNEXPECTED_LINE, UNEXPECTED_LINE_WITHOUT_ID},
};
use wardkeep_report::{format::one_line, words::word};
use wardkeep_tls::TlsError;

/// The exit codes of every command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// The command failed, or `status` or `health` found a problem.
    Failed = 1,
    /// The command line is wrong, or the request was refused.
    Usage = 2,
    /// No supervisor answers at the address (`status` only).
    NotRunning = 3,
    /// No such node, ward, group, error, service or method.
    NotFound = 4,
    /// Nothing answers at the address.
    Unreachable = 5,
    /// Some targets were changed, others were not.
    Partial = 6,
    /// Not allowed.
    Denied = 7,
    /// A deploy had too few calls (`deploy` only).
    NotProven = 8,
    /// No answer, or no effect, within `--timeout`.
    Timeout = 124,
    /// Interrupted by Ctrl-C.
    Interrupted = 130,
}

impl Exit {
    /// The code as a number.
    pub fn number(self) -> u8 {
        self as u8
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.number())
    }
}

/// Why a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Exit code of the process.
    pub exit: Exit,
    /// Stable reason: that of a server's error, or else the name of the exit code, such as `NOT_FOUND`.
    pub code: String,
    /// One line for the operator. If it is empty, nothing is printed.
    pub message: String,
    /// Technical detail.
    pub what: Option<String>,
    /// ID of the well-formed error, if a server sent one that `wardkeep error show` finds.
    pub id: Option<String>,
    /// Error details that a called service sent, as JSON (`google.rpc.BadRequest` and others).
    pub details: Box<[Json]>,
}

impl From<TlsError> for Failure {
    fn from(error: TlsError) -> Self {
        let exit = if matches!(error, TlsError::Refused(_)) { Exit::Usage } else { Exit::Failed };
        Self::new(exit, one_line(&error.to_string()))
    }
}

impl Failure {
    /// Whether a server was reached, but the TLS handshake with it failed.
    pub fn is_handshake(&self) -> bool {
        self.message.contains(wardkeep_tls::HANDSHAKE_FAILED)
    }

    /// Whether the supervisor has ended, or is about to. In an upgrade, another one follows at its port.
    pub fn is_end_of_supervisor(&self) -> bool {
        self.exit == Exit::Unreachable && !self.is_handshake() || self.code == "SHUTTING_DOWN"
    }

    /// A failure that this program found itself.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        let code = word(exit).to_uppercase();
        Self { exit, code, message: message.into(), what: None, id: None, details: Box::default() }
    }

    /// A wrong command line, or a refused request ([`Exit::Usage`]).
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// The command has failed ([`Exit::Failed`]).
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    /// There is no such thing ([`Exit::NotFound`]).
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(Exit::NotFound, message)
    }

    /// Ctrl-C or another signal has ended the command.
    pub fn interrupted() -> Self {
        Self::new(Exit::Interrupted, "interrupted")
    }

    /// Ends the program without a message, because the reader of our output has closed the pipe.
    pub fn quiet() -> Self {
        Self::new(Exit::Ok, "")
    }

    /// Nothing answers at `address`. The message names the innermost cause of `error`.
    pub fn unreachable(address: &str, error: &(dyn StdError + 'static)) -> Self {
        let cause = one_line(&root_cause(error));
        Self::new(Exit::Unreachable, format!("cannot reach {address}: {cause}"))
    }

    /// Converts the status of a failed call to `address`.
    pub fn from_status(address: &str, status: &Status) -> Self {
        if is_client_timeout(status) {
            return Self::no_answer(address);
        }
        // Only a failure on our side has a source. A status that a server sent has none.
        if let Some(source) = status.source() {
            if status.code() == Code::Unavailable {
                return Self::unreachable(address, source);
            }
            let lost = format!("lost the connection to {address}: {}", one_line(&root_cause(source)));
            return Self::new(Exit::Unreachable, lost);
        }
        let error = Error::from_status(status);
        // Show an ID only if a supervisor may know it. `from_status` gives a bare status a new ID, and so
        // does our own client to its errors and to those of untrusted servers. Nobody could look these up.
        let record = error.as_proto();
        let ours =
            record.node.is_empty() && (record.domain == "wardkeep.client" || !record.said_by.is_empty());
        let known = status.metadata().contains_key(wardkeep_proto::error::ERROR_ID_KEY) && !ours;
        let message = match error.user_message() {
            line if !known && line.starts_with(UNEXPECTED_LINE.trim_end_matches('.')) => {
                UNEXPECTED_LINE_WITHOUT_ID.to_owned()
            }
            line => one_line(line),
        };
        Self {
            exit: exit_for(&error),
            code: error.reason().to_owned(),
            message,
            what: Some(one_line(error.what())).filter(|w| !w.is_empty()),
            id: known.then(|| error.id().to_owned()),
            details: Box::default(),
        }
    }

    /// `address` did not answer in time.
    pub fn no_answer(address: &str) -> Self {
        Self::new(Exit::Timeout, format!("no answer from {address} in time"))
    }

    /// The same failure with another message, which `tell` makes of the cause. A server's advice is left out.
    pub fn because(self, tell: impl FnOnce(&str) -> String) -> Self {
        Self { message: tell(self.what.as_ref().unwrap_or(&self.message)), what: None, ..self }
    }

    /// The line for stderr, without a newline.
    pub fn line(&self) -> String {
        let mut line = format!("wardkeep: {}", self.message);
        let mut more: Vec<String> =
            self.what.iter().cloned().chain(self.details.iter().filter_map(brief)).collect();
        more.retain(|text| !self.message.contains(text));
        more.dedup();
        if !more.is_empty() {
            line.push_str(&format!(" ({})", more.join("; ")));
        }
        if let Some(id) = &self.id {
            line.push_str(&format!(" [error {id}]"));
        }
        line
    }

    /// The failure as one JSON document.
    pub fn json(&self) -> serde_json::Value {
        json!({
            "schema": "wardkeep.error/v1",
            "error": {
                "code": self.code,
                "exit": self.exit.number(),
                "message": self.message,
                "id": self.id,
                "what": self.what,
                "details": self.details,
            }
        })
    }
}

/// An error detail as short text. `None` if it adds nothing to the failure's code, message and ID.
fn brief(detail: &Json) -> Option<String> {
    let kind = detail["@type"].as_str()?.rsplit('/').next()?;
    let text = |of: &Json, key: &str| of[key].as_str().unwrap_or_default().to_owned();
    let listed = |list: &str, key: &str| {
        let violations = detail[list].as_array()?;
        let texts = violations.iter().map(|of| format!("{}: {}", text(of, key), text(of, "description")));
        Some(texts.collect::<Vec<_>>().join("; "))
    };
    let summary = match kind {
        "google.rpc.ErrorInfo"
        | "google.rpc.RetryInfo"
        | "google.rpc.DebugInfo"
        | "google.rpc.RequestInfo" => None,
        "google.rpc.BadRequest" => listed("fieldViolations", "field"),
        "google.rpc.PreconditionFailure" | "google.rpc.QuotaFailure" => listed("violations", "subject"),
        "google.rpc.LocalizedMessage" => Some(text(detail, "message")),
        _ => Some(detail.to_string()),
    };
    summary.map(|text| one_line(&text))
}

/// tonic reports a deadline that passes on the client side as `CANCELLED`, with this message.
fn is_client_timeout(status: &Status) -> bool {
    status.code() == Code::Cancelled && status.message() == "Timeout expired"
}

fn exit_for(error: &Error) -> Exit {
    match error.code() {
        // A replicated call found no member that answers.
        Code::Unavailable if error.domain() == "wardkeep.client" => Exit::Unreachable,
        // The supervisor answers, but the requested node is not connected to it.
        _ if error.reason() == "NOT_ATTENDING" => Exit::Unreachable,
        Code::NotFound => Exit::NotFound,
        Code::DeadlineExceeded => Exit::Timeout,
        Code::PermissionDenied | Code::Unauthenticated => Exit::Denied,
        Code::InvalidArgument | Code::FailedPrecondition => Exit::Usage,
        _ => Exit::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_codes_map_to_exit_codes() {
        let exit = |status: Status| Failure::from_status("http://a:1", &status).exit;
        assert_eq!(exit(Status::not_found("x")), Exit::NotFound);
        assert_eq!(exit(Status::unavailable("busy")), Exit::Failed);
        assert_eq!(exit(Status::deadline_exceeded("x")), Exit::Timeout);
        assert_eq!(exit(Status::cancelled("Timeout expired")), Exit::Timeout);
        assert_eq!(exit(Status::permission_denied("x")), Exit::Denied);
        assert_eq!(exit(Status::failed_precondition("x")), Exit::Usage);
        assert_eq!(exit(Status::internal("x")), Exit::Failed);
    }

    #[test]
    fn a_failure_is_one_line_and_has_an_id_only_if_it_can_be_looked_up() {
        let bare = Failure::from_status("http://a:1", &Status::not_found("no\nsuch \u{1b}[31mward"));
        assert_eq!(bare.line(), "wardkeep: no such ward");
        let adopted = Error::from_status(&Status::not_found("no such book")).said_by("http://a:1");
        let failure = Failure::from_status("http://a:1", &adopted.into());
        assert_eq!(failure.line(), "wardkeep: no such book", "no supervisor knows its ID");
        let well_formed = Status::from(wardkeep_proto::error::Bug::because("lost it"));
        let failure = Failure::from_status("http://a:1", &well_formed);
        assert!(
            failure.line().ends_with(']') && failure.line().contains("(lost it) [error 0"),
            "{failure:?}"
        );
    }

    #[test]
    fn a_transport_failure_names_the_address_and_the_root_cause() {
        let mut status = Status::unavailable("transport error");
        status.set_source(std::sync::Arc::new(std::io::Error::other("Connection refused")));
        let failure = Failure::from_status("http://a:1", &status);
        assert_eq!(failure.exit, Exit::Unreachable);
        assert_eq!(failure.line(), "wardkeep: cannot reach http://a:1: Connection refused");
    }
}
