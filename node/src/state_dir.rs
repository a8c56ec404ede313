//! Small files that a node keeps over its restarts. They may hold secrets, so only its user can read them.

use std::{
    env, fmt,
    fs::{self, DirBuilder, File},
    hash::Hasher as _,
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use wardkeep_proto::v1;

use crate::fatal_requests::hasher;

/// A hash that is the same in every release.
pub(crate) fn digest<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let mut hasher = hasher([0, 0]);
    for part in parts {
        hasher.write(part.as_bytes());
        hasher.write(&[0]);
    }
    format!("{:016x}", hasher.finish())
}

/// The folder of a node's files. Several nodes can share one.
#[derive(Clone, Default)]
pub(crate) struct StateDir {
    dir: Option<PathBuf>,
    /// Tells this node from others.
    owner: String,
}

impl StateDir {
    pub(crate) fn new(given: Option<PathBuf>, node: &v1::NodeInfo) -> Self {
        // systemd lists the folders of `StateDirectory=`.
        let of = |name| env::split_paths(&env::var_os(name)?).next().filter(|dir| dir.is_absolute());
        let of_user = || of("XDG_STATE_HOME").or_else(|| Some(env::home_dir()?.join(".local/state")));
        let default =
            || Some(of("STATE_DIRECTORY").or_else(|| Some(of_user()?.join("wardkeep")))?.join("nodes"));
        Self { dir: given.or_else(default), owner: digest([&*node.name, &node.config_file]) }
    }

    pub(crate) fn file(&self, kind: &str, name: &str) -> StateFile {
        StateFile(self.dir.as_ref().map(|dir| dir.join(format!("{kind}-{}", digest([&*self.owner, name])))))
    }
}

/// A file in a [`StateDir`]. `None` if there is no such folder.
#[derive(Clone, Default)]
pub(crate) struct StateFile(Option<PathBuf>);

impl fmt::Display for StateFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_deref().unwrap_or(Path::new("a file")).display().fmt(f)
    }
}

impl StateFile {
    /// `None` if it is missing, or if another user has written it: it may name a command.
    pub(crate) fn read(&self) -> Option<Vec<u8>> {
        let mut file = File::open(self.0.as_ref()?).ok()?;
        let (is_own, mut bytes) =
            (file.metadata().ok()?.uid() == nix::unistd::geteuid().as_raw(), Vec::new());
        (is_own && io::copy(&mut file, &mut bytes).is_ok()).then_some(bytes)
    }

    /// Replaces the file as a whole. The error is one line.
    pub(crate) fn write(&self, bytes: &[u8]) -> Result<(), String> {
        let hint = "set XDG_STATE_HOME to a folder that it can write";
        let path = self.0.as_ref().ok_or_else(|| format!("it has no home folder; {hint}"))?;
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
            let new = path.with_extension("new");
            let _ = fs::remove_file(&new);
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
            file.write_all(bytes)?;
            file.sync_data()?;
            fs::rename(new, path)
        };
        write().map_err(|error: io::Error| format!("cannot write {self}: {error}; {hint}"))
    }

    pub(crate) fn remove(&self) {
        if let Some(Err(error)) = self.0.as_ref().filter(|path| path.exists()).map(fs::remove_file) {
            tracing::warn!("cannot remove {self}: {error}");
        }
    }
}
