//! The pool's part of a deploy: it runs a candidate beside its copies, or replaces them with another release.
//!
//! A ward with one copy also gets a *control*: a second process of the old release, which takes no real calls. What differs
//! from one process to the next, such as the order of a set, then shows as noise.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use wardkeep_server::boxed_service::BoxedService;

use super::{
    FIRST_PAUSE, Member, Phase, Pool,
    containers::Containers,
    problems::{SLOW_START, why_ended, wrong_at_start},
};
use crate::{
    serving::{
        Offer, Run,
        copies::{Copies, Worker},
        forward::Forward,
        plan::Stage,
        run::Launch,
    },
    ward::Ended,
};

/// How long a candidate that is not wanted may work on its last calls, at least. Its callers may have no deadline.
const LAST_CALLS: Duration = Duration::from_secs(30);

/// How long a candidate that is ready waits for the control.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);

/// A candidate that is ready.
pub(crate) struct Candidate {
    pub(crate) service: BoxedService,
    pub(crate) offer: Arc<Offer>,
    /// Has only its process.
    pub(crate) copies: Arc<Copies>,
    pub(crate) control: Option<BoxedService>,
}

/// How far the pool has come with an order of a deploy.
#[derive(Clone, Default)]
pub(crate) enum Progress {
    #[default]
    Begun,
    Ready(Arc<Candidate>),
    /// All copies have the release.
    Rolled,
    /// A process of the release has failed like this.
    Failed(String),
    /// It cannot go on for this reason, which says nothing about the release.
    Hindered(String),
    /// The ward is down, or has another incarnation.
    Down,
}

pub(super) struct Trial {
    run: Arc<Run>,
    progress: watch::Sender<Progress>,
    /// With the list by which calls find it. `None` when the copies are replaced.
    candidate: Option<(Member, Arc<Copies>)>,
    control: Option<(Member, Arc<Copies>)>,
}

impl Trial {
    pub(super) fn starting_candidate(&self) -> Option<&Worker> {
        let (member, _) = self.candidate.as_ref()?;
        member.ready.is_none().then_some(&*member.worker)
    }
}

impl Pool {
    /// Starts a candidate. It gets no calls of the ward.
    pub(super) fn try_out(&mut self, run: Arc<Run>, progress: watch::Sender<Progress>) {
        self.end_trial(Progress::Down);
        let image = run.release.get().and_then(|release| release.image());
        match self.launch(&run, image.map_or(Launch::Process, |image| Launch::Candidate(image.to_owned()))) {
            Ok(member) => {
                let control = self.start_control(&member);
                for member in control.iter().map(|(member, _)| member).chain([&member]) {
                    member.worker.outgoing.set_shadowed(true);
                }
                self.trial =
                    Some(Trial { run, progress, candidate: Some((member, Arc::default())), control });
            }
            Err(ended) => _ = progress.send_replace(failed(&ended)),
        }
    }

    /// `None` if there are several copies, or if a new process might have the candidate's files.
    fn start_control(&mut self, candidate: &Member) -> Option<(Member, Arc<Copies>)> {
        let (old, what) = match self.ready().next().map(|it| &it.worker.started.release) {
            Some(running) if self.containers.is_some() => {
                (running, Launch::Candidate(running.image()?.to_owned()))
            }
            _ => (self.run.release.get()?, Launch::Process),
        };
        if self.wanted() > 1 || old.has_place_of(&candidate.worker.started.release) || !old.is_intact() {
            return None;
        }
        Some((self.launch(&self.run.clone(), what).ok()?, Arc::default()))
    }

    /// The image that the containers have to get. At all other times, compose decides that.
    pub(super) fn image_to_roll(&self) -> Option<&str> {
        let is_rolling =
            |it: &&Trial| it.candidate.is_none() && matches!(*it.progress.borrow(), Progress::Begun);
        self.trial.as_ref().filter(is_rolling)?.run.release.get()?.image()
    }

    pub(super) fn begin_canary(&mut self) {
        if let Some((member, _)) = self.trial.as_ref().and_then(|trial| trial.candidate.as_ref()) {
            member.worker.outgoing.set_shadowed(false);
        }
        self.end_control();
    }

    fn end_control(&mut self) {
        let Some((member, copies)) = self.trial.as_mut().and_then(|trial| trial.control.take()) else {
            return;
        };
        copies.set(None);
        self.members.push(member);
        self.retire(self.members.len() - 1, self.run.spec.grace, self.run.spec.grace, false);
    }

