//! Sticky sessions: finds out which session a request belongs to, and notes where its reply has come from (decision 19).
//!
//! The [`Home`] of a session is in a cookie of ours. If the session is named by a header or by the program's own cookie, it is in
//! a table instead. The channel and the node do the routing.
//!
//! The home travels as `proto/src/affinity.rs` says. `balance/src/endpoint/affinity.rs` puts its member first, and
//! `balance/src/race/failure.rs` keeps the request there. `node/src/serving/copies/choice.rs` picks its copy.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use wardkeep_config::proxy::{COOKIE, ProxyFile};
use wardkeep_proto::{
    affinity::{self, Affinity, Home},
    headers::AFFINITY,
    protocol::http::message::HttpReply,
    stable_hash::hash,
    sync::Mutex,
};

use super::{
    cookies::{OwnCookie, cookie, set_cookies},
    homes::Homes,
};

/// Only the beginning of a longer value counts for affinity.
const MAX_KEY_BYTES: usize = 512;

/// Where a request has the value of `affinity`.
#[derive(Clone)]
enum KeySource {
    Header(HeaderName),
    Cookie(String),
}

/// What the user has said about sessions, and the homes that are known. Clones share those.
#[derive(Clone, Default)]
pub(super) struct Sessions {
    source: Option<KeySource>,
    is_loose: bool,
    is_sticky: bool,
    pub(super) homes: Arc<Mutex<Homes>>,
}

/// What [`Sessions::begin`] has found in a request.
pub(super) struct Visit {
    home: Option<Home>,
    kind: VisitKind,
}

enum VisitKind {
    OwnCookie(OwnCookie),
    /// `ward` is the hash of its name. `key` is `None` while the program has not set its cookie.
    Keyed {
        ward: u64,
        key: Option<u64>,
    },
}

impl Sessions {
    /// The error says in one line what is wrong.
    pub(super) fn read(file: &ProxyFile) -> Result<Self, String> {
        let source = match file.affinity.as_deref().map(|text| (text, text.strip_prefix(COOKIE))) {
            Some((_, Some(""))) => return Err("affinity names no cookie; write cookie:sessionid".to_owned()),
            Some((_, Some(cookie))) => Some(KeySource::Cookie(cookie.to_owned())),
            // The channel says what is wrong with a name.
            Some((header, None)) => header.parse().ok().map(KeySource::Header),
            None => None,
        };
        if file.loose_affinity && file.affinity.is_none() {
            return Err("loose_affinity needs a header or a cookie; add --affinity".to_owned());
        }
        if file.sticky && file.affinity.is_some() && file.is_http() {
            return Err("sticky and affinity both say where a request goes; use one of the two".to_owned());
        }
        Ok(Self { source, is_loose: file.loose_affinity, is_sticky: file.sticky, homes: Arc::default() })
    }

    /// Says in the headers of its `call` where a request belongs. Returns `None` if its reply needs no [`Self::end`].
    pub(super) fn begin(
        &self,
        ward: &str,
        is_sticky_ward: bool,
        request: &HeaderMap,
        call: &mut HeaderMap,
    ) -> Option<Visit> {
        if self.is_sticky || is_sticky_ward {
            let (cookie, home) = OwnCookie::read(ward, request);
            if home.is_some() {
                Affinity::write_session(call, cookie.user.into(), home);
            }
            return Some(Visit { home, kind: VisitKind::OwnCookie(cookie) });
        }
        let value = match self.source.as_ref()? {
            KeySource::Header(name) => request.get(name).map(HeaderValue::as_bytes),
            KeySource::Cookie(name) => cookie(request, name),
        };
        let value = value.and_then(key_value);
        if self.is_loose {
            call.extend(value.map(|value| (AFFINITY, value)));
            return None;
        }

        let ward = hash(ward.as_bytes());
        let key = value.as_ref().map(|value| table_key(ward, value));
        let home = key.and_then(|key| self.homes.lock().get(key));
        if let Some(value) = value {
            Affinity::write_session(call, value, home);
        }
        Some(Visit { home, kind: VisitKind::Keyed { ward, key } })
    }

