//! Tells the causes of a program's failures apart. A program has no [`Kind`](crate::Kind) and no source location, so
//! all that differs between two exceptions of one method is the message.

use crate::{
    convert::prefix,
    error::{Code, Error, decode::STATUS_DOMAIN, hash::group_hash_with},
};

/// Only the beginning of a message is read.
const MAX_BYTES: usize = 1_024;

/// A word of so many letters from `a` to `f` may be a hex number.
const MIN_HEX_LEN: usize = 4;

impl Error {
    /// For an HTTP request whose route has no name yet: gives the error the group that it would have with the name. `admits` gets
    /// the path of its call. It has to bound the number of routes, because callers choose them.
    #[doc(hidden)]
    #[must_use]
    pub fn grouped_by_route(mut self, route: &str, admits: impl FnOnce(&str) -> bool) -> Self {
        let site = self.0.record.hops.last_mut().and_then(|hop| hop.sites.first_mut());
        if let Some(site) = site
            && admits(&site.file)
        {
            site.file.push_str(route);
            self.rehash();
        }
        self
    }

    /// For a status that a program has sent: makes the words of its message part of the group hash, if neither its
    /// code nor its details say what has happened. `admits` gets the old hash and the new one. It has to bound the
    /// number of groups, because a message may contain names that look like words.
    #[doc(hidden)]
    #[must_use]
    pub fn grouped_by_cause(mut self, admits: impl FnOnce(&str, &str) -> bool) -> Self {
        let says_nothing = matches!(self.code(), Code::Unknown | Code::Internal | Code::DataLoss)
            && self.domain() == STATUS_DOMAIN
            && self.reason() == self.code().name();
        let cause = if says_nothing { words(self.what()).join(" ") } else { String::new() };
        if !cause.is_empty() {
            let hash = group_hash_with(&self.0.record, Some(&cause));
            if admits(self.group_hash(), &hash) {
                self.0.record.group_hash = hash;
            }
        }
        self
    }
}

/// The words in the first line of a message, without the values among them.
fn words(message: &str) -> Vec<&str> {
    let (mut rest, mut words) =
        (prefix(message, MAX_BYTES).trim_start().lines().next().unwrap_or_default(), Vec::new());
    while !rest.is_empty() {
        // Python names the type of an exception in quotes.
        rest = rest.strip_prefix("<class '").unwrap_or(rest);
        if let Some(after) = after_value(rest) {
            rest = after;
            continue;
        }
        let end = rest.char_indices().find(|(_, c)| c.is_whitespace() || "(=\"`[{".contains(*c));
        let (token, after) = rest.split_at(end.map_or(rest.len(), |(at, _)| at));
        words.extend(word(token));
        rest = match after.strip_prefix('=') {
            Some(value) => {
                after_value(value).unwrap_or_else(|| value.trim_start_matches(|c: char| !c.is_whitespace()))
            }
            None => after.trim_start_matches(|c: char| c.is_whitespace() || c == '('),
        };
    }
    words
}

/// If the text begins with something in quotes, brackets or braces: what follows it.
fn after_value(text: &str) -> Option<&str> {
    let open = text.chars().next()?;
    let close = match open {
        '\'' | '"' | '`' => open,
        '[' => ']',
        '{' => '}',
        _ => return None,
    };
    let (mut depth, mut chars) = (1, text.char_indices().skip(1));
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => _ = chars.next(),
            // An apostrophe, as in 'O'Brien'.
            '\'' if text[at + 1..].starts_with(char::is_alphanumeric) => {}
            _ if c == close && depth == 1 => return Some(&text[at + 1..]),
            _ if c == close => depth -= 1,
            _ if c == open => depth += 1,
            _ => {}
        }
    }
    Some("")
}

