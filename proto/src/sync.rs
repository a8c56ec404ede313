//! The mutex of all our crates.

use std::sync::{self, MutexGuard, PoisonError};

/// A mutex that a panic does not poison. A panic ends one call or one ward, and the others still need their shared state.
///
/// That of `parking_lot` would take `UnwindSafe` from the public types that have one.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
