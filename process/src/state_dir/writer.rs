//! Writes a node's files on another thread. A busy disk must not hold up the control loop, which heals wards and sends
//! heartbeats.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Condvar},
    thread,
    time::Duration,
};

use tokio::time::Instant;
use wardkeep_proto::sync::Mutex;
use wardkeep_server::whole_file;

/// How long the caller waits for a change. After that, it is finished in the background.
const WRITE_WAIT: Duration = Duration::from_millis(500);

/// What a file is to contain. `None` removes it.
type Content = Option<Vec<u8>>;

#[derive(Default)]
struct Files {
    /// The newest content of each file that is not on disk yet. A thread runs for as long as there is one.
    unwritten: BTreeMap<PathBuf, Content>,
    /// Why the last write of a file has failed.
    failures: BTreeMap<PathBuf, String>,
    /// What those files are to contain, and when a write has last failed.
    to_retry: BTreeMap<PathBuf, Content>,
    failed_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Writer {
    files: Mutex<Files>,
    finished: Condvar,
}

impl Writer {
    /// Changes a file. It does not wait at all if the disk is still busy with an earlier change.
    pub(super) fn change(self: &Arc<Self>, path: &Path, content: Content) {
        let mut files = self.files.lock();
        let was_writing = !files.unwritten.is_empty();
        files.to_retry.remove(path);
        files.unwritten.insert(path.to_owned(), content);
        drop(files);
        if was_writing {
            return;
        }

        let writer = self.clone();
        let thread = thread::Builder::new().name("wardkeep-state".to_owned());
        if thread.spawn(move || writer.write_all(change_on_disk)).is_err() {
            self.write_all(change_on_disk);
        }
        if !self.wait(WRITE_WAIT) {
            tracing::warn!("the disk is slow; deploys and upgrades wait until {} is written", path.display());
        }
    }

    /// Tries failed writes again, if the last one is so long ago. Somebody may have made room on the disk.
    pub(super) fn retry_after(self: &Arc<Self>, pause: Duration) {
        let mut files = self.files.lock();
        if files.failed_at.take_if(|at| at.elapsed() >= pause).is_none() {
            return;
        }
        let failed = std::mem::take(&mut files.to_retry);
        drop(files);
        for (path, content) in failed {
            self.change(&path, content);
        }
    }

    fn write_all(&self, mut write: impl FnMut(&Path, Option<&[u8]>) -> io::Result<()>) {
        let mut files = self.files.lock();
        while let Some((path, content)) = files.unwritten.first_key_value() {
            let path = path.clone();
            let content = content.clone();
            drop(files);
            let written = write(&path, content.as_deref());
            if let Err(error) = &written
                && self.failure(&path).is_none()
            {
                tracing::warn!("cannot write {}: {error}", path.display());
            }

            files = self.files.lock();
            if files.unwritten.get(&path) == Some(&content) {
                files.unwritten.remove(&path);
                if written.is_err() {
                    files.to_retry.insert(path.clone(), content);
                    files.failed_at = Some(Instant::now());
                }
            }
            match written {
                Ok(()) => files.failures.remove(&path),
                Err(error) => files.failures.insert(path, error.to_string()),
            };
        }
        self.finished.notify_all();
    }

    /// Returns whether all changes were finished in time.
    pub(super) fn wait(&self, limit: Duration) -> bool {
        drop(self.finished.wait_timeout_while(self.files.lock(), limit, |files| !files.unwritten.is_empty()));
        !self.is_writing()
    }

    pub(super) fn is_writing(&self) -> bool {
        !self.files.lock().unwritten.is_empty()
    }

    pub(super) fn unwritten(&self, path: &Path) -> Option<Content> {
        self.files.lock().unwritten.get(path).cloned()
    }

    pub(super) fn failure(&self, path: &Path) -> Option<String> {
        self.files.lock().failures.get(path).cloned()
    }
}

fn change_on_disk(path: &Path, content: Option<&[u8]>) -> io::Result<()> {
    let Some(bytes) = content else {
        if path.exists()
            && let Err(error) = fs::remove_file(path)
        {
            tracing::warn!("cannot remove {}: {error}", path.display());
        }
        return Ok(());
    };
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
    whole_file::replace(path, bytes, whole_file::PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_the_changes_during_a_slow_write_the_newest_is_written() {
        let path = Path::new("release");
        for newest in [Some(vec![3]), None] {
            let writer = Arc::new(Writer::default());
            writer.files.lock().unwritten.insert(path.to_owned(), Some(vec![1]));

            let mut written = Vec::new();
            writer.write_all(|_, content| {
                if written.is_empty() {
                    writer.change(path, Some(vec![2]));
                    writer.change(path, newest.clone());
                }
                assert_eq!(writer.unwritten(path), Some(newest.clone()));
                assert!(!writer.wait(Duration::ZERO));
                written.push(content.map(<[u8]>::to_vec));
                Ok(())
            });

            assert_eq!(written, [Some(vec![1]), newest]);
            assert!(!writer.is_writing());
        }
    }

    #[test]
    fn a_failure_is_kept_until_a_write_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("nodes");
        let path = folder.join("release");
        let writer = Arc::new(Writer::default());
        let write = || {
            writer.change(&path, Some(vec![1]));
            assert!(writer.wait(Duration::from_secs(60)));
            writer.failure(&path)
        };

        fs::write(&folder, "not a folder").unwrap();
        assert!(write().is_some());

        fs::remove_file(&folder).unwrap();
        assert_eq!(write(), None);
        assert_eq!(fs::read(&path).unwrap(), [1]);
    }
}
