//! Captures where in the binary an error occurred, as addresses that mean the same in every process of one
//! build.
//!
//! Only instruction pointers are recorded, which takes microseconds. Resolving them to names takes tens of
//! milliseconds the first time, and is left to the reader of the error (see `symbols`).
#![allow(unsafe_code)]

use std::{cell::Cell, ops::Range, sync::OnceLock};

use crate::{error::hash, v1::Hop};

/// Maximum number of frames that are kept. They are the innermost ones, which are nearest to the failure.
pub(crate) const MAX_FRAMES: usize = 32;

/// The addresses of a stack within the main module of this process, innermost first. They are relative to the
/// load address in the module's file, so `addr2line` and debuggers accept them for the file of the same
/// build.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frames(Vec<u64>);

thread_local! {
    /// Address on this thread's stack at which stacks end. 0 if they go down to the bottom.
    static BASE: Cell<usize> = const { Cell::new(0) };
}

impl Frames {
    /// Runs work whose stacks end here. For code that is always called in the same way: its callers say nothing about
    /// an error, and finding them takes time. The work must not panic.
    pub fn from_here<T>(work: impl FnOnce() -> T) -> T {
        let here = 0_u8;
        let outer = BASE.get();
        BASE.set(if outer == 0 { (&raw const here).addr() } else { outer });
        let done = work();
        BASE.set(outer);
        done
    }

    /// Whether this runs within the work of [`from_here`](Self::from_here).
    pub fn end_here() -> bool {
        BASE.get() != 0
    }

    /// Captures the caller's stack. Empty on platforms other than Linux.
    pub fn capture() -> Self {
        let Some(module) = module() else { return Self::default() };
        let base = BASE.get();
        let mut frames = Vec::with_capacity(MAX_FRAMES);
        let mut visit = |frame: &backtrace::Frame| {
            if base != 0 && frame.sp().addr() > base {
                return false;
            }
            // The return address minus one is an address within the call itself.
            let at = (frame.ip() as u64).saturating_sub(1);
            if module.code.contains(&at) {
                frames.push(at - module.bias);
            }
            frames.len() < MAX_FRAMES
        };
        // SAFETY: synchronization is needed for Windows' dbghelp and for the cache of names. The unwinder
        // that walks the stack here keeps no state between calls.
        unsafe { backtrace::trace_unsynchronized(&mut visit) };
        Self(frames)
    }

    /// Converts return addresses in this process. Those outside the main module are left out.
    pub fn of(addresses: impl IntoIterator<Item = usize>) -> Self {
        let Some(module) = module() else { return Self::default() };
        let calls = addresses.into_iter().map(|address| (address as u64).saturating_sub(1));
        Self(calls.filter(|at| module.code.contains(at)).map(|at| at - module.bias).collect())
    }

    /// The addresses, innermost first.
    pub fn into_vec(self) -> Vec<u64> {
        self.0
    }
}

/// Identifies the build that this process runs. This is the GNU build ID of the main module. If it was linked
/// without one, it is `t1-` and the first 40 hex digits of SHA-256 over its code. Empty if neither is known.
pub fn build_id() -> &'static str {
    module().map_or_default(|module| module.build_id.as_str())
}

/// Whether an error arose in a process of this build. Then this process can name the functions on its stack.
pub fn is_of_this_build(origin: &Hop) -> bool {
    !origin.frames.is_empty() && origin.build_id == build_id()
}

/// The file that this process was loaded from.
struct Module {
    /// Address range of its code in memory.
    code: Range<u64>,
    /// Difference between addresses in memory and addresses in the file.
    bias: u64,
    build_id: String,
}

fn module() -> Option<&'static Module> {
    static MODULE: OnceLock<Option<Module>> = OnceLock::new();
    MODULE.get_or_init(find_module).as_ref()
}

#[cfg(not(target_os = "linux"))]
fn find_module() -> Option<Module> {
    None
}

