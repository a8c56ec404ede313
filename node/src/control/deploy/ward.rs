//! The stages of a program. From its first deploy on, each start uses its last good release.

use std::sync::Arc;

use tokio::{runtime::Handle, sync::watch, time::Instant};
use wardkeep_process::{LinkTargets, OwnReleases, Program, Protocol, Release, containers::DeployPlan, kept};
use wardkeep_proto::v1::{DeployOutcome, DeployStage as Stage, TrialOrder};
use wardkeep_server::{
    config_diff::{self, Entry},
    deploys::releases::is_same,
};

use super::{NOT_PREPARED, Part, Role, follower};
use crate::{
    config::NodeConfig,
    control::{ControlLoop, check_ward},
    serving::{Order, Progress, Run},
    trial::Mode,
    ward::{HostedWard, Ward},
};

/// A copy of the earlier release may fail so often before going back has failed.
const MAX_SETBACKS: u32 = 2;

/// What a ward is before or after a deploy.
#[derive(Clone)]
pub(super) struct Version {
    pub(super) ward: Ward,
    /// What the node's file says about it.
    entry: Option<Entry>,
    pub(super) releases: OwnReleases,
}

impl ControlLoop {
    fn version(&mut self, name: &str) -> Result<Version, String> {
        let entry = self.setup.config.as_ref().and_then(|file| entry_of(&file.now, name));
        let slot = self.hosted(name)?.slot;
        let releases =
            self.setup.host.releases(slot).ok_or("its ward is not a program that serves")?.own.clone();
        Ok(Version { ward: self.hosted(name)?.ward.clone(), entry, releases })
    }

    pub(super) fn begin_stage(&mut self, part: &mut Part) -> Result<(), String> {
        let name = part.order.ward.clone();
        match part.order.stage() {
            Stage::Prepare => {
                let version = self.version(&name)?;
                check(&version.ward, &part.order)?;
                self.check_release_command(&part.order)?;
                if self.applying.is_some() || self.hosted(&name)?.outdated {
                    return Err(
                        "its configuration is being applied; finish `wardkeep config apply` first".to_owned()
                    );
                }
                let engine = version.ward.program().and_then(|program| program.engine.clone());
                let image = Some(part.order.image.clone()).filter(|name| !name.is_empty());
                if image.is_some() && engine.is_none() {
                    return Err("--image is only for the containers of `wardkeep up --docker`".to_owned());
                }
                match self.setup.config.as_ref().filter(|_| version.entry.is_some() && !part.order.undo) {
                    Some(file) => {
                        let read = file.read.clone();
                        part.reading.spawn_blocking(move || {
                            let file = read()?;
                            let plan =
                                engine.map(|engine| Handle::current().block_on(engine.plan_deploy(image)));
                            Ok((Some(file), plan.transpose()?))
                        });
                    }
                    // The earlier image may have been removed a moment ago. An undo that fails on that would reject the one that runs.
                    None if part.order.undo
                        && let Some(engine) = engine =>
                    {
                        part.reading.spawn(async move {
                            engine.look_at_images().await;
                            Ok((None, None))
                        });
                    }
                    None => self.prepare(part, None, None)?,
                }
            }
            Stage::Start => {
                // The stage before may have replaced copies. Its progress is not that of the candidate.
                part.progress = None;
                self.continue_start(part)?;
            }
            stage @ (Stage::Shadow | Stage::Canary) => {
                let mode = if stage == Stage::Shadow { Mode::Shadow } else { Mode::Canary };
                if let Some(pool) = self.hosted(&name)?.pool().filter(|_| mode == Mode::Canary) {
                    pool.order(Order::BeginCanary);
                }
                part.set_mode(if part.report.interrupted { Mode::Pass } else { mode });
                if stage == Stage::Shadow {
                    self.make_own_requests(part);
                }
                part.report.reached = true;
            }
            Stage::Roll => {
                part.set_mode(Mode::Rolling);
                let new = part.new.clone().ok_or(NOT_PREPARED)?;
                part.old = Some(self.version(&name)?);
                if part.order.follows && !part.order.undo {
                    part.rolled_in = Some(self.hosted(&name)?.number);
                    part.tried_at = Some(Instant::now());
                }
                self.switch(part, new)?;
            }
            Stage::Back => {
                self.dismiss(part);
                part.rolled_in = None;
                // After a restart of the node, only the stored releases say that it had rolled.
                let mut now = self.version(&name).ok().filter(|it| it.releases.deploy == part.order.deploy);
                now.iter_mut().for_each(|it| {
                    let good = it.releases.previous.take().map_or_default(kept);
                    let withdrawn = it.releases.good.get().cloned();
                    it.releases = OwnReleases {
                        is_stored: good.get().is_some(),
                        good,
                        withdrawn,
                        ..OwnReleases::default()
                    };
                });
                // Its only copy was stopped for the release command.
                let was_stopped = part.order.stops_first && self.has_run_release_command(&part.order);
                let same = if was_stopped { self.version(&name).ok() } else { None };
                let old = part.old.take().or(now).or(same);
                part.report.reached = old.is_none();
                old.map_or(Ok(()), |old| self.switch(part, old))?;
                self.conclude(part);
                if !part.report.reached && self.version(&name)?.releases.overwritten_at.is_some() {
                    return Err("its files were overwritten or removed".to_owned());
                }
            }
            Stage::End | Stage::Unspecified => return Err("it does not know this stage".to_owned()),
        }
        Ok(())
    }

