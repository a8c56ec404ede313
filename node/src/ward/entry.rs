//! The state of one ward.

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use chrono::{DateTime, Utc};
use tokio::{sync::watch, time::Instant};
use wardkeep_process::{Kept, Releases, Tail, Usage, output_files::OutputFiles};
use wardkeep_proto::{Error, duration, timestamp, v1};
use wardkeep_server::wire;
use wardkeep_steward::{Phase, Retry, WardReport};

use crate::{
    error::NodeError,
    serving::{Offer, PoolHandle, Run},
    ward::{Incarnation, Route, Sweep, Ward, Work, task},
};

/// One ward in the table. There may be very many, so state that an idle task does not need is in `more`,
/// which is created on first use.
pub(crate) struct HostedWard {
    /// The index of the ward in messages. It is never used again for another ward of this node.
    pub(crate) slot: u32,
    pub(crate) ward: Ward,
    /// The current incarnation runs with an older description of the ward.
    pub(crate) outdated: bool,
    /// The ward is being removed. No steward knows it any more, and it is not started again.
    pub(crate) leaving: bool,
    /// The latest incarnation, which may have ended.
    pub(crate) incarnation: Option<Arc<Incarnation>>,
    /// `None` if the ward does not run.
    pub(crate) control: Option<Control>,
    pub(crate) sweep: Sweep,
    pub(crate) phase: Phase,
    /// The ward stays down, whoever is steward, until an operator starts it.
    pub(crate) held: bool,
    /// It is held because a steward gave up on it, and not because an operator stopped it.
    pub(crate) quarantined: bool,
    /// The latest incarnation ended with a failure.
    pub(crate) failed: bool,
    /// Number of the latest incarnation; 0 before the first start.
    pub(crate) number: u64,
    /// Unix time of the latest start, in milliseconds; 0 before the first start.
    pub(crate) started_at: i64,
    pub(crate) more: Option<Box<More>>,
}

/// State of wards that do more than pulse.
#[derive(Default)]
pub(crate) struct More {
    /// Service wards have one.
    pub(crate) route: Option<Arc<Route>>,
    pub(crate) last_error_id: String,
    pub(crate) crashes: Option<Box<v1::Crashes>>,
    pub(crate) status: String,
    /// The last reported number of dropped replies: see [`Route`].
    fenced: u64,
    pub(crate) work_begun: u64,
    pub(crate) work_ended: u64,
    pub(crate) oldest_work: Option<Duration>,
    /// What the ward's program uses, and when that was measured.
    pub(crate) usage: Option<(Usage, DateTime<Utc>)>,
    /// The calls of the last seconds. Service wards have them.
    pub(crate) calls: Option<v1::CallLoad>,
    /// How they have ended, as it was last reported.
    pub(crate) results: Option<v1::Results>,
    /// The same for the calls that it makes.
    pub(crate) dependencies: Option<v1::Dependencies>,
    /// Set if its quarantine is lifted by a try.
    pub(crate) retry: Option<NextTry>,
    /// The latest output of the ward's program. Process wards have one.
    pub(crate) tail: Option<Arc<Tail>>,
    /// The processes of a program that serves. They can outlive an incarnation.
    pub(crate) pool: Option<PoolHandle>,
    pub(crate) copies: Option<v1::Copies>,
    /// See [`WardTable::releases`](crate::ward::WardTable::releases).
    pub(crate) releases: Option<Box<Releases>>,
    /// What the last review of them has reported.
    pub(crate) reviewed: Option<Box<(Option<v1::KeptRelease>, v1::WardReleases)>>,
    /// Those through which its programs were started.
    pub(crate) links: Vec<v1::FollowedLink>,
    /// Services of the program that cannot be offered, and why.
    pub(crate) not_offered: Option<(Arc<Offer>, String)>,
}

/// The next try of a quarantined ward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextTry {
    /// Number of tries so far.
    pub(crate) tries: u32,
    pub(crate) at: Instant,
}

impl NextTry {
    pub(crate) fn new(tries: u32, after: Duration) -> Self {
        Self { tries, at: Instant::now() + after.min(Retry::LONGEST_PAUSE) }
    }

    /// For a steward whose clock shows `now`.
    pub(crate) fn retry(self, now: Duration) -> Retry {
        Retry { tries: self.tries, due: Some(now + self.at.saturating_duration_since(Instant::now())) }
    }
}

