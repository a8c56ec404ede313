//! Finds what is wrong in a fleet, and says so in one phrase each. [`alarms`](super::alarms) finds their causes.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use prost_types::Timestamp;
use wardkeep_proto::{
    date,
    v1::{DeployStage, Fleet, JobState, Leadership, MemoryGrowth, Node, NodeInfo, Restart, Ward, WardState},
};
use wardkeep_steward::{INTENSITY, PERIOD};

use crate::{
    containers, crashes, deploys,
    format::{
        age, blocked_request, bytes, count, job_rate, list, millis, next_try, now, one_line, quoted, refusal,
        rfc3339, short_duration, some,
    },
    links,
    names::{group_name, name_of, path, short_name},
    placements, proxies, releases, schedules,
    services::{Service, services},
    upgrades::how_to_restart,
    words::{Tone, node_state, state_phrase, ward_state, word},
};

/// A start that takes longer than this is a problem, if the ward has no `start_timeout`.
const SLOW_START_MS: u64 = 60_000;

/// A wait for another ward that takes longer is a problem.
const LONG_WAIT: TimeDelta = TimeDelta::minutes(1);

/// A queue falls behind if a job that could run has waited longer.
const BEHIND: TimeDelta = TimeDelta::minutes(1);

/// Findings about a fleet, one phrase each.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Something that should run is down, or may not work.
    pub problems: Vec<Finding>,
    /// Nothing is wrong, but the operator may want to know.
    pub notices: Vec<Finding>,
}

/// A problem or a notice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// With `subject`, it stays the same for as long as this lasts.
    pub kind: &'static str,
    pub subject: About,
    pub text: String,
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, serde::Serialize)]
pub enum About {
    Supervisor,
    Node(String),
    /// `NODE/WARD`.
    Ward(String),
    /// The wards of this name, on all nodes.
    Service(String),
    Group(String),
    Queue(String),
    Schedule(String),
    Certificate(String),
    /// The ward or node that is deployed.
    Deploy(String),
    /// The ID of the error with which it was blocked.
    Request(String),
}

impl About {
    pub fn name(&self) -> &str {
        match self {
            Self::Supervisor => "supervisor",
            Self::Node(name)
            | Self::Ward(name)
            | Self::Service(name)
            | Self::Group(name)
            | Self::Queue(name)
            | Self::Schedule(name)
            | Self::Certificate(name)
            | Self::Deploy(name)
            | Self::Request(name) => name,
        }
    }

    pub(super) fn is(&self, kind: &'static str, text: impl AsRef<str>) -> Finding {
        Finding { kind, subject: self.clone(), text: one_line(text.as_ref()) }
    }
}

pub fn texts(findings: &[Finding]) -> Vec<&str> {
    findings.iter().map(|finding| finding.text.as_str()).collect()
}

/// "3 nodes, 9 wards".
pub fn size(fleet: &Fleet) -> String {
    let nodes = fleet.nodes.iter().filter(|node| !node.left).count();
    format!("{}, {}", count(nodes, "node"), count(fleet.wards.len(), "ward"))
}

