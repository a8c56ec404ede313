//! The files that make up a release: its program or script, and the source files that this names.
//!
//! A source file counts if its name is a word in the command or in a file that counts, as in `import shop.cart` or
//! `require("./cart")`. So another program in the same folder does not count, and neither do logs and data.

use std::{
    collections::BTreeSet,
    fs::File,
    hash::Hasher as _,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use super::{bytes, text};
use crate::state_dir::hasher;

// The files are read on the thread of the control loop, so all of this is limited.
const MAX_FILES: usize = 256;
const MAX_FOLDERS: usize = 64;
const MAX_ENTRIES: usize = 1_000;
const MAX_BYTES: usize = 1 << 20;

/// Of a longer file, so much of each end is read. Binaries have their build ID at the start, and archives their checksums
/// at the end.
const END_BYTES: u64 = 64 << 10;

/// Files that are loaded with their folder.
const IMPLICIT: [&str; 3] = ["__init__", "__main__", "index"];

/// See the [module](self). It is stored, so its tags must not change.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Sources {
    /// Without links, in the order of `hash`.
    #[prost(bytes = "vec", repeated, tag = "1")]
    files: Vec<Vec<u8>>,
    /// A hash of their lengths and times of change.
    #[prost(fixed64, tag = "2")]
    stamps: u64,
    /// A hash of their contents.
    #[prost(fixed64, tag = "3")]
    pub(super) hash: u64,
}

/// The result of reading files that have been written to.
#[derive(Clone, Copy, Default)]
pub(crate) struct LastCheck {
    /// The hash that they should have, and that of their stamps at the time.
    of: Option<(u64, u64)>,
    were_intact: bool,
}

/// Whether an interpreter would run this file.
pub(super) fn is_code(file: &Path) -> bool {
    let known = ["py", "pyz", "js", "mjs", "cjs", "ts", "jar", "dll", "rb", "php", "sh", "exs"];
    file.extension().is_some_and(|it| known.iter().any(|known| it == *known))
}

/// The length of a file and the time of its last change.
pub(super) fn stamp(file: &Path) -> Vec<i64> {
    file.metadata().map(|it| vec![it.size().cast_signed(), it.mtime(), it.mtime_nsec()]).unwrap_or_default()
}

/// Empty if the file cannot be read.
fn read_ends(file: &Path) -> Vec<u8> {
    let read = || {
        let length = file.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
        let mut content = vec![0; length.min(2 * END_BYTES) as usize];
        let (start, end) = content.split_at_mut(length.min(END_BYTES) as usize);
        let file = File::open(file).ok()?;
        file.read_exact_at(start, 0).ok()?;
        file.read_exact_at(end, length - end.len() as u64).ok()?;
        content.extend(length.to_le_bytes());
        Some(content)
    };
    read().unwrap_or_default()
}

/// A program in `/` that imports `sys` does not mean the folder.
pub(super) fn is_of_system(folder: &Path) -> bool {
    let all =
        ["/usr", "/etc", "/var", "/tmp", "/run", "/proc", "/sys", "/dev", "/home", "/root", "/mnt", "/net"];
    all.iter().any(|it| folder == Path::new(it))
        || ["/usr/bin", "/usr/lib"].iter().any(|it| folder.starts_with(it))
}

fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let words = text.split(|byte| !byte.is_ascii_alphanumeric() && !b"_-".contains(byte));
    words.filter(|word| !word.iter().all(u8::is_ascii_digit))
}

/// The entries of a folder, each with its name up to the first dot. The order is the same on all machines.
fn entries(folder: &Path) -> Vec<(Vec<u8>, PathBuf)> {
    let stem = |path: &Path| Some(bytes(path.file_name()?.to_str()?.split('.').next()?));
    let paths = folder.read_dir().into_iter().flatten().flatten().take(MAX_ENTRIES).map(|it| it.path());
    let mut entries = Vec::from_iter(paths.filter_map(|path| Some((stem(&path)?, path))));
    entries.sort();
    entries
}

/// The source files that `main_file` and `command` name, directly or through others.
fn find(main_file: &Path, folders: &[PathBuf], command: &[Vec<u8>]) -> Vec<PathBuf> {
    let mut named: BTreeSet<_> = command.iter().flat_map(|it| words(it)).map(<[u8]>::to_vec).collect();
    let mut opened: BTreeSet<_> = folders.iter().cloned().collect();
    let mut unnamed: Vec<_> = folders.iter().flat_map(|it| entries(it)).collect();
    let (mut files, mut read, mut bytes_read) = (vec![main_file.to_owned()], 0, 0);
    while files.len() < MAX_FILES && bytes_read < MAX_BYTES {
        if let Some(file) = files.get(read) {
            let content = read_ends(file);
            if !content.starts_with(b"\x7fELF") {
                named.extend(words(&content).map(<[u8]>::to_vec));
            }
            bytes_read += content.len();
            read += 1;
            continue;
        }
        let found = Vec::from_iter(unnamed.extract_if(.., |(name, _)| named.contains(name)));
        if found.is_empty() {
            break;
        }
        for path in found.into_iter().filter_map(|(_, path)| path.canonicalize().ok()) {
            if is_code(&path) && path.is_file() && !files.contains(&path) {
                files.push(path);
            } else if path.is_dir()
                && !is_of_system(&path)
                && opened.len() < MAX_FOLDERS
                && opened.insert(path.clone())
            {
                let folder = bytes(path.file_name().unwrap_or_default());
                let is_implicit = |name: &[u8]| IMPLICIT.iter().any(|it| it.as_bytes() == name);
                named.insert(folder.clone());
                for (name, path) in entries(&path) {
                    unnamed.push((if is_implicit(&name) { folder.clone() } else { name }, path));
                }
            }
        }
    }
    files.truncate(read);
    files
}

impl Sources {
    /// Source files are looked for in `folders`.
    pub(super) fn of(main_file: &Path, folders: &[PathBuf], command: &[Vec<u8>]) -> Self {
        let mut files = find(main_file, folders, command);
        // An update of the system's interpreter is no new release.
        if files.len() > 1 && main_file.starts_with("/usr/bin") {
            files.remove(0);
        }
        let files = Self { files: files.iter().map(bytes).collect(), stamps: 0, hash: 0 };
        Self { stamps: files.hash_of_stamps(), hash: files.hash_of_contents(), ..files }
    }

    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.files.iter().map(|file| text(file).into())
    }

    fn hash_of_stamps(&self) -> u64 {
        let mut hasher = hasher([0, 0]);
        self.paths().flat_map(|file| stamp(&file)).for_each(|part| hasher.write(&part.to_le_bytes()));
        hasher.finish()
    }

    fn hash_of_contents(&self) -> u64 {
        let mut hasher = hasher([0, 0]);
        self.paths().for_each(|file| hasher.write(&read_ends(&file)));
        hasher.finish()
    }

    /// Whether nobody has written to the files. It reads none of them.
    pub(super) fn are_untouched(&self) -> bool {
        self.hash_of_stamps() == self.stamps
    }

    /// Whether the files have the content that they had. They are read only if they were written since `last`.
    pub(super) fn are_intact(&self, last: &mut LastCheck) -> bool {
        let stamps = self.hash_of_stamps();
        if stamps == self.stamps {
            return true;
        }
        if last.of != Some((self.hash, stamps)) {
            *last = LastCheck {
                of: Some((self.hash, stamps)),
                were_intact: self.hash_of_contents() == self.hash,
            };
        }
        last.were_intact
    }
}
