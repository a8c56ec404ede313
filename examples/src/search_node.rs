//! Hosts the code search on a node.
//!
//! * The ward `search` is the gRPC service. See [`builder`] for how a node is set up, and `Searcher::answer`
//!   for how a handler runs blocking work that stops when the caller goes away.
//! * The ward `upkeep` is a background task. It checks whether files have changed since they were indexed.
//! * The ward `chaos` exists only in the quickstart. It makes the search hang, panic or fail.

use std::{
    hash::{DefaultHasher, Hasher as _},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::RwLock,
    time::{Instant, timeout},
};
use tonic::{Request, Response, Status};
use wardkeep_node::{Node, NodeBuilder, NodeError, OnPanic, Ward, WardContext};
use wardkeep_proto::{Error, Kind, error::Code};

use crate::{
    pb::{
        self, ChaosReply, ChaosRequest, SearchHit, SearchReply, SearchRequest,
        chaos_request::Fault,
        chaos_server::{Chaos, ChaosServer},
        search_server::{Search, SearchServer},
    },
    search::{Answer, Corpus, DataPath, Engine, File, Query, QueryError, SearchError, Sqlite},
};

/// Maximum number of hits if the request sets no limit.
const DEFAULT_LIMIT: u32 = 50;
/// Maximum number of hits in a reply.
const MAX_HITS: u32 = 1_000;
/// Shortest pause between two checks of the files.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(250);
/// A check locks out searches for about this long at most. If there are more files, it goes on after a pause.
const MAX_LOCK_TIME: Duration = Duration::from_millis(100);
/// The pause after a check is this many times as long as the check. So searches are locked out for a tenth of
/// the time at most.
const PAUSE_FACTOR: u32 = 9;
/// If a search takes longer, its ward counts as stalled and is restarted.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The errors of this service. By implementing [`Kind`], they become well-formed errors.
#[derive(Debug, thiserror::Error)]
enum ServiceError {
    #[error("the query is not valid: {0}")]
    BadQuery(#[from] QueryError),
    #[error("the index cannot be read")]
    Index(#[source] SearchError),
    #[error("the handle of the index is broken")]
    Broken,
    #[error("the search was called outside a node")]
    NoContext,
}

// Lets handlers return these errors with `?`.
wardkeep_proto::into_status!(ServiceError);

impl Kind for ServiceError {
    fn domain(&self) -> &'static str {
        "search.examples.wardkeep"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::BadQuery(_) => "BAD_QUERY",
            Self::Index(_) => "INDEX",
            Self::Broken => "BROKEN",
            Self::NoContext => "NO_CONTEXT",
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::BadQuery(_) => Code::InvalidArgument,
            Self::Index(_) => Code::Unavailable,
            Self::Broken => Code::Internal,
            Self::NoContext => Code::FailedPrecondition,
        }
    }

    fn user_message(&self) -> String {
        match self {
            Self::BadQuery(why) => format!("Please change the query: {why}."),
            _ => "The search is not available at the moment. Please try again later.".to_owned(),
        }
    }
}

/// What the wards share. It is created once, so it outlives their restarts.
struct Shared {
    engine: Arc<dyn Engine>,
    /// Guards the index: searches hold it for reading, upkeep for writing. Each incarnation of the search
    /// ward replaces the lock.
    index: Mutex<Arc<RwLock<()>>>,
    /// The fault that the next search for this text has to cause.
    next_fault: Mutex<Option<(Fault, String)>>,
    files: Vec<Indexed>,
}

/// A file, and the checksum of its text when it was indexed.
pub type Indexed = (PathBuf, u64);

/// Sets up a node that searches `files` with `engine`. With `chaos`, it also has the service that breaks the
/// search.
pub fn builder(name: &str, engine: Box<dyn Engine>, files: Vec<Indexed>, chaos: bool) -> NodeBuilder {
    let path = engine.data_path();
    let shared = Arc::new(Shared {
        engine: engine.into(),
        index: Mutex::default(),
        next_fault: Mutex::default(),
        files,
    });
    let (for_search, for_upkeep) = (shared.clone(), shared.clone());
    let search = Ward::service("search", move |_| SearchServer::new(Searcher::new(for_search.clone())))
        .allow(["client/*", "operator/*"]);
    let upkeep = Ward::task("upkeep", move |context| upkeep(context, for_upkeep.clone()));
    let mut builder = Node::builder(name)
        .label("data_path", path.as_str())
        .descriptors(pb::FILE_DESCRIPTOR_SET)
        .restartable()
        // By default, a panic only fails its own call. Restarting the ward is for the quickstart to show.
        .ward(search.stall_timeout(STALL_TIMEOUT).on_panic(OnPanic::Restart))
        .ward(upkeep.pulse_timeout(Duration::from_secs(10)));
    if chaos {
        builder =
            builder.ward(Ward::service("chaos", move |_| ChaosServer::new(ChaosService(shared.clone()))));
    }
    builder
}

/// Builds the engine for the files on a list ([`Corpus::save_list`]). Also returns the files with their
/// checksums. For SQLite, the index must already be in `dir`.
///
/// # Errors
/// Says in one line what cannot be read or built.
pub fn engine(path: DataPath, list: &Path, dir: &Path) -> Result<(Vec<Indexed>, Box<dyn Engine>), String> {
    let corpus = Arc::new(Corpus::from_list(list).map_err(|e| e.to_string())?);
    let indexed = |file: &File| (corpus.root.join(&file.path), checksum(file.text.as_bytes()));
    let files = corpus.files.iter().map(indexed).collect();
    let engine = match path {
        DataPath::Sqlite => Ok(Box::new(Sqlite::open_built(dir).map_err(|e| e.to_string())?) as _),
        DataPath::Scan | DataPath::Trigram => {
            path.build(corpus.clone(), dir, &|_| {}).map_err(|e| e.to_string())
        }
    };
    Ok((files, engine?))
}

