//! The settings of a program that serves gRPC.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use wardkeep_proto::patterns::ANY_SERVICE;

/// Most processes of one ward.
const MAX_COPIES: usize = 256;

/// How a program serves gRPC behind its node. Pass it to [`Program::serves`](crate::Program::serves).
///
/// ```
/// use wardkeep_node::{Program, Serve, Ward};
///
/// let thumbs = Program::new("python3").args(["thumbs.py", "unix:{socket}"]);
/// let ward = Ward::process("thumbs", thumbs.serves(Serve { copies: 4, ..Serve::default() }));
/// ```
#[derive(Clone, Debug)]
pub struct Serve {
    /// Where the program listens. It finds the address in `WARDKEEP_ADDRESS`.
    pub listen: Listen,
    /// Full names of the services to offer. Default: all that its reflection or `descriptors` list. With `["*"]` that
    /// holds, too, and a program that has neither gets the calls to all services that no other ward offers.
    pub services: Vec<String>,
    /// A file with an encoded `FileDescriptorSet`, used in place of reflection. It is read when a copy starts.
    pub descriptors: Option<PathBuf>,
    /// How many processes share the calls. Default: 1.
    pub copies: usize,
    /// When a healthy copy is replaced.
    pub recycle: Recycle,
    /// Most calls in progress, for all copies together. See `ServiceWard::concurrency`.
    pub concurrency: Option<usize>,
    /// See `ServiceWard::queue`.
    pub queue: Option<usize>,
    /// Runs a call only once if it is sent again within this time. The ward remembers 10,000 calls and 16 MiB of
    /// replies. See `ServiceWard::dedupe`.
    pub dedupe: Option<Duration>,
    /// Who may call the program. See `ServiceWard::allow`.
    pub allow: Option<Vec<String>>,
    /// Who may call single methods. See `ServiceWard::allow_method`.
    pub allow_method: BTreeMap<String, Vec<String>>,
}

/// Makes the descriptors of a program from its files. It is asked when a copy starts, and may block.
#[doc(hidden)]
pub trait Describe: fmt::Debug + Send + Sync + 'static {
    /// Returns an encoded `FileDescriptorSet`, and which of its services are the program's. `dir` is that of the program.
    ///
    /// # Errors
    /// Says in one line what is wrong.
    fn describe(&self, dir: &Path) -> Result<(Vec<u8>, BTreeSet<String>), String>;
}

/// What a program that serves speaks.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC.
    Grpc,
    /// HTTP/1.1 or 1.0.
    Http1,
    /// HTTP/2 without TLS.
    Http2,
    /// Nothing that the node passes on. Such containers are only watched.
    None,
}

/// Where a program listens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Listen {
    /// On a Unix socket in a private folder, so that nobody can bypass the node. Its path replaces `{socket}` in
    /// arguments and variables. A program that has `{port}` there gets a [`Port`](Self::Port) instead.
    #[default]
    Socket,
    /// On a free port of 127.0.0.1. It replaces `{port}`, and is in `PORT`.
    Port,
    /// Always at this address. There can be one copy only, so calls wait while it restarts.
    Fixed(SocketAddr),
}

/// A copy is replaced when it exceeds one of these limits. By default there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recycle {
    /// Memory of its process group, in bytes. It is measured as for [`Program::max_memory`](crate::Program::max_memory).
    pub memory: Option<u64>,
    /// Number of calls.
    pub calls: Option<u64>,
    /// Time since it became ready.
    pub age: Option<Duration>,
}

impl Default for Serve {
    fn default() -> Self {
        let (listen, services, recycle) = Default::default();
        Self {
            listen,
            services,
            descriptors: None,
            copies: 1,
            recycle,
            concurrency: None,
            queue: None,
            dedupe: None,
            allow: None,
            allow_method: BTreeMap::new(),
        }
    }
}

impl Serve {
    /// The services that it names. Empty: all.
    #[doc(hidden)]
    pub fn named_services(&self) -> &[String] {
        if self.takes_any_service() { &[] } else { &self.services }
    }

    #[doc(hidden)]
    pub fn takes_any_service(&self) -> bool {
        self.services == [ANY_SERVICE]
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let Recycle { memory, calls, age } = self.recycle;
        if !(1..=MAX_COPIES).contains(&self.copies) {
            return Err(format!("copies must be between 1 and {MAX_COPIES}"));
        }
        if self.copies > 1 && matches!(self.listen, Listen::Fixed(_)) {
            return Err("copies cannot share one address; leave it out, and let the program listen on WARDKEEP_ADDRESS".into());
        }
        if memory == Some(0) || calls == Some(0) || age == Some(Duration::ZERO) {
            return Err("recycle has a limit of 0; leave it out for no limit".into());
        }
        match self.named_services().iter().find(|name| !is_service_name(name)) {
            Some(name) => {
                Err(format!("serve has {name:?}, which is not the name of a service; write package.Service"))
            }
            None => Ok(()),
        }
    }
}

/// Whether this is like `package.Service`.
pub fn is_service_name(name: &str) -> bool {
    (1..=256).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c))
}

impl Recycle {
    /// Why a copy has to be replaced, if it has to.
    #[doc(hidden)]
    pub fn reason(&self, memory: u64, calls: u64, age: Duration) -> Option<String> {
        // Without a call, the next copy would use just as much.
        if calls > 0 && self.memory.is_some_and(|most| memory > most) {
            Some(format!("it used {} MiB of memory", memory >> 20))
        } else if self.calls.is_some_and(|most| calls >= most) {
            Some(format!("it had {calls} calls"))
        } else {
            self.age.filter(|most| age >= *most).map(|most| format!("it was {most:?} old"))
        }
    }
}
