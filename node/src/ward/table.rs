//! The table of wards: the state of every ward of a node.
//!
//! It makes no decisions. The steward in charge does.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{sync::mpsc::UnboundedReceiver, task::JoinSet};
use wardkeep_process::{Tail, state_dir::StateDir};
use wardkeep_proto::{Error, v1};
use wardkeep_steward::GroupSpec;

use crate::{
    error::NodeError,
    kept::Kept,
    serving::{Offer, Order},
    ward::{Ended, Home, HostedWard, Incarnation, Route, Ward, WardEvent, Work, rules},
};

/// See the [module](self).
pub(crate) struct WardTable {
    pub(crate) home: Arc<Home>,
    pub(crate) state: StateDir,
    pub(crate) kept: Kept,
    /// For `wardkeep run`, which knows only the node of `up`.
    pub(crate) stores_links: bool,
    /// The folder for the output of this node's programs.
    output_dir: Option<PathBuf>,
    /// Ordered by slot, which is also the start order.
    pub(crate) wards: Vec<HostedWard>,
    /// Slot of the next new ward.
    pub(crate) next_slot: u32,
    /// Slots, ordered by the names of their wards.
    by_name: Vec<u32>,
    /// What incarnations report themselves.
    pub(crate) events: UnboundedReceiver<WardEvent>,
    /// Running services and programs, and tasks that are being stopped.
    pub(crate) runs: JoinSet<(Arc<Incarnation>, Ended)>,
    /// What is left of incarnations that have ended: calls that may still finish, and blocked threads.
    pub(crate) leftovers: JoinSet<()>,
    /// They run the copies of programs that serve.
    pub(crate) pools: JoinSet<()>,
    /// Changes of wards that are still to be reported, in order.
    pub(crate) changes: Vec<v1::WardChange>,
    /// Services of programs that are still to be routed, by slot.
    pub(crate) offers: Vec<(u32, Arc<Offer>)>,
    /// Errors that are still to be logged.
    pub(crate) unwritten: Vec<Error>,
    /// A deliberate bug for tests: reports a ward as stopped before it has ended.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) hurries: bool,
}

impl WardTable {
    pub(crate) fn new(
        home: Arc<Home>,
        events: UnboundedReceiver<WardEvent>,
        wards: Vec<(Ward, Option<Arc<Route>>)>,
    ) -> Self {
        let mut specs = HashMap::new();
        let hosted = |(slot, (mut ward, route)): (u32, (Ward, Option<Arc<Route>>))| {
            ward.spec = specs.entry(ward.spec.clone()).or_insert(ward.spec).clone();
            HostedWard::new(slot, ward, route)
        };
        let wards: Vec<_> = (0..).zip(wards).map(hosted).collect();
        let next_slot = u32::try_from(wards.len()).unwrap_or(u32::MAX);
        let mut by_name: Vec<_> = (0..next_slot).collect();
        by_name.sort_unstable_by_key(|slot: &u32| &wards[*slot as usize].ward.name);
        Self {
            home,
            state: StateDir::default(),
            kept: Kept::default(),
            stores_links: false,
            output_dir: None,
            wards,
            next_slot,
            by_name,
            events,
            runs: JoinSet::new(),
            leftovers: JoinSet::new(),
            pools: JoinSet::new(),
            changes: Vec::new(),
            offers: Vec::new(),
            unwritten: Vec::new(),
            #[cfg(any(test, feature = "testing"))]
            hurries: false,
        }
    }

    /// Adds a ward at the end of the start order and returns its slot. No other ward may have its name.
    pub(crate) fn add(&mut self, ward: Ward, route: Option<Arc<Route>>) -> u32 {
        let slot = self.next_slot;
        self.next_slot += 1;
        let (Ok(at) | Err(at)) = self.name_position(ward.name());
        self.by_name.insert(at, slot);
        let hosted = HostedWard::new(slot, ward, route);
        self.output_dir.iter().for_each(|dir| hosted.keep_output_in(dir));
        self.wards.push(hosted);
        self.follow_service(slot);
        slot
    }

