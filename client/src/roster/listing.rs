//! The nodes of a fleet: what the directory has said of each, and what the node itself says. Pure.
//!
//! The directory counts while it is there and hears the node. Otherwise the node is *in doubt*, and is asked. Then what it
//! answers counts, and so does its silence.

use std::collections::HashMap;

use wardkeep_proto::v1;

/// A node that the directory no longer knows is forgotten if it misses so many questions in a row.
const MOST_SILENCES: u32 = 60;

/// What a question to a node has brought.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Answer {
    Offers(Box<v1::Member>),
    /// It is there, but does not say what it offers.
    Alive,
    Silence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The directory lists it now.
    Directory,
    /// The directory listed it when it was last reached.
    LostDirectory,
    /// An earlier process has stored it, and no directory has been reached since.
    Disk,
    /// It is from an earlier directory, or from disk. The present one has not listed it, perhaps because it has just started.
    Memory,
}

struct Node {
    source: Source,
    /// The directory's latest word.
    listed: v1::Member,
    /// Its latest word while it heard the node. `None`: it has not, or that was stored and cannot be relied on.
    heard: Option<v1::Member>,
    /// `None` until the first question of a doubt has ended.
    answer: Option<Answer>,
    silences: u32,
}

fn name(member: &v1::Member) -> &str {
    member.node.as_ref().map_or("", |node| &node.name)
}

fn boot(member: &v1::Member) -> &str {
    member.node.as_ref().map_or("", |node| &node.boot_id)
}

fn uri(member: &v1::Member) -> &str {
    member.node.as_ref().map_or("", |node| &node.uri)
}

/// Without TLS, anything may be listening at its address by now.
fn proves_its_identity(member: &v1::Member) -> bool {
    uri(member).starts_with("https://")
}

/// As if the node and all its wards were ready, or none.
fn with_readiness(member: &v1::Member, ready: bool) -> v1::Member {
    let offer = |it: &v1::Offer| {
        let ready = ready && !it.withheld;
        v1::Offer { ready, running: ready, suspected: false, ..it.clone() }
    };
    v1::Member {
        node: member.node.clone(),
        ready,
        offers: member.offers.iter().map(offer).collect(),
        ..Default::default()
    }
}

impl Node {
    fn is_in_doubt(&self) -> bool {
        self.source != Source::Directory || self.listed.unheard
    }

    /// `None` if calls are not to know of it.
    fn member(&self) -> Option<v1::Member> {
        let is_only_late = self.source == Source::Directory && self.listed.ready;
        if !self.is_in_doubt() || is_only_late {
            return Some(self.listed.clone());
        }
        let is_surely_alive = self.answer == Some(Answer::Alive) && proves_its_identity(&self.listed);
        let member = match (&self.answer, &self.heard, self.source) {
            (Some(Answer::Offers(own)), ..) => self.as_it_says(own),
            (None, Some(heard), Source::LostDirectory) => heard.clone(),
            (None, Some(heard), _) => v1::Member { suspected: true, ..heard.clone() },
            (_, Some(heard), _) if is_surely_alive && heard.ready => heard.clone(),
            // A node that does not serve refuses at once.
            (..) if is_surely_alive => with_readiness(&self.listed, true),
            (_, _, Source::Memory) => return None,
            (Some(Answer::Alive), Some(heard), _) => heard.clone(),
            (Some(Answer::Alive), None, _) => with_readiness(&self.listed, true),
            (Some(Answer::Silence) | None, ..) => with_readiness(&self.listed, false),
        };
        Some(member)
    }

    /// Adds what only the directory knows, unless the node has restarted since.
    fn as_it_says(&self, own: &v1::Member) -> v1::Member {
        let known = self.heard.as_ref().unwrap_or(&self.listed);
        let mut member = v1::Member { node: self.listed.node.clone(), ..own.clone() };
        for offer in member.offers.iter_mut().filter(|_| boot(known) == boot(own)) {
            let Some(known) = known.offers.iter().find(|it| it.service == offer.service) else { continue };
            offer.ready &= !known.withheld;
            offer.running &= !known.withheld;
            offer.withheld = known.withheld;
            offer.missing_methods.clone_from(&known.missing_methods);
        }
        member
    }
}

/// See the [module](self).
#[derive(Default)]
pub(super) struct Listing {
    nodes: Vec<Node>,
    has_had_view: bool,
}

impl Listing {
    /// Begins with the nodes that an earlier process has [stored](Self::to_store).
    pub(super) fn from_stored(members: Vec<v1::Member>) -> Self {
        let node = |listed: v1::Member| {
            // Otherwise its sessions would move to the node that answers first.
            let heard = proves_its_identity(&listed).then(|| listed.clone());
            Node { source: Source::Disk, listed, heard, answer: None, silences: 0 }
        };
        Self { nodes: members.into_iter().map(node).collect(), has_had_view: false }
    }

