//! Tells streams from unary calls by their timing, if the method is not in the descriptors. On the wire, nothing else does.
//!
//! A body is buffered until it ends, a second message begins, or it pauses between messages. A unary call that is taken
//! for a stream still gets its answer. It only loses its copies.

use std::{pin::Pin, time::Duration};

use futures_util::FutureExt as _;
use tokio::time::timeout;
use wardkeep_balance::policy::Reading;
use wardkeep_proto::framing::Framing;

/// Callers write the headers, the message and the end of a unary request separately. A busy one may pause between them.
const IN_REQUEST: Duration = Duration::from_millis(100);
/// Servers send the status of a unary call together with its message.
const AFTER_MESSAGE: Duration = Duration::from_millis(20);
/// Some servers send the headers of a unary call before they do its work. This leaves a hedge the time to win.
const AFTER_HEADERS: Duration = Duration::from_millis(500);

/// The pause after which a request that has come this far is a stream. `None` if no pause means that.
pub(crate) fn request_pause(reading: Reading, seen: &Framing) -> Option<Duration> {
    (reading == Reading::Unknown && seen.is_whole()).then_some(IN_REQUEST)
}

/// The same, for a reply.
pub(crate) fn reply_pause(reading: Reading, seen: &Framing) -> Option<Duration> {
    let pause = if seen.complete == 0 { AFTER_HEADERS } else { AFTER_MESSAGE };
    (reading == Reading::Unknown && seen.is_whole()).then_some(pause)
}

/// Waits for the next frame of a body. Returns `None` if `pause` has passed first.
pub(crate) async fn unless_paused<F: Future>(
    pause: Option<Duration>,
    mut frame: Pin<&mut F>,
) -> Option<F::Output> {
    let Some(pause) = pause else { return Some(frame.await) };
    // Most frames have arrived already, and need no timer.
    if let Some(frame) = frame.as_mut().now_or_never() {
        return Some(frame);
    }
    Box::pin(timeout(pause, frame)).await.ok()
}
