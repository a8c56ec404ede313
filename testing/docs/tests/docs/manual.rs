//! The manual is complete and short.

use crate::{
    assert_none,
    links::links,
    page::{Page, entries, read},
};

const SUMMARY: &str = "docs/SUMMARY.md";

#[test]
fn every_page_is_in_the_table_of_contents() {
    let summary = Page::read(SUMMARY);
    let listed: Vec<_> = links(&summary).map(|link| format!("docs/{link}")).collect();
    let pages = entries().into_iter().filter(|path| path.starts_with("docs/") && path.ends_with(".md"));
    assert_none(&pages.filter(|path| path != SUMMARY && !listed.contains(path)).collect::<Vec<_>>());
}

#[test]
fn each_page_lies_in_the_folder_of_its_part() {
    for part in read(SUMMARY).split("\n# ").skip(1) {
        let folder = part.lines().next().unwrap().to_lowercase();
        let part = Page::parse(SUMMARY, part);
        assert_none(&Vec::from_iter(
            links(&part).filter(|it| !it.is_empty() && !it.starts_with(&folder)).map(str::to_owned),
        ));
    }
}

#[test]
fn the_sizing_advice_follows_from_the_benchmarks() {
    let guide = read("docs/guides/production.md");
    for (page, heading) in [("proxies", "## Proxies: CPU for a call"), ("http", "## HTTP: CPU for a request")]
    {
        let text = read(&format!("docs/benchmarks/{page}.md"));
        let table = text.split_once(heading).unwrap().1;
        let [proxy, up] = ["| wardkeep | ", "| wardkeep up | "].map(|row| {
            let micros: f64 = table.split_once(row).unwrap().1.split(' ').next().unwrap().parse().unwrap();
            let hundreds = (10_000.0 / micros) as u32;
            format!("{},{}00", hundreds / 10, hundreds % 10)
        });
        let advice = format!("{proxy} through `proxy`, and {up} through `up`");
        assert!(guide.contains(&advice), "the guide should say: {advice}");
    }
}

#[test]
fn the_guides_have_at_most_30_000_words() {
    let summary = read(SUMMARY);
    let part = summary.split("\n# ").find(|part| part.starts_with("Guides")).unwrap();
    let guides = Page::parse(SUMMARY, part);
    let words: usize =
        links(&guides).map(|link| read(&format!("docs/{link}")).split_whitespace().count()).sum();
    assert!((10_000..=30_000).contains(&words), "the guides have {words} words");
}

#[test]
fn the_chart_and_the_examples_have_the_version_of_the_crates() {
    let version = env!("CARGO_PKG_VERSION");
    let chart = read("deploy/helm/wardkeep/Chart.yaml");
    assert!(chart.contains(&format!("\nversion: {version}\nappVersion: {version}\n")), "{chart}");
    for example in ["notes", "caller"] {
        assert!(
            read(&format!("examples/kubernetes/{example}.yaml"))
                .contains(&format!("image: wardkeep:{version}\n"))
        );
    }
}

#[test]
fn the_guide_shows_the_manifests_that_are_tested() {
    for example in ["notes", "caller"] {
        let file = read(&format!("examples/kubernetes/{example}.yaml"));
        let (_comment, manifest) = file.split_once('\n').unwrap();
        assert!(
            read("docs/guides/kubernetes.md").contains(manifest),
            "docs/guides/kubernetes.md does not show {example}.yaml"
        );
    }
}