    /// Takes a view of the directory. A node that the previous view had, and this one lacks, has been removed. But the first
    /// view of a watch may be that of a supervisor that has not heard of all nodes yet.
    pub(super) fn take_view(&mut self, members: Vec<v1::Member>, is_first_of_watch: bool) {
        self.has_had_view = true;
        let before = std::mem::take(&mut self.nodes).into_iter();
        let mut before = HashMap::<_, _>::from_iter(before.map(|node| (name(&node.listed).to_owned(), node)));
        for listed in members {
            let known =
                before.remove(name(&listed)).filter(|it| listed.unheard && uri(&it.listed) == uri(&listed));
            let (heard, answer) = match known {
                Some(known) => (known.heard, known.answer),
                None => ((!listed.unheard).then(|| listed.clone()), None),
            };
            self.nodes.push(Node { source: Source::Directory, listed, heard, answer, silences: 0 });
        }
        let mut absent = Vec::from_iter(
            before.into_values().filter(|it| is_first_of_watch || it.source == Source::Memory),
        );
        absent.sort_by(|one, other| name(&one.listed).cmp(name(&other.listed)));
        self.nodes.extend(absent.into_iter().map(|node| Node { source: Source::Memory, ..node }));
    }

    /// The directory has been away for longer than a reconnection takes. Returns whether that is news.
    pub(super) fn lose_directory(&mut self) -> bool {
        let mut is_news = false;
        for node in self.nodes.iter_mut().filter(|node| node.source == Source::Directory) {
            node.source = Source::LostDirectory;
            is_news = true;
        }
        is_news
    }

    /// The nodes to ask.
    pub(super) fn in_doubt(&self) -> impl Iterator<Item = &v1::NodeInfo> {
        self.nodes.iter().filter(|node| node.is_in_doubt()).filter_map(|node| node.listed.node.as_ref())
    }

    /// Returns whether this is news.
    pub(super) fn take_answer(&mut self, asked: &v1::NodeInfo, mut answer: Answer) -> bool {
        let is_it = |node: &Node| {
            node.is_in_doubt() && name(&node.listed) == asked.name && uri(&node.listed) == asked.uri
        };
        let Some(place) = self.nodes.iter().position(is_it) else { return false };
        // Without TLS, another node may have its address by now.
        if matches!(&answer, Answer::Offers(own) if name(own) != asked.name) {
            answer = Answer::Silence;
        }
        let node = &mut self.nodes[place];
        let is_news = node.answer.replace(answer) != node.answer;
        node.silences = if node.member().is_some() { 0 } else { node.silences + 1 };
        if node.silences >= MOST_SILENCES {
            self.nodes.remove(place);
            return true;
        }
        is_news
    }

    /// `None` while calls should wait: neither the directory nor a node has said anything.
    pub(super) fn members(&self) -> Option<Vec<v1::Member>> {
        let has_answered = |node: &Node| node.answer.as_ref().is_some_and(|it| *it != Answer::Silence);
        let is_known = self.has_had_view || self.nodes.iter().any(has_answered);
        is_known.then(|| self.nodes.iter().filter_map(Node::member).collect())
    }

