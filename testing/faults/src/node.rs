//! A node of the suite. It has a ward of each kind, gives answers that can be checked, and causes trouble on
//! request.

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use clap::Args;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status};
use wardkeep_node::{Listen, Node, OnPanic, Program, Serve, Ward, WardContext, shutdown_signal};
use wardkeep_proto::{Error, error::Code};

use crate::{
    answer::{Answers, Path},
    pb::{
        self, Kind, Question, Reply, Trouble,
        answer_server::{Answer, AnswerServer},
    },
};

/// Environment variable with the path of a file. While that file exists, the node's program exits as soon as
/// it starts, and the copies of a program that serves exit at once.
pub const FAIL_IF_EXISTS: &str = "FAULTS_LACKS";

/// With this environment variable, the copies of a program that serves take a second to start.
pub const STARTS_SLOWLY: &str = "FAULTS_SLOW_START";

/// Reason of the error that all calls get during an outage.
pub const OUTAGE: &str = "OUTAGE";

/// Command line of the node.
#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// How it computes answers
    #[arg(long, default_value = "formula")]
    path: Path,
    /// Name [default: the path]
    #[arg(long)]
    name: Option<String>,
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: String,
    /// URI of the supervisor
    #[arg(long)]
    supervisor: Option<String>,
    /// URI at which clients reach it, if it differs from the address it listens on
    #[arg(long)]
    advertise: Option<String>,
    /// Accept plaintext on an address that other machines can reach
    #[arg(long)]
    insecure: bool,
    /// Host no process ward: a container with a single file has no program to run
    #[arg(long)]
    no_program: bool,
    /// Answer through this many copies of a program, instead of a Rust ward
    #[arg(long)]
    copies: Option<usize>,
    /// Restart the service ward when one of its handlers panics
    #[arg(long)]
    restart_on_panic: bool,
    /// Limit on open files
    #[arg(long)]
    max_files: Option<u64>,
    /// Limit on address space, in bytes beyond what the process uses at its start
    #[arg(long)]
    max_memory: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
enum AnswerError {
    #[error("the question {0} is larger than {largest}", largest = crate::answer::LARGEST)]
    TooLarge(u64),
    #[error("asked to fail, and {left} more times after this")]
    Flaps { left: u32 },
    #[error("the database does not answer")]
    Outage,
    #[error("cannot set the limit on {what}")]
    Limit { what: &'static str, source: nix::Error },
    #[error("cannot set up the program that serves")]
    Program(#[source] std::io::Error),
}

impl wardkeep_proto::Kind for AnswerError {
    fn domain(&self) -> &'static str {
        "faults.wardkeep"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::TooLarge(_) => "TOO_LARGE",
            Self::Flaps { .. } => "FLAPS",
            Self::Outage => OUTAGE,
            Self::Limit { .. } => "LIMIT",
            Self::Program(_) => "PROGRAM",
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::TooLarge(_) => Code::InvalidArgument,
            Self::Flaps { .. } => Code::Unavailable,
            Self::Outage => Code::Internal,
            Self::Limit { .. } | Self::Program(_) => Code::FailedPrecondition,
        }
    }

    fn user_message(&self) -> String {
        "The fault suite caused this error on purpose.".to_owned()
    }
}

