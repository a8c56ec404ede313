//! What the head of a request says about whether it may be sent again. Pure. Each guess errs towards leaving a request alone.

use http::{HeaderMap, Method, header, uri::PathAndQuery};
use percent_encoding::percent_decode_str;

use super::{assets::is_hashed, items, message::HttpRequest, routes::fold};
use crate::{affinity::COOKIE_PREFIX, headers::find_header};

/// A header or a parameter with one of these in its name has a credential.
const CREDENTIALS: [&str; 10] =
    ["auth", "token", "session", "secret", "password", "signature", "jwt", "apikey", "nonce", "ticket"];

/// The same for names that are too short to be looked for inside of others.
const SHORT_CREDENTIALS: [&str; 5] = ["key", "sid", "sig", "code", "user"];

/// Words in the path or the query of a long poll, and the names of its parameters.
const POLL_WORDS: [&str; 7] = ["poll", "polling", "longpoll", "longpolling", "wait", "subscribe", "comet"];
const POLL_PARAMETERS: [&str; 3] = ["sid", "timeout", "watch"];

/// A path with one of these words does something, or has a token that we may not recognise.
const ACTIONS: [&str; 11] = [
    "logout",
    "signout",
    "reset",
    "verify",
    "confirm",
    "activate",
    "unsubscribe",
    "invite",
    "token",
    "magic",
    "delete",
];

/// The address of a login has one of these in it.
const LOGINS: [&str; 12] = [
    "login", "log-in", "logon", "signin", "sign-in", "sign_in", "/sso", "session", "next=", "return",
    "oauth", "authori",
];

/// A shorter word is no token, however it looks.
const MIN_TOKEN_BYTES: usize = 10;

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric())
}

fn has_word(text: &str, wanted: &[&str]) -> bool {
    words(text).any(|word| wanted.iter().any(|it| it.eq_ignore_ascii_case(word)))
}

/// Whether an address has a word that is usual for long polls.
pub fn names_long_poll(address: &str) -> bool {
    has_word(address, &POLL_WORDS)
}

/// Whether a browser is about to show the reply. That is no long poll, however long it takes.
pub fn is_navigation(request: &HeaderMap) -> bool {
    const FETCH_MODE: header::HeaderName = header::HeaderName::from_static("sec-fetch-mode");
    let begins =
        |name, with: &[u8]| find_header(request, &name).is_some_and(|it| it.as_bytes().starts_with(with));
    // Browsers send the first only with TLS.
    begins(FETCH_MODE, b"navigate") || begins(header::ACCEPT, b"text/html,application/xhtml")
}

fn is_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    // Each header is asked about. For so short a text, `str::contains` compares at each position.
    let has =
        |word: &[u8]| name.as_bytes().windows(word.len()).any(|part| part[0] == word[0] && part == word);
    name != "author" && CREDENTIALS.iter().any(|it| has(it.as_bytes())) || has_word(&name, &SHORT_CREDENTIALS)
}

fn is_token(segment: &str) -> bool {
    let is_random = |word: &str| {
        word.len() >= 2 * MIN_TOKEN_BYTES
            || word.len() >= MIN_TOKEN_BYTES && word.contains(|c: char| c.is_ascii_digit())
    };
    let capitals = segment.bytes().filter(u8::is_ascii_uppercase).count();
    words(segment).any(is_random)
        || segment.len() >= MIN_TOKEN_BYTES && capitals > 3
        || segment.contains(['@', ';'])
}

/// Whether an address may be good for one request only, or may count or do something: a login link, a ping, an `unsubscribe`.
pub fn holds_token(path: &str, query: Option<&str>) -> bool {
    let is_encoded_token =
        |text: &str| text.len() >= MIN_TOKEN_BYTES && is_token(&percent_decode_str(text).decode_utf8_lossy());
    let is_secret = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, pair));
        is_credential(name) || is_encoded_token(value) || has_word(value, &ACTIONS)
    };

    if query.is_some_and(|query| query.split('&').any(is_secret)) {
        return true;
    }
    (has_word(path, &ACTIONS) || path.split('/').any(is_encoded_token)) && !is_hashed(path)
}

/// Whether a reply says that caches may give it to others. Asking for it again then does nothing.
pub fn is_cacheable(reply: &HeaderMap) -> bool {
    let mut is_allowed = false;
    for directive in items(reply, &header::CACHE_CONTROL) {
        let directive = String::from_utf8_lossy(directive).to_ascii_lowercase();
        match directive.split_once('=').unwrap_or((&directive, "")) {
            ("no-store" | "no-cache" | "private", _) => return false,
            ("public", _) => is_allowed = true,
            ("max-age" | "s-maxage", seconds) => is_allowed |= seconds.parse::<u64>().is_ok_and(|it| it > 0),
            _ => {}
        }
    }
    is_allowed && !reply.contains_key(header::SET_COOKIE)
}

