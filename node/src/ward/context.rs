//! [`WardContext`]: what a ward's code gets from its node.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{
            AtomicBool, AtomicU32,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use wardkeep_process::{Program, ProgramOutput, subprocess};
use wardkeep_proto::{
    Error,
    attempt::AttemptOptions,
    context::{self, RequestContext},
    identity::Identity,
    sync::Mutex,
};
use wardkeep_server::panics;

use crate::{
    attempts::Attempt,
    error::NodeError,
    outgoing::CopyCalls,
    overload::{CallPermit, Tenant},
    stall::Code,
    ward::{Incarnation, WorkGuard},
};

/// What your ward's code gets from its node: names, heartbeats, cancellation, and ways to run blocking work
/// and programs.
///
/// A ward gets its context when it starts. A handler gets the context of its call with [`WardContext::of`].
/// That one is also cancelled when the caller disconnects or the call's deadline passes. It is cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct WardContext {
    incarnation: Arc<Incarnation>,
    call: Option<Arc<CallParts>>,
}

/// The part of a context that belongs to one call.
#[derive(Debug)]
pub(crate) struct CallParts {
    pub(crate) request: Arc<RequestContext>,
    pub(crate) caller: Option<Arc<Identity>>,
    /// Set for the shared run of a deduplicated call. Cancelled when nobody waits for it.
    pub(crate) run: Option<CancellationToken>,
    pub(crate) ended: AtomicBool,
    /// Tells the handler's code that its call has ended or was cancelled. Few handlers ask, so it is created
    /// on first use.
    pub(crate) token: OnceLock<CancellationToken>,
    /// Set if clients can withdraw the call.
    pub(crate) attempt: Option<Arc<Attempt>>,
    /// The permit of the call, while it has one.
    pub(crate) permit: OnceLock<Weak<CallPermit>>,
    /// Who pays for its work, if the node distinguishes tenants.
    pub(crate) tenant: OnceLock<Arc<Tenant>>,
    /// For a program: the outgoing calls of the last copy that has worked on it.
    pub(crate) copy: Mutex<Option<Arc<CopyCalls>>>,
    /// What sessions know that copy by.
    pub(crate) copy_id: AtomicU32,
    pub(crate) options: AttemptOptions,
}

impl CallParts {
    pub(crate) fn new(
        request: Arc<RequestContext>,
        caller: Option<Arc<Identity>>,
        run: Option<CancellationToken>,
        attempt: Option<Arc<Attempt>>,
        options: AttemptOptions,
    ) -> Arc<Self> {
        let (ended, token, permit, tenant, copy, copy_id) = Default::default();
        Arc::new(Self { request, caller, run, ended, token, attempt, permit, tenant, copy, copy_id, options })
    }

    /// Cancelled when the call must end early: its incarnation is aborted, it is withdrawn, or nobody waits
    /// for it.
    pub(crate) fn cancellation<'a>(&'a self, incarnation: &'a Incarnation) -> &'a CancellationToken {
        match (&self.run, &self.attempt) {
            (Some(run), _) => run,
            (None, Some(attempt)) => attempt.cancellation(incarnation.abort_token()),
            (None, None) => incarnation.abort_token(),
        }
    }

    /// Whether [`CallParts::cancellation`] is cancelled.
    pub(crate) fn is_cancelled(&self, incarnation: &Incarnation) -> bool {
        incarnation.is_aborted()
            || self.run.as_ref().is_some_and(CancellationToken::is_cancelled)
            || self.attempt.as_ref().is_some_and(|attempt| attempt.is_withdrawn())
    }

    /// Charges time that was spent computing to the attempt and to the tenant.
    pub(crate) fn worked(&self, time: Duration) {
        self.attempt.iter().for_each(|attempt| attempt.worked(time));
        self.tenant.get().inspect(|tenant| tenant.worked(time));
    }

    fn token(&self, incarnation: &Incarnation) -> &CancellationToken {
        let token = self.token.get_or_init(|| self.cancellation(incarnation).child_token());
        // `EndOnDrop` sets the flag first and looks for a token second. So either it finds this token, or the
        // flag is seen here.
        if self.ended.load(SeqCst) {
            token.cancel();
        }
        token
    }
}

/// Tells the call's context that the call has ended, when this is dropped.
#[derive(Debug)]
pub(crate) struct EndOnDrop(pub(crate) Arc<CallParts>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.ended.store(true, SeqCst);
        if let Some(token) = self.0.token.get() {
            token.cancel();
        }
    }
}

impl WardContext {
    pub(crate) fn of_ward(incarnation: Arc<Incarnation>) -> Self {
        Self { incarnation, call: None }
    }

    pub(crate) fn of_call(incarnation: Arc<Incarnation>, call: Arc<CallParts>) -> Self {
        Self { incarnation, call: Some(call) }
    }

    /// Notes which copy of a program works on the call.
    pub(crate) fn set_copy(&self, copy: Arc<CopyCalls>, id: u32) {
        if let Some(call) = &self.call {
            if let Some(attempt) = &call.attempt {
                *attempt.losers.lock() = Some(copy.losers.clone());
            }
            *call.copy.lock() = Some(copy);
            call.copy_id.store(id, Relaxed);
        }
    }

