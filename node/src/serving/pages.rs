//! What an HTTP ward remembers of its requests, so that a deploy has some to try. It is bounded, and only in memory.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use http::{HeaderMap, Method, header::HOST, uri::PathAndQuery};
use wardkeep_proto::{
    affinity::Affinity,
    headers::CALLER,
    prefix,
    protocol::http::{assets::top_folder, message::HttpRequest, routes::fold},
    stable_hash::hash,
};

/// A deploy asks both releases for each of them, which takes a few seconds.
const MAX_PAGES: usize = 100;

/// A request with more in its path and in the headers that are kept is left out.
const MAX_PAGE_BYTES: usize = 1_024;

/// A busier ward looks at only so many of its requests. Its callers prove a release anyway.
const MAX_LOOKS_PER_SECOND: usize = 100;

/// A reply that takes this long may have waited for news.
pub(crate) const LONG_POLL: Duration = Duration::from_secs(2);

/// Its path then counts as that of a long poll for this long, although it is answered at once while there is news.
const POLL_REMEMBERED_FOR: Duration = Duration::from_mins(10);
const MAX_POLLS: usize = 256;

/// It is no long poll if it gives the same reply at once, so many times in a row. Without news, a long poll would have waited.
const EQUAL_REPLIES: u32 = 3;

/// Most skipped routes that a deploy names.
pub(crate) const MAX_NAMED_ROUTES: usize = 8;

const MAX_ASSET_FOLDERS: usize = 16;

#[derive(Default)]
pub(crate) struct Pages {
    /// Each with its [`family`]. The latest is last.
    public: Vec<(u64, HttpRequest)>,
    /// `/` at the host of the latest success.
    pub(crate) home: Option<HttpRequest>,
    /// The routes of pages that may act for their visitor, so that a deploy does not ask for them.
    pub(crate) left_out: BTreeSet<String>,
    /// The latest is first.
    polls: VecDeque<Poll>,
    second: u64,
    /// The hashes of the requests that have been looked at in that second.
    looked_at: Vec<u64>,
    /// The hashes of the top folders from which it has served assets with a hash in their names.
    asset_folders: Vec<u64>,
}

/// A path that may be a long poll. To shadow that would take messages from its caller.
struct Poll {
    /// Its hash.
    path: u64,
    route: String,
    waited_at: Duration,
    /// The hash of its last quick reply, and how many in a row have had that.
    quick_replies: (u64, u32),
}

/// Who has made a request. See [`is_personal`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Anybody,
    User,
}

/// Why a page may be asked for again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Harmless {
    Unknown,
    Cacheable,
    /// Its path is in `safe`.
    Declared,
}

/// How a deploy names a path that it skips.
pub(crate) fn route_of(path: &str) -> String {
    prefix(&fold(&Method::GET, path), crate::results::MAX_NAME).to_owned()
}

/// Whether a request is that of a certain user. `affinity` and the headers of its `call` are what the proxy has said about it.
pub(crate) fn is_personal(visit: &HttpRequest, affinity: Option<Affinity>, call: &HeaderMap) -> bool {
    let is_keyed = affinity.and_then(Affinity::session).is_some() && !visit.has_our_cookie();
    is_keyed || visit.has_session() || call.contains_key(CALLER)
}

impl Pages {
    /// Whether a request that has succeeded is worth the time to read its headers. Equal ones are read once a second.
    pub(super) fn takes_look(&mut self, request: &HttpRequest, now: Duration) -> bool {
        if std::mem::replace(&mut self.second, now.as_secs()) != now.as_secs() {
            self.looked_at.clear();
        }
        if self.looked_at.len() >= MAX_LOOKS_PER_SECOND {
            return false;
        }
        // A cookie or a credential is one more header.
        let host = request.headers.get(HOST).map_or(0, |host| hash(host.as_bytes()));
        let key = hash(request.target.as_str().as_bytes()) ^ host ^ request.headers.len() as u64;
        // Each reply counts that may show that it is no long poll.
        let is_due = !self.looked_at.contains(&key) || self.is_long_poll(request.path(), now);
        if is_due {
            self.looked_at.push(key);
        }
        is_due
    }

    pub(super) fn succeeded(
        &mut self,
        visit: &HttpRequest,
        sender: Sender,
        harmless: Harmless,
        now: Duration,
    ) {
        let Ok(path) = visit.path().parse() else { return };
        let page = visit.beside(path);
        if page.path().len() + page.headers.values().map(|it| it.len()).sum::<usize>() > MAX_PAGE_BYTES {
            return;
        }
        self.home = Some(page.beside(PathAndQuery::from_static("/")));
        if visit.is_long_poll() || self.is_long_poll(visit.path(), now) {
            return;
        }
        let is_public = sender == Sender::Anybody && visit.is_public();
        let may_act =
            harmless == Harmless::Unknown || harmless == Harmless::Cacheable && sender == Sender::User;
        if may_act
            && (visit.path() != "/" || sender == Sender::User)
            && self.left_out.len() < MAX_NAMED_ROUTES
        {
            self.left_out.insert(route_of(visit.path()));
        }
        if !is_public || may_act && visit.path() != "/" {
            return;
        }

        let is_same =
            |it: &HttpRequest| it.target == page.target && it.headers.get(HOST) == page.headers.get(HOST);
        self.public.retain(|(_, it)| !is_same(it));
        self.public.push((family(page.path()), page));
        if self.public.len() > MAX_PAGES {
            self.forget_one();
        }
    }

