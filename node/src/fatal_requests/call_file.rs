//! A memory-mapped file with the requests in progress. The kernel keeps what was written to it, however the process
//! dies.
//!
//! It also has the hashes of requests that have ended lately. If an equal request has ended well in the same process,
//! one that was in progress when the process died is not to blame. Otherwise requests that come all the time would be
//! in progress at every death.
//!
//! A second table has the requests that have succeeded. The next process takes it over. Each entry is mixed with the
//! hash of its release, so a new release finds none.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::{self, Read as _, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use memmap2::MmapMut;
use nix::fcntl::OFlag;
use uuid::Uuid;
use wardkeep_proto::{prefix, v1};

/// The file begins with the boot ID of its process.
const BOOT: usize = 16;

/// Number of hashes of requests that have ended. Each has a fixed place, which it shares with others.
const ENDED: usize = 16_384;

/// Most requests in progress. Further ones are not noted.
const SLOTS: usize = 1_024;

const SLOTS_AT: usize = BOOT + ENDED * size_of::<u64>();

const SLOT: usize = 128;

/// A slot has the hash, the ward, its incarnation, the length of the method's name, and the name. A hash of 0 means
/// that the slot is free.
const NAME_AT: usize = 21;

/// For each slot: the stamp of its request, and the hash of its release. Files of earlier releases end before this.
const ORIGINS_AT: usize = SLOTS_AT + SLOTS * SLOT;

const ORIGIN: usize = 16;

/// The table of requests that have succeeded. It has [`ENDED`] places, too.
const SUCCEEDED_AT: usize = ORIGINS_AT + SLOTS * ORIGIN;

const LENGTH: usize = SUCCEEDED_AT + ENDED * size_of::<u64>();

/// A request, and under which conditions a ward has begun to work on it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamped {
    pub(crate) hash: u64,
    /// See [`v1::RequestRules::stamp`].
    pub(crate) stamp: u64,
    pub(crate) release: u64,
}

/// A run of a ward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) ward: u32,
    pub(crate) incarnation: u64,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct CallFile {
    map: MmapMut,
    free: Vec<u16>,
    path: PathBuf,
    /// Keeps the file locked.
    _file: File,
}

impl CallFile {
    /// Opens the file for this process, and reads what the last one has left.
    ///
    /// # Errors
    /// Fails if another process uses the file, or if it cannot be written.
    pub(crate) fn open(path: &Path, boot: Uuid) -> io::Result<(Self, Option<v1::DeadProcess>)> {
        // Other users can write to the directory. A link must not lead to another file of ours.
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .custom_flags(OFlag::O_NOFOLLOW.bits());
        let mut file = options.open(path)?;
        let found = file.metadata()?;
        if found.uid() != nix::unistd::geteuid().as_raw() || !found.is_file() || found.nlink() != 1 {
            return Err(io::Error::other(format!("{} is not a file of this program", path.display())));
        }
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other(format!("another process uses {}", path.display())));
            }
            locked => locked?,
        }
        let mut left = Vec::new();
        file.read_to_end(&mut left)?;
        let died = dead_process(&left);
        // Written, so that the file has its space on the disk: a mapped file that cannot get any kills the process.
        file.set_len(0)?;
        io::Seek::rewind(&mut file)?;
        let mut content = vec![0; LENGTH];
        if let Some(succeeded) = left.get(SUCCEEDED_AT..LENGTH) {
            content[SUCCEEDED_AT..].copy_from_slice(succeeded);
        }
        file.write_all(&content)?;
        // SAFETY: No other process changes the file, because only processes of this user can open it, and they lock it
        // first. Whoever cuts it off all the same could also kill this process.
        #[expect(unsafe_code, reason = "only the kernel keeps what a dead process has written")]
        let mut map = unsafe { MmapMut::map_mut(&file)? };
        map[..BOOT].copy_from_slice(boot.as_bytes());
        // The first slots are used first, so that little memory is touched.
        let free = (0..SLOTS as u16).rev().collect();
        Ok((Self { map, free, path: path.to_owned(), _file: file }, died))
    }

    /// Notes a request in progress. `None` if there are too many.
    pub(crate) fn note(&mut self, method: &str, request: Stamped, run: Run) -> Option<u16> {
        let number = self.free.pop()?;
        let origin = &mut self.map[origin_at(number)..][..ORIGIN];
        origin[..8].copy_from_slice(&request.stamp.to_le_bytes());
        origin[8..].copy_from_slice(&request.release.to_le_bytes());
        let name = prefix(method, SLOT - NAME_AT);
        let slot = &mut self.map[at(number)..][..SLOT];
        slot[8..12].copy_from_slice(&run.ward.to_le_bytes());
        slot[12..20].copy_from_slice(&run.incarnation.to_le_bytes());
        slot[20] = name.len() as u8;
        slot[NAME_AT..][..name.len()].copy_from_slice(name.as_bytes());
        slot[..8].copy_from_slice(&request.hash.to_le_bytes());
        Some(number)
    }

    /// A request has ended, and the process has survived it.
    pub(crate) fn ended(&mut self, number: u16, hash: u64) {
        self.free.push(number);
        let slot = &mut self.map[at(number)..][..8];
        // Otherwise its ward was cut off while it worked on the request.
        if *slot == hash.to_le_bytes() {
            slot.fill(0);
            self.map[ended_at(hash)..][..8].copy_from_slice(&hash.to_le_bytes());
        }
    }

    pub(crate) fn succeeded(&mut self, request: Stamped) {
        let entry = request.hash ^ request.release;
        self.map[succeeded_at(request.hash)..][..8].copy_from_slice(&entry.to_le_bytes());
    }

    pub(crate) fn has_succeeded(&self, hash: u64, release: u64) -> bool {
        has_succeeded(&self.map, hash, release)
    }

    /// Returns the requests that this run of a ward is working on, and forgets them.
    pub(crate) fn unfinished(&mut self, run: Run) -> Vec<v1::RequestId> {
        let of_run = |number: &u16| run_of(&self.map[at(*number)..][..SLOT]) == run;
        let numbers: Vec<_> = (0..SLOTS as u16).filter(of_run).collect();
        numbers.into_iter().filter_map(|number| self.cut_off(number)).collect()
    }

    /// Forgets a request whose process or ward has died, and returns it.
    pub(crate) fn cut_off(&mut self, number: u16) -> Option<v1::RequestId> {
        let request = read(&self.map, number)?;
        self.map[at(number)..][..8].fill(0);
        // From now on, only requests that end after this death count as harmless.
        if was_harmless(&request) {
            self.map[ended_at(request.hash)..][..8].fill(0);
        }
        Some(request)
    }
}