    /// Gives the wards the slots that they had in a predecessor, by name. Call it before the first start.
    pub(super) fn renumber(&mut self, slots: &HashMap<&str, u32>, next_slot: u32) {
        self.next_slot = next_slot;
        for hosted in &mut self.wards {
            hosted.slot = slots.get(hosted.ward.name()).copied().unwrap_or(self.next_slot);
            self.next_slot = self.next_slot.max(hosted.slot + 1);
        }
        self.by_name = self.by_name.iter().map(|position| self.wards[*position as usize].slot).collect();
        self.wards.sort_by_key(|hosted| hosted.slot);
    }

    /// Keeps the output of all programs in this folder, too. Call it before the first start.
    pub(crate) fn keep_output_in(&mut self, dir: PathBuf) {
        self.wards.iter().for_each(|hosted| hosted.keep_output_in(&dir));
        self.output_dir = Some(dir);
    }

    /// The tails that have lines for the disk.
    pub(crate) fn unwritten_output(&self) -> Vec<Arc<Tail>> {
        let wards = self.output_dir.iter().flat_map(|_| &self.wards);
        wards.filter_map(HostedWard::tail).filter(|tail| tail.has_unwritten()).cloned().collect()
    }

    /// Replaces the description of a ward. A changed program takes effect with the next incarnation,
    /// everything else at once. `outdated` says whether the running incarnation needs a restart for that.
    pub(crate) fn describe(&mut self, slot: u32, mut ward: Ward, route: Option<Arc<Route>>, outdated: bool) {
        self.home.guard.outdate();
        let Some(hosted) = self.at_mut(slot) else { return };
        if let (Some(tail), Work::Process(program, _)) = (hosted.tail(), &ward.work) {
            tail.limit(program.output);
        }
        hosted.outdated |= outdated && (hosted.control.is_some() || hosted.quarantined);
        if outdated {
            hosted.forget_last_ready();
        }
        if let Some(pool) = hosted.pool().filter(|_| hosted.outdated) {
            pool.order(Order::Redescribed);
        }
        if let Some(route) = route {
            hosted.more().route.get_or_insert(route).record.rules.store(ward.rules.clone());
            if let (Work::Process(_, known), Work::Process(_, offer)) = (&hosted.ward.work, &mut ward.work) {
                *offer = known.clone();
            }
        }
        hosted.ward = ward;
    }

    /// Gives a program the number of copies in its description, unless it is about to restart anyway.
    pub(crate) fn scale(&self, slot: u32) {
        if let Some(hosted) = self.at(slot).filter(|hosted| !hosted.outdated)
            && let (Some(pool), Work::Process(program, _)) = (hosted.pool(), &hosted.ward.work)
            && let Some(serve) = &program.serve
        {
            pool.order(Order::Scale(serve.copies));
        }
    }

    /// Sets the services of a program that serves, and returns those that it had.
    pub(crate) fn replace_offer(&mut self, slot: u32, offer: Arc<Offer>) -> Option<Arc<Offer>> {
        match &mut self.at_mut(slot).filter(|hosted| !hosted.leaving)?.ward.work {
            Work::Process(program, known) if program.serve.is_some() => Some(std::mem::replace(known, offer)),
            _ => None,
        }
    }

    /// Begins to remove a ward: it is not started again and no longer shown. The caller must stop it.
    pub(crate) fn dismiss(&mut self, slot: u32) {
        if let Some(hosted) = self.at_mut(slot) {
            hosted.leaving = true;
        }
    }

    /// Slots of the wards that are being removed and no longer run.
    pub(crate) fn departed(&self) -> Vec<u32> {
        let gone = self.wards.iter().filter(|hosted| hosted.leaving && hosted.control.is_none());
        gone.map(|hosted| hosted.slot).collect()
    }

    /// Ends the removal of a ward.
    pub(crate) fn forget(&mut self, slot: u32) -> Option<Ward> {
        let index = self.index(slot)?;
        self.by_name.retain(|other| *other != slot);
        self.home.outgoing.forget(slot);
        Some(self.wards.remove(index).ward)
    }

    pub(crate) fn is_leaving(&self, slot: u32) -> bool {
        self.at(slot).is_none_or(|hosted| hosted.leaving)
    }

    /// Names of the wards whose incarnation runs with an older description, in start order.
    pub(crate) fn outdated(&self) -> Vec<String> {
        let outdated = self.wards.iter().filter(|hosted| hosted.outdated && !hosted.leaving);
        outdated.map(|hosted| hosted.ward.name().to_owned()).collect()
    }

