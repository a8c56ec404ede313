//! Reads cookies, and sets that of a sticky session (decision 19).
//!
//! Browsers send a host's cookies to all its ports, and two projects may have wards of one name. So a site at a port of its own has a
//! cookie with that port in its name. It reads the plain one, too, but never changes it.

use http::{HeaderMap, HeaderValue, header};
use wardkeep_proto::{
    affinity::{COOKIE_PREFIX, Home},
    protocol::http::{FORWARDED_HOST, FORWARDED_PROTO, has_item, items},
};

/// Our cookie begins with so many random hex digits. They tell the users of a copy apart, and are too few to track one.
const USER_DIGITS: usize = 4;

/// It outlasts the browser, as a login may.
const ATTRIBUTES: &str = "Path=/; Max-Age=31536000; HttpOnly";

/// Lets it arrive also in a frame, or after a login at another site. Browsers accept that only with TLS.
const CROSS_SITE_ATTRIBUTES: &str = "; Secure; SameSite=None";

/// Caches keep these without being asked to, and no session begins with one.
const STATIC_TYPES: [&str; 7] =
    ["text/css", "text/javascript", "application/javascript", "image/", "font/", "audio/", "video/"];

/// What is needed to set the cookie of one visitor.
pub(super) struct OwnCookie {
    names: Vec<String>,
    pub(super) user: u16,
    has_tls: bool,
}

impl OwnCookie {
    /// Also returns the home of the visitor, if it has one.
    pub(super) fn read(ward: &str, request: &HeaderMap) -> (Self, Option<Home>) {
        let plain = format!("{COOKIE_PREFIX}{ward}");
        let in_plain = parse(request, &plain);
        let with_port = port(request).map(|port| format!("{plain}.{port}"));
        let known = with_port.as_ref().and_then(|name| parse(request, name)).or(in_plain);

        let names = match with_port {
            Some(name) if in_plain.is_some() => vec![name],
            // Another proxy of this site may have another port.
            Some(name) => vec![plain, name],
            None => vec![plain],
        };
        let user = known.map_or_else(|| fastrand::u16(..), |(user, _)| user);
        let has_tls = request.get(FORWARDED_PROTO).is_some_and(|scheme| scheme == "https");
        (Self { names, user, has_tls }, known.map(|(_, home)| home))
    }

    /// A shared cache would hand the cookie to other visitors, or stop caching (RFC 9111, section 7.3). So a reply that is
    /// meant for such a cache gets none, and one that gets it becomes private.
    pub(super) fn set(self, home: Home, reply: &mut HeaderMap) {
        if is_for_shared_caches(reply) {
            return;
        }
        make_private(reply);

        let Self { names, user, has_tls } = self;
        let more = if has_tls { CROSS_SITE_ATTRIBUTES } else { "" };
        for name in names {
            if let Ok(cookie) = format!("{name}={user:0USER_DIGITS$x}{home}; {ATTRIBUTES}{more}").parse() {
                reply.append(header::SET_COOKIE, cookie);
            }
        }
    }
}

fn parse(request: &HeaderMap, name: &str) -> Option<(u16, Home)> {
    let (user, home) = cookie(request, name)?.split_at_checked(USER_DIGITS)?;
    Some((u16::from_str_radix(str::from_utf8(user).ok()?, 16).ok()?, Home::parse(home)?))
}

/// The port in the address that the visitor has used.
fn port(request: &HeaderMap) -> Option<u16> {
    let host = request.get(FORWARDED_HOST).or_else(|| request.get(header::HOST))?;
    host.to_str().ok()?.rsplit_once(':')?.1.parse().ok()
}

fn is_private(reply: &HeaderMap) -> bool {
    has_item(reply, &header::CACHE_CONTROL, "private") || has_item(reply, &header::CACHE_CONTROL, "no-store")
}

