//! What a node keeps on disk of its supervisor's word, because it has to hold after a start without the supervisor: access
//! rules and limits, and the wards that an operator has stopped.

use std::collections::{BTreeSet, HashMap};

use prost::Message as _;
use wardkeep_process::state_dir::{StateDir, StateFile};
use wardkeep_proto::{stable_hash::hash, v1};
use wardkeep_server::checksum;

/// In [`v1::KeptLimits::own_rules`]. No ward has this name.
const PUBLIC_SERVICES: &str = "supervisor/";

/// The same for the rules that the file of `wardkeep up` has for its supervisor.
fn key_of_supervisor(ward: &str) -> String {
    format!("{PUBLIC_SERVICES}{ward}")
}

fn hash_of(rules: &[v1::AccessRule]) -> u64 {
    hash(&Vec::from_iter(rules.iter().flat_map(|rule| rule.encode_length_delimited_to_vec())))
}

/// The access rules in the node's own file or program.
#[derive(Default)]
pub(crate) struct OwnRules {
    /// Of all wards that answer calls.
    pub(crate) wards: Vec<(String, Vec<v1::AccessRule>)>,
    /// What the file of `wardkeep up` has for its supervisor.
    pub(crate) of_supervisor: v1::CallLimits,
}

impl OwnRules {
    /// They change when somebody edits a rule.
    fn hashes(&self) -> HashMap<String, u64> {
        let mut hashes = HashMap::new();
        for (ward, own) in &self.wards {
            hashes.insert(ward.clone(), hash_of(own));
            hashes.insert(key_of_supervisor(ward), hash_of(allow_of(&self.of_supervisor, ward)));
        }
        let public = self.of_supervisor.public_services.as_ref().map(|it| it.encode_to_vec());
        hashes.insert(PUBLIC_SERVICES.to_owned(), hash(&public.unwrap_or_default()));
        hashes
    }

    /// What holds until a supervisor has answered. A rule that was edited since counts for more than a `stored` one.
    fn limits_with(&self, stored: &v1::KeptLimits) -> v1::CallLimits {
        let hashes = self.hashes();
        // A ward that was added while the node ran has no stored hash.
        let is_edited =
            |key: &str| stored.own_rules.get(key).is_some_and(|then| hashes.get(key) != Some(then));
        let mut limits = stored.limits.clone().unwrap_or_default();
        for (ward, own) in &self.wards {
            // Who takes a ward's own rules away may have moved them to the supervisor.
            let has_newer_rules = is_edited(&key_of_supervisor(ward)) || is_edited(ward) && !own.is_empty();
            if has_newer_rules || allow_of(&limits, ward).is_empty() {
                set_allow(&mut limits, ward, allow_of(&self.of_supervisor, ward).to_vec());
            }
        }
        if is_edited(PUBLIC_SERVICES) {
            limits.public_services.clone_from(&self.of_supervisor.public_services);
        }
        limits
    }

    /// Nobody knows which wards the supervisor had closed.
    fn limits_after_damage(&self) -> v1::CallLimits {
        let mut limits = self.of_supervisor.clone();
        for (ward, _) in &self.wards {
            set_allow(&mut limits, ward, vec![v1::AccessRule::default()]);
        }
        limits
    }
}

fn allow_of<'a>(limits: &'a v1::CallLimits, ward: &str) -> &'a [v1::AccessRule] {
    limits.services.iter().find(|it| it.ward == ward).map_or(&[], |it| &it.allow)
}

fn set_allow(limits: &mut v1::CallLimits, ward: &str, allow: Vec<v1::AccessRule>) {
    match limits.services.iter_mut().find(|it| it.ward == ward) {
        Some(service) => service.allow = allow,
        None if allow.is_empty() => {}
        None => {
            limits.services.push(v1::ServiceLimits { ward: ward.to_owned(), allow, ..Default::default() })
        }
    }
}

/// The default keeps nothing.
#[derive(Default)]
pub(crate) struct Kept {
    limits_file: StateFile,
    /// What that file has. `None` if it is damaged.
    stored_limits: Option<v1::KeptLimits>,
    own_rules: HashMap<String, u64>,
    stops_file: StateFile,
    stopped: BTreeSet<String>,
}

impl Kept {
    /// Also returns the limits with which the node starts.
    pub(crate) fn read(dir: &StateDir, own: &OwnRules) -> (Self, v1::CallLimits) {
        let limits_file = dir.file("rules", "");
        let stored_limits = match limits_file.read() {
            Some(bytes) => checksum::decode(&bytes),
            None if limits_file.exists() => None,
            None => Some(v1::KeptLimits::default()),
        };
        let limits = match &stored_limits {
            Some(v1::KeptLimits { limits: None, .. }) => own.of_supervisor.clone(),
            Some(stored) => own.limits_with(stored),
            None => {
                tracing::error!(
                    "{limits_file} is damaged or cannot be read, so all calls are refused until the supervisor has sent its \
                     access rules; to serve without them, delete the file and restart"
                );
                own.limits_after_damage()
            }
        };

        let stops_file = dir.file("stopped", "");
        let stops = stops_file.read().map(|bytes| checksum::decode::<v1::KeptStops>(&bytes));
        if stops == Some(None) {
            tracing::warn!(
                "{stops_file} is damaged, so wards that were stopped run until the supervisor is back"
            );
        }
        let stopped = stops.flatten().unwrap_or_default().wards.into_iter().collect();
        (Self { limits_file, stored_limits, own_rules: own.hashes(), stops_file, stopped }, limits)
    }

