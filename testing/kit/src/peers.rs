//! Other programs that some tests need.

use std::{env, io::Write as _};

/// Whether a program is in `PATH`. If not, the test is [skipped](skip).
pub fn installed(program: &str) -> bool {
    let is_there =
        env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(program).exists());
    if !is_there {
        skip(&format!("{program} is not installed"));
    }
    is_there
}

/// Runs a shell script in a folder. It has to succeed.
pub fn shell(dir: &std::path::Path, script: &str) {
    let ran = std::process::Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(ran.status.success(), "{script}: {}", String::from_utf8_lossy(&ran.stderr));
}

/// Prints that the test is skipped, and why. With `WARDKEEP_CI=1` it panics instead. Every test that cannot run calls
/// this before it returns.
pub fn skip(why: &str) {
    assert!(env::var_os("WARDKEEP_CI").is_none_or(|value| value != "1"), "this test cannot run: {why}");
    // A skipped test must not look like one that has run.
    announce(&format!("skipped: {}: {why}", std::thread::current().name().unwrap_or("a test")));
}

/// Not `eprintln`, whose output cargo hides if a test passes.
pub(crate) fn announce(line: &str) {
    std::io::stderr().write_all(format!("{line}\n").as_bytes()).unwrap();
}
