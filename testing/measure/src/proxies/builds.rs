//! The builds of `wardkeep` that are measured.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use super::{Result, server::python};
use crate::report;

/// Builds the command of this checkout as users get it, and returns its path.
///
/// # Errors
/// Fails if the build does.
pub fn current() -> Result<PathBuf> {
    let mut build = Command::new("cargo");
    build.args("build --release --locked --target-dir target --package wardkeep --bin wardkeep".split(' '));
    if !build.current_dir(report::path("")).status()?.success() {
        return Err("cannot build wardkeep".into());
    }
    Ok(report::path("target/release/wardkeep"))
}

/// The path of a release's command, with this profile of cargo. The first call builds it from the git history.
pub(super) fn released(commit: &str, profile: &str) -> Result<String> {
    let mut build = python();
    build.args(["-B", "build.py", commit, profile]).current_dir(report::path("testing/releases"));
    let output = build.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("cannot build release {commit}").into());
    }
    Ok(String::from_utf8(output.stdout)?.lines().last().unwrap_or_default().to_owned())
}
