//! The releases of one ward that its node remembers: the last good one, the one before it, and what the supervisor has said
//! about those of its service.

mod stored_variables;
mod variables;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use prost::Message as _;
use tokio::time::Instant;
use wardkeep_proto::v1::{self, ReleaseMarks, ReleaseStanding, WardRelease};
use wardkeep_server::deploys::releases::{is_same, is_withheld, judge};

use crate::{
    Program,
    release::{LastCheck, LinkTargets, RELEASE_VARIABLE, Release},
    state_dir::StateFile,
};

/// Time between two looks at the files of a ward that has had a deploy.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The same while its last good release is lost. Whether a restart is refused depends on it then.
const LOOK_INTERVAL_IF_LOST: Duration = Duration::from_millis(250);

/// The release with which copies start. While it is empty, they start with what is in the files. Copies are of the
/// same generation if they share one of these.
pub type Kept = Arc<OnceLock<Arc<Release>>>;

pub fn kept(release: Arc<Release>) -> Kept {
    Arc::new(release.into())
}

/// The release with which a copy last became ready. While none is [`Kept`], new copies get it if its links have moved.
pub type LastReady = Arc<ArcSwapOption<Release>>;

/// How one copy was started.
#[derive(Clone)]
pub struct Started {
    pub generation: Kept,
    /// What it was to run.
    pub release: Arc<Release>,
    /// What it runs. That is something else if the files of `release` had changed.
    pub marks: ReleaseMarks,
    pub at: Instant,
}

/// What it takes to say which release of its service a copy runs.
#[derive(Clone, Default)]
pub struct Standings {
    node: Arc<str>,
    service: Option<Arc<v1::ServiceReleases>>,
    /// The last good release, and the deploy that has brought it.
    good: Option<(ReleaseMarks, String)>,
    /// What `ward restart` or `config apply` has asked for.
    adopted: Option<WardRelease>,
    /// The release that the node's own `WARDKEEP_RELEASE` names: the one in the files when the node started.
    named: Option<ReleaseMarks>,
    /// Copies that were started since then have a release that did not pass, whatever they look like.
    overwritten_at: Option<Instant>,
}

impl Standings {
    fn of(&self, marks: &ReleaseMarks) -> WardRelease {
        let is_it = |other: &ReleaseMarks| is_same(marks, other);
        let adopted = self.adopted.clone().filter(|it| it.marks.as_ref().is_some_and(is_it));
        let mut marks = marks.clone();
        if let Some(named) = self.named.as_ref().filter(|named| marks.name.is_empty() && is_it(named)) {
            marks.name.clone_from(&named.name);
        }
        let deploy = self.good.as_ref().filter(|(good, _)| is_it(good)).map(|(_, deploy)| deploy.clone());
        WardRelease { marks: Some(marks), deploy: deploy.unwrap_or_default(), ..adopted.unwrap_or_default() }
    }

    fn of_copy(&self, started: &Started) -> WardRelease {
        let looks_good = self.good.as_ref().is_some_and(|(good, _)| is_same(good, &started.marks));
        if started.release.image().is_some() {
            // Whoever has told compose to run another image has asked for it.
            return WardRelease { adopted: !looks_good, ..self.of(&started.marks) };
        }
        WardRelease {
            substitute: !is_same(&started.release.marks(), &started.marks),
            overwritten: looks_good && self.overwritten_at.is_some_and(|at| started.at >= at),
            ..self.of(&started.marks)
        }
    }

    fn judged(&self, mut release: WardRelease) -> WardRelease {
        if let Some(service) = &self.service {
            judge(service, &self.node, &mut release);
        }
        release
    }

    /// The number of the release that a copy runs, or 0.
    pub fn number_of(&self, started: &Started) -> u32 {
        self.judged(self.of_copy(started)).number
    }

    /// Whether this copy gets calls only if no other can serve.
    pub fn withholds(&self, started: &Started) -> bool {
        self.service.is_some() && is_withheld(&self.judged(self.of_copy(started)))
    }
}

