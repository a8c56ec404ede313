//! Identifies the peer of a connection. Programs on the same machine all have the same address, so they are
//! told apart by their user. On Linux, the kernel knows the user of a connection (sock_diag(7)).

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use netlink_packet_sock_diag::{
    constants::{TCP_ESTABLISHED, TCP_LISTEN, TCP_SYN_RECV},
    inet::InetResponseHeader,
};
use nix::unistd::geteuid;
use tokio::{net::TcpStream, time::timeout};
use tower::{BoxError, ServiceExt as _, retry::backoff::Backoff as _, service_fn};
use wardkeep_proto::{
    endpoint::{reconnect_backoff, tcp_connector},
    tls::{Connector, boxed},
};

use crate::sock_diag::socket_end;

/// The first and the longest pause between two checks whether a connection has been accepted.
const POLL_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// A peer, for the purpose of limits. All connections of the same peer share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Peer {
    /// Programs on this machine that run as this user ID.
    User(u32),
    /// Another machine, or a program on this one whose user is not known. For IPv6 this is the /64 network,
    /// because one machine can use all addresses in it. `None` if the connection has no addresses.
    Address(Option<IpAddr>),
}

impl Peer {
    /// Identifies a peer by both ends of its connection. `user` is asked only if both are on this machine.
    pub(crate) fn new(
        local: Option<SocketAddr>,
        remote: Option<SocketAddr>,
        user: impl FnOnce() -> Option<u32>,
    ) -> Self {
        if local.zip(remote).is_some_and(|(local, remote)| is_here(local, remote))
            && let Some(user) = user()
        {
            return Self::User(user);
        }
        Self::Address(remote.map(|remote| network(remote.ip().to_canonical())))
    }

    /// Whether the peer runs as root or as the same user as this process.
    pub fn is_own(self) -> bool {
        matches!(self, Self::User(user) if user == 0 || user == geteuid().as_raw())
    }
}

fn is_here(local: SocketAddr, remote: SocketAddr) -> bool {
    remote.ip().to_canonical().is_loopback() || remote.ip() == local.ip()
}

fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(six) => Ipv6Addr::from_bits(six.to_bits() >> 64 << 64).into(),
        four => four,
    }
}

/// Whether this system can tell the user of a local connection.
pub fn users_are_known() -> bool {
    let asked = || {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        let _peer = std::net::TcpStream::connect(listener.local_addr()?)?;
        let (accepted, _) = listener.accept()?;
        io::Result::Ok(user_of(&accepted.local_addr()?, &accepted.peer_addr()?))
    };
    asked().is_ok_and(|user| user == Some(geteuid().as_raw()))
}

/// Names the users for which [`Peer::is_own`] is true.
pub fn own_users() -> String {
    match geteuid() {
        own if own.is_root() => "root".to_owned(),
        own => format!("{} or root", user_name(own.as_raw())),
    }
}

/// The name of a user, from `/etc/passwd`. The system's look-up function is not used, because it loads
/// plugins, which does not work in a static program.
pub fn user_name(user: u32) -> String {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let named = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(user)).then(|| name.to_owned())
    });
    named.unwrap_or_else(|| format!("UID {user}"))
}

/// The user of the other end of a local connection. `None` if that end is closed or unknown.
pub(crate) fn user_of(local: &SocketAddr, remote: &SocketAddr) -> Option<u32> {
    let end = socket_end(local, remote)?;
    // The kernel reports user 0 for a closed socket, which must not pass for root.
    (end.state == TCP_ESTABLISHED && end.inode != 0).then_some(end.uid)
}

