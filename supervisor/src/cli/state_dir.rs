//! Small files that one run of the command leaves for a later one, in `$XDG_STATE_HOME/wardkeep` or
//! `~/.local/state/wardkeep`. Commands work without them, so failures are not reported.

use std::{
    fs::{self, File},
    path::PathBuf,
    time::Duration,
};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use sha2::{Digest as _, Sha256};
use wardkeep_console::project::{create_private_dir, state_dir};

/// Older files are removed.
const KEPT: Duration = Duration::from_hours(30 * 24);

/// Opens the file of this kind for a key, or creates it.
pub(crate) fn open(kind: &str, key: &str) -> Option<(PathBuf, File)> {
    let dir = state_dir()?;
    create_private_dir(&dir).ok()?;
    for entry in fs::read_dir(&dir).ok()?.flatten() {
        let modified = entry.metadata().and_then(|it| it.modified());
        if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > KEPT)) {
            let _ = fs::remove_file(entry.path());
        }
    }
    let path = dir.join(format!("{kind}-{}", BASE64_URL_SAFE_NO_PAD.encode(&Sha256::digest(key)[..18])));
    let file = File::options().read(true).write(true).create(true).truncate(false).open(&path).ok()?;
    Some((path, file))
}
