//! The requests with which a node tries an HTTP release by itself: those of the operator's file, or else the site's public pages.
//!
//! They go to both releases, one at a time and round after round. That shows a release that fails now and then, or is slower.

use std::{sync::Arc, time::Duration};

use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, header, request::Parts, uri::PathAndQuery};
use tokio::time::{Instant, sleep};
use wardkeep_proto::{
    headers,
    protocol::http::{envelope::read_fields, is_excepted, message::HttpRequest, routes::Routes, service},
    v1::SuppliedRequest,
};

use super::{
    Mode, Tap,
    ask::{Asked, Shadowed, key_of},
    compare::{Origin, Sample},
    http_messages,
    shadow::{is_busy, is_comparable},
};
use crate::{serving::Copies, ward::Rules};

/// Time between two requests. Once each has been made and there have been enough, the long one keeps the load small.
const PAUSE: Duration = Duration::from_millis(10);
const LONG_PAUSE: Duration = Duration::from_millis(200);
const ENOUGH_CALLS: u64 = 300;

/// A deploy waits so long for a round of public pages. It always waits for those of a file.
const ROUND_TIME: Duration = Duration::from_secs(15);

/// Redirects and new visits add no pages beyond so many.
const MAX_PAGES: usize = 200;

/// A page that takes the candidate twice as long, and this much more, is asked for again at once.
const SLOW_MARGIN: Duration = Duration::from_millis(10);

/// So often at most. That many slow calls are beyond chance.
const SLOW_REPEATS: usize = 14;

struct Page {
    visit: HttpRequest,
    origin: Origin,
    /// It has nothing more to show: it is a stream, or neither release has it.
    is_done: bool,
}

struct Rounds {
    tap: Arc<Tap>,
    /// That of each call.
    head: Parts,
    routes: Routes,
    pages: Vec<Page>,
    calls: u64,
}

/// The future ends with the shadow stage.
pub(crate) fn begin(tap: Arc<Tap>, supplied: Vec<SuppliedRequest>) -> impl Future<Output = ()> {
    let rounds = Rounds::new(tap);
    async {
        if let Some(rounds) = rounds {
            rounds.run(supplied).await;
        }
    }
}

/// `/` at the host that visitors use, or else at the one that the ward names.
pub(super) fn home(pool: &Copies, rules: &Rules, probe: Option<&Uri>) -> HttpRequest {
    let of_ward = rules.hosts.iter().find(|it| !it.starts_with('*')).map(String::as_str);
    let host = probe.and_then(Uri::host).or(of_ward).unwrap_or("localhost");
    let scheme = probe.and_then(Uri::scheme_str).unwrap_or("http");
    let mut headers = HeaderMap::new();
    for (name, value) in [("host", host), ("x-forwarded-proto", scheme)] {
        if let Ok(value) = value.parse() {
            headers.insert(name, value);
        }
    }

    let visited = pool.pages.lock().home.clone();
    let mut home = visited.unwrap_or_else(|| HttpRequest::get(PathAndQuery::from_static("/"), headers));
    home.headers.insert(header::ACCEPT, HeaderValue::from_static("text/html,*/*"));
    home.headers.remove("x-forwarded-host");
    home
}

/// The pages that are known to do nothing.
pub(super) fn public_pages(pool: &Copies, home: HttpRequest, probe: Option<&Uri>) -> Vec<HttpRequest> {
    let probe = probe.and_then(Uri::path_and_query).map(|it| home.beside(it.clone()));
    [home].into_iter().chain(probe).chain(pool.pages.lock().public().cloned()).collect()
}

pub(super) fn read_supplied(request: SuppliedRequest, home: &HttpRequest) -> Option<HttpRequest> {
    let headers = read_fields(&request.headers.into()).ok()?;
    let mut visit = HttpRequest::get(request.target.parse().ok()?, headers);
    visit.method = request.method.parse().ok()?;
    for (name, value) in &home.headers {
        visit.headers.entry(name).or_insert_with(|| value.clone());
    }
    Some(visit)
}

impl Rounds {
    fn new(tap: Arc<Tap>) -> Option<Self> {
        let mut routes = Routes::new(&service(&tap.sides.old.ward))?;
        let call = Request::post(routes.path("").0).header(headers::SHADOW, "1");
        let (head, ()) = call.body(()).ok()?.into_parts();
        tap.state.lock().coverage.is_incomplete = true;
        Some(Self { tap, head, routes, pages: Vec::new(), calls: 0 })
    }

    fn home(&self) -> HttpRequest {
        let sides = &self.tap.sides;
        home(&sides.pool, &sides.old.record.rules.load(), sides.probe.as_ref())
    }

