//! Every Rust example is compiled, as the reader sees it.
//!
//! `examples/src/lib.rs` includes the pages as documentation tests. They are there and not in this package,
//! because rustdoc then links one program for all of them. The tutorial and one guide show the files of a program.

use crate::{
    assert_none,
    page::{Block, Page, entries, read},
};

const DOCTESTS: &str = "examples/src/lib.rs";
const TUTORIAL: &str = "docs/tutorials/first-service.md";
const TUTORIAL_PACKAGE: &str = "examples/first-service/";
const GUIDE: &str = "docs/guides/existing-service.md";
const GUIDE_PROGRAM: &str = "examples/existing-service/";

/// Why this Rust block is not compiled as it is shown.
fn fault(page: &Page, block: &Block) -> Option<String> {
    if !["rust", "rust,no_run"].contains(&block.info.as_str()) {
        return Some("mark it `rust` or `rust,no_run`".to_owned());
    }
    if block.code.lines().any(|line| line.split_whitespace().next() == Some("#")) {
        return Some("it has a hidden line, which Markdown viewers show".to_owned());
    }
    if page.path == TUTORIAL {
        let mut files =
            entries().into_iter().filter(|it| it.starts_with(TUTORIAL_PACKAGE) && it.ends_with(".rs"));
        let is_file = files.any(|file| read(&file) == block.code);
        return (!is_file).then(|| format!("it is no file of {TUTORIAL_PACKAGE}"));
    }
    if page.path == GUIDE {
        let mut files =
            entries().into_iter().filter(|it| it.starts_with(GUIDE_PROGRAM) && it.ends_with(".rs"));
        let is_part = files.any(|file| read(&file).contains(&block.code));
        return (!is_part).then(|| format!("it is no part of a file of {GUIDE_PROGRAM}"));
    }
    let is_included = read(DOCTESTS).contains(&format!("#[doc = include_str!(\"../../{}\")]", page.path));
    (!is_included).then(|| format!("nothing compiles it; include the page in {DOCTESTS}"))
}

fn findings(page: &Page) -> Vec<String> {
    let blocks = page.blocks.iter().filter(|block| block.info.starts_with("rust") || block.info == "rs");
    blocks
        .enumerate()
        .filter_map(|(index, block)| {
            Some(format!("{}: example {}: {}", page.path, index + 1, fault(page, block)?))
        })
        .collect()
}

#[test]
fn every_rust_example_is_compiled() {
    assert_none(&Page::all().iter().flat_map(findings).collect::<Vec<_>>());
}

#[test]
fn examples_that_nothing_compiles_are_found() {
    let found = |path, text| findings(&Page::parse(path, text)).len();
    assert_eq!(found("docs/guides/hosting.md", "```rust\nfn f() {}\n```\n"), 0);
    assert_eq!(found("docs/guides/hosting.md", "```rust,ignore\nfn f() {}\n```\n"), 1);
    assert_eq!(found("docs/guides/hosting.md", "```rust\n# fn f() {}\n```\n"), 1);
    assert_eq!(found("docs/new.md", "```rust\nfn f() {}\n```\n"), 1);
    assert_eq!(found(GUIDE, "```rust\nfn f() {}\n```\n"), 1);
    assert_eq!(found(TUTORIAL, "```rust\nfn f() {}\n```\n"), 1);
}