/// See the [module](self).
#[derive(Clone, Default)]
pub struct Releases {
    pub own: OwnReleases,
    standings: Standings,
    /// What the last look at the files has found.
    in_files: Option<Arc<Release>>,
    is_good_lost: bool,
    is_previous_intact: bool,
    checks: [LastCheck; 2],
    next_look: Option<Instant>,
    file: StateFile,
    variables_file: Option<StateFile>,
}

/// The part of [`Releases`] that a deploy replaces.
#[derive(Clone, Default)]
pub struct OwnReleases {
    pub good: Kept,
    /// A deploy has kept `good`, so it also holds over a restart of the node.
    pub is_stored: bool,
    pub previous: Option<Arc<Release>>,
    /// The deploy that can be undone. Empty: none.
    pub deploy: String,
    /// Since when the files of `good` have a release that did not pass.
    pub overwritten_at: Option<Instant>,
    /// The release of the last deploy, if that was stopped or undone.
    pub withdrawn: Option<Arc<Release>>,
    pub last_ready: LastReady,
}

/// The content of the file. Its tags must not change.
#[derive(prost::Message)]
struct Stored {
    #[prost(message, optional, tag = "1")]
    good: Option<Release>,
    #[prost(message, optional, tag = "2")]
    previous: Option<Release>,
    #[prost(string, tag = "3")]
    deploy: String,
    #[prost(bool, tag = "4")]
    overwritten: bool,
    #[prost(message, optional, tag = "5")]
    service: Option<v1::ServiceReleases>,
    #[prost(message, optional, tag = "6")]
    adopted: Option<WardRelease>,
    #[prost(message, optional, tag = "7")]
    withdrawn: Option<Release>,
    /// The file that has the variables of these releases. Empty: they have their own.
    #[prost(string, tag = "8")]
    variables_file: String,
    /// By which each of them is found there.
    #[prost(fixed64, repeated, tag = "9")]
    settings: Vec<u64>,
}

impl Releases {
    /// Reads what an earlier process of the node has stored.
    pub fn load(file: StateFile, node: Arc<str>, program: &Program) -> Self {
        let stored = file.read().map(|bytes| Stored::decode(&*bytes)).transpose().unwrap_or_else(|error| {
            tracing::warn!("{file} is damaged, so the ward starts with the release in its files: {error}");
            None
        });
        let mut stored = stored.unwrap_or_default();
        stored.fetch_variables(&file, program);
        let Stored { good, previous, deploy, overwritten, service, adopted, withdrawn, .. } = stored;
        let own = OwnReleases {
            is_stored: good.is_some(),
            good: good.map(|release| kept(Arc::new(release.completed()))).unwrap_or_default(),
            previous: previous.map(|release| Arc::new(release.completed())),
            deploy,
            overwritten_at: overwritten.then(Instant::now),
            withdrawn: withdrawn.map(Arc::new),
            last_ready: LastReady::default(),
        };
        let name = std::env::var(RELEASE_VARIABLE).ok();
        let named = name
            .and_then(|name| Some(ReleaseMarks { name, ..Release::of(&program.resolved().ok()?).marks() }));
        let standings =
            Standings { node, service: service.map(Arc::new), adopted, named, ..Standings::default() };
        Self { own, standings, file, ..Self::default() }
    }

    /// Writes the releases to their file. If that fails, they are lost when the node restarts, and `status` warns.
    pub fn store(&mut self) {
        let own = &self.own;
        let mut stored = Stored {
            good: own.good.get().filter(|_| own.is_stored).map(|it| Release::clone(it)),
            previous: own.previous.as_deref().cloned(),
            deploy: own.deploy.clone(),
            overwritten: own.overwritten_at.is_some(),
            service: self.standings.service.as_deref().cloned(),
            adopted: self.standings.adopted.clone(),
            withdrawn: own.withdrawn.as_deref().cloned(),
            ..Stored::default()
        };
        if let Some(file) = &self.variables_file {
            stored.move_variables_to(file);
        }
        self.file.write(&stored.encode_to_vec());
        self.next_look = None;
    }

