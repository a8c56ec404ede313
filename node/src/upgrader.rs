//! How the program `wardkeep` takes its node through an upgrade in place.

use std::time::Duration;

use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use wardkeep_proto::v1;
use wardkeep_server::upgrade::{self, files::Manifest};

use crate::{
    config::{Read, read_again},
    control::{Obstacle, OwnerRequest, UpgradeStep, ask},
    node::{Node, NodeHandle},
};

const RETRY_PAUSE: Duration = Duration::from_millis(250);

const ENDED: &str = "it is stopping";

/// Takes a node through an upgrade in place.
pub struct Upgrader {
    /// Those of the supervisor.
    pub orders: mpsc::Receiver<v1::UpgradeOrder>,
    /// Set if the programs of a predecessor could not be taken over: why.
    pub restarted_because: Option<String>,
    node: NodeHandle,
    read: Option<Read>,
}

impl Upgrader {
    /// The note with the text of the node's file. A later edit must not count as applied.
    pub const FILE_NOTE: &str = "file";

    /// `program` is the version of this one.
    pub fn of(node: &mut Node, program: &str) -> Self {
        let (sender, orders) = mpsc::channel(1);
        let setup = &mut *node.setup;
        let inheritance = setup.inheritance.as_ref();
        if upgrade::is_enabled() {
            setup.upgrade_orders = Some(sender);
            setup.info.upgrades = Some(Box::new(v1::UpgradeState {
                count: inheritance.map_or(0, |it| it.upgrades),
                program: program.to_owned(),
                under_way: inheritance.is_some(),
                part_of_up: setup.is_part_of_up,
                ..Default::default()
            }));
        }
        Self {
            orders,
            restarted_because: inheritance.and_then(|it| it.state.as_ref().err().cloned()),
            read: setup.config.as_ref().map(|file| file.read.clone()),
            node: node.handle(),
        }
    }

    /// Begins a handover, and waits for what is in its way if that may pass. Also returns the longest grace of a ward.
    /// `read_text` reads the node's file, if it has one.
    ///
    /// # Errors
    /// Says in one line why not. Nothing has changed then.
    pub async fn begin(
        &self,
        read_text: impl Fn() -> Result<Option<String>, String>,
    ) -> Result<(Manifest, Duration), String> {
        let asked_at = Instant::now();
        loop {
            let text = read_text()?;
            let file = read_again(self.read.clone()).await?;

            let begin = |answer| OwnerRequest::Upgrade(UpgradeStep::Begin { file, asked_at, answer });
            match ask(&self.node.owner_requests, begin).await.ok_or(ENDED)? {
                Ok((mut manifest, grace)) => {
                    if let Some(text) = text {
                        manifest.add_note(Self::FILE_NOTE, text);
                    }
                    return Ok((manifest, grace));
                }
                Err(Obstacle::Passing(_)) if asked_at.elapsed() < upgrade::GRACE => sleep(RETRY_PAUSE).await,
                Err(Obstacle::Passing(why) | Obstacle::Lasting(why)) => return Err(why),
            }
        }
    }

    /// Adds the programs to a manifest. From then on the node only serves calls, so a successor has to follow.
    ///
    /// # Errors
    /// Fails if the node has ended.
    pub async fn hand_over(&self, manifest: Manifest) -> Result<Manifest, String> {
        let hand_over = |answer| OwnerRequest::Upgrade(UpgradeStep::HandOver(manifest, answer));
        Ok(ask(&self.node.owner_requests, hand_over).await.ok_or(ENDED)?)
    }

    /// Tells the supervisor how an upgrade has ended.
    pub async fn report(&self, outcome: v1::UpgradeOutcome, why: String) {
        // A node that has ended has no supervisor to tell.
        let _ = self.node.owner_requests.send(OwnerRequest::Upgrade(UpgradeStep::Report(outcome, why))).await;
    }
}
