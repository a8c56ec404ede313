//! Keeps the copies of one ward running, from one incarnation to the next.
//!
//! The pool obeys [`orders`], and its [`kind`] decides which copies there are. Each is a [`member`] until it [`exits`].
//! [`report`] tells the table of wards about them.

mod backoff;
mod containers;
mod exits;
mod handover;
mod kind;
mod member;
mod only_copy;
mod orders;
mod problems;
mod processes;
mod report;
mod room;
mod spares;
mod trial;

use std::{
    future::pending,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};
use wardkeep_proto::v1;

use self::{
    backoff::Backoff,
    containers::Containers,
    kind::{Kind, Outlook},
    member::Member,
    only_copy::Gap,
    processes::Processes,
    room::{Newcomer, Room},
    spares::Spare,
    trial::{Trial, WaitingTrial},
};
pub(crate) use self::{
    handover::Inherited,
    orders::Order,
    problems::SLOW_START,
    trial::{Candidate, Control, Progress},
};

use super::{
    copies::Copies,
    forward::Forward,
    offer::Offer,
    plan::Stage,
    results,
    run::{LAST_CALLS, Launch, Leave, Run},
};
use crate::ward::{Ended, ServiceDescription, WardEvent, open_route};

const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// How long copies go on between two incarnations. The steward may have decided that there is no next one.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_mins(1);

/// Time between two requests for the fleet's restart budget.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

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

/// What has happened to a copy, for operators.
fn event(copy: u64, text: String) -> v1::CopyExit {
    v1::CopyExit { copy, text, ..Default::default() }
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
    limits: BoxFuture<'static, !>,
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
    /// See [`problems::SHOWN_FOR`].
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
                never = &mut self.limits => never,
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
        let copies = Some(self.copies.clone());
        self.limits = open_route(description, route.clone(), incarnation.clone(), service, copies).boxed();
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
        self.members[index].endpoint.state().lends_assets = false;
        self.publish_ready();
        self.members[index].orders.send_replace(Some(Leave {
            since: Instant::now(),
            grace,
            patience,
            is_stuck,
        }));
    }

    /// Retires a copy that is not among the members, such as a candidate or a spare.
    fn dismiss(&mut self, member: Member, grace: Duration, patience: Duration) {
        self.members.push(member);
        self.retire(self.members.len() - 1, grace, patience, false);
    }

    fn publish_ready(&self) {
        let takes_calls = |member: &&Member| member.endpoint.state().health.takes_calls();
        let mut ready =
            Vec::from_iter(self.ready().filter(takes_calls).map(|member| member.endpoint.clone()));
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
            let state = member.endpoint.state();
            let Some(offer) = &state.offer else { continue };
            let (since, known) = member.ready.get_or_insert_with(|| {
                (member.stage, self.failed_start, has_news) = (Stage::Ready, None, true);
                (Instant::now(), offer.clone())
            });
            if known.services != offer.services {
                let (number, from, to) =
                    (member.endpoint.number, known.services.join(", "), offer.services.join(", "));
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
                self.run.last_ready.store(Some(newest.endpoint.started.release.clone()));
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
                .all(|it| it.stage == Stage::Leaving || it.stage == Stage::Ready && !it.is_outlier);
        let (ready, rules) =
            (Vec::from_iter(self.ready().map(|it| &*it.endpoint)), self.run.route.record.rules.load());
        let verdict = results::judge(&self.copies, &ready, &rules, self.run.observes());
        let (asked, allowed) = (self.to_replace.take(), self.allowed.take());
        self.worse = verdict.problem;
        let Some((copy, evidence)) = verdict.outlier.filter(|_| is_calm) else { return };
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
        self.members.iter_mut().for_each(|member| member.is_outlier |= member.endpoint.number == copy);
        let fate = if self.outlook.restarts_in_place { "restarted" } else { "replaced" };
        self.report(Some(event(copy, format!("{evidence}; it is {fate}"))));
    }

    /// Gives the sessions of a copy to its replacement. At another old copy, their users would soon be logged out again.
    fn pass_on_sessions(&self, index: usize) {
        let leaving = &self.members[index];
        if leaving.stage == Stage::Ready
            && let Some(newest) = self.ready().rfind(|it| !it.is_outdated(&self.run))
        {
            newest.endpoint.state().predecessor = Some(leaving.endpoint.id());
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
        let (endpoint, process) = run.clone().start(what, number, received, self.changed.clone())?;
        self.copies.add(&endpoint);
        self.processes.push(process.map(move |ended| (number, ended)).boxed());
        Ok(Member {
            endpoint,
            incarnation: run.incarnation.number,
            stage: Stage::Starting,
            ready: None,
            worn_out: None,
            is_outlier: false,
            is_reported_as_kept: false,
            due_since: None,
            newcomer,
            orders,
        })
    }
}
