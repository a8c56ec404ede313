//! Keeps root and the engine's socket away from the process that reads visitors' requests.
//!
//! `up --docker` starts the guard, a small process that keeps both, and then becomes an ordinary user. The guard passes on only the
//! requests that [`rules`] allows. A compromised `up` can change the project's labelled containers, but no others.

mod rules;
mod server;

use std::{
    fs, io,
    os::{
        fd::OwnedFd,
        unix::{
            fs::{PermissionsExt as _, chown, lchown},
            net::UnixListener,
            process::CommandExt as _,
        },
    },
    path::Path,
    process::Command,
};

use nix::{
    sys::prctl::set_dumpable,
    unistd::{Gid, Uid, geteuid, setgid, setgroups, setuid},
};

pub use self::server::serve;
use super::connect::{self, GUARD_SOCKET};

/// The user and the group of the image `wardkeep`.
const USER: u32 = 65_532;

/// Starts the guard with `command`, gives `data` to an ordinary user, and becomes that user. Does nothing unless this is root with
/// the engine's socket.
///
/// # Errors
/// Says in one line why not, and what to do.
pub async fn start(command: Command, data: &Path) -> Result<(), String> {
    if !geteuid().is_root() || !connect::host().starts_with("unix://") {
        return Ok(());
    }
    // Outside of a container, `data` and `/dev` are not ours.
    connect::own_container(&connect::engine().await?).await?;

    fs::create_dir_all(data).map_err(|error| format!("cannot write to {}: {error}", data.display()))?;
    give_away(data).and_then(|()| spawn(command)).and_then(|()| become_user()).map_err(|error| {
        format!(
            "cannot give up root: {error}; give the service `cap_add: [CHOWN, DAC_OVERRIDE, SETGID, SETUID]`"
        )
    })
}

/// Makes a command in the container of `up` run as its user. Otherwise `up` could not read the files that the command writes.
///
/// # Errors
/// If the kernel refuses that.
pub fn follow_user_of_up() -> io::Result<()> {
    if geteuid().is_root() && Path::new(GUARD_SOCKET).exists() { become_user() } else { Ok(()) }
}

fn spawn(mut command: Command) -> io::Result<()> {
    let listener = UnixListener::bind(GUARD_SOCKET)?;
    fs::set_permissions(GUARD_SOCKET, fs::Permissions::from_mode(0o600))?;
    chown(GUARD_SOCKET, Some(USER), Some(USER))?;

    // It ends with the container. In a group of its own, it gets no Ctrl-C while `up` still stops.
    command.stdin(OwnedFd::from(listener)).process_group(0).spawn().map(drop)
}

fn give_away(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in fs::read_dir(path)? {
            give_away(&entry?.path())?;
        }
    }
    match lchown(path, Some(USER), Some(USER)) {
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(()),
        changed => changed,
    }
}

fn become_user() -> io::Result<()> {
    setgroups(&[])?;
    setgid(Gid::from_raw(USER))?;
    setuid(Uid::from_raw(USER))?;
    // A change of the user gives `/proc/self` to root.
    Ok(set_dumpable(true)?)
}
