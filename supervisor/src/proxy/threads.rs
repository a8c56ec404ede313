//! The threads that serve gRPC. Each has its own runtime, and its own connections to callers and members. So a call stays
//! on one thread, and wakes no other.

use std::{io, thread};

use tokio::{
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpConnectInfo;
use wardkeep_server::http2::Listener;

/// A listener that gives each connection to the thread with the fewest connections and calls.
pub(super) struct Threads {
    listener: TcpListener,
    runtimes: Vec<Handle>,
    chosen: Handle,
}

impl Threads {
    /// Starts as many threads as the current runtime has workers. They end with their tasks when `stop` is cancelled.
    pub(super) fn start(listener: TcpListener, stop: &CancellationToken) -> io::Result<Self> {
        let start = |_| {
            let (runtime, stop) = (Builder::new_current_thread().enable_all().build()?, stop.clone());
            let handle = runtime.handle().clone();
            thread::Builder::new()
                .name("proxy".to_owned())
                .spawn(move || runtime.block_on(stop.cancelled()))?;
            Ok(handle)
        };
        let chosen = Handle::current();
        let runtimes = (0..chosen.metrics().num_workers()).map(start).collect::<io::Result<_>>()?;
        Ok(Self { listener, runtimes, chosen })
    }
}

impl Listener for Threads {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, Option<TcpConnectInfo>)> {
        let (stream, info) = Listener::accept(&mut self.listener).await?;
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
}
