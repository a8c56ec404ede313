//! The folder `.wardkeep` of a project that `wardkeep up` runs: its data, and how other commands find it.

pub mod fleet;
pub mod jobs_mark;
mod links;
pub mod started;

use std::{
    env,
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, Write as _},
    os::{
        fd::AsRawFd as _,
        unix::fs::{DirBuilderExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use nix::{sys::statvfs::fstatvfs, unistd::geteuid};
use sha2::{Digest as _, Sha256};
use wardkeep_server::upgrade::files;
use wardkeep_tls::has_certificate;

pub use self::links::current_dir;

pub const FOLDER: &str = ".wardkeep";
const FILE: &str = "wardkeep.toml";

/// Has the address of the supervisor. It counts only while it is locked, so a process that was killed leaves nothing behind.
const ADDRESS: &str = "up";

/// The folder of `up --docker`. It is the volume of our image.
pub const IN_CONTAINER: &str = "/data";

/// Has the address at which the web UI of `up --docker` is published. Empty: it is not.
const WEB: &str = "web";

/// Has a file for each link to that web UI that has not been used yet.
const LINKS: &str = "links";

/// Has the certificate of the node of a machine that has joined the fleet of another one.
const JOINED: &str = "joined";

/// Has the lines with which `up` has told of new defaults. It is empty in a project that never had others.
pub const CHANGED_DEFAULTS: &str = "changed-defaults";

/// Has the certificate of the node of a first machine.
pub const NODE_CERTIFICATE: &str = "tls";

/// Has the certificate of the supervisor of such a machine, if that stands by.
const STANDBY: &str = "standby";

/// Other commands lock the file for a moment to see whether it is free.
const LOCK_TRIES: usize = 10;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// A project that is up, until this is dropped.
pub struct Project {
    /// As the user has named it.
    folder: PathBuf,
    /// Its data, without links, which may move.
    dir: PathBuf,
    address: File,
    /// What the user should know about the place of the data.
    pub notices: Vec<String>,
}

impl Project {
    /// # Errors
    /// Says in one line why not, such as that the project is up already.
    pub async fn open(folder: &Path) -> Result<Self, String> {
        let mut project = match files::take_named(ADDRESS) {
            Some(inherited) => Self::of_lock(folder, inherited.into())
                .map_err(|error| format!("cannot find the data of {}: {error}", folder.display()))?,
            None => Self::lock(folder).await?,
        };
        project.notices.extend(links::remember(folder, &project.dir));
        Ok(project)
    }

    /// The data is where the locked file is, wherever the project's name leads by now.
    fn of_lock(folder: &Path, address: File) -> io::Result<Self> {
        let mut dir = fs::canonicalize(format!("/proc/self/fd/{}", address.as_raw_fd()))?;
        dir.pop();
        files::keep(ADDRESS, &address)?;
        Ok(Self { folder: folder.to_owned(), dir, address, notices: Vec::new() })
    }

    async fn lock(folder: &Path) -> Result<Self, String> {
        let (dir, notice) = links::choose(folder)?;
        jobs_mark::check(folder, &dir)?;
        let cannot = |error: io::Error| {
            format!(
                "cannot keep data in {}: {error}; run it in a folder to which you can write",
                dir.display()
            )
        };
        create_private_dir(&dir).map_err(cannot)?;
        let ignore = dir.join(".gitignore");
        if !ignore.metadata().is_ok_and(|file| file.len() > 0) {
            unless_full(fs::write(ignore, "*\n")).map_err(cannot)?;
        }

        let address = File::options().create(true).append(true).open(dir.join(ADDRESS)).map_err(cannot)?;
        for _ in 0..LOCK_TRIES {
            match address.try_lock() {
                Ok(()) => {
                    address.set_len(0).map_err(cannot)?;
                    return Ok(Self {
                        notices: Vec::from_iter(notice),
                        ..Self::of_lock(folder, address).map_err(cannot)?
                    });
                }
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_PAUSE).await,
                Err(TryLockError::Error(error)) => return Err(cannot(error)),
            }
        }
        Err(format!("{} is up already; see `wardkeep status`, or stop it first", folder.display()))
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Where the node keeps its last good releases. Another command is another program, and must not start one of those.
    pub fn releases_of(&self, command: &[String]) -> PathBuf {
        self.dir.join("releases").join(short_hash(&command.join("\0")))
    }

    /// Where the name of a file led when it was first used here. Now it leads to `file`. A node stores its releases by that path.
    pub fn first_target(&self, name: &Path, file: &Path) -> PathBuf {
        let link = self.dir.join(format!("file-{}", short_hash(&name.to_string_lossy())));
        if name != file {
            // It fails if the link exists.
            _ = std::os::unix::fs::symlink(file, &link);
        }
        fs::read_link(link).unwrap_or_else(|_| file.to_owned())
    }

    pub fn joined_dir(&self) -> PathBuf {
        self.path(JOINED)
    }

    pub fn standby_dir(&self) -> PathBuf {
        self.path(STANDBY)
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

/// Creates a folder and those above it, for the own user only.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn short_hash(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(&Sha256::digest(text)[..9])
}

/// `$XDG_STATE_HOME/wardkeep`, or `~/.local/state/wardkeep`.
pub fn state_dir() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    Some(state.or_else(|| Some(env::home_dir()?.join(".local/state")))?.join("wardkeep"))
}

/// The project in which a command is typed.
#[derive(Clone, Debug)]
pub enum Found {
    /// With the address of its supervisor.
    Up(String),
    /// `up` has run in this folder. Whatever answers at the default address belongs to somebody else.
    Down(PathBuf),
    /// This folder only has the file, which `serve node` may be using.
    NeverUp(PathBuf),
}

/// Like [`Project::joined_dir`], for a project that need not be open.
pub fn joined_dir(folder: &Path) -> PathBuf {
    links::remembered(folder).unwrap_or_else(|| folder.join(FOLDER)).join(JOINED)
}

/// The folder with the certificate of the project that is up here, if its machine has joined the fleet of another one.
pub(crate) fn own_certificate() -> Option<PathBuf> {
    let (Found::Up(_), Some(data)) = find_with_data()? else { return None };
    [STANDBY, JOINED].map(|name| data.dir.join(name)).into_iter().find(|dir| has_certificate(dir))
}

/// The project of the current folder, or of the nearest one above it.
pub fn find() -> Option<Found> {
    Some(find_with_data()?.0)
}

/// The data of a project.
pub struct Data {
    pub dir: PathBuf,
    /// An `up` has it. That may still be starting.
    pub is_in_use: bool,
}

/// Also returns its data, if `up` has run there.
pub fn find_with_data() -> Option<(Found, Option<Data>)> {
    let named = current_dir()?;
    let real = env::current_dir().ok()?;
    for folder in real.ancestors() {
        let name =
            named.ancestors().find(|it| it.canonicalize().is_ok_and(|it| it == folder)).unwrap_or(folder);
        let link = links::moved_from(folder);
        let places = [Some(folder.join(FOLDER)), links::remembered(link.as_deref().unwrap_or(name))];
        let files = Vec::from_iter(
            places.iter().flatten().filter_map(|data| Some((data, open_address(data, folder)?))),
        );

        if let Some((data, file)) =
            files.iter().find(|(_, it)| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
        {
            let data = Some(Data { dir: data.to_path_buf(), is_in_use: true });
            return match io::read_to_string(file).unwrap_or_default().strip_suffix('\n') {
                Some(address) => Some((Found::Up(address.to_owned()), data)),
                // It could not write its address, and `status` has to tell of the disk.
                None if fstatvfs(file).is_ok_and(|disk| disk.blocks_available() == 0) => None,
                None => Some((Found::Down(name.to_owned()), data)),
            };
        }
        if let Some((data, _)) = files.last() {
            let data = Data { dir: data.to_path_buf(), is_in_use: false };
            return Some((Found::Down(name.to_owned()), Some(data)));
        }
        // `up --docker` keeps its data apart from its file.
        if folder.join(FILE).is_file() && !Path::new(IN_CONTAINER).join(FOLDER).is_dir() {
            return Some((Found::NeverUp(name.to_owned()), None));
        }
    }
    None
}

fn open_address(data: &Path, folder: &Path) -> Option<File> {
    let path = data.join(ADDRESS);
    path.metadata().ok().filter(|it| it.is_file() && is_trusted(it.uid(), folder))?;
    File::open(path).ok()
}

/// The supervisor of the project that is up in the current folder, or in one above it.
pub fn supervisor() -> Option<String> {
    match find()? {
        Found::Up(address) => Some(address),
        Found::Down(_) | Found::NeverUp(_) => None,
    }
}

/// In the container of `up --docker`: the address of its web UI, and the folder for links to that.
pub(crate) fn published_web() -> Option<(String, PathBuf)> {
    let dir = Path::new(IN_CONTAINER).join(FOLDER);
    Some((fs::read_to_string(dir.join(WEB)).ok()?, dir.join(LINKS)))
}

/// In a folder like /tmp, another user could lead our commands to a server of theirs.
fn is_trusted(owner: u32, folder: &Path) -> bool {
    owner == 0 || owner == geteuid().as_raw() || folder.metadata().is_ok_and(|it| it.uid() == owner)
}