    /// Forgets everything, because the ward leaves the node.
    pub fn remove(&mut self) {
        self.file.remove();
        *self = Self { file: self.file.clone(), ..Self::default() };
    }

    /// Whether the ward or its service has had a deploy.
    pub fn has_history(&self) -> bool {
        self.own.good.get().is_some() || self.standings.service.is_some()
    }

    /// The release that its copies run, or have last run.
    pub fn live(&self) -> Option<Arc<Release>> {
        self.own.good.get().cloned().or_else(|| self.own.last_ready.load_full())
    }

    /// The release that a start of this program would run if these links had not moved. The program must be resolved.
    pub fn read(&self, program: &Program, targets: &LinkTargets) -> Arc<Release> {
        let mut release = if targets.is_empty() {
            Release::of(program)
        } else {
            Release::of_program_through(program, targets)
        };
        for known in self.own.withdrawn.iter().chain(&self.own.previous).chain(self.own.good.get()) {
            release.take_marks_of(known);
        }
        Arc::new(release)
    }

    /// Takes what the supervisor says about the service.
    pub fn learn(&mut self, service: v1::ServiceReleases) {
        if self.standings.service.as_deref() != Some(&service) {
            self.standings.service = Some(Arc::new(service));
            self.store();
        }
    }

    pub fn standings(&self) -> Standings {
        let good = self.own.good.get().map(|good| (good.marks(), self.own.deploy.clone()));
        Standings { good, overwritten_at: self.own.overwritten_at, ..self.standings.clone() }
    }

    /// The marks of a release, with the name that the node may have for it.
    pub fn named(&self, marks: &ReleaseMarks) -> Option<ReleaseMarks> {
        self.standings.of(marks).marks
    }

    pub fn is_look_due(&self) -> bool {
        self.has_history() && self.next_look.is_none_or(|at| Instant::now() >= at)
    }

    /// Finds out which release the files have, and whether the remembered ones are still there.
    pub fn look(&mut self, program: &Program) {
        if !self.has_history() {
            return;
        }
        let known = self.in_files.take();
        self.in_files = program.resolved().ok().map(|program| {
            known
                .filter(|it| it.is_in_files(&program))
                .unwrap_or_else(|| self.read(&program, &LinkTargets::new()))
        });
        let [good_check, previous_check] = &mut self.checks;
        let is_lost = self.own.good.get().is_some_and(|it| !it.is_still_intact(good_check));
        self.is_previous_intact = self
            .own
            .previous
            .as_ref()
            .is_some_and(|it| it.is_still_intact(previous_check) && !it.is_pruned(program));
        let is_put_back = std::mem::replace(&mut self.is_good_lost, is_lost) && !is_lost;
        if is_put_back && self.own.overwritten_at.take().is_some() {
            self.store();
        }
        self.next_look = Some(Instant::now() + if is_lost { LOOK_INTERVAL_IF_LOST } else { LOOK_INTERVAL });
    }

    /// A release that would replace what `copies` run.
    fn replacement(&self, release: &Release, copies: &[Started]) -> WardRelease {
        let marks = release.marks();
        let before = self.own.good.get().map(|it| it.marks()).or_else(|| Some(copies.first()?.marks.clone()));
        let is_edit = |it: ReleaseMarks| {
            it.links == marks.links && it.name == marks.name && it.content != marks.content
        };
        let known = self.standings().of(&marks);
        WardRelease { edited: known.edited || before.is_some_and(is_edit), ..known }
    }

    /// Whether an operator has to insist on starting this release.
    pub fn is_rejected(&self, release: &Release, copies: &[Started]) -> bool {
        self.standings.judged(self.replacement(release, copies)).standing() == ReleaseStanding::Rejected
    }

    /// Whether a restart would replace copies with those of a rejected release, because the good one is lost.
    pub fn would_start_rejected(&self, copies: &[Started]) -> bool {
        self.is_good_lost && self.in_files.as_ref().is_some_and(|it| self.is_rejected(it, copies))
    }