/// Examines the whole fleet. Wards of a node that is down are not reported one by one.
pub fn findings(fleet: &Fleet) -> Findings {
    let mut found = Findings::default();
    if let Some(what) = fleet.supervisor.as_ref().and_then(|it| some(&it.stop_waits_for)) {
        let text = format!("`up` is stopping, and takes no requests; it waits for {what}");
        found.problems.push(About::Supervisor.is("stopping", text));
    }
    found.history(fleet);
    if let Some(leadership) = fleet.supervisor.as_ref().and_then(|it| it.leadership.as_ref()) {
        found.leadership(leadership, now(fleet));
    }
    found.jobs(fleet, now(fleet));
    found.schedules(fleet, now(fleet));
    found.deploys(fleet);
    found.machines(fleet);
    if let Some(supervisor) = &fleet.supervisor {
        found
            .notices
            .extend(supervisor.notify_failures.iter().map(|text| About::Supervisor.is("notify", text)));
        // Their texts do not change while they last.
        let certificate = |text: &String| About::Certificate(text.clone()).is("certificate", text);
        found.problems.extend(supervisor.certificate_problems.iter().map(certificate));
        found.notices.extend(supervisor.certificate_notices.iter().map(certificate));
    }
    let mut down = Vec::new();
    for node in &fleet.nodes {
        if !found.node(node, fleet) {
            down.push(name_of(node));
        }
    }
    let wards = || fleet.wards.iter().filter(|ward| !down.contains(&ward.node.as_str()));
    for service in services(wards().filter(|ward| !containers::are_stopped(ward))) {
        let it = About::Service(service.name.to_owned());
        found.problems.extend(service.failure(now(fleet)).map(|text| it.is("failing", text)));
        found.notices.extend(service.slowness().map(|text| it.is("slow", text)));
    }
    for ward in wards() {
        found.ward(ward, fleet);
    }
    found.releases(wards(), fleet);
    // Each node that has the service lists them.
    let mut blocked = BTreeMap::new();
    for ward in &fleet.wards {
        blocked
            .extend(ward.blocked_requests.iter().map(|blocked| (&blocked.error_id, (blocked, path(ward)))));
    }
    for (blocked, ward) in blocked.values() {
        let (what, ward) = (blocked_request(blocked, now(fleet)), quoted(ward));
        found.problems.push(
            About::Request(blocked.error_id.clone())
                .is("request_blocked", format!("{what}; to accept it again: wardkeep ward unblock {ward}")),
        );
    }
    for group in fleet.groups.iter().filter(|group| group.gave_up || group.retry.is_some()) {
        let most = group.spec.as_ref().map(|spec| spec.intensity).unwrap_or_default();
        let (name, restarts) = (group_name(group), count(most as usize, "restart"));
        let then = match group.retry.map(|retry| (retry.next_at, next_try(&retry, now(fleet)))) {
            Some((None, trying)) => trying,
            Some((_, next)) => format!("{next}, or now: wardkeep group start {}", quoted(name)),
            None => format!("to start its wards again: wardkeep group start {}", quoted(name)),
        };
        let text = format!("group {name} gave up after {restarts}; {then}");
        found.problems.push(About::Group(name.to_owned()).is("group_gave_up", text));
    }
    found
}

impl Findings {
    fn leadership(&mut self, seen: &Leadership, now: DateTime<Utc>) {
        let (it, Leadership { store, problem, .. }) = (About::Supervisor, seen);
        if seen.leader.is_empty() && !problem.is_empty() {
            return self.problems.push(it.is("no_leader", format!("no supervisor leads: {problem}")));
        }
        if !problem.is_empty() {
            self.problems.push(it.is("store", format!("the leader may lose its lease: {store}: {problem}")));
        }
        for standby in seen.standbys.iter().filter(|standby| standby.missing) {
            let (address, ago) = (&standby.address, age(standby.seen_at, now));
            self.notices
                .push(it.is("standby", format!("supervisor {address} has not reached the store for {ago}")));
        }
        if seen.standbys.is_empty() {
            self.notices
                .push(it.is("standby", "no supervisor stands by; start another with the same --store"));
        }
    }

    /// What only a `wardkeep up` on several machines can have.
    fn machines(&mut self, fleet: &Fleet) {
        // At a shutdown, its own wards run nowhere as asked.
        let running = fleet.supervisor.iter().filter(|it| it.stop_waits_for.is_empty());
        for placement in running.flat_map(|it| &it.placements) {
            let it = About::Service(placement.ward.clone());
            self.problems.extend(placements::problem(placement, fleet).map(|text| it.is("placement", text)));
        }

        let connected = || fleet.nodes.iter().filter(|it| it.attending).filter_map(|it| it.info.as_ref());
        if connected().any(|it| it.joined) {
            for NodeInfo { name, .. } in connected().filter(|it| !it.takes_joined_entrances) {
                let text = format!(
                    "node {name} gets no calls from the entrances of machines that have joined; it needs a certificate, and wardkeep 0.1.3"
                );
                self.notices.push(About::Node(name.clone()).is("not_for_joined", text));
            }
        }
    }

