//! Which ward answers a gRPC service, and whether an entrance that other machines can reach may pass a call on to it.

use wardkeep_client::{Member, Offer};
use wardkeep_proto::patterns::ANY_SERVICE;

/// The only ward of an entrance's file. Other wards of the fleet are not public.
pub(super) struct PublicWard {
    pub(super) ward: String,
    /// The entrance's own. The ward may get another name there.
    pub(super) node: String,
}

impl PublicWard {
    /// Whether the service belongs to another ward of another node.
    pub(super) fn excludes(&self, service: &str, members: &[Member]) -> bool {
        offer_for(service, members)
            .is_some_and(|(member, offer)| offer.ward != self.ward && member.name != self.node)
    }
}

/// The offer that names the service, or else one that takes any service.
pub(super) fn offer_for<'a>(service: &str, members: &'a [Member]) -> Option<(&'a Member, &'a Offer)> {
    let offers = members.iter().flat_map(|member| member.offers.iter().map(move |offer| (member, offer)));
    let offering = |service: &str| offers.clone().find(|(_, offer)| offer.service == service);
    offering(service).or_else(|| offering(ANY_SERVICE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, ward: &str, service: &str) -> Member {
        let mut member = Member::new(name, "http://unused").offering(service);
        member.offers[0].ward = ward.to_owned();
        member
    }

    #[test]
    fn only_the_public_ward_is_served_on_whichever_node_it_runs() {
        let public = PublicWard { ward: "cart".to_owned(), node: "main".to_owned() };
        let members = [
            member("b", "cart", "shop.Cart"),
            member("b", "admin", "shop.Admin"),
            member("c", "any", ANY_SERVICE),
        ];

        assert!(!public.excludes("shop.Cart", &members));
        assert!(public.excludes("shop.Admin", &members));
        assert!(public.excludes("shop.Other", &members));
    }
}