    /// The session of a visit now lives at the `home` that has sent this `reply`.
    pub(super) fn end(&self, visit: Visit, home: Home, reply: &mut HeaderMap) {
        let has_moved = visit.home != Some(home);
        match visit.kind {
            VisitKind::OwnCookie(cookie) if has_moved => cookie.set(home, reply),
            VisitKind::OwnCookie(_) => {}
            VisitKind::Keyed { ward, key } => {
                if has_moved && let Some(key) = key {
                    self.homes.lock().insert(key, home);
                }
                if let Some(KeySource::Cookie(name)) = &self.source {
                    for value in set_cookies(reply, name).filter_map(key_value) {
                        self.homes.lock().insert(table_key(ward, &value), home);
                    }
                }
            }
        }
    }
}

/// Where a reply has come from.
pub(super) fn home_of(reply: &HttpReply) -> Option<Home> {
    Some(Home { member: affinity::id(reply.member.as_ref()?), copy: reply.copy.unwrap_or_default() })
}

/// `None` for an empty value, which all users share who have logged out.
fn key_value(value: &[u8]) -> Option<HeaderValue> {
    let value = value.trim_ascii();
    let mut key = HeaderValue::from_bytes(value[..value.len().min(MAX_KEY_BYTES)].trim_ascii()).ok()?;
    key.set_sensitive(true);
    (!key.is_empty()).then_some(key)
}

fn table_key(ward: u64, value: &HeaderValue) -> u64 {
    ward ^ hash(value.as_bytes())
}

#[cfg(test)]
mod tests {
    use http::header;

    use super::*;

    const HERE: Home = Home { member: 1, copy: 2 };
    const THERE: Home = Home { member: 1, copy: 3 };

    fn sessions(keys: &str) -> Sessions {
        Sessions::read(&toml::from_str(keys).unwrap()).unwrap()
    }

    /// Makes a request that `home` answers. Returns its affinity, and the cookies that the visitor gets.
    fn visit(sessions: &Sessions, sent: &str, home: Home, set: &str) -> (Option<Affinity>, Vec<String>) {
        let headers = |name, value: &str| HeaderMap::from_iter([(name, value.parse().unwrap())]);
        let mut call = HeaderMap::new();
        let mut reply = if set.is_empty() { HeaderMap::new() } else { headers(header::SET_COOKIE, set) };
        if let Some(visit) = sessions.begin("shop", false, &headers(header::COOKIE, sent), &mut call) {
            sessions.end(visit, home, &mut reply);
        }
        let cookies = reply.get_all(header::SET_COOKIE).iter().map(|it| it.to_str().unwrap().to_owned());
        (Affinity::read(&call), cookies.collect())
    }

    #[test]
    fn a_session_belongs_to_the_copy_that_has_set_its_cookie_until_another_answers() {
        let sessions = sessions("affinity = 'cookie:sid'");
        assert_eq!(
            visit(&sessions, "sid=", HERE, "sid = a1; Path=/"),
            (None, vec!["sid = a1; Path=/".to_owned()])
        );
        let home = |answering| visit(&sessions, "xsid=b; sid=a1", answering, "").0.unwrap().home();
        assert_eq!([HERE, THERE, THERE].map(home), [HERE, HERE, THERE].map(Some));
    }

    #[test]
    fn our_cookie_is_set_only_when_the_home_changes_and_any_proxy_reads_it() {
        let ask = |sent: &str, home| visit(&sessions("sticky = true"), sent, home, "");
        for sent in ["", "wardkeep-shop=", "wardkeep-shop=12345", "wardkeep-other=00000000000100000002"] {
            let (affinity, set) = ask(sent, HERE);
            assert_eq!((affinity, set.len()), (None, 1), "{sent}");
        }
        let set = ask("", HERE).1.remove(0);
        let cookie = set.split(';').next().unwrap();
        let (affinity, again) = ask(cookie, HERE);
        assert_eq!((affinity.unwrap().home(), again.len()), (Some(HERE), 0));

        let moved = ask(cookie, THERE).1.remove(0);
        let after = ask(moved.split(';').next().unwrap(), THERE).0.unwrap();
        assert_eq!((after.key(), after.home()), (affinity.unwrap().key(), Some(THERE)));
    }

    #[test]
    fn loose_affinity_is_no_session() {
        let sessions = sessions("affinity = 'cookie:sid'\nloose_affinity = true");
        assert_eq!(visit(&sessions, "sid=a", HERE, "").0, Some(Affinity::Cache(hash(b"a"))));
    }
}
