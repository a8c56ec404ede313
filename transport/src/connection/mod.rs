//! Connections to a server.
//!
//! [`pool`] hands out streams and decides how many connections there are. [`dial`] opens a connection,
//! [`http2`] waits for the server's SETTINGS and keeps to them, and [`endpoint`] has the settings of our own
//! side. [`peer`] checks what a server answers. [`tasks`] and [`withdrawal`] end attempts
//! without harm to their connection.

mod closer;
pub mod dial;
pub(crate) mod happy_eyeballs;
pub(crate) mod http2;
pub mod http_server;
pub mod peer;
pub mod pool;
pub mod settings;
pub mod tasks;
pub(crate) mod withdrawal;

pub use self::{closer::Closer, dial::*, http_server::*, peer::*, pool::*, settings::NotHttp2, tasks::*};
pub(crate) use self::{happy_eyeballs::*, http2::*, withdrawal::*};

use std::{error::Error, future::Future, pin::Pin, sync::Arc, time::Duration};

use http::{Request, Response};
use tonic::{Status, body::Body};
pub use tower::BoxError;
use tower::util::BoxCloneSyncService;
use wardkeep_proto::causes::chain;
pub use wardkeep_proto::{endpoint, tls::Io};

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A channel for gRPC requests, of any type.
pub type AnyChannel = BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>;

/// The same, for the calls that a channel makes itself. It fails with a status, as their generated clients do.
pub type StatusChannel = BoxCloneSyncService<Request<Body>, Response<Body>, Status>;

/// No connection could be opened, so nothing was sent. It can be cloned because all calls that waited for the
/// connection get this error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("no connection within {} ms", .0.as_millis())]
    NotAccepted(Duration),
    #[error("no answer from an HTTP/2 server within {} ms", .0.as_millis())]
    NotAnswered(Duration),
    #[error("{}", chain(&**.0))]
    Failed(Arc<dyn Error + Send + Sync>),
}

impl ConnectError {
    pub fn new(cause: impl Into<BoxError>) -> Self {
        Self::Failed(cause.into().into())
    }
}
