//! The launcher `command`: runs a program that starts a node somewhere else.

use std::{ffi::OsStr, mem::DropGuard, process::Stdio, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{FusedFuture as _, join},
};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
    time::{Instant, timeout},
};
use wardkeep_config::launch::Launch;
use wardkeep_proto::text::clean;
use wardkeep_server::{process_state::start_clean, systemd};

/// Variables that configure the supervisor. Nodes do not inherit them: they would listen on its address.
const OWN_ENVIRONMENT: [&str; 9] = [
    "WARDKEEP_CONFIG",
    "WARDKEEP_LISTEN",
    "WARDKEEP_HTTP_LISTEN",
    "WARDKEEP_DATA_DIR",
    "WARDKEEP_NAME",
    "WARDKEEP_STORE",
    "WARDKEEP_STORE_PASSWORD_FILE",
    "WARDKEEP_STORE_SECRET_FILE",
    "WARDKEEP_ADVERTISE",
];

/// Most bytes to keep of the last line that a command writes to stderr.
const MAX_LINE: usize = 512;

/// How long to read the remaining output of a command that has ended.
const READ_REST: Duration = Duration::from_millis(100);

/// Prepares a program. It leads a session of its own, so that Ctrl-C in the supervisor's terminal reaches only the
/// supervisor, which then stops its nodes in order.
pub(crate) fn detached(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    systemd::VARIABLES.iter().for_each(|name| _ = command.env_remove(name));
    start_clean(command.as_std_mut());
    command
}

/// Prepares the program of a launch.
///
/// `defaults` are environment variables that the launch may replace.
pub(crate) fn of(launch: &Launch, defaults: &[(&str, &str)]) -> Command {
    let mut command = detached(&launch.program);
    for own in OWN_ENVIRONMENT {
        command.env_remove(own);
    }
    command.envs(defaults.iter().copied()).envs(&launch.env).args(&launch.args).stdin(Stdio::null());
    command
}

/// Runs the program of a launch. Returns what was done or why it failed.
pub(crate) async fn run(launch: Launch, reason: String, patience: Duration) -> Result<String, String> {
    let mut command = of(&launch, &[]);
    command.env("WARDKEEP_NODE", &launch.node).env("WARDKEEP_REASON", &reason);
    run_to_end(command, String::new(), patience).await
}

/// Runs a [`detached`] program with this standard input until it ends. If the future is dropped, its whole process group is killed.
pub(crate) async fn run_to_end(
    mut command: Command,
    input: String,
    patience: Duration,
) -> Result<String, String> {
    let program = command.as_std().get_program().display().to_string();
    let begun = Instant::now();
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("cannot run {program}: {error}"))?;
    // Killing fails if the group has ended in the meantime.
    let kill_group = |id: u32| _ = killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL);
    let group = child.id().map(|id| DropGuard::new(id, kill_group));
    let (stdin, stderr) = (child.stdin.take(), child.stderr.take());
    // The program need not read it.
    let writing = async { stdin?.write_all(input.as_bytes()).await.ok() };
    let mut said = LastLine::default();
    let ended = {
        let mut reading = std::pin::pin!(join(said.read(stderr), writing).fuse());
        let ended = timeout(patience, async {
            tokio::select! {
                ended = child.wait() => ended,
                // The program has closed its stderr, but may still run.
                _ = &mut reading => child.wait().await,
            }
        });
        let ended = ended.await;
        if ended.is_ok() && !reading.is_terminated() {
            // Processes that it left behind may keep stderr open, so do not wait for its end.
            let _ = timeout(READ_REST, reading).await;
        }
        ended
    };
    let said = said.text();
    match ended {
        Ok(ended) => {
            // What the program has left behind may go on.
            std::mem::forget(group);
            match ended {
                Ok(status) if status.success() => {
                    Ok(format!("command finished in {:.1} s", begun.elapsed().as_secs_f64()))
                }
                Ok(status) => Err(format!("{program} ended with {status}{said}")),
                Err(error) => Err(format!("cannot wait for {program}: {error}")),
            }
        }
        Err(_) => {
            drop(group);
            // It was killed, so this only reaps it.
            let _ = timeout(Duration::from_secs(1), child.wait()).await;
            Err(format!(
                "{program} did not end within {} and was killed{said}",
                humantime::format_duration(patience)
            ))
        }
    }
}

