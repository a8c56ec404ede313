//! How far this process is in an upgrade in place (decision 22). Like signals and descriptors, that belongs to the whole process.
//!
//! A daemon hands over to a *successor*, which inherits its [`files`] and [`listeners`]. The [`first_process`] stays as the parent
//! of all. Only the program `wardkeep` calls [`enable`]. In any other, nothing here has an effect.

pub mod exit;
pub mod files;
pub mod first_process;
pub mod listeners;

use std::{
    future::pending,
    io::Write as _,
    os::unix::net::UnixStream,
    sync::{
        LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{sync::watch, task::spawn_blocking};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};
use wardkeep_proto::sync::Mutex;

/// How long requests in progress may take to finish, by default.
pub const GRACE: Duration = Duration::from_secs(30);

/// The name of the socket to the predecessor. The successor writes one line: [`READY`], or why it has failed. The predecessor
/// closes the socket when it has retired.
pub const PREDECESSOR: &str = "predecessor";
pub const READY: &str = "ready";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// A successor that accepts no caller and reads no output yet. So nothing is lost if it fails.
    Starting,
    Serving,
    /// It serves while its successor starts.
    HandingOver,
    /// It finishes its requests.
    Retired,
    Stopping,
}

type Hook = Box<dyn Fn(&mut files::Manifest) + Send>;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static PHASE: LazyLock<watch::Sender<Phase>> = LazyLock::new(|| watch::Sender::new(Phase::Serving));
/// Set in [`Phase::Retired`]. Each request looks at it, so it has no lock.
static LAST_GRACE: OnceLock<Duration> = OnceLock::new();
static WORK: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);
static HOOKS: Mutex<Vec<Hook>> = Mutex::new(Vec::new());

/// Takes what a predecessor has passed on. Call it before any thread is started.
pub fn enable() {
    IS_ENABLED.store(true, Relaxed);
    files::inherit();
    first_process::follow();
    if files::has(PREDECESSOR) {
        PHASE.send_replace(Phase::Starting);
    }
}

pub fn is_enabled() -> bool {
    IS_ENABLED.load(Relaxed)
}

pub fn phase() -> Phase {
    *PHASE.borrow()
}

/// Whether this process hands over, or has done so.
pub fn is_leaving() -> bool {
    matches!(phase(), Phase::HandingOver | Phase::Retired)
}

/// Once it has retired: how long its requests may take.
pub fn grace_if_retired() -> Option<Duration> {
    LAST_GRACE.get().copied()
}

async fn until(is_reached: impl Fn(Phase) -> bool) {
    drop(PHASE.subscribe().wait_for(|phase| is_reached(*phase)).await);
}

fn advance(from: Phase, to: Phase) -> bool {
    PHASE.send_if_modified(|phase| {
        let is_due = *phase == from;
        if is_due {
            *phase = to;
        }
        is_due
    })
}

/// Completes at once, unless this is a successor that has yet to [take over](take_over).
pub async fn taken_over() {
    if phase() == Phase::Starting {
        until(|phase| phase != Phase::Starting).await;
    }
}

/// Completes when a successor has taken over.
pub async fn retired() {
    if is_enabled() { until(|phase| phase == Phase::Retired).await } else { pending().await }
}

/// Tells the predecessor, if there is one, that this process can serve. Returns when that has retired.
pub async fn take_over() {
    let Some(mut predecessor) = files::take_named(PREDECESSOR).map(UnixStream::from) else { return };
    // Any error means that it has ended. If that was too early, this process ends with the first one.
    let _ = spawn_blocking(move || {
        predecessor.write_all(format!("{READY}\n").as_bytes())?;
        std::io::copy(&mut predecessor, &mut std::io::sink())
    })
    .await;
    listeners::close_moved();
    advance(Phase::Starting, Phase::Serving);
}

/// Ends a successor that has not taken over. A shutdown in order would stop the programs of its predecessor.
pub fn give_up_if_starting(why: &str) {
    if let Some(mut predecessor) = files::take_named(PREDECESSOR).map(UnixStream::from) {
        let _ = predecessor.write_all(format!("{why}\n").as_bytes());
        std::process::exit(1);
    }
}

/// Has `hook` called at the beginning of each handover. It can add to what the successor gets.
pub fn before_handover(hook: impl Fn(&mut files::Manifest) + Send + 'static) {
    if is_enabled() {
        HOOKS.lock().push(Box::new(hook));
    }
}

/// Returns what the successor is to get, or `None` if this process is stopping.
pub fn begin_handover() -> Option<files::Manifest> {
    advance(Phase::Serving, Phase::HandingOver).then(|| {
        let mut manifest = files::Manifest::default();
        HOOKS.lock().iter().for_each(|hook| hook(&mut manifest));
        manifest
    })
}

/// This process goes on as before.
pub fn cancel_handover() {
    advance(Phase::HandingOver, Phase::Serving);
}

/// Makes all servers stop accepting. The result completes when all [`work`] has ended.
pub fn retire(grace: Duration) -> impl Future<Output = ()> {
    let _ = LAST_GRACE.set(grace);
    PHASE.send_replace(Phase::Retired);
    files::forget_all();
    WORK.close();
    WORK.wait()
}

/// A process that has retired waits until the result is dropped.
pub fn work() -> TaskTrackerToken {
    WORK.token()
}

/// Completes when a shutdown may begin. After a handover it never does: the successor gets the signal.
pub async fn begin_shutdown() {
    while is_enabled() && phase() != Phase::Stopping && !advance(Phase::Serving, Phase::Stopping) {
        until(|phase| matches!(phase, Phase::Serving | Phase::Stopping)).await;
    }
    files::forget_all();
}
