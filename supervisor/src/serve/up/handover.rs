//! What `up` hands over besides its node and its listeners.

use std::{
    ffi::OsString,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
    sync::OnceLock,
};

use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use wardkeep_config::up::{Machine, Settings, Source};
use wardkeep_console::project;
use wardkeep_proto::v1::ConfigEffect;
use wardkeep_server::{
    config_diff::{Entry, diff},
    upgrade::files::{self, Manifest},
};

use super::print::Printed;
use crate::serve::upgrade::{Daemon, text_at_start};

/// The note with an earlier text of the file, whose `[proxy]` is to be used.
const PROXY_TEXT: &str = "file for [proxy]";

const WORKING_FOLDER: &str = "working folder";

/// The name of the folder in which the first process has started. A link in it may have moved since.
pub(super) fn working_folder() -> PathBuf {
    let inherited = files::take_note(WORKING_FOLDER).map(|bytes| OsString::from_vec(bytes).into());
    inherited.or_else(project::current_dir).unwrap_or_default()
}

pub(super) struct Handover {
    working_folder: PathBuf,
    /// The folder of the store as it is named, and where that led at the start.
    data: OnceLock<(PathBuf, Option<PathBuf>)>,
    source: Source,
    machine: Machine,
    proxy_text: String,
    /// Those with which the supervisor has started.
    entries: Vec<Entry>,
    pub(super) printed: Printed,
    pub(super) stop_supervisor: CancellationToken,
    pub(super) supervisor_stopped: CancellationToken,
}

impl Handover {
    /// Also returns the settings with which this process starts.
    pub(super) fn read(
        source: &Source,
        machine: &Machine,
        working_folder: &Path,
    ) -> Result<(Self, Settings), String> {
        let text = source.file.as_deref().map(text_at_start).transpose()?.unwrap_or_default();
        let proxy_text = files::take_text(PROXY_TEXT).unwrap_or_else(|| text.clone());
        let settings = source.parse_for(machine, &text, &proxy_text)?;
        let handover = Self {
            working_folder: working_folder.to_owned(),
            data: OnceLock::new(),
            source: source.clone(),
            machine: machine.clone(),
            proxy_text,
            entries: settings.supervisor.1.entries.clone(),
            printed: Printed::inherited(),
            stop_supervisor: CancellationToken::new(),
            supervisor_stopped: CancellationToken::new(),
        };
        Ok((handover, settings))
    }

    /// Call it when the store is open.
    pub(super) fn note_data(&self, folder: PathBuf) {
        let real = folder.canonicalize().ok();
        let _ = self.data.set((folder, real));
    }
}

impl Daemon for Handover {
    async fn check(&self) -> Result<(), String> {
        if let Some((named, Some(real))) = self.data.get()
            && !named.canonicalize().is_ok_and(|now| now == *real)
        {
            let named = named.display();
            return Err(format!(
                "its data is no longer at {named}, so it would start with other data; put it back"
            ));
        }

        let source = self.source.clone();
        let machine = self.machine.clone();
        let read =
            spawn_blocking(move || source.read_for(&machine).map(|settings| settings.supervisor.1.entries));
        let mut changes = diff(&self.entries, &read.await.map_err(|error| error.to_string())??);
        changes.retain(|change| change.effect() == ConfigEffect::Refused);
        match changes.first() {
            Some(change) => {
                Err(format!("{} under [supervisor] has changed; take that back, or restart `up`", change.key))
            }
            None => Ok(()),
        }
    }

    async fn release(&self, manifest: &mut Manifest) {
        manifest.add_note(WORKING_FOLDER, self.working_folder.as_os_str().as_bytes());
        self.printed.hand_over(manifest);
        // Only one process may have the store.
        self.stop_supervisor.cancel();
        self.supervisor_stopped.cancelled().await;
    }

    fn add_way_back(&self, manifest: &mut Manifest) {
        manifest.add_note(PROXY_TEXT, self.proxy_text.clone());
    }
}