    /// Lets the next start use what is in the files, unless that is rejected. `targets` take the place of their links.
    pub fn adopt(&mut self, program: &Program, targets: &LinkTargets, copies: &[Started], force: bool) {
        self.own.last_ready = LastReady::default();
        // A container keeps its image.
        if !self.has_history() || program.engine.is_some() {
            return;
        }
        self.look(program);
        // Files that cannot be read are no release.
        let Ok(program) = program.resolved() else { return };
        self.apply_variables(&self.read(&program, targets), copies);

        let files = self.read(&program, targets);
        let is_rejected = self.is_rejected(&files, copies);
        if is_rejected && !force {
            return;
        }
        let is_good = self.own.good.get().is_some_and(|good| is_same(&good.marks(), &files.marks()));
        if is_good {
            self.own.overwritten_at = None;
        }
        let asked = self.replacement(&files, copies);
        self.standings.adopted = Some(WardRelease {
            adopted: true,
            forced: asked.forced || is_rejected,
            deploy: String::new(),
            ..asked
        });
        if !is_good || is_rejected {
            self.own = OwnReleases::default();
        }
        self.store();
    }

    /// A deploy has passed, so what an operator asked for before is over.
    pub fn end_adoption(&mut self) {
        self.standings.adopted = None;
    }

    /// Keeps what the copies of a service with releases run, so that a crash does not start another one. This ends with
    /// the node's process.
    pub fn keep_running(&mut self, copies: &[Started]) {
        let Some(first) = copies.first().filter(|_| self.standings.service.is_some() && !self.own.is_stored)
        else {
            return;
        };
        let is_like_first =
            |it: &Started| Arc::ptr_eq(&it.generation, &self.own.good) && it.marks == first.marks;
        if copies.iter().all(is_like_first) && !self.standings().withholds(first) {
            self.own.good.get_or_init(|| first.release.clone());
        }
    }

    /// Set if a restart of the node would bring back an earlier release, because its file could not be replaced.
    pub fn why_outdated_on_disk(&self) -> Option<String> {
        self.file.failure().filter(|_| self.file.exists())
    }

    pub fn kept_message(&self, copies: &[Started]) -> Option<v1::KeptRelease> {
        let Some(good) = self.own.good.get() else {
            // Supervisors then say when an operator asks for the files.
            return self.own.last_ready.load().is_some().then(Default::default);
        };
        let in_files = self.in_files.as_ref().filter(|it| !is_same(&it.marks(), &good.marks()));
        let changed_variables = in_files.and_then(|it| self.variables_to_apply(it, copies));
        Some(v1::KeptRelease {
            deploy: self.own.deploy.clone(),
            differs: in_files.is_some_and(|it| !good.has_place_of(it)),
            changed_variables: changed_variables.into_iter().flatten().collect(),
            overwritten: self.own.overwritten_at.is_some(),
            not_stored: self.file.failure().unwrap_or_default(),
        })
    }

    pub fn message(&self, copies: &[Started]) -> v1::WardReleases {
        let standings = self.standings();
        let mut running = Vec::<WardRelease>::new();
        for release in copies.iter().map(|it| standings.of_copy(it)) {
            match running
                .iter_mut()
                .find(|it| it.marks == release.marks && it.overwritten == release.overwritten)
            {
                Some(known) => known.copies += 1,
                None => running.push(WardRelease { copies: 1, ..release }),
            }
        }
        let described = |release: &Arc<Release>| standings.of(&release.marks());
        v1::WardReleases {
            running,
            in_files: self.in_files.as_ref().map(|it| self.replacement(it, copies)),
            kept: self.own.good.get().map(described),
            kept_is_lost: self.is_good_lost,
            previous: self.own.previous.as_ref().filter(|_| self.is_previous_intact).map(described),
            of_service: standings.service.as_deref().cloned(),
            known_at: standings.service.as_ref().and_then(|it| it.changed_at),
        }
    }
}
