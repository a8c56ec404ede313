//! Waits for a process that need not be a child of this one. Linux shows its exit status while it is a zombie.
//! That is why the first process reaps late.

use std::{fs, io, os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration};

use procfs::{
    ProcError,
    process::{Process, Stat},
};
use tokio::time::sleep;

use super::files;

/// For kernels without pidfd_open(2).
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when the process has ended, and does not reap it. Fails then if its status is not known.
pub async fn status_of(pid: i32) -> io::Result<ExitStatus> {
    if let Some(ended) = files::of_process(pid) {
        let _ = ended.readable().await;
    }
    let unknown = || io::Error::other("an unknown status, because it was started before an upgrade");
    loop {
        match Process::new(pid).and_then(|process| process.stat()) {
            Err(ProcError::NotFound(_)) => return Err(unknown()),
            // Its first thread is a zombie while others still run.
            Ok(Stat { state: 'Z', num_threads: 1, exit_code: Some(status), .. }) => {
                // Whoever may not trace a process is shown 0, and may not read this link either.
                let is_hidden = status == 0 && fs::read_link(format!("/proc/{pid}/ns/user")).is_err();
                return if is_hidden { Err(unknown()) } else { Ok(ExitStatus::from_raw(status)) };
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_status_is_that_of_wait_until_the_process_is_reaped() {
        for script in ["exit 0", "exit 3", "kill -9 $$", "printf 'a) Z \\377' >/proc/$$/comm; exit 4"] {
            let mut child = std::process::Command::new("sh").args(["-c", script]).spawn().unwrap();
            let pid = child.id().cast_signed();
            assert_eq!(status_of(pid).await.unwrap(), child.wait().unwrap());
            assert!(status_of(pid).await.is_err());
        }
    }
}
