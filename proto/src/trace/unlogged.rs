//! Keeps the work of one future out of the log.

use std::sync::LazyLock;

use tracing::{
    Dispatch, Event, Metadata, Subscriber,
    instrument::{WithDispatch, WithSubscriber as _},
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
};

/// Runs a future whose events and spans nobody sees.
#[doc(hidden)]
pub fn unlogged<F: Future>(future: F) -> WithDispatch<F> {
    static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Silent));
    future.with_subscriber(SILENT.clone())
}

/// tracing's `NoSubscriber` names no level. That raises the level of the whole process to `TRACE`, which h2 pays for in each frame.
struct Silent;

impl Subscriber for Silent {
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, _: &Metadata<'_>) -> bool {
        false
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
