//! Passes open files and notes on to another program. Owning a descriptor by its number needs `unsafe`.
#![allow(unsafe_code)]

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read as _, Seek as _, Write as _},
    os::{
        fd::{AsFd, AsRawFd, FromRawFd as _, OwnedFd, RawFd},
        unix::process::CommandExt as _,
    },
    process::Command,
};

use nix::sys::memfd::{MFdFlags, memfd_create};
use prost::Message as _;
use tokio::io::{Interest, unix::AsyncFd};
use wardkeep_proto::sync::Mutex;

use crate::process_state::{keep_open, restore_file_limit};

/// Has the descriptor of a file with the [`Manifest`].
const VARIABLE: &str = "WARDKEEP_HANDOVER";

/// The most that Linux allows any user by default. A pipe starts with 64 KiB.
const LARGE_PIPE_BYTES: libc::c_int = 1 << 20;

/// What a program inherits. All releases read it, so its tags and names must not change.
#[derive(Clone, prost::Message)]
pub struct Manifest {
    #[prost(btree_map = "string, int32", tag = "1")]
    named: BTreeMap<String, RawFd>,
    /// Descriptors that the notes refer to.
    #[prost(int32, repeated, tag = "2")]
    pub numbered: Vec<RawFd>,
    #[prost(btree_map = "string, bytes", tag = "3")]
    notes: BTreeMap<String, Vec<u8>>,
}

#[derive(Default)]
struct Inherited {
    manifest: Manifest,
    /// Those that nobody has taken yet.
    files: BTreeMap<RawFd, OwnedFd>,
}

static INHERITED: Mutex<Option<Inherited>> = Mutex::new(None);
static KEPT: Mutex<BTreeMap<String, OwnedFd>> = Mutex::new(BTreeMap::new());

impl Manifest {
    /// The file has to stay open until the program has started.
    pub fn add_file(&mut self, name: &str, file: &impl AsRawFd) {
        self.named.insert(name.to_owned(), file.as_raw_fd());
    }

    pub fn add_note(&mut self, name: &str, note: impl Into<Vec<u8>>) {
        self.notes.insert(name.to_owned(), note.into());
    }

    /// Adds the files of [`keep`].
    pub fn add_kept_files(&mut self) {
        KEPT.lock().iter().for_each(|(name, file)| self.add_file(name, file));
    }

    /// Lets programs print more before they have to wait for a reader. Other files are not changed.
    pub fn enlarge_pipes(&self) {
        for number in &self.numbered {
            // SAFETY: this only sets the size of a buffer, and ignores a descriptor that is no pipe.
            unsafe { libc::fcntl(*number, libc::F_SETPIPE_SZ, LARGE_PIPE_BYTES) };
        }
    }

    fn numbers(&self) -> impl Iterator<Item = RawFd> {
        self.named.values().chain(&self.numbered).copied()
    }

    /// Lets the program of a command inherit all this.
    pub fn pass_to(&self, command: &mut Command) -> io::Result<()> {
        let mut file = in_memory()?;
        file.write_all(&self.encode_to_vec())?;
        command.env(VARIABLE, file.as_raw_fd().to_string());

        keep_open(command, self.numbers().chain([file.as_raw_fd()]).collect());
        let restore = move || {
            let _until_the_start = &file;
            // It passes the limit that it finds on to its programs.
            restore_file_limit();
            Ok(())
        };
        // SAFETY: between fork and exec, the closure must neither allocate nor lock. It only makes system calls.
        unsafe { command.pre_exec(restore) };
        Ok(())
    }
}

/// A file without a name, which a full disk cannot harm.
pub fn in_memory() -> io::Result<File> {
    Ok(memfd_create(c"wardkeep", MFdFlags::MFD_CLOEXEC)?.into())
}

/// Call it before this process opens a file or starts a thread.
pub(super) fn inherit() {
    let own = |number: RawFd| {
        // SAFETY: the descriptor is open. It was inherited and is no standard stream, so nothing else owns it.
        unsafe {
            let is_open = number > 2 && libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) == 0;
            is_open.then(|| OwnedFd::from_raw_fd(number))
        }
    };
    let read = || {
        let mut file = File::from(own(std::env::var(VARIABLE).ok()?.parse().ok()?)?);
        let mut bytes = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut bytes)).ok()?;
        Manifest::decode(&*bytes).ok()
    };
    let Some(manifest) = read() else { return };
    // SAFETY: there is no other thread.
    unsafe { std::env::remove_var(VARIABLE) };

    let numbers = std::collections::BTreeSet::from_iter(manifest.numbers());
    let files = numbers.into_iter().filter_map(|number| Some((number, own(number)?))).collect();
    *INHERITED.lock() = Some(Inherited { manifest, files });
}

pub(super) fn has(name: &str) -> bool {
    INHERITED.lock().as_ref().is_some_and(|it| it.manifest.named.contains_key(name))
}

/// An inherited file. Only the first caller gets it.
pub fn take(number: RawFd) -> Option<OwnedFd> {
    INHERITED.lock().as_mut()?.files.remove(&number)
}

pub fn take_named(name: &str) -> Option<OwnedFd> {
    let number = *INHERITED.lock().as_ref()?.manifest.named.get(name)?;
    take(number)
}

pub(super) fn take_by_prefix(prefix: &str) -> Option<OwnedFd> {
    let name =
        INHERITED.lock().as_ref()?.manifest.named.keys().find(|name| name.starts_with(prefix))?.clone();
    take_named(&name)
}

pub fn take_note(name: &str) -> Option<Vec<u8>> {
    INHERITED.lock().as_mut()?.manifest.notes.remove(name)
}

pub fn take_text(name: &str) -> Option<String> {
    String::from_utf8(take_note(name)?).ok()
}

/// Closes the inherited files that nobody has taken.
pub fn close_unused() {
    *INHERITED.lock() = None;
}

/// Keeps a file open for a successor, until it is [forgotten](forget).
pub fn keep(name: &str, file: &impl AsFd) -> io::Result<()> {
    if super::is_enabled() {
        KEPT.lock().insert(name.to_owned(), file.as_fd().try_clone_to_owned()?);
    }
    Ok(())
}

pub fn forget(name: &str) {
    KEPT.lock().remove(name);
}

pub(super) fn forget_all() {
    KEPT.lock().clear();
}

/// A descriptor that becomes readable when a process has ended. Linux has these from 5.3 on.
pub(super) fn of_process(pid: i32) -> Option<AsyncFd<OwnedFd>> {
    // SAFETY: the call takes no pointer, and nothing else owns the descriptor that it returns. It stays open while it is registered.
    unsafe {
        let number = RawFd::try_from(libc::syscall(libc::SYS_pidfd_open, pid, 0)).ok()?;
        let file = (number >= 0).then(|| OwnedFd::from_raw_fd(number))?;
        AsyncFd::register_with_interest(file, Interest::READABLE).ok()
    }
}
