//! The names of HTTP requests. Pure.
//!
//! [`fold`] takes the IDs out of a path. What is left is still up to the caller, so [`Routes`] gives a route a name of its own
//! only after the program has answered it. All other requests share one name. Behind the proxy, names are therefore few.

use std::{collections::HashMap, time::Duration};

use http::{Method, Uri};

/// Stands for a part of a path that looks like an ID.
pub const ID: &str = "{id}";

/// Stands for any of the many names in a folder.
pub const SLUG: &str = "{slug}";

/// Most routes with a name. A node counts 32 methods of a ward.
const MAX_NAMED: usize = 30;

/// So many routes get a name at their first answer. A program that answers every path would let a scanner take them all.
const NAMED_AT_ONCE: usize = 16;

/// Further routes need so many answers. A scanner asks for each path once or twice.
const ANSWERS_FOR_A_NAME: u64 = 3;

/// Most routes whose answers are counted while they have no name.
const MAX_CANDIDATES: usize = 1_024;

/// Counts are halved at this interval, so that a route that is no longer used makes room.
const HALF_LIFE: Duration = Duration::from_secs(600);

/// The longest path of a call that a node counts by name.
const MAX_PATH_BYTES: usize = 128;

/// Deeper parts of a path are left out.
const MAX_DEPTH: usize = 6;

/// Longer words are IDs or titles.
const MAX_WORD_BYTES: usize = 28;

/// As long as a short hash of git. Shorter words of these letters are English, such as `feed`.
const MIN_HEX_BYTES: usize = 7;

/// A name with one of these endings is that of a page or a script. Other files are data, and often have personal names.
const PAGE_ENDINGS: [&str; 9] = ["html", "htm", "php", "json", "xml", "aspx", "jsp", "cgi", "do"];

/// Whether a part of a path, or a key in JSON, looks like an ID, a token, a date or a title, and not like a name in a program.
pub fn is_id(word: &str) -> bool {
    // Most words are like this, and each request has several.
    if word.len() < MIN_HEX_BYTES && word.bytes().all(|byte| byte.is_ascii_lowercase()) {
        return false;
    }

    let count = |is_one: fn(&u8) -> bool| word.bytes().filter(is_one).count();
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    // `v2`, `oauth2` and `2fa` are names.
    let digits = count(u8::is_ascii_digit);
    let is_numbered = digits > 1 || digits == 1 && !word.bytes().any(|byte| byte.is_ascii_lowercase());
    let is_hex = word.len() >= MIN_HEX_BYTES && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_random = count(u8::is_ascii_uppercase) > 3 && count(u8::is_ascii_lowercase) > 0;
    let is_title = count(|byte| *byte == b'-') > 2 || word.len() > MAX_WORD_BYTES;
    !is_plain || is_numbered || is_hex || is_random || is_title
}

fn fold_segment(segment: &str) -> &str {
    match segment.rsplit_once('.') {
        // Such as `.well-known`.
        Some(("", name)) if !is_id(name) => segment,
        Some((name, ending)) if PAGE_ENDINGS.contains(&ending) => {
            if is_id(name) {
                ID
            } else {
                segment
            }
        }
        Some((name, ending)) if !name.contains(['@', '%']) && ending.len() <= 5 && !is_id(ending) => "{file}",
        _ if is_id(segment) => ID,
        _ => segment,
    }
}

/// The route of a request: `GET/users/{id}`. The path must have no query.
pub fn fold(method: &Method, path: &str) -> String {
    let mut route = String::with_capacity(MAX_PATH_BYTES / 2);
    route.push_str(if is_id(method.as_str()) { "OTHER" } else { method.as_str() });
    for (depth, segment) in path.strip_prefix('/').unwrap_or_default().split('/').enumerate() {
        route.push('/');
        if depth == MAX_DEPTH {
            route.push_str("...");
            break;
        }
        route.push_str(fold_segment(segment));
    }
    route
}

/// Whether this part of a route becomes [`SLUG`] in a folder that has those.
pub fn may_be_slug(part: &str) -> bool {
    !matches!(part, "" | "..." | "{file}" | SLUG)
}

/// Whether two routes are the same, except that the first may have [`SLUG`] in place of names.
pub fn covers(general: &str, route: &str) -> bool {
    let fits = |(general, part)| general == part || general == SLUG && may_be_slug(part);
    general.split('/').count() == route.split('/').count()
        && general.split('/').zip(route.split('/')).all(fits)
}

/// A route as people write it: `GET /users/{id}`.
pub fn display(route: &str) -> String {
    route.replacen('/', " /", 1)
}

/// The pattern for `safe` or `once` that matches the paths of a route: `/users/*`.
pub fn pattern(route: &str) -> String {
    let parts =
        route.split('/').skip(1).map(|part| if part.starts_with('{') || part == "..." { "*" } else { part });
    parts.map(|part| format!("/{part}")).collect()
}

struct Named {
    path: Uri,
    uses: u64,
}

/// The routes of one service that have names.
#[derive(Default)]
pub struct Routes {
    /// The path of all other requests, and the beginning of each path.
    other: Uri,
    named: HashMap<String, Named>,
    /// How often each has been answered.
    candidates: HashMap<String, u64>,
    halved_at: Duration,
}

