//! The address in `WARDKEEP_PROXY`, to which a program sends its own calls.
//!
//! Each process has a port of its own, so the node knows whose call it is. Until somebody connects, a port costs one file
//! and one idle task. The node imports no client, so the program that runs it provides the [`Proxy`].

use std::{
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    os::fd::{AsRawFd as _, RawFd},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use nix::sys::resource::{Resource, getrlimit};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::{Semaphore, TryAcquireError},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;
use wardkeep_server::upgrade::{self, files};

use super::CopyCalls;

/// Ports get an eighth of the files that the node may open beyond this number. So under a low limit, nearly as many
/// programs start as without them.
const RESERVED_FILES: u64 = 512;
const SHARE_OF_FILES: u64 = 8;

/// Without free files, accepting fails at once. The loop would use a whole core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The process to which a port belongs.
#[derive(Clone, Debug)]
pub struct Owner {
    /// The name of its ward.
    pub ward: Arc<str>,
    /// The ID of its user.
    pub user: u32,
    /// That is neither root nor the node's user.
    pub is_other_user: bool,
    /// Sees its calls.
    pub calls: Arc<CopyCalls>,
}

/// Passes the calls of programs on.
pub trait Proxy: Send + Sync + 'static {
    /// Serves a port and the first connection to it, until the future is dropped.
    fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        first: TcpStream,
        owner: Owner,
    ) -> BoxFuture<'static, ()>;
}

/// Opens the ports of a node.
pub(crate) struct WayOut {
    proxy: Arc<dyn Proxy>,
    /// One permit for each port that can still be opened.
    room: Arc<Semaphore>,
}

impl fmt::Debug for WayOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WayOut")
    }
}

/// A port and its connections are closed when this is dropped.
pub(crate) struct Port {
    pub(crate) address: SocketAddr,
    pub(crate) listener: RawFd,
    _serving: AbortOnDropHandle<()>,
}

impl WayOut {
    pub(crate) fn new(proxy: Arc<dyn Proxy>) -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        let ports = u16::try_from(files.saturating_sub(RESERVED_FILES) / SHARE_OF_FILES).unwrap_or(u16::MAX);
        Self { proxy, room: Arc::new(Semaphore::new(usize::from(ports).max(16))) }
    }

    /// Opens a port, or takes over one that is `inherited`. It is served on `runtime`.
    pub(crate) fn open(&self, owner: Owner, inherited: Option<RawFd>, runtime: &Handle) -> io::Result<Port> {
        let no_room =
            |_: TryAcquireError| io::Error::other("the node may open too few files; raise its `ulimit -Hn`");
        let permit = self.room.clone().try_acquire_owned().map_err(no_room)?;
        let listener = match inherited.and_then(files::take) {
            Some(inherited) => inherited.into(),
            None => std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?,
        };
        let number = listener.as_raw_fd();
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let listener = {
            let _entered = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let proxy = self.proxy.clone();
        let serving = runtime.spawn(async move {
            let _work = upgrade::work();
            upgrade::taken_over().await;
            let first = loop {
                tokio::select! {
                    biased;
                    () = upgrade::retired() => return,
                    accepted = listener.accept() => match accepted {
                        Ok((first, _)) => break first,
                        Err(_) => sleep(ACCEPT_PAUSE).await,
                    },
                }
            };
            proxy.serve(listener, first, owner).await;
            drop(permit);
        });
        Ok(Port { address, listener: number, _serving: AbortOnDropHandle::new(serving) })
    }
}
