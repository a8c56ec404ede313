//! Stores text that a database would refuse: NUL, and characters that its encoding lacks. Each becomes the control
//! character SUB, its code in hex, and a semicolon. Text is read back as it was written.

use std::{borrow::Cow, collections::BTreeSet, fmt::Write as _};

use futures_util::future::join_all;
use tokio_postgres::{Client, error::SqlState};

const MARK: char = '\u{1a}';

/// The characters beyond ASCII that a database takes.
#[derive(Debug)]
pub(super) enum Alphabet {
    All,
    Only(BTreeSet<char>),
}

impl Alphabet {
    /// Asks the server what each byte stands for, if its `server_encoding` has one byte for a character.
    pub(super) async fn of(client: &Client, encoding: &str) -> Result<Self, tokio_postgres::Error> {
        // SQL_ASCII takes any bytes.
        if ["UTF8", "SQL_ASCII"].contains(&encoding) {
            return Ok(Self::All);
        }
        let ask = async |byte: u8| client.query_typed(&format!("SELECT chr({byte})"), &[]).await;
        let has_longer = encoding.starts_with("EUC") || encoding.starts_with("MULE");
        let mut letters = BTreeSet::new();
        for answer in join_all((0x80..=0xff).filter(|_| !has_longer).map(ask)).await {
            match answer {
                Err(error) if error.code() == Some(&SqlState::UNTRANSLATABLE_CHARACTER) => {}
                answer => {
                    for row in answer? {
                        letters.extend(row.try_get::<_, &str>(0)?.chars());
                    }
                }
            }
        }
        Ok(Self::Only(letters))
    }

    fn has(&self, letter: char) -> bool {
        match self {
            Self::All => true,
            Self::Only(letters) => letter.is_ascii() || letters.contains(&letter),
        }
    }
}

pub(super) fn escape<'a>(text: &'a str, alphabet: &Alphabet) -> Cow<'a, str> {
    let is_refused = |next: char| next == '\0' || next == MARK || !alphabet.has(next);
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
        let latin = Alphabet::Only(['é'].into());
        for alphabet in [&Alphabet::All, &latin].repeat(500) {
            let text: String =
                (0..random.usize(..8)).map(|_| letters[random.usize(..letters.len())]).collect();
            let stored = escape(&text, alphabet).into_owned();
            assert!(stored.chars().all(|next| next != '\0' && alphabet.has(next)));
            assert_eq!(unescape(stored), text);
        }
        assert_eq!(escape("é→", &latin), "é\u{1a}2192;");
        assert_eq!(unescape("older\u{1a}text".into()), "older\u{1a}text");
    }
}
