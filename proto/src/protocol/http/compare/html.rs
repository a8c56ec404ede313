//! What a page shows, and what it loads.

use html5gum::{DefaultEmitter, StartTag, Token, Tokenizer};
use url::{Position, Url};

use crate::protocol::http::assets::{Links, is_hashed};

/// Further assets of a page are left out.
const MAX_ASSETS: usize = 64;

/// Elements that show something without any text.
const VISIBLE: [&str; 9] = ["img", "svg", "iframe", "frame", "video", "canvas", "input", "object", "embed"];

fn tokens(page: &[u8]) -> impl Iterator<Item = Token> {
    let mut emitter = DefaultEmitter::default();
    // What looks like a tag in a script is none.
    emitter.naively_switch_states(true);
    Tokenizer::new_with_emitter(page, emitter).flatten()
}

fn attribute<'a>(tag: &'a StartTag<()>, name: &str) -> Option<&'a str> {
    str::from_utf8(tag.attributes.get(name.as_bytes())?).ok()
}

/// Whether a browser would show nothing. A script may fill a page, unless the page has no element to fill.
pub(super) fn is_blank(page: &[u8]) -> bool {
    let mut is_hidden = false;
    let mut has_script = false;
    let mut has_element = false;
    for token in tokens(page) {
        match token {
            Token::StartTag(tag) => {
                let name = str::from_utf8(&tag.name).unwrap_or_default();
                is_hidden = matches!(name, "title" | "style" | "script");
                has_script |= name == "script";
                has_element |= attribute(&tag, "id").is_some() || name.contains('-');
                if VISIBLE.contains(&name) {
                    return false;
                }
            }
            Token::EndTag(_) => is_hidden = false,
            Token::String(text) if !is_hidden && !text.trim_ascii().is_empty() => return false,
            _ => {}
        }
    }
    !(has_script && has_element)
}

/// The path and the query of a URL, if it is at the site of `page`. TLS ends in front of us, so the scheme does not count.
pub(super) fn target_at(page: &Url, url: &Url) -> Option<String> {
    let is_same_site = url.host() == page.host() && url.port() == page.port();
    is_same_site.then(|| url[Position::BeforePath..Position::AfterQuery].to_owned())
}

pub(super) fn links(page: &[u8], url: &Url) -> Links {
    let mut links = Links::default();
    let mut base = url.clone();
    for token in tokens(page) {
        let Token::StartTag(tag) = token else { continue };
        let relations = attribute(&tag, "rel").unwrap_or_default().to_ascii_lowercase();
        let is_style_sheet = relations.contains("stylesheet");
        links.has_scripts |= &tag.name[..] == b"script";
        links.has_styles |= &tag.name[..] == b"style" || is_style_sheet;

        let reference = match &tag.name[..] {
            b"base" => {
                base = attribute(&tag, "href").and_then(|it| url.join(it).ok()).unwrap_or(base);
                continue;
            }
            b"script" => attribute(&tag, "src"),
            b"link" if is_style_sheet || relations.contains("modulepreload") => attribute(&tag, "href"),
            b"img" => attribute(&tag, "src").filter(|it| is_hashed(it)),
            _ => None,
        };
        links.assets.extend(reference.and_then(|it| target_at(url, &base.join(it).ok()?)));
    }
    links.assets.truncate(MAX_ASSETS);
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_assets_of_the_same_site_are_listed() {
        let page = br#"<!-- <script src=/old.js></script> --><LINK rel=Stylesheet href="../a.css?v=1&amp;w=2">
            <script src="//cdn.test/b.js"></script><script src='https://shop.test/c.js'></script><link rel=icon href=/i.png>
            <script>write("<script src=/d.js>")</script><base href="/app/"><script src=e.js></script>"#;
        let found = links(page, &"http://shop.test/p/oak".parse().unwrap());
        assert_eq!(found.assets, ["/a.css?v=1&w=2", "/c.js", "/app/e.js"]);
    }

    #[test]
    fn a_page_with_only_a_head_is_blank_and_one_that_a_script_fills_is_not() {
        assert!(is_blank(b"<!doctype html><title>Shop</title><script src=a.js></script><body>\n</body>"));
        assert!(
            !is_blank(b"<script src=a.js></script><div id=root></div>")
                && !is_blank(b"<img src=a>")
                && !is_blank(b"a")
        );
    }
}
