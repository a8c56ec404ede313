//! The text that is searched: the source files of a folder. By default, these are the crates that cargo has
//! downloaded for this build, since every machine that has built the example has them.
//!
//! The same folder always gives the same corpus.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use super::{OnProgress, Progress};

/// Larger files are skipped.
pub const MAX_FILE_BYTES: u64 = 1024 * 1024;
/// Default limit for the text of a corpus.
pub const DEFAULT_MAX_BYTES: u64 = 48 * 1024 * 1024;

/// Only files with these extensions are read.
const EXTENSIONS: [&str; 44] = [
    "S", "asm", "bash", "c", "cc", "cfg", "cmake", "cpp", "cs", "css", "cxx", "el", "ex", "go", "h", "hh",
    "hpp", "hs", "html", "hxx", "in", "ini", "java", "js", "json", "kt", "lua", "m", "md", "ml", "pl",
    "proto", "py", "rb", "rs", "s", "sh", "sql", "swift", "toml", "ts", "txt", "yaml", "yml",
];

/// One file of the corpus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Path relative to the corpus, with `/` as separator.
    pub path: String,
    /// The whole text: UTF-8 without NUL.
    pub text: Box<str>,
}

/// The files that are searched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corpus {
    /// The folder it was read from.
    pub root: PathBuf,
    /// Sorted by path.
    pub files: Vec<File>,
    /// Size of all files together.
    pub bytes: u64,
    /// Whether files were skipped because the total would have been too large.
    pub truncated: bool,
    /// Number of files and folders that were skipped because they could not be read.
    pub unreadable: usize,
}

