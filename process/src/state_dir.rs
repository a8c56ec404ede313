//! Small files that a node keeps over its restarts. They may hold secrets, so only its user can read them.

mod writer;

use std::{
    env, fmt,
    fs::File,
    hash::Hasher as _,
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use siphasher::sip::SipHasher24;

use self::writer::Writer;

/// Shorter than `WatchdogSec` of the systemd units.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Other processes and stored releases depend on these hashes.
pub fn hasher([first, second]: [u64; 2]) -> SipHasher24 {
    SipHasher24::new_with_keys(first, second)
}

/// A hash that is the same in every release.
pub fn digest<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let mut hasher = hasher([0, 0]);
    for part in parts {
        hasher.write(part.as_bytes());
        hasher.write(&[0]);
    }
    format!("{:016x}", hasher.finish())
}

fn default_dir() -> Option<PathBuf> {
    // systemd lists the folders of `StateDirectory=`.
    let of = |name| env::split_paths(&env::var_os(name)?).next().filter(|dir| dir.is_absolute());
    let of_user = || of("XDG_STATE_HOME").or_else(|| Some(env::home_dir()?.join(".local/state")));
    Some(of("STATE_DIRECTORY").or_else(|| Some(of_user()?.join("wardkeep")))?.join("nodes"))
}

/// Whether a folder can be written or created.
fn is_writable(dir: &Path) -> bool {
    dir.ancestors()
        .find(|it| it.exists())
        .is_some_and(|it| nix::unistd::access(it, nix::unistd::AccessFlags::W_OK).is_ok())
}

/// The folder of a node's files. Several nodes can share one.
#[derive(Clone, Default)]
pub struct StateDir {
    dir: Option<PathBuf>,
    /// Set if `dir` is in a project's folder, which may be served, copied or committed: the place for variables.
    outside: Option<PathBuf>,
    /// Tells this node from others.
    owner: String,
    writer: Arc<Writer>,
}

impl StateDir {
    pub fn new(given: Option<PathBuf>, node: &str, config_file: &str) -> Self {
        Self {
            dir: given.or_else(default_dir),
            outside: None,
            owner: digest([node, config_file]),
            writer: Arc::default(),
        }
    }

    /// Keeps variables in the user's own folder for state.
    pub fn in_project(self) -> Self {
        Self { outside: default_dir().filter(|dir| is_writable(dir)), ..self }
    }

    /// The place for the variables that belong to this file. `None`: they stay in it.
    pub fn file_for_variables(&self, of: &StateFile) -> Option<StateFile> {
        let name = format!("variables-{}", digest([of.path.as_ref()?.to_str()?]));
        Some(of.at(self.outside.as_ref()?.join(name)))
    }

    /// What tells this node from others, also after a restart.
    pub fn owner(&self) -> &str {
        &self.owner
    }

    pub fn file(&self, kind: &str, name: &str) -> StateFile {
        let path = self.dir.as_ref().map(|dir| dir.join(format!("{kind}-{}", digest([&*self.owner, name]))));
        StateFile { path, writer: self.writer.clone() }
    }

    /// Whether a change is still waiting for the disk.
    pub fn is_writing(&self) -> bool {
        self.writer.is_writing()
    }

    pub fn retry_failed_writes(&self) {
        self.writer.retry_after(Duration::from_secs(5));
    }

    /// Blocks until all changes are on disk, because the node ends.
    pub fn flush(&self) {
        self.writer.retry_after(Duration::ZERO);
        if !self.writer.wait(FLUSH_TIMEOUT) {
            tracing::warn!(
                "the disk does not answer, so the node may forget the last change to its releases"
            );
        }
    }
}

/// A file in a [`StateDir`].
#[derive(Clone, Default)]
pub struct StateFile {
    /// `None` if there is no such folder.
    path: Option<PathBuf>,
    writer: Arc<Writer>,
}

impl fmt::Display for StateFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.as_deref().unwrap_or(Path::new("a file")).display().fmt(f)
    }
}

impl StateFile {
    /// Another file of the same node.
    pub(crate) fn at(&self, path: PathBuf) -> Self {
        Self { path: Some(path), writer: self.writer.clone() }
    }

    /// `None` if it is missing, or if another user has written it: it may name a command.
    pub fn read(&self) -> Option<Vec<u8>> {
        let path = self.path.as_ref()?;
        if let Some(content) = self.writer.unwritten(path) {
            return content;
        }
        let mut file = File::open(path).ok()?;
        let (is_own, mut bytes) =
            (file.metadata().ok()?.uid() == nix::unistd::geteuid().as_raw(), Vec::new());
        (is_own && io::copy(&mut file, &mut bytes).is_ok()).then_some(bytes)
    }

    pub fn exists(&self) -> bool {
        self.path.as_ref().is_some_and(|path| path.exists())
    }

    /// Replaces the file as a whole. On a slow disk, it returns before that is done.
    pub fn write(&self, bytes: &[u8]) {
        if let Some(path) = &self.path {
            self.writer.change(path, Some(bytes.to_vec()));
        }
    }

    /// Why the file cannot be written, in one line.
    pub fn failure(&self) -> Option<String> {
        let why = match &self.path {
            Some(path) => format!("cannot write {self}: {}", self.writer.failure(path)?),
            None => "it has no home folder".to_owned(),
        };
        Some(format!("{why}; make room, or set XDG_STATE_HOME to a folder that it can write"))
    }

    pub(crate) fn remove(&self) {
        if let Some(path) = &self.path {
            self.writer.change(path, None);
        }
    }
}
