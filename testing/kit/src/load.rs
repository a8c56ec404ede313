//! Sends requests while a test does something else.

use std::{convert::Infallible, time::Duration};

use tokio::time::sleep;

/// Calls `send` again and again, with a pause after each call. It ends only when it is dropped.
pub async fn repeat(pause: Duration, mut send: impl AsyncFnMut()) -> Infallible {
    loop {
        send().await;
        sleep(pause).await;
    }
}

/// Runs `load` until `work` is done, and returns the result of `work`. Fails if the load ends first.
pub fn during<T>(load: impl Future, work: impl Future<Output = T>) -> impl Future<Output = T> {
    // These futures are large, and the threads of tests have small stacks.
    let load = Box::pin(load);
    let work = Box::pin(work);
    async move {
        tokio::select! {
            done = work => done,
            _ = load => panic!("the load has ended too early"),
        }
    }
}
