//! The log of a launched node, `DATA_DIR/NAME.log`.
//!
//! The node writes to the file itself, even after this supervisor has ended. So the file is never replaced:
//! when it gets too long, its content is copied to `NAME.log.1`, and the file is emptied.

use std::{
    fs::{File, OpenOptions},
    io::{self, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    time::Duration,
};

/// Maximum size of a log in bytes. `NAME.log.1` keeps as many.
pub(crate) const MAX_BYTES: u64 = 16 << 20;

/// Interval at which the sizes of the logs are checked.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

fn path(dir: &Path, node: &str) -> PathBuf {
    dir.join(format!("{node}.log"))
}

/// Opens a node's log so that the node can append to it.
///
/// # Errors
/// Fails if the file cannot be opened.
pub(crate) fn open(dir: &Path, node: &str) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path(dir, node))
}

/// If a log is longer than `most` bytes, copies its last `most` bytes to `NAME.log.1` and empties it. Returns
/// whether it did.
///
/// # Errors
/// Fails if there is no log, or no room for the copy. In the second case the log is emptied all the same,
/// because otherwise it would fill the disk.
pub(crate) fn rotate(dir: &Path, node: &str, most: u64) -> io::Result<bool> {
    let path = path(dir, node);
    let mut log = OpenOptions::new().read(true).write(true).open(&path)?;
    let length = log.metadata()?.len();
    if length <= most {
        return Ok(false);
    }
    log.seek(SeekFrom::Start(length - most))?;
    let kept = path.with_file_name(format!("{node}.log.1"));
    // Copy up to the end of the file, which may have grown. What the node writes between the copy and
    // `set_len` is lost.
    let copied = File::create(&kept).and_then(|mut old| io::copy(&mut log, &mut old));
    log.set_len(0)?;
    copied.map(|_| true)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_long_log_is_rotated_under_the_node_that_writes_it() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        // Like a node, open the log only once.
        let mut node = open(dir.path(), "n").unwrap();
        node.write_all(b"0123456789").unwrap();
        assert!(!rotate(dir.path(), "n", 10).unwrap());
        node.write_all(b"abc").unwrap();
        assert!(rotate(dir.path(), "n", 10).unwrap());
        node.write_all(b"next").unwrap();
        assert_eq!((read("n.log.1").as_str(), read("n.log").as_str()), ("3456789abc", "next"));
        node.write_all(b", and more than ten").unwrap();
        assert!(rotate(dir.path(), "n", 10).unwrap());
        assert_eq!((read("n.log.1").as_str(), read("n.log").as_str()), ("e than ten", ""));
        assert!(rotate(dir.path(), "unknown", 10).is_err());
    }
}