    /// Keeps the release that runs, and finds the new one. `file` is what the node's file says now.
    fn prepare(
        &mut self,
        part: &mut Part,
        file: Option<NodeConfig>,
        plan: Option<DeployPlan>,
    ) -> Result<(), String> {
        let name = &part.order.ward;
        let mut new = self.version(name)?;
        if let Some(file) = file {
            let ward = file.wards.iter().find(|ward| ward.name() == name);
            let ward = ward.ok_or("its file no longer has the ward")?;
            let entry = entry_of(&file, name);
            let changes = config_diff::diff(new.entry.as_slice(), entry.as_slice());
            config_diff::refusal(&changes).map_or(Ok(()), Err)?;
            if ward.spec.group != new.ward.spec.group || ward.rules.after != new.ward.rules.after {
                return Err(
                    "a deploy cannot change `group` or `after`; use `wardkeep config apply`".to_owned()
                );
            }
            follower::check_same_role(&new.ward, ward)?;
            check(ward, &part.order)?;
            (new.ward, new.entry) = (ward.clone(), entry);
        }
        let hosted = self.hosted(name)?;
        let containers = hosted.copies().filter(|it| it.containers.is_some()).map(|it| it.wanted as usize);
        part.report.stops_first =
            [&hosted.ward, &new.ward].iter().any(|ward| stops_first(ward, containers, &part.order));
        self.prepare_containers(&part.order, part.report.stops_first)?;
        new.releases = self.version(name)?.releases;

        let hosted = self.hosted(name)?;
        let (slot, copies) = (hosted.slot, hosted.started());
        let mut old = new.releases.good.get().cloned();
        if old.is_none() && part.order.follows {
            // It goes back to the release of its service, whatever it runs now.
            self.setup.host.follow_service(slot);
            old = new.releases.last_ready.load_full().filter(|it| it.has_moved());
        }
        let old = old.or(copies.first().map(|it| it.release.clone())).or(new.releases.last_ready.load_full());
        let old = old.ok_or("no copy of its ward is ready")?;
        let release = match (new.ward.program(), plan) {
            (_, Some(plan)) => {
                part.report.image = plan.name;
                part.report.notes = plan.notes;
                Arc::new(Release::of_image(&plan.image))
            }
            (Some(program), None) if !part.order.undo => {
                let program = program.resolved().map_err(|error| error.to_string())?;
                self.setup.host.releases(slot).ok_or(NOT_PREPARED)?.read(&program, &LinkTargets::new())
            }
            (program, None) => to_undo(&new.releases, &old, program)?,
        };
        // If the old release is lost, all copies may run something else.
        let (old_marks, new_marks) = (old.marks(), release.marks());
        let runs = copies.iter().map(|it| &it.marks).find(|it| is_same(it, &old_marks));
        let runs =
            runs.or(copies.first().map(|it| &it.marks)).filter(|_| !part.order.undo).unwrap_or(&old_marks);
        if let Some(releases) = self.setup.host.releases(slot) {
            releases.own.good.get_or_init(|| old.clone());
            releases.own.is_stored = true;
            releases.store();
            part.report.old_release = releases.named(runs);
            part.report.new_release = releases.named(&new_marks);
        }
        part.report.in_place = release.has_place_of(&old) || !old.is_intact();
        let has_trial = !part.order.undo && !part.order.follows && !part.report.stops_first;
        let is_mixed = has_trial && copies.iter().any(|it| !it.release.has_place_of(&old));
        new.releases = OwnReleases {
            good: kept(release),
            is_stored: true,
            overwritten_at: None,
            withdrawn: None,
            ..new.releases
        };
        // If the same release is deployed again, an undo still leads to the one before it.
        if !is_same(&old_marks, &new_marks) {
            new.releases.previous = Some(old);
            new.releases.deploy.clone_from(&part.order.deploy);
        }
        part.images = self.images(name);
        part.images.extend(new.releases.good.get().and_then(|it| it.image()).map(str::to_owned));
        let rules = &new.ward.rules.deploy;
        part.report.accepted_changes = rules.accept_changes.iter().map(|kind| (*kind).into()).collect();
        part.report.release_command =
            (!rules.release_command.is_empty() && !part.order.undo).then(Default::default);
        part.new = Some(new);
        part.report.reached = !is_mixed;
        if is_checked_without_shadow(&part.order, part.report.stops_first) {
            self.check_pages_before(part)?;
        }
        // Copies that were started since the files have changed must not count as old ones.
        if is_mixed { self.replace_others(part) } else { Ok(()) }
    }