/// Waits until a connection that this process opened is accepted, and returns the user of the program that
/// did. `None` if it was no program on this machine (the connection may be forwarded), or if the system does
/// not tell.
///
/// # Errors
/// Fails if the connection was closed.
pub async fn accepted_by(stream: &TcpStream) -> io::Result<Option<u32>> {
    let (local, remote) = (stream.local_addr()?, stream.peer_addr()?);
    let mut pauses = reconnect_backoff(POLL_PAUSES.0, POLL_PAUSES.1);
    loop {
        match socket_end(&local, &remote) {
            Some(InetResponseHeader { state: TCP_ESTABLISHED | TCP_SYN_RECV, inode: 0, .. }) => {
                pauses.next_backoff().await
            }
            Some(InetResponseHeader { state: TCP_ESTABLISHED, uid, .. }) => return Ok(Some(uid)),
            // The kernel returns a listener if it does not find the connection itself.
            None | Some(InetResponseHeader { state: TCP_LISTEN, .. }) => {
                return stream.peer_addr().map(|_| None);
            }
            Some(_) => return Err(io::ErrorKind::ConnectionReset.into()),
        }
    }
}

/// Connects to a supervisor over TCP, and checks who is listening on the other side.
pub fn supervisor_connector() -> Connector {
    let tcp = tcp_connector();
    boxed(service_fn(move |uri| {
        let opening = tcp.clone().oneshot(uri);
        async move {
            let io = opening.await?;
            check_user(io.inner()).await?;
            Ok::<_, BoxError>(io)
        }
    }))
}

/// How long a supervisor on loopback may take to accept a connection. Callers have shorter limits of their own.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Refuses a supervisor on loopback that runs as neither the user of this process nor root. While the real
/// supervisor is down, any user of the machine could listen on its port and send commands to this node.
async fn check_user(stream: &TcpStream) -> Result<(), BoxError> {
    if !stream.peer_addr()?.ip().to_canonical().is_loopback() {
        return Ok(());
    }
    let accepted = timeout(ACCEPT_TIMEOUT, accepted_by(stream)).await;
    match accepted.map_err(|_| format!("no answer within {ACCEPT_TIMEOUT:?}"))?? {
        Some(user) if !Peer::User(user).is_own() => {
            let (who, allowed) = (user_name(user), own_users());
            Err(format!(
                "a program of user {who} is listening there, but this node accepts only a supervisor \
                 run by {allowed}; stop that program, and run the supervisor as {allowed}"
            )
            .into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_local_connection_has_a_user_until_it_is_closed() {
        assert!(users_are_known());
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (accepted, remote) = listener.accept().unwrap();
            let local = accepted.local_addr().unwrap();
            assert_eq!(user_of(&local, &remote), Some(geteuid().as_raw()), "{address}");
            drop(client);
            assert_eq!(user_of(&local, &remote), None, "a closed connection does not belong to root");
        }
    }

    #[test]
    fn peers_are_identified_by_user_on_this_machine_and_by_address_elsewhere() {
        let at = |text: &str| Some(text.parse().unwrap());
        let peer = |local, remote, user| Peer::new(at(local), at(remote), || user);
        assert_eq!(peer("127.0.0.1:1", "127.0.0.1:9", Some(7)), Peer::User(7));
        assert_eq!(
            peer("10.0.0.1:1", "10.0.0.1:9", Some(7)),
            Peer::User(7),
            "this machine by its own address"
        );
        assert_eq!(
            peer("10.0.0.1:1", "10.0.0.2:9", Some(7)),
            Peer::Address(Some("10.0.0.2".parse().unwrap()))
        );
        assert_eq!(peer("127.0.0.1:1", "127.0.0.1:9", None), peer("127.0.0.1:1", "127.0.0.1:8", None));
        assert_eq!(peer("[::]:1", "[2001:db8::1]:9", None), peer("[::]:1", "[2001:db8::2]:9", None));
        assert_eq!(peer("[::]:1", "[::ffff:10.0.0.2]:9", None), peer("[::]:1", "10.0.0.2:9", None));
    }

    #[test]
    fn only_our_own_user_and_root_are_our_own() {
        assert!(Peer::User(0).is_own() && Peer::User(geteuid().as_raw()).is_own());
        assert!(!Peer::User(geteuid().as_raw() + 1).is_own());
        assert!(!Peer::Address(Some("127.0.0.1".parse().unwrap())).is_own());
    }
}
