//! `wardkeep up` starts its servers itself. Each takes the next conduct from a list in its folder, and leaves its PID there.

use std::{fs, io::Write as _, path::Path, process::Command, time::Duration};

use tokio::time::{sleep, timeout};

use super::{
    Result, Rig, builds, free_address,
    server::{self, Conduct},
    way::{Setup, Way},
};

const CONDUCTS: &str = "conducts.json";

pub(super) fn command(way: Way, rig: &Rig, setup: &Setup<'_>, address: &str) -> Result<Command> {
    let dir = setup.dir;
    let keys = if setup.is_http() {
        "serve = { protocol = 'http' }".to_owned()
    } else {
        format!("safe = ['test.Work/*']\nserve = {{ descriptors = {:?} }}", server::descriptors(dir)?)
    };
    let file = format!(
        "[[ward]]\nname = 'work'\ncommand = [{:?}]\nenv = {{ WARDKEEP_BENCH_JOB = 'proxies copy 127.0.0.1:{{port}}' }}\n\
        copies = {}\n{keys}\n[proxy]\nlisten = '{address}'\n{}[supervisor]\nlisten = '{}'\nhttp_listen = 'off'",
        std::env::current_exe()?,
        setup.conducts.len(),
        way.policy(),
        free_address()?
    );
    fs::write(dir.join("wardkeep.toml"), file)?;
    fs::write(dir.join(CONDUCTS), serde_json::to_string(setup.conducts)?)?;

    let mut command =
        if way == Way::UpReleased { Command::new(last_release()?) } else { Command::new(&rig.wardkeep) };
    command.arg("up").current_dir(dir);
    Ok(command)
}

/// The path of the command of [`Way::UpReleased`].
pub(super) fn last_release() -> Result<String> {
    builds::released("21f7b24d", "release")
}

/// The conduct of this copy. One that replaces another gets the last, which is never the bad one.
pub(super) fn take_conduct() -> Result<Conduct> {
    let mut conducts: Vec<Conduct> = serde_json::from_slice(&fs::read(CONDUCTS)?)?;
    for (number, conduct) in conducts.iter().enumerate() {
        if let Ok(mut file) = fs::File::create_new(format!("copy-{number}")) {
            file.write_all(std::process::id().to_string().as_bytes())?;
            return Ok(conduct.clone());
        }
    }
    Ok(conducts.pop().ok_or("there is no conduct")?)
}

/// Waits until so many copies have started, and returns their PIDs.
pub(super) async fn pids(dir: &Path, copies: usize) -> Result<Vec<u32>> {
    let pid = |number| fs::read_to_string(dir.join(format!("copy-{number}"))).ok()?.parse::<u32>().ok();
    let all = async {
        loop {
            match (0..copies).map(pid).collect() {
                Some(pids) => return pids,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    Ok(timeout(Duration::from_secs(60), all).await?)
}