/// Why there is no corpus.
#[derive(Debug, thiserror::Error)]
pub enum CorpusError {
    /// The path is not a folder, or does not exist.
    #[error("the corpus {0} is not a directory")]
    NotADirectory(PathBuf),
    /// The folder cannot be listed, or a file from a list cannot be read.
    #[error("cannot read the corpus {path}: {source}")]
    Unreadable {
        /// The folder or file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The folder has no source files.
    #[error("the corpus {0} has no source files: pass another directory with --corpus DIR")]
    Empty(PathBuf),
    /// The crates that cargo has downloaded were not found.
    #[error("the crates that cargo has downloaded were not found ({0}): pass a directory with --corpus DIR")]
    NoDefault(&'static str),
}

impl Corpus {
    /// Reads all source files in a folder and its subfolders. Skips symbolic links, hidden files and folders,
    /// and folders named `target`. Stops before the first file that would make the total larger than
    /// `max_bytes`.
    ///
    /// # Errors
    /// Fails if `root` is not a folder, cannot be read, or has no source files.
    pub fn from_dir(root: &Path, max_bytes: u64, progress: OnProgress<'_>) -> Result<Self, CorpusError> {
        if !root.is_dir() {
            return Err(CorpusError::NotADirectory(root.to_owned()));
        }
        if let Err(source) = fs::read_dir(root) {
            return Err(CorpusError::Unreadable { path: root.to_owned(), source });
        }
        Self::read(root, &[root.to_owned()], max_bytes, progress)
    }

    /// Reads the source files of all crates in this workspace's `Cargo.lock`, from cargo's registry on this
    /// machine.
    ///
    /// # Errors
    /// Fails with [`CorpusError::NoDefault`] if the lock file or the crates are not found.
    pub fn of_this_build(max_bytes: u64, progress: OnProgress<'_>) -> Result<Self, CorpusError> {
        let packages = lock_file().map(|lock| packages(&lock)).unwrap_or_default();
        if packages.is_empty() {
            return Err(CorpusError::NoDefault("no Cargo.lock here or in a parent directory"));
        }
        let home = env::var_os("CARGO_HOME").map(PathBuf::from);
        let Some(home) = home.or_else(|| Some(env::home_dir()?.join(".cargo"))) else {
            return Err(CorpusError::NoDefault("neither CARGO_HOME nor HOME is set"));
        };
        let source = home.join("registry").join("src");
        let mut registries = folders_in(&source);
        registries.sort();
        // There may be several registries, such as mirrors. This build used the one that has the most
        // packages.
        let in_registry = |registry: &PathBuf| -> Vec<PathBuf> {
            packages.iter().map(|package| registry.join(package)).filter(|dir| dir.is_dir()).collect()
        };
        let best = registries.into_iter().map(|registry| (in_registry(&registry), registry));
        match best.max_by_key(|(dirs, _)| dirs.len()) {
            Some((dirs, registry)) if !dirs.is_empty() => Self::read(&registry, &dirs, max_bytes, progress),
            _ => Err(CorpusError::NoDefault("cargo's registry has none of the packages in Cargo.lock")),
        }
    }

    /// Writes the names of the files to `list`, for [`Corpus::from_list`].
    ///
    /// # Errors
    /// Fails if `list` cannot be written.
    pub fn save_list(&self, list: &Path) -> io::Result<()> {
        let mut text = format!("{}\n", self.root.display());
        for file in &self.files {
            text.push_str(&file.path);
            text.push('\n');
        }
        fs::write(list, text)
    }

    /// Reads exactly the files that [`Corpus::save_list`] has listed. So several nodes have the same corpus,
    /// even if files were added in the meantime.
    ///
    /// # Errors
    /// Fails with [`CorpusError::Unreadable`] if the list, or a file on it, cannot be read.
    pub fn from_list(list: &Path) -> Result<Self, CorpusError> {
        let unreadable = |path: &Path| {
            let path = path.to_owned();
            move |source| CorpusError::Unreadable { path, source }
        };
        let names = fs::read_to_string(list).map_err(unreadable(list))?;
        let mut lines = names.lines();
        let root = PathBuf::from(lines.next().unwrap_or_default());
        let mut corpus = Self { root, files: Vec::new(), bytes: 0, truncated: false, unreadable: 0 };
        for name in lines {
            let path = corpus.root.join(name);
            let text = fs::read_to_string(&path).map_err(unreadable(&path))?;
            corpus.bytes += text.len() as u64;
            corpus.files.push(File { path: name.to_owned(), text: text.into() });
        }
        Ok(corpus)
    }

    fn read(
        root: &Path,
        dirs: &[PathBuf],
        max_bytes: u64,
        progress: OnProgress<'_>,
    ) -> Result<Self, CorpusError> {
        let mut found = Found { root, files: Vec::new(), unreadable: 0 };
        dirs.iter().for_each(|dir| found.walk(dir));
        found.files.sort_unstable();
        let total = found.files.iter().map(|(_, bytes)| bytes).sum::<u64>().min(max_bytes);
        let mut corpus = Self {
            root: root.to_owned(),
            files: Vec::new(),
            bytes: 0,
            truncated: false,
            unreadable: found.unreadable,
        };
        for (path, _) in found.files {
            match fs::read(root.join(&path)) {
                Err(_) => corpus.unreadable += 1,
                Ok(bytes) => {
                    let Some(text) = text(bytes) else { continue };
                    if corpus.bytes + text.len() as u64 > max_bytes {
                        corpus.truncated = true;
                        break;
                    }
                    corpus.bytes += text.len() as u64;
                    corpus.files.push(File { path, text });
                    let done = corpus.bytes;
                    progress(Progress { stage: "reading", done, total: total.max(done) });
                }
            }
        }
        if corpus.files.is_empty() { Err(CorpusError::Empty(root.to_owned())) } else { Ok(corpus) }
    }

    /// Makes a corpus from pairs of path and text, in any order.
    pub fn from_texts<P: Into<String>, T: Into<Box<str>>>(texts: impl IntoIterator<Item = (P, T)>) -> Self {
        let mut files: Vec<File> =
            texts.into_iter().map(|(path, text)| File { path: path.into(), text: text.into() }).collect();
        files.sort_by(|a, b| a.path.cmp(&b.path));
        let bytes = files.iter().map(|file| file.text.len() as u64).sum();
        Self { root: PathBuf::new(), files, bytes, truncated: false, unreadable: 0 }
    }
}

/// The files that a search through folders has found.
struct Found<'a> {
    root: &'a Path,
    /// Paths relative to the root, and sizes.
    files: Vec<(String, u64)>,
    unreadable: usize,
}

impl Found<'_> {
    /// Finds all source files below a folder. It is not recursive, so deeply nested folders cannot overflow
    /// the stack.
    fn walk(&mut self, dir: &Path) {
        let mut dirs = vec![dir.to_owned()];
        while let Some(dir) = dirs.pop() {
            let Ok(entries) = fs::read_dir(&dir) else {
                self.unreadable += 1;
                continue;
            };
            for entry in entries.flatten() {
                let (path, name) = (entry.path(), entry.file_name());
                let Ok(kind) = entry.file_type() else { continue };
                if name.as_encoded_bytes().starts_with(b".") {
                    continue;
                }
                if kind.is_dir() && name != "target" {
                    dirs.push(path);
                } else if kind.is_file() {
                    self.file(&path, &entry);
                }
            }
        }
    }

    fn file(&mut self, path: &Path, entry: &fs::DirEntry) {
        let known =
            path.extension().and_then(|ext| ext.to_str()).is_some_and(|ext| EXTENSIONS.contains(&ext));
        let relative = path.strip_prefix(self.root).ok().and_then(Path::to_str);
        if let (true, Some(relative), Ok(meta)) = (known, relative, entry.metadata())
            && meta.len() <= MAX_FILE_BYTES
        {
            self.files.push((relative.replace('\\', "/"), meta.len()));
        }
    }
}

