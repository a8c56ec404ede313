//! Lets reflection ask plain servers in the name of a caller. They may want its token, and tell each caller something else.
//! So their answers go to that caller only, and are not kept.

use std::{collections::BTreeMap, sync::Arc};

use http::{HeaderMap, HeaderName, Request, header};
use tonic::body::Body;
use tower::ServiceExt as _;
use wardkeep_client::{Member, ReplicatedBuilder};
use wardkeep_server::boxed_service::{Backend, Backends};

/// Most groups of members that are asked. Each question goes to all of them.
const MAX_GROUPS: usize = 16;

/// Whether the user has named the member. Those from the directory have wards.
pub(super) fn is_plain(member: &Member) -> bool {
    member.takes_any_service() || member.offers.iter().any(|offer| offer.ward.is_empty())
}

/// One backend for each group of plain members with the same services. Its requests have these `headers` of the caller.
/// `served` are the services of the proxy. Empty: all.
pub(super) fn backends(
    members: &[Member],
    served: &[String],
    connector: &ReplicatedBuilder,
    headers: &HeaderMap,
) -> Backends {
    let mut groups = BTreeMap::<Vec<String>, Vec<Member>>::new();
    for mut member in members.iter().filter(|member| is_plain(member)).cloned() {
        let services = std::mem::take(&mut member.offers).into_iter().map(|offer| offer.service);
        groups.entry(services.collect()).or_default().push(member);
    }
    let metadata = headers.iter().filter(|(name, _)| is_metadata(name));
    let metadata: HeaderMap = metadata.map(|(name, value)| (name.clone(), value.clone())).collect();

    let backends = groups.into_iter().filter_map(|(mut named, members)| {
        if named.is_empty() {
            named = served.to_vec();
        } else {
            named.retain(|service| served.is_empty() || served.contains(service));
            // The proxy may serve none of them.
            named.first()?;
        }
        let channel = connector.clone().members(members).build().ok()?;
        let metadata = metadata.clone();
        let server = channel.map_request(move |mut request: Request<Body>| {
            request.headers_mut().extend(metadata.clone());
            request
        });
        Some(Backend { server: Arc::new(server), services: named })
    });
    Backends(backends.take(MAX_GROUPS).collect())
}

/// Whether a header is the caller's own, and does not describe its call to the proxy.
fn is_metadata(name: &HeaderName) -> bool {
    let is_of_call = [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::TE].contains(name);
    !is_of_call && !name.as_str().starts_with("grpc-")
}
