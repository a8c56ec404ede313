//! The pool's part of a deploy: it runs a candidate beside its copies, or replaces them with another release.
//!
//! A ward with one copy also gets a *control*: a second process of the old release, which takes no real calls. What differs
//! from one process to the next, such as the order of a set, then shows as noise. So does each HTTP ward, for the requests that
//! must not be repeated at a copy that serves.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use wardkeep_proto::v1::ExitKind;
use wardkeep_server::boxed_service::BoxedService;

use super::{
    Member, Phase, Pool,
    backoff::Backoff,
    problems::{SLOW_START, why_ended, wrong_at_start},
};
use crate::{
    serving::{
        Offer, Run,
        copies::{Copies, Endpoint},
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
    pub(crate) control: Option<Control>,
    /// What the trial does without for lack of memory.
    pub(crate) notes: Vec<String>,
}

/// See the [module](self).
#[derive(Clone)]
pub(crate) struct Control {
    pub(crate) service: BoxedService,
    /// Empty when it has ended.
    pub(crate) copies: Arc<Copies>,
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
    /// The copies get a release whose candidate has passed. Otherwise they may leave a rejected one.
    has_passed: bool,
    /// See [`Candidate::notes`].
    notes: Vec<String>,
}

/// A trial whose candidate has yet to be started.
pub(super) struct WaitingTrial {
    run: Arc<Run>,
    progress: watch::Sender<Progress>,
    notes: Vec<String>,
}

impl Trial {
    pub(super) fn starting_candidate(&self) -> Option<&Endpoint> {
        let (member, _) = self.candidate.as_ref()?;
        member.ready.is_none().then_some(&*member.endpoint)
    }
}

impl Pool {
    /// Starts a candidate. It gets no calls of the ward.
    pub(super) fn try_out(&mut self, run: Arc<Run>, progress: watch::Sender<Progress>) {
        self.end_trial(Progress::Down);
        self.waiting_trial = Some(WaitingTrial { run, progress, notes: Vec::new() });
    }

    /// The candidate and the control.
    pub(super) fn trial_members(&self) -> impl Iterator<Item = &Member> {
        self.trial
            .iter()
            .flat_map(|trial| trial.candidate.iter().chain(&trial.control))
            .map(|(member, _)| member)
    }

    /// Starts the candidate when there is memory for it, or when no more can be freed. The supervisor has asked the operator about that.
    pub(super) fn start_waiting_trial(&mut self) {
        if self.waiting_trial.is_none() {
            return;
        }
        let Ok(shortage) = self.lasting_shortage() else { return };
        if let Some(shortage) = shortage
            && self.is_up()
        {
            let ready = self.ready().count();
            if ready < self.members.len() {
                return self.wait_for_leaving_copies();
            }
            if ready > 1 && ready >= self.run.serve.copies {
                if !std::mem::replace(&mut self.has_lent_a_copy, true)
                    && let Some(waiting) = &mut self.waiting_trial
                {
                    let node = &self.run.incarnation.home.node;
                    waiting.notes.push(format!(
                        "One old copy on {node} is stopped first, for lack of memory: {shortage}."
                    ));
                }
                return;
            }
        }
        if let Some(waiting) = self.waiting_trial.take() {
            self.start_candidate(waiting);
        }
    }

    fn start_candidate(&mut self, WaitingTrial { run, progress, mut notes }: WaitingTrial) {
        let image = run.release.get().and_then(|release| release.image());
        match self.launch(&run, image.map_or(Launch::Newcomer, |image| Launch::Candidate(image.to_owned()))) {
            Ok(member) => {
                let control = self.start_control(&member, &mut notes);
                for member in control.iter().map(|(member, _)| member).chain([&member]) {
                    member.endpoint.outgoing.set_shadowed(true);
                }
                self.trial = Some(Trial {
                    run,
                    progress,
                    candidate: Some((member, Arc::default())),
                    control,
                    has_passed: false,
                    notes,
                });
            }
            Err(ended) => {
                self.has_lent_a_copy = false;
                progress.send_replace(failed(&ended));
            }
        }
    }

    /// `None` if the copies can take its place, if a new process might have the candidate's files, or if it does not fit.
    fn start_control(
        &mut self,
        candidate: &Member,
        notes: &mut Vec<String>,
    ) -> Option<(Member, Arc<Copies>)> {
        let running = self.ready().next().map(|it| &it.endpoint.started.release);
        let (old, what) = match running.zip(running.and_then(|it| it.image())) {
            Some((running, image)) => (running, Launch::Candidate(image.to_owned())),
            None => (self.run.release.get()?, Launch::Newcomer),
        };
        let is_needed = self.outlook.wanted <= 1 || self.run.program.is_http();
        if !is_needed || old.has_place_of(&candidate.endpoint.started.release) || !old.is_intact() {
            return None;
        }
        if let Some(shortage) = self.shortage(Duration::ZERO) {
            let node = &self.run.incarnation.home.node;
            notes.push(format!(
                "The trial on {node} does without its control process, for lack of memory: with the candidate, {shortage}. \
                 What differs from one process to the next may show as a change."
            ));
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

    /// Whether a container has to end before the one that replaces it starts, if the service has so many.
    pub(super) fn replaces_stopped_container(&self, wanted: usize) -> bool {
        self.run.program.stops_first(wanted) && !self.trial.as_ref().is_some_and(|it| it.has_passed)
    }

    pub(super) fn begin_canary(&mut self) {
        if let Some((member, _)) = self.trial.as_ref().and_then(|trial| trial.candidate.as_ref()) {
            member.endpoint.outgoing.set_shadowed(false);
        }
        // An old container has to give up its name in the roll, so the control keeps the old assets instead.
        if self.outlook.keeps_candidate || self.time_for_old_assets().is_none() {
            self.end_control();
        }
    }

    /// For how long a copy that is replaced stays as a spare. Only the last one of the old release does.
    pub(super) fn time_as_spare(&self, index: usize) -> Option<Duration> {
        let is_in_roll =
            self.trial.as_ref().is_some_and(|it| it.has_passed) && self.room.stops_first.is_none();
        let old = self.ready().filter(|it| !it.is_of(&self.run)).map(|it| it.endpoint.number);
        if is_in_roll && old.eq([self.members[index].endpoint.number]) {
            self.time_for_old_assets()
        } else {
            None
        }
    }

    fn end_control(&mut self) {
        let Some((member, copies)) = self.trial.as_mut().and_then(|trial| trial.control.take()) else {
            return;
        };
        copies.set(None);
        self.dismiss(member, self.run.spec.grace, self.run.spec.grace);
    }

    /// Replaces the copies that have another release, one by one. A candidate of this one is the first new copy, unless
    /// it is a container: that lacks the names of its service.
    pub(super) fn roll(&mut self, run: Arc<Run>, progress: watch::Sender<Progress>) {
        if !self.is_up() || run.incarnation.number != self.run.incarnation.number {
            progress.send_replace(Progress::Down);
            return;
        }
        let fits = |trial: &&mut Trial| Arc::ptr_eq(&trial.run.release, &run.release);
        let candidate = self.trial.as_mut().filter(fits).and_then(|trial| trial.candidate.take());
        let has_passed = candidate.is_some();
        let control = self.trial.as_mut().and_then(|trial| trial.control.take());
        self.end_trial(Progress::Down);
        self.gap.release_chosen();
        self.look_at_spares();

        if let Some((member, list)) = control {
            self.keep_spare(member, Some(list), self.time_for_old_assets().unwrap_or_default());
        }
        if let Some((member, list)) = candidate {
            member.endpoint.outgoing.set_shadowed(false);
            if self.outlook.keeps_candidate {
                self.members.push(Member { ready: None, ..member });
            } else {
                // Its sessions and its pages need it until the service has containers of its release.
                self.keep_spare(member, Some(list), Duration::ZERO);
            }
        }
        (self.run, self.failed_start, self.incident) = (run.clone(), None, None);
        self.backoff = Backoff::default();
        self.last_failures = [None; 2];
        self.trial =
            Some(Trial { run, progress, candidate: None, control: None, has_passed, notes: Vec::new() });
        if self.run.route.current.load().is_some() {
            self.open();
        }
    }

    /// Ends the trial, and lets its candidate finish its calls.
    pub(super) fn end_trial(&mut self, end: Progress) {
        self.end_control();
        self.gap.trial_ended();
        self.has_lent_a_copy = false;
        if let Some(waiting) = self.waiting_trial.take() {
            waiting.progress.send_replace(end.clone());
        }
        let Some(Trial { run, progress, candidate, .. }) = self.trial.take() else { return };
        progress.send_replace(end);
        if let Some((member, copies)) = candidate {
            copies.set(None);
            let patience =
                if self.phase == Phase::Down { run.spec.grace } else { LAST_CALLS.max(run.spec.grace) };
            self.dismiss(member, run.spec.grace, patience);
        }
    }

    /// Fails the trial if this process was of its release.
    pub(super) fn ended_in_trial(&mut self, number: u64, ended: &Ended) {
        let Some(trial) = &mut self.trial else { return };
        if let Some((_, copies)) = trial.control.take_if(|(member, _)| member.endpoint.number == number) {
            return copies.set(None);
        }
        let candidate = trial.candidate.take_if(|(member, _)| member.endpoint.number == number);
        candidate.iter().for_each(|(_, copies)| copies.set(None));
        let is_new = |it: &Member| it.stage != Stage::Leaving && it.is_of(&trial.run);
        // A copy that could not be started is no member.
        let member = self.members.iter().find(|member| member.endpoint.number == number);
        let was_stopped = ended.kind == ExitKind::Stopped && ended.error.is_none();
        if candidate.is_some() || trial.candidate.is_none() && member.is_none_or(is_new) && !was_stopped {
            if candidate.is_none() && self.run.is_exclusive() {
                self.gap.release_failed();
            }
            self.end_trial(failed(ended));
        }
    }

    pub(super) fn look_at_trial(&mut self) {
        let is_up = self.is_up();
        let Some(Trial { run, progress, candidate, control, notes, .. }) = &mut self.trial else { return };
        if !is_up || run.incarnation.number != self.run.incarnation.number {
            return self.end_trial(Progress::Down);
        }
        let slow = run.spec.start_timeout.unwrap_or(SLOW_START);
        let members = || self.members.iter().filter(|it| it.stage != Stage::Leaving);
        let hopeless = |it: &Member| {
            let is_starting = it.endpoint.state().offer.is_none();
            wrong_at_start(&it.endpoint, slow).filter(|(_, is_hopeless)| is_starting && *is_hopeless)
        };
        let of_candidate = candidate.as_ref().and_then(|(member, _)| hopeless(member));
        if let Some((why, _)) =
            of_candidate.or_else(|| members().filter(|it| it.is_of(run)).find_map(hopeless))
        {
            return self.end_trial(Progress::Failed(why));
        }
        let ready = members().filter(|it| it.stage == Stage::Ready).count();
        let is_announced = !matches!(*progress.borrow(), Progress::Begun);
        match candidate {
            Some((member, copies)) if !is_announced => {
                let Some(offer) = member.endpoint.state().offer.clone() else { return };
                let (ready_at, _) = *member.ready.get_or_insert_with(|| (Instant::now(), offer.clone()));
                let ready_control = control.as_ref().filter(|(it, _)| it.endpoint.state().offer.is_some());
                if control.is_some() && ready_control.is_none() && ready_at.elapsed() < CONTROL_TIMEOUT {
                    return;
                }
                let open = |member: &Member, copies: &Arc<Copies>| -> BoxedService {
                    copies.set(Some(vec![member.endpoint.clone()]));
                    Arc::new(Forward::new(copies.clone(), run.route.record.clone(), self.run.observes()))
                };
                let control = ready_control.map(|(member, copies)| Control {
                    service: open(member, copies),
                    copies: copies.clone(),
                });
                let candidate = Candidate {
                    service: open(member, copies),
                    offer,
                    copies: copies.clone(),
                    control,
                    notes: notes.clone(),
                };
                progress.send_replace(Progress::Ready(Arc::new(candidate)));
            }
            None if members().all(|it| it.is_of(run))
                && self.outlook.ready_after_roll.is_some_and(|wanted| ready >= wanted) =>
            {
                progress.send_replace(Progress::Rolled);
                self.start_time_of_spares();
            }
            _ => {}
        }
    }
}

fn failed(ended: &Ended) -> Progress {
    Progress::Failed(format!("{:.400}", why_ended(ended.error.as_ref())))
}