    /// Replaces the copies that have another release, one by one. A candidate of this one is the first new copy, unless
    /// it is a container: that lacks the names of its service.
    pub(super) fn roll(&mut self, run: Arc<Run>, progress: watch::Sender<Progress>) {
        if !self.is_up() || run.incarnation.number != self.run.incarnation.number {
            progress.send_replace(Progress::Down);
            return;
        }
        self.end_control();
        let fits =
            |trial: &mut Trial| Arc::ptr_eq(&trial.run.release, &run.release) && self.containers.is_none();
        let candidate = self.trial.take_if(fits).and_then(|trial| trial.candidate);
        self.end_trial(Progress::Down);
        candidate.iter().for_each(|(member, _)| member.worker.outgoing.set_shadowed(false));
        self.members.extend(candidate.map(|(member, _)| Member { ready: None, ..member }));
        (self.run, self.failed_start, self.incident) = (run.clone(), None, None);
        (self.next_start, self.pause) = (Instant::now(), FIRST_PAUSE);
        self.last_failures = [None; 2];
        self.trial = Some(Trial { run, progress, candidate: None, control: None });
        if self.run.route.current.load().is_some() {
            self.open();
        }
    }

    /// Ends the trial, and lets its candidate finish its calls.
    pub(super) fn end_trial(&mut self, end: Progress) {
        self.end_control();
        let Some(Trial { run, progress, candidate, .. }) = self.trial.take() else { return };
        progress.send_replace(end);
        if let Some((member, copies)) = candidate {
            copies.set(None);
            self.members.push(member);
            let patience =
                if self.phase == Phase::Down { run.spec.grace } else { LAST_CALLS.max(run.spec.grace) };
            self.retire(self.members.len() - 1, run.spec.grace, patience, false);
        }
    }

    /// Fails the trial if this process was of its release.
    pub(super) fn ended_in_trial(&mut self, number: u64, ended: &Ended) {
        let Some(trial) = &mut self.trial else { return };
        if let Some((_, copies)) = trial.control.take_if(|(member, _)| member.worker.number == number) {
            return copies.set(None);
        }
        let candidate = trial.candidate.take_if(|(member, _)| member.worker.number == number);
        candidate.iter().for_each(|(_, copies)| copies.set(None));
        let is_new = |it: &Member| it.stage != Stage::Leaving && it.is_of(&trial.run);
        // A copy that could not be started is no member.
        let member = self.members.iter().find(|member| member.worker.number == number);
        let was_stopped = self.containers.is_some() && ended.error.is_none();
        if candidate.is_some() || trial.candidate.is_none() && member.is_none_or(is_new) && !was_stopped {
            self.end_trial(failed(ended));
        }
    }

    pub(super) fn look_at_trial(&mut self) {
        let (is_up, wanted) = (self.is_up(), self.wanted());
        let has_more_to_roll =
            self.containers.as_ref().zip(self.image_to_roll()).map(|(it, image)| !it.all_have(image));
        if has_more_to_roll.is_some() && wanted == 0 {
            return self.end_trial(Progress::Hindered("its containers have been stopped".to_owned()));
        }
        let Some(Trial { run, progress, candidate, control }) = &mut self.trial else { return };
        if !is_up || run.incarnation.number != self.run.incarnation.number {
            return self.end_trial(Progress::Down);
        }
        let slow = run.spec.start_timeout.unwrap_or(SLOW_START);
        let members = || self.members.iter().filter(|it| it.stage != Stage::Leaving);
        let hopeless = |it: &Member| {
            let is_starting = it.worker.state().offer.is_none();
            wrong_at_start(&it.worker, slow).filter(|(_, is_hopeless)| is_starting && *is_hopeless)
        };
        let of_candidate = candidate.as_ref().and_then(|(member, _)| hopeless(member));
        if let Some((why, _)) =
            of_candidate.or_else(|| members().filter(|it| it.is_of(run)).find_map(hopeless))
        {
            return self.end_trial(Progress::Failed(why));
        }
        let wanted = self.containers.as_ref().map_or(wanted, Containers::alive);
        let is_announced = !matches!(*progress.borrow(), Progress::Begun);
        match candidate {
            Some((member, copies)) if !is_announced => {
                let Some(offer) = member.worker.state().offer.clone() else { return };
                let (ready_at, _) = *member.ready.get_or_insert_with(|| (Instant::now(), offer.clone()));
                let ready_control = control.as_ref().filter(|(it, _)| it.worker.state().offer.is_some());
                if control.is_some() && ready_control.is_none() && ready_at.elapsed() < CONTROL_TIMEOUT {
                    return;
                }
                let open = |member: &Member, copies: &Arc<Copies>| -> BoxedService {
                    copies.set(Some(vec![member.worker.clone()]));
                    Arc::new(Forward::new(copies.clone(), run.route.record.clone()))
                };
                let control = ready_control.map(|(member, copies)| open(member, copies));
                let candidate =
                    Candidate { service: open(member, copies), offer, copies: copies.clone(), control };
                progress.send_replace(Progress::Ready(Arc::new(candidate)));
            }
            None if members().all(|it| it.is_of(run))
                && members().filter(|it| it.stage == Stage::Ready).count() >= wanted
                && has_more_to_roll != Some(true) =>
            {
                progress.send_replace(Progress::Rolled);
            }
            _ => {}
        }
    }
}

fn failed(ended: &Ended) -> Progress {
    Progress::Failed(format!("{:.400}", why_ended(ended.error.as_ref())))
}
