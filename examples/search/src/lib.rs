//! A code search with three engines that always give the same answer.
//!
//! The answer is the first `limit` lines that contain a [`Query`], sorted by path and line. The search is
//! literal and case-sensitive. The engines differ only in which queries they are fast at:
//!
//! * [`Scan`] reads all files, in parallel. It is fast if there are many hits.
//! * [`Trigram`] has an index in memory. It is fast if few files have all trigrams of the query.
//! * [`Sqlite`] has an FTS5 index on disk, which also knows positions. It does not keep the files in memory.
//!
//! A search can be stopped: it calls [`KeepGoing`] at least once per 64 KiB of text.
#![forbid(unsafe_code)]

mod corpus;
mod matcher;
mod queries;
pub mod random;
mod scan;
mod sqlite;
mod trigram;

use std::{fmt, path::Path, str::FromStr, sync::Arc};

pub use self::{
    corpus::{Corpus, CorpusError, DEFAULT_MAX_BYTES, File, MAX_FILE_BYTES},
    queries::{Drawn, QueryKind, draw},
    scan::Scan,
    sqlite::Sqlite,
    trigram::Trigram,
};

/// A text to search for: 3 to 200 bytes, without line breaks and NUL.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Query(String);

/// Why a text is not a valid query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// Fewer than [`Query::MIN_BYTES`].
    #[error("a query needs at least {min} bytes, this one has {0}", min = Query::MIN_BYTES)]
    TooShort(usize),
    /// More than [`Query::MAX_BYTES`].
    #[error("a query has at most {max} bytes, this one has {0}", max = Query::MAX_BYTES)]
    TooLong(usize),
    /// A carriage return, line feed or NUL.
    #[error("a query is one line of text: no line break and no NUL")]
    NotOneLine,
}

impl Query {
    /// Shortest query, in bytes. An index of trigrams cannot find less.
    pub const MIN_BYTES: usize = 3;
    /// Longest query, in bytes.
    pub const MAX_BYTES: usize = 200;

    /// Checks the text of a query.
    ///
    /// # Errors
    /// Fails with the rule that the text breaks.
    pub fn new(text: impl Into<String>) -> Result<Self, QueryError> {
        let text = text.into();
        match text.len() {
            n if n < Self::MIN_BYTES => Err(QueryError::TooShort(n)),
            n if n > Self::MAX_BYTES => Err(QueryError::TooLong(n)),
            _ if text.contains(['\n', '\r', '\0']) => Err(QueryError::NotOneLine),
            _ => Ok(Self(text)),
        }
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One line that contains the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hit {
    /// Path of the file, relative to the corpus.
    pub path: String,
    /// Line number, from 1.
    pub line: u32,
    /// Byte offset in the line at which the first match starts, from 1.
    pub column: u32,
    /// The first 200 characters of the line, without its line break.
    pub text: String,
}

/// The answer to a query: the same from every engine over the same corpus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Sorted by path, then by line.
    pub hits: Vec<Hit>,
    /// False if there are more hits than the limit.
    pub complete: bool,
}

impl Answer {
    /// Makes an answer from up to `limit + 1` hits. Engines look for one more than they return, to know
    /// whether there is more.
    fn cut(mut hits: Vec<Hit>, limit: usize) -> Self {
        let complete = hits.len() <= limit;
        hits.truncate(limit);
        Self { hits, complete }
    }
}

/// A search calls this at least once per 64 KiB of text. If it returns `false`, the search ends with
/// [`Stopped`].
pub type KeepGoing<'a> = &'a (dyn Fn() -> bool + Sync);

/// The caller has stopped the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the search was stopped by its caller")]
pub struct Stopped;

/// Why a search has failed.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The caller has stopped it.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The index on disk cannot be read.
    #[error("the search index failed: {0}")]
    Index(#[from] rusqlite::Error),
}

/// Why an engine could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The threads for searching or indexing did not start.
    #[error("cannot start the search threads: {0}")]
    Threads(#[from] rayon::ThreadPoolBuildError),
    /// The folder for the index cannot be used.
    #[error("cannot write the index {path}: {source}")]
    Folder {
        /// The file or folder.
        path: String,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// SQLite reported an error.
    #[error("cannot build the index: {0}")]
    Index(#[from] rusqlite::Error),
}

/// Progress of reading files or building an index, in bytes of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// What is being done, for display: "reading", "indexing" or "merging".
    pub stage: &'static str,
    /// Bytes done in this stage.
    pub done: u64,
    /// Bytes to do in this stage. Never less than `done`.
    pub total: u64,
}

/// Receives the progress. It is called from several threads.
pub type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

/// A search engine that is ready to answer. Searches block their thread, so call them from `spawn_blocking`
/// or `WardContext::blocking`, and not from async code.
pub trait Engine: Send + Sync {
    /// The data path of this engine.
    fn data_path(&self) -> DataPath;

    /// Returns the first `limit` hits.
    ///
    /// # Errors
    /// Fails with [`SearchError::Stopped`] soon after `keep_going` has returned `false`, and with
    /// [`SearchError::Index`] if the index on disk cannot be read.
    fn search(&self, query: &Query, limit: usize, keep_going: KeepGoing<'_>) -> Result<Answer, SearchError>;
}

/// The ways to search: an algorithm and its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DataPath {
    /// Parallel scan of the text in memory.
    Scan,
    /// Trigram index in memory.
    Trigram,
    /// SQLite FTS5 on disk.
    Sqlite,
}

impl DataPath {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Scan, Self::Trigram, Self::Sqlite];

    /// The name in flags, labels and replies.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scan => "scan",
            Self::Trigram => "trigram",
            Self::Sqlite => "sqlite",
        }
    }

    /// Builds the engine for a corpus. `dir` is an existing folder for files: only SQLite needs it. Remove it
    /// after you have dropped the engine.
    ///
    /// # Errors
    /// Fails if threads cannot be started, or the index cannot be written.
    pub fn build(
        self,
        corpus: Arc<Corpus>,
        dir: &Path,
        progress: OnProgress<'_>,
    ) -> Result<Box<dyn Engine>, BuildError> {
        Ok(match self {
            Self::Scan => Box::new(Scan::new(corpus)?),
            Self::Trigram => Box::new(Trigram::build(corpus, progress)?),
            Self::Sqlite => Box::new(Sqlite::build(&corpus, dir, progress)?),
        })
    }
}

impl fmt::Display for DataPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// There is no data path of this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no data path is called {0:?}: use scan, trigram or sqlite")]
pub struct UnknownDataPath(String);

impl FromStr for DataPath {
    type Err = UnknownDataPath;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|path| path.as_str() == name).ok_or_else(|| UnknownDataPath(name.into()))
    }
}

/// A thread pool for one engine, with a thread for every second core. Three nodes run on the same machine in
/// the quickstart, and a busy one must leave cores for the others.
fn pool(name: &'static str) -> Result<rayon::ThreadPool, rayon::ThreadPoolBuildError> {
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
    rayon::ThreadPoolBuilder::new().num_threads(threads).thread_name(move |n| format!("{name}-{n}")).build()
}
