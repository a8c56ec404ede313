//! Replaces a file in one step. A reader finds the old or the new content, also after a loss of power.

use std::{
    fs::{File, Permissions},
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{self, Path},
};

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;

/// The mode of a file that all may read, as far as the umask allows.
pub const READABLE: u32 = 0o644;

/// Blocks until the new content is on the disk.
///
/// # Errors
/// Fails if the folder does not exist or cannot be written. The old file then stays.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let path = path::absolute(path)?;
    let folder = path.parent().ok_or(io::ErrorKind::IsADirectory)?;

    let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder)?;
    // The errors of the library's own type would name the temporary file.
    file.as_file_mut().write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    File::open(folder)?.sync_all()
}
