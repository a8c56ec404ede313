//! Asks the kernel about TCP sockets (sock_diag(7)). Unlike `/proc/net/tcp`, that does not read all connections of the machine.

use std::{
    io::{self, Read as _, Write as _},
    net::SocketAddr,
    time::Duration,
};

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::{
    SockDiagMessage,
    constants::{AF_INET, AF_INET6, IPPROTO_TCP},
    inet::{ExtensionFlags, InetRequest, InetResponseHeader, SocketId, StateFlags},
};
use socket2::{Socket, Type};

/// The kernel sends no larger message to a reader that offers no more.
const BUFFER_BYTES: usize = 8 << 10;

/// The other end of a local connection. Its inode is 0 if no program owns it: not yet, or no longer.
pub(crate) fn socket_end(local: &SocketAddr, remote: &SocketAddr) -> Option<InetResponseHeader> {
    let socket_id = SocketId {
        source_address: remote.ip().to_canonical(),
        source_port: remote.port(),
        destination_address: local.ip().to_canonical(),
        destination_port: local.port(),
        interface_id: 0,
        // Any cookie.
        cookie: [0xff; 8],
    };
    ask(socket_id, StateFlags::all(), NLM_F_REQUEST).ok()?.pop()
}

/// The inodes of the sockets that listen at this port on all addresses.
///
/// # Errors
/// Fails if the system does not tell.
pub fn listeners_on_all_addresses(port: u16) -> io::Result<Vec<u64>> {
    let mut inodes = Vec::new();
    for any in [SocketId::new_v4(), SocketId::new_v6()] {
        let found =
            ask(SocketId { source_port: port, ..any }, StateFlags::LISTEN, NLM_F_REQUEST | NLM_F_DUMP)?;
        let open = found.iter().filter(|it| it.socket_id.source_address.is_unspecified());
        inodes.extend(open.map(|it| u64::from(it.inode)));
    }
    Ok(inodes)
}

fn ask(socket_id: SocketId, states: StateFlags, flags: u16) -> io::Result<Vec<InetResponseHeader>> {
    let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
        family: if socket_id.source_address.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states,
        socket_id,
    }));
    request.header.flags = flags;
    request.finalize();
    let mut buffer = [0; BUFFER_BYTES];
    request.serialize(&mut buffer);

    let mut kernel = Socket::new(libc::AF_NETLINK.into(), Type::DGRAM, Some(libc::NETLINK_SOCK_DIAG.into()))?;
    kernel.set_read_timeout(Some(Duration::from_millis(100)))?;
    kernel.write_all(&buffer[..request.buffer_len()])?;

    let mut found = Vec::new();
    loop {
        let length = kernel.read(&mut buffer)?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let message = NetlinkMessage::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get(message.header.length as usize..).unwrap_or_default();
            match message.payload {
                NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(answer)) => {
                    found.push(answer.header)
                }
                NetlinkPayload::Done(done) if done.code == 0 => return Ok(found),
                _ => return Err(io::ErrorKind::Unsupported.into()),
            }
        }
        if flags & NLM_F_DUMP == 0 {
            return Ok(found);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn only_listeners_on_all_addresses_are_found_at_their_port() {
        let listeners = ["0.0.0.0:0", "127.0.0.1:0"].map(|address| TcpListener::bind(address).unwrap());
        let found =
            listeners.each_ref().map(|it| listeners_on_all_addresses(it.local_addr().unwrap().port()));
        assert_eq!(found.map(|inodes| inodes.unwrap().len()), [1, 0]);
    }
}