/// Whether a redirect to this address asks the user to log in.
pub fn is_login(location: &str) -> bool {
    let location = location.to_ascii_lowercase();
    LOGINS.iter().any(|it| location.contains(it)) || has_word(&location, &["auth", "authenticate"])
}

impl HttpRequest {
    /// A `GET` of another target at the same site, by nobody in particular.
    pub fn beside(&self, target: PathAndQuery) -> Self {
        let mut headers = HeaderMap::new();
        for name in ["host", "accept", "x-forwarded-host", "x-forwarded-proto"] {
            // A copy, because the value shares its memory with the cookies.
            if let Some(value) = self.headers.get(name).and_then(|it| it.as_bytes().try_into().ok()) {
                headers.insert(name, value);
            }
        }
        Self::get(target, headers)
    }

    /// Its route, without IDs.
    pub fn route(&self) -> String {
        fold(&self.method, self.path())
    }

    /// Whether it has a query.
    pub fn has_query(&self) -> bool {
        self.target.query().is_some()
    }

    fn has_parameter(&self, is_it: impl Fn(&str) -> bool) -> bool {
        self.target
            .as_str()
            .split(['?', '&'])
            .skip(1)
            .any(|pair| is_it(pair.split('=').next().unwrap_or_default()))
    }

    fn cookies(&self) -> impl Iterator<Item = &[u8]> {
        let all = self.headers.get_all(header::COOKIE).into_iter();
        all.flat_map(|it| it.as_bytes().split(|byte| *byte == b';'))
            .map(<[u8]>::trim_ascii)
            .filter(|it| !it.is_empty())
    }

    /// Whether it has the cookie of our sticky sessions.
    pub fn has_our_cookie(&self) -> bool {
        self.cookies().any(|it| it.starts_with(COOKIE_PREFIX.as_bytes()))
    }

    /// Whether its address may have a credential that is good for only one request.
    pub fn has_token(&self) -> bool {
        holds_token(self.path(), self.target.query())
    }

    /// Whether it has a cookie of the application, or a credential.
    pub fn has_session(&self) -> bool {
        let mut names = self.headers.keys().map(|name| name.as_str());
        self.cookies().any(|it| !it.starts_with(COOKIE_PREFIX.as_bytes()))
            || names.any(|name| name != "user-agent" && !name.starts_with("sec-") && is_credential(name))
            || self.has_token()
    }

    /// Whether it looks like a long poll, or like another request of a connection that is made of those.
    pub fn is_long_poll(&self) -> bool {
        names_long_poll(self.target.as_str())
            || self.has_parameter(|name| has_word(name, &POLL_PARAMETERS))
            || items(&self.headers, &header::HeaderName::from_static("prefer"))
                .any(|it| it.starts_with(b"wait"))
    }

    /// Whether anybody might make this request, at any time.
    pub fn is_public(&self) -> bool {
        self.method == Method::GET && !self.has_query() && !self.has_session() && !self.is_long_poll()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::http::envelope::read_fields;

    fn get(target: &'static str, headers: &'static str) -> HttpRequest {
        HttpRequest::get(PathAndQuery::from_static(target), read_fields(&headers.into()).unwrap())
    }

    #[test]
    fn a_page_is_public_without_a_query_a_credential_or_a_token() {
        let browser = "user-agent:x\nsec-fetch-user:?1\ncookie:wardkeep-shop=00\ncookie:";
        for path in ["/", "/p/oak-chair-with-4-legs", "/polls/17", "/2026/12/31/news.html"] {
            assert!(get(path, browser).is_public(), "{path}");
        }
        for path in [
            "/?page=2",
            "/reset/a1",
            "/s/q8ZfT0aK-mXw7L_B2",
            "/f/0193b1c4-7d2e-7c11-9e0a-3f5d8b2a6c10",
            "/chat/poll",
        ] {
            assert!(!get(path, browser).is_public(), "{path}");
        }
        for headers in ["cookie:wardkeep-shop=00; sid=1", "authorization:x", "x-api-key:x", "remote-user:x"] {
            assert!(!get("/", headers).is_public(), "{headers}");
        }
    }

    #[test]
    fn long_polls_and_logins_are_known_by_their_words() {
        assert!(
            get("/socket.io/?EIO=4&transport=polling", "").is_long_poll()
                && get("/sync?timeout=30", "").is_long_poll()
        );
        assert!(!get("/search?q=timeout", "").is_long_poll());
        assert!(is_login("/users/sign_in") && is_login("https://auth.shop.test/") && !is_login("/authors/"));
    }
}
