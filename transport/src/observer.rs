//! A hook for metrics: an observer sees every call of a channel, with all its attempts.

use std::time::Duration;

use wardkeep_proto::{error::Code, v1::NotHedged};

use crate::Attempt;

/// A call that has ended, or whose reply has started to go to the caller.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CallSummary<'a> {
    /// `/package.Service/Method`. This is the label `grpc.method` of gRFC A66 with a slash in front.
    pub method: &'a str,
    /// How the call ended. For a streaming reply this is `Ok` once its headers are there, even if the
    /// stream fails later.
    pub code: Code,
    /// Time from the start of the call until then: `grpc.client.call.duration`.
    pub elapsed: Duration,
    /// Every attempt. Each counts as one `grpc.client.attempt.started`, and its time is a
    /// `grpc.client.attempt.duration`. All but the first are `grpc.client.call.hedges` (gRFC A96).
    pub attempts: &'a [Attempt],
    /// Why the call got no hedge. `None` if it was at several members at once.
    pub not_hedged: Option<NotHedged>,
}

/// Sees every call of a channel. It runs on the caller's task, so it must be quick and must not block.
///
/// ```
/// use wardkeep_client::{CallSummary, CallObserver};
///
/// #[derive(Default)]
/// struct Copies(std::sync::atomic::AtomicUsize);
///
/// impl CallObserver for Copies {
///     fn called(&self, call: &CallSummary<'_>) {
///         self.0.fetch_add(call.attempts.len(), std::sync::atomic::Ordering::Relaxed);
///     }
/// }
/// ```
pub trait CallObserver: Send + Sync + 'static {
    /// Called when a call has ended. Calls that the caller dropped are not reported.
    fn called(&self, call: &CallSummary<'_>);

    /// Called when a losing attempt has ended at its member, and the member has reported its
    /// [cost](Attempt::cost). This is usually after [`called`](Self::called) was called for the same call. It
    /// runs on a task of the channel. Only attempts that were withdrawn in band are reported.
    fn lost(&self, method: &str, attempt: &Attempt) {
        let _ = (method, attempt);
    }
}
