//! Applies configuration files for operators, and waits for the effect.

use std::sync::Arc;

use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout_at},
};
use wardkeep_proto::{
    Error,
    v1::{self, ConfigAction},
};

use crate::{
    api::operator::{
        Api, can_start, cause_and_actor, deadline, find_ward, has_run_to_its_end, quarantined_again,
    },
    error::SupervisorError,
    fleet::messages::{self, FleetMessage},
};

impl Api {
    /// Applies the supervisor's own file whenever it is notified, which SIGHUP does.
    pub(crate) async fn reloads(self, notified: Arc<Notify>) {
        loop {
            notified.notified().await;
            let request =
                v1::ConfigRequest { reason: "its process received SIGHUP".to_owned(), ..Default::default() };
            match self.apply(&request).await {
                Ok(outcome) if outcome.hosted_from_code => {
                    tracing::warn!("there is no configuration file to apply");
                }
                Ok(outcome) => tracing::info!("configuration applied: {} changes", outcome.changes.len()),
                Err(error) => error.log(),
            }
        }
    }

    /// Has a file applied. Returns the changes without waiting for their effect.
    pub(crate) async fn apply(&self, request: &v1::ConfigRequest) -> Result<v1::ConfigOutcome, Error> {
        let begun = Instant::now();
        if let Ok(outcome) = timeout_at(deadline(begun), self.have_applied(request)).await {
            return outcome;
        }
        let of = if request.node.is_empty() { "the supervisor" } else { &request.node };
        let what = format!("applying the configuration of {of}");
        Err(SupervisorError::NotSeen { what, waited: begun.elapsed() }.into())
    }

    async fn have_applied(&self, request: &v1::ConfigRequest) -> Result<v1::ConfigOutcome, Error> {
        let (cause, actor) = cause_and_actor(&request.reason, &request.actor);
        let (answer, answered) = oneshot::channel();
        let wanted =
            messages::ConfigRequest { dry_run: request.dry_run, force: request.force, cause, actor, answer };
        let node = request.node.clone();
        let msg = if node.is_empty() {
            let Some(read) = self.config.clone() else {
                return Ok(v1::ConfigOutcome { hosted_from_code: true, ..Default::default() });
            };
            let read = tokio::task::spawn_blocking(move || read()).await;
            let now = read.unwrap_or_else(|e| Err(format!("the file cannot be read: {e}")));
            let now = Box::new(now.map_err(SupervisorError::Unfit)?);
            FleetMessage::ApplySupervisorConfig { now, wanted }
        } else {
            FleetMessage::ApplyNodeConfig { node: node.clone(), wanted }
        };
        self.fleet.send(msg).await.map_err(|_| SupervisorError::ShuttingDown)?;
        // The session in which the node was asked has ended.
        answered.await.map_err(|_| SupervisorError::NotAttending(node))?
    }

    /// Waits until new wards, and those that have to be restarted, run with the new configuration.
    pub(crate) async fn until_applied(
        &self,
        node: &str,
        before: &v1::Fleet,
        outcome: &v1::ConfigOutcome,
    ) -> Result<(), Error> {
        let is_new = |change: &&v1::ConfigChange| {
            change.noun == "ward" && change.action() == ConfigAction::Added && change.key.is_empty()
        };
        let added = outcome.changes.iter().filter(is_new).map(|change| (&change.name, 0));
        let known = |ward: &str| find_ward(before, node, ward).map_or(0, |ward| ward.incarnation);
        let restarts = outcome.restarts.iter().map(|ward| (ward, known(ward)));
        for (ward, incarnation) in restarts.chain(added) {
            let what = format!("start of {node}/{ward} with its new configuration");
            let seen = |fleet: &v1::Fleet| {
                match find_ward(fleet, node, ward) {
                    Some(now) if quarantined_again(&now, incarnation) => {
                        Err(format!("it is quarantined ({})", now.status))
                    }
                    Some(now) if now.state() == v1::WardState::Running && now.incarnation > incarnation => {
                        Ok(Some(()))
                    }
                    Some(now) if has_run_to_its_end(&now, incarnation) && now.failed => {
                        Err(format!("it has failed ({})", now.status))
                    }
                    // Done if only an operator starts it, or if it has finished already.
                    Some(now) if now.state() == v1::WardState::Stopped => {
                        let is_manual =
                            incarnation == 0 && now.spec.as_ref().is_some_and(|spec| spec.manual_start);
                        let has_finished = has_run_to_its_end(&now, incarnation.saturating_sub(1));
                        Ok((has_finished || is_manual || now.held).then_some(()))
                    }
                    Some(now) => can_start(&now, incarnation).map(|()| None),
                    // A new ward appears in a later snapshot. A ward that was there before has been removed
                    // since.
                    None => Ok((incarnation > 0).then_some(())),
                }
            };
            self.wait(what, seen).await?;
        }
        Ok(())
    }
}