    /// The supervisor has said this.
    pub(crate) fn keep_limits(&mut self, limits: &v1::CallLimits) {
        let limits = v1::CallLimits {
            queues: Vec::new(),
            placements: Vec::new(),
            scheduled_wards: Vec::new(),
            ..limits.clone()
        };
        let now = if limits == v1::CallLimits::default() {
            // The same as no file, so most nodes write none.
            v1::KeptLimits::default()
        } else {
            v1::KeptLimits { limits: Some(limits), own_rules: self.own_rules.clone() }
        };
        if self.stored_limits.as_ref() != Some(&now) {
            self.limits_file.write(&checksum::encode(&now));
            self.stored_limits = Some(now);
        }
    }

    pub(crate) fn stopped(&self) -> impl Iterator<Item = &String> {
        self.stopped.iter()
    }

    pub(crate) fn set_stopped(&mut self, ward: &str, is_stopped: bool) {
        let has_changed =
            if is_stopped { self.stopped.insert(ward.to_owned()) } else { self.stopped.remove(ward) };
        if has_changed {
            let stops = v1::KeptStops { wards: self.stopped.iter().cloned().collect() };
            self.stops_file.write(&checksum::encode(&stops));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    fn rule(caller: &str) -> Vec<v1::AccessRule> {
        vec![v1::AccessRule { method: String::new(), callers: vec![caller.to_owned()] }]
    }

    fn closing(wards: &[&str], caller: &str) -> v1::CallLimits {
        let mut limits = v1::CallLimits::default();
        wards.iter().for_each(|ward| set_allow(&mut limits, ward, rule(caller)));
        limits
    }

    /// The wards `shop` and `admin`. The second has these rules of its own.
    fn own(of_admin: Vec<v1::AccessRule>) -> OwnRules {
        let wards = vec![("shop".to_owned(), Vec::new()), ("admin".to_owned(), of_admin)];
        OwnRules { wards, ..OwnRules::default() }
    }

    fn start(dir: &Path, own: &OwnRules) -> (Kept, v1::CallLimits) {
        Kept::read(&StateDir::new(Some(dir.to_owned()), "n", ""), own)
    }

    fn keep(dir: &Path, own: &OwnRules, limits: &v1::CallLimits) {
        let state = StateDir::new(Some(dir.to_owned()), "n", "");
        Kept::read(&state, own).0.keep_limits(limits);
        state.flush();
    }

    #[test]
    fn the_rules_of_the_supervisor_hold_after_a_restart_until_the_own_ones_are_edited() {
        let dir = tempfile::tempdir().unwrap();
        let told = closing(&["shop", "admin"], "client/web");
        keep(dir.path(), &own(rule("operator/*")), &told);
        assert_eq!(start(dir.path(), &own(rule("operator/*"))).1, told);

        let (_, limits) = start(dir.path(), &own(rule("operator/eve")));
        assert_eq!(allow_of(&limits, "admin"), []);
        assert_eq!(allow_of(&limits, "shop"), rule("client/web"));
    }

    #[test]
    fn a_ward_stays_closed_if_its_own_rules_are_taken_away_or_it_was_added_later() {
        let dir = tempfile::tempdir().unwrap();
        let told = closing(&["admin"], "client/web");
        keep(dir.path(), &own(rule("operator/*")), &told);
        assert_eq!(start(dir.path(), &own(Vec::new())).1, told);

        keep(dir.path(), &OwnRules::default(), &told);
        assert_eq!(start(dir.path(), &own(rule("client/*"))).1, told);
    }

    #[test]
    fn a_rule_that_was_taken_out_of_the_file_of_up_no_longer_holds() {
        let dir = tempfile::tempdir().unwrap();
        let told = closing(&["admin"], "client/web");
        keep(dir.path(), &OwnRules { of_supervisor: told.clone(), ..own(Vec::new()) }, &told);
        assert_eq!(allow_of(&start(dir.path(), &own(Vec::new())).1, "admin"), []);
    }

    #[test]
    fn a_rule_that_was_added_to_the_file_of_up_holds_without_the_supervisor() {
        let dir = tempfile::tempdir().unwrap();
        keep(dir.path(), &own(Vec::new()), &closing(&["admin"], "client/web"));
        let edited = OwnRules { of_supervisor: closing(&["shop"], "client/app"), ..own(Vec::new()) };
        let (_, limits) = start(dir.path(), &edited);
        assert_eq!(allow_of(&limits, "shop"), rule("client/app"));
        assert_eq!(allow_of(&limits, "admin"), rule("client/web"));
    }

    #[test]
    fn damaged_rules_let_nobody_call_until_the_supervisor_has_answered() {
        let dir = tempfile::tempdir().unwrap();
        keep(dir.path(), &own(Vec::new()), &closing(&["admin"], "client/web"));
        for file in fs::read_dir(dir.path()).unwrap() {
            fs::write(file.unwrap().path(), "").unwrap();
        }
        let (_, limits) = start(dir.path(), &own(Vec::new()));
        for ward in ["shop", "admin"] {
            assert_eq!(allow_of(&limits, ward), [v1::AccessRule::default()]);
        }

        keep(dir.path(), &own(Vec::new()), &v1::CallLimits::default());
        assert_eq!(start(dir.path(), &own(Vec::new())).1, v1::CallLimits::default());
    }

    #[test]
    fn a_node_without_rules_writes_no_file() {
        let dir = tempfile::tempdir().unwrap();
        keep(dir.path(), &own(Vec::new()), &v1::CallLimits::default());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