    fn deploys(&mut self, fleet: &Fleet) {
        for deploy in
            fleet.deploys.iter().filter(|it| it.request.as_ref().is_some_and(|it| it.watch.is_some()))
        {
            if let Some(state) = deploys::watch(deploy, &fleet.deploys, crate::format::now(fleet)) {
                let subject = deploys::subject(deploy);
                self.notices.push(
                    About::Deploy(subject.to_owned()).is("deploy", format!("deploy of {subject}: {state}")),
                );
            }
        }

        let mut running = Vec::new();
        for deploy in fleet.deploys.iter().filter(|it| it.stage() != DeployStage::End) {
            let subject = deploys::subject(deploy);
            let (it, text) = (
                About::Deploy(subject.to_owned()),
                format!("deploy of {subject}: {}", deploys::state(deploy)),
            );
            running.push(subject);
            if deploy.stage() == DeployStage::Back && deploy.targets.iter().any(|it| it.rolled) {
                let nodes = list(deploys::awaited(deploy), 5);
                self.problems
                    .push(it.is("deploy", format!("{text}; the old release is not back on {nodes} yet")));
            } else {
                self.notices.push(it.is("deploy", text));
            }
        }
        let on_trial = fleet
            .nodes
            .iter()
            .filter(|it| it.attending)
            .filter_map(|it| it.info.as_ref().filter(|it| it.on_trial));
        for name in on_trial.map(|info| &*info.name).filter(|name| !running.contains(name)) {
            let text = format!(
                "node {name} is on trial, and takes no calls; to try it: wardkeep deploy --node {}",
                quoted(name)
            );
            self.notices.push(About::Deploy(name.to_owned()).is("on_trial", text));
        }
    }

