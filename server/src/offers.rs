//! What a ward offers to clients. The directory says that, and so does the ward's node if it is asked.

use std::collections::{BTreeSet, HashSet};

use wardkeep_proto::v1;

/// `methods` are those of all wards.
pub fn of_ward(
    ward: &v1::Ward,
    takes_calls: bool,
    methods: &BTreeSet<&str>,
) -> impl Iterator<Item = v1::Offer> {
    let up = ward.state() == v1::WardState::Running && ward.verdict() == v1::Verdict::Healthy;
    // Copies go on while their ward restarts.
    let up = ward.copies.as_ref().map_or(up, |copies| {
        copies.ready > 0 || copies.containers.as_ref().is_some_and(|containers| containers.hold_calls)
    });
    ward.spec.iter().flat_map(move |spec| {
        spec.services.iter().map(move |service| v1::Offer {
            service: service.clone(),
            ward: spec.name.clone(),
            incarnation: ward.incarnation,
            ready: takes_calls && up,
            suspected: ward.suspected,
            missing_methods: missing_methods(spec, service, methods),
            copies: ward.copies.as_ref().map_or(0, |copies| copies.ready),
            repeatable: [&spec.safe[..], &spec.idempotent].concat(),
            safe: [&spec.safe[..], &spec.safe_paths].concat(),
            once: spec.once.clone(),
            hosts: spec.hosts.clone(),
            sticky: spec.sticky,
            running: takes_calls && ward.state() == v1::WardState::Running,
            withheld: false,
        })
    })
}

/// The methods of a service that only other wards have. One that does not describe the service may have them all.
fn missing_methods(spec: &v1::WardSpec, service: &str, all: &BTreeSet<&str>) -> Vec<String> {
    if spec.methods.is_empty() {
        return Vec::new();
    }
    let prefix = format!("/{service}/");
    let own: HashSet<_> = spec.methods.iter().filter_map(|path| path.strip_prefix(&prefix)).collect();
    let known = all.range(prefix.as_str()..).map_while(|path| path.strip_prefix(&prefix));
    known.filter(|method| !own.is_empty() && !own.contains(method)).map(str::to_owned).collect()
}
