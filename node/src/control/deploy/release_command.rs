//! Starts a candidate after the `release_command` of its deploy, which runs at most once.

use std::collections::BTreeMap;

use tokio::{sync::watch, time::Instant};
use wardkeep_proto::{
    timestamp,
    v1::{self, ReleaseCommandOrder, ReleaseCommandState},
};

use super::{NOT_PREPARED, Part};
use crate::{
    control::ControlLoop,
    serving::{
        Order,
        release_command::{ReleaseCommand, State, is_running},
    },
};

/// The latest of each ward, with the ID of its deploy. It outlasts an attempt of that deploy, and the deploy itself.
pub(crate) type ReleaseCommands = BTreeMap<String, (String, watch::Receiver<State>)>;

const UNKNOWN: &str = "the outcome of the release_command is unknown, so it is not repeated; check what it has done, and deploy again";

impl ControlLoop {
    /// Fails while any command runs. It would end with this process, also if its deploy has been stopped.
    pub(crate) fn check_no_release_command(&self) -> Result<(), String> {
        match self.release_commands.iter().find(|(_, (_, state))| is_running(state)) {
            Some((ward, _)) => Err(format!("the release_command of {ward} still runs; wait for it")),
            None => Ok(()),
        }
    }

    /// Fails while the command of another deploy runs.
    pub(super) fn check_release_command(&self, order: &v1::TrialOrder) -> Result<(), String> {
        match self.release_commands.get(&order.ward) {
            Some((deploy, state)) if *deploy != order.deploy && !order.undo && is_running(state) => {
                Err("the release_command of an earlier deploy still runs; wait for it".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn release_command_of(&self, order: &v1::TrialOrder) -> Option<&watch::Receiver<State>> {
        let (deploy, state) = self.release_commands.get(&order.ward)?;
        (*deploy == order.deploy).then_some(state)
    }

    pub(super) fn has_run_release_command(&self, order: &v1::TrialOrder) -> bool {
        self.release_command_of(order).is_some()
    }

    /// Does what is due in the stage START, until the candidate has been started.
    pub(super) fn continue_start(&mut self, part: &mut Part) -> Result<(), String> {
        if part.report.stops_first && !part.order.stops_first {
            return Err("its ward cannot run twice; upgrade the supervisor first".to_owned());
        }
        let may_start = match part.order.release_command() {
            ReleaseCommandOrder::Unspecified | ReleaseCommandOrder::Skip => true,
            ReleaseCommandOrder::Run if self.release_command_of(&part.order).is_none() => {
                self.run_release_command(part)?;
                false
            }
            ReleaseCommandOrder::Run | ReleaseCommandOrder::Await => self.report_release_command(part)?,
        };
        if may_start && part.order.stops_first {
            part.tried_at = Some(Instant::now());
            part.report.reached = true;
        } else if may_start {
            part.tried_at = Some(Instant::now());
            self.order_pool(part, &part.new.clone().ok_or(NOT_PREPARED)?, Order::Try)?;
        }
        Ok(())
    }

    fn run_release_command(&mut self, part: &Part) -> Result<(), String> {
        let new = part.new.as_ref().ok_or(NOT_PREPARED)?;
        let hosted = self.hosted(&part.order.ward)?;
        let run = hosted.run(&new.ward, new.releases.good.clone());
        let (pool, run) = hosted.pool().zip(run).ok_or("its ward was stopped")?;

        let rules = &new.ward.rules.deploy;
        let (state, seen) = watch::channel(State::default());
        let words = rules.release_command.clone();
        let command = ReleaseCommand { run, words, timeout: rules.release_timeout, state };
        pool.order(if part.order.stops_first { Order::RunAlone(command) } else { Order::Run(command) });
        self.release_commands.insert(part.order.ward.clone(), (part.order.deploy.clone(), seen));
        Ok(())
    }

    /// Returns whether it has succeeded.
    fn report_release_command(&self, part: &mut Part) -> Result<bool, String> {
        let seen = self.release_command_of(&part.order).ok_or(UNKNOWN)?;
        let State { copy, started_at, outcome } = seen.borrow().clone();
        let state = match outcome {
            None if is_running(seen) => ReleaseCommandState::Running,
            None => return Err(UNKNOWN.to_owned()),
            Some(Ok(())) => ReleaseCommandState::Succeeded,
            Some(Err(why)) => {
                part.report.failure = format!("release_command: {why:.400}");
                ReleaseCommandState::Failed
            }
        };
        part.report.release_command = Some(v1::ReleaseCommand {
            state: state.into(),
            copy,
            started_at: Some(timestamp(started_at)),
            ..Default::default()
        });
        Ok(state == ReleaseCommandState::Succeeded)
    }
}