/// Runs until SIGTERM or Ctrl-C.
///
/// # Errors
/// Fails if the node cannot be set up, or if it fails later.
pub async fn run(args: NodeArgs) -> Result<(), Error> {
    limit(&args)?;
    let flaps = Arc::new(AtomicU32::new(0));
    let answers = Arc::new(Answers::new(args.path));
    let for_ticks = flaps.clone();
    let on_panic = if args.restart_on_panic { OnPanic::Restart } else { OnPanic::Contain };
    let answer = Ward::service("answer", move |_| {
        AnswerServer::new(Answering {
            answers: answers.clone(),
            flaps: flaps.clone(),
            outage: Mutex::default(),
            blocked: TaskTracker::new(),
        })
    });
    // Copies read it when they start.
    let descriptors =
        args.copies.map(|_| descriptor_file(args.path)).transpose().map_err(AnswerError::Program)?;
    let answer: Ward = match args.copies {
        None => answer.stall_timeout(Duration::from_secs(1)).on_panic(on_panic).into(),
        Some(copies) => {
            let serve = Serve { listen: Listen::Port, descriptors, copies, ..Serve::default() };
            let program = Program::new(std::env::current_exe().map_err(AnswerError::Program)?);
            Ward::process("answer", program.args(["copy", args.path.name(), "{port}"]).serves(serve)).into()
        }
    };
    let name = args.name.unwrap_or_else(|| args.path.to_string());
    let mut builder = Node::builder(name.clone())
        .label("data_path", args.path.name())
        .machine(format!("machine-{}", args.path))
        .zone(format!("zone-{}", args.path))
        .descriptors(pb::FILE_DESCRIPTOR_SET)
        .restartable()
        .ward(answer)
        .ward(
            Ward::task("tick", move |context| tick(context, for_ticks.clone()))
                .group(format!("{name}-tick"))
                .pulse_timeout(Duration::from_secs(5)),
        );
    if !args.no_program {
        let script = format!("[ -e \"${FAIL_IF_EXISTS}\" ] && exit 1; exec sleep 1000000");
        let program = Program::new("/bin/sh").arg("-c").arg(script);
        builder = builder.ward(Ward::process("program", program).grace(Duration::from_secs(1)));
    }
    if args.insecure {
        builder = builder.insecure();
    }
    if let Some(supervisor) = args.supervisor {
        builder = builder.supervisor(supervisor);
    }
    if let Some(advertise) = args.advertise {
        builder = builder.advertise(advertise);
    }
    builder.bind(&args.listen).await?.run_until(shutdown_signal()).await
}

/// Its path is a part of the release, so it is the same after a restart. The cluster removes the folder.
fn descriptor_file(path: Path) -> std::io::Result<PathBuf> {
    let folder = std::env::var_os("XDG_STATE_HOME").map_or_else(std::env::temp_dir, PathBuf::from);
    let file = folder.join(format!("{path}.binpb"));
    std::fs::write(&file, pb::FILE_DESCRIPTOR_SET).map(|()| file)
}

