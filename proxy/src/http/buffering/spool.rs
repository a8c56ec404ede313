//! A queue of bytes in a temporary file, within the bounds of the whole process.

use std::{
    env,
    fs::{File, Permissions},
    io,
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, Once},
    time::Duration,
};

use bytes::Bytes;
use nix::sys::statvfs::fstatvfs;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::spawn_blocking,
    time::timeout,
};
use wardkeep_server::open_files::spare_reserve;

/// What all files may hold together, in bytes.
static DISK: Semaphore = Semaphore::const_new(MAX_DISK_BYTES);
const MAX_DISK_BYTES: usize = 500 << 20;

/// This much of the disk is left to others, or a tenth of a small one.
const LEAST_FREE_BYTES: u64 = 256 << 20;

/// The threads that may wait for the disk.
static THREADS: Semaphore = Semaphore::const_new(4);

/// A disk that takes longer to write counts as full.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// As long as a caller may take for its next bytes.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Each slow download has about two such parts in memory.
const READ_BYTES: u64 = 32 << 10;

/// Not `/tmp` if that can be helped, because it is often in memory.
static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
    let on_disk = Path::new("/var/tmp");
    if env::var_os("TMPDIR").is_none() && tempfile::tempfile_in(on_disk).is_ok() {
        on_disk.into()
    } else {
        env::temp_dir()
    }
});

/// The file has no name, so nobody else can open it, and it vanishes with this or with the process.
#[derive(Default)]
pub(super) struct Spool {
    file: Option<Arc<File>>,
    written: u64,
    read: u64,
    share: Option<SemaphorePermit<'static>>,
    room: Room,
}

#[derive(Clone, Copy, Default)]
enum Room {
    #[default]
    Growing,
    /// The file keeps this size, and new bytes take the place of those that have been read.
    Ring(u64),
    /// The same after a write has failed. That may still take place, so no other follows.
    Broken(u64),
}

impl Spool {
    /// Returns false, and adds nothing, if a bound is reached or the disk fails.
    pub(super) async fn push(&mut self, bytes: &Bytes) -> bool {
        let is_stored =
            matches!(self.room, Room::Growing) && self.append(bytes).await || self.overwrite(bytes).await;
        if is_stored {
            self.written += bytes.len() as u64;
        }
        is_stored
    }

    async fn append(&mut self, bytes: &Bytes) -> bool {
        let Ok(share) = DISK.try_acquire_many(u32::try_from(bytes.len()).unwrap_or(u32::MAX)) else {
            self.room = Room::Ring(self.written);
            return false;
        };
        let file = self.file.clone();
        let offset = self.written;
        let bytes = bytes.clone();
        match on_thread(WRITE_TIMEOUT, move || write(file, &bytes, offset)).await {
            Ok(file) => self.file = Some(file),
            Err(error) => {
                static WARNING: Once = Once::new();
                WARNING.call_once(|| {
                    tracing::warn!("cannot buffer a slow body, so it holds a worker: {error}; set TMPDIR to a folder with room"
                    );
                });
                self.room = Room::Ring(self.written);
                return false;
            }
        }

        match &mut self.share {
            Some(known) => known.merge(share),
            None => self.share = Some(share),
        }
        true
    }

    async fn overwrite(&mut self, bytes: &Bytes) -> bool {
        let (Room::Ring(size), Some(file)) = (self.room, self.file.clone()) else { return false };
        if self.written - self.read + bytes.len() as u64 > size || size == 0 {
            return false;
        }
        let offset = self.written % size;
        let bytes = bytes.clone();
        let write = move || {
            let (at_end, at_start) = bytes.split_at(bytes.len().min((size - offset) as usize));
            file.write_all_at(at_end, offset)?;
            file.write_all_at(at_start, 0)
        };
        let is_written = on_thread(WRITE_TIMEOUT, write).await.is_ok();
        if !is_written {
            self.room = Room::Broken(size);
        }
        is_written
    }

    pub(super) fn is_empty(&self) -> bool {
        self.read == self.written
    }

    /// The oldest bytes. `None` if there are none.
    pub(super) async fn pop(&mut self) -> Option<io::Result<Bytes>> {
        if self.is_empty() {
            return None;
        }
        let (Room::Ring(size) | Room::Broken(size)) = self.room else {
            return self.read_at(self.read, u64::MAX).await;
        };
        self.read_at(self.read % size, size - self.read % size).await
    }

    async fn read_at(&mut self, offset: u64, most: u64) -> Option<io::Result<Bytes>> {
        let length = READ_BYTES.min(self.written - self.read).min(most);
        let file = self.file.clone()?;
        self.read += length;

        let read = move || {
            let mut bytes = vec![0; length as usize];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes.into())
        };
        Some(on_thread(READ_TIMEOUT, read).await)
    }
}

fn write(file: Option<Arc<File>>, bytes: &[u8], offset: u64) -> io::Result<Arc<File>> {
    let file = match file {
        Some(file) => file,
        None => {
            let file = spare_reserve(tempfile::tempfile_in(&*FOLDER)?)?;
            file.set_permissions(Permissions::from_mode(0o600))?;
            Arc::new(file)
        }
    };
    let disk = fstatvfs(&*file)?;
    let bytes_of = |blocks: u64| blocks * disk.fragment_size();
    if bytes_of(disk.blocks_available()) < LEAST_FREE_BYTES.min(bytes_of(disk.blocks()) / 10) {
        return Err(io::Error::other(format!("{} is nearly full", FOLDER.display())));
    }
    file.write_all_at(bytes, offset)?;
    Ok(file)
}

async fn on_thread<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let done = async {
        let turn = THREADS.acquire().await;
        spawn_blocking(move || (work(), turn).0).await?
    };
    timeout(limit, done).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_spool_that_cannot_grow_reuses_what_has_been_read() {
        let mut spool = Spool::default();
        assert!(spool.push(&Bytes::from_static(b"0123456")).await);
        spool.room = Room::Ring(7);
        assert!(!spool.push(&Bytes::from_static(b"a")).await);
        assert_eq!(spool.pop().await.unwrap().unwrap(), "0123456");

        for text in ["abcde", "fghij", "klmnopq"] {
            assert!(spool.push(&Bytes::from(text)).await);
            let mut read = Vec::new();
            while let Some(part) = spool.pop().await {
                read.extend(part.unwrap());
            }
            assert_eq!(read, text.as_bytes());
        }
    }
}
