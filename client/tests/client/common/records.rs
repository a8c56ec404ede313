//! Records which errors are logged, and counts panics.

use std::{
    cell::Cell,
    fmt,
    sync::{Arc, Mutex, Once},
};

use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
    subscriber::DefaultGuard,
};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt as _},
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub id: String,
    pub malformed: bool,
}

/// The errors that were logged on this thread since they were last taken.
pub struct Records {
    seen: Arc<Mutex<Vec<Record>>>,
    _guard: DefaultGuard,
}

impl Records {
    pub fn listen() -> Self {
        // While there is only one subscriber, a thread without any turns an event off for all threads.
        let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let listener = tracing_subscriber::registry().with(Listener(seen.clone()));
        Self { seen, _guard: tracing::subscriber::set_default(listener) }
    }

    /// Takes the records of malformed errors, and drops the others.
    pub fn take_malformed(&self) -> Vec<Record> {
        let mut seen = std::mem::take(&mut *self.seen.lock().unwrap());
        seen.retain(|record| record.malformed);
        seen
    }
}

struct Listener(Arc<Mutex<Vec<Record>>>);

impl<S: Subscriber> Layer<S> for Listener {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.metadata().target() == "wardkeep::error" {
            let mut record = Record::default();
            event.record(&mut record);
            self.0.lock().unwrap().push(record);
        }
    }
}

impl Visit for Record {
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.malformed |= field.name() == "malformed" && value;
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "error.id" {
            self.id = format!("{value:?}");
        }
    }
}

/// Number of panics on this thread so far, including those in tasks that nobody awaits.
pub fn panics() -> usize {
    thread_local!(static PANICS: Cell<usize> = const { Cell::new(0) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            PANICS.set(PANICS.get() + 1);
            usual(info);
        }));
    });
    PANICS.get()
}
