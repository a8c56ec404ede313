//! A model of what a node does with the releases of one ward. It has two copies, and carries out each order at once.

use std::collections::BTreeMap;

use wardkeep_proto::v1::{
    Copies, DeployOutcome as Outcome, DeployStage as Stage, KeptRelease, MethodTrial, ReleaseMarks,
    ReleaseStanding as Standing, ServiceReleases, Trial, TrialCalls, TrialOrder, Ward, WardRelease,
    WardReleases, WardSpec, WardState,
};
use wardkeep_server::deploys::releases::{is_withheld, judge};

pub(super) const WARD: &str = "app";

/// A release: its folder, and what was in that. An odd content fails its trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) folder: u64,
    pub(super) content: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Copy {
    pub(super) release: Release,
    is_substitute: bool,
}

#[derive(Clone, Debug, Default)]
struct Own {
    good: Option<Release>,
    is_stored: bool,
    previous: Option<Release>,
    deploy: String,
}

#[derive(Clone, Debug, Default)]
struct Part {
    order: TrialOrder,
    report: Trial,
    new: Option<Own>,
    old: Option<Own>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    pub(super) name: String,
    /// Stands for variables that differ between nodes.
    pub(super) variables: u64,
    /// The content of each folder, and the one to which the link leads.
    pub(super) folders: BTreeMap<u64, u64>,
    pub(super) link: u64,
    /// Empty while the node is down.
    pub(super) copies: Vec<Copy>,
    pub(super) service: Option<ServiceReleases>,
    own: Own,
    adopted: Option<(Release, WardRelease)>,
    part: Option<Part>,
}

impl Node {
    pub(super) fn is_up(&self) -> bool {
        !self.copies.is_empty()
    }

    pub(super) fn in_files(&self) -> Release {
        Release { folder: self.link, content: self.folders[&self.link] }
    }

    fn is_intact(&self, release: Release) -> bool {
        self.folders.get(&release.folder) == Some(&release.content)
    }

    fn marks(&self, release: Release) -> ReleaseMarks {
        let links = vec![format!("current -> {}", release.folder)];
        ReleaseMarks {
            name: String::new(),
            links,
            content: release.content,
            settings: self.variables << 32 | release.folder,
        }
    }

    fn describe(&self, release: Release) -> WardRelease {
        let adopted = self.adopted.clone().filter(|(it, _)| *it == release).map(|(_, flags)| flags);
        let deploy = if self.own.good == Some(release) { self.own.deploy.clone() } else { String::new() };
        WardRelease { marks: Some(self.marks(release)), deploy, copies: 1, ..adopted.unwrap_or_default() }
    }

    fn describe_copy(&self, copy: Copy) -> WardRelease {
        WardRelease { substitute: copy.is_substitute, ..self.describe(copy.release) }
    }

    fn describe_files(&self) -> WardRelease {
        let (files, before) = (self.in_files(), self.own.good.or(self.copies.first().map(|it| it.release)));
        let is_edit = before.is_some_and(|it| it.folder == files.folder && it.content != files.content);
        let known = self.describe(files);
        WardRelease { edited: known.edited || is_edit, ..known }
    }

    fn judged(&self, mut release: WardRelease) -> WardRelease {
        self.service.iter().for_each(|service| judge(service, &self.name, &mut release));
        release
    }

    /// The copies to which the node gives calls.
    pub(super) fn serving(&self) -> Vec<Copy> {
        let mut serving = self.copies.clone();
        serving.retain(|copy| !is_withheld(&self.judged(self.describe_copy(*copy))));
        if serving.is_empty() { self.copies.clone() } else { serving }
    }

    pub(super) fn new_copy(&self) -> Copy {
        let Some(good) = self.own.good else {
            return Copy { release: self.in_files(), is_substitute: false };
        };
        let release = self
            .folders
            .get(&good.folder)
            .map_or(self.in_files(), |content| Release { content: *content, ..good });
        Copy { release, is_substitute: release != good }
    }

    pub(super) fn start(&mut self) {
        self.copies = vec![self.new_copy(); 2];
    }

    pub(super) fn stop(&mut self) {
        self.copies.clear();
        self.part = None;
        if !self.own.is_stored {
            self.own.good = None;
        }
    }

    /// `ward restart`.
    pub(super) fn restart(&mut self, force: bool) {
        let files = self.describe_files();
        let is_rejected = self.judged(files.clone()).standing() == Standing::Rejected;
        if (self.service.is_some() || self.own.good.is_some()) && (force || !is_rejected) {
            let flags = WardRelease { adopted: true, forced: files.forced || is_rejected, ..files };
            self.adopted = Some((self.in_files(), flags));
            if self.own.good != Some(self.in_files()) || is_rejected {
                self.own = Own::default();
            }
        }
        self.start();
    }

    pub(super) fn is_forced(&self, release: Release) -> bool {
        self.describe(release).forced
    }

    pub(super) fn lose_supervisor(&mut self) {
        for part in
            self.part.iter_mut().filter(|it| (Stage::Start..=Stage::Canary).contains(&it.order.stage()))
        {
            part.report.interrupted = true;
        }
    }

