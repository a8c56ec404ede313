//! A network in memory. Only the port of an address counts.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use futures_util::future::{Ready, ready};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::{io::DuplexStream, sync::mpsc};
use tonic::transport::server::TcpConnectInfo;

const BACKLOG: usize = 4_096;
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Network(Arc<Mutex<BTreeMap<u16, Port>>>);

#[derive(Debug)]
struct Port {
    backlog: mpsc::Sender<DuplexStream>,
    is_closed: bool,
}

pub(crate) struct Listener(pub(crate) mpsc::Receiver<DuplexStream>);

impl Network {
    pub(crate) fn listen(&self) -> (Listener, SocketAddr) {
        let mut ports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let port = ports.len() as u16 + 1;
        let (sender, receiver) = mpsc::channel(BACKLOG);
        ports.insert(port, Port { backlog: sender, is_closed: false });
        (Listener(receiver), ([127, 0, 0, 1], port).into())
    }

    pub(crate) fn set_closed(&self, address: SocketAddr, is_closed: bool) {
        let mut ports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ports.entry(address.port()).and_modify(|port| port.is_closed = is_closed);
    }

    pub(crate) fn connect(&self, port: u16) -> io::Result<DuplexStream> {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let ports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let open = ports.get(&port).filter(|it| !it.is_closed);
        open.and_then(|it| it.backlog.try_send(far).ok()).ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(near)
    }
}

impl tower::Service<Uri> for Network {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        ready(self.connect(address.port_u16().unwrap_or_default()).map(TokioIo::new))
    }
}

impl wardkeep_server::http2::Listener for Listener {
    type Io = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, Option<TcpConnectInfo>)> {
        let loopback = Some(([127, 0, 0, 1], 0).into());
        let info = TcpConnectInfo { local_addr: loopback, remote_addr: loopback };
        Ok((self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?, Some(info)))
    }

    fn user(_: &DuplexStream) -> Option<u32> {
        Some(nix::unistd::geteuid().as_raw())
    }
}
