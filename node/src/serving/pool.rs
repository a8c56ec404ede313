//! Keeps the copies of one ward running, from one incarnation to the next.

mod backoff;
mod containers;
mod handover;
mod kind;
mod observed;
mod only_copy;
mod problems;
mod processes;
mod room;
mod spares;
mod trial;

use std::{
    convert::Infallible,
    future::pending,
    ops::RangeInclusive,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::Instant,
};
use wardkeep_proto::v1::{self, ExitKind};
use wardkeep_server::secrets;
use wardkeep_steward::Restart;

use self::{
    backoff::Backoff,
    containers::Containers,
    kind::{Kind, Outlook},
    only_copy::Gap,
    problems::{Facts, SHOWN_FOR, Wording, why_ended},
    processes::Processes,
    room::{Newcomer, Room},
    spares::Spare,
    trial::{Trial, WaitingTrial},
};
pub(crate) use self::{
    handover::Inherited,
    problems::SLOW_START,
    trial::{Candidate, Control, Progress},
};
use wardkeep_process::{Protocol, handover::PoolState};

use super::{
    copies::{Copies, Endpoint},
    forward::Forward,
    offer::Offer,
    plan::Stage,
    release_command::ReleaseCommand,
    results,
    run::{LAST_CALLS, Launch, Leave, Run},
};
use crate::ward::{Ended, Handler, ServiceDescription, WardEvent, open_route};

const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// How long copies go on between two incarnations. The steward may have decided that there is no next one.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause before the next start doubles with each copy that fails within [`STABLE_AFTER`] of being ready.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(10);

const STABLE_AFTER: Duration = Duration::from_secs(1);

/// Time between two requests for the fleet's restart budget.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// What the table of wards tells a pool.
pub(crate) enum Order {
    Start(Arc<Run>),
    /// Stop all copies within this grace.
    Stop(Duration),
    /// End the incarnation, but keep its copies for the next one. Those with a call in the `stuck` slice of the
    /// heartbeat are stopped within the grace.
    HandOver {
        grace: Duration,
        stuck: Option<usize>,
    },
    /// The next restart is only for new settings of the ward. Its containers can run on.
    Redescribed,
    /// Run so many copies from now on.
    Scale(usize),
    /// No incarnation follows a hand-over.
    NoSuccessor,
    /// The fleet's restart budget allows to replace this copy.
    Replace(u64),
    /// Run the command of a deploy.
    Run(ReleaseCommand),
    /// The same when the only copy has ended. The next one starts with [`Order::Roll`] or [`Order::EndTrial`].
    RunAlone(ReleaseCommand),
    /// Start a candidate for a deploy.
    Try(Arc<Run>, watch::Sender<Progress>),
    /// Replace the copies with those of another release.
    Roll(Arc<Run>, watch::Sender<Progress>),
    /// The candidate is about to get real calls. Stop the second process of the old release that a trial may have.
    BeginCanary,
    EndTrial,
    /// Describe the copies for an upgrade, and do nothing from then on.
    LeaveToSuccessor(oneshot::Sender<PoolState>),
}

/// When this is dropped, the pool stops its copies and ends.
pub(crate) struct PoolHandle {
    /// Needs no limit: there are a few orders for each incarnation.
    orders: mpsc::UnboundedSender<Order>,
    pub(crate) copies: Arc<Copies>,
}

impl PoolHandle {
    pub(crate) fn order(&self, order: Order) {
        // The pool ends only after its handle.
        let _ = self.orders.send(order);
    }
}

