//! A memory-mapped file with the requests in progress. The kernel keeps what was written to it, however the process
//! dies.
//!
//! It also has the hashes of requests that have ended lately. If an equal request has ended well in the same process,
//! one that was in progress when the process died is not to blame. Otherwise requests that come all the time would be
//! in progress at every death.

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
        file.write_all(&vec![0; SLOTS_AT + SLOTS * SLOT])?;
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
    pub(crate) fn note(&mut self, method: &str, hash: u64, run: Run) -> Option<u16> {
        let number = self.free.pop()?;
        let name = prefix(method, SLOT - NAME_AT);
        let slot = &mut self.map[at(number)..][..SLOT];
        slot[8..12].copy_from_slice(&run.ward.to_le_bytes());
        slot[12..20].copy_from_slice(&run.incarnation.to_le_bytes());
        slot[20] = name.len() as u8;
        slot[NAME_AT..][..name.len()].copy_from_slice(name.as_bytes());
        slot[..8].copy_from_slice(&hash.to_le_bytes());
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

    /// Returns the requests that this run of a ward is working on, and forgets them.
    pub(crate) fn unfinished(&mut self, run: Run) -> Vec<v1::RequestId> {
        let of_run = |number: &u16| run_of(&self.map[at(*number)..][..SLOT]) == run;
        let numbers: Vec<_> = (0..SLOTS as u16).filter(of_run).collect();
        numbers.into_iter().filter_map(|number| self.cut_off(number)).collect()
    }

    /// Forgets a request whose process or ward has died. Returns it, unless an equal one has done no harm.
    pub(crate) fn cut_off(&mut self, number: u16) -> Option<v1::RequestId> {
        let request = read(&self.map[at(number)..][..SLOT])?;
        self.map[at(number)..][..8].fill(0);
        // From now on, only requests that end after this death count as harmless.
        let ended = &mut self.map[ended_at(request.hash)..][..8];
        if *ended == request.hash.to_le_bytes() {
            ended.fill(0);
            return None;
        }
        Some(request)
    }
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
fn read(slot: &[u8]) -> Option<v1::RequestId> {
    let hash = u64::from_le_bytes(*slot.first_chunk()?);
    let name = slot.get(NAME_AT..NAME_AT + usize::from(slot[20]))?;
    let method = str::from_utf8(name).ok()?.to_owned();
    (hash != 0 && method.starts_with('/')).then_some(v1::RequestId { method, hash })
}

/// What the file says about the process that wrote it. `None` if it was not working on anything.
fn dead_process(left: &[u8]) -> Option<v1::DeadProcess> {
    let boot = Uuid::from_slice(left.get(..BOOT)?).ok()?;
    let has_ended = |request: &v1::RequestId| {
        let place = left.get(ended_at(request.hash)..).and_then(|rest| rest.first_chunk());
        place == Some(&request.hash.to_le_bytes())
    };
    let slots = left.get(SLOTS_AT..)?.chunks_exact(SLOT);
    let requests: Vec<_> = slots.filter_map(read).filter(|request| !has_ended(request)).collect();
    (!requests.is_empty()).then(|| v1::DeadProcess { boot_id: boot.to_string(), requests })
}
