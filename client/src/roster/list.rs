//! Makes one list of the user's members, the records of their names, their health, and the directory's view. Pure.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::SocketAddr,
};

use wardkeep_proto::endpoint::address;
use wardkeep_transport::members::Source;

use super::checks::{Awaited, Checks};
use crate::{ConfigError, Member};

/// Everything that is known about the members.
#[derive(Default)]
pub(crate) struct List {
    /// From the user.
    pub(crate) given: Vec<Member>,
    /// The addresses of those with a channel of the user. They only appear in messages.
    pub(crate) labels: HashSet<String>,
    /// They stay beside those of the directory.
    pub(crate) keeps_given: bool,
    /// Members with `dns:///` have TLS.
    pub(crate) has_tls: bool,
    /// The first look-up of the names has not ended.
    pub(crate) waits_for_names: bool,
    /// If there is a directory: what to say if it has no members for a call.
    pub(crate) directory: Option<String>,
    /// The directory's latest view.
    pub(crate) listed: Option<Vec<Member>>,
    /// The last addresses that were found, by `host:port`.
    records: BTreeMap<String, BTreeSet<SocketAddr>>,
    /// The health of the user's members is checked.
    pub(super) checks_health: bool,
    /// The name that stands for a whole member in these checks. By default it is empty.
    pub(crate) health_name: Option<String>,
    pub(super) checks: Checks,
}

/// The `host:port` of a member with `dns:///`.
fn dns_name<'a>(member: &'a Member, labels: &HashSet<String>) -> Option<&'a str> {
    member
        .uri
        .strip_prefix("dns:")
        .filter(|_| !labels.contains(&member.uri))
        .map(|name| name.strip_prefix("///").unwrap_or(name))
}

/// Checks the names and addresses of members. For `labels`, see [`List::labels`].
pub(crate) fn check(members: &[Member], labels: &HashSet<String>) -> Result<(), ConfigError> {
    let mut names = HashSet::new();
    for member in members {
        match dns_name(member, labels) {
            _ if labels.contains(&member.uri) => {}
            Some(name) => {
                let uri = address(&format!("http://{name}")).ok().filter(|_| !name.contains(['/', '?', '@']));
                uri.and_then(|uri| uri.port_u16()).ok_or_else(|| ConfigError::DnsName(member.uri.clone()))?;
            }
            None if member.socket().is_some() => {}
            None => _ = address(&member.uri)?,
        }
        if !names.insert(&member.name) {
            return Err(ConfigError::DuplicateMember(member.name.clone()));
        }
    }
    Ok(())
}

