//! The threads that serve callers. Each has its own runtime, and its own connections to callers and members. So a call stays
//! on one thread, and wakes no other.

use std::{io, sync::Arc, thread};

use nix::sys::socket::{setsockopt, sockopt};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::server::{Connected as _, TcpConnectInfo};
use wardkeep_server::{
    http2::{Listener, RequestObserver},
    open_files,
};

use crate::requests::Records;

/// The threads end with their tasks when this is dropped.
pub struct Threads {
    runtimes: Vec<Handle>,
    _stop: DropGuard,
}

/// A listener that gives each connection to the thread with the fewest connections and calls.
pub(super) struct SpreadListener {
    listener: TcpListener,
    /// It has been accepted already.
    first: Option<TcpStream>,
    runtimes: Vec<Handle>,
    chosen: Handle,
    records: Option<Arc<Records>>,
}

impl Threads {
    /// Starts as many threads as the current runtime has workers.
    pub fn start() -> io::Result<Self> {
        let stop = CancellationToken::new();
        let _stop = stop.clone().drop_guard();
        let start = |_| {
            let (runtime, stop) = (Builder::new_current_thread().enable_all().build()?, stop.clone());
            let handle = runtime.handle().clone();
            thread::Builder::new()
                .name("proxy".to_owned())
                .spawn(move || runtime.block_on(stop.cancelled()))?;
            Ok(handle)
        };
        let runtimes =
            (0..Handle::current().metrics().num_workers()).map(start).collect::<io::Result<_>>()?;
        Ok(Self { runtimes, _stop })
    }

    pub(super) fn serve(
        &self,
        listener: TcpListener,
        first: Option<TcpStream>,
        records: Option<Arc<Records>>,
    ) -> SpreadListener {
        // Its connections inherit this. Otherwise a WebSocket whose caller has vanished would stay for ever.
        if let Err(error) = setsockopt(&listener, sockopt::KeepAlive, &true) {
            tracing::debug!(%error, "SO_KEEPALIVE cannot be set");
        }
        SpreadListener {
            listener,
            first,
            runtimes: self.runtimes.clone(),
            chosen: Handle::current(),
            records,
        }
    }
}

impl Listener for SpreadListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, Option<TcpConnectInfo>)> {
        let (stream, info) = match self.first.take() {
            Some(stream) => {
                stream.set_nodelay(true)?;
                let info = stream.connect_info();
                (stream, Some(info))
            }
            None => Listener::accept(&mut self.listener).await?,
        };
        let stream = open_files::spare_reserve(stream)?;
        if let Some(runtime) = self.runtimes.iter().min_by_key(|it| it.metrics().num_alive_tasks()) {
            self.chosen = runtime.clone();
        }
        // A socket is watched by the runtime in which it was made.
        let _entered = self.chosen.enter();
        Ok((TcpStream::from_std(stream.into_std()?)?, info))
    }

    fn user(stream: &TcpStream) -> Option<u32> {
        TcpListener::user(stream)
    }

    fn runtime(&self) -> Handle {
        self.chosen.clone()
    }

    fn observer(&self) -> Option<Arc<dyn RequestObserver>> {
        Some(self.records.clone()?)
    }
}
