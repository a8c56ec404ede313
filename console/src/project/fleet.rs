//! Which project the certificate authority of a machine belongs to. Another project must not take over that one's machines.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::SystemTime,
};

use wardkeep_tls::{Credentials, authority::AuthorityFile, has_certificate};

use super::{FOLDER, JOINED, NODE_CERTIFICATE, links, short_hash};

/// A link beside the authority, which leads to the data of its project. If that is gone, the next project takes its place.
pub const OWNER: &str = "project";

/// Where the data of a project is, or will be.
pub fn data_of(folder: &Path) -> PathBuf {
    let data = links::remembered(folder).unwrap_or_else(|| folder.join(FOLDER));
    data.canonicalize().unwrap_or_else(|_| folder.canonicalize().unwrap_or_default().join(FOLDER))
}

/// Set if the authority in `tls_dir` is another project's: the folder in which this one has its own, or none.
pub fn own_tls_dir(tls_dir: &Path, data: &Path) -> Option<PathBuf> {
    let authority = AuthorityFile::of(tls_dir);
    if !authority.exists() || has_certificate(&data.join(JOINED)) {
        return None;
    }
    let is_foreign = match fs::read_link(tls_dir.join(OWNER)) {
        Ok(owner) => owner != data && owner.exists(),
        // Without the link, it is the project whose node has the latest certificate.
        Err(_) => {
            let authority = authority.read().ok()?;
            let own = Credentials::open(data.join(NODE_CERTIFICATE)).ok().map(|it| it.details().until);
            authority.has_up() && !authority.members(SystemTime::now()).any(|(_, it)| Some(it.until) == own)
        }
    };
    is_foreign.then(|| tls_dir.join("projects").join(short_hash(&data.to_string_lossy())))
}

/// Makes the authority in `tls_dir` that of this project. If the folder cannot be written, the certificates tell.
pub fn claim(tls_dir: &Path, data: &Path) {
    let link = tls_dir.join(OWNER);
    if AuthorityFile::of(tls_dir).exists() && fs::read_link(&link).ok().as_deref() != Some(data) {
        _ = fs::remove_file(&link);
        _ = symlink(data, link);
    }
}

/// After an authority has been restored: gives it to the next project that starts, unless one has it.
pub fn offer(tls_dir: &Path) {
    _ = symlink("/nonexistent/.wardkeep", tls_dir.join(OWNER));
}