impl List {
    /// The names to look up.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.given.iter().filter_map(|it| dns_name(it, &self.labels)).map(str::to_owned).collect()
    }

    /// Takes the addresses of a name. Returns whether they are new.
    pub(crate) fn found(&mut self, name: String, records: BTreeSet<SocketAddr>) -> bool {
        self.records.insert(name, records.clone()) != Some(records)
    }

    /// Which first checks the calls to a service should wait for.
    pub(super) fn awaited(&self, service: &str) -> Awaited {
        if self.waits_for_names && self.listed.is_none() {
            Awaited::First
        } else {
            self.checks.awaited(service)
        }
    }

    pub(crate) fn source(&self) -> Source {
        let seen = !self.waits_for_names && (self.directory.is_none() || self.listed.is_some());
        let otherwise = || match self.given[..] {
            [] => "the channel has no members".to_owned(),
            _ => "no member is for this service".to_owned(),
        };
        Source { seen, why_none: self.directory.clone().unwrap_or_else(otherwise) }
    }

    /// The members, or `None` while names are waited for. Forgets what it knows about others.
    pub(crate) fn members(&mut self) -> Option<Vec<Member>> {
        if self.waits_for_names && self.listed.is_none() {
            return None;
        }
        let names = self.names();
        self.records.retain(|name, _| names.contains(name));
        let mut members = self.listed.clone().unwrap_or_default();
        let offered = HashSet::<&str>::from_iter(
            self.listed.iter().flatten().flat_map(|it| &it.offers).map(|it| &*it.service),
        );
        let mut places =
            HashMap::<String, usize>::from_iter(members.iter().map(|it| it.name.clone()).zip(0..));
        let is_used = self.keeps_given || self.listed.is_none();
        for mut member in self.given.iter().filter(|_| is_used).flat_map(|given| self.expand(given)) {
            let names_services = !member.offers.is_empty();
            member.offers.retain(|offer| !offered.contains(&*offer.service));
            if names_services && member.offers.is_empty() {
                continue;
            }
            if let Some(known) = places.get(&member.name).map(|place| &mut members[*place]) {
                let is_alike = known.takes_any_service() == member.takes_any_service();
                if is_alike && known.uri == member.uri && !known.is_listed {
                    known.offers.extend(member.offers);
                    continue;
                }
                if known.is_listed || is_alike && !names_services {
                    continue;
                }
                // Behind one address, such as that of an ingress, each host name is another server.
                member.name = format!("{} ({})", member.name, member.uri);
            }
            places.insert(member.name.clone(), members.len());
            members.push(member);
        }
        if self.checks_health {
            self.checks.apply(&mut members, |member| !member.is_listed && !self.labels.contains(&member.uri));
        }
        Some(members)
    }

    /// One member for each address of a name. A name that was never found is one member, whose calls say so.
    fn expand(&self, given: &Member) -> Vec<Member> {
        let Some(name) = dns_name(given, &self.labels) else { return vec![given.clone()] };
        let uri = format!("{}://{name}", if self.has_tls { "https" } else { "http" });
        let mut whole = given.clone();
        whole.name = name.to_owned();
        whole.uri = uri;

        let one = |address: &SocketAddr| {
            let mut member = whole.clone();
            member.name = address.to_string();
            member.address = Some(*address);
            member
        };
        self.records
            .get(name)
            .map_or_else(|| vec![whole.clone()], |records| records.iter().map(one).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roster::checks::Health;

    fn shown(list: &mut List) -> Vec<String> {
        let show = |it: Member| {
            let services = String::from_iter(it.offers.iter().map(|offer| format!(" {}", offer.service)));
            let state = [(!it.ready, " down"), (it.suspected, " suspected")]
                .map(|(is, word)| if is { word } else { "" });
            format!("{} {}{services}{}", it.name, it.uri, state.concat())
        };
        list.members().unwrap().into_iter().map(show).collect()
    }

    fn records(hosts: &[u8]) -> BTreeSet<SocketAddr> {
        hosts.iter().map(|host| SocketAddr::from(([10, 0, 0, *host], 1))).collect()
    }

    fn listed_as(mut member: Member) -> Member {
        member.is_listed = true;
        member
    }

    #[test]
    fn each_record_is_a_member_with_a_health_of_its_own() {
        let mut list =
            List { given: vec![Member::new("s", "dns:///s:1")], waits_for_names: true, ..List::default() };
        assert!(list.members().is_none() && !list.source().seen);
        list.waits_for_names = false;
        assert_eq!(shown(&mut list), ["s:1 http://s:1"]);
        assert!(list.found("s:1".into(), records(&[2, 1])) && !list.found("s:1".into(), records(&[1, 2])));
        list.checks_health = true;
        assert_eq!(shown(&mut list), ["10.0.0.1:1 http://s:1 down", "10.0.0.2:1 http://s:1 down"]);
        assert!(
            list.checks.record("10.0.0.1:1", "", Health::Down)
                && list.checks.record("10.0.0.2:1", "", Health::Busy)
        );
        assert_eq!(shown(&mut list), ["10.0.0.1:1 http://s:1 down", "10.0.0.2:1 http://s:1 suspected"]);
        list.found("s:1".into(), records(&[2]));
        assert!(list.checks.record("10.0.0.2:1", "", Health::Serving));
        assert!(!list.checks.record("10.0.0.2:1", "", Health::Serving));
        assert_eq!(shown(&mut list), ["10.0.0.2:1 http://s:1"]);
        assert!(list.checks.are_all_well());
    }

    #[test]
    fn kept_members_have_the_services_that_the_directory_lacks() {
        let member = |name| Member::new(name, "u");
        let given = vec![member("any"), member("ab").offering("A").offering("B"), member("a").offering("A")];
        let listed = Some(vec![listed_as(member("node").offering("A"))]);
        let mut list = List { given, listed, ..List::default() };
        assert_eq!(shown(&mut list), ["node u A"]);
        list.keeps_given = true;
        assert_eq!(shown(&mut list), ["node u A", "any u", "ab u B"]);
        list.listed = Some(Vec::new());
        assert_eq!(shown(&mut list), ["any u", "ab u A B", "a u A"]);
    }

    #[test]
    fn two_names_with_one_address_keep_their_hosts() {
        let given =
            vec![Member::new("a", "dns:///a:1").offering("A"), Member::new("b", "dns:///b:1").offering("B")];
        let mut list = List { given, ..List::default() };
        ["a:1", "b:1"].into_iter().for_each(|name| _ = list.found(name.into(), records(&[1])));
        assert_eq!(shown(&mut list), ["10.0.0.1:1 http://a:1 A", "10.0.0.1:1 (http://b:1) http://b:1 B"]);
    }

    #[test]
    fn only_the_user_can_name_a_unix_socket() {
        let socket = |uri| Member::new("m", uri).socket();
        let paths =
            ["unix:a.sock", "unix:/a", "unix:///a", "unix-abstract:a"].map(|uri| socket(uri).unwrap());
        assert_eq!(paths, ["a.sock", "/a", "/a", "\0a"]);
        assert_eq!(["unix:", "unix://host/a", "unix-abstract:"].map(socket), [None, None, None]);
        assert_eq!(listed_as(Member::new("m", "unix:/a")).socket(), None);
    }

    #[test]
    fn a_name_needs_a_port_and_no_server() {
        for (uri, is_valid) in
            [("dns:///s:1", true), ("dns:s:1", true), ("dns:///s", false), ("dns://10.0.0.1/s:1", false)]
        {
            assert_eq!(check(&[Member::new("m", uri)], &HashSet::new()).is_ok(), is_valid, "{uri}");
        }
    }
}
