//! Checks the compiler's message for a failure that has no `Kind`.

use std::{env, fs, process::Command};

/// Compiles a program that uses `wardkeep_proto`. Returns the compiler's messages.
fn compile(program: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("program.rs");
    fs::write(&source, program).unwrap();
    let output = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
        .args(["--edition=2024", "--crate-type=lib", "--emit=metadata"])
        .args(wardkeep_kit::flags_for_library("wardkeep_proto"))
        .arg("--out-dir")
        .args([dir.path(), &source])
        .output()
        .unwrap();
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn the_compiler_suggests_unexpected_for_an_error_of_another_crate() {
    let program = |way_out: &str| {
        format!(
            "use wardkeep_proto::{{Error, ResultExt as _}};
             pub fn port(text: &str) -> Result<u16, Error> {{ Ok(text.parse::<u16>(){way_out}?) }}"
        )
    };
    let refusal = compile(&program(""));
    assert!(
        refusal.contains("E0277") && refusal.contains("`.unexpected()?` passes it on as a bug"),
        "{refusal}"
    );
    assert_eq!(compile(&program(".unexpected()")), "");
}
