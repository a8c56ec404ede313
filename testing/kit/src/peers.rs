//! Other programs that some tests need.

use std::{env, ffi::OsString, io::Write as _};

use tokio::process::Command;

const IMPORTS: &str = "import grpc, grpc_health.v1, grpc_reflection.v1alpha, grpc_status, grpc_tools";

/// Finds a Python that has the packages that our scripts need, or says why there is none.
async fn find_python() -> Result<OsString, String> {
    let python = env::var_os("WARDKEEP_PYTHON").unwrap_or_else(|| "python3".into());
    let name = python.display();
    let mut probe = Command::new(&python);
    probe.args(["-c", IMPORTS]).kill_on_drop(true);
    match tokio::time::timeout(std::time::Duration::from_secs(60), probe.output())
        .await
        .expect("importing grpcio hangs")
    {
        Err(error) => Err(format!("{name} cannot be started: {error}")),
        Ok(probed) if probed.status.success() => Ok(python),
        Ok(probed) => {
            let error = String::from_utf8_lossy(&probed.stderr);
            Err(format!("{name} lacks a package: {}", error.lines().last().unwrap_or_default()))
        }
    }
}

/// A Python with grpcio. If there is none, the test is [skipped](skip).
pub async fn python() -> Option<OsString> {
    find_python().await.inspect_err(|why| skip(&format!("no Python peer: {why}"))).ok()
}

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
    // Not `eprintln`, whose output cargo hides if a test passes. A skipped test must not look like one that has run.
    let line = format!("skipped: {}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
