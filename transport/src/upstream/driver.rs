//! Does the I/O of an HTTP/1 connection in the task of its request.
//!
//! With a task of its own, each head and each chunk would cost two switches of tasks, and chunks that have arrived together could
//! not be passed on together.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{future::BoxFuture, task::AtomicWaker};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use wardkeep_proto::sync::Mutex;

/// The connection is closed when this is dropped. It makes progress only during [`Self::poll`].
pub(super) struct Driver {
    /// `None` once it has ended, or has a task.
    connection: Option<BoxFuture<'static, ()>>,
    wakeup: Arc<Wakeup>,
    /// That of `wakeup`.
    waker: Waker,
    detached: Option<Detached>,
}

/// A connection that has a task.
struct Detached {
    /// `None` once it has ended.
    connection: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
    _task: AbortOnDropHandle<()>,
}

/// hyper's request, body and connection wake each other all the time. That wakes the task only if it waits.
struct Wakeup {
    is_due: AtomicBool,
    waiting: AtomicWaker,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_due.store(true, SeqCst);
        self.waiting.wake();
    }
}

impl Driver {
    pub(super) fn new(connection: BoxFuture<'static, ()>) -> Self {
        let wakeup = Arc::new(Wakeup { is_due: true.into(), waiting: AtomicWaker::new() });
        Self { connection: Some(connection), waker: wakeup.clone().into(), wakeup, detached: None }
    }

    /// Polls for something that the connection brings: a reply, or a part of its body.
    pub(super) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut awaited: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let Some(connection) = &mut self.connection else { return awaited(cx) };
        let own = &mut Context::from_waker(&self.waker);
        self.wakeup.waiting.take();

        if !self.wakeup.is_due.load(SeqCst)
            && let Poll::Ready(done) = awaited(own)
        {
            return Poll::Ready(done);
        }
        if self.wakeup.is_due.swap(false, SeqCst) {
            if connection.as_mut().poll(own).is_ready() {
                self.connection = None;
                return awaited(cx);
            }
            if let Poll::Ready(done) = awaited(own) {
                return Poll::Ready(done);
            }
        }

        self.wakeup.waiting.register(cx.waker());
        if self.wakeup.is_due.load(SeqCst) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Gives the connection a task, so that it goes on while nobody polls.
    pub(super) fn detach(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        let connection = Arc::new(Mutex::new(Some(connection)));
        let shared = connection.clone();
        let task = Handle::current().spawn(poll_fn(move |cx| {
            let mut connection = shared.lock();
            connection.take_if(|connection| connection.as_mut().poll(cx).is_ready());
            if connection.is_some() { Poll::Pending } else { Poll::Ready(()) }
        }));
        self.detached = Some(Detached { connection, _task: AbortOnDropHandle::new(task) });
    }

    /// Takes the connection back from its task, if it has one.
    pub(super) fn attach(&mut self) {
        if let Some(detached) = self.detached.take() {
            self.connection = detached.connection.lock().take();
            self.wakeup.is_due.store(true, SeqCst);
        }
    }
}
