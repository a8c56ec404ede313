//! The receiving side of systemd's notification protocol (sd_notify(3)), so that programs written for systemd
//! need no change. Each incarnation has its own datagram socket.
//!
//! Messages from processes that do not belong to the ward are ignored. The kernel says which process has sent
//! a datagram, and `/proc` says whether it belongs to the ward. As under systemd, a process must therefore
//! live until its message has been read. `systemd-notify` waits for that.

use std::{
    env,
    fs::{self, Permissions},
    io::{self, IoSliceMut},
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::PermissionsExt as _,
    },
    path::{Path, PathBuf},
    sync::Once,
    time::Duration,
};

use nix::{
    cmsg_space,
    sys::socket::{
        ControlMessageOwned::{ScmCredentials, ScmRights},
        MsgFlags, UnixCredentials, recvmsg, setsockopt,
        sockopt::PassCred,
    },
    unistd::{Pid, close, geteuid, mkdtemp},
};
use tokio::{
    io::Interest,
    net::UnixDatagram,
    task::spawn_blocking,
    time::{Instant, sleep_until},
};
use wardkeep_server::upgrade::{self, files};

use crate::stats;

/// Datagrams that are read per interval. A program that sends more has to wait.
const MAX_PER_INTERVAL: u32 = 200;

const PACE_INTERVAL: Duration = Duration::from_millis(100);

/// Longest status text of a program, in characters.
const MAX_STATUS_CHARS: usize = 200;

/// Name of the private folder. The system replaces each `X`.
const FOLDER: &str = "wardkeep-XXXXXX";

const SOCKET: &str = "notify";

/// Most file descriptors that Linux passes in one message.
const MAX_FILES: usize = 253;

/// A message from a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// `READY=1`
    Ready,
    /// `WATCHDOG=1`
    Pulse,
    /// `WATCHDOG=trigger`
    Trigger,
    /// `STATUS=...`
    Status(String),
    /// `STOPPING=1`
    Stopping,
    /// `RELOADING=1`
    Reloading,
    /// `EXTEND_TIMEOUT_USEC=...`
    Extend(Duration),
}

/// A folder that only this user can read. It is removed when this is dropped.
struct PrivateFolder(PathBuf);

impl Drop for PrivateFolder {
    fn drop(&mut self) {
        // If this fails, an empty folder and a dead socket stay behind.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Removes the folders of nodes that were killed: nobody reads from their sockets any more.
fn remove_leftovers(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let (name, prefix) = (entry.file_name(), FOLDER.trim_end_matches('X'));
        if name.len() == FOLDER.len() && name.as_encoded_bytes().starts_with(prefix.as_bytes()) {
            let socket = entry.path().join(SOCKET);
            let connected = std::os::unix::net::UnixDatagram::unbound().and_then(|it| it.connect(socket));
            if connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
                drop(PrivateFolder(entry.path()));
            }
        }
    }
}

/// The socket and the private folder it lives in.
pub struct Socket {
    socket: UnixDatagram,
    folder: PrivateFolder,
    buffer: Box<[u8; 4096]>,
    interval_ends: Instant,
    received: u32,
    /// A message from a process outside of the ward was logged. Further ones are not.
    stranger_logged: bool,
}

impl Socket {
    /// Opens a socket for a program. Programs of root may drop their privileges, so there all users can reach it, as under
    /// systemd.
    ///
    /// # Errors
    /// Fails like [`open_private`](Self::open_private).
    pub fn open() -> io::Result<Self> {
        let socket = Self::open_private()?;
        if geteuid().is_root() {
            fs::set_permissions(socket.path(), Permissions::from_mode(0o666))?;
            fs::set_permissions(&socket.folder.0, Permissions::from_mode(0o711))?;
        }
        Ok(socket)
    }

