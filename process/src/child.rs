//! The process of a ward. This node has started it, or a predecessor has.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
    process::ExitStatus,
    sync::Arc,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use tokio::{net::unix::pipe::Receiver, process::Command};
use wardkeep_proto::sync::Mutex;
use wardkeep_server::upgrade::{self, exit, files};

use super::{
    guard::{Group, Guard},
    parent_death::{Lifeline, set_mark},
    strays::new_mark,
};
use crate::handover::{ProcessState, StreamState};

pub struct Child {
    origin: Origin,
    pub(super) stdout: Option<Receiver>,
    pub(super) stderr: Option<Receiver>,
    /// What a successor has to know. Whoever opens or closes one of its files notes that here.
    pub state: Arc<Mutex<ProcessState>>,
    _lifeline: Lifeline,
}

enum Origin {
    Started(tokio::process::Child),
    /// With its end, or why that is not known.
    Adopted(Shared<BoxFuture<'static, Result<ExitStatus, Arc<io::Error>>>>),
}

impl Child {
    /// Call it on the thread of the control loop. `slot` is that of its ward.
    pub fn start(guard: &Arc<Guard>, slot: u32, mut command: Command) -> io::Result<(Self, Group)> {
        let lifeline = Lifeline::attach(&mut command)?;
        let mark = new_mark();
        set_mark(&mut command, mark);
        let (mut child, group) = guard.start(command)?;

        let receiver = |pipe: io::Result<OwnedFd>| Receiver::from_owned_fd(pipe?);
        let stdout = child.stdout.take().map(|pipe| receiver(pipe.into_owned_fd())).transpose()?;
        let stderr = child.stderr.take().map(|pipe| receiver(pipe.into_owned_fd())).transpose()?;
        let stream = |pipe: &Receiver| StreamState { pipe: pipe.as_raw_fd(), unfinished: Vec::new() };
        let state = group.keep_state(
            slot,
            ProcessState {
                pid: group.id().as_raw(),
                lifeline: lifeline.0.iter().map(OwnedFd::as_raw_fd).collect(),
                stdout: stdout.as_ref().map(stream),
                stderr: stderr.as_ref().map(stream),
                mark,
                ..ProcessState::default()
            },
        );
        Ok((Self { origin: Origin::Started(child), stdout, stderr, state, _lifeline: lifeline }, group))
    }

    pub fn adopt(guard: &Arc<Guard>, slot: u32, state: ProcessState) -> (Self, Group) {
        let receiver = |stream: &StreamState| Receiver::from_owned_fd(files::take(stream.pipe)?).ok();
        let pid = state.pid;
        let ended = async move {
            let status = exit::status_of(pid).await;
            // Its last words cannot be read before.
            upgrade::taken_over().await;
            status.map_err(Arc::new)
        };

        let group = guard.adopt(pid);
        let child = Self {
            origin: Origin::Adopted(ended.boxed().shared()),
            stdout: state.stdout.as_ref().and_then(receiver),
            stderr: state.stderr.as_ref().and_then(receiver),
            _lifeline: Lifeline(state.lifeline.iter().copied().filter_map(files::take).collect()),
            state: group.keep_state(slot, state),
        };
        (child, group)
    }

    /// Waits until it has ended. Cancel safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        match &mut self.origin {
            Origin::Started(child) => child.wait().await,
            Origin::Adopted(ended) => ended.clone().await.map_err(io::Error::other),
        }
    }
}