    pub(crate) fn options(&self) -> AttemptOptions {
        self.call.as_ref().map_or_default(|call| call.options)
    }

    pub(crate) fn attempt(&self) -> Option<&Attempt> {
        self.call.as_ref()?.attempt.as_deref()
    }

    /// Reports an error of this ward without ending anything. The error is logged, can be looked up by its
    /// ID, and counts in its group of similar errors. Use it for failures that the ward can live with.
    pub fn report(&self, error: wardkeep_proto::Error) {
        let Incarnation { home, ward, number, .. } = &*self.incarnation;
        home.error_buffer.write(&error.at(&home.node, ward, *number));
    }

    /// The context of the call that this request belongs to; `None` if no node serves it.
    pub fn of<T>(request: &tonic::Request<T>) -> Option<Self> {
        request.extensions().get::<Self>().cloned()
    }

    /// The name of the node.
    pub fn node(&self) -> &str {
        &self.incarnation.home.node
    }

    /// The name of the ward.
    pub fn ward(&self) -> &str {
        &self.incarnation.ward
    }

    /// The number of this run of the ward. It starts at 1 and grows by one at each start.
    pub fn incarnation(&self) -> u64 {
        self.incarnation.number
    }

    /// The request that is being served; `None` outside a call.
    pub fn request(&self) -> Option<&RequestContext> {
        self.call.as_ref().map(|call| &*call.request)
    }

    /// Who makes the call, as its certificate says. For a job, who added it. `None` outside a call, and if the caller needs
    /// no certificate: the node has no TLS, or it is root or the node's own user on this machine.
    pub fn caller(&self) -> Option<&Identity> {
        self.call.as_ref()?.caller.as_deref()
    }

    /// The time until the call's deadline; `None` outside a call, and if the call has no deadline.
    pub fn remaining(&self) -> Option<Duration> {
        self.request().and_then(|request| request.limit(Instant::now()))
    }

    /// A token that is cancelled when your code should stop.
    ///
    /// Outside a call, that is when the ward is told to stop. Within a call, it is when the call ends or
    /// nobody waits for it any more, or when the ward was told to stop and its grace is over.
    pub fn cancellation(&self) -> &CancellationToken {
        self.call.as_ref().map_or_else(|| self.incarnation.stop_token(), |call| call.token(&self.incarnation))
    }

    /// Waits until your code should stop: see [`cancellation`](Self::cancellation).
    pub async fn cancelled(&self) {
        match &self.call {
            Some(call) => call.token(&self.incarnation).cancelled().await,
            None => self.incarnation.stopped().await,
        }
    }

    /// Runs a program to its end as part of this ward or call, and returns what it printed.
    ///
    /// The program runs in a process group of its own. The whole group is killed (SIGKILL) when this future
    /// is dropped, the context is cancelled or the call's deadline passes. When the program exits, the rest
    /// of its group is killed. The group also ends if the node is killed.
    ///
    /// Only the path, arguments, environment, directory and [output limit](Program::captures) of the
    /// [`Program`] are used. Its standard input is empty.
    ///
    /// ```
    /// # use wardkeep_node::{Program, WardContext};
    /// # use wardkeep_proto::Error;
    /// async fn solve(context: &WardContext, file: &str) -> Result<Vec<u8>, Error> {
    ///     Ok(context.run(&Program::new("minisat").arg(file)).await?.stdout)
    /// }
    /// ```
    ///
    /// # Errors
    /// Fails with a [`StartError`](crate::StartError) if the program cannot be started, and with
    /// [`NodeError::Cancelled`] if it was killed as described above. An exit status other than 0 is not an
    /// error here: check [`ProgramOutput::status`].
    pub async fn run(&self, program: &Program) -> Result<ProgramOutput, Error> {
        self.preempt_point()?;
        let attempt = self.call.as_ref().and_then(|call| call.attempt.clone());
        let worked = move |time| attempt.iter().for_each(|attempt| attempt.worked(time));
        subprocess::run(program, &self.incarnation.home.guard, worked, self.cancelled(), drop).await
    }

    /// Whether your code should stop: the context was cancelled, or the call's deadline has passed.
    pub fn is_cancelled(&self) -> bool {
        match &self.call {
            Some(call) => {
                let ended = call.ended.load(SeqCst) || call.is_cancelled(&self.incarnation);
                ended || self.remaining() == Some(Duration::ZERO)
            }
            None => self.incarnation.is_stopped(),
        }
    }

    /// Lets a long computation stop early. Call it now and then, with `?`.
    ///
    /// # Errors
    /// Fails with [`NodeError::Cancelled`] if your code should stop.
    pub fn preempt_point(&self) -> Result<(), NodeError> {
        if self.is_cancelled() { Err(NodeError::Cancelled) } else { Ok(()) }
    }

    /// Sends a pulse: "I am alive". Call it often enough if your ward has a pulse timeout. It costs a load
    /// and a store.
    ///
    /// You need not pulse while you wait with [`sleep`](Self::sleep) or [`wait`](Self::wait).
    #[inline]
    pub fn pulse(&self) {
        self.incarnation.heart.pulse();
    }

