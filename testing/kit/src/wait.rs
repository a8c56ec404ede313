//! Waits for a condition, and limits how long a test may take.
//!
//! Only [`eventually`] gives up. The other waits rely on the [`within`] around the test.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::isolation::share_cores;

/// How long a test may take, or wait for something.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Runs a test, and fails if it hangs.
pub fn within<T>(test: impl Future<Output = T>) -> impl Future<Output = T> {
    within_time(PATIENCE, test)
}

/// Runs a test that may take this long.
pub fn within_time<T>(limit: Duration, test: impl Future<Output = T>) -> impl Future<Output = T> {
    share_cores();
    // Tests are large, and their threads have small stacks.
    let test = Box::pin(test);
    async move {
        tokio::select! {
            done = test => done,
            // This is not a timeout around the test, so that the values that this panic drops can still report
            // how far the test was.
            () = sleep(limit) => panic!("the test hangs"),
        }
    }
}

/// Fails if one step of a test takes more than this many seconds. Unlike [`within`], it does not wait for a test that
/// runs [alone](crate::alone), so it can be used while the test's timers run.
pub async fn in_time<T>(seconds: u64, what: &str, work: impl Future<Output = T>) -> T {
    let Ok(done) = timeout(Duration::from_secs(seconds), work).await else {
        panic!("{what} took more than {seconds} s");
    };
    done
}

/// This many milliseconds.
pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Waits until a condition is true that is cheap to check.
pub async fn until(mut is_true: impl FnMut() -> bool) {
    while !is_true() {
        sleep(ms(5)).await;
    }
}

/// Waits until a condition is true that takes a call or a command to check. Pauses after each check that fails.
pub async fn poll_until(pause: Duration, mut is_true: impl AsyncFnMut() -> bool) {
    while !is_true().await {
        sleep(pause).await;
    }
}

/// Repeats `probe` until it finds something, and returns that.
pub async fn poll_for<T>(pause: Duration, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    loop {
        if let Some(found) = probe().await {
            return found;
        }
        sleep(pause).await;
    }
}

/// Repeats `check` until it passes. After [`PATIENCE`], the test fails with the last complaint of `check`.
pub async fn eventually<T>(pause: Duration, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match check().await {
            Ok(found) => return found,
            Err(complaint) => assert!(Instant::now() < deadline, "{complaint}"),
        }
        sleep(pause).await;
    }
}