impl Routes {
    /// `None` if no path can have the name of this service.
    pub fn new(service: &str) -> Option<Self> {
        let other = format!("/{service}/").parse().ok()?;
        Some(Self { other, named: HashMap::new(), candidates: HashMap::new(), halved_at: Duration::ZERO })
    }

    /// The path of the call for a request, and whether that names its route.
    pub fn path(&mut self, route: &str) -> (Uri, bool) {
        let Some(named) = self.named.get_mut(route) else { return (self.other.clone(), false) };
        named.uses += 1;
        (named.path.clone(), true)
    }

    /// The program has answered a request without a name, and not with 4xx.
    pub fn answered(&mut self, route: String, now: Duration) {
        if self.named.contains_key(&route) || self.other.path().len() + route.len() > MAX_PATH_BYTES {
            return;
        }
        self.forget(now);
        let answers = self.candidates.remove(&route).unwrap_or_default() + 1;
        if !self.make_room(answers) {
            self.candidates.insert(route, answers);
        } else if let Ok(path) = format!("{}{route}", self.other).parse() {
            self.named.insert(route, Named { path, uses: answers });
        }
    }

    /// Takes their names from all other routes.
    pub fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.named.retain(|route, _| stays(route));
    }

    fn forget(&mut self, now: Duration) {
        if now.saturating_sub(self.halved_at) >= HALF_LIFE {
            self.halved_at = now;
            self.named.values_mut().for_each(|named| named.uses /= 2);
            self.candidates.clear();
        }
        // The rarest go first.
        for least in 2..=ANSWERS_FOR_A_NAME + 1 {
            if self.candidates.len() >= MAX_CANDIDATES {
                self.candidates.retain(|_, answers| *answers >= least && least <= ANSWERS_FOR_A_NAME);
            }
        }
    }

    /// Whether a route with so many answers gets a name. It takes that of another if it is used far more.
    fn make_room(&mut self, answers: u64) -> bool {
        if self.named.len() < NAMED_AT_ONCE {
            return true;
        }
        if answers < ANSWERS_FOR_A_NAME {
            return false;
        }
        if self.named.len() < MAX_NAMED {
            return true;
        }
        let rarest = self.named.iter().min_by_key(|(_, named)| named.uses);
        let replaced = rarest.filter(|(_, named)| answers >= 2 * named.uses + ANSWERS_FOR_A_NAME);
        let replaced = replaced.map(|(route, _)| route.clone());
        replaced.is_some_and(|route| self.named.remove(&route).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_folded_and_names_stay() {
        for (path, route) in [
            ("/", "GET /"),
            ("*", "GET /"),
            ("/users/7/orders/", "GET /users/{id}/orders/"),
            ("/api/v2/oauth2/2fa/getUserName", "GET /api/v2/oauth2/2fa/getUserName"),
            ("/a/0193b1c4-7d2e-7c11-9e0a-3f5d8b2a6c10/deadbeef", "GET /a/{id}/{id}"),
            ("/reset/kXwQzRbTnMpLsVd/2026-12-29", "GET /reset/{id}/{id}"),
            ("/u/jane@example.com/J%C3%BCrgen/a;jsessionid=x", "GET /u/{id}/{id}/{id}"),
            ("/posts/how-we-lost-our-data", "GET /posts/{id}"),
            ("/static/css/base.css", "GET /static/css/{file}"),
            ("/index.php/17.json/.well-known", "GET /index.php/{id}/.well-known"),
            ("/a/b/c/d/e/f/g/h", "GET /a/b/c/d/e/f/..."),
        ] {
            assert_eq!(display(&fold(&Method::GET, path)), route);
        }
    }

    #[test]
    fn a_scanner_neither_fills_the_table_nor_pushes_out_real_routes() {
        let mut routes = Routes::new("http+web").unwrap();
        let mut ask = |route: String| {
            let (path, is_named) = routes.path(&route);
            if !is_named {
                routes.answered(route, Duration::ZERO);
            }
            path.to_string()
        };
        assert_eq!(ask("GET/early".into()), "/http+web/");
        // The program answers every path.
        for number in 0..20_000 {
            ask(format!("GET/scan{}", number / 2));
            if number % 100 == 0 {
                ask(format!("GET/late{}", number / 100 % 10));
                ask("GET/late".into());
            }
        }
        assert_eq!(ask("GET/early".into()), "/http+web/GET/early");
        assert_eq!(ask("GET/late".into()), "/http+web/GET/late");
        assert!(routes.named.keys().filter(|route| route.contains("scan")).count() < NAMED_AT_ONCE);
        assert!(routes.named.len() <= MAX_NAMED && routes.candidates.len() <= MAX_CANDIDATES);
    }

    #[test]
    fn a_busy_route_takes_the_name_of_one_that_is_no_longer_used() {
        let mut routes = Routes::new("http+web").unwrap();
        for number in 0..3 * MAX_NAMED {
            routes.answered(format!("GET/old{}", number / 3), Duration::ZERO);
        }
        (0..5).for_each(|_| routes.answered("GET/new".into(), Duration::ZERO));
        assert!(routes.path("GET/new").1);
        assert_eq!(routes.named.len(), MAX_NAMED);
    }
}
