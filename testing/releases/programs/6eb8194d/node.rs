//! From docs/wards.md, docs/results.md and docs/deploys.md.

use std::ffi::OsStr;

use wardkeep_node::{Program, Ward};

use super::{Running, greeter, start};

#[tokio::test]
async fn a_program_has_an_env_file_a_probe_and_limits() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("app.env"), "SHELF=7\n").unwrap();
    let program = Program::new("sleep")
        .arg("3600")
        .env_file(dir.path().join("app.env"))
        .optional_env_file(dir.path().join("missing.env"))
        .max_memory(1 << 30)
        .keeps_output_on_disk(1 << 20)
        .probe_command(["true"])
        .unwrap();
    assert_eq!(program.variables().unwrap()[OsStr::new("SHELF")], "7");
    assert!(Program::new("web").probe_http("http://127.0.0.1:8000/health").is_ok());
    assert!(Program::new("db").probe_tcp("127.0.0.1:5432").is_ok());
    let node = greeter::node("a")
        .state_dir(dir.path().join("state"))
        .output_dir(dir.path().join("output"))
        .ward(Ward::process("sleeper", program).after(["greeter"]).quarantine_retry(false));
    start(&mut Running::new(), node).await;
}
