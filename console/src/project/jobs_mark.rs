//! A file outside of a project, which says that unfinished jobs may be in its data.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{create_private_dir, short_hash, state_dir};

fn path(folder: &Path) -> Option<PathBuf> {
    Some(state_dir()?.join("projects").join(format!("jobs-{}", short_hash(&folder.to_string_lossy()))))
}

/// Without a folder for state, there is no mark.
pub fn set(folder: &Path, is_set: bool) {
    let Some(path) = path(folder) else { return };
    if is_set {
        let created = create_private_dir(path.parent().unwrap_or(&path));
        _ = created.and_then(|()| fs::write(&path, folder.as_os_str().as_encoded_bytes()));
    } else {
        _ = fs::remove_file(path);
    }
}

/// Fails if the data is gone, although jobs may have waited in it.
pub(super) fn check(folder: &Path, data: &Path) -> Result<(), String> {
    if data.exists() || !path(folder).is_some_and(|mark| mark.exists()) {
        return Ok(());
    }
    let data = data.display();
    Err(format!(
        "{data} is gone, and may have had unfinished jobs; put it back, or to start without them: mkdir -m 700 {data}"
    ))
}