    /// Checks that the containers of a ward can be replaced. If compose has given them another image, that is now the old release.
    fn prepare_containers(&mut self, order: &TrialOrder, stops_first: bool) -> Result<(), String> {
        let hosted = self.hosted(&order.ward)?;
        let Some(engine) = hosted.ward.program().and_then(|program| program.engine.as_ref()) else {
            return Ok(());
        };
        let (service, slot) = (engine.service().borrow().clone(), hosted.slot);
        service.check_deploy(order, stops_first)?;
        if let Some(releases) = self.setup.host.releases(slot)
            && releases.own.good.get().and_then(|good| good.image()).is_some_and(|image| !service.runs(image))
        {
            releases.own = OwnReleases::default();
        }
        Ok(())
    }

    /// The images of a ward's containers.
    fn images(&mut self, name: &str) -> Vec<String> {
        let engine = self.hosted(name).ok().and_then(|hosted| hosted.ward.program()?.engine.clone());
        engine.iter().flat_map(|it| it.service().borrow().containers.clone()).map(|it| it.image).collect()
    }

    /// Whether compose has brought a third image since the deploy began. That must not be undone.
    fn is_overtaken(&mut self, part: &Part) -> bool {
        !part.images.is_empty()
            && self.images(&part.order.ward).iter().any(|image| !part.images.contains(image))
    }

    /// Replaces the copies that do not have the last good release.
    fn replace_others(&mut self, part: &mut Part) -> Result<(), String> {
        let version = self.version(&part.order.ward)?;
        self.order_pool(part, &version, Order::Roll)
    }

    /// Gives the ward's pool an order about a version.
    pub(super) fn order_pool(
        &mut self,
        part: &mut Part,
        version: &Version,
        order: fn(Arc<Run>, watch::Sender<Progress>) -> Order,
    ) -> Result<(), String> {
        if self.is_overtaken(part) {
            part.progress = Some(watch::channel(Progress::Down).1);
            return Ok(());
        }
        let (hosted, (progress, seen)) = (self.hosted(&part.order.ward)?, watch::channel(Progress::Begun));
        let may_finish = part.order.follows && hosted.ward.runs_once();
        match hosted.pool().zip(hosted.run(&version.ward, version.releases.good.clone())) {
            Some((pool, run)) if hosted.control.is_some() && !may_finish => pool.order(order(run, progress)),
            _ => _ = progress.send_replace(Progress::Down),
        }
        part.progress = Some(seen);
        Ok(())
    }

