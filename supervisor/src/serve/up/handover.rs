//! What `up` hands over besides its node and its listeners.

use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use wardkeep_config::up::{Settings, Source};
use wardkeep_proto::v1::ConfigEffect;
use wardkeep_server::{
    config_diff::{Entry, diff},
    upgrade::files::{self, Manifest},
};

use super::print::Printed;
use crate::serve::upgrade::{Daemon, text_at_start};

/// The note with an earlier text of the file, whose `[proxy]` is to be used.
const PROXY_TEXT: &str = "file for [proxy]";

pub(super) struct Handover {
    source: Source,
    proxy_text: String,
    /// Those with which the supervisor has started.
    entries: Vec<Entry>,
    pub(super) printed: Printed,
    pub(super) stop_supervisor: CancellationToken,
    pub(super) supervisor_stopped: CancellationToken,
}

impl Handover {
    /// Also returns the settings with which this process starts.
    pub(super) fn read(source: &Source) -> Result<(Self, Settings), String> {
        let text = source.file.as_deref().map(text_at_start).transpose()?.unwrap_or_default();
        let proxy_text = files::take_text(PROXY_TEXT).unwrap_or_else(|| text.clone());
        let settings = source.parse(&text, &proxy_text)?;
        let handover = Self {
            source: source.clone(),
            proxy_text,
            entries: settings.supervisor.1.entries.clone(),
            printed: Printed::inherited(),
            stop_supervisor: CancellationToken::new(),
            supervisor_stopped: CancellationToken::new(),
        };
        Ok((handover, settings))
    }
}

impl Daemon for Handover {
    async fn check(&self) -> Result<(), String> {
        let source = self.source.clone();
        let read = spawn_blocking(move || source.read().map(|settings| settings.supervisor.1.entries));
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
        self.printed.hand_over(manifest);
        // Only one process may have the store.
        self.stop_supervisor.cancel();
        self.supervisor_stopped.cancelled().await;
    }

    fn add_way_back(&self, manifest: &mut Manifest) {
        manifest.add_note(PROXY_TEXT, self.proxy_text.clone());
    }
}
