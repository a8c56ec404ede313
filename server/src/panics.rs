//! Converts panics into errors that say where they happened.
//!
//! Only the panic hook knows the place of a panic, and only the code that catches it knows the payload. The
//! hook therefore stores the place in a thread-local variable, and the catching code on the same thread reads
//! it.

use std::{
    any::Any,
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Once,
    task::{Context, Poll},
};

use wardkeep_proto::{
    Error,
    error::{Bug, Frames},
};

use crate::log_queue;

/// Where a panic happened: file, line, stack.
type Place = (String, u32, Frames);

thread_local! {
    static PLACE: Cell<Option<Place>> = const { Cell::new(None) };
}

/// Installs a panic hook that notes the place of a panic in a ward's code. All panics then go to the previous hook, unless
/// nobody reads stderr: that hook would wait for ever. Rust's default hook is left out if the log will have the panic.
pub fn install_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        // Taking a hook leaves the default one in its place.
        let is_default = std::ptr::eq(&*before, &*std::panic::take_hook());
        std::panic::set_hook(Box::new(move |info| {
            if Frames::end_here() {
                PLACE.set(info.location().map(|at| (at.file().to_owned(), at.line(), Frames::capture())));
                if is_default && will_be_logged() {
                    return;
                }
            }

            if log_queue::flush() {
                before(info);
            } else {
                log_queue::write(format!("{info}\n").as_bytes());
            }
        }));
    });
}

/// Whether a panic in a ward's code can be caught, and somebody takes the log line of its error.
fn will_be_logged() -> bool {
    cfg!(panic = "unwind") && tracing::event_enabled!(target: "wardkeep::error", tracing::Level::ERROR)
}

/// Converts a panic that was just caught on this thread into a malformed error.
pub(crate) fn error(payload: &(dyn Any + Send)) -> Error {
    let message = payload
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message");
    match PLACE.take() {
        Some((file, line, frames)) => Bug::panicked_at(message, &file, line, frames),
        None => Bug::panicked(message),
    }
}

/// Runs code of a ward, and converts a panic into an error.
pub fn contain<T>(work: impl FnOnce() -> T) -> Result<T, Error> {
    Frames::from_here(|| catch_unwind(AssertUnwindSafe(work))).map_err(|payload| error(&*payload))
}

/// Drops a value that belongs to a ward. A panic in its `Drop` is logged and not propagated.
pub fn discard<T>(thing: T) {
    if let Err(panic) = contain(|| drop(thing)) {
        panic.log();
    }
}

pin_project_lite::pin_project! {
    /// Wraps a future of a ward, and converts a panic into an error. A panic while the future is dropped is
    /// logged.
    pub struct Contained<F> {
        #[pin]
        future: Option<F>,
    }

    impl<F> PinnedDrop for Contained<F> {
        fn drop(this: Pin<&mut Self>) {
            this.discard();
        }
    }
}

impl<F> Contained<F> {
    /// Contains the panics of a future.
    pub fn new(future: F) -> Self {
        Self { future: Some(future) }
    }

    fn discard(self: Pin<&mut Self>) {
        let mut future = self.project().future;
        if future.is_some()
            && let Err(panic) = contain(|| future.set(None))
        {
            panic.log();
        }
    }
}

impl<F: Future> Future for Contained<F> {
    type Output = Result<F::Output, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(future) = self.as_mut().project().future.as_pin_mut() else { return Poll::Pending };
        let polled = contain(|| future.poll(cx));
        if !matches!(polled, Ok(Poll::Pending)) {
            self.discard();
        }
        match polled {
            Ok(polled) => polled.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_a_drop_goes_no_further_even_while_another_panic_unwinds() {
        struct Bomb;
        impl Drop for Bomb {
            fn drop(&mut self) {
                panic!("in drop");
            }
        }
        install_hook();
        let bomb = Bomb;
        drop(Contained::new(async move {
            let _bomb = bomb;
            std::future::pending::<()>().await;
        }));
        struct Holder(Option<Bomb>);
        impl Drop for Holder {
            fn drop(&mut self) {
                discard(self.0.take());
            }
        }
        let caught = contain(|| {
            let _holder = Holder(Some(Bomb));
            panic!("first");
        });
        assert_eq!(caught.map(|_: ()| ()).unwrap_err().what(), "panicked: first");
    }

    #[test]
    fn a_caught_panic_says_where_it_happened() {
        install_hook();
        let error = contain(|| panic!("boom {}", 7)).map(|_: ()| ()).unwrap_err();
        assert_eq!(error.what(), "panicked: boom 7");
        let site = &error.as_proto().hops[0].sites[0];
        assert_eq!(site.file, "server/src/panics.rs");
        assert!(error.is_malformed());
    }
}