/// Collects output and keeps the beginning of the last line that is not empty.
#[derive(Default)]
struct LastLine {
    last: Vec<u8>,
    line: Vec<u8>,
}

impl LastLine {
    async fn read(&mut self, from: Option<impl AsyncRead + Unpin>) {
        let Some(mut from) = from else { return };
        let mut page = [0; 4_096];
        while let Ok(n @ 1..) = from.read(&mut page).await {
            self.take(&page[..n]);
        }
    }

    fn take(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match byte {
                b'\n' | b'\r' => self.end_line(),
                byte if self.line.len() < MAX_LINE => self.line.push(*byte),
                _ => {}
            }
        }
    }

    fn end_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        if !line.trim_ascii().is_empty() {
            self.last = line;
        }
    }

    /// Returns `: LINE`, or an empty text if there was no output.
    fn text(mut self) -> String {
        self.end_line();
        let text = String::from_utf8_lossy(&self.last);
        let text = clean(text.trim());
        if text.is_empty() { String::new() } else { format!(": {text}") }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wardkeep_config::launch::LaunchKind;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    async fn sh(script: &str, patience: Duration) -> Result<String, String> {
        let launch = Launch {
            node: "n".to_owned(),
            how: LaunchKind::Command { timeout: patience },
            program: "sh".into(),
            args: ["-c", script].map(Into::into).to_vec(),
            env: BTreeMap::from([("MINE".to_owned(), "x y".to_owned())]),
            socket: Default::default(),
        };
        timeout(2 * PATIENCE, run(launch, "unreachable for 15 s".to_owned(), patience))
            .await
            .expect("the command hangs")
    }

    #[tokio::test]
    async fn a_command_knows_the_node_and_the_reason() {
        let script = r#"[ "$WARDKEEP_NODE/$WARDKEEP_REASON/$MINE" = "n/unreachable for 15 s/x y" ]"#;
        sh(script, PATIENCE).await.unwrap();
    }

    #[tokio::test]
    async fn the_error_of_a_failed_command_has_its_last_line() {
        let error = sh("echo first >&2; printf 'no route to \\033[1mhost\n\n' >&2; exit 3", PATIENCE).await;
        assert_eq!(error.unwrap_err(), "sh ended with exit status: 3: no route to host");
        assert_eq!(sh("exit 4", PATIENCE).await.unwrap_err(), "sh ended with exit status: 4");
        let mut launch = Launch {
            node: "n".to_owned(),
            how: LaunchKind::Command { timeout: PATIENCE },
            program: "/does/not/exist".into(),
            args: Vec::new(),
            env: BTreeMap::new(),
            socket: Default::default(),
        };
        let error = run(launch.clone(), String::new(), PATIENCE).await.unwrap_err();
        assert!(error.starts_with("cannot run /does/not/exist: No such file"), "{error}");
        launch.program = "/".into();
        assert!(run(launch, String::new(), PATIENCE).await.is_err());
    }

    #[tokio::test]
    async fn a_command_that_hangs_is_killed_with_all_its_children() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let script = format!("sleep 600 & echo $! > {}; echo waiting >&2; wait", file.display());
        let error = sh(&script, Duration::from_millis(1_500)).await.unwrap_err();
        assert_eq!(error, "sh did not end within 1s 500ms and was killed: waiting");
        let child = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
        let gone = wardkeep_kit::until(|| !wardkeep_kit::lives(child));
        timeout(PATIENCE, gone).await.expect("its child still runs");
    }

    #[tokio::test]
    async fn processes_that_a_command_leaves_behind_neither_delay_it_nor_are_killed() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        sh(&format!("sleep 600 & echo $! > {}", file.display()), PATIENCE).await.unwrap();
        let pid = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
        nix::sys::signal::kill(Pid::from_raw(pid), Signal::SIGKILL).expect("it runs");
    }

    #[test]
    fn the_beginning_of_the_last_line_is_kept() {
        let mut said = LastLine::default();
        said.take(b"first\nsecond ");
        said.take("x".repeat(2_000).as_bytes());
        said.take(b"\n  \n");
        let text = said.text();
        assert!(text.starts_with(": second xxx") && text.len() <= MAX_LINE + 2, "{text}");
        assert_eq!(LastLine::default().text(), "");
    }
}