    /// Takes the oldest page of the largest family, so that a crawler of one route does not push out all others.
    fn forget_one(&mut self) {
        let mut families = Vec::from_iter(self.public.iter().map(|(family, _)| *family).zip(0..));
        families.sort_unstable();
        let largest = families
            .chunk_by(|a, b| a.0 == b.0)
            .min_by_key(|pages| (std::cmp::Reverse(pages.len()), pages[0].1));
        if let Some(pages) = largest {
            self.public.remove(pages[0].1);
        }
    }

    /// A request for this path has taken as long as a [long poll](LONG_POLL).
    pub(super) fn has_waited(&mut self, path: &str, now: Duration) {
        self.public.retain(|(_, it)| it.path() != path);
        let route = route_of(path);
        let path = hash(path.as_bytes());
        self.polls.retain(|it| it.path != path);
        self.polls.truncate(MAX_POLLS - 1);
        self.polls.push_front(Poll { path, route, waited_at: now, quick_replies: (0, 0) });
    }

    /// A path that may be a long poll has been answered without a wait.
    pub(super) fn answered_at_once(&mut self, path: &str, content: &[u8]) {
        let path = hash(path.as_bytes());
        let content = hash(content);
        if let Some(Poll { quick_replies: (last, count), .. }) =
            self.polls.iter_mut().find(|it| it.path == path)
        {
            *count = if *last == content { *count + 1 } else { 1 };
            *last = content;
        }
        self.polls.retain(|it| it.quick_replies.1 < EQUAL_REPLIES);
    }

    fn polls(&self, now: Duration) -> impl Iterator<Item = &Poll> {
        self.polls.iter().take_while(move |it| now < it.waited_at + POLL_REMEMBERED_FOR)
    }

    pub(super) fn is_long_poll(&self, path: &str, now: Duration) -> bool {
        if self.polls.is_empty() {
            return false;
        }
        let path = hash(path.as_bytes());
        self.polls(now).any(|it| it.path == path)
    }

    pub(super) fn routes_of_long_polls(&self, now: Duration) -> Vec<String> {
        BTreeSet::from_iter(self.polls(now).map(|it| &it.route))
            .into_iter()
            .take(MAX_NAMED_ROUTES)
            .cloned()
            .collect()
    }

    pub(super) fn served_asset(&mut self, path: &str) {
        if self.asset_folders.len() < MAX_ASSET_FOLDERS && !self.has_served_assets_beside(path) {
            self.asset_folders.push(hash(top_folder(path).as_bytes()));
        }
    }

    pub(super) fn has_served_assets(&self) -> bool {
        !self.asset_folders.is_empty()
    }

    pub(crate) fn has_served_assets_beside(&self, path: &str) -> bool {
        self.asset_folders.contains(&hash(top_folder(path).as_bytes()))
    }

    /// The latest of each family, then the second latest of each, and so on. A deploy may not have time for all.
    pub(crate) fn public(&self) -> impl Iterator<Item = &HttpRequest> {
        let mut seen = HashMap::new();
        let mut rank = |family: u64| *seen.entry(family).and_modify(|pages| *pages += 1).or_insert(0);
        let mut ranked = Vec::from_iter(self.public.iter().rev().map(|(family, page)| (rank(*family), page)));
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, page)| page)
    }
}

/// Pages of one family are likely to have the same handler: they have the same route, or are in the same folder.
fn family(path: &str) -> u64 {
    let folder =
        path.trim_end_matches('/').rsplit_once('/').map(|(folder, _)| folder).filter(|it| !it.is_empty());
    let route = folder.map_or_else(|| fold(&Method::GET, path), |folder| fold(&Method::GET, folder) + "/*");
    hash(route.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visit(pages: &mut Pages, path: &str) {
        pages.succeeded(
            &HttpRequest::get(path.parse().unwrap(), HeaderMap::new()),
            Sender::Anybody,
            Harmless::Cacheable,
            Duration::ZERO,
        );
    }

    #[test]
    fn a_crawler_of_one_route_pushes_out_no_other() {
        let mut pages = Pages::default();
        visit(&mut pages, "/about");
        (0..3 * MAX_PAGES).for_each(|number| visit(&mut pages, &format!("/p/{number}")));
        assert_eq!((pages.public().count(), pages.public().nth(1).unwrap().path()), (MAX_PAGES, "/about"));
    }

    #[test]
    fn a_path_that_has_waited_once_is_no_page_even_if_it_answers_at_once() {
        let mut pages = Pages::default();
        visit(&mut pages, "/news");
        pages.has_waited("/news", Duration::ZERO);
        visit(&mut pages, "/news");
        assert_eq!(pages.public().count(), 0);
        assert!(!pages.is_long_poll("/news", POLL_REMEMBERED_FOR));
    }

    #[test]
    fn a_path_that_was_slow_is_a_page_again_if_it_repeats_its_reply_at_once() {
        let mut pages = Pages::default();
        pages.has_waited("/news", Duration::ZERO);
        pages.has_waited("/dashboard", Duration::ZERO);
        for message in 0..10 {
            pages.answered_at_once("/news", &[message]);
            pages.answered_at_once("/dashboard", b"your orders");
        }
        assert_eq!(pages.routes_of_long_polls(Duration::ZERO), ["GET/news"]);
    }
}