    /// All wards with their routes.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (&Ward, Option<&Arc<Route>>)> + Clone {
        self.wards.iter().map(|hosted| (&hosted.ward, hosted.route()))
    }

    /// All slots, each before those of the wards that it starts after.
    pub(crate) fn stop_order(&self, groups: &[GroupSpec]) -> Vec<u32> {
        let wards: Vec<_> = self.wards.iter().map(|hosted| &hosted.ward).collect();
        let order = rules::start_order(&wards, groups).unwrap_or_else(|_| (0..wards.len()).collect());
        order.into_iter().rev().map(|position| self.wards[position].slot).collect()
    }

    /// All slots, including wards that are being removed.
    pub(crate) fn slots(&self) -> Vec<u32> {
        self.wards.iter().map(|hosted| hosted.slot).collect()
    }

    pub(super) fn index(&self, slot: u32) -> Option<usize> {
        // Until the first ward is removed, each slot equals the position.
        match self.wards.get(slot as usize) {
            Some(hosted) if hosted.slot == slot => Some(slot as usize),
            _ => self.wards.binary_search_by_key(&slot, |hosted| hosted.slot).ok(),
        }
    }

    pub(crate) fn at(&self, slot: u32) -> Option<&HostedWard> {
        self.wards.get(self.index(slot)?)
    }

    pub(crate) fn at_mut(&mut self, slot: u32) -> Option<&mut HostedWard> {
        let index = self.index(slot)?;
        self.wards.get_mut(index)
    }

    /// The slot of a ward; `None` also if the ward is being removed.
    pub(crate) fn slot(&self, ward: &str) -> Option<u32> {
        let at = self.name_position(ward).ok()?;
        let slot = self.by_name[at];
        (!self.is_leaving(slot)).then_some(slot)
    }

    /// The position of a name in `by_name`, or where to insert it.
    fn name_position(&self, ward: &str) -> Result<usize, usize> {
        let name = |slot: &u32| self.at(*slot).map_or("", |hosted| hosted.ward.name());
        self.by_name.binary_search_by(|slot| name(slot).cmp(ward))
    }

    pub(crate) fn name(&self, slot: u32) -> Option<Arc<str>> {
        self.at(slot).map(|hosted| hosted.ward.name.clone())
    }

    /// Full names of the gRPC services that the ward answers.
    pub(crate) fn services(&self, slot: u32) -> &[String] {
        self.at(slot).map_or_default(|hosted| hosted.ward.services())
    }

    /// Number of threads that abandoned wards still block.
    pub(crate) fn leaked(&self) -> u32 {
        self.home.leaked.load(Relaxed)
    }

    /// The latest output of a ward's program; `None` if it is not a process ward.
    pub(crate) fn output(&self, slot: u32) -> Option<&Arc<Tail>> {
        self.at(slot)?.tail()
    }

    pub(crate) fn runs_programs(&self) -> bool {
        self.wards.iter().any(|hosted| hosted.process_group().is_some())
    }

    /// How long a ward may take to stop.
    pub(crate) fn grace(&self, slot: u32) -> Duration {
        self.at(slot).map_or(Duration::ZERO, |hosted| hosted.ward.spec.grace)
    }

    /// The longest grace of all wards.
    pub(crate) fn longest_grace(&self) -> Duration {
        self.wards.iter().map(|hosted| hosted.ward.spec.grace).max().unwrap_or_default()
    }

    /// The sum over the programs that run.
    pub(crate) fn graces_of_programs(&self) -> Duration {
        let programs = self.wards.iter().filter(|it| it.control.is_some() && it.ward.program().is_some());
        programs.map(|hosted| hosted.ward.spec.grace).fold(Duration::ZERO, Duration::saturating_add)
    }

    /// The number of the running incarnation, if there is one.
    pub(crate) fn running(&self, slot: u32) -> Option<u64> {
        self.at(slot).filter(|hosted| hosted.control.is_some()).map(|hosted| hosted.number)
    }

    pub(crate) fn get(&mut self, slot: u32) -> Result<&mut HostedWard, Error> {
        let node = self.home.node.clone();
        self.at_mut(slot)
            .ok_or_else(|| NodeError::Misconfigured(format!("node {node} has no ward in slot {slot}")).into())
    }
}