    fn add(&mut self, mut visit: HttpRequest) {
        visit.headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("wardkeep-deploy"));
        if !is_excepted(&self.tap.sides.old.record.rules.load().once, visit.path()) {
            self.pages.push(Page { visit, origin: Origin::NodeFirst, is_done: false });
        }
    }

    fn add_if_new(&mut self, visit: HttpRequest) {
        let is_same =
            |page: &Page| page.visit.target == visit.target && key_of(&page.visit) == key_of(&visit);
        if self.pages.len() < MAX_PAGES && !self.pages.iter().any(is_same) {
            self.add(visit);
        }
    }

    fn add_public_pages(&mut self) {
        let sides = &self.tap.sides;
        for visit in public_pages(&sides.pool, self.home(), sides.probe.as_ref()) {
            self.add_if_new(visit);
        }
    }

    async fn run(mut self, supplied: Vec<SuppliedRequest>) {
        let uses_public_pages = supplied.is_empty();
        let home = self.home();
        for visit in supplied.into_iter().filter_map(|request| read_supplied(request, &home)) {
            self.add(visit);
        }
        while self.pause().await {
            if uses_public_pages {
                self.add_public_pages();
            }
            let is_warm = Instant::now() >= self.tap.sides.warm_at;
            let mut index = 0;
            while index < self.pages.len() {
                // The calls of the warm-up are not timed, so the round that counts begins after it.
                if !is_warm && Instant::now() >= self.tap.sides.warm_at {
                    break;
                }
                self.try_page(index).await;
                index += 1;
                if uses_public_pages && self.tap.sides.warm_at.elapsed() > ROUND_TIME {
                    self.tap.state.lock().coverage.is_incomplete = false;
                }
            }
            if is_warm {
                self.tap.state.lock().coverage.is_incomplete = false;
            } else {
                sleep(LONG_PAUSE).await;
            }
        }
    }

    /// Waits until the next request is due. Returns whether the shadow stage goes on.
    async fn pause(&self) -> bool {
        let has_enough = {
            let state = self.tap.state.lock();
            !state.coverage.is_incomplete && self.calls + state.shadowable_calls >= ENOUGH_CALLS
        };
        sleep(if has_enough { LONG_PAUSE } else { PAUSE }).await;

        let is_shadowing = || self.tap.state.lock().mode == Mode::Shadow;
        while is_shadowing() && self.tap.sides.old.current.load().as_deref().is_some_and(is_busy) {
            sleep(LONG_PAUSE).await;
        }
        is_shadowing()
    }

    /// Repeats the request while the candidate has mostly been slow. One hiccup of the old release must not end that.
    async fn try_page(&mut self, index: usize) {
        let mut more_often_slow = 0;
        for _ in 0..SLOW_REPEATS {
            let page = &self.pages[index];
            let is_limited = page.origin == Origin::NodeAgain && self.tap.state.lock().is_rate_limited;
            if page.is_done || is_limited || !self.pause().await {
                return;
            }
            more_often_slow += if self.compare(index).await { 1 } else { -1 };
            if more_often_slow <= 0 {
                return;
            }
        }
    }

    /// Sends one request to both releases. Returns whether the candidate was so slow that it should be asked again.
    async fn compare(&mut self, index: usize) -> bool {
        let tap = self.tap.clone();
        let _turn = tap.turn.write().await;
        let visit = self.pages[index].visit.clone();
        let is_private = visit.has_query() || visit.has_session();
        let mut request = Shadowed::of_http(self.head.clone(), visit.clone());
        // A copy that serves gets such a request once.
        request.avoids_copies = is_private && self.pages[index].origin == Origin::NodeAgain;
        self.calls += 1;
        let Some(old) = tap.ask(Asked::Old(2 * self.calls as usize + 1), &request).await else {
            return false;
        };
        request.avoids_copies = is_private;
        if !is_comparable(&old) {
            tap.state.lock().is_rate_limited |= old.http_status() == Some(StatusCode::TOO_MANY_REQUESTS);
            self.pages[index].is_done = true;
            return false;
        }

        let route = visit.route();
        let origin = std::mem::replace(&mut self.pages[index].origin, Origin::NodeAgain);
        if origin == Origin::NodeFirst {
            self.routes.answered(route.clone(), Duration::ZERO);
        }
        let method = self.routes.path(&route).0.path().to_owned();
        let sample = Sample {
            method,
            origin,
            may_need_its_copy: visit.has_session() && tap.sides.copies == 1,
            ..Sample::new(request, old)
        };
        let Some(new) = tap.compare(&sample).await else { return origin == Origin::NodeFirst };

        let do_both_fail = !sample.old.is_answer() && !new.is_answer();
        if do_both_fail && tap.sides.pool.pages.lock().public().any(|it| key_of(it) == key_of(&visit)) {
            tap.confirm_lost_page(&sample).await;
        }
        // Further failures of the old release would count against its copies.
        let is_error = new.http_status().is_some_and(|it| it.is_client_error());
        self.pages[index].is_done = !sample.old.is_answer() || is_error && new.status == sample.old.status;
        if !new.is_http_success()
            && let Some(target) = http_messages::links(&new, &visit).and_then(|it| it.redirect)
            && let Ok(path) = target.split('?').next().unwrap_or_default().parse()
        {
            let next = visit.beside(path);
            if next.is_public() {
                self.add_if_new(next);
            }
        }
        new.took > 2 * sample.old.took + SLOW_MARGIN
    }
}
