//! Keeps the directory on disk, so that a proxy finds the nodes after a start without the supervisor.

use std::{
    fs::{self, DirBuilder},
    future::pending,
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{task::spawn_blocking, time::sleep};
use wardkeep_client::{Member, Replicated};
use wardkeep_proto::v1::DirectoryView;
use wardkeep_server::checksum;
use wardkeep_server::whole_file;

/// The shortest time between two writes, and between two tries of one that has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// Empty if there is none. `own` is the node in this process, which may have another port by now.
pub(super) fn read(path: Option<&Path>, own: Option<&Member>) -> DirectoryView {
    let mut view = path.map_or_default(read_file);
    if let Some(own) = own
        && let Some(node) = view.members.iter_mut().flat_map(|it| &mut it.node).find(|it| it.name == own.name)
    {
        node.uri.clone_from(&own.uri);
    }
    view
}

fn read_file(path: &Path) -> DirectoryView {
    let why = match fs::read(path).map(|bytes| checksum::decode(&bytes)) {
        Ok(Some(view)) => return view,
        Ok(None) => "it is damaged".to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => return DirectoryView::default(),
        Err(error) => error.to_string(),
    };
    let path = path.display();
    tracing::warn!("cannot use {path}: {why}; other nodes get calls once the supervisor has answered");
    DirectoryView::default()
}

/// Writes each change, until it is dropped.
pub(super) async fn keep(path: Option<PathBuf>, channel: &Replicated) -> ! {
    let Some(path) = path else { pending::<!>().await };
    let mut views = channel.directory_to_store();
    let mut stored = DirectoryView::default();
    let mut has_warned = false;
    loop {
        let Ok(view) = views.wait_for(|view| *view != stored).await.map(|view| view.clone()) else {
            pending::<!>().await;
        };
        let (to, bytes) = (path.clone(), checksum::encode(&view));
        match spawn_blocking(move || write(&to, &bytes)).await.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(()) => stored = view,
            Err(_) if has_warned => {}
            Err(error) => {
                has_warned = true;
                let path = path.display();
                tracing::warn!(
                    "cannot write {path}: {error}; after a restart, this proxy needs the supervisor"
                );
            }
        }
        sleep(PAUSE).await;
    }
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    whole_file::replace(path, bytes, whole_file::READABLE)
}
