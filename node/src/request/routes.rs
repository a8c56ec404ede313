//! The routing table: which ward, or which service of the node itself, answers a gRPC service.
//!
//! When wards are added or removed, the whole table is replaced at once. A call sees either the old table or
//! the new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arc_swap::ArcSwap;
use tonic::server::NamedService as _;
use wardkeep_proto::{
    Error,
    descriptors::Methods,
    patterns::ANY_SERVICE,
    protocol::http::ward_of,
    v1::{offers_server::SERVICE_NAME as OFFERS, replica_server::ReplicaServer},
};
use wardkeep_server::{boxed_service::BoxedService, error::ServerError, services::Services};

use crate::{
    attempts::Replica,
    error::NodeError,
    ward::{Route, Ward},
};

/// Targets by the full name of their gRPC service. There are few, so comparing names is quicker than hashing one.
pub(crate) type Targets = BTreeMap<String, RouteTarget>;

/// Stands for the services of a program that has not been ready yet. Its callers must hear that it does not run, and not
/// that their service does not exist.
pub(crate) const NOT_KNOWN_YET: &str = " ";

/// Where the calls to a service go that no ward offers by name.
pub(crate) fn fallback<'a>(targets: &'a Targets, service: &str) -> Option<&'a RouteTarget> {
    if ward_of(service).is_some() {
        return None;
    }
    let any = targets.get(ANY_SERVICE).filter(|_| !service.starts_with("wardkeep.v1."));
    any.or_else(|| targets.get(NOT_KNOWN_YET))
}

fn built_in_targets(services: Services) -> Targets {
    services.into_map().into_iter().map(|(name, service)| (name, RouteTarget::BuiltIn(service))).collect()
}

/// The current routing table, and what the next one is built from. See the [module](self).
pub(crate) struct RouteTable {
    node: String,
    current: Arc<ArcSwap<Targets>>,
    /// The node's own services.
    built_in: Targets,
    /// Encoded descriptor sets that reflection offers in addition to those of the wards.
    pub(crate) descriptors: Vec<&'static [u8]>,
}

impl RouteTable {
    pub(crate) fn new(node: String, built_in: Services, descriptors: Vec<&'static [u8]>) -> Self {
        Self { node, current: Arc::default(), built_in: built_in_targets(built_in), descriptors }
    }

    /// Creates the route of a new ward; `None` if the ward answers no gRPC service.
    ///
    /// # Errors
    /// Fails if a descriptor set cannot be read, or with [`NodeError::Misconfigured`] if the ward
    /// deduplicates calls and no descriptor set describes its service.
    pub(crate) fn route(&self, ward: &Ward) -> Result<Option<Arc<Route>>, Error> {
        if !ward.answers_calls() && !ward.has_pool() {
            return Ok(None);
        }
        let methods = Methods::read(self.descriptors.iter().copied().chain(ward.described()))
            .map_err(ServerError::from)?;
        Ok(ward.route(&methods).map_err(NodeError::Misconfigured)?)
    }

    /// The current table. The returned handle always points to the latest one.
    pub(crate) fn table(&self) -> Arc<ArcSwap<Targets>> {
        self.current.clone()
    }

    /// Replaces the table: calls reach these wards and no others. If a ward has its own health or reflection
    /// service, it answers in place of the node.
    ///
    /// # Errors
    /// Fails if a descriptor set cannot be read, or with [`NodeError::Misconfigured`] if two wards answer the
    /// same service. The old table then stays in place.
    pub(crate) fn lead_to<'a>(
        &self,
        wards: impl Iterator<Item = (&'a Ward, Option<&'a Arc<Route>>)> + Clone,
    ) -> Result<(), Error> {
        let next = self.next(wards.clone(), |service, ward| self.log_replaced(service, ward))?;
        self.current.store(Arc::new(next));
        for (ward, route) in wards {
            if let Some(route) = route {
                route.warn_of_idle_patterns(ward.services());
            }
        }
        Ok(())
    }

    /// Fails like [`lead_to`](Self::lead_to), but changes nothing.
    pub(crate) fn check<'a>(
        &self,
        wards: impl Iterator<Item = (&'a Ward, Option<&'a Arc<Route>>)> + Clone,
    ) -> Result<(), Error> {
        self.next(wards, |_, _| {}).map(drop)
    }

    fn next<'a>(
        &self,
        wards: impl Iterator<Item = (&'a Ward, Option<&'a Arc<Route>>)> + Clone,
        replaced: impl Fn(&str, &str),
    ) -> Result<Targets, Error> {
        let mut descriptors = self.descriptors.clone();
        descriptors.extend(wards.clone().flat_map(|(ward, _)| ward.described()));
        let served =
            BTreeSet::from_iter(wards.clone().flat_map(|(ward, _)| ward.services()).map(String::as_str));
        let is_served =
            |name: &str| served.contains(name) || self.built_in.contains_key(name) && name != OFFERS;
        let programs = wards.clone().filter(|(ward, _)| ward.serve().is_some() && !ward.is_http());
        let programs = Vec::from_iter(programs.filter_map(|(_, route)| route.cloned()));
        let running =
            move || programs.iter().filter_map(|it| Some(it.current.load_full()?.service.clone())).collect();
        let mut table =
            built_in_targets(Services::new().reflecting_for(&descriptors, is_served, Arc::new(running))?);
        table.extend(self.built_in.clone());
        for (ward, route) in wards {
            let Some(route) = route else { continue };
            if ward.serve().is_some()
                && ward.services().is_empty()
                && let Some(never_open) = self.route(ward)?
                // The call may be for any of them, so the rules of a private one must not refuse it.
                && !(never_open.allow.has_rules() && table.contains_key(NOT_KNOWN_YET))
            {
                table.insert(NOT_KNOWN_YET.to_owned(), RouteTarget::Ward(never_open));
            }
            for service in ward.services() {
                let wrong = match table.insert(service.clone(), RouteTarget::Ward(route.clone())) {
                    None => continue,
                    Some(RouteTarget::Ward(_)) => {
                        format!("two wards of node {} answer the service {service}", self.node)
                    }
                    Some(RouteTarget::BuiltIn(_)) if service == ReplicaServer::<Replica>::NAME => {
                        format!(
                            "ward {} answers {service}, which is reserved for the node itself",
                            route.ward
                        )
                    }
                    Some(RouteTarget::BuiltIn(_)) => {
                        replaced(service, &route.ward);
                        continue;
                    }
                };
                return Err(NodeError::Misconfigured(wrong).into());
            }
        }
        Ok(table)
    }

    /// Logs that a ward replaces a service of the node, but only the first time: the table is rebuilt
    /// whenever wards are added or removed.
    fn log_replaced(&self, service: &str, ward: &str) {
        if !matches!(self.current.load().get(service), Some(RouteTarget::Ward(_))) {
            tracing::info!(ward, "the ward answers {service} in place of the node");
        }
    }
}

/// What answers a gRPC service.
#[derive(Clone)]
pub(crate) enum RouteTarget {
    /// A ward.
    Ward(Arc<Route>),
    /// A service of the node itself: health, reflection, withdrawals.
    BuiltIn(BoxedService),
}
