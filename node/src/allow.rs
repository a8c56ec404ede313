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

    pub(crate) fn has_rules(&self) -> bool {
        !self.0.is_empty()
    }

    /// The methods that have a rule of their own.
    pub(crate) fn methods(&self) -> impl Iterator<Item = &String> {
        self.0.keys().filter(|method| !method.is_empty())
    }

    /// What to write into a file so that this call is allowed.
    pub(crate) fn missing_line(&self, caller: &Identity, method: &str) -> String {
        let own = self.methods().find(|name| name.eq_ignore_ascii_case(method));
        let others = match self.0.get(own.map_or("", String::as_str)) {
            None => "\"operator/*\", ",
            Some(patterns) if patterns.is_empty() => "",
            Some(_) => "..., ",
        };
        match own {
            Some(method) => format!("allow_method = {{ {method} = [{others}\"{caller}\"] }}"),
            None => format!("allow = [{others}\"{caller}\"]"),
        }
    }

    pub(crate) fn allows(&self, caller: &Identity, method: &str) -> bool {
        if let Some(patterns) = self.0.get(method).filter(|_| !method.is_empty()) {
            return includes(patterns, caller);
        }
        // Some servers take `refund` or `%52efund` for `Refund`, which must not be a way around its rule.
        let is_plain = method.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let mut alike = self.0.iter().filter(|(name, _)| name.eq_ignore_ascii_case(method));
        (is_plain || !self.has_rules())
            && alike.all(|(_, patterns)| includes(patterns, caller))
            && match self.0.get("") {
                Some(patterns) => includes(patterns, caller),
                None => caller.is_up() || Allowed::of(WARDS).includes(Some(caller.role())),
            }
    }
}

fn includes(patterns: &[Pattern], caller: &Identity) -> bool {
    // The supervisor could call on behalf of anyone.
    caller.role() == Role::Supervisor || patterns.iter().any(|it| it.matches(caller))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_spelling_of_a_method_is_no_way_around_a_rule() {
        let rule = |method: &str, caller: &str| v1::AccessRule {
            method: method.into(),
            callers: vec![caller.into()],
        };
        let list = AllowList::new(&[rule("", "client/web"), rule("Refund", "client/billing")]).unwrap();
        let allowed = |name: &str| {
            let caller: Identity = format!("spiffe://example.com/role/client/{name}").parse().unwrap();
            let methods = ["Order", "Refund", "refund", "%52efund", "Refund;x"];
            methods.into_iter().filter(|method| list.allows(&caller, method)).collect::<Vec<_>>()
        };
        assert_eq!([allowed("web"), allowed("billing")], [["Order"], ["Refund"]]);
    }
}