    /// Opens a socket in a directory that only this user can enter. The directory is created in `TMPDIR`, or
    /// in `/tmp`, `/run` or `/dev/shm` if `TMPDIR` is missing or its path is too long for a socket.
    ///
    /// # Errors
    /// Fails if none of these places can be used. The error is that of the first one.
    pub fn open_private() -> io::Result<Self> {
        static FIRST: Once = Once::new();
        // The folder may be large, and the caller must not wait.
        FIRST.call_once(|| drop(spawn_blocking(|| remove_leftovers(&env::temp_dir()))));
        let mut folders = [env::temp_dir(), "/tmp".into(), "/run".into(), "/dev/shm".into()];
        if geteuid().is_root() {
            let is_closed =
                |folder: &Path| fs::metadata(folder).is_ok_and(|it| it.permissions().mode() & 0o001 == 0);
            folders.sort_by_key(|folder| folder.ancestors().any(is_closed));
        }
        let [first, others @ ..] = folders;
        others.iter().fold(Self::open_in(&first), |opened, folder| {
            opened.or_else(|failed| Self::open_in(folder).map_err(|_| failed))
        })
    }

    fn open_in(folder: &Path) -> io::Result<Self> {
        let folder = PrivateFolder(mkdtemp(&std::path::absolute(folder)?.join(FOLDER))?);
        let socket = UnixDatagram::bind(folder.0.join(SOCKET))?;
        setsockopt(&socket, PassCred, &true)?;
        Ok(Self::new(socket, folder))
    }

    /// Takes over the socket of a predecessor, and its folder.
    pub fn adopt(number: RawFd) -> Option<Self> {
        let socket = UnixDatagram::from_std(files::take(number)?.into()).ok()?;
        let address = socket.local_addr().ok()?;
        let folder = address.as_pathname().filter(|path| path.ends_with(SOCKET))?.parent()?;
        Some(Self::new(socket, PrivateFolder(folder.to_owned())))
    }

    fn new(socket: UnixDatagram, folder: PrivateFolder) -> Self {
        let buffer = Box::new([0; 4096]);
        Self { socket, folder, buffer, interval_ends: Instant::now(), received: 0, stranger_logged: false }
    }

    /// The path to pass to the program in `NOTIFY_SOCKET`.
    pub fn path(&self) -> PathBuf {
        self.folder.0.join(SOCKET)
    }

    /// Waits for the next datagram and returns its messages. Unknown fields are skipped, as under systemd. If
    /// the sender is neither in the process group `group` nor a descendant of its leader, the result is
    /// empty. Cancel safe.
    pub async fn next(&mut self, group: Pid) -> io::Result<Vec<Message>> {
        upgrade::taken_over().await;
        if self.received >= MAX_PER_INTERVAL {
            sleep_until(self.interval_ends).await;
        }
        if Instant::now() >= self.interval_ends {
            (self.interval_ends, self.received) = (Instant::now() + PACE_INTERVAL, 0);
        }
        let buffer = &mut self.buffer[..];
        let (length, sender) =
            self.socket.async_io(Interest::READABLE, || receive(&self.socket, buffer)).await?;
        self.received += 1;
        let messages = parse(&String::from_utf8_lossy(&self.buffer[..length]));
        if !messages.is_empty() && !sender.is_some_and(|pid| stats::is_within(pid, group.as_raw())) {
            if !std::mem::replace(&mut self.stranger_logged, true) {
                tracing::warn!(
                    pid = sender,
                    "ignoring a notification from a process outside of the ward; further ones are not logged"
                );
            }
            return Ok(Vec::new());
        }
        Ok(messages)
    }
}

impl AsRawFd for Socket {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

/// Reads a datagram. Returns its length and the PID of its sender.
fn receive(socket: &UnixDatagram, buffer: &mut [u8]) -> io::Result<(usize, Option<i32>)> {
    let mut room = cmsg_space!(UnixCredentials, [RawFd; MAX_FILES]);
    let mut parts = [IoSliceMut::new(buffer)];
    let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_CMSG_CLOEXEC;
    let read = recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut room), flags)?;
    let mut sender = None;
    for message in read.cmsgs().into_iter().flatten() {
        match message {
            ScmCredentials(credentials) => sender = Some(credentials.pid()),
            // There is no store for them. A sender of `BARRIER=1` waits until they are closed.
            ScmRights(files) => files.into_iter().for_each(|file| _ = close(file)),
            _ => {}
        }
    }
    Ok((read.bytes, sender))
}

