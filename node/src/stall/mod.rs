//! Finds out what the Rust code of a stalled ward is doing. (For programs, see `process/inspect.rs`.)
//!
//! In a ward that has a time limit, each call, task and piece of blocking work runs within a [`Tracked`]. That costs a
//! few atomic stores for each poll. Stacks are only taken when the ward has stalled:
//!
//! * Code that waits is woken, and polled with a waker that notes the stack of whoever keeps it.
//! * Code that does not return from its poll blocks a thread, which is asked for its stack with a signal.
//!
//! The order to stop says that the ward has stalled (`StopOrder` in `node/src/ward/incarnation.rs`). What is found here
//! becomes the error with which the ward ends, and `wardkeep explain` shows it.

mod stacks;

use std::{
    sync::{
        Arc, Weak,
        atomic::{
            AtomicBool, AtomicI32,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use nix::unistd::gettid;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout_at},
};
use wardkeep_proto::{error::Frames, sync::Mutex, v1::Activity};

/// Most calls and tasks that are looked at because they are the oldest, and as many because they have a thread.
const MAX_TRACKED: usize = 8;

/// Most stacks of one future. One that uses `select!` waits in several places.
const MAX_WAITS: usize = 4;

/// Time for woken futures to be polled. A poll that takes longer counts as blocking.
const POLL_TIME: Duration = Duration::from_millis(25);

thread_local! {
    static THREAD: i32 = gettid().as_raw();
}

/// What is tracked, with the method of its call.
#[derive(Debug)]
pub(crate) enum Code {
    Task,
    Call(Arc<str>),
    Blocking(Option<Arc<str>>),
}

/// The code of one incarnation that is in progress.
#[derive(Debug, Default)]
pub(crate) struct Tracker(Mutex<Vec<Weak<Tracked>>>);

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Tracked {
    code: Code,
    /// The thread that runs it now, or 0.
    thread: AtomicI32,
    waker: AtomicWaker,
    /// The next poll has to note where it waits.
    is_asked: AtomicBool,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    /// When it began to work on its next result. `None` while it waits for its caller.
    since: Option<Instant>,
    /// The stack and the spans of each place where it waits.
    waits: Vec<(Frames, Vec<&'static str>)>,
}

impl Tracker {
    /// Tracks code until the result is dropped.
    pub(crate) fn track(&self, code: Code) -> Arc<Tracked> {
        let (thread, waker, is_asked, seen) = Default::default();
        let tracked = Arc::new(Tracked { code, thread, waker, is_asked, seen });
        tracked.set_working(true);
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|tracked| tracked.strong_count() > 0);
            // So that the next clean-up is as many calls away as it has entries to look at.
            let alive = all.len();
            all.reserve_exact(alive + 1);
        }
        all.push(Arc::downgrade(&tracked));
        tracked
    }

    /// What the code is doing: what blocks a thread first, and then what has waited longest.
    pub(crate) async fn inspect(&self, deadline: Instant) -> Vec<Activity> {
        let mut all: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        all.retain(|it| it.thread.load(Relaxed) != 0 || it.since().is_some());
        all.sort_by_cached_key(|it| it.since());
        let mut younger = all.split_off(all.len().min(MAX_TRACKED));
        all.extend(younger.extract_if(.., |it| it.thread.load(Relaxed) != 0).take(MAX_TRACKED));
        let more = younger.len();
        for tracked in &all {
            tracked.is_asked.store(true, Release);
            tracked.waker.wake();
        }
        sleep(POLL_TIME).await;
        let (mut blocking, mut waiting) = (Vec::new(), Vec::new());
        for tracked in all {
            let thread = tracked.thread.load(Relaxed);
            if thread != 0 && tracked.is_asked.load(Relaxed) {
                let asked = tracked.clone();
                let stack = spawn_blocking(move || stacks::of_thread(&asked.thread, deadline));
                blocking.push(match timeout_at(deadline, stack).await {
                    Ok(Ok(Some(stack))) => tracked.activity("blocks its thread", stack),
                    _ => tracked
                        .activity("blocks its thread, whose stack could not be taken", Frames::default()),
                });
            } else if Arc::strong_count(&tracked) > 1 {
                waiting.extend(tracked.waits());
            }
        }
        let mut found: Vec<Activity> = Vec::new();
        for mut activity in blocking.into_iter().chain(waiting) {
            if !activity.frames.is_empty() && found.iter().any(|it| it.frames == activity.frames) {
                activity.frames.clear();
                activity.what.push_str(", at a place shown above");
            }
            found.push(activity);
        }
        let rest = Activity { what: format!("{more} more began later"), ..Default::default() };
        found.extend((more > 0).then_some(rest));
        found
    }
}

impl Tracked {
    /// Runs code that may block.
    pub(crate) fn run<T>(&self, code: impl FnOnce() -> T) -> T {
        self.thread.store(THREAD.with(|id| *id), Relaxed);
        let done = code();
        self.thread.store(0, Relaxed);
        done
    }

    /// Polls a future or a stream, whether or not it is tracked.
    pub(crate) fn poll<T>(
        tracked: Option<&Self>,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let Some(tracked) = tracked else { return poll(cx) };
        tracked.waker.register(cx.waker());
        if !tracked.is_asked.load(Acquire) {
            return tracked.run(|| poll(cx));
        }
        let note = |stack| {
            let (spans, mut seen) = (current_spans(), tracked.seen.lock());
            if seen.waits.len() < MAX_WAITS {
                seen.waits.push((stack, spans));
            }
        };
        let polled = tracked.run(|| stacks::of_waits(cx.waker(), &note, poll));
        tracked.is_asked.store(false, Relaxed);
        polled
    }

    /// Says whether the next step is up to the ward, and not to its caller.
    pub(crate) fn set_working(&self, is_working: bool) {
        let since = &mut self.seen.lock().since;
        *since = is_working.then(|| since.unwrap_or_else(Instant::now));
    }

    fn since(&self) -> Option<Instant> {
        self.seen.lock().since
    }

    fn waits(&self) -> Vec<Activity> {
        let waits = std::mem::take(&mut self.seen.lock().waits);
        if waits.is_empty() {
            let does = if self.is_asked.load(Relaxed) { "gets no thread to run on" } else { "waits" };
            return vec![self.activity(does, Frames::default())];
        }
        let wait = |(stack, spans): (_, Vec<_>)| match spans.join(" > ").as_str() {
            "" => self.activity("waits", stack),
            spans => self.activity(&format!("waits in the span {spans:.200}"), stack),
        };
        waits.into_iter().map(wait).collect()
    }

    fn activity(&self, does: &str, stack: Frames) -> Activity {
        let age =
            self.since().map_or_default(|since| format!(" ({:.1}s old)", since.elapsed().as_secs_f64()));
        let what = match &self.code {
            Code::Task => format!("the task {does}"),
            Code::Call(method) => {
                format!("a call to {:.200}{age} {does}", wardkeep_proto::protocol::full_name(method))
            }
            Code::Blocking(Some(method)) => format!("work for {method:.200}{age} {does}"),
            Code::Blocking(None) => format!("work{age} {does}"),
        };
        Activity { what, frames: stack.into_vec(), lines: Vec::new() }
    }
}

#[cfg(feature = "logs")]
use wardkeep_server::telemetry::current_spans;

/// Without `tracing-subscriber`, only the innermost span is known.
#[cfg(not(feature = "logs"))]
fn current_spans() -> Vec<&'static str> {
    tracing::Span::current().metadata().map(|span| span.name()).into_iter().collect()
}