/// Finds the module from its mapping in memory. The first error of a process waits for this, so it reads only
/// the headers of the file. `object::File` would read all symbols, which are megabytes.
#[cfg(target_os = "linux")]
fn find_module() -> Option<Module> {
    #[cfg(target_pointer_width = "32")]
    use object::elf::FileHeader32 as Header;
    #[cfg(target_pointer_width = "64")]
    use object::elf::FileHeader64 as Header;
    use object::{
        NativeEndian,
        elf::{ELF_NOTE_GNU, NT_GNU_BUILD_ID, PF_X, PT_LOAD},
        read::elf::{FileHeader as _, ProgramHeader as _},
    };

    const PAGE: u64 = 4_096;
    let maps = procfs::process::Process::myself().ok()?.maps().ok()?;
    let here = find_module as *const () as u64;
    let map = maps.into_iter().find(|map| (map.address.0..map.address.1).contains(&here))?;
    let code = map.address.0..map.address.1;
    let mapped_from = map.offset;
    // Opened through the link and not by name, because the file may have been replaced since.
    let file = &object::ReadCache::new(std::fs::File::open("/proc/self/exe").ok()?);
    let header = Header::<NativeEndian>::parse(file).ok()?;
    let endian = header.endian().ok()?;
    let segments = header.program_headers(endian, file).ok()?;
    let segment = segments.iter().find(|segment| {
        let (offset, len) = segment.file_range(endian);
        let is_code = segment.p_type(endian) == PT_LOAD && segment.p_flags(endian).contains(PF_X);
        is_code && (offset & !(PAGE - 1)..offset + len).contains(&mapped_from)
    })?;
    let (offset, _) = segment.file_range(endian);
    let begins = code.start - mapped_from + offset;
    let notes = segments.iter().filter_map(|segment| segment.notes(endian, file).ok()?);
    let id = notes
        .flat_map(|notes| notes.map_while(Result::ok))
        .find(|note| note.name() == ELF_NOTE_GNU && note.n_type(endian) == NT_GNU_BUILD_ID);
    let build_id = match id {
        Some(id) => hash::hex(id.desc()),
        None => code_id(segment.data(endian, file).ok()?),
    };
    Some(Module { code, bias: begins.wrapping_sub(segment.p_vaddr(endian) as _), build_id })
}

/// Identifies a build that has no build ID by its code, which stripping does not change.
#[cfg(any(target_os = "linux", feature = "symbols"))]
pub(crate) fn code_id(code: &[u8]) -> String {
    use sha2::Digest as _;
    format!("t1-{}", hash::hex(&sha2::Sha256::digest(code)[..20]))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[inline(never)]
    fn here() -> Frames {
        Frames::capture()
    }

    #[test]
    fn the_same_place_has_the_same_addresses_and_another_has_others() {
        let stacks: Vec<_> = (0..2).map(|_| here()).collect();
        assert_eq!(stacks[0], stacks[1]);
        assert_ne!(stacks[0], here());
        assert!(!stacks[0].0.is_empty() && stacks[0].0.len() <= MAX_FRAMES);
    }

    #[test]
    fn a_stack_can_end_at_a_place() {
        fn deep(levels: usize) -> Frames {
            let frames = if levels == 0 { here() } else { deep(levels - 1) };
            std::hint::black_box(frames)
        }
        let whole = deep(5).0.len();
        let cut = Frames::from_here(|| deep(5)).0.len();
        assert!((6..whole).contains(&cut), "{cut} of {whole}");
        assert_eq!(deep(5).0.len(), whole);
    }

    #[test]
    fn the_first_stack_reads_little_of_the_executable() {
        let bytes_read = || {
            let io = std::fs::read_to_string("/proc/thread-self/io").ok()?;
            io.split_whitespace().nth(1)?.parse::<u64>().ok()
        };
        // Not every kernel counts them.
        let Some(before) = bytes_read() else { return };
        let is_hashed = find_module().unwrap().build_id.starts_with("t1-");
        let read = bytes_read().unwrap() - before;
        assert!(is_hashed || read < 100_000, "{read} bytes");
    }

    #[test]
    fn addresses_are_those_of_the_file() {
        use object::{Object as _, ObjectSection as _};
        let file = std::fs::read("/proc/self/exe").unwrap();
        let elf = object::File::parse(&*file).unwrap();
        let text = elf.section_by_name(".text").unwrap();
        let text = text.address()..text.address() + text.size();
        assert!(here().0.iter().all(|frame| text.contains(frame)));
        assert!(!build_id().is_empty());
    }
}