/// The word in a token. `None` if the token is a number, an ID, an address or a path.
fn word(token: &str) -> Option<&str> {
    let token = token.trim_matches(|c: char| !c.is_alphanumeric() && c != '/');
    // The type of an exception, such as `psycopg2.OperationalError` or `Http2Exception`.
    let name = token.rsplit('.').next().unwrap_or_default();
    if (name.ends_with("Error") || name.ends_with("Exception")) && name.chars().all(char::is_alphanumeric) {
        return Some(name);
    }
    let is_hex = token.len() >= MIN_HEX_LEN && token.chars().all(|c| c.is_ascii_hexdigit());
    let is_word = token.chars().all(|c| c.is_alphabetic() || matches!(c, '_' | '-' | '\''));
    (is_word && !is_hex && !token.is_empty()).then_some(token)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tonic::Status;
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;

    fn group(status: &Status) -> String {
        Error::from_status(status).grouped_by_cause(|_, _| true).group_hash().to_owned()
    }

    #[test]
    fn messages_share_a_group_if_only_their_values_differ() {
        let causes = [
            ["Exception calling application: 'user'", "Exception calling application: \"it's gone\""],
            ["Exception calling application: disk full", "Exception calling application: disk full\nat x"],
            ["Unexpected <class 'KeyError'>: 'user'", "Unexpected <class 'KeyError'>: 7"],
            [
                "Unexpected <class 'psycopg2.DataError'>: 'a'",
                "Unexpected <class 'psycopg2.DataError'>: 'b c'",
            ],
            ["[Errno 2] No such file: '/a/b'", "[Errno 2] No such file: 'O'Brien \\' x'"],
            ["[Errno 28] No space left: 'a'", "[Errno 28] No space left: 'b'"],
            ["dial tcp 10.0.0.7:5432: connection refused", "dial tcp [::1]:80: connection refused"],
            ["dial tcp db.internal:5432: i/o timeout", "dial tcp cache.example.com:1: i/o timeout"],
            ["open /tmp/a: permission denied", "open data/b.txt: permission denied"],
            ["index out of range [5] with length 3", "index out of range [-1] with length 10"],
            ["order 0198f3a2-1b4c-7aaa-8bbb-000000004711 is stale", "order deadbeef is stale"],
            ["<Pool object at 0x7f3a> is closed after 1.5s", "<Pool object at 0xffff> is closed after 20ms"],
            ["cannot mail a@b.org: user=ann why=\"a b\"", "cannot mail c@d.org: user=bob why=none"],
            ["bad row {'a': {'b': 1}, 'c': x} in Row('ann')", "bad row {} in Row('bob', 3)"],
            [
                "java.lang.NullPointerException: \"a\" is null",
                "java.lang.NullPointerException: \"b\" is null",
            ],
            [
                "java.lang.IllegalStateException: \"a\" is null",
                "java.lang.IllegalStateException: \"b\" is null",
            ],
            ["can't parse 'abc", "can't parse “7”"],
            ["磁盘已满 1", "磁盘已满 2"],
        ];
        let mut groups = BTreeSet::new();
        for [one, other] in causes {
            assert_eq!(words(one), words(other));
            assert_eq!(group(&Status::unknown(one)), group(&Status::unknown(other)));
            assert!(groups.insert(group(&Status::unknown(one))), "{one}");
        }
    }

    #[test]
    fn a_status_keeps_its_group_if_its_code_or_details_name_the_cause_or_it_has_no_words() {
        let info = ErrorDetails::with_error_info("POOL_BROKEN", "", []);
        let with_reason = Status::with_error_details(tonic::Code::Internal, "the pool of ann", info);
        for status in
            [Status::not_found("no user ann"), with_reason, Status::unknown(""), Status::internal("17")]
        {
            assert_eq!(group(&status), Error::from_status(&status).group_hash(), "{status}");
        }
    }

    #[test]
    fn any_message_can_be_read() {
        let parts = ["", "'", "\"", "\\", "=", "(", "[", "}", "é", " ", "\u{2003}", "<class '"];
        for n in 0..parts.len().pow(4) {
            let message: String = (0..4).map(|i| parts[n / parts.len().pow(i) % parts.len()]).collect();
            assert!(words(&message).iter().all(|word| !word.is_empty()));
        }
    }
}