fn parse(datagram: &str) -> Vec<Message> {
    datagram
        .lines()
        .filter_map(|line| match line.split_once('=')? {
            ("READY", "1") => Some(Message::Ready),
            ("WATCHDOG", "1") => Some(Message::Pulse),
            ("WATCHDOG", "trigger") => Some(Message::Trigger),
            ("STOPPING", "1") => Some(Message::Stopping),
            ("RELOADING", "1") => Some(Message::Reloading),
            ("STATUS", text) => Some(Message::Status(text.chars().take(MAX_STATUS_CHARS).collect())),
            ("EXTEND_TIMEOUT_USEC", time) => {
                time.parse().ok().map(Duration::from_micros).map(Message::Extend)
            }
            _ => None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use nix::unistd::{getpgrp, getpid};

    use super::*;

    #[tokio::test]
    async fn messages_are_read_at_a_bounded_pace() {
        let mut socket = Socket::open().unwrap();
        let program = UnixDatagram::unbound().unwrap();
        let begun = Instant::now();
        // Holds on a machine of any speed, because the limit is per interval.
        for _ in 0..=3 * MAX_PER_INTERVAL {
            program.send_to(b"WATCHDOG=1", socket.path()).await.unwrap();
            assert_eq!(socket.next(getpgrp()).await.unwrap(), [Message::Pulse]);
        }
        assert!(begun.elapsed() >= PACE_INTERVAL * 3, "{:?}", begun.elapsed());
    }

    #[tokio::test]
    async fn messages_from_outside_of_the_ward_are_ignored() {
        let mut socket = Socket::open().unwrap();
        let sender = UnixDatagram::unbound().unwrap();
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let child_id = Pid::from_raw(child.id().cast_signed());
        for (group, received) in [(child_id, false), (getpid(), true), (getpgrp(), true)] {
            sender.send_to(b"WATCHDOG=1", socket.path()).await.unwrap();
            assert_eq!(!socket.next(group).await.unwrap().is_empty(), received, "{group}");
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[tokio::test]
    async fn no_other_user_reaches_a_private_folder() {
        let private = Socket::open_private().unwrap();
        assert_eq!(fs::metadata(&private.folder.0).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_folder_that_is_missing_or_whose_name_is_too_long_is_refused() {
        let long = tempfile::Builder::new().prefix(&"x".repeat(100)).tempdir().unwrap();
        assert!(Socket::open_in(long.path()).is_err() && Socket::open_in(Path::new("/no/such")).is_err());
    }

    #[test]
    fn folders_of_nodes_that_were_killed_are_removed_and_those_in_use_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let [dead, live] = ["dead", "live"].map(|_| mkdtemp(&dir.path().join(FOLDER)).unwrap());
        let bind = |folder: &Path| std::os::unix::net::UnixDatagram::bind(folder.join(SOCKET)).unwrap();
        let _live = bind(&live);
        drop(bind(&dead));
        remove_leftovers(dir.path());
        assert!(live.join(SOCKET).exists() && !dead.exists());
    }

    #[test]
    fn known_fields_are_read_and_unknown_ones_are_skipped() {
        let said = parse("READY=1\nSTATUS=serving 3=4\nMAINPID=7\nWATCHDOG=1\ngarbage\nWATCHDOG=no\n");
        assert_eq!(said, [Message::Ready, Message::Status("serving 3=4".into()), Message::Pulse]);
        let said =
            parse("RELOADING=1\nWATCHDOG=trigger\nEXTEND_TIMEOUT_USEC=3000000\nEXTEND_TIMEOUT_USEC=x\n");
        assert_eq!(said, [Message::Reloading, Message::Trigger, Message::Extend(Duration::from_secs(3))]);
    }
}
