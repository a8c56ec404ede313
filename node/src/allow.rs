//! Which identities may call the methods of a service ward.

use std::collections::HashMap;

use wardkeep_proto::{
    identity::{BadIdentity, Identity, Pattern, Role},
    v1,
};
use wardkeep_server::access::{Allowed, WARDS};

/// The rules of a ward, by the name of a method. The empty name stands for all other methods.
#[derive(Debug)]
pub(crate) struct AllowList(HashMap<String, Vec<Pattern>>);

impl AllowList {
    pub(crate) fn new(rules: &[v1::AccessRule]) -> Result<Self, BadIdentity> {
        let mut all = HashMap::<_, Vec<_>>::new();
        for rule in rules {
            let patterns =
                rule.callers.iter().map(|text| text.parse()).collect::<Result<Vec<Pattern>, _>>()?;
            all.entry(rule.method.clone()).or_default().extend(patterns);
        }
        Ok(Self(all))
    }

    pub(crate) fn nobody() -> Self {
        Self([(String::new(), Vec::new())].into())
    }

    /// The methods that have a rule of their own.
    pub(crate) fn methods(&self) -> impl Iterator<Item = &String> {
        self.0.keys().filter(|method| !method.is_empty())
    }

    pub(crate) fn allows(&self, caller: &Identity, method: &str) -> bool {
        match self.0.get(method).or_else(|| self.0.get("")) {
            // The supervisor could call on behalf of anyone.
            Some(patterns) => {
                caller.role() == Role::Supervisor || patterns.iter().any(|it| it.matches(caller))
            }
            None => Allowed::of(WARDS).includes(Some(caller.role())),
        }
    }
}
