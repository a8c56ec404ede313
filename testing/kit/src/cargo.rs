//! Asks Cargo where its files are. The layout of its folders changes between releases.

use std::{
    env,
    path::PathBuf,
    process::{Command, Stdio},
    sync::LazyLock,
};

use serde_json::Value;

/// The examples of the node, and all that they need. After `cargo test --workspace`, nothing is left to build.
static ARTIFACTS: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let examples = ["--example", "process_node", "--example", "reexec_node"];
    let mut messages = ask(&[&["build", "--workspace", "--message-format=json"], &examples[..]].concat());
    messages.retain(|message| message["reason"] == "compiler-artifact");
    messages
});

fn ask(args: &[&str]) -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(args).args(["--offline", "--quiet"]).current_dir(env!("CARGO_MANIFEST_DIR"));
    // Cargo sets these for a test. Build scripts watch them, so everything would be built again.
    for (name, _) in env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR" {
            cargo.env_remove(name);
        }
    }
    let output = cargo.stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "cargo {args:?} has failed");
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
}

pub(crate) fn target_directory() -> PathBuf {
    let metadata = ask(&["metadata", "--no-deps", "--format-version=1"]);
    metadata[0]["target_directory"].as_str().unwrap().into()
}

/// Call this before a test's time runs: Cargo may have to compile, or to wait for another Cargo.
pub fn build_examples() {
    LazyLock::force(&ARTIFACTS);
}

/// An example program of the node.
pub fn example(name: &str) -> PathBuf {
    let artifact =
        ARTIFACTS.iter().find(|it| it["target"]["name"] == name).expect("there is such an example");
    artifact["executable"].as_str().unwrap().into()
}

/// The flags with which `rustc` finds a library that the node uses, and that library's dependencies.
pub fn flags_for_library(name: &str) -> Vec<String> {
    let mut flags = Vec::new();
    for artifact in ARTIFACTS.iter() {
        for file in artifact["filenames"].as_array().unwrap() {
            let file = PathBuf::from(file.as_str().unwrap());
            flags.push(format!("-Ldependency={}", file.parent().unwrap().display()));
            if artifact["target"]["name"] == name && file.extension().is_some_and(|it| it == "rmeta") {
                flags.push(format!("--extern={name}={}", file.display()));
            }
        }
    }
    flags
}
