//! Stores text that a database would refuse: NUL, and characters that its encoding lacks. Each becomes the control
//! character SUB, its code in hex, and a semicolon. Text is read back as it was written.

use std::{borrow::Cow, fmt::Write as _};

const MARK: char = '\u{1a}';

/// The last character that a database with this `server_encoding` surely takes, with all before it.
pub(super) fn last_character(encoding: &str) -> char {
    match encoding {
        // SQL_ASCII takes any bytes.
        "UTF8" | "SQL_ASCII" => char::MAX,
        "LATIN1" => '\u{ff}',
        _ => '\u{7f}',
    }
}

pub(super) fn escape(text: &str, last: char) -> Cow<'_, str> {
    let is_refused = |next: char| next == '\0' || next == MARK || next > last;
    if !text.contains(is_refused) {
        return text.into();
    }
    let mut escaped = String::new();
    for next in text.chars() {
        // Writing to a string cannot fail.
        let _ = if is_refused(next) {
            write!(escaped, "{MARK}{:x};", u32::from(next))
        } else {
            escaped.write_char(next)
        };
    }
    escaped.into()
}

pub(super) fn unescape(text: String) -> String {
    let Some((first, rest)) = text.split_once(MARK) else { return text };
    let mut plain = first.to_owned();
    for part in rest.split(MARK) {
        let code =
            part.split_once(';').and_then(|(hex, rest)| Some((u32::from_str_radix(hex, 16).ok()?, rest)));
        let (next, rest) =
            code.and_then(|(code, rest)| Some((char::from_u32(code)?, rest))).unwrap_or((MARK, part));
        plain.push(next);
        plain.push_str(rest);
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_comes_back_and_only_what_is_refused_changes() {
        let (mut random, letters) =
            (fastrand::Rng::with_seed(1), ['\0', MARK, ';', '0', 'a', 'é', '→', '😀']);
        for encoding in ["UTF8", "LATIN1", "WIN1251"].repeat(500) {
            let text: String =
                (0..random.usize(..8)).map(|_| letters[random.usize(..letters.len())]).collect();
            let stored = escape(&text, last_character(encoding)).into_owned();
            assert!(stored.chars().all(|next| next != '\0' && next <= last_character(encoding)));
            assert_eq!(unescape(stored), text);
        }
        assert_eq!(escape("é→", last_character("LATIN1")), "é\u{1a}2192;");
        assert_eq!(unescape("older\u{1a}text".into()), "older\u{1a}text");
    }
}
