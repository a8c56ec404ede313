//! Adds function names to the stack traces of errors, on a thread that may block. The first time, reading the
//! debug information of the binary takes tens of milliseconds, and neither wards nor heartbeats may wait for
//! that.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use tokio::{task::JoinSet, time::Instant};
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
const SYMBOLS_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Takes error records out of the error buffer and adds function names, before they go to the supervisor.
#[derive(Default)]
pub(crate) struct Symbolizer {
    /// Works on one message at a time. Others wait in the error buffer, which is bounded.
    work: JoinSet<(v1::ErrorRecords, Option<Symbols>)>,
    /// That message as it was.
    unnamed: Option<v1::ErrorRecords>,
    /// The debug information, and when it was last used.
    symbols: Option<(Symbols, Instant)>,
    /// Adds no names, so that it needs no thread.
    pub(crate) without_names: bool,
}

impl Symbolizer {
    /// Whether a message is being worked on.
    pub(crate) fn is_busy(&self) -> bool {
        !self.work.is_empty()
    }

    /// The message that is being worked on, without names.
    pub(crate) fn abandon(&mut self) -> Option<v1::ErrorRecords> {
        self.work.detach_all();
        self.unnamed.take()
    }

    /// Drops debug information that is no longer used.
    pub(crate) fn sweep(&mut self) {
        if let Some(old) = self.symbols.take_if(|(_, used)| used.elapsed() >= SYMBOLS_IDLE_TIMEOUT) {
            // This may take milliseconds.
            tokio::task::spawn_blocking(move || {
                drop(old);
                // The next thread that reads it may have another arena, and could not reuse this memory.
                memory_trim::trim();
            });
        }
    }

    /// The next message for the supervisor, if one is ready. Never blocks.
    pub(crate) fn next(&mut self, error_buffer: &ErrorBuffer) -> Option<v1::ErrorRecords> {
        if let Some(done) = self.work.try_join_next() {
            self.unnamed = None;
            let (message, symbols) = done.ok()?;
            self.symbols = symbols.map(|symbols| (symbols, Instant::now()));
            return Some(message);
        }
        if self.is_busy() {
            return None;
        }
        let mut message = error_buffer.take()?;
        if cfg!(not(feature = "symbols")) || self.without_names || message.records.is_empty() {
            return Some(message);
        }
        self.unnamed = Some(message.clone());
        let mut symbols = self.symbols.take().map(|(symbols, _)| symbols);
        self.work.spawn_blocking(move || {
            // If this panics, perhaps because of invalid debug information, the records are sent without
            // names.
            let named = catch_unwind(AssertUnwindSafe(|| name_all(&mut message, &mut symbols)));
            (message, symbols.filter(|_| named.is_ok()))
        });
        None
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
