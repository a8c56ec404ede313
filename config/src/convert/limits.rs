//! Converts and checks the entries that limit calls: tenants, services, and who may call them.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_node::Priority;
use wardkeep_proto::{
    duration,
    identity::Pattern,
    v1::{self, rate::Most},
};

use crate::file::{ConcurrencyValue, ConcurrencyWord, RateEntry, ServiceEntry, TenantEntry};

impl TenantEntry {
    pub(super) fn limits(&self) -> Result<v1::TenantLimits, String> {
        let rates: Result<_, _> = self.rates.iter().map(RateEntry::rate).collect();
        Ok(v1::TenantLimits {
            name: self.name.clone(),
            share: self.share.unwrap_or(1.0),
            concurrency: self.concurrency,
            rates: rates.map_err(|what| format!("tenant {}: {what}", self.name))?,
        })
    }
}

impl RateEntry {
    pub(crate) fn rate(&self) -> Result<v1::Rate, String> {
        let most = match (self.calls, self.bytes, self.work) {
            (Some(calls), None, None) => Most::Calls(calls),
            (None, Some(bytes), None) => Most::Bytes(bytes),
            (None, None, Some(work)) => Most::Work(duration(work)),
            _ => return Err("rates: each needs one of calls, bytes and work".to_owned()),
        };
        let per = self.per.unwrap_or(Duration::from_secs(1));
        Ok(v1::Rate { most: Some(most), per: Some(duration(per)) })
    }
}

fn check_methods<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), String> {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    match names.find(|name| !is_name(name)) {
        Some(name) => Err(format!("{name:?} is not the name of a method; write it without its service")),
        None => Ok(()),
    }
}

/// Checks and converts the keys `allow` and `allow_method`.
pub(super) fn access_rules(
    allow: Option<&[String]>,
    allow_method: &BTreeMap<String, Vec<String>>,
) -> Result<Vec<v1::AccessRule>, String> {
    check_methods(allow_method.keys())?;
    let rules =
        allow.map(|callers| (String::new(), callers.to_vec())).into_iter().chain(allow_method.clone());
    let rules: Vec<_> = rules.map(|(method, callers)| v1::AccessRule { method, callers }).collect();
    match rules.iter().flat_map(|rule| &rule.callers).find_map(|text| text.parse::<Pattern>().err()) {
        Some(why) => Err(format!("allow: {why}")),
        None => Ok(rules),
    }
}

impl ServiceEntry {
    pub(super) fn limits(&self) -> Result<v1::ServiceLimits, String> {
        let refuse = |what: &str| Err(format!("service {}: {what}", self.name));
        let concurrency = match self.concurrency {
            Some(ConcurrencyValue::Calls(0)) => {
                return refuse("concurrency 0 admits no calls; write \"off\" for any number");
            }
            Some(ConcurrencyValue::Calls(calls)) => Some(calls),
            None | Some(ConcurrencyValue::Word(ConcurrencyWord::Adaptive)) => None,
            Some(ConcurrencyValue::Word(ConcurrencyWord::Off)) => Some(0),
        };
        if self.queue.is_some() && concurrency.is_none_or(|calls| calls == 0) {
            return refuse("queue is only possible with a number as concurrency");
        }
        if let Some(word) = self.priority.values().find(|word| Priority::named(word).is_none()) {
            return refuse(&format!("priority {word:?} does not exist; use critical, normal or batch"));
        }
        let allow = check_methods(self.priority.keys())
            .and_then(|()| access_rules(self.allow.as_deref(), &self.allow_method))
            .map_err(|what| format!("service {}: {what}", self.name))?;
        Ok(v1::ServiceLimits {
            allow,
            ward: self.name.clone(),
            concurrency,
            queue: self.queue,
            adaptive: self.concurrency.is_some() && concurrency.is_none(),
            priorities: self.priority.clone().into_iter().collect(),
        })
    }
}