    /// Reports the releases of each service, and names a deploy that may be behind one of its problems.
    fn releases<'a>(&mut self, wards: impl Iterator<Item = &'a Ward>, fleet: &Fleet) {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for ward in wards.filter(|it| {
            it.spec.as_ref().is_some_and(|spec| !spec.services.is_empty()) || it.copies.is_some()
        }) {
            by_name.entry(short_name(ward)).or_default().push(ward);
        }
        for (name, wards) in by_name {
            if !fleet.deploys.is_empty() {
                self.name_deploy(name, &wards, fleet);
            }
            let mut remarks = releases::remarks(name, &wards, fleet);
            remarks.extend(links::remarks(name, &wards, fleet));
            remarks.extend(links::unknown_service(name, &wards, fleet));
            for remark in remarks {
                let finding = About::Deploy(name.to_owned()).is(remark.kind, remark.text);
                if remark.is_problem { self.problems.push(finding) } else { self.notices.push(finding) }
            }
        }
    }

    fn name_deploy(&mut self, name: &str, wards: &[&Ward], fleet: &Fleet) {
        for problem in self.problems.iter_mut().filter(|it| it.kind != "overload") {
            let unwell = match &problem.subject {
                About::Service(service) if service == name => {
                    let service = Service { name, wards: wards.to_vec() };
                    Vec::from_iter(service.failing().into_iter().map(|(ward, _)| ward))
                }
                About::Ward(of) => wards.iter().copied().filter(|ward| path(ward) == *of).collect(),
                _ => Vec::new(),
            };
            if !unwell.is_empty()
                && let Some(deploy) = releases::suspected_deploy(name, &unwell, fleet)
            {
                problem.text += &format!("; {}", one_line(&deploy));
                return;
            }
        }
    }

    fn history(&mut self, fleet: &Fleet) {
        let history = fleet.supervisor.as_ref().and_then(|s| s.history.as_ref());
        if let Some(history) = history.filter(|history| history.not_written_since.is_some()) {
            let since = rfc3339(history.not_written_since).unwrap_or_default();
            self.problems.push(
                About::Supervisor.is(
                    "history",
                    format!("history: not written since {since} ({})", history.not_written_why),
                ),
            );
        }
    }

    fn jobs(&mut self, fleet: &Fleet, now: DateTime<Utc>) {
        let jobs = |number: u64, noun| count(number, noun);
        for queue in fleet.supervisor.iter().flat_map(|supervisor| &supervisor.job_queues) {
            let (name, it) = (&queue.name, About::Queue(queue.name.clone()));
            let of = |state| queue.counts.iter().filter(move |count| count.state() == state);
            let sum = |state| of(state).map(|count| count.jobs).sum::<u64>();
            let (dead, waiting, running) =
                (sum(JobState::Dead), sum(JobState::Waiting), sum(JobState::Running));
            if dead > 0 {
                self.problems.push(it.is("dead_jobs", format!(
                    "{} in queue {name}: see `wardkeep job ls --state dead`, then `wardkeep job retry ID` or `cancel ID`",
                    jobs(dead, "dead job")
                )));
            }
            if sum(JobState::Held) > 0 {
                let held = jobs(sum(JobState::Held), "held job");
                let text = format!(
                    "{held} in queue {name}: see `wardkeep job ls --state held`, then retry or cancel"
                );
                self.problems.push(it.is("held_jobs", text));
            }
            if queue.paused && waiting > 0 {
                let waiting = jobs(waiting, "waiting job");
                self.notices.push(it.is(
                    "paused",
                    format!("queue {name} is paused, with {waiting}: wardkeep job resume {}", quoted(name)),
                ));
                continue;
            }
            let offers = |service: &String| {
                fleet
                    .wards
                    .iter()
                    .any(|ward| ward.spec.as_ref().is_some_and(|spec| spec.services.contains(service)))
            };
            let mut offered = true;
            for count in of(JobState::Waiting).filter(|count| !offers(&count.service)) {
                offered = false;
                let (waiting, service) = (jobs(count.jobs, "waiting job"), &count.service);
                self.notices.push(it.is(
                    "not_offered",
                    format!("{waiting} for {service}, which no ward offers: start one, or cancel them"),
                ));
            }
            let is_old = date(queue.waiting_since).is_some_and(|since| now - since > BEHIND);
            if is_old && offered {
                let why = match &queue.rate {
                    _ if running >= queue.concurrency.into() => {
                        format!("{running} of its jobs run, and no more may run at the same time")
                    }
                    Some(rate) => format!("its rate is limited to {}", job_rate(rate)),
                    None => "its wards are not ready".to_owned(),
                };
                let oldest = age(queue.waiting_since, now);
                self.notices.push(it.is(
                    "behind",
                    format!("queue {name} falls behind, its oldest job has waited for {oldest}: {why}"),
                ));
            }
        }
    }

    fn schedules(&mut self, fleet: &Fleet, now: DateTime<Utc>) {
        for (schedule, state) in fleet.supervisor.iter().flat_map(|it| schedules::all(&it.job_queues)) {
            let (name, it) = (&schedule.name, About::Schedule(schedule.name.clone()));
            let finding = |kind, text| it.is(kind, format!("schedule {name} {text}"));
            if !schedules::has_failed_ward(schedule, state, fleet) {
                self.problems
                    .extend(schedules::problem(schedule, state, now).map(|text| finding("schedule", text)));
            }
            self.notices.extend(schedules::held_up(state).map(|text| finding("skipped_runs", text)));
        }
    }

    /// Reports problems of a node. Returns whether its wards should be examined, too.
    fn node(&mut self, node: &Node, fleet: &Fleet) -> bool {
        let (name, now) = (name_of(node), now(fleet));
        let it = About::Node(name.to_owned());
        if let (Some(one), Some(other)) = (&node.info, &node.conflict) {
            let ago = age(other.at, now);
            self.problems.push(it.is("name_conflict", format!(
                "two nodes are named {name}: PID {} on {} is connected, PID {} on {} was refused {ago} ago; give one of them another name",
                one.pid, one.machine, other.pid, other.machine
            )));
        }
        if node.attending && node.clock_ahead_ms != 0 {
            let far = short_duration(Some(node.clock_ahead_ms.unsigned_abs()));
            let way = if node.clock_ahead_ms > 0 { "ahead of" } else { "behind" };
            self.notices
                .push(it.is("clock", format!("the clock of node {name} is {far} {way} the supervisor's")));
        }
        if node.attending && node.info.as_ref().is_some_and(|info| info.observes) {
            let text = format!(
                "node {name} only observes: it repeats, refuses and replaces nothing by its own judgement"
            );
            self.notices.push(it.is("observes", text));
        }
        if let Some(growth) = node.memory_growth.as_ref().filter(|_| node.attending) {
            self.notices.push(it.is("memory", grows(&format!("node {name}"), growth)));
        }
        let (state, tone) = node_state(node);
        match state.as_str() {
            "left" => return false,
            "missing" | "unreachable" if node.info.as_ref().is_some_and(|info| info.ephemeral) => {
                self.ephemeral_node_is_away(node, fleet);
            }
            "missing" => self.problems.push(it.is("node_down", missing(node, now))),
            "runtime_stalled" => self.problems.push(it.is("node_down", format!(
                "the async runtime of node {name} is stuck, none of its services answers; if this lasts: {}", how_to_restart(node)
            ))),
            state if tone == Tone::Bad => {
                self.problems.push(it.is("node_down", format!("node {name} is {}", state.replace('_', "-"))));
            }
            _ if node.leaked_threads > 0 => {
                let threads = count(node.leaked_threads as usize, "thread");
                self.problems.push(it.is("leaked_threads", format!(
                    "node {name} has leaked {threads}; to free them: {}", how_to_restart(node)
                )));
            }
            _ => self.problems.extend(proxies::cannot_reach(node, fleet).map(|text| it.is("node_cut_off", text))),
        }
        tone != Tone::Bad
    }

    /// Pods come and go, so that is a problem only if a ward has no other node. Then one of its nodes reports it.
    fn ephemeral_node_is_away(&mut self, node: &Node, fleet: &Fleet) {
        let name = name_of(node);
        let it = About::Node(name.to_owned());
        let speaks_for_it = |other: &str| {
            let Some(other) = fleet.nodes.iter().find(|node| name_of(node) == other) else { return false };
            match node_state(other).0.as_str() {
                "left" | "on_trial" => false,
                "missing" | "unreachable" => name_of(other) < name,
                _ => true,
            }
        };
        let is_lost = |wanted: &&str| {
            !fleet.wards.iter().any(|ward| short_name(ward) == *wanted && speaks_for_it(&ward.node))
        };
        let own = fleet.wards.iter().filter(|ward| ward.node == name).map(short_name);
        let lost: Vec<_> = own.filter(is_lost).collect();
        if lost.is_empty() {
            let text = format!("node {name} is away; it is ephemeral, and is forgotten unless it returns");
            return self.notices.push(it.is("node_away", text));
        }
        let state =
            if node.attending { format!("node {name} is unreachable") } else { missing(node, now(fleet)) };
        self.problems.push(it.is("node_down", format!("no node hosts {}: {state}", list(lost, 5))));
    }

    /// A wait is a problem if it lasts long, or if the other ward is not on its way.
    fn waiting(&mut self, ward: &Ward, fleet: &Fleet) {
        let other =
            fleet.wards.iter().find(|it| ward.waits_for.split_once('/') == Some((&it.node, short_name(it))));
        let which = match other.map(|it| (it.state(), ward_state(it).0)) {
            Some((WardState::Running, _)) => "has not finished yet".to_owned(),
            Some((_, state)) => format!("is {}", state_phrase(&state)),
            None => "has not connected".to_owned(),
        };
        let (it, long) = (About::Ward(path(ward)), age(ward.waiting_since, now(fleet)));
        let text = format!("{} has waited {long} for {}, which {which}", path(ward), ward.waits_for);
        let is_long = date(ward.waiting_since).is_some_and(|since| now(fleet) - since > LONG_WAIT);
        if is_long
            || other.is_some_and(|it| matches!(it.state(), WardState::Stopped | WardState::Quarantined))
        {
            self.problems.push(it.is("ward_waits", text));
        } else {
            self.notices.push(it.is("ward_waits", text));
        }
    }

    /// Names a ward or a copy that hides behind its replicas.
    fn unanswered(&mut self, ward: &Ward) {
        if ward.state() != WardState::Running {
            return;
        }
        let Some(results) = &ward.results else { return };
        let Some(silent) = results.all.iter().chain(&results.copies).find(|it| it.unanswered_for.is_some())
        else {
            return;
        };
        let path = path(ward);
        let who = if silent.name.is_empty() { path.clone() } else { format!("{path}: copy {}", silent.name) };
        let long = short_duration(millis(silent.unanswered_for));
        let text = format!("{who} has answered nothing for {long}, while other replicas answer its calls");

        let it = About::Ward(path.clone());
        if ward.spec.as_ref().is_some_and(|spec| spec.stall_timeout.is_some()) {
            self.notices.push(it.is("unanswered", text));
        } else {
            let remedy = format!("give it a stall_timeout, or run: wardkeep ward restart {}", quoted(&path));
            self.problems.push(it.is("unanswered", format!("{text}; {remedy}")));
        }
    }

    fn ward(&mut self, ward: &Ward, fleet: &Fleet) {
        let (spec, now) = (ward.spec.clone().unwrap_or_default(), now(fleet));
        let (path, status) = (path(ward), some(&ward.status));
        let it = About::Ward(path.clone());
        let (state, tone) = ward_state(ward);
        let retry = ward.retry.map(|retry| format!("; {}", next_try(&retry, now))).unwrap_or_default();
        // It is the same problem until a try has succeeded.
        if ward.retry.is_some() && state != "quarantined" {
            let status = status.map(|status| format!(" ({status})")).unwrap_or_default();
            return self
                .problems
                .push(it.is("ward_gave_up", format!("{path} was quarantined{retry}{status}")));
        }
        if !ward.waits_for.is_empty() {
            return self.waiting(ward, fleet);
        }
        if containers::are_stopped(ward) {
            return self
                .notices
                .push(it.is("stopped", format!("{path} is stopped: none of its containers runs")));
        }
        // Failures of calls are reported for all nodes together.
        if tone == Tone::Bad && state != "failing" {
            // The verdict of a ward that is down is an old one. "healthy" would mislead.
            let verdict = Some(word(ward.verdict())).filter(|verdict| verdict != "healthy");
            let why = status.filter(|status| *status != state).or(verdict.as_deref());
            let why = why.filter(|why| *why != state).map(|why| format!(" ({why})")).unwrap_or_default();
            let is = match state.as_str() {
                "quarantined" if spec.group.is_empty() => {
                    format!("gave up after {} in {}s", count(INTENSITY as usize, "restart"), PERIOD.as_secs())
                }
                "quarantined" if why.is_empty() => format!("is quarantined with its group {}", spec.group),
                state => format!("is {}", state_phrase(state)),
            };
            self.problems.push(it.is(
                if state == "quarantined" { "ward_gave_up" } else { "ward_down" },
                format!("{path} {is}{why}{retry}"),
            ));
            return;
        }
        self.problems.extend(crashes::crash_loop(ward, now).map(|text| it.is("crash_loop", text)));
        self.problems
            .extend(crashes::final_failure(ward, &fleet.wards).map(|text| it.is("ward_failed", text)));
        if let Some(growth) = &ward.memory_growth {
            self.notices.push(it.is("memory", grows(&path, growth)));
        }
        if let Some(refusal) = ward.calls.as_ref().and_then(|calls| refusal(calls, now)) {
            self.problems.push(it.is("overload", format!("{path} {refusal}")));
        }
        if let Some(problem) = ward.copies.as_ref().and_then(|copies| some(&copies.problem)) {
            return self.problems.push(it.is("copies", format!("{path}: {problem}")));
        }
        self.unanswered(ward);
        if let Some(notice) = ward.copies.as_ref().and_then(|copies| some(&copies.notice)) {
            self.notices.push(it.is("copies", format!("{path}: {notice}")));
        }
        let mut copies =
            ward.results.iter().filter(|_| ward.state() == WardState::Running).flat_map(|it| &it.copies);
        if let Some(copy) = copies.find(|copy| copy.avoided) {
            let text = format!("{path} avoids copy {}, which does worse than the others", copy.name);
            self.notices.push(it.is("avoided", text));
        }
        let since = |at| date(at).map(|at| (now - at).num_milliseconds().max(0).unsigned_abs());
        match ward.state() {
            // A rolling restart takes as long as all its copies together. The node says if one of them takes too long.
            WardState::Starting if ward.copies.as_ref().is_some_and(|copies| copies.ready > 0) => {}
            WardState::Starting => {
                let long = since(ward.started_at).unwrap_or_default();
                if long > millis(spec.start_timeout).unwrap_or(SLOW_START_MS) {
                    let why = status.map(|status| format!(" ({status})")).unwrap_or_default();
                    let long = short_duration(Some(long));
                    self.problems
                        .push(it.is("ward_down", format!("{path} has been starting for {long}{why}")));
                }
            }
            WardState::Stopped if ward.held && spec.restart() == Restart::Permanent => {
                self.notices.push(it.is("stopped", format!("{path} is stopped: an operator stopped it")));
            }
            WardState::Running if ward.stalled_at.is_some() => {
                let ago = age(ward.stalled_at, now);
                self.notices.push(it.is("stalled", format!("{path} runs, but stalled {ago} ago")));
            }
            _ => {}
        }
    }
}

