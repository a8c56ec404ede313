//! The guide `docs/tutorials/first-service.md` shows the files of `examples/first-service`, word for word.

use std::{fs, path::Path};

const FILES: [&str; 7] = [
    "Cargo.toml",
    "proto/greeter.proto",
    "build.rs",
    "src/lib.rs",
    "src/main.rs",
    "examples/ask.rs",
    "tests/greeter.rs",
];

#[test]
fn the_guide_shows_the_files_of_the_example() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let guide = fs::read_to_string(root.join("docs/tutorials/first-service.md")).unwrap();
    for file in FILES {
        let text = fs::read_to_string(root.join("examples/first-service").join(file)).unwrap();
        // The example is inside the repository. The reader's project is beside a clone of it.
        let text = text.replace("path = \"../../", "path = \"../wardkeep/").replace("\n[lints]\n", "");
        assert!(guide.contains(&format!("\n{text}```\n")), "the guide has another {file}");
    }
}
