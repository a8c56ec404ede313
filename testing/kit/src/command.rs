//! Commands that a test runs to their end.

use std::process::Output;

use serde_json::Value;
use tokio::process::Command;

use crate::{eventually, ms};

/// A place where a test types commands of `wardkeep`, such as the folder of a project.
#[expect(async_fn_in_trait, reason = "tests await these futures on their own thread")]
pub trait CommandLine {
    /// Runs a command, whose words are separated by single spaces. Returns its exit code and all that it has printed.
    async fn run(&self, line: &str) -> (i32, String);

    /// Runs a command that has to succeed. Returns all that it has printed.
    async fn ok(&self, line: &str) -> String {
        let (code, text) = self.run(line).await;
        assert_eq!(code, 0, "{line}: {text}");
        text
    }

    /// Repeats a command until it prints `part`. Returns its exit code and all that it has printed.
    async fn shows(&self, line: &str, part: &str) -> (i32, String) {
        eventually(ms(100), async || {
            let (code, text) = self.run(line).await;
            if !text.contains(part) {
                return Err(format!("{part:?} is not in\n{text}"));
            }
            Ok((code, text))
        })
        .await
    }
}

/// A command that has ended.
#[derive(Debug)]
pub struct Ran {
    /// Its exit code, or -1 if a signal has ended it.
    pub code: i32,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl From<Output> for Ran {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl Ran {
    /// Runs a command to its end. Fails if a signal ends it.
    pub async fn of(command: &mut Command) -> Self {
        let output = command.output().await.unwrap();
        assert!(output.status.code().is_some(), "{output:?}");
        Self::from(output)
    }

    /// The exit code, and stdout followed by stderr.
    pub fn merged(self) -> (i32, String) {
        (self.code, self.stdout + &self.stderr)
    }

    /// The exit code, stdout and stderr.
    pub fn parts(self) -> (i32, String, String) {
        (self.code, self.stdout, self.stderr)
    }

    /// Checks the exit code.
    #[track_caller]
    pub fn ends_with(&self, code: i32) -> &Self {
        assert_eq!(self.code, code, "{self:#?}");
        self
    }

    /// Parses stdout.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|e| panic!("{e}: {self:#?}"))
    }

    /// Returns stderr, which must have exactly one line.
    #[track_caller]
    pub fn complaint(&self) -> &str {
        assert_eq!(self.stderr.lines().count(), 1, "{self:#?}");
        self.stderr.trim_end()
    }

    /// Parses the one line of stderr.
    #[track_caller]
    pub fn complaint_json(&self) -> Value {
        serde_json::from_str(self.complaint()).unwrap_or_else(|e| panic!("{e}: {self:#?}"))
    }
}