    pub(super) fn follow(&mut self, order: TrialOrder) {
        let is_known = self
            .part
            .as_ref()
            .is_some_and(|it| (&it.order.deploy, it.order.attempt) == (&order.deploy, order.attempt));
        if order.stage() == Stage::End && !is_known && self.part.is_some() {
            return;
        }
        let mut part = self.part.take().filter(|_| is_known).unwrap_or_default();
        let before = std::mem::replace(&mut part.order, order).stage();
        match part.order.stage() {
            Stage::End => return self.conclude(&part),
            stage if stage == before => {}
            Stage::Back => self.go_back(&mut part),
            Stage::Prepare => self.prepare(&mut part),
            _ if !is_known => part.report.obstacle = "it has restarted".to_owned(),
            _ if !part.report.obstacle.is_empty() => {}
            Stage::Start
                if part.new.as_ref().and_then(|it| it.good).is_some_and(|it| it.content % 2 == 1) =>
            {
                part.report.failure = "it is a bad one".to_owned();
            }
            Stage::Roll => {
                part.old = Some(std::mem::replace(&mut self.own, part.new.clone().unwrap()));
                self.start();
            }
            _ => {}
        }
        self.part = Some(part);
    }

    fn prepare(&mut self, part: &mut Part) {
        let old = self.own.good.unwrap_or(self.copies[0].release);
        let previous = self.own.previous.filter(|it| self.is_intact(*it));
        let Some(new) = (if part.order.undo { previous } else { Some(self.in_files()) }) else {
            part.report.obstacle = "the earlier release is gone".to_owned();
            return;
        };
        let runs_old = part.order.undo || self.copies.iter().any(|it| it.release == old);
        part.report.old_release = Some(self.marks(if runs_old { old } else { self.copies[0].release }));
        part.report.new_release = Some(self.marks(new));
        self.own.good = Some(old);
        self.own.is_stored = true;
        let mut own = Own { good: Some(new), ..self.own.clone() };
        if new != old {
            own.previous = Some(old);
            own.deploy.clone_from(&part.order.deploy);
        }
        part.new = Some(own);
        if !part.order.undo
            && self.copies.iter().any(|it| !it.is_substitute && it.release.folder != old.folder)
        {
            self.start();
        }
    }

    fn go_back(&mut self, part: &mut Part) {
        part.report = Trial::default();
        let stored = Own { good: self.own.previous, is_stored: true, ..Own::default() };
        if let Some(old) = part.old.take().or((self.own.deploy == part.order.deploy).then_some(stored)) {
            self.own = old;
            self.start();
        }
    }

    fn conclude(&mut self, part: &Part) {
        if part.order.outcome() == Outcome::Passed {
            self.adopted = None;
            if part.order.undo && part.old.is_some() {
                self.own.previous = None;
                self.own.deploy.clear();
            }
        }
    }

    /// Its part of a deploy, with enough calls for each stage.
    pub(super) fn report(&self) -> Option<Trial> {
        let Part { order, report, .. } = self.part.clone()?;
        let calls = Some(TrialCalls { calls: 1_000, ..Default::default() });
        let methods = vec![MethodTrial { old: calls.clone(), new: calls, ..Default::default() }];
        let TrialOrder { deploy, attempt, ward, stage, .. } = order;
        let reached = report.obstacle.is_empty() && report.failure.is_empty();
        Some(Trial {
            deploy,
            attempt,
            ward,
            stage,
            reached,
            shadow: methods.clone(),
            canary: methods,
            ..report
        })
    }

    /// Keeps what it runs, as a node does that knows the releases of the service.
    pub(super) fn review(&mut self) {
        if let [one, other] = self.copies[..]
            && self.service.is_some()
            && one.release == other.release
            && !is_withheld(&self.judged(self.describe_copy(one)))
        {
            self.own.good.get_or_insert(one.release);
        }
    }

    pub(super) fn ward(&self) -> Ward {
        let releases = WardReleases {
            running: self.copies.iter().map(|copy| self.describe_copy(*copy)).collect(),
            in_files: Some(self.describe_files()),
            kept: self.own.good.map(|it| self.describe(it)),
            kept_is_lost: self.own.good.is_some_and(|it| !self.is_intact(it)),
            previous: self.own.previous.filter(|it| self.is_intact(*it)).map(|it| self.describe(it)),
            known_at: self.service.as_ref().and_then(|it| it.changed_at),
            of_service: self.service.clone(),
        };
        let release =
            self.own.good.map(|_| KeptRelease { deploy: self.own.deploy.clone(), ..Default::default() });
        Ward {
            node: self.name.clone(),
            spec: Some(WardSpec { name: WARD.to_owned(), ..Default::default() }),
            state: if self.is_up() { WardState::Running } else { WardState::Unknown }.into(),
            copies: Some(Copies {
                wanted: 2,
                ready: self.copies.len() as u32,
                release,
                releases: Some(releases.into()),
                ..Default::default()
            }),
            ..Default::default()
        }
    }
}