/// Returns a file's text; `None` if it is not text, or has grown beyond the limit since it was listed.
fn text(bytes: Vec<u8>) -> Option<Box<str>> {
    if bytes.len() as u64 > MAX_FILE_BYTES || memchr::memchr(0, &bytes).is_some() {
        return None;
    }
    String::from_utf8(bytes).ok().map(String::into_boxed_str)
}

/// Returns the text of the nearest `Cargo.lock`: in a parent folder of the package that cargo runs, or of the
/// current folder.
fn lock_file() -> Option<String> {
    let package = env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let starts = package.into_iter().chain(env::current_dir().ok());
    let mut dirs = starts.flat_map(|start| start.ancestors().map(Path::to_owned).collect::<Vec<_>>());
    dirs.find_map(|dir| fs::read_to_string(dir.join("Cargo.lock")).ok())
}

/// Returns `NAME-VERSION` of each package that comes from a registry. Packages of the workspace have no
/// source.
fn packages(lock: &str) -> Vec<String> {
    let table: toml::Table = lock.parse().unwrap_or_default();
    let entries = table.get("package").and_then(toml::Value::as_array).map_or(&[][..], Vec::as_slice);
    let text = |entry: &toml::Value, key| entry.get(key).and_then(toml::Value::as_str).map(str::to_owned);
    let fetched = entries.iter().filter(|entry| entry.get("source").is_some());
    fetched
        .filter_map(|entry| Some(format!("{}-{}", text(entry, "name")?, text(entry, "version")?)))
        .collect()
}

fn folders_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, path: &str, bytes: &[u8]) {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    fn paths(corpus: &Corpus) -> Vec<&str> {
        corpus.files.iter().map(|file| file.path.as_str()).collect()
    }

    #[test]
    fn hidden_binary_and_large_files_are_skipped_and_the_others_are_sorted() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        for path in ["b/z.rs", "b.rs", "a.md", ".git/x.rs", "target/x.rs", "b/.x.rs", "b/x.bin"] {
            write(root, path, b"text");
        }
        write(root, "latin.txt", b"caf\xe9");
        write(root, "nul.txt", b"a\0b");
        write(root, "large.txt", &vec![b'x'; usize::try_from(MAX_FILE_BYTES).unwrap() + 1]);
        std::os::unix::fs::symlink(root, root.join("b/loop")).unwrap();
        std::os::unix::fs::symlink(root.join("a.md"), root.join("b/link.md")).unwrap();
        let corpus = Corpus::from_dir(root, u64::MAX, &|_| {}).unwrap();
        assert_eq!(paths(&corpus), ["a.md", "b.rs", "b/z.rs"]);
        assert_eq!((corpus.bytes, corpus.truncated, corpus.unreadable), (12, false, 0));
    }

    #[test]
    fn a_limit_keeps_the_first_files_and_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        for path in ["a.rs", "b.rs", "c.rs"] {
            write(dir.path(), path, b"0123456789");
        }
        let corpus = Corpus::from_dir(dir.path(), 25, &|at| assert!(at.done <= at.total)).unwrap();
        assert_eq!((paths(&corpus), corpus.bytes, corpus.truncated), (vec!["a.rs", "b.rs"], 20, true));
    }

    #[test]
    fn an_error_is_one_line_that_names_the_folder() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "file.rs", b"");
        let file = dir.path().join("file.rs");
        let error = |path: &Path| Corpus::from_dir(path, 1, &|_| {}).unwrap_err().to_string();
        assert_eq!(error(&file), format!("the corpus {} is not a directory", file.display()));
        let empty = dir.path().join("empty");
        fs::create_dir(&empty).unwrap();
        assert_eq!(
            error(&empty),
            format!(
                "the corpus {} has no source files: pass another directory with --corpus DIR",
                empty.display()
            )
        );
    }

    #[test]
    fn the_sources_of_this_build_are_found_and_are_the_same_each_time() {
        let load = || Corpus::of_this_build(1024 * 1024, &|_| {}).unwrap();
        let corpus = load();
        assert!(corpus.bytes > 0 && corpus.bytes <= 1024 * 1024);
        assert!(corpus.files.is_sorted_by(|a, b| a.path < b.path));
        assert_eq!(corpus, load());
    }

    #[test]
    fn packages_of_the_workspace_itself_are_left_out() {
        let lock = "version = 4\n[[package]]\nname = \"own\"\nversion = \"0.1.0\"\n\
                    [[package]]\nname = \"memchr\"\nversion = \"2.8.0\"\nsource = \"registry+x\"\n";
        assert_eq!(packages(lock), ["memchr-2.8.0"]);
    }
}