    /// What the next process needs to find the nodes. It leaves out what changes often.
    pub(super) fn to_store(&self) -> Vec<v1::Member> {
        let lasting = |node: &Node| {
            let mut member = with_readiness(node.heard.as_ref().unwrap_or(&node.listed), true);
            for offer in &mut member.offers {
                offer.incarnation = 0;
                offer.copies = 0;
            }
            member
        };
        self.nodes.iter().map(lasting).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(name: &str) -> v1::NodeInfo {
        v1::NodeInfo {
            name: name.to_owned(),
            uri: format!("http://{name}"),
            boot_id: "1".to_owned(),
            ..Default::default()
        }
    }

    fn well(name: &str) -> v1::Member {
        let offers = vec![v1::Offer { service: "shop.Cart".to_owned(), ..Default::default() }];
        with_readiness(&v1::Member { node: Some(info(name)), offers, ..Default::default() }, true)
    }

    fn unheard(name: &str) -> v1::Member {
        v1::Member { unheard: true, ..with_readiness(&well(name), false) }
    }

    fn says(member: v1::Member) -> Answer {
        Answer::Offers(Box::new(member))
    }

    fn listing_of(members: Vec<v1::Member>) -> Listing {
        let mut listing = Listing::default();
        listing.take_view(members, true);
        listing
    }

    fn serving(listing: &Listing) -> Vec<String> {
        let members = listing.members().unwrap_or_default();
        members.iter().filter(|it| it.ready && it.offers[0].ready).map(|it| name(it).to_owned()).collect()
    }

    #[test]
    fn nobody_is_asked_while_the_directory_hears_all_and_its_drain_counts() {
        let mut listing = listing_of(vec![well("a"), with_readiness(&well("b"), false)]);
        assert_eq!(listing.in_doubt().count(), 0);
        assert!(!listing.take_answer(&info("b"), says(well("b"))));
        assert_eq!(serving(&listing), ["a"]);
    }

    #[test]
    fn a_node_that_the_directory_does_not_hear_serves_for_as_long_as_it_answers() {
        for alive in [says(well("b")), Answer::Alive] {
            let mut listing = listing_of(vec![well("a"), well("b")]);
            listing.take_view(vec![well("a"), unheard("b")], false);
            assert_eq!(serving(&listing), ["a", "b"], "its sessions stay until it has been asked");
            listing.take_answer(&info("b"), alive);
            assert_eq!(listing.members(), Some(vec![well("a"), well("b")]));
            listing.take_answer(&info("b"), Answer::Silence);
            assert_eq!(serving(&listing), ["a"]);
        }
    }

    #[test]
    fn without_the_directory_the_nodes_count_in_both_directions() {
        let mut listing = listing_of(vec![well("a"), with_readiness(&well("b"), false)]);
        listing.lose_directory();
        assert_eq!(serving(&listing), ["a"]);
        listing.take_answer(&info("a"), Answer::Silence);
        listing.take_answer(&info("b"), says(well("b")));
        assert_eq!(serving(&listing), ["b"]);

        listing.take_view(vec![well("a"), with_readiness(&well("b"), false)], true);
        assert_eq!(serving(&listing), ["a"]);
    }

    #[test]
    fn a_node_that_a_new_directory_lacks_stays_while_it_answers_but_not_one_that_was_removed() {
        let mut listing = listing_of(vec![well("a"), well("b"), well("c")]);
        listing.take_view(vec![well("a"), well("b")], false);
        listing.take_view(vec![well("a")], true);
        listing.take_answer(&info("b"), says(well("b")));
        listing.take_view(vec![well("a")], false);
        assert_eq!(serving(&listing), ["a", "b"]);

        listing.take_answer(&info("b"), says(well("another")));
        assert_eq!(listing.members(), Some(vec![well("a")]));
        (0..MOST_SILENCES).for_each(|_| _ = listing.take_answer(&info("b"), Answer::Silence));
        assert_eq!(listing.in_doubt().count(), 0);
    }

    #[test]
    fn an_older_node_that_a_new_directory_lacks_stays_only_if_a_certificate_shows_that_it_is_there() {
        let certified = v1::NodeInfo { uri: "https://c".to_owned(), ..info("c") };
        let mut listing =
            listing_of(vec![well("b"), v1::Member { node: Some(certified.clone()), ..well("c") }]);
        listing.take_view(vec![well("a")], true);
        listing.take_answer(&info("b"), Answer::Alive);
        (0..=MOST_SILENCES).for_each(|_| _ = listing.take_answer(&certified, Answer::Alive));
        assert_eq!(serving(&listing), ["a", "c"]);
    }

    #[test]
    fn stored_nodes_get_calls_once_they_have_answered() {
        let mut listing = Listing::from_stored(listing_of(vec![well("a"), unheard("b")]).to_store());
        listing.take_answer(&info("a"), Answer::Silence);
        assert_eq!(listing.members(), None);
        listing.take_answer(&info("b"), says(well("b")));
        assert_eq!(serving(&listing), ["b"]);
    }

    #[test]
    fn a_stored_node_with_a_certificate_keeps_its_sessions_until_it_has_been_asked() {
        let certified = v1::NodeInfo { uri: "https://b".to_owned(), ..info("b") };
        let stored = vec![well("a"), v1::Member { node: Some(certified.clone()), ..well("b") }];
        let missing = v1::Member { node: Some(certified.clone()), unheard: true, ..Default::default() };
        for first_view in [None, Some(vec![well("a")]), Some(vec![well("a"), missing])] {
            let mut listing = Listing::from_stored(stored.clone());
            match first_view {
                Some(view) => listing.take_view(view, true),
                None => _ = listing.take_answer(&info("a"), says(well("a"))),
            }
            assert_eq!(serving(&listing), ["a", "b"]);
            assert!(listing.members().unwrap()[1].suspected, "other calls go to the node that has answered");

            listing.take_answer(&certified, Answer::Silence);
            assert_eq!(serving(&listing), ["a"]);
        }
    }

    #[test]
    fn a_rejected_release_stays_withheld_until_its_node_has_restarted() {
        let mut withheld = well("a");
        withheld.offers[0].withheld = true;
        let mut listing = listing_of(vec![with_readiness(&withheld, true)]);
        listing.lose_directory();
        listing.take_answer(&info("a"), says(well("a")));
        assert_eq!(serving(&listing), [""; 0]);

        let restarted = v1::NodeInfo { boot_id: "2".to_owned(), ..info("a") };
        listing.take_answer(&info("a"), says(v1::Member { node: Some(restarted), ..well("a") }));
        assert_eq!(serving(&listing), ["a"]);
    }
}