/// Runs one copy of a program that serves, as a plain tonic server.
///
/// # Errors
/// Fails if it cannot listen, or when the file named by [`FAIL_IF_EXISTS`] exists.
pub async fn copy(path: Path, port: u16) -> crate::Outcome<()> {
    if std::env::var_os(STARTS_SLOWLY).is_some() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let away = async {
        while !std::env::var_os(FAIL_IF_EXISTS).is_some_and(|file| std::path::Path::new(&file).exists()) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let server = tonic::transport::Server::builder().add_service(answering_by(path));
    tokio::select! {
        biased;
        () = away => Err(crate::SuiteError(AnswerError::Outage.to_string())),
        ended = server.serve(([127, 0, 0, 1], port).into()) => crate::Context::context(ended, "serving"),
    }
}

/// Sets the resource limits from the command line.
fn limit(args: &NodeArgs) -> Result<(), AnswerError> {
    let set = |what, resource, most: u64| {
        let cannot = |source| AnswerError::Limit { what, source };
        let (_, hard) = getrlimit(resource).map_err(cannot)?;
        setrlimit(resource, most.min(hard), hard).map_err(cannot)
    };
    if let Some(most) = args.max_files {
        set("open files", Resource::RLIMIT_NOFILE, most)?;
    }
    if let Some(most) = args.max_memory {
        let in_use = wardkeep_kit::usage(std::process::id()).virtual_bytes;
        set("memory", Resource::RLIMIT_AS, in_use.saturating_add(most))?;
    }
    Ok(())
}

/// A background loop that works until it is asked to fail.
async fn tick(context: WardContext, flaps: Arc<AtomicU32>) -> Result<(), Error> {
    while !context.is_cancelled() {
        let take = |left: u32| left.checked_sub(1);
        if let Ok(left) = flaps.try_update(SeqCst, SeqCst, take) {
            return Err(AnswerError::Flaps { left: left - 1 }.into());
        }
        context.sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// The service `Answer` alone, for tests that set up their own node.
pub fn answering() -> AnswerServer<impl Answer> {
    answering_by(Path::Formula)
}

fn answering_by(path: Path) -> AnswerServer<Answering> {
    AnswerServer::new(Answering {
        answers: Arc::new(Answers::new(path)),
        flaps: Arc::default(),
        outage: Mutex::default(),
        blocked: TaskTracker::new(),
    })
}

struct Answering {
    answers: Arc<Answers>,
    flaps: Arc<AtomicU32>,
    /// End of the latest outage.
    outage: Mutex<Option<Instant>>,
    /// Tasks that block the runtime.
    blocked: TaskTracker,
}

impl Answering {
    async fn answer(&self, question: Question) -> Result<Response<Reply>, Status> {
        if let Some(trouble) = question.trouble {
            self.make(trouble);
        }
        if self.outage().is_some_and(|end| Instant::now() < end) {
            return Err(Error::from(AnswerError::Outage).into());
        }
        if question.wait_ms > 0 {
            tokio::time::sleep(Duration::from_millis(question.wait_ms.into())).await;
        }
        let number = question.number;
        let sum = self.answers.find(number).ok_or_else(|| Error::from(AnswerError::TooLarge(number)))?;
        Ok(Response::new(Reply {
            number,
            sum,
            path: self.answers.path().name().to_owned(),
            pid: std::process::id(),
        }))
    }

    fn outage(&self) -> MutexGuard<'_, Option<Instant>> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn make(&self, trouble: Trouble) {
        let time = Duration::from_millis(trouble.millis.into());
        match trouble.kind() {
            Kind::Unspecified => {}
            Kind::Panic => panic!("the fault suite asked for a panic"),
            Kind::BlockThread => std::thread::sleep(time),
            Kind::BlockRuntime => {
                let workers = tokio::runtime::Handle::current().metrics().num_workers();
                let until = Instant::now() + time;
                // More tasks than threads, so that every thread gets one. All of them sleep until the same
                // instant, so a task that starts late does not block longer.
                for _ in 0..workers * 4 {
                    self.blocked.spawn(async move {
                        std::thread::sleep(until.saturating_duration_since(Instant::now()));
                    });
                }
            }
            Kind::Abort => std::process::abort(),
            Kind::EatMemory => {
                let mut eaten: Vec<Vec<u8>> = Vec::new();
                loop {
                    // Written to, so that the kernel really allocates the pages.
                    eaten.push(vec![1; 4 << 20]);
                }
            }
            Kind::Flap => self.flaps.store(trouble.times, SeqCst),
            Kind::Outage => *self.outage() = Some(Instant::now() + time),
        }
    }
}

#[tonic::async_trait]
impl Answer for Answering {
    type WatchStream = BoxStream<'static, Result<Reply, Status>>;

    async fn watch(&self, request: Request<Question>) -> Result<Response<Self::WatchStream>, Status> {
        let reply = self.answer(request.into_inner()).await?.into_inner();
        let later = |reply| async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(reply)
        };
        Ok(Response::new(stream::repeat(reply).then(later).boxed()))
    }

    async fn ask(&self, request: Request<Question>) -> Result<Response<Reply>, Status> {
        self.answer(request.into_inner()).await
    }

    async fn ask_once(&self, request: Request<Question>) -> Result<Response<Reply>, Status> {
        self.answer(request.into_inner()).await
    }
}
