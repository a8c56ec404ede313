//! Leads a ward's calls through a tap: to a candidate beside its copies, or to a node on trial.

use std::sync::Arc;

use tokio::{runtime::Handle, task::JoinSet, time::Instant};
use wardkeep_proto::{descriptors::Methods, fields::Types, v1::DeployStage as Stage};
use wardkeep_server::{boxed_service::BoxedService, deploys::schema::Schema, wire};

use super::Part;
use crate::{
    control::ControlLoop,
    serving::Candidate,
    trial::{Mode, Sides, Tap, candidate, own_requests, schema, usage},
    ward::Route,
};

/// A ward's calls go through the tap until this is dropped.
pub(super) struct Tapped {
    pub(super) tap: Arc<Tap>,
    route: Arc<Route>,
    tasks: JoinSet<()>,
}

impl Tapped {
    fn start(sides: Sides, runtime: &Handle) -> Self {
        let route = sides.old.clone();
        let (tap, shadows) = Tap::new(sides);
        let mut tasks = JoinSet::new();
        tasks.spawn_on(shadows, runtime);
        route.record.intercept(Some(tap.clone()));
        Self { tap, route, tasks }
    }
}

impl Drop for Tapped {
    fn drop(&mut self) {
        self.route.record.intercept(None);
    }
}

impl ControlLoop {
    /// The part of a ward whose calls are shadowed to another node.
    pub(super) fn shadow_to_node(&mut self, part: &mut Part) -> Result<(), String> {
        part.set_mode(Mode::Pass);
        if part.order.stage() == Stage::Shadow {
            let runtime = self.setup.host.home.runtime.clone();
            let _for_its_tasks = runtime.enter();
            let tls = self.setup.supervisor.as_ref().and_then(|supervisor| supervisor.tls.clone());
            let (new, needs_caller) =
                candidate::connect(&part.order, tls).map_err(|it| it.what().to_owned())?;
            let sides = Sides { needs_caller, ..self.sides(part, new)? };
            part.tapped = None;
            let mut tapped = Tapped::start(sides, &runtime);
            tapped.tasks.spawn_on(schema::compare_with_node(tapped.tap.clone()), &runtime);
            part.tapped = Some(tapped);
            part.set_mode(Mode::Shadow);
        }
        part.report.reached = true;
        Ok(())
    }

    /// The part of a ward whose candidate has become ready.
    pub(super) fn tap_for_process(&mut self, part: &mut Part, candidate: &Candidate) -> Result<(), String> {
        let runtime = self.setup.host.home.runtime.clone();
        let copies = self.hosted(&part.order.ward)?.pool().ok_or("its ward has no copies")?.copies.clone();
        let mut sides = Sides {
            candidate: Some(candidate.copies.clone()),
            control: candidate.control.clone(),
            ..self.sides(part, candidate.service.clone())?
        };
        sides.methods.merge(&candidate.offer.methods);
        let described = Schema::read(&candidate.offer.descriptors).map_err(|error| error.to_string())?;
        let mut tapped = Tapped::start(sides, &runtime);
        tapped.tap.compare_schemas(&described, &candidate.offer.services);
        let measure = usage::measure(tapped.tap.clone(), copies, candidate.copies.clone());
        tapped.tasks.spawn_on(measure, &runtime);
        part.tapped = Some(tapped);
        self.check_pages_after(part, candidate.copies.clone());
        Ok(())
    }

    /// The part of a ward that has got its release without a candidate. Its calls are only counted.
    pub(super) fn tap_after_roll(&mut self, part: &mut Part) -> Result<(), String> {
        let hosted = self.hosted(&part.order.ward)?;
        let copies = hosted.pool().ok_or("its ward has no copies")?.copies.clone();
        let live = hosted.more().route.as_ref().and_then(|route| route.current.load_full());
        let sides = self.sides(part, live.ok_or("its ward was stopped")?.service.clone())?;
        part.tapped = Some(Tapped::start(sides, &self.setup.host.home.runtime));
        self.check_pages_after(part, copies);
        Ok(())
    }

    /// Tries the candidate of an HTTP ward with requests of the node's own, for as long as calls are shadowed.
    pub(super) fn make_own_requests(&self, part: &mut Part) {
        let is_http = part.new.as_ref().and_then(|new| new.ward.program()).is_some_and(|it| it.is_http());
        if is_http && let Some(tapped) = &mut part.tapped {
            let requests = own_requests::begin(tapped.tap.clone(), std::mem::take(&mut part.order.requests));
            tapped.tasks.spawn_on(requests, &self.setup.host.home.runtime);
        }
    }

    /// What the old release says, for a candidate at `new`.
    fn sides(&mut self, part: &Part, new: BoxedService) -> Result<Sides, String> {
        let (attempts, of_node) = (self.setup.attempts.clone(), self.setup.routes.descriptors.clone());
        let hosted = self.hosted(&part.order.ward)?;
        let route = hosted.more().route.clone().ok_or("its ward answers no calls")?;
        let described = Vec::from_iter(hosted.ward.described().into_iter().chain(of_node));
        let mut types = Types::default();
        types.compare_unknown_by_numbers();
        let added = described.iter().try_for_each(|encoded| types.add(encoded));
        added.and_then(|()| types.add_error_details()).map_err(|error| error.to_string())?;
        Ok(Sides {
            methods: Methods::clone(&route.record.methods.load()),
            deploy: part.order.deploy.clone(),
            old: route,
            copies: hosted.copies().map_or(1, |copies| copies.wanted as usize),
            attempts,
            pool: hosted.pool().map_or_default(|pool| pool.copies.clone()),
            probe: hosted.ward.program().and_then(|it| it.probe.as_ref()?.http_target().cloned()),
            keeps_examples: part.order.diff,
            new,
            candidate: None,
            control: None,
            needs_caller: false,
            types,
            schema: Schema::read(described).map_err(|error| error.to_string())?,
            services: hosted.ward.services().to_vec(),
            failing_methods: part.order.check.iter().flat_map(|it| it.failing_methods.clone()).collect(),
            named: part.order.shadowed_methods.clone(),
            warm_at: Instant::now() + wire::to_duration(part.order.warm_up).unwrap_or_default(),
        })
    }
}