/// Creates the pool of a ward. Run the future on the thread of the control loop.
pub(crate) fn start(run: Arc<Run>, inherited: Option<Inherited>) -> (PoolHandle, impl Future<Output = ()>) {
    let (orders, received) = mpsc::unbounded_channel();
    let handle = PoolHandle { orders, copies: Arc::default() };
    let mut pool = Pool {
        outlook: Outlook::default(),
        is_redescribed: false,
        run,
        phase: Phase::Down,
        end: None,
        copies: handle.copies.clone(),
        members: Vec::new(),
        processes: FuturesUnordered::new(),
        leftovers: FuturesUnordered::new(),
        limits: pending().boxed(),
        changed: Arc::default(),
        started: 0,
        backoff: Backoff::default(),
        failed_start: None,
        waits_for: None,
        last_failures: [None; 2],
        incident: None,
        worse: None,
        to_replace: None,
        allowed: None,
        trial: None,
        waiting_trial: None,
        has_lent_a_copy: false,
        gap: Gap::default(),
        room: Room::default(),
        spares: Vec::new(),
        reported: v1::Copies::default(),
    };
    let mut kind: Box<dyn Kind> = match &pool.run.program.engine {
        Some(engine) => Box::new(Containers::new(engine)),
        None => Box::new(Processes),
    };
    match inherited {
        Some(inherited) => pool.take_over(inherited, &mut *kind),
        None => handle.order(Order::Start(pool.run.clone())),
    }
    (handle, pool.run(kind, received))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Until a copy is ready, and none of an earlier incarnation takes calls.
    Starting,
    Running,
    /// The copies have waited for the next incarnation since then.
    HandingOver(Instant),
    Down,
}

/// A copy, as its pool sees it.
struct Member {
    worker: Arc<Endpoint>,
    incarnation: u64,
    stage: Stage,
    /// When it became ready, and what it offers.
    ready: Option<(Instant, Arc<Offer>)>,
    /// Why it is recycled.
    worn_out: Option<String>,
    /// It is replaced because of its results.
    is_convicted: bool,
    /// Operators have been told that it would have been replaced.
    is_reported_as_kept: bool,
    /// When it was first to leave, by [`Copies::now`].
    due_since: Option<Duration>,
    newcomer: Option<Newcomer>,
    orders: watch::Sender<Option<Leave>>,
}

impl Member {
    fn is_of(&self, run: &Run) -> bool {
        // Until a release is kept, copies of one generation may have started from different files.
        let started = &self.worker.started;
        let is_kept = run.release.get().is_none_or(|kept| kept.has_place_of(&started.release));
        let is_of_generation =
            Arc::ptr_eq(&started.generation, &run.release) || self.worker.group().is_none();
        self.incarnation == run.incarnation.number && is_of_generation && is_kept
    }

    /// Whether it is to be replaced.
    fn is_outdated(&self, run: &Run) -> bool {
        self.worn_out.is_some() || self.is_convicted || !self.is_of(run)
    }

    fn is_stuck(&self) -> bool {
        self.orders.borrow().is_some_and(|leave| leave.is_stuck)
    }
}

struct Pool {
    /// The latest incarnation.
    run: Arc<Run>,
    phase: Phase,
    /// How it ends, once the copies that have to end with it have.
    end: Option<Ended>,
    copies: Arc<Copies>,
    /// The oldest first.
    members: Vec<Member>,
    processes: FuturesUnordered<BoxFuture<'static, (u64, Ended)>>,
    outlook: Outlook,
    /// See [`Order::Redescribed`].
    is_redescribed: bool,
    /// Processes that have not ended even after SIGKILL, and release commands.
    leftovers: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Applies the supervisor's limits to the route.
    limits: BoxFuture<'static, Infallible>,
    changed: Arc<Notify>,
    /// Number of copies so far.
    started: u64,
    backoff: Backoff,
    /// Why the latest copy has not become ready.
    failed_start: Option<String>,
    /// Why the next copy does not start yet.
    waits_for: Option<String>,
    /// When the last two copies failed that had been ready. The latest is first.
    last_failures: [Option<Instant>; 2],
    /// See [`SHOWN_FOR`].
    incident: Option<(String, Instant)>,
    /// What the results of the copies say.
    worse: Option<String>,
    /// The copy that waits for the fleet's restart budget, and when the pool last asked for that.
    to_replace: Option<(u64, Instant)>,
    /// The copy that the budget allows to replace.
    allowed: Option<u64>,
    trial: Option<Trial>,
    waiting_trial: Option<WaitingTrial>,
    /// One copy fewer runs, to make room for the candidate.
    has_lent_a_copy: bool,
    gap: Gap,
    room: Room,
    spares: Vec<Spare>,
    reported: v1::Copies,
}

