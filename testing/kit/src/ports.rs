//! Ports for tests that run at the same time, and connections to them.

use std::{
    future::ready,
    net::TcpStream,
    ops::Range,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    sync::Mutex,
};

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};
use wardkeep_client::endpoint;

use crate::until;

/// Linux takes ports for connections and for port 0 from above this range. So a port from it stays free while its
/// server is down.
const PORTS: Range<u16> = 10_000..32_000;
/// How many ports a process reserves at once.
const BLOCK: u16 = 50;

/// An address on this machine where nothing listens, and that no other test gets.
pub fn free_address() -> String {
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut reserved = RESERVED.lock().unwrap();
    loop {
        let Some(port) = reserved.next() else {
            *reserved = reserve_block();
            continue;
        };
        let address = format!("127.0.0.1:{port}");
        if TcpStream::connect(&address).is_err() {
            return address;
        }
    }
}

/// Reserves ports against the tests of other processes, until this process ends.
fn reserve_block() -> Range<u16> {
    let lock = |first: &u16| {
        let name = SocketAddr::from_abstract_name(format!("wardkeep-test-ports-{first}")).unwrap();
        UnixDatagram::bind_addr(&name).map(std::mem::forget).is_ok()
    };
    let first = PORTS.step_by(BLOCK.into()).find(lock).expect("all ports are reserved");
    first..first + BLOCK
}

/// Waits until the server that was at this address is gone.
///
/// While another test starts a program, the new process holds copies of all our sockets. So a port can stay in use for
/// a moment after its server has closed it.
pub async fn until_free(address: &str) {
    until(|| TcpStream::connect(address).is_err()).await;
}

/// A plain tonic channel. Fails if nothing listens at the URI.
pub async fn connect(uri: &str) -> Channel {
    Endpoint::from_shared(uri.to_owned()).unwrap().connect().await.unwrap()
}

/// A plain tonic channel that connects at its first call.
pub fn connect_lazy(uri: &str) -> Channel {
    Endpoint::from_shared(uri.to_owned()).unwrap().connect_lazy()
}

/// A channel that never connects again. So if the server ends its connection, all further calls fail.
pub async fn single_connection(address: std::net::SocketAddr) -> Channel {
    let stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let mut stream = Some(stream);
    let connector =
        tower::service_fn(move |_| ready(stream.take().map(TokioIo::new).ok_or("the connection has ended")));
    endpoint(&format!("http://{address}")).unwrap().connect_with_connector(connector).await.unwrap()
}