fn is_for_shared_caches(reply: &HeaderMap) -> bool {
    let has = |directive| has_item(reply, &header::CACHE_CONTROL, directive);
    if is_private(reply) || has("no-cache") || reply.contains_key(header::SET_COOKIE) {
        return false;
    }
    let seconds = |name| {
        let value = items(reply, &header::CACHE_CONTROL).find_map(|it| value_if_named(it, name))?;
        str::from_utf8(value).ok()?.parse::<u64>().ok()
    };
    let kind = reply.get(header::CONTENT_TYPE).map_or_default(HeaderValue::as_bytes);
    match seconds("s-maxage").or_else(|| seconds("max-age")) {
        Some(lifetime) => lifetime > 0,
        None => has("public") || STATIC_TYPES.iter().any(|it| kind.starts_with(it.as_bytes())),
    }
}

fn make_private(reply: &mut HeaderMap) {
    if is_private(reply) {
        return;
    }
    let stays = |it: &&[u8]| !it.eq_ignore_ascii_case(b"public") && value_if_named(it, "s-maxage").is_none();
    let mut directives = Vec::from_iter(items(reply, &header::CACHE_CONTROL).filter(stays));
    directives.push(b"private");
    if let Ok(value) = HeaderValue::from_bytes(&directives.join(&b", "[..])) {
        reply.insert(header::CACHE_CONTROL, value);
    }
}

fn value_if_named<'a>(pair: &'a [u8], name: &str) -> Option<&'a [u8]> {
    pair.trim_ascii().strip_prefix(name.as_bytes())?.trim_ascii_start().strip_prefix(b"=")
}

pub(super) fn cookie<'a>(request: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let headers = request.get_all(header::COOKIE).into_iter();
    headers
        .flat_map(|all| all.as_bytes().split(|byte| *byte == b';'))
        .find_map(|pair| value_if_named(pair, name))
}

pub(super) fn set_cookies<'a>(reply: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let headers = reply.get_all(header::SET_COOKIE).into_iter();
    headers
        .filter_map(move |header| value_if_named(header.as_bytes().split(|byte| *byte == b';').next()?, name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn headers(lines: &str) -> HeaderMap {
        let fields = lines.lines().map(|line| line.split_once(": ").unwrap());
        fields.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    /// Returns its `Cache-Control` if it gets the cookie.
    fn first_reply(lines: &str) -> Option<HeaderValue> {
        let mut reply = headers(lines);
        OwnCookie::read("web", &HeaderMap::new()).0.set(Home { member: 1, copy: 1 }, &mut reply);
        assert!(set_cookies(&reply, "wardkeep-web").count() == 1 || reply == headers(lines));
        set_cookies(&reply, "wardkeep-web").next().map(|_| reply[header::CACHE_CONTROL].clone())
    }

    #[test]
    fn a_reply_for_shared_caches_stays_as_it_is() {
        for lines in
            ["cache-control: max-age=60", "cache-control: max-age=0, s-maxage=9", "content-type: text/css"]
        {
            assert_eq!(first_reply(lines), None, "{lines}");
        }
    }

    #[test]
    fn a_reply_with_our_cookie_is_private() {
        for (lines, expected) in [
            ("", "private"),
            ("cache-control: public, max-age=0", "max-age=0, private"),
            ("cache-control: no-store\ncontent-type: image/png", "no-store"),
            ("cache-control: s-maxage=60\nset-cookie: sid=1", "private"),
        ] {
            assert_eq!(first_reply(lines).unwrap(), expected);
        }
    }

    #[test]
    fn projects_at_the_ports_of_one_host_keep_their_own_homes() {
        let mut jar = BTreeMap::<String, String>::new();
        for round in 0..2 {
            for (copy, host) in (1..).zip(["h:8080", "h", "h:8081"]) {
                let sent = String::from_iter(jar.iter().map(|(name, value)| format!("{name}={value};")));
                let (cookie, known) =
                    OwnCookie::read("web", &headers(&format!("host: {host}\ncookie: {sent}")));
                let home = Home { member: 1, copy };
                assert_eq!(known == Some(home), round > 0, "{host}");

                let mut reply = HeaderMap::new();
                cookie.set(home, &mut reply);
                for set in reply.get_all(header::SET_COOKIE) {
                    let (name, value) =
                        set.to_str().unwrap().split(';').next().unwrap().split_once('=').unwrap();
                    jar.insert(name.to_owned(), value.to_owned());
                }
            }
        }
    }
}
