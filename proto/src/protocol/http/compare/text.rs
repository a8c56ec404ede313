//! Compares text by its lines, which are named by their numbers. Tokens, nonces, dates and times of day are left out.

use std::collections::{BTreeSet, HashMap};

use crate::{
    fields::{SHAPE, values::is_other_size},
    protocol::http::assets::without_hashes,
};

pub(super) const TEXT: &str = "@text";

/// If more lines differ, the text differs as a whole.
const MAX_LINES: usize = 12;

/// A word of so many letters and digits is a token. With letters alone, it needs twice as many.
const TOKEN_BYTES: usize = 16;

/// What stands in front of a nonce or the digest of a script, in HTML and in a content security policy.
const BEFORE_NONCE: [&str; 6] = ["nonce=\"", "nonce='", "'nonce-", "sha256-", "sha384-", "sha512-"];

/// What stands in front of a CSRF token, in a hidden field or a `meta` element, and the length of 128 bits in base64.
const BEFORE_CSRF_TOKEN: [&str; 2] = ["value=\"", "content=\""];
const CSRF_TOKEN_BYTES: usize = 22;

/// `9` stands for a digit, and `f` for a hex digit. Further digits that follow are part of it.
const FORMS: [&str; 5] =
    ["ffffffff-ffff-ffff-ffff-ffffffffffff", "9999-99-99T99:99", "9999-99-99", "99:99", "9:99"];

pub(super) fn differences(one: &[u8], other: &[u8]) -> BTreeSet<String> {
    let [one, other] = [one, other].map(|text| without_noise(&String::from_utf8_lossy(text)));
    let pairs = (1..).zip(one.lines().zip(other.lines()));
    let differing = Vec::from_iter(pairs.filter(|(_, (one, other))| one != other));
    let mut found = BTreeSet::new();
    if one.lines().count() != other.lines().count() || differing.len() > MAX_LINES {
        found.insert(TEXT.to_owned());
        if is_other_size(one.len(), other.len()) {
            found.insert(format!("{TEXT}{SHAPE}"));
        }
        return found;
    }
    // A line with a counter in it is noise, but its other words still count.
    let words = |line: &str| {
        let all = line.split(|c: char| !c.is_alphanumeric());
        all.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect::<String>()
    };
    for (number, (one, other)) in differing {
        found.insert(format!("{TEXT}.line{number}"));
        if words(one) != words(other) {
            found.insert(format!("{TEXT}.line{number}{SHAPE}"));
        }
    }
    found
}

/// How many lines were changed, added or removed.
pub(super) fn changed_lines(one: &str, other: &str) -> usize {
    let mut surplus = HashMap::<&str, isize>::new();
    one.lines().for_each(|line| *surplus.entry(line).or_default() += 1);
    other.lines().for_each(|line| *surplus.entry(line).or_default() -= 1);
    let removed: isize = surplus.values().filter(|count| **count > 0).sum();
    let added: isize = surplus.values().filter(|count| **count < 0).sum();
    removed.max(-added).unsigned_abs()
}

/// The text with `*` in place of each token, nonce, date, time of day and hash of an asset.
pub(super) fn without_noise(text: &str) -> String {
    let text = without_hashes(text);
    let mut kept = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(first) = rest.chars().next() {
        let word = rest.bytes().take_while(u8::is_ascii_alphanumeric).count();
        let noise = noise_at(&kept, rest, word);
        let (piece, after) = rest.split_at(noise.unwrap_or(word.max(first.len_utf8())));
        kept.push_str(if noise.is_some() { "*" } else { piece });
        rest = after;
    }
    kept
}

/// The length of the noise with which `rest` begins. Its first `word` bytes are letters and digits.
fn noise_at(before: &str, rest: &str, word: usize) -> Option<usize> {
    if BEFORE_NONCE.iter().any(|text| before.ends_with(text)) {
        return Some(base64_length(rest)).filter(|length| *length > 0);
    }
    if BEFORE_CSRF_TOKEN.iter().any(|text| before.ends_with(text)) {
        let (value, after) = rest.split_at(base64_length(rest));
        let has_both_cases = value.contains(char::is_uppercase) && value.contains(char::is_lowercase);
        if value.len() >= CSRF_TOKEN_BYTES && has_both_cases && after.starts_with('"') {
            return Some(value.len());
        }
    }
    if word == 0 {
        return None;
    }
    if let Some(form) = FORMS.iter().find(|form| has_form(rest, form)) {
        let after = &rest.as_bytes()[form.len()..];
        let more = after.windows(2).take_while(|pair| {
            pair[0].is_ascii_digit() || b":.".contains(&pair[0]) && pair[1].is_ascii_digit()
        });
        let more = more.count();
        let ends_with_digit = more + 1 == after.len() && after[more].is_ascii_digit();
        return Some(form.len() + more + usize::from(ends_with_digit));
    }
    let digits = rest[..word].bytes().filter(u8::is_ascii_digit).count();
    let is_token = word >= TOKEN_BYTES && digits > 0 && digits < word || word >= 2 * TOKEN_BYTES;
    is_token.then_some(word)
}

fn base64_length(text: &str) -> usize {
    text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+/=-_".contains(byte)).count()
}

fn has_form(text: &str, form: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| match wanted {
        b'9' => byte.is_ascii_digit(),
        b'f' => byte.is_ascii_hexdigit(),
        _ => byte == wanted,
    };
    text.len() >= form.len() && text.bytes().zip(form.bytes()).all(fits)
}
