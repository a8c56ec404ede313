//! Connections to a server.
//!
//! [`pool`] hands out streams and decides how many connections there are. [`dial`] opens a connection,
//! [`http2`] waits for the server's SETTINGS and keeps to them, and [`endpoint`] has the settings of our own
//! side. [`peer`] checks what a server answers. [`reset_budget`], [`tasks`] and [`withdrawal`] end attempts
//! without harm to their connection.

pub(crate) mod dial;
pub(crate) mod happy_eyeballs;
pub(crate) mod http2;
pub(crate) mod http_server;
pub(crate) mod peer;
pub(crate) mod pool;
pub(crate) mod reset_budget;
pub(crate) mod settings;
pub(crate) mod tasks;
pub(crate) mod withdrawal;

pub(crate) use self::{
    dial::*, happy_eyeballs::*, http_server::*, http2::*, peer::*, pool::*, reset_budget::*, tasks::*,
    withdrawal::*,
};

use std::{future::Future, pin::Pin, sync::Arc};

use http::{Request, Response};
use tonic::body::Body;
pub(crate) use tower::BoxError;
use tower::util::BoxCloneSyncService;
pub(crate) use wardkeep_proto::{endpoint, tls::Io};

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A channel for gRPC requests, of any type.
pub(crate) type AnyChannel = BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>;

/// No connection could be opened, so nothing was sent. It can be cloned because all calls that waited for the
/// connection get this error.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ConnectError(pub(crate) Arc<str>);