    /// Makes a version that of the ward, and replaces the copies that have another.
    fn switch(&mut self, part: &mut Part, version: Version) -> Result<(), String> {
        let (slot, name) = (self.hosted(&part.order.ward)?.slot, &part.order.ward);
        let route = self.setup.routes.route(&version.ward).map_err(|error| error.what().to_owned())?;
        self.setup.host.describe(slot, version.ward.clone(), route, false);
        if let Some(releases) = self.setup.host.releases(slot) {
            releases.own = version.releases.clone();
            releases.store();
        }
        self.setup.host.review_releases(slot);
        if let Some((file, entry)) = self.setup.config.as_mut().zip(version.entry.as_ref()) {
            file.now.replace_entry(name, entry);
        }
        self.announce_ward(slot);
        self.order_pool(part, &version, Order::Roll)
    }

    pub(super) fn look_at_ward(&mut self, part: &mut Part) -> Result<(), String> {
        if let Some(read) = part.reading.try_join_next() {
            let (file, plan) = read.map_err(|error| error.to_string())??;
            self.prepare(part, file, plan)?;
        }
        if !part.order.undo && part.order.stage() != Stage::Back && part.report.reached {
            let host = &mut self.setup.host;
            let releases = host.slot(&part.order.ward).and_then(|slot| host.releases(slot));
            if let Some(why) = releases.and_then(|it| it.why_outdated_on_disk()) {
                return Err(format!("it would forget the release at its next start: {why}"));
            }
        }
        if let Some(why) = part.page_check.failure() {
            part.report.failure = why;
            return Ok(());
        }
        let is_starting =
            part.role() == Role::Ward && part.order.stage() == Stage::Start && !part.report.interrupted;
        if is_starting && part.tried_at.is_none() {
            self.continue_start(part)?;
        }
        let Some(progress) = part.progress.as_ref().map(|it| it.borrow().clone()) else { return Ok(()) };
        let stage = part.order.stage();
        if self.is_overtaken(part) {
            self.dismiss(part);
            part.report.reached = stage == Stage::Back;
            return if stage == Stage::Back {
                Ok(())
            } else {
                Err("compose has given it another image".to_owned())
            };
        }
        // An undo that a watch has begun has to prove itself like a new release.
        let is_earlier = part.order.undo && part.order.check.is_none() || stage == Stage::Back;
        // No start of their ward gives containers another image.
        let has_containers =
            |it: &mut HostedWard| !it.held && it.ward.program().is_some_and(|it| it.engine.is_some());
        match progress {
            Progress::Ready(candidate) if part.tapped.is_none() => {
                self.tap_for_process(part, &candidate)?;
                part.report.notes.extend_from_slice(&candidate.notes);
                part.report.reached = true;
            }
            Progress::Begun | Progress::Ready(..) => {}
            Progress::Rolled => {
                if stage == Stage::Roll {
                    if part.tapped.is_none() && is_checked_without_shadow(&part.order, part.order.stops_first)
                    {
                        self.tap_after_roll(part)?;
                    }
                    part.set_mode(Mode::Rolled);
                }
                part.report.reached = true;
            }
            Progress::Failed(_) | Progress::Hindered(_) if is_earlier && part.setbacks < MAX_SETBACKS => {
                part.setbacks += 1;
                self.replace_others(part)?;
            }
            Progress::Failed(why) if stage == Stage::Prepare => {
                return Err(format!("its old release fails: {why}"));
            }
            Progress::Failed(why) => part.report.failure = why,
            Progress::Hindered(why) => return Err(why),
            Progress::Down if is_earlier && self.hosted(&part.order.ward).is_ok_and(has_containers) => {
                self.replace_others(part)?;
            }
            // It has yet to show that it keeps running.
            Progress::Down
                if !is_earlier
                    && part.order.follows
                    && self.hosted(&part.order.ward).is_ok_and(|it| follower::is_between_starts(it)) =>
            {
                self.replace_others(part)?;
            }
            // Its next start has the release.
            Progress::Down if is_earlier || part.order.follows => part.report.reached = true,
            Progress::Down => return Err("its ward was stopped or restarted".to_owned()),
        }
        Ok(())
    }

