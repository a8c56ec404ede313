//! Carries out commands of the supervisor, if it is in charge of this node, and reports their outcome.

use chrono::Utc;
use wardkeep_proto::{
    Error, date,
    text::clean,
    trace,
    v1::{self, node_message::Kind as Up},
};
use wardkeep_server::{upgrade, wire};

use crate::{config::read_again, control::ControlLoop, error::NodeError, ward::NextTry};

impl ControlLoop {
    /// Carries out a command. Refuses it if it comes from an old epoch, or from a supervisor that has not
    /// welcomed the node.
    pub(crate) fn handle_command(&mut self, command: v1::Command) {
        let span = tracing::info_span!("node.command", node = %self.name(), reason = %clean(&command.reason), id = command.id);
        if !command.traceparent.is_empty() {
            trace::follow_parent(&span, &command.traceparent);
        }
        let (id, reason) = (command.id, command.reason.clone());
        let outcome = if command.epoch < self.setup.leadership.epoch {
            let error = NodeError::OldEpoch { got: command.epoch, highest: self.setup.leadership.epoch };
            Some(Err(error.into()))
        } else if !self.welcomed {
            Some(Err(NodeError::NoMandate.into()))
        } else {
            span.in_scope(|| {
                tracing::info!(kind = command.kind.as_ref().map_or("?", command_name), "{reason}")
            });
            #[cfg(any(test, feature = "testing"))]
            self.setup.hooks.obeyed(command.epoch);
            self.execute(id, command.kind)
        };
        if let Some(outcome) = outcome {
            span.in_scope(|| self.answer_command(id, outcome));
        }
    }

    fn answer_command(&mut self, id: u64, outcome: Result<(), Error>) {
        let error = outcome.err().map(|error| self.record_error(error));
        self.send(Up::CommandDone(v1::CommandDone { id, error }));
    }

    /// Logs an error of the node itself, and returns it for an answer.
    pub(crate) fn record_error(&self, error: Error) -> v1::Error {
        let error = error.at(self.name(), "", 0);
        self.setup.error_buffer.write(&error);
        error.into_proto()
    }

    /// Returns `None` if the command is answered later.
    fn execute(&mut self, id: u64, kind: Option<v1::command::Kind>) -> Option<Result<(), Error>> {
        use v1::command::Kind;
        let host = &mut self.setup.host;
        Some(match kind {
            Some(Kind::Start(start)) => host.start(start.slot, start.after_incarnation),
            Some(Kind::Stop(stop)) => {
                let grace = wire::to_duration(stop.grace);
                host.stop_or_replace(stop.slot, stop.incarnation, grace, stop.replaced, stop.stalled)
            }
            Some(Kind::Hold(hold)) => {
                let held = if hold.released {
                    host.release(hold.slot, hold.incarnation)
                } else {
                    let retry =
                        wire::to_duration(hold.retry_after).map(|after| NextTry::new(hold.tries, after));
                    host.hold(hold.slot, hold.incarnation, hold.quarantined, retry)
                };
                if hold.by_operator && held.is_ok() {
                    host.keep_stopped(hold.slot, true);
                }
                self.publish();
                held
            }
            Some(Kind::ReplaceCopy(replace)) => host.replace_copy(replace.slot, replace.copy),
            Some(Kind::Upgrade(order)) => {
                // If there is no room, the upgrade that waits will do.
                self.setup.upgrade_orders.iter().for_each(|orders| _ = orders.try_send(order));
                Ok(())
            }
            // The supervisor repeats the order to the successor.
            Some(Kind::Trial(_)) if upgrade::is_leaving() => Ok(()),
            Some(Kind::Trial(order)) => {
                self.follow(*order);
                Ok(())
            }
            Some(Kind::ForgetRelease(forget)) => {
                host.adopt_release(forget.slot, forget.force);
                Ok(())
            }
            Some(Kind::Releases(service)) => {
                host.learn_releases(*service);
                Ok(())
            }
            Some(Kind::Drain(drain)) => {
                self.drain(drain.on);
                Ok(())
            }
            Some(Kind::ApplyConfig(apply)) => self.begin_apply(id, apply),
            Some(Kind::RestartNode(_)) if self.setup.is_part_of_up => Err(NodeError::PartOfUp.into()),
            Some(Kind::RestartNode(_)) if !self.setup.restartable && !self.setup.before_restart.is_set() => {
                let why = "that would skip the program's own shutdown; send it SIGTERM, or build its node with `before_restart` or `restartable`";
                Err(NodeError::RestartTooEarly(why.to_owned()).into())
            }
            Some(Kind::RestartNode(restart)) => {
                self.begin_restart_check(id, restart);
                return None;
            }
            None => {
                Err(NodeError::Misconfigured("this version of the node does not know the command".into())
                    .into())
            }
        })
    }

    /// Starts to check whether the process could run after a restart in place, with its configuration file as
    /// it is now. If it could not, a restart would stop wards that are fine. [`Self::finish_restart_check`]
    /// goes on with the result.
    fn begin_restart_check(&mut self, command: u64, restart: v1::RestartNode) {
        let read = self.setup.config.as_ref().map(|file| file.read.clone());
        let plan = self.setup.reexec.clone();
        self.restart_checks.spawn(async move {
            let tried = async {
                read_again(read).await?;
                plan.try_out().await
            };
            (command, restart, tried.await)
        });
    }

    /// Answers the command. Returns it if the node restarts now.
    pub(crate) fn finish_restart_check(
        &mut self,
        (command, restart, tried): (u64, v1::RestartNode, Result<(), String>),
    ) -> Option<v1::RestartNode> {
        let outcome = match date(restart.not_after) {
            Some(last) if Utc::now() > last && tried.is_ok() => Err(NodeError::RestartTooLate),
            _ => tried.map_err(NodeError::RestartRefused),
        };
        let outcome =
            outcome.and_then(|()| self.check_no_release_command().map_err(NodeError::RestartTooEarly));
        let restart = outcome.is_ok().then_some(restart);
        self.answer_command(command, outcome.map_err(Error::from));
        restart
    }
}

fn command_name(kind: &v1::command::Kind) -> &'static str {
    use v1::command::Kind;
    match kind {
        Kind::Start(_) => "start",
        Kind::Stop(_) => "stop",
        Kind::RestartNode(_) => "restart node",
        Kind::Upgrade(_) => "upgrade",
        Kind::Drain(_) => "drain",
        Kind::Hold(_) => "hold",
        Kind::ReplaceCopy(_) => "replace a copy",
        Kind::Trial(_) => "deploy",
        Kind::ForgetRelease(_) => "forget the last good release",
        Kind::Releases(_) => "note the releases of a service",
        Kind::ApplyConfig(_) => "apply its configuration",
    }
}