/// How to stop a running incarnation.
pub(crate) enum Control {
    /// A task ward, which reports its own end. `None` once it has been told to stop.
    Task(Option<task::Running>),
    /// A service or program, which a task of the node runs. The value is the grace.
    Watched(watch::Sender<Option<crate::ward::StopOrder>>),
    /// A program that serves. See [`More::pool`].
    Pool,
}

impl More {
    fn work_in_progress(&self) -> u64 {
        self.work_begun.saturating_sub(self.work_ended)
    }
}

impl HostedWard {
    pub(crate) fn new(slot: u32, ward: Ward, route: Option<Arc<Route>>) -> Self {
        let tail = match &ward.work {
            Work::Process(program, _) => Some(Arc::new(Tail::new(program.output))),
            _ => None,
        };
        let more = route.is_some() || tail.is_some();
        Self {
            slot,
            outdated: false,
            leaving: false,
            ward,
            incarnation: None,
            control: None,
            sweep: Sweep::default(),
            phase: Phase::Stopped,
            held: false,
            quarantined: false,
            failed: false,
            number: 0,
            started_at: 0,
            more: more.then(|| Box::new(More { route, tail, ..More::default() })),
        }
    }

    pub(crate) fn keep_output_in(&self, dir: &Path) {
        if let Some(tail) = self.tail() {
            tail.attach(OutputFiles::new(dir, self.ward.name()));
        }
    }

    pub(crate) fn report(&self) -> WardReport {
        WardReport {
            spec: self.ward.named_spec(),
            phase: self.phase,
            incarnation: self.number,
            held: self.held,
            failed: self.failed,
            in_progress: self.more.as_ref().map_or(0, |more| more.work_in_progress()),
        }
    }

    pub(crate) fn more(&mut self) -> &mut More {
        self.more.get_or_insert_default()
    }

    /// The process group of the ward's program, while it runs. For containers, it is only for display.
    pub(crate) fn process_group(&self) -> Option<i32> {
        match self.control.as_ref()? {
            Control::Pool => self.pool()?.copies.first_pid(),
            _ => self.incarnation.as_ref()?.program_group(),
        }
    }

    /// The process groups of its ready copies, or that of its program.
    pub(crate) fn process_groups(&self) -> Vec<i32> {
        self.pool().map_or_else(|| Vec::from_iter(self.process_group()), |pool| pool.copies.groups())
    }

    pub(crate) fn route(&self) -> Option<&Arc<Route>> {
        self.more.as_ref()?.route.as_ref()
    }

    pub(crate) fn tail(&self) -> Option<&Arc<Tail>> {
        self.more.as_ref()?.tail.as_ref()
    }

    pub(crate) fn pool(&self) -> Option<&PoolHandle> {
        self.more.as_ref()?.pool.as_ref()
    }

    /// What the pool needs to run copies of a ward's program in the latest incarnation.
    pub(crate) fn run(&self, ward: &Ward, release: Kept) -> Option<Arc<Run>> {
        let (more, program) = (self.more.as_ref()?, ward.program()?.clone());
        Some(Arc::new(Run {
            incarnation: self.incarnation.clone()?,
            serve: program.serve.clone().unwrap_or_default(),
            program,
            release,
            last_ready: more.releases.as_ref().map_or_default(|it| it.own.last_ready.clone()),
            spec: ward.spec.clone(),
            route: more.route.clone()?,
            tail: more.tail.clone()?,
        }))
    }

    /// Set if it is a program with copies.
    pub(crate) fn copies(&self) -> Option<v1::Copies> {
        let more = self.more.as_ref()?;
        let copies = match more.pool.as_ref().and(more.copies.clone()) {
            Some(copies) => copies,
            // It has releases before its first start.
            None if self.ward.rules.release_with.is_some() => v1::Copies::default(),
            None => return None,
        };
        let started = self.started();
        Some(v1::Copies {
            problem: more.not_offered.clone().map_or(copies.problem, |(_, why)| why),
            release: more.releases.as_ref().and_then(|releases| releases.kept_message(&started)),
            releases: more.releases.as_ref().map(|releases| releases.message(&started).into()),
            ..copies
        })
    }