    /// Notes what a deploy has left in the ward's files.
    pub(super) fn conclude(&mut self, part: &Part) {
        let Some(slot) = self.setup.host.slot(&part.order.ward) else { return };
        let Some(releases) = self.setup.host.releases(slot) else { return };
        let Some(good) = releases.own.good.get().cloned() else { return };
        let outcome = part.order.outcome();
        if outcome == DeployOutcome::Passed && part.order.undo && part.old.is_some() {
            releases.own.previous = None;
            releases.own.deploy.clear();
        }
        if outcome == DeployOutcome::Passed {
            releases.end_adoption();
        }
        let withdrawn = match (outcome == DeployOutcome::Passed, part.order.undo) {
            (true, true) => part.old.as_ref(),
            (false, false) => part.new.as_ref(),
            (true, false) | (false, true) => None,
        };
        if let Some(version) = withdrawn {
            releases.own.withdrawn = version.releases.good.get().cloned();
        }
        // A worse release in the same place has overwritten some file, whichever that is.
        let tried =
            part.new.as_ref().filter(|_| part.tried_at.is_some()).and_then(|new| new.releases.good.get());
        let has_its_place = |new: &Arc<Release>| new.has_place_of(&good) && new.image().is_none();
        let is_in_place = outcome == DeployOutcome::Worse && tried.is_some_and(has_its_place);
        if outcome != DeployOutcome::Passed && (is_in_place || !good.is_intact()) {
            releases.own.overwritten_at.get_or_insert(part.tried_at.unwrap_or_else(Instant::now));
        }
        releases.store();
        self.setup.host.review_releases(slot);
    }
}

fn entry_of(file: &NodeConfig, ward: &str) -> Option<Entry> {
    file.entries.iter().find(|entry| entry.is("ward", ward)).cloned()
}

/// Whether a ward can be deployed.
fn check(ward: &Ward, order: &TrialOrder) -> Result<(), String> {
    check_ward(ward)?;
    if order.follows {
        return Ok(());
    }
    if ward.program().is_some_and(|program| program.protocol == Protocol::None) {
        return Err("its containers get no calls through wardkeep, so there is nothing to compare".to_owned());
    }
    if ward.serve().is_none() {
        return Err("its ward needs `serve`".to_owned());
    }
    Ok(())
}

/// Whether a ward must not run beside another release. `containers` is their number, if its copies are containers.
fn stops_first(ward: &Ward, containers: Option<usize>, order: &TrialOrder) -> bool {
    let Some((program, serve)) = ward.program().zip(ward.serve()).filter(|_| !order.follows) else {
        return false;
    };
    program.cannot_run_twice()
        || order.is_only_node && program.stops_first(containers.unwrap_or(serve.copies))
}

fn is_checked_without_shadow(order: &TrialOrder, stops_first: bool) -> bool {
    !order.follows && (order.check.is_some() || stops_first && !order.undo)
}

/// The release before the last deploy.
fn to_undo(
    releases: &OwnReleases,
    now: &Release,
    program: Option<&Arc<Program>>,
) -> Result<Arc<Release>, String> {
    let previous = releases.previous.clone().ok_or("it knows no earlier release")?;
    if program.is_some_and(|program| previous.is_pruned(program)) {
        let image = previous.marks().name;
        return Err(format!("the earlier image {image} has been pruned; build or pull it again, and deploy"));
    }
    if !previous.is_intact() || previous.has_place_of(now) {
        return Err(
            "the files of the earlier release were overwritten or removed; put them back, and deploy"
                .to_owned(),
        );
    }
    Ok(previous)
}
