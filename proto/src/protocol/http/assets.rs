//! Scripts, styles and other files whose names have a hash, so that each release has its own. Pure.

use std::ops::Range;

const CODE: [&str; 5] = ["js", "mjs", "css", "wasm", "map"];
const MEDIA: [&str; 13] =
    ["woff", "woff2", "ttf", "otf", "eot", "svg", "png", "jpg", "jpeg", "gif", "webp", "avif", "ico"];

/// Rollup, Vite and esbuild write so many characters of base64 or base32.
const SHORT_HASH_BYTES: usize = 8;

/// webpack, Parcel, Django and Rails write hex digits. Nobody configures fewer.
const MIN_HEX_BYTES: usize = 6;

/// Next.js has the ID of a build in the name of a folder below this one.
const NEXT_FOLDER: &str = "/_next/static/";
const MIN_BUILD_ID_BYTES: usize = 16;

/// What a reply leads a browser to. Only targets of its own origin are listed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Links {
    /// Its scripts and styles, and its images that have a hash.
    pub assets: Vec<String>,
    /// Where it redirects to.
    pub redirect: Option<String>,
    /// Whether it has any script, also inline or of another origin.
    pub has_scripts: bool,
    /// The same for styles.
    pub has_styles: bool,
}

/// Whether this is the path of an asset with a hash in its name.
pub fn is_hashed(path: &str) -> bool {
    hash_in(path).is_some()
}

/// Whether this is the path of a script or a style sheet.
pub fn is_code(path: &str) -> bool {
    path.rsplit_once('.').is_some_and(|(_, ending)| CODE.contains(&ending))
}

/// The first part of a path. Empty if it has no other.
pub fn top_folder(path: &str) -> &str {
    path.trim_start_matches('/').split_once('/').map_or("", |(folder, _)| folder)
}

fn hash_in(path: &str) -> Option<Range<usize>> {
    let (mut stem, ending) = path.rsplit_once('.')?;
    let is_code = CODE.contains(&ending);
    if !is_code && !MEDIA.contains(&ending) {
        return None;
    }
    for suffix in [".js", ".css", ".min", ".chunk", ".bundle"] {
        stem = stem.strip_suffix(suffix).unwrap_or(stem);
    }
    let hash = hex_hash(stem).or_else(|| short_hash(stem)).or_else(|| build_id(path))?;

    // Pictures of users have numbers, dates and IDs as their names.
    let has_name = hash.start > 0 && !path[..hash.start].ends_with('/');
    let is_number = !path[hash.clone()].contains(|c: char| c.is_ascii_alphabetic());
    (is_code || has_name && !is_number).then_some(hash)
}

fn hex_hash(stem: &str) -> Option<Range<usize>> {
    let mut end = stem.len();
    for word in stem.rsplit('/').next()?.rsplit(['.', '-', '_', '~']) {
        let is_hex = word.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let is_no_word = word.len() >= SHORT_HASH_BYTES || word.contains(|c: char| c.is_ascii_digit());
        if is_hex && is_no_word && word.len() >= MIN_HEX_BYTES {
            return Some(end - word.len()..end);
        }
        end = end.saturating_sub(word.len() + 1);
    }
    None
}

fn short_hash(stem: &str) -> Option<Range<usize>> {
    let (before, hash) = stem.split_at_checked(stem.len().checked_sub(SHORT_HASH_BYTES)?)?;
    if !hash.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return None;
    }
    let unlike_words = hash.bytes().filter(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase()).count();
    let is_hash = match before.chars().next_back() {
        Some('.' | '-') => unlike_words >= 1,
        Some('/') | None => unlike_words >= 2,
        Some(_) => false,
    };
    is_hash.then_some(before.len()..stem.len())
}

fn build_id(path: &str) -> Option<Range<usize>> {
    let start = path.find(NEXT_FOLDER)? + NEXT_FOLDER.len();
    let length = path[start..].find('/')?;
    (length >= MIN_BUILD_ID_BYTES).then_some(start..start + length)
}

/// The text with `*` in place of the hash of each asset that it names. The query of a script or a style sheet is a hash, too.
pub fn without_hashes(text: &str) -> String {
    let ends_url = |c: char| c.is_whitespace() || "\"'`<>()\\,#".contains(c);
    let mut kept = String::with_capacity(text.len());
    for piece in text.split_inclusive(ends_url) {
        let url = piece.trim_end_matches(ends_url);
        let path = url.split('?').next().unwrap_or_default();
        match hash_in(path) {
            Some(hash) => kept.extend([&path[..hash.start], "*", &path[hash.end..]]),
            None => kept.push_str(path),
        }
        kept.push_str(&piece[if is_code(path) { url.len() } else { path.len() }..]);
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_of_common_bundlers_are_found() {
        for (path, plain) in [
            ("/static/js/main.3f9a1c2b.chunk.js", "/static/js/main.*.chunk.js"),
            ("/assets/index-B-K3_9aZ.js", "/assets/index-*.js"),
            ("/assets/index-DiwrgTda.css", "/assets/index-*.css"),
            ("/out/app-5KQ2ZBXW.js.map", "/out/app-*.js.map"),
            ("/static/base.523eb49842a7.css", "/static/base.*.css"),
            ("/_nuxt/BxK3f9aZ.js", "/_nuxt/*.js"),
            ("/_next/static/Xk2_pQ9vLm-4Rt7YwZ0aB/_buildManifest.js", "/_next/static/*/_buildManifest.js"),
            ("/größe/logo.6ce24c58.svg", "/größe/logo.*.svg"),
        ] {
            assert!(is_hashed(path), "{path}");
            assert_eq!(without_hashes(&format!("<a src='{path}'>")), format!("<a src='{plain}'>"));
        }
        assert_eq!(without_hashes("url(app.css?v=1.2) /find?q=1"), "url(app.css) /find?q=1");
    }

    #[test]
    fn words_versions_and_the_pictures_of_users_have_no_hash() {
        for path in [
            "/app.js",
            "/jquery-3.7.1.min.js",
            "/ui-calendar.js",
            "/facade.js",
            "/u/3f9a1c2b.jpg",
            "/img-20260101.png",
            "/p/3f9a1c2b",
            "/ääääa.js",
        ] {
            assert!(!is_hashed(path), "{path}");
        }
    }
}