fn grows(name: &str, growth: &MemoryGrowth) -> String {
    let (more, over) = (bytes(growth.bytes), short_duration(millis(growth.over)));
    format!("the memory of {name} grows steadily: {more} more in {over}")
}

/// Describes a node that is not connected.
pub fn missing(node: &Node, now: DateTime<Utc>) -> String {
    let name = name_of(node);
    let Some(since) = node.away_since else {
        let output = match node.launcher.as_str() {
            "process" => format!("; for its output, see {name}.log in the supervisor's data directory"),
            _ => String::new(),
        };
        return format!("node {name} is missing: it has not connected yet{output}");
    };
    let hint = if node.launcher.is_empty() {
        // `forget` would leave the certificate of its machine valid.
        let has_joined = node.info.as_ref().is_some_and(|it| it.joined);
        let command = if has_joined { "remove" } else { "forget" };
        format!("; if it will not come back: wardkeep node {command} {}", quoted(name))
    } else {
        String::new()
    };
    format!("node {name} is missing since {}, {} ago{hint}", time(since), age(Some(since), now))
}

/// RFC 3339 without fractions of a second.
fn time(at: Timestamp) -> String {
    date(Some(at)).map(|at| at.to_rfc3339_opts(SecondsFormat::Secs, true)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::{NameConflict, NodeInfo, Verdict, WardSpec};

    use super::*;

    fn ago(seconds: i64) -> Option<Timestamp> {
        Some(Timestamp { seconds: 1_000_000 - seconds, nanos: 0 })
    }

    fn node() -> Node {
        let info = NodeInfo { name: "n".into(), pid: 7, machine: "m".into(), ..Default::default() };
        Node { info: Some(info), attending: true, verdict: Verdict::Healthy.into(), ..Default::default() }
    }

    fn ward(state: WardState) -> Ward {
        let spec = WardSpec { name: "w".into(), restart: Restart::Permanent.into(), ..Default::default() };
        let (state, verdict) = (state.into(), Verdict::Healthy.into());
        Ward {
            node: "n".into(),
            spec: Some(spec),
            state,
            verdict,
            started_at: ago(300),
            ..Default::default()
        }
    }

    /// Problems and notices of a fleet with this node and ward.
    fn of(node: Node, ward: Ward) -> [String; 2] {
        let fleet = Fleet { at: ago(0), nodes: vec![node], wards: vec![ward], ..Default::default() };
        let Findings { problems, notices } = findings(&fleet);
        [problems, notices].map(|found| texts(&found).join("; "))
    }

    fn problem(text: &str) -> [String; 2] {
        [text.to_owned(), String::new()]
    }

    fn notice(text: &str) -> [String; 2] {
        [String::new(), text.to_owned()]
    }

    #[test]
    fn a_missing_node_is_a_problem_with_a_date_and_one_that_left_is_none() {
        let runs = || ward(WardState::Running);
        assert_eq!(of(node(), runs()), problem(""));
        let away = Node { attending: false, away_since: ago(180), ..node() };
        let expected = "node n is missing since 1970-01-12T13:43:40Z, 3m ago; if it will not come back: wardkeep node forget n";
        assert_eq!(of(away.clone(), ward(WardState::Unknown)), problem(expected));
        assert_eq!(of(Node { left: true, ..away }, runs()), problem(""));
        let never = Node { attending: false, verdict: 0, ..node() };
        assert_eq!(of(never, runs()), problem("node n is missing: it has not connected yet"));
    }

    #[test]
    fn a_missing_pod_is_a_problem_only_if_no_other_node_hosts_its_ward() {
        let info = NodeInfo { name: "pod".into(), ephemeral: true, ..Default::default() };
        let pod = Node { info: Some(info), away_since: ago(3), ..Default::default() };
        let lost = Ward { node: "pod".into(), ..ward(WardState::Unknown) };
        let [problems, _] = of(pod.clone(), lost.clone());
        assert!(problems.starts_with("no node hosts w: node pod is missing since"), "{problems}");

        let info = NodeInfo { name: "pod-2".into(), ephemeral: true, ..Default::default() };
        let nodes = vec![pod.clone(), Node { info: Some(info), ..pod.clone() }];
        let wards = vec![lost.clone(), Ward { node: "pod-2".into(), ..lost.clone() }];
        assert_eq!(findings(&Fleet { at: ago(0), nodes, wards, ..Default::default() }).problems.len(), 1);

        let (nodes, wards) = (vec![node(), pod], vec![ward(WardState::Running), lost]);
        let found = findings(&Fleet { at: ago(0), nodes, wards, ..Default::default() });
        assert_eq!(found.problems, []);
        assert_eq!(
            texts(&found.notices),
            ["node pod is away; it is ephemeral, and is forgotten unless it returns"]
        );
    }

    #[test]
    fn a_second_node_of_one_name_and_a_clock_that_is_wrong_are_named() {
        let other = NameConflict { machine: "x".into(), pid: 8, at: ago(5) };
        let expected = "two nodes are named n: PID 7 on m is connected, PID 8 on x was refused 5s ago; give one of them another name";
        assert_eq!(of(Node { conflict: Some(other), ..node() }, ward(WardState::Running)), problem(expected));
        let slow = Node { clock_ahead_ms: -3_600_000, ..node() };
        let expected = "the clock of node n is 60m behind the supervisor's";
        assert_eq!(of(slow, ward(WardState::Running)), notice(expected));
    }

    #[test]
    fn wards_that_do_not_run_say_why_and_never_that_they_are_healthy() {
        assert_eq!(of(node(), ward(WardState::Quarantined)), problem("n/w gave up after 5 restarts in 30s"));
        let status = "exit status: 0".to_owned();
        let ended = Ward { status, ..ward(WardState::Quarantined) };
        assert_eq!(of(node(), ended), problem("n/w gave up after 5 restarts in 30s (exit status: 0)"));
        let status = "waits for READY=1".to_owned();
        let starting = Ward { status, ..ward(WardState::Starting) };
        let expected = "n/w has been starting for 5m (waits for READY=1)";
        assert_eq!(of(node(), starting.clone()), problem(expected));
        assert_eq!(of(node(), Ward { started_at: ago(20), ..starting.clone() }), problem(""));
        let mut patient = starting;
        let ten_minutes = wardkeep_proto::duration(std::time::Duration::from_secs(600));
        patient.spec.as_mut().unwrap().start_timeout = Some(ten_minutes);
        assert_eq!(of(node(), patient), problem(""));
    }

    #[test]
    fn wards_that_an_operator_stopped_or_that_stalled_lately_get_a_notice() {
        let held = Ward { held: true, ..ward(WardState::Stopped) };
        assert_eq!(of(node(), held), notice("n/w is stopped: an operator stopped it"));
        assert_eq!(of(node(), ward(WardState::Stopped)), problem(""));
        let stalled = Ward { stalled_at: ago(60), ..ward(WardState::Running) };
        assert_eq!(of(node(), stalled), notice("n/w runs, but stalled 60s ago"));
    }
}
