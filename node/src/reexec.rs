//! Restart in place: the process executes its own program again (execve(2)). It keeps its PID and its
//! listening socket, so no connection is refused in the meantime.

use std::{
    ffi::OsString,
    net::TcpListener,
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    path::PathBuf,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use nix::{
    fcntl::{FcntlArg, FdFlag, fcntl},
    unistd::{AccessFlags, access},
};
use tokio::time::timeout;
use wardkeep_process::handover::HELD_VARIABLE;
use wardkeep_proto::Error;
use wardkeep_server::{
    log_queue,
    process_state::{raise_file_limit, restore_file_limit},
    upgrade::{files, first_process},
};

use crate::{error::NodeError, last_words};

/// What is needed to restart the process in place. It is collected when the node is built, because the
/// environment may have changed by the time of the restart.
///
/// The default always fails. It is for nodes that do not have a process of their own.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    program: PathBuf,
    args: Vec<OsString>,
    /// `None` if the node has no socket of the operating system. A restart in place then fails.
    listener: Option<TcpListener>,
    /// With this additional argument, the program only checks whether it could run.
    check: Option<&'static str>,
}

/// How long the program may take to check whether it could run. This has to be less than 5 s: if a node does
/// not answer by then, its supervisor launches it again.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// Why a ward stays down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Held {
    Stopped,
    Quarantined,
    /// It is quarantined, and will be tried again.
    UntilTried,
}

/// What one image of this process passes on to the next.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Handover {
    /// The wards that stay down.
    pub(crate) held: Vec<(String, Held)>,
    /// The wards that had not finished when the time was over.
    pub(crate) cut_off: Vec<String>,
    pub(crate) draining: bool,
}

impl Handover {
    /// What the previous image has passed on.
    pub(crate) fn inherited() -> Self {
        std::env::var(HELD_VARIABLE).map_or_default(|text| Self::read(&text, std::process::id()))
    }

    /// The value of [`HELD_VARIABLE`]: the PID, then `/=name` for each ward that an operator stopped and `/!name` for
    /// each that is quarantined. `/~name` follows if it will be tried again. `/#name` was cut off, and `/-` is a drain.
    /// Each release skips what it does not know. Names of wards contain no slash.
    fn write(&self, pid: u32) -> String {
        let held = self.held.iter().map(|(name, why)| match why {
            Held::Stopped => format!("/={name}"),
            Held::Quarantined => format!("/!{name}"),
            Held::UntilTried => format!("/!{name}/~{name}"),
        });
        let cut_off = self.cut_off.iter().map(|name| format!("/#{name}"));
        [pid.to_string()]
            .into_iter()
            .chain(held)
            .chain(cut_off)
            .chain(self.draining.then(|| "/-".into()))
            .collect()
    }

    /// If the text has another PID, it was inherited by a child process and is ignored.
    fn read(text: &str, pid: u32) -> Self {
        let (mut parts, mut all) = (text.split('/'), Self::default());
        if parts.next() != Some(pid.to_string().as_str()) {
            return all;
        }
        for part in parts.filter_map(|part| part.split_at_checked(1)) {
            match part {
                ("!", name) => all.held.push((name.to_owned(), Held::Quarantined)),
                ("~", name) => all.held.push((name.to_owned(), Held::UntilTried)),
                ("=", name) => all.held.push((name.to_owned(), Held::Stopped)),
                ("#", name) => all.cut_off.push(name.to_owned()),
                ("-", _) => all.draining = true,
                _ => {}
            }
        }
        all
    }
}

impl Plan {
    /// Remembers how this process was started.
    ///
    /// # Errors
    /// Fails if the path of the program is unknown.
    pub(crate) fn new(listener: TcpListener, check: Option<&'static str>) -> std::io::Result<Self> {
        // The path, not the open file: if the program has been upgraded by then, the new version starts.
        let program = first_process::installed_program()?;
        Ok(Self { program, args: std::env::args_os().skip(1).collect(), listener: Some(listener), check })
    }

