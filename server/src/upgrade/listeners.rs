//! Listeners that stay open through an upgrade. A successor gets the one of the same name.

use std::{
    io,
    net::{Shutdown, SocketAddr},
};

use nix::sys::socket::{setsockopt, sockopt::ReusePort};
use socket2::Socket;
use tokio::net::{TcpListener, TcpSocket, lookup_host};
use wardkeep_proto::sync::Mutex;

use super::files;

/// The kernel lowers it to its own limit.
const BACKLOG: u32 = 4_096;

/// Listeners of the predecessor whose address has changed.
static MOVED: Mutex<Vec<Socket>> = Mutex::new(Vec::new());

/// After an address: if its port is in use, the system chooses another. To look first would be a race with other processes.
pub const OR_ANY_PORT: &str = " or any port";

/// The addresses to try, in order.
pub(crate) async fn candidates(address: &str) -> io::Result<Vec<SocketAddr>> {
    let preferred = address.strip_suffix(OR_ANY_PORT);
    let mut all = Vec::from_iter(lookup_host(preferred.unwrap_or(address)).await?);
    if preferred.is_some() {
        all.extend(all.first().map(|first| SocketAddr::new(first.ip(), 0)));
    }
    Ok(all)
}

/// For a port that may have any address. `bind` is only awaited if no listener was inherited.
pub async fn inherit_or(
    name: &str,
    bind: impl Future<Output = io::Result<TcpListener>>,
) -> io::Result<TcpListener> {
    let listener = match files::take_named(name) {
        Some(inherited) => TcpListener::from_std(inherited.into())?,
        None => bind.await?,
    };
    files::keep(name, &listener)?;
    Ok(listener)
}

/// For a port whose address can change. It stays as it is while its `setting` does.
pub async fn open_or_move(what: &str, setting: &str, address: &str) -> io::Result<TcpListener> {
    let prefix = format!("{what} on ");
    let bind = async {
        let old = files::take_by_prefix(&prefix).map(Socket::from);
        let mut bound = Err(io::Error::new(io::ErrorKind::InvalidInput, "could not resolve to any address"));
        for address in candidates(address).await? {
            bound = bound.or_else(|_| bind_beside(old.as_ref(), address));
        }
        MOVED.lock().extend(old);
        bound
    };
    inherit_or(&format!("{prefix}{setting}"), bind).await
}

fn bind_beside(old: Option<&Socket>, address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    // From 127.0.0.1:80 to 0.0.0.0:80, for example.
    if let Some(old) = old
        && old.local_addr()?.as_socket().is_some_and(|before| before.port() == address.port())
    {
        setsockopt(old, ReusePort, &true)?;
        socket.set_reuseport(true)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// The predecessor keeps them open until it ends, and callers would wait there in vain.
pub(super) fn close_moved() {
    for listener in MOVED.lock().drain(..) {
        let _ = listener.shutdown(Shutdown::Read);
    }
}
