//! Adds function names to the stack traces of errors, on a thread of its own. The first time, reading the
//! debug information of the binary takes tens of milliseconds, and neither wards nor heartbeats may wait for
//! that.

use std::{
    io,
    iter::from_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::Duration,
};

use tokio::sync::oneshot::{self, error::TryRecvError};
#[cfg(feature = "symbols")]
use wardkeep_proto::error::symbols::Symbols;
use wardkeep_proto::{error::is_of_this_build, v1};
use wardkeep_server::{error_buffer::ErrorBuffer, memory_trim};

/// Stands in for the debug information of the binary, which is read only with the feature `symbols`.
#[cfg(not(feature = "symbols"))]
struct Symbols;

#[cfg(not(feature = "symbols"))]
impl Symbols {
    fn of_this_process() -> Result<Self, String> {
        Err("the feature `symbols` is off".to_owned())
    }

    fn name_functions(&mut self, _: &mut v1::Error) {}
}

/// Debug information is dropped if it has not been used for this long, because it takes tens of megabytes.
const SYMBOLS_IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// A message, and where it goes once it has its names.
type Task = (v1::ErrorRecords, oneshot::Sender<v1::ErrorRecords>);

/// Takes error records out of the error buffer and adds function names, before they go to the supervisor.
#[derive(Default)]
pub(crate) struct Symbolizer {
    /// To the thread, which starts with the first message and ends when this is dropped.
    thread: Option<SyncSender<Task>>,
    /// The message that is being worked on, as it was. Others wait in the error buffer, which is bounded.
    work: Option<(v1::ErrorRecords, oneshot::Receiver<v1::ErrorRecords>)>,
    /// Adds no names, so that it needs no thread.
    pub(crate) without_names: bool,
}

impl Symbolizer {
    /// Whether a message is being worked on.
    pub(crate) fn is_busy(&self) -> bool {
        self.work.is_some()
    }

    /// The message that is being worked on, without names.
    pub(crate) fn abandon(&mut self) -> Option<v1::ErrorRecords> {
        self.work.take().map(|(unnamed, _)| unnamed)
    }

    /// The next message for the supervisor, if one is ready. Never blocks.
    pub(crate) fn next(&mut self, error_buffer: &ErrorBuffer) -> Option<v1::ErrorRecords> {
        if let Some((_, named)) = &mut self.work {
            return match named.try_recv() {
                Ok(message) => {
                    self.work = None;
                    Some(message)
                }
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Closed) => self.abandon(),
            };
        }
        let message = error_buffer.take()?;
        if cfg!(not(feature = "symbols")) || self.without_names || message.records.is_empty() {
            return Some(message);
        }
        if self.thread.is_none() {
            self.thread = start_thread().ok();
        }
        let (reply, named) = oneshot::channel();
        if self.thread.as_ref().is_none_or(|thread| thread.try_send((message.clone(), reply)).is_err()) {
            return Some(message);
        }
        self.work = Some((message, named));
        None
    }
}

/// It is always the same thread, because glibc keeps megabytes for each one that has ever read the debug information.
fn start_thread() -> io::Result<SyncSender<Task>> {
    let (sender, tasks) = sync_channel(1);
    thread::Builder::new().name("wardkeep-names".to_owned()).spawn(move || {
        while let Ok(first) = tasks.recv() {
            let further = from_fn(|| tasks.recv_timeout(SYMBOLS_IDLE_TIMEOUT).ok());
            work_off([first].into_iter().chain(further));
            memory_trim::trim();
        }
    })?;
    Ok(sender)
}

/// Keeps the debug information until the last of these tasks is done.
fn work_off(tasks: impl Iterator<Item = Task>) {
    let mut symbols = None;
    for (mut message, reply) in tasks {
        // If this panics, perhaps because of invalid debug information, the records are sent without names.
        if catch_unwind(AssertUnwindSafe(|| name_all(&mut message, &mut symbols))).is_err() {
            symbols = None;
        }
        let _ = reply.send(message);
    }
}

/// Adds names to the records that were made by this binary. The last hop of a record is where its error
/// occurred.
fn name_all(message: &mut v1::ErrorRecords, symbols: &mut Option<Symbols>) {
    for record in message.records.iter_mut().filter(|it| it.hops.last().is_some_and(is_of_this_build)) {
        if symbols.is_none() {
            *symbols = Symbols::of_this_process().ok();
        }
        let Some(symbols) = symbols else { return };
        symbols.name_functions(record);
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::error::Bug;

    use super::*;

    #[tokio::test]
    async fn records_come_out_with_the_names_of_their_functions() {
        let error_buffer = ErrorBuffer::new();
        let mut symbolizer = Symbolizer::default();
        error_buffer.write(&Bug::because("x"));
        let message = loop {
            if let Some(message) = symbolizer.next(&error_buffer) {
                break message;
            }
            tokio::task::yield_now().await;
        };
        let hop = message.records[0].hops.last().unwrap();
        assert_eq!(hop.functions.len(), hop.frames.len());
        assert!(hop.functions.iter().any(|name| name.contains("records_come_out_with_the_names")));
        assert!(symbolizer.next(&error_buffer).is_none());
    }
}
