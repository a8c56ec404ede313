//! Keeps other machines from the port that the node has given to a program.
//!
//! Many programs listen on all addresses as soon as `PORT` is set. The node takes a handle of such a socket, and ties it to the
//! loopback device. For some milliseconds after the program has begun to listen, the port is still open.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use procfs::{
    net::{TcpNetEntry, TcpState},
    process::{FDTarget, Process},
};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use socket2::{Domain, Socket, Type};
use tokio::{task::spawn_blocking, time::sleep};
use wardkeep_server::sock_diag::listeners_on_all_addresses;

/// Between two looks while the program starts.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// Later workers may open sockets of their own. The pause between two looks doubles up to this.
const LONGEST_PAUSE: Duration = Duration::from_mins(1);

/// Confines the sockets at a port for as long as it is polled. After each look, `note` gets what is wrong.
pub async fn keep_on_loopback(
    port: u16,
    group: i32,
    is_ready: impl Fn() -> bool,
    note: impl Fn(Option<String>),
) -> ! {
    while !listens_on_all_addresses(port) && !is_ready() {
        sleep(FIRST_PAUSE).await;
    }
    let mut pause = Duration::from_millis(500);
    loop {
        if let Ok(outcome) = spawn_blocking(move || confine(port, group)).await {
            note(outcome.err().map(|error| {
                format!(
                    "other machines can reach a copy at port {port}, because it listens on all addresses, and the node cannot change that ({error}); \
                     let it listen on 127.0.0.1, or set serve.open_port = true"
                )
            }));
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(2 * pause);
    }
}

/// Nobody listens at this second address of loopback on purpose. To bind it fails only beside a socket that listens on all.
fn listens_on_all_addresses(port: u16) -> bool {
    let bind = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2), port)).into())
    };
    bind().is_err()
}

fn confine(port: u16, group: i32) -> io::Result<()> {
    let mut open = listeners_on_all_addresses(port).unwrap_or_else(|_| listeners_in_proc(port));
    if open.is_empty() {
        return Ok(());
    }

    let all = procfs::process::all_processes().map_err(io::Error::other)?.flatten();
    for process in all.filter(|it| super::stats::is_within(it.pid, group)) {
        for file in process.fd().into_iter().flatten().flatten() {
            if let FDTarget::Socket(inode) = file.target
                && open.contains(&inode)
            {
                match tie_to_loopback(&process, file.fd) {
                    Ok(()) => open.retain(|it| *it != inode),
                    Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
                    // The process has ended, or has closed it. Another one may have it, too.
                    Err(_) if process.fd_from_fd(file.fd).is_err() => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }
    if open.is_empty() { Ok(()) } else { Err(io::Error::other("none of its processes shows the socket")) }
}

/// The port must not stay open in a sandbox without netlink. With many connections, this takes a large part of a second.
fn listeners_in_proc(port: u16) -> Vec<u64> {
    let is_open = |it: &TcpNetEntry| {
        it.state == TcpState::Listen
            && it.local_address.port() == port
            && it.local_address.ip().is_unspecified()
    };
    let sockets = procfs::net::tcp().into_iter().chain(procfs::net::tcp6()).flatten();
    sockets.filter(is_open).map(|it| it.inode).collect()
}

fn tie_to_loopback(process: &Process, file: i32) -> io::Result<()> {
    let pid = Pid::from_raw(process.pid).ok_or(io::ErrorKind::NotFound)?;
    let socket =
        Socket::from(pidfd_getfd(pidfd_open(pid, PidfdFlags::empty())?, file, PidfdGetfdFlags::empty())?);
    // To change a device needs more rights than to set one.
    if socket.device()?.is_none() {
        socket.bind_device(Some(b"lo"))?;
    }
    Ok(())
}
