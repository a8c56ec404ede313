//! Ends connections on demand. A `CancellationToken` would take two locks each time that one of them is polled.

use std::{mem::DropGuard, sync::Arc};

use futures_util::future::{AbortHandle, Abortable};
use wardkeep_proto::sync::Mutex;

#[derive(Clone, Default)]
pub struct Closer(Arc<Mutex<Connections>>);

#[derive(Default)]
struct Connections {
    /// One that has ended by itself is aborted, too.
    handles: Vec<AbortHandle>,
    are_closed: bool,
}

impl Closer {
    /// Drives a connection until it ends, or is closed.
    pub(crate) fn until_closed<F: Future>(&self, connection: F) -> impl Future<Output = ()> + use<F> {
        let (handle, registration) = AbortHandle::new_pair();
        let Connections { handles, are_closed } = &mut *self.0.lock();
        if handles.len() == handles.capacity() {
            handles.retain(|handle| !handle.is_aborted());
        }
        if *are_closed {
            handle.abort();
        }
        handles.push(handle.clone());
        let ended = DropGuard::new(handle, |handle| handle.abort());
        async move {
            _ = Abortable::new(connection, registration).await;
            drop(ended);
        }
    }

    /// Ends the connections with their calls, and all later ones.
    pub fn close(&self) {
        let mut connections = self.0.lock();
        connections.are_closed = true;
        connections.handles.iter().for_each(AbortHandle::abort);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn open_and_later_connections_are_closed_and_ended_ones_are_forgotten() {
        let closer = Closer::default();
        let mut open = Box::pin(closer.until_closed(pending::<()>()));
        (0..1_000).for_each(|_| closer.until_closed(ready(())).now_or_never().unwrap());
        assert!(closer.0.lock().handles.len() < 10);
        assert!((&mut open).now_or_never().is_none());

        closer.close();
        assert!(open.now_or_never().is_some());
        assert!(closer.until_closed(pending::<()>()).now_or_never().is_some());
    }
}
