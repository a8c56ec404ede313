//! Waits for a process that need not be a child of this one. Linux shows its exit status while it is a zombie.
//! That is why the first process reaps late.

use std::{fs, io, os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration};

use tokio::time::sleep;

use super::files;

/// For kernels without pidfd_open(2).
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fields of proc_pid_stat(5), counted from the one after the name.
const STATE: usize = 0;
const THREADS: usize = 17;
const EXIT_CODE: usize = 49;

/// Returns when the process has ended, and does not reap it. Fails then if its status is not known.
pub async fn status_of(pid: i32) -> io::Result<ExitStatus> {
    if let Some(ended) = files::of_process(pid) {
        let _ = ended.readable().await;
    }
    let unknown = || io::Error::other("an unknown status, because it was started before an upgrade");
    loop {
        match fs::read(format!("/proc/{pid}/stat")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(unknown()),
            Err(_) => {}
            Ok(stat) => match status_in(&String::from_utf8_lossy(&stat)) {
                // Whoever may not trace a process is shown 0, and may not read this link either.
                Some(0) if fs::read_link(format!("/proc/{pid}/ns/user")).is_err() => return Err(unknown()),
                Some(status) => return Ok(ExitStatus::from_raw(status)),
                None => {}
            },
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// `None` while any of its threads runs.
fn status_in(stat: &str) -> Option<i32> {
    let fields = Vec::from_iter(stat.rsplit_once(')')?.1.split_whitespace());
    let has_ended = *fields.get(STATE)? == "Z" && *fields.get(THREADS)? == "1";
    if has_ended { fields.get(EXIT_CODE)?.parse().ok() } else { None }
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