impl Pool {
    async fn run(mut self, mut kind: Box<dyn Kind>, mut orders: mpsc::UnboundedReceiver<Order>) {
        let mut is_hosted = true;
        while is_hosted || !self.members.is_empty() {
            tokio::select! {
                () = kind.news(self.phase == Phase::Down) => {}
                order = orders.recv(), if is_hosted => {
                    is_hosted = order.is_some();
                    let is_last = matches!(order, Some(Order::LeaveToSuccessor(_)));
                    self.obey(order.unwrap_or(Order::Stop(self.run.spec.grace)), &mut *kind);
                    if is_last {
                        // Returning would kill the copies.
                        pending::<()>().await;
                    }
                    self.outlook = kind.outlook(&self);
                }
                Some((number, ended)) = self.processes.next() => self.copy_ended(number, ended),
                Some(()) = self.leftovers.next() => {}
                () = self.changed.notified() => {}
                never = &mut self.limits => match never {},
            }
            self.settle(&mut *kind);
        }
    }

    fn is_up(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Running)
    }

    fn ready(&self) -> impl DoubleEndedIterator<Item = &Member> {
        self.members.iter().filter(|member| member.stage == Stage::Ready)
    }

    fn tell(&self, event: WardEvent) {
        // Without a table of wards, the node has ended.
        let _ = self.run.incarnation.home.events.send(event);
    }

    fn obey(&mut self, order: Order, kind: &mut dyn Kind) {
        match order {
            Order::Start(run) => {
                let takes_over = self.phase != Phase::Down;
                (self.run, self.phase, self.failed_start, self.incident) = (run, Phase::Starting, None, None);
                self.backoff = Backoff::default();
                if takes_over {
                    self.open();
                }
                kind.begin(takes_over && !std::mem::take(&mut self.is_redescribed));
            }
            Order::HandOver { grace, stuck }
                if self.is_up() && (self.ready().next().is_some() || self.outlook.restarts_in_place) =>
            {
                (self.phase, self.end) =
                    (Phase::HandingOver(Instant::now()), Some(Ended::new(ExitKind::Stopped)));
                for index in 0..self.members.len() {
                    let (heart, worker) = (&self.run.incarnation.heart, &self.members[index].worker);
                    if stuck.is_some_and(|slice| {
                        worker.state().calls.values().any(|call| call.progress.work.is_in(heart, slice))
                            || heart
                                .stall_timeout()
                                .is_some_and(|limit| worker.outgoing.losers.have_used_up(limit))
                    }) {
                        self.retire(index, grace, grace, true);
                    }
                }
            }
            // The order was repeated.
            Order::HandOver { .. } if !self.is_up() => {}
            Order::HandOver { grace, .. } | Order::Stop(grace) => {
                self.stop(grace, Ended::new(ExitKind::Stopped))
            }
            Order::NoSuccessor if matches!(self.phase, Phase::HandingOver(_)) => {
                self.stop(self.run.spec.grace, Ended::new(ExitKind::Stopped))
            }
            Order::NoSuccessor => {}
            Order::Redescribed => self.is_redescribed = true,
            Order::Scale(copies) => {
                // The copy that has failed to start may no longer be wanted.
                if copies < self.run.serve.copies {
                    self.failed_start = None;
                }
                Arc::make_mut(&mut self.run).serve.copies = copies;
            }
            Order::Replace(copy) => self.allowed = Some(copy),
            Order::Run(command) => {
                self.started += 1;
                self.leftovers.push(command.run(self.started).boxed());
            }
            Order::RunAlone(command) => self.gap.run_alone(command),
            Order::Try(run, progress) => self.try_out(run, progress),
            Order::Roll(run, progress) => self.roll(run, progress),
            Order::BeginCanary => self.begin_canary(),
            Order::EndTrial => self.end_trial(Progress::Down),
            Order::LeaveToSuccessor(answer) => drop(answer.send(self.state_for_successor())),
        }
    }

    /// Leads the ward's calls to the latest incarnation.
    fn open(&mut self) {
        let Run { serve, route, incarnation, program, .. } = &*self.run;
        if program.is_background() {
            return;
        }
        let service = Arc::new(Forward::new(self.copies.clone(), route.record.clone(), self.run.observes()));
        let description = Arc::new(ServiceDescription {
            workers: program.workers,
            max_wait: program.max_wait,
            ..ServiceDescription::of_program(serve)
        });
        self.copies.declare_workers(program.workers);
        let handler = Handler::Program(self.copies.clone());
        self.limits = open_route(description, route.clone(), incarnation.clone(), service, handler).boxed();
    }

    /// Stops all copies. The incarnation then ends like this, unless it has ended already.
    fn stop(&mut self, grace: Duration, end: Ended) {
        if self.is_up() {
            self.end = Some(end);
        }
        (self.phase, self.limits) = (Phase::Down, pending().boxed());
        self.run.route.current.store(None);
        self.run.incarnation.stop();
        self.room.stops_first = None;
        self.end_trial(Progress::Down);
        self.look_at_spares();
        self.publish_ready();
        (0..self.members.len()).for_each(|index| self.retire(index, grace, grace, false));
    }

    fn retire(&mut self, index: usize, grace: Duration, patience: Duration, is_stuck: bool) {
        self.members[index].stage = Stage::Leaving;
        self.members[index].worker.state().lends_assets = false;
        self.publish_ready();
        self.members[index].orders.send_replace(Some(Leave {
            since: Instant::now(),
            grace,
            patience,
            is_stuck,
        }));
    }

    fn publish_ready(&self) {
        let takes_calls = |member: &&Member| member.worker.state().health.takes_calls();
        let mut ready = Vec::from_iter(self.ready().filter(takes_calls).map(|member| member.worker.clone()));
        if ready.is_empty() {
            ready.clone_from(&self.outlook.stand_ins);
        }
        let is_hopeless = ready.is_empty() && !self.outlook.holds_calls;
        self.copies.set((self.phase != Phase::Down && !is_hopeless).then_some(ready));
    }

    /// Tells the node what the ready copies offer together.
    fn publish_offer(&self) {
        let offer =
            Offer::of_all(self.ready().rev().filter_map(|member| Some(member.ready.as_ref()?.1.clone())));
        if !offer.services.is_empty() && self.is_up() {
            self.run.route.record.methods.store(Arc::new(offer.methods.clone()));
            self.tell(WardEvent::Offers(self.run.incarnation.slot, Arc::new(offer)));
        }
    }

    /// Does what is due, and reports what has changed.
    fn settle(&mut self, kind: &mut dyn Kind) {
        if matches!(self.phase, Phase::HandingOver(since) if since.elapsed() > SUCCESSOR_TIMEOUT) {
            self.obey(Order::NoSuccessor, kind);
        }
        let incarnation = self.run.incarnation.clone();
        if self.is_up() {
            self.look_at_copies();
            self.judge_copies();
        }
        kind.follow(self);
        self.outlook = kind.outlook(self);
        self.start_waiting_trial();
        self.look_at_trial();
        self.look_at_spares();
        self.report(None);
        self.report_kept_copies();
        if self.phase == Phase::Starting && self.outlook.has_started {
            self.phase = Phase::Running;
            incarnation.report_ready();
        }
        if !self.members.iter().any(|member| self.phase == Phase::Down || member.is_stuck())
            && let Some(end) = self.end.take()
        {
            self.tell(WardEvent::Ended(incarnation, end));
        }
    }

    /// Finds copies that have become ready, have other services, or are to be recycled.
    fn look_at_copies(&mut self) {
        let mut has_news = false;
        for member in self.members.iter_mut().filter(|member| member.stage != Stage::Leaving) {
            let state = member.worker.state();
            let Some(offer) = &state.offer else { continue };
            let (since, known) = member.ready.get_or_insert_with(|| {
                (member.stage, self.failed_start, has_news) = (Stage::Ready, None, true);
                (Instant::now(), offer.clone())
            });
            if known.services != offer.services {
                let (number, from, to) =
                    (member.worker.number, known.services.join(", "), offer.services.join(", "));
                let what = format!(
                    "copy {number} has changed its services from [{from:.150}] to [{to:.150}] while it ran"
                );
                (self.incident, *known, has_news) = (Some((what, Instant::now())), offer.clone(), true);
            }
            if member.worn_out.is_none() {
                member.worn_out =
                    self.run.worn_out(state.usage.footprint, state.total_calls, since.elapsed());
            }
        }
        if has_news {
            if let Some(newest) = self.ready().rfind(|it| it.is_of(&self.run)) {
                self.run.last_ready.store(Some(newest.worker.started.release.clone()));
            }
            self.publish_offer();
            self.publish_ready();
            if self.run.route.current.load().is_none() {
                self.open();
            }
        }
    }

    /// Has a copy replaced that does worse than the others, unless one is being started or replaced already. A
    /// supervisor has to agree first.
    fn judge_copies(&mut self) {
        let is_calm = self.phase == Phase::Running
            && self
                .members
                .iter()
                .all(|it| it.stage == Stage::Leaving || it.stage == Stage::Ready && !it.is_convicted);
        let (ready, rules) =
            (Vec::from_iter(self.ready().map(|it| &*it.worker)), self.run.route.record.rules.load());
        let verdict = results::judge(&self.copies, &ready, &rules, self.run.observes());
        let (asked, allowed) = (self.to_replace.take(), self.allowed.take());
        self.worse = verdict.problem;
        let Some((copy, evidence)) = verdict.convict.filter(|_| is_calm) else { return };
        if self.run.incarnation.home.asks_to_replace.load(Relaxed) && allowed != Some(copy) {
            let pending = asked.filter(|(asked, at)| *asked == copy && at.elapsed() < ASK_INTERVAL);
            if pending.is_none() {
                // Makes the next report news.
                self.reported.to_replace = 0;
            }
            self.to_replace = pending.or(Some((copy, Instant::now())));
            return;
        }
        self.copies.siblings.lock().replaces(self.copies.now(), self.started + 1);
        self.members.iter_mut().for_each(|member| member.is_convicted |= member.worker.number == copy);
        self.report(Some(v1::CopyExit {
            copy,
            text: format!(
                "{evidence}; it is {}",
                if self.outlook.restarts_in_place { "restarted" } else { "replaced" }
            ),
            ..Default::default()
        }));
    }

    /// Gives the sessions of a copy to its replacement. At another old copy, their users would soon be logged out again.
    fn pass_on_sessions(&self, index: usize) {
        let leaving = &self.members[index];
        if leaving.stage == Stage::Ready
            && let Some(newest) = self.ready().rfind(|it| !it.is_outdated(&self.run))
        {
            newest.worker.state().predecessor = Some(leaving.worker.id());
        }
    }

    fn launch(&mut self, run: &Arc<Run>, what: Launch) -> Result<Member, Ended> {
        let number = match &what {
            // Sessions know it by its number.
            Launch::Adopted(copy) => copy.number,
            _ => self.started + 1,
        };
        self.started = self.started.max(number);

        let newcomer = matches!(what, Launch::Newcomer).then(|| self.newcomer());

        let (orders, received) = watch::channel(None);
        let (worker, process) = run.clone().start(what, number, received, self.changed.clone())?;
        self.copies.add(&worker);
        self.processes.push(process.map(move |ended| (number, ended)).boxed());
        Ok(Member {
            worker,
            incarnation: run.incarnation.number,
            stage: Stage::Starting,
            ready: None,
            worn_out: None,
            is_convicted: false,
            is_reported_as_kept: false,
            due_since: None,
            newcomer,
            orders,
        })
    }

    /// Whether a process has ended well after good work, as workers do to be started again. That is no crash.
    fn has_recycled_itself(&self, number: u64, ended: &Ended) -> bool {
        let has_worked = self.ready().any(|it| it.worker.number == number && it.worker.state().has_answered);
        let is_started_again = self.is_up() && self.run.spec.restart == Restart::Permanent;
        ended.kind == ExitKind::Done && has_worked && is_started_again
    }

    fn copy_ended(&mut self, number: u64, mut ended: Ended) {
        let is_our_shortage = ended.is_out_of_memory && self.run.incarnation.home.machine.has_reservations();
        if is_our_shortage {
            self.look_for_kills();
            self.end_trial(Progress::Hindered(why_ended(ended.error.as_ref()).to_owned()));
        }
        self.spare_ended(number);
        let has_recycled_itself = self.has_recycled_itself(number, &ended);
        if !has_recycled_itself {
            self.ended_in_trial(number, &ended);
        }
        self.leftovers.extend(ended.leftover.take());
        let Some(index) = self.members.iter().position(|member| member.worker.number == number) else {
            return;
        };
        let member = self.members.remove(index);
        self.publish_ready();
        if let Some(error) = ended.unclean_stop.take() {
            self.report_unclean_stop(&member.worker, error);
        }
        let mut exit = v1::CopyExit { copy: number, ..Default::default() };
        if has_recycled_itself {
            let calls = member.worker.state().total_calls;
            exit.text =
                format!("{} was recycled: it exited without an error after call {calls}", member.worker);
            return self.report(Some(exit));
        }
        if (member.stage == Stage::Leaving || ended.kind == ExitKind::Stopped) && ended.error.is_none() {
            let recycled =
                |why| v1::CopyExit { text: format!("{} was recycled: {why}", member.worker), ..exit };
            return self.report(member.worn_out.map(recycled));
        }
        if member.worker.state().has_just_failed() && !is_our_shortage {
            exit.requests = std::mem::take(&mut member.worker.state().lost);
        }
        match &mut self.end {
            // This is why the incarnation ends.
            Some(end) if member.is_stuck() && end.error.is_none() => {
                end.error = ended.error;
                self.report(Some(exit));
            }
            _ if self.phase == Phase::Down => {}
            // It has had earlier settings, or is no longer wanted. So its failure says nothing about the copies that start now.
            _ if member.stage == Stage::Leaving && member.ready.is_none() => {}
            _ => self.copy_failed(
                &member.worker.to_string(),
                exit,
                member.ready.map(|(since, _)| since),
                ended,
            ),
        }
    }

    /// A copy has outlasted its grace, or has failed in it. If the incarnation ends with it, that end says so.
    fn report_unclean_stop(&mut self, worker: &Endpoint, error: wardkeep_proto::Error) {
        if let Some(end) = &mut self.end {
            end.unclean_stop = Some(error);
            return;
        }
        let of = &self.run.incarnation;
        let error = error.at(&of.home.node, &of.ward, of.number);
        of.home.error_buffer.write(&error);
        self.report_event(v1::CopyExit {
            copy: worker.number,
            text: format!("{worker}: {}", error.what()),
            error: Some(error.into_proto()),
            is_unclean_stop: true,
            ..Default::default()
        });
    }

    /// Tells operators about something that does not count as the replacement of a copy.
    fn report_event(&self, event: v1::CopyExit) {
        tracing::warn!(ward = %self.run.incarnation.ward, "{}", wardkeep_proto::text::clean(&event.text));
        let exit = Some(Box::new(event));
        self.tell(WardEvent::Copies {
            slot: self.run.incarnation.slot,
            copies: Box::new(self.reported.clone()),
            exit,
        });
    }

    /// A copy has ended on its own. If it was the last ready process, the incarnation ends with it, and the steward decides.
    fn copy_failed(
        &mut self,
        name: &str,
        mut exit: v1::CopyExit,
        ready_since: Option<Instant>,
        ended: Ended,
    ) {
        let goes_on = self.outlook.restarts_in_place || self.gap.awaits_way_back();
        if self.is_up() && self.ready().next().is_none() && !goes_on {
            self.stop(self.run.spec.grace, ended);
            return self.report(Some(exit));
        }
        let (now, of) = (Instant::now(), &self.run.incarnation);
        let error = ended.error.map(|error| error.at(&of.home.node, &of.ward, of.number));
        error.iter().for_each(|error| of.home.error_buffer.write(error));
        let what = why_ended(error.as_ref());
        let then = if self.outlook.restarts_in_place { "" } else { ", and is replaced" };
        exit.text = format!("{name} has failed{then}: {what:.400}");
        if ready_since.is_none() {
            self.failed_start = Some(format!("new copies fail to start: {what:.400}; the node keeps trying"));
        } else {
            self.last_failures = [Some(now), self.last_failures[0]];
            if self.copies_keep_failing() {
                self.incident =
                    Some((format!("several copies have failed within a minute: {what:.400}"), now));
            }
        }
        // Its callers' failures count for some time. They are not seen to be calls to it, so only this explains them.
        if self.run.program.protocol == Protocol::None && !self.run.program.is_background() {
            self.incident = Some((format!("it has failed within the last minute: {what:.400}"), now));
        }
        if ready_since.is_some_and(|since| now - since > STABLE_AFTER) {
            self.backoff.failures = 0;
        } else {
            self.backoff.fail(now, PAUSES);
        }
        exit.error = error.map(|error| error.into_proto());
        self.publish_offer();
        self.report(Some(exit));
    }

    fn copies_keep_failing(&self) -> bool {
        matches!(self.last_failures, [Some(last), Some(before)] if last - before < SHOWN_FOR && last.elapsed() < SHOWN_FOR)
    }

    /// Why other machines can reach a copy.
    fn open_port(&self) -> Option<String> {
        self.ready().find_map(|member| member.worker.state().open_port.clone())
    }

    /// See [`v1::Copies::other_processes`].
    fn other_processes(&self) -> Vec<v1::CopyProcess> {
        let of_member = |member: &Member| match member.stage {
            Stage::Ready => None,
            Stage::Starting => Some(member.worker.process("starting")),
            Stage::Leaving => Some(member.worker.process("finishing its work")),
        };
        let on_trial = self.trial_members().map(|it| it.worker.process("part of a trial"));
        let spares = self.spares.iter().map(|it| it.member.worker.process("serving old assets"));
        self.members.iter().filter_map(of_member).chain(on_trial).chain(spares).collect()
    }

    /// Tells the table of wards about the copies, if there is news.
    fn report(&mut self, exit: Option<v1::CopyExit>) {
        let of =
            |stage| Vec::from_iter(self.members.iter().filter(|it| it.stage == stage).map(|it| &*it.worker));
        let facts = Facts {
            wanted: self.outlook.wanted,
            starting: of(Stage::Starting),
            ready: of(Stage::Ready),
            candidate: self.trial.as_ref().and_then(Trial::starting_candidate),
            slow_start: self.run.spec.start_timeout.unwrap_or(SLOW_START),
            of_containers: self.outlook.problem.clone(),
            failed_start: self.failed_start.as_deref(),
            waits_for: self.room.stops_first.as_deref().or(self.waits_for.as_deref()),
            worse: self.worse.as_deref(),
            incident: self.incident.as_ref(),
        };
        let Wording { ready, problem, notice, is_hopeless, status } = problems::describe(&facts);
        let to_replace = self.to_replace.filter(|_| self.is_up()).map_or(0, |(copy, _)| copy);
        let copies = v1::Copies {
            wanted: facts.wanted as u32,
            ready: ready as u32,
            problem: problem
                .or_else(|| self.open_port())
                .filter(|_| self.is_up())
                .map(secrets::hidden)
                .unwrap_or_default(),
            notice: notice.filter(|_| self.is_up()).map(secrets::hidden).unwrap_or_default(),
            cannot_start: is_hopeless && self.is_up(),
            to_replace,
            release: None,
            releases: None,
            keep_failing: self.copies_keep_failing(),
            containers: self.outlook.report.clone(),
            processes: facts.ready.iter().map(|worker| worker.process("")).collect(),
            other_processes: self.other_processes(),
            no_room: self.no_room_for_second_copy().unwrap_or_default(),
            replaced: self.reported.replaced + u64::from(exit.is_some()),
            would_have_replaced: self.reported.would_have_replaced,
        };
        if self.is_up() {
            self.run.incarnation.set_status(status);
        }
        if !copies.problem.is_empty() && copies.problem != self.reported.problem {
            tracing::warn!(ward = %self.run.incarnation.ward, "{}", wardkeep_proto::text::clean(&copies.problem));
        }
        if !copies.notice.is_empty() && copies.notice != self.reported.notice {
            tracing::info!(ward = %self.run.incarnation.ward, "{}", wardkeep_proto::text::clean(&copies.notice));
        }
        if copies != self.reported || exit.is_some() {
            self.reported = copies.clone();
            self.tell(WardEvent::Copies {
                slot: self.run.incarnation.slot,
                copies: Box::new(copies),
                exit: exit.map(Box::new),
            });
        }
    }
}