    /// Checks whether the new image could run, as far as that can be known in advance. The error says why
    /// not.
    pub(crate) async fn try_out(&self) -> Result<(), String> {
        if self.listener.is_none() {
            return Ok(());
        }
        let name = self.program.display();
        if !self.program.is_file() || access(&self.program, AccessFlags::X_OK).is_err() {
            return Err(format!("{name} is not an executable file"));
        }
        let Some(check) = self.check else { return Ok(()) };
        let mut command = tokio::process::Command::new(&self.program);
        command.args(&self.args).arg(check).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let run = timeout(CHECK_TIMEOUT, command.output()).await;
        let ended =
            run.map_err(|_| format!("{name} did not say within {CHECK_TIMEOUT:?} whether it could run"))?;
        let ended = ended.map_err(|error| format!("{name} cannot be executed: {error}"))?;
        if ended.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&ended.stderr);
        Err(last_words(&said).unwrap_or_else(|| format!("{name} ended with {}", ended.status)))
    }

    /// Replaces this process with a new image of its program. Returns only if that fails.
    pub(crate) fn execute(&self, handover: &Handover) -> Error {
        let failed = |source| NodeError::CannotReexecute { program: self.program.clone(), source }.into();
        let Some(listener) = &self.listener else {
            return failed(std::io::ErrorKind::Unsupported.into());
        };
        let mut command = Command::new(&self.program);
        if let Err(source) = first_process::keep_through_exec(&mut command) {
            return failed(source);
        }
        // The lines that are still in memory would end with this image.
        log_queue::flush();
        if let Err(errno) = fcntl(listener, FcntlArg::F_SETFD(FdFlag::empty())) {
            return failed(errno.into());
        }
        // The next image passes the limit that it finds on to its programs.
        restore_file_limit();
        // The protocol of systemd's socket activation, as `listenfd` reads it: LISTEN_FDS sockets, starting
        // with the file descriptor LISTEN_FDS_FIRST_FD, for the process LISTEN_PID.
        let source = command
            .args(&self.args)
            .env("LISTEN_FDS", "1")
            .env("LISTEN_FDS_FIRST_FD", listener.as_raw_fd().to_string())
            .env("LISTEN_PID", std::process::id().to_string())
            .env(HELD_VARIABLE, handover.write(std::process::id()))
            .exec();
        // exec failed and this process goes on: programs that it starts must not inherit the socket.
        let _ = fcntl(listener, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC));
        raise_file_limit();
        failed(source)
    }
}

/// The socket that systemd has opened for the callers of a proxy, if there is one.
///
/// # Errors
/// Says in one line what is wrong with the socket unit.
pub fn socket_of_systemd() -> Result<Option<TcpListener>, String> {
    // Then the socket is that of a node, from the previous image.
    if std::env::var_os(HELD_VARIABLE).is_some() {
        return Ok(None);
    }
    let mut sockets = listenfd::ListenFd::from_env();
    let remedy = "give the socket unit one ListenStream with a port";
    if sockets.len() > 1 {
        return Err(format!("systemd has passed {} sockets; {remedy}", sockets.len()));
    }
    let wrong = |error| format!("cannot use the socket from systemd: {error}; {remedy}");
    let name = "socket of systemd";
    let passed = sockets.take_tcp_listener(0).map_err(wrong)?;
    let Some(listener) = passed.or_else(|| Some(files::take_named(name)?.into())) else { return Ok(None) };
    files::keep(name, &listener).map_err(wrong)?;
    listener.set_nonblocking(true).map_err(wrong)?;
    HAS_SOCKET_OF_SYSTEMD.store(true, Relaxed);
    Ok(Some(listener))
}

static HAS_SOCKET_OF_SYSTEMD: AtomicBool = AtomicBool::new(false);

/// Whether [`socket_of_systemd`] has found one. It stays open through a restart.
pub fn has_socket_of_systemd() -> bool {
    HAS_SOCKET_OF_SYSTEMD.load(Relaxed)
}

/// The listening socket that this process has inherited from its previous image or from systemd. Only the
/// first caller gets it. A second owner of the same file descriptor would close it while the first still uses
/// it.
pub(crate) fn inherited() -> Option<TcpListener> {
    static TAKEN: AtomicBool = AtomicBool::new(false);
    if TAKEN.swap(true, Relaxed) {
        return None;
    }
    listenfd::ListenFd::from_env().take_tcp_listener(0).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_wards_are_passed_to_the_next_image_and_ignored_by_other_processes() {
        let held = vec![("a".to_owned(), Held::Stopped), ("the b".to_owned(), Held::Quarantined)];
        let all = Handover { held, cut_off: vec!["a".to_owned()], draining: true };
        let text = all.write(7);
        assert_eq!(Handover::read(&text, 7), all);
        let tried =
            Handover { held: vec![("c".to_owned(), Held::UntilTried)], ..Handover::default() }.write(7);
        assert_eq!(tried, "7/!c/~c", "earlier releases must find the quarantine");
        assert_eq!(Handover::read(&tried, 7).held.pop(), Some(("c".to_owned(), Held::UntilTried)));
        assert_eq!(Handover::read(&text, 8), Handover::default());
        assert_eq!(Handover::read("7", 7), Handover::default());
        assert!(Handover::read("7//x/=", 7).held.iter().all(|(name, _)| name.is_empty()));
    }
}
