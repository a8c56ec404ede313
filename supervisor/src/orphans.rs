//! Reaps the orphans that a supervisor or a proxy inherits as PID 1 of a container, or as a subreaper. A node does that
//! itself, with more care: its process may have children of other code.

use std::{collections::BTreeSet, time::Duration};

use nix::{
    sys::{
        prctl,
        wait::{WaitPidFlag, waitpid},
    },
    unistd::{Pid, getpid},
};
use procfs::process::all_processes;
use tokio::{task::spawn_blocking, time::sleep};
use tokio_util::task::AbortOnDropHandle;

/// Our own children are reaped sooner than this, by the tasks that wait for them.
const INTERVAL: Duration = Duration::from_secs(2);

/// Reaps until the result is dropped.
pub(crate) fn reap() -> Option<AbortOnDropHandle<()>> {
    let inherits = getpid().as_raw() == 1 || prctl::get_child_subreaper().unwrap_or_default();
    inherits.then(|| AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(run())))
}

async fn run() {
    let mut before = BTreeSet::new();
    loop {
        sleep(INTERVAL).await;
        let now = spawn_blocking(zombies).await.unwrap_or_default();
        for pid in now.intersection(&before) {
            let _ = waitpid(Pid::from_raw(*pid), Some(WaitPidFlag::WNOHANG));
        }
        before = now;
    }
}

fn zombies() -> BTreeSet<i32> {
    let all = all_processes().into_iter().flatten().filter_map(|process| process.ok()?.stat().ok());
    all.filter(|process| process.state == 'Z' && process.ppid == getpid().as_raw()).map(|it| it.pid).collect()
}