fn checksum(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// One incarnation of the search ward.
struct Searcher {
    shared: Arc<Shared>,
    index: Arc<RwLock<()>>,
    is_broken: AtomicBool,
}

impl Searcher {
    fn new(shared: Arc<Shared>) -> Self {
        // The previous incarnation may have left its lock locked for ever, so make a new one.
        let index = Arc::<RwLock<()>>::default();
        *shared.index.lock().unwrap_or_else(PoisonError::into_inner) = index.clone();
        Self { shared, index, is_broken: AtomicBool::new(false) }
    }

    async fn answer(&self, context: &WardContext, request: SearchRequest) -> Result<Answer, Error> {
        let query = Query::new(request.query).map_err(ServiceError::BadQuery)?;
        let limit = if request.limit == 0 { DEFAULT_LIMIT } else { request.limit.min(MAX_HITS) };
        match self.fault(&query) {
            Fault::Hang => return self.hang(context).await,
            Fault::Panic => panic!("the chaos service has asked for a panic"),
            Fault::Break => self.is_broken.store(true, Relaxed),
            Fault::None => {}
        }
        if self.is_broken.load(Relaxed) {
            return Err(ServiceError::Broken.into());
        }
        let engine = self.shared.engine.clone();
        let guard = self.index.clone().read_owned().await;
        // `blocking` runs this on a thread where it may block. When the caller goes away or the deadline
        // passes, `is_cancelled` becomes true, and the search stops.
        let search = context.blocking(move |context| {
            let _guard = guard;
            engine.search(&query, limit as usize, &|| !context.is_cancelled())
        });
        match search.await? {
            Ok(answer) => Ok(answer),
            Err(SearchError::Stopped(_)) => Err(NodeError::Cancelled.into()),
            Err(error) => Err(ServiceError::Index(error).into()),
        }
    }

    /// The fault that this search has to cause, if any.
    fn fault(&self, query: &Query) -> Fault {
        let mut next = self.shared.next_fault.lock().unwrap_or_else(PoisonError::into_inner);
        next.take_if(|(_, of)| of == query.as_str()).map_or(Fault::None, |(fault, _)| fault)
    }

    /// A deadlock: a thread locks the index and never unlocks it.
    async fn hang(&self, context: &WardContext) -> Result<Answer, Error> {
        let index = self.index.clone();
        let hung = context.blocking(move |_| {
            let _guard = index.blocking_write();
            loop {
                std::thread::park();
            }
        });
        hung.await
    }
}

#[tonic::async_trait]
impl Search for Searcher {
    async fn search(&self, request: Request<SearchRequest>) -> Result<Response<SearchReply>, Status> {
        let context = WardContext::of(&request).ok_or(ServiceError::NoContext)?;
        let answer = self.answer(&context, request.into_inner()).await?;
        let hit = |hit: crate::search::Hit| SearchHit {
            path: hit.path,
            line: hit.line,
            column: hit.column,
            text: hit.text,
        };
        Ok(Response::new(SearchReply {
            hits: answer.hits.into_iter().map(hit).collect(),
            complete: answer.complete,
            data_path: self.shared.engine.data_path().to_string(),
        }))
    }
}

/// Regularly reads the files again and compares them with the index.
///
/// No search can run meanwhile. That is on purpose: real services have such pauses, for garbage collection,
/// compaction or reloading, and the quickstart shows how replicated requests hide them. Each node pauses at
/// another time.
async fn upkeep(context: WardContext, shared: Arc<Shared>) -> Result<(), Error> {
    // The process ID makes the interval different on each node.
    let pause = UPKEEP_INTERVAL + UPKEEP_INTERVAL.mul_f64(f64::from(std::process::id() % 64) / 128.0);
    let (mut took, mut checked, mut changed) = (Duration::ZERO, 0, 0);
    loop {
        context.sleep(pause.max(took * PAUSE_FACTOR)).await;
        if context.is_cancelled() {
            return Ok(());
        }
        let index = shared.index.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // If the lock is not free in time, the search ward hangs. Restarting it is the steward's job, so just
        // try again.
        let guard = context.wait(timeout(UPKEEP_INTERVAL, index.write_owned())).await;
        let Ok(guard) = guard else { continue };
        let work = shared.clone();
        let check = context.blocking(move |context| {
            let _guard = guard;
            let begun = Instant::now();
            let goes_on = |_: &&Indexed| !context.is_cancelled() && begun.elapsed() < MAX_LOCK_TIME;
            let differs =
                |(path, sum): &Indexed| !std::fs::read(path).is_ok_and(|now| checksum(&now) == *sum);
            let found: Vec<bool> = work.files.iter().skip(checked).take_while(goes_on).map(differs).collect();
            (found, begun.elapsed())
        });
        let (found, lasted) = check.await?;
        took = lasted;
        checked += found.len();
        changed += found.iter().filter(|differs| **differs).count();
        if checked < shared.files.len() {
            continue;
        }
        context.set_status(match changed {
            0 => format!("{checked} files unchanged"),
            n => format!("{n} files changed since they were indexed"),
        });
        (checked, changed) = (0, 0);
    }
}

/// Implements the service that breaks the search.
struct ChaosService(Arc<Shared>);

#[tonic::async_trait]
impl Chaos for ChaosService {
    async fn next(&self, request: Request<ChaosRequest>) -> Result<Response<ChaosReply>, Status> {
        let request = request.into_inner();
        let next = (request.fault(), request.query);
        *self.0.next_fault.lock().unwrap_or_else(PoisonError::into_inner) = Some(next);
        Ok(Response::new(ChaosReply {}))
    }
}
