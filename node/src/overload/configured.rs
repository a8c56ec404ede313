//! Limits that people have set, in the node's own program or in the file of its supervisor. The file takes
//! precedence. It can change while calls are in progress.

use std::{collections::HashMap, sync::Arc};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use tokio::sync::watch;
use wardkeep_proto::{
    protocol::http::ward_of,
    v1::{self, rate::Most},
};
use wardkeep_server::wire::to_duration;

use super::tenants::{Rate, TenantLimits, TenantTable, Tenants};
use crate::allow::AllowList;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct ConfiguredLimits {
    /// Tenants as the node's own program describes them.
    own: Option<Arc<TenantTable>>,
    /// Tenants as they are now; `None` if the node does not distinguish any.
    tenants: ArcSwapOption<TenantTable>,
    /// Who may call wards, by their names, as far as the supervisor's file says.
    pub(crate) allow: ArcSwap<HashMap<String, AllowList>>,
    /// `None`: the supervisor has not said what its entrance serves.
    public_services: ArcSwapOption<v1::PublicServices>,
    /// What the supervisor says.
    file: watch::Sender<v1::CallLimits>,
}

impl ConfiguredLimits {
    /// # Errors
    /// See [`Tenants::check`].
    pub(crate) fn new(own: Option<Tenants>) -> Result<Self, String> {
        let own = own.map(TenantTable::new).transpose()?.map(Arc::new);
        Ok(Self { tenants: ArcSwapOption::new(own.clone()), own, ..Self::default() })
    }

    pub(crate) fn tenants(&self) -> Guard<Option<Arc<TenantTable>>> {
        self.tenants.load()
    }

    /// Whether the entrance of a machine that has joined may serve this service.
    pub(crate) fn is_public(&self, service: &str) -> bool {
        self.public_services.load().as_ref().is_none_or(|public| {
            public.all_grpc && ward_of(service).is_none() || public.names.iter().any(|it| it == service)
        })
    }

    /// Tells when the limits of a service ward have changed.
    pub(crate) fn follow(&self) -> watch::Receiver<v1::CallLimits> {
        self.file.subscribe()
    }

    /// Takes over what the supervisor says.
    pub(crate) fn obey(&self, now: v1::CallLimits) {
        self.file.send_if_modified(|before| {
            if *before == now {
                return false;
            }
            // Otherwise tenants would get back what they have used up.
            if (&before.tenant_header, &before.tenants) != (&now.tenant_header, &now.tenants) {
                self.tenants.store(self.table(&now));
            }
            let with_rules = now.services.iter().filter(|service| !service.allow.is_empty());
            let allow = with_rules.map(|service| {
                let rules = AllowList::new(&service.allow).unwrap_or_else(|why| {
                    tracing::error!(
                        ward = service.ward,
                        "nobody may call this ward, because a rule is not valid: {why}"
                    );
                    AllowList::nobody()
                });
                (service.ward.clone(), rules)
            });
            self.allow.store(Arc::new(allow.collect()));
            self.public_services.store(now.public_services.clone().map(Arc::new));
            *before = now;
            true
        });
    }

    fn table(&self, now: &v1::CallLimits) -> Option<Arc<TenantTable>> {
        if now.tenant_header.is_empty() {
            return self.own.clone();
        }
        match Tenants::try_from(now).and_then(TenantTable::new) {
            Ok(table) => Some(Arc::new(table)),
            Err(why) => {
                tracing::warn!("this node cannot apply the tenants of its supervisor: {why}");
                self.own.clone()
            }
        }
    }
}

impl TryFrom<&v1::CallLimits> for Tenants {
    type Error = String;

    /// Converts the tenants of a supervisor's file.
    ///
    /// # Errors
    /// Says in one line what is wrong. See [`Tenants::check`].
    fn try_from(limits: &v1::CallLimits) -> Result<Self, String> {
        let mut tenants = Self::named_by(&limits.tenant_header);
        for tenant in &limits.tenants {
            let mut limits = TenantLimits::new().share(tenant.share);
            if let Some(calls) = tenant.concurrency {
                limits = limits.concurrency(calls as usize);
            }
            for rate in &tenant.rates {
                limits = limits.rate(Rate::try_from(rate)?);
            }
            tenants = if tenant.name == "*" {
                tenants.others(limits)
            } else {
                tenants.tenant(&tenant.name, limits)
            };
        }
        tenants.check().map(|()| tenants)
    }
}

impl TryFrom<&v1::Rate> for Rate {
    type Error = String;

    /// # Errors
    /// Fails if this version does not know what is limited.
    fn try_from(rate: &v1::Rate) -> Result<Self, String> {
        let time = |duration| to_duration(duration).unwrap_or_default();
        let per = time(rate.per);
        match rate.most {
            Some(Most::Calls(calls)) => Ok(Self::calls(calls, per)),
            Some(Most::Bytes(bytes)) => Ok(Self::bytes(bytes, per)),
            Some(Most::Work(work)) => Ok(Self::work(time(Some(work)), per)),
            None => Err("a rate limits neither calls nor bytes nor work".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::{HeaderMap, HeaderName};
    use tokio::time::Instant;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn file(calls: u32) -> v1::CallLimits {
        let rate = v1::Rate { most: Some(Most::Calls(calls)), per: Some(wardkeep_proto::duration(SECOND)) };
        let tenant = v1::TenantLimits { name: "*".into(), share: 1.0, concurrency: None, rates: vec![rate] };
        v1::CallLimits { tenant_header: "x-tenant".into(), tenants: vec![tenant], ..Default::default() }
    }

    fn header(limits: &ConfiguredLimits) -> Option<HeaderName> {
        limits.tenants().as_ref().map(|table| table.header.clone())
    }

    #[test]
    fn the_supervisors_tenants_replace_those_of_the_program_until_they_are_removed() {
        let limits = ConfiguredLimits::new(Some(Tenants::named_by("own"))).unwrap();
        assert_eq!(header(&limits).unwrap(), "own");
        limits.obey(file(1));
        let enter = || limits.tenants().as_ref().unwrap().enter(&HeaderMap::new(), Instant::now()).is_ok();
        assert!(enter() && !enter());
        limits.obey(v1::CallLimits { services: vec![v1::ServiceLimits::default()], ..file(1) });
        assert!(!enter(), "another change does not give back what was used up");
        limits.obey(file(0));
        assert_eq!(header(&limits).unwrap(), "own", "limits that admit nothing are not applied");
        limits.obey(file(2));
        assert!(enter() && enter() && !enter());
        limits.obey(v1::CallLimits::default());
        assert_eq!(header(&limits).unwrap(), "own");
    }
}
