//! Resource use of the supervisor's own process, as the kernel reports it.

use std::{fs, time::Duration};

use nix::sys::resource::{Resource, getrlimit};

/// Resource use of a process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Process {
    pub(crate) cpu: Duration,
    /// Resident memory in bytes.
    pub(crate) resident: u64,
    pub(crate) open_fds: u64,
    pub(crate) max_fds: u64,
    pub(crate) threads: u64,
    /// Seconds since 1970.
    pub(crate) started_at: f64,
    pub(crate) dropped_log_lines: u64,
}

/// Resource use of this process. `None` if the system has no `/proc` like that of Linux.
pub(crate) fn own() -> Option<Process> {
    let open_fds = fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64);
    let stat = procfs::process::Process::myself().ok()?.stat().ok()?;
    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
    Some(Process {
        cpu: Duration::from_secs_f64(seconds(stat.utime + stat.stime)),
        resident: stat.rss * procfs::page_size(),
        // Reading the directory takes one descriptor itself.
        open_fds: open_fds.saturating_sub(1),
        max_fds: getrlimit(Resource::RLIMIT_NOFILE).ok()?.0,
        threads: stat.num_threads.cast_unsigned(),
        started_at: procfs::boot_time_secs().ok()? as f64 + seconds(stat.starttime),
        dropped_log_lines: wardkeep_server::log_queue::dropped(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_measured() {
        let own = own().unwrap();
        assert!(own.resident > 1 << 20 && own.open_fds >= 3 && own.threads >= 1, "{own:?}");
        let now = chrono::Utc::now().timestamp() as f64;
        assert!(
            own.max_fds >= own.open_fds && (now - 3_600.0..now + 2.0).contains(&own.started_at),
            "{own:?}"
        );
    }
}
