//! The folder `.wardkeep` of a project that `wardkeep up` runs: its data, and how other commands find it.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use sha2::{Digest as _, Sha256};
use wardkeep_server::upgrade::files;

const FOLDER: &str = ".wardkeep";

/// Has the address of the supervisor. It counts only while it is locked, so a process that was killed leaves nothing behind.
const ADDRESS: &str = "up";

/// The folder of `up --docker`. It is the volume of our image.
pub const IN_CONTAINER: &str = "/data";

/// Has the address at which the web UI of `up --docker` is published. Empty: it is not.
const WEB: &str = "web";

/// Has a file for each link to that web UI that has not been used yet.
const LINKS: &str = "links";

/// Other commands lock the file for a moment to see whether it is free.
const LOCK_TRIES: usize = 10;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// A project that is up, until this is dropped.
pub struct Project {
    dir: PathBuf,
    address: File,
}

impl Project {
    /// # Errors
    /// Says in one line why not, such as that the project is up already.
    pub async fn open(folder: &Path) -> Result<Self, String> {
        let dir = folder.join(FOLDER);
        let cannot = |error: io::Error| {
            format!(
                "cannot keep data in {}: {error}; run it in a folder to which you can write",
                dir.display()
            )
        };
        DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(cannot)?;
        let ignore = dir.join(".gitignore");
        if !ignore.metadata().is_ok_and(|file| file.len() > 0) {
            unless_full(fs::write(ignore, "*\n")).map_err(cannot)?;
        }
        if let Some(inherited) = files::take_named(ADDRESS) {
            files::keep(ADDRESS, &inherited).map_err(cannot)?;
            return Ok(Self { dir, address: inherited.into() });
        }

        let address = File::options().create(true).append(true).open(dir.join(ADDRESS)).map_err(cannot)?;
        for _ in 0..LOCK_TRIES {
            match address.try_lock() {
                Ok(()) => {
                    files::keep(ADDRESS, &address).map_err(cannot)?;
                    return address.set_len(0).map_err(cannot).map(|()| Self { dir: dir.clone(), address });
                }
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_PAUSE).await,
                Err(TryLockError::Error(error)) => return Err(cannot(error)),
            }
        }
        Err(format!("{} is up already; see `wardkeep status`, or stop it first", folder.display()))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Where the node keeps its last good releases. Another command is another program, and must not start one of those.
    pub fn releases_of(&self, command: &[String]) -> PathBuf {
        let hash = Sha256::digest(command.join("\0"));
        self.dir.join("releases").join(BASE64_URL_SAFE_NO_PAD.encode(&hash[..9]))
    }

    pub fn links(&self) -> PathBuf {
        self.path(LINKS)
    }

    /// Lets `wardkeep web` make links to a web UI at this address. Earlier ones no longer work.
    pub fn announce_web(&self, address: &str) -> io::Result<()> {
        if self.links().exists() {
            fs::remove_dir_all(self.links())?;
        }
        DirBuilder::new().mode(0o700).create(self.links())?;
        unless_full(fs::write(self.path(WEB), address))
    }

    /// Lets commands in the project's folder find its supervisor.
    pub fn announce(&self, supervisor: &str) -> io::Result<()> {
        // A successor has the address of its predecessor.
        if self.address.metadata()?.len() > 0 {
            return Ok(());
        }
        unless_full((&self.address).write_all(format!("{supervisor}\n").as_bytes()))
    }
}

/// Ignores that the disk is full. `up` has to serve all the same, and its supervisor raises the alarm.
fn unless_full(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
        written => written,
    }
}

/// Whether `wardkeep up` has run in the current folder.
pub fn is_here() -> bool {
    Path::new(FOLDER).is_dir()
}

/// The supervisor of the project that is up in the current folder, or in one above it.
pub fn supervisor() -> Option<String> {
    let of = |folder: &Path| {
        let path = folder.join(FOLDER).join(ADDRESS);
        // In a folder like /tmp, another user could lead our commands to a server of theirs.
        let is_trusted =
            |owner| owner == 0 || owner == nix::unistd::geteuid().as_raw() || owns(owner, folder);
        path.metadata().ok().filter(|it| it.is_file() && is_trusted(it.uid()))?;
        let file = File::open(path).ok()?;
        let is_up = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        io::read_to_string(file).ok().filter(|_| is_up)?.strip_suffix('\n').map(str::to_owned)
    };
    std::env::current_dir().ok()?.ancestors().find_map(of)
}

/// In the container of `up --docker`: the address of its web UI, and the folder for links to that.
pub(crate) fn published_web() -> Option<(String, PathBuf)> {
    let dir = Path::new(IN_CONTAINER).join(FOLDER);
    Some((fs::read_to_string(dir.join(WEB)).ok()?, dir.join(LINKS)))
}

fn owns(user: u32, folder: &Path) -> bool {
    folder.metadata().is_ok_and(|it| it.uid() == user)
}
