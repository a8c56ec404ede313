//! Links lead to files and headings that exist.

use crate::{
    assert_none,
    page::{Page, root},
};

pub(crate) fn links(page: &Page) -> impl Iterator<Item = &str> {
    page.prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// The anchors of the page's headings, as GitHub and most viewers make them, and those that are written out.
fn anchors(page: &Page) -> impl Iterator<Item = String> {
    let headings = page.prose.lines().filter(|line| line.starts_with('#'));
    let of_headings = headings.map(|line| {
        let mut anchor = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        anchor.retain(|it| it.is_alphanumeric() || it == '-' || it == '_');
        anchor
    });
    let written =
        page.prose.split("<a id=\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_owned()));
    of_headings.chain(written)
}

/// What is wrong with a link of this page.
fn fault(page: &Page, link: &str) -> Option<&'static str> {
    if link.contains("://") {
        // Anyone could register such an address.
        return link.contains("wardkeep").then_some("the project has no public address");
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let folder = page.path.trim_end_matches(|it| it != '/');
    let target = if file.is_empty() { page.path.clone() } else { format!("{folder}{file}") };
    if !root().join(&target).exists() {
        return Some("no such file");
    }
    let is_found = anchor.is_empty() || anchors(&Page::read(&target)).any(|it| it == anchor);
    (!is_found).then_some("no such heading")
}

fn findings(page: &Page) -> Vec<String> {
    links(page).filter_map(|link| Some(format!("{}: {link}: {}", page.path, fault(page, link)?))).collect()
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    assert_none(&Page::all().iter().flat_map(findings).collect::<Vec<_>>());
}

#[test]
fn broken_links_are_found() {
    let text = "[a](jobs.md#queues) [b](gone.md) [c](jobs.md#gone) [d](https://example.com/wardkeep)";
    assert_eq!(
        findings(&Page::parse("docs/guides/new.md", text)),
        [
            "docs/guides/new.md: gone.md: no such file",
            "docs/guides/new.md: jobs.md#gone: no such heading",
            "docs/guides/new.md: https://example.com/wardkeep: the project has no public address",
        ]
    );
}
