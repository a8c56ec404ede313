//! How `up` was last started in a project, for `wardkeep down` and `wardkeep run`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use wardkeep_server::whole_file;

use super::{Project, unless_full};

const FILE: &str = "started.json";

/// See the [module](self). Commands of other releases read it, so its fields must stay.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Started {
    /// The process that gets its signals.
    pub pid: i32,
    /// When that began, in the kernel's ticks. A PID alone may be that of another process by now, or of another namespace.
    pub start_time: u64,
    /// A second signal would cut off the work of its programs.
    pub is_stopping: bool,
    /// Set if systemd runs it: the arguments of `systemctl` that stop it.
    pub systemctl: Option<String>,
    /// Its working folder without links, and by its name.
    pub folder: PathBuf,
    pub named_folder: PathBuf,
    /// Its file by its name. `None` if the command line has its ward.
    pub file: Option<PathBuf>,
    /// Where its node stores releases, and the two names by which it finds them.
    pub releases: PathBuf,
    pub node: String,
    pub stored_as: String,
    /// What has gone wrong while its wards stopped, one line for each.
    pub stop_failures: Vec<String>,
}

impl Started {
    /// `None` if `up` has not written it, as on a full disk.
    pub fn read(data: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(data.join(FILE)).ok()?).ok()
    }

    /// # Errors
    /// Fails unless it is written, or the disk is full.
    pub fn write(&self, project: &Project) -> io::Result<()> {
        unless_full(whole_file::replace(
            &project.path(FILE),
            &serde_json::to_vec(self)?,
            whole_file::READABLE,
        ))
    }
}
