//! Lets a node see the calls that its wards make with a client, although neither crate imports the other.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Request, Response};
use tonic::{Status, body::Body};

/// The reply to a call.
pub type Reply = BoxFuture<'static, Result<Response<Body>, Status>>;

/// Sees the calls of one ward.
pub trait Observer: Send + Sync {
    /// Makes a call with `send`, and counts it. `is_stream`: it is known to be one, so it may never be answered.
    fn observe(
        self: Arc<Self>,
        request: Request<Body>,
        is_stream: bool,
        send: &dyn Fn(Request<Body>) -> Reply,
    ) -> Reply;
}

tokio::task_local! {
    static OF_TASK: Arc<dyn Observer>;
}

/// Runs the future of a task ward. A service ward has its observer in the context of each request.
pub fn scope<F: Future>(observer: Arc<dyn Observer>, future: F) -> impl Future<Output = F::Output> {
    OF_TASK.scope(observer, future)
}

/// The observer of the task ward whose code is running, if any.
pub(crate) fn of_task() -> Option<Arc<dyn Observer>> {
    OF_TASK.try_with(Clone::clone).ok()
}
