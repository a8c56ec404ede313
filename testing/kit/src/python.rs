//! The Python that runs the peers of the tests.

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    path::Path,
    process::Command,
    sync::LazyLock,
};

use crate::{
    cargo::target_directory,
    peers::{announce, skip},
};

const IMPORTS: &str =
    "import grpc, grpc_health.v1, grpc_reflection.v1alpha, grpc_status, grpc_tools, grpclib";
const REQUIREMENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../interop/python/requirements.txt");

static PYTHON: LazyLock<Result<OsString, String>> = LazyLock::new(find);

/// A Python with grpcio: that in `WARDKEEP_PYTHON`, or else one that this sets up in the target folder. If there is none, the
/// test is [skipped](skip).
pub async fn python() -> Option<OsString> {
    let found = tokio::task::spawn_blocking(|| PYTHON.clone()).await.unwrap();
    found.inspect_err(|why| skip(&format!("no Python peer: {why}"))).ok()
}

fn find() -> Result<OsString, String> {
    let has_packages = |python: OsString| run(Command::new(&python).args(["-c", IMPORTS])).map(|()| python);
    if let Some(python) = env::var_os("WARDKEEP_PYTHON") {
        return has_packages(python);
    }
    has_packages("python3".into()).or_else(|_| install(&target_directory().join("python")))
}

/// Makes a virtual environment with the requirements, unless this folder has one.
fn install(folder: &Path) -> Result<OsString, String> {
    let lock = File::create(folder.with_extension("lock")).unwrap();
    lock.lock().unwrap();

    let python = folder.join("bin/python");
    let installed = folder.join("requirements.txt");
    if fs::read(&installed).ok() != Some(fs::read(REQUIREMENTS).unwrap()) {
        announce(&format!("installing the Python peers of the tests in {}, once", folder.display()));
        run(Command::new("python3").args(["-m", "venv"]).arg(folder))?;
        let pip = "-m pip install --quiet --disable-pip-version-check --retries 1 --only-binary :all: -r";
        run(Command::new(&python).args(pip.split(' ')).arg(REQUIREMENTS))?;
        fs::copy(REQUIREMENTS, installed).unwrap();
    }
    Ok(python.into())
}

fn run(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().display().to_string();
    let ended = command.output().map_err(|error| format!("{name} cannot be started: {error}"))?;
    if ended.status.success() {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    Err(format!("{name} has failed: {}", printed.trim().lines().last().unwrap_or_default()))
}
