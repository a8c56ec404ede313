//! How much room a disk has.

use std::path::Path;

use nix::sys::statvfs::statvfs;

/// With less than this, SQLite may be unable to open its files.
const FULL_BELOW: u64 = 1 << 20;

/// Whether the disk of this folder has less than so many bytes left.
pub(crate) fn has_less_than(bytes: u64, dir: &Path) -> bool {
    // Some file systems have no size.
    statvfs(dir).is_ok_and(|disk| {
        disk.blocks() > 0
            && u128::from(disk.blocks_available()) * u128::from(disk.fragment_size()) < bytes.into()
    })
}

/// Whether the disk of this folder is so full that any write may fail.
pub(crate) fn is_full(dir: &Path) -> bool {
    has_less_than(FULL_BELOW, dir)
}
