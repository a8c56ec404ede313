//! Runs task wards: async loops.
//!
//! A stop cancels the context of the task. After the grace it aborts the task at its next await. If the task
//! still does not return, it is abandoned, because a blocked thread cannot be interrupted.
//!
//! There may be very many task wards, so each one costs a single tokio task, which reports its own end. Only
//! while it is being stopped does a second task wait for it.

use std::{
    future::{poll_fn, ready},
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{task::JoinHandle, time::timeout};
use wardkeep_proto::{Error, error::Code as StatusCode, outgoing, v1};
use wardkeep_server::panics::Contained;

use crate::error::NodeError;
use crate::stall::{Code, Tracked};
use crate::ward::{ABORT_TIMEOUT, Ended, Incarnation, StopOrder, WardContext, WardEvent};

/// What the ward's code returned; the outer error is a panic.
type Outcome = Result<Result<(), Error>, Error>;

/// A running task. It returns `None` if it has reported its end itself.
pub(crate) type Running = JoinHandle<Option<Outcome>>;

/// Starts incarnations of a task ward.
pub(crate) trait Launch: Send + Sync {
    fn launch(self: Arc<Self>, incarnation: Arc<Incarnation>) -> Running;
}

/// See [`Ward::task`](crate::Ward::task).
pub(crate) struct Factory<F>(pub(crate) F);

impl<F, Fut> Launch for Factory<F>
where
    F: Fn(WardContext) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), Error>> + Send + 'static,
{
    fn launch(self: Arc<Self>, incarnation: Arc<Incarnation>) -> Running {
        let context = WardContext::of_ward(incarnation.clone());
        let end = TaskEnd(Some(incarnation.clone()));
        // Combinators, because an `async` block would keep space for values that it has already moved out.
        let body = futures_util::future::lazy(move |_| (self.0)(context)).flatten();
        let body = outgoing::scope(incarnation.clone(), body);
        let (run, runtime) =
            (Contained::new(body).map(move |outcome| end.report(outcome)), &incarnation.home.runtime);
        let Some(tracked) = incarnation.track(|| Code::Task) else { return runtime.spawn(run) };
        let mut run = Box::pin(run);
        runtime.spawn(poll_fn(move |cx| Tracked::poll(Some(&tracked), cx, |cx| run.poll_unpin(cx))))
    }
}

/// Reports the end of a task, whatever the cause, unless the task was told to stop. [`stop`] reports it then.
struct TaskEnd(Option<Arc<Incarnation>>);

impl TaskEnd {
    fn report(mut self, outcome: Outcome) -> Option<Outcome> {
        let incarnation = self.0.take()?;
        // The signal that asks a thread for its stack may end the system call in which it was stuck.
        if incarnation.is_stopped() || incarnation.has_stalled.load(SeqCst) {
            return Some(outcome);
        }
        ended_by_itself(
            incarnation,
            match outcome {
                Ok(Ok(())) => Ended::new(v1::ExitKind::Done),
                Ok(Err(error)) => Ended::new(v1::ExitKind::Failed).with_error(error),
                Err(panic) => Ended::new(v1::ExitKind::Panicked).with_error(panic),
            },
        );
        None
    }
}

impl Drop for TaskEnd {
    fn drop(&mut self) {
        // A task that was not told to stop is only dropped if its runtime shuts down.
        if let Some(incarnation) = self.0.take().filter(|incarnation| !incarnation.is_stopped()) {
            ended_by_itself(incarnation, Ended::new(v1::ExitKind::Stopped));
        }
    }
}

/// Tells the blocking work that the task has started to stop, and reports the end of the task. The next
/// incarnation does not wait for that work.
fn ended_by_itself(incarnation: Arc<Incarnation>, mut ended: Ended) {
    incarnation.stop();
    if incarnation.has_work() {
        let incarnation = incarnation.clone();
        let leftover = async move {
            if !incarnation.work_ends_within(ABORT_TIMEOUT).await {
                incarnation.count_leaked(ready(())).await;
            }
        };
        ended.leftover = Some(leftover.boxed());
    }
    // Without a table of wards, the node has ended.
    let _ = incarnation.home.events.clone().send(WardEvent::Ended(incarnation, ended));
}

/// Stops a task.
pub(crate) async fn stop(running: Running, incarnation: Arc<Incarnation>, order: StopOrder) -> Ended {
    let (stall, grace) = order.begin(incarnation.inspect()).await;
    incarnation.stop();
    wait_for_end(running, incarnation, grace).await.after(stall)
}

/// Waits for a task that was told to stop. Aborts it after `grace`, and abandons it if it still does not
/// return.
async fn wait_for_end(mut running: Running, incarnation: Arc<Incarnation>, grace: Duration) -> Ended {
    let mut returned = timeout(grace, &mut running).await;
    if returned.is_err() {
        running.abort();
        incarnation.abort();
        returned = timeout(ABORT_TIMEOUT, &mut running).await;
    }
    let Ok(outcome) = returned else { return incarnation.abandon(running) };
    if incarnation.has_work() && !incarnation.work_ends_within(ABORT_TIMEOUT).await {
        // The task has ended, but blocking work that it started has not.
        return incarnation.abandon(ready(()));
    }
    match outcome {
        // It only passes on that it was told to stop.
        Ok(Some(Ok(Err(error)))) if error.code() == StatusCode::Cancelled => {
            Ended::new(v1::ExitKind::Stopped)
        }
        Ok(Some(Ok(Err(error)))) => Ended { unclean_stop: Some(error), ..Ended::new(v1::ExitKind::Stopped) },
        Err(_) if !incarnation.has_stalled.load(SeqCst) => {
            let killed = NodeError::Killed { program: format!("the task {}", incarnation.ward) };
            Ended { unclean_stop: Some(killed.into()), ..Ended::new(v1::ExitKind::Stopped) }
        }
        Ok(Some(Err(panic))) => Ended::new(v1::ExitKind::Stopped).with_error(panic),
        _ => Ended::new(v1::ExitKind::Stopped),
    }
}