pub(crate) fn was_harmless(request: &v1::RequestId) -> bool {
    request.history.is_some_and(|history| history.was_harmless)
}

impl Drop for CallFile {
    /// The process ends in order. If it dies, this does not run.
    fn drop(&mut self) {
        // The file may be gone already.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Where a slot begins.
fn at(number: u16) -> usize {
    SLOTS_AT + usize::from(number) * SLOT
}

fn origin_at(number: u16) -> usize {
    ORIGINS_AT + usize::from(number) * ORIGIN
}

fn succeeded_at(hash: u64) -> usize {
    SUCCEEDED_AT + (hash % ENDED as u64) as usize * 8
}

fn has_succeeded(file: &[u8], hash: u64, release: u64) -> bool {
    number_at(file, succeeded_at(hash)) == Some(hash ^ release)
}

fn number_at(file: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*file.get(at..)?.first_chunk()?))
}

/// Where the hash of a request is once it has ended.
fn ended_at(hash: u64) -> usize {
    BOOT + (hash % ENDED as u64) as usize * 8
}

fn run_of(slot: &[u8]) -> Run {
    Run {
        ward: u32::from_le_bytes(slot[8..].first_chunk().copied().unwrap_or_default()),
        incarnation: u64::from_le_bytes(slot[12..].first_chunk().copied().unwrap_or_default()),
    }
}

/// The request in a slot. `None` if there is none, or if it was not completely written.
fn read(file: &[u8], number: u16) -> Option<v1::RequestId> {
    let slot = file.get(at(number)..)?.get(..SLOT)?;
    let hash = number_at(slot, 0).filter(|hash| *hash != 0)?;
    let name = slot.get(NAME_AT..NAME_AT + usize::from(slot[20]))?;
    let method = str::from_utf8(name).ok().filter(|method| method.starts_with('/'))?.to_owned();
    let release = number_at(file, origin_at(number) + 8);
    let history = v1::RequestHistory {
        stamp: number_at(file, origin_at(number)).unwrap_or_default(),
        has_succeeded: release.is_some_and(|release| has_succeeded(file, hash, release)),
        was_harmless: number_at(file, ended_at(hash)) == Some(hash),
    };
    Some(v1::RequestId { method, hash, history: Some(history) })
}

/// What the file says about the process that wrote it. `None` if it was not working on anything.
fn dead_process(left: &[u8]) -> Option<v1::DeadProcess> {
    let boot = Uuid::from_slice(left.get(..BOOT)?).ok()?;
    let in_progress: Vec<_> = (0..SLOTS as u16).filter_map(|number| read(left, number)).collect();
    if in_progress.is_empty() {
        return None;
    }
    let (harmless_requests, requests) = in_progress.into_iter().partition(was_harmless);
    Some(v1::DeadProcess { boot_id: boot.to_string(), requests, harmless_requests })
}