    pub(crate) fn other_incarnation(&self, asked: u64) -> Error {
        NodeError::OtherIncarnation { ward: self.ward.name().to_owned(), asked, present: self.number }.into()
    }

    pub(crate) fn next_try(&self) -> Option<NextTry> {
        self.more.as_ref()?.retry.filter(|_| self.quarantined)
    }

    /// Notes the end of its latest incarnation, with the error if it has crashed or stalled.
    pub(crate) fn count_end(&mut self, failure: Option<&Error>) {
        let before = self.more.as_mut().and_then(|more| more.crashes.take());
        let Some(failure) = failure else { return };

        let ran_ms = u64::try_from(Utc::now().timestamp_millis() - self.started_at).unwrap_or_default();
        let crashes = self.more().crashes.insert(before.unwrap_or_default());
        crashes.in_a_row = crashes.in_a_row.saturating_add(1);
        crashes.ran_for.insert(0, duration(Duration::from_millis(ran_ms)));
        crashes.ran_for.truncate(wire::CRASHES_OF_A_LOOP);
        wardkeep_proto::prefix(failure.what(), super::MAX_STATUS_BYTES).clone_into(&mut crashes.why);
    }

    /// Its phase while it does not run.
    pub(crate) fn phase_when_down(&self) -> Phase {
        if self.quarantined { Phase::Quarantined } else { Phase::Stopped }
    }

    pub(crate) fn view(&self, node: &str) -> v1::Ward {
        let mut view = v1::Ward {
            node: node.to_owned(),
            spec: Some(self.ward.spec_message()),
            state: wire::state(self.phase).into(),
            verdict: v1::Verdict::Healthy.into(),
            incarnation: self.number,
            started_at: DateTime::from_timestamp_millis(self.started_at)
                .filter(|_| self.started_at > 0)
                .map(timestamp),
            restarts: self.number.saturating_sub(1),
            held: self.held,
            failed: self.failed,
            usage: self.usage(),
            copies: self.copies(),
            fenced_replies: self.fenced(),
            ..Default::default()
        };
        if let Some(more) = &self.more {
            if let Some((spec, route)) = view.spec.as_mut().zip(more.route.as_ref()) {
                spec.methods = route.listed_methods(&spec.services);
                spec.sent_once = route.record.sent_once(&spec.methods);
            }
            view.last_error_id = more.last_error_id.clone();
            view.crashes = more.crashes.clone();
            view.links = more.links.clone();
            view.status = more.status.clone();
            view.work_in_progress = more.work_in_progress();
            view.oldest_work = more.oldest_work.map(duration);
            view.work_done = more.work_ended;
            view.calls = more.calls.clone();
            view.results = more.results.clone();
            view.dependencies = more.dependencies.clone();
            view.retry =
                self.next_try().map(|next| wire::retry_message(next.retry(Duration::ZERO), Duration::ZERO));
        }
        view
    }

    /// Number of replies that were dropped because they came from an aborted incarnation.
    pub(crate) fn fenced(&self) -> u64 {
        self.route().map_or(0, |route| route.record.fenced.load(Relaxed))
    }

    /// Takes over a new status line and a new number of dropped replies. Returns whether one of them has
    /// changed.
    pub(crate) fn has_news(&mut self) -> bool {
        let fenced = self.fenced();
        let known = self.more.as_ref().map_or((0, ""), |more| (more.fenced, more.status.as_str()));
        let running = self.incarnation.as_ref().filter(|_| self.control.is_some());
        let status = running.and_then(|incarnation| incarnation.status());
        let line = status.filter(|line| **line != known.1).map(|line| line.clone());
        if fenced == known.0 && line.is_none() {
            return false;
        }
        let more = self.more();
        more.fenced = fenced;
        if let Some(line) = line {
            more.status = line;
        }
        true
    }

    pub(crate) fn usage(&self) -> Option<v1::ProcessUsage> {
        let (group, (usage, at)) = (self.process_group()?, self.more.as_ref()?.usage?);
        Some(v1::ProcessUsage {
            pid: group.unsigned_abs(),
            processes: usage.processes,
            cpu: Some(duration(usage.cpu)),
            resident_bytes: usage.resident,
            at: Some(timestamp(at)),
            // The supervisor computes this.
            cpu_cores: None,
        })
    }
}