    /// Waits for a future. The ward counts as pulsing meanwhile, however long it takes.
    ///
    /// Use it for futures that only wait: for a message, a lock or a timer. If the future blocks while it is
    /// polled, the pulses stop, so the node still notices.
    ///
    /// ```
    /// # use wardkeep_node::WardContext;
    /// # async fn store(_: String) -> Result<(), wardkeep_proto::Error> { Ok(()) }
    /// use tokio::sync::mpsc::Receiver;
    ///
    /// async fn writer(context: WardContext, mut lines: Receiver<String>) -> Result<(), wardkeep_proto::Error> {
    ///     while let Some(line) = context.wait(lines.recv()).await {
    ///         store(line).await?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn wait<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        let mut wait = self.incarnation.heart.wait();
        poll_fn(|cx| {
            wait.set(false);
            let polled = future.as_mut().poll(cx);
            wait.set(polled.is_pending());
            polled
        })
        .await
    }

    /// Sleeps. The ward counts as pulsing meanwhile. Returns early if the context is cancelled.
    ///
    /// ```
    /// # use {std::time::Duration, wardkeep_node::WardContext};
    /// # async fn sweep() -> Result<(), wardkeep_proto::Error> { Ok(()) }
    /// async fn upkeep(context: WardContext) -> Result<(), wardkeep_proto::Error> {
    ///     while !context.is_cancelled() {
    ///         sweep().await?;
    ///         context.sleep(Duration::from_secs(3_600)).await;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn sleep(&self, duration: Duration) {
        let _ = self.wait(timeout(duration, self.cancelled())).await;
    }

    /// Begins a unit of work in a task ward. End it with [`WorkUnit::done`].
    ///
    /// If the oldest unit in progress is older than the ward's stall timeout, the ward is restarted. In
    /// service wards each call is a unit of work already.
    ///
    /// ```
    /// # use wardkeep_node::WardContext;
    /// # async fn fetch() -> Result<(), wardkeep_proto::Error> { Ok(()) }
    /// async fn poll(context: WardContext) -> Result<(), wardkeep_proto::Error> {
    ///     while !context.is_cancelled() {
    ///         let unit = context.work();
    ///         fetch().await?;
    ///         unit.done();
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn work(&self) -> WorkUnit {
        WorkUnit { _work: self.incarnation.heart.work(), context: self.clone(), done: false }
    }

    /// Sets the status line that operators see for this ward.
    pub fn set_status(&self, status: impl Into<String>) {
        self.incarnation.set_status(status.into());
    }

    /// Runs blocking or CPU-bound work on a thread of its own, as part of this ward or call.
    ///
    /// It counts as work until it returns, even if nobody waits for it any more. Let it call
    /// [`WardContext::preempt_point`] now and then, so that it stops when its result is not needed.
    ///
    /// # Errors
    /// Fails if the work panics, or if the runtime is shutting down.
    pub fn blocking<T, F>(&self, work: F) -> impl Future<Output = Result<T, Error>> + Send + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> T + Send + 'static,
    {
        let context = self.clone();
        // The call's permit is in use for as long as the work has a thread.
        let permit = self.call.as_ref().and_then(|call| call.permit.get()?.upgrade());
        let held = (self.incarnation.heart.work(), permit, self.incarnation.work().token());
        let span = tracing::Span::current();
        let tracked = self.incarnation.track(|| Code::Blocking(self.request().map(|it| it.method.clone())));
        let run = self.incarnation.home.runtime.spawn_blocking(move || {
            let _held = held;
            let _entered = span.enter();
            // A panic becomes an error within the request's context, so that the error records the request's
            // hops.
            let run = || panics::contain(|| work(&context));
            let run = || if let Some(tracked) = tracked { tracked.run(run) } else { run() };
            let Some(call) = &context.call else { return run() };
            let begun = Instant::now();
            let done = context::sync_scope(call.request.clone(), run);
            call.worked(begun.elapsed());
            done
        });
        // Panics are caught above, so it fails only if the runtime is shutting down.
        async move { run.await.unwrap_or_else(|_| Err(NodeError::Cancelled.into())) }
    }
}

/// One unit of work in progress.
///
/// If you drop it without calling [`WorkUnit::done`], the node reports lost work (`WORK_DROPPED`). It does
/// not if the ward was told to stop, or during a panic, which is reported anyway.
#[derive(Debug)]
#[must_use = "dropping a unit of work that is not done is a failure"]
pub struct WorkUnit {
    _work: WorkGuard,
    context: WardContext,
    done: bool,
}

impl WorkUnit {
    /// Ends the unit of work: it is done.
    pub fn done(mut self) {
        self.done = true;
    }
}

impl Drop for WorkUnit {
    fn drop(&mut self) {
        if !self.done && !self.context.is_cancelled() && !std::thread::panicking() {
            let ward = self.context.ward().to_owned();
            self.context.report(NodeError::WorkDropped { ward }.into());
        }
    }
}
