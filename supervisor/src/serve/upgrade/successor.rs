//! Checks and starts the process that follows this one.

use std::{
    env,
    ffi::OsString,
    io::{self, Write as _},
    os::unix::{net::UnixStream as StdStream, process::CommandExt as _},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use clap::Parser as _;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader},
    net::UnixStream,
    task::spawn_blocking,
    time::timeout,
};
use wardkeep_server::upgrade::{PREDECESSOR, READY, exit, files::Manifest};

use crate::cli::args::{self, Cli, understood};

/// It works even if the file has been replaced.
pub(super) const SAME_PROGRAM: &str = "/proc/self/exe";

/// With this variable, `--check` prints [`ANSWER`]. Releases that cannot take over print nothing.
const QUESTION: &str = "WARDKEEP_CAN_TAKE_OVER";
const ANSWER: &str = "wardkeep can take over";

const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Large pipes count towards a limit of the user, so a quick start does without them.
const SLOW_START: Duration = Duration::from_millis(500);

/// It may have to check and migrate a large store.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// For a process that has closed its files, or was killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

const MAX_LINE_BYTES: u64 = 4_096;

/// A program with the arguments of this process.
pub(super) fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    let mut args = env::args_os();
    command.arg0(args.next().unwrap_or_default()).args(args);
    // Those sockets are in the manifest.
    command.env_remove("LISTEN_FDS");
    command
}

/// Call it when `--check` has found nothing wrong.
pub(in crate::serve) fn pass_check() {
    if env::var_os(QUESTION).is_some() {
        let _ = writeln!(io::stdout(), "{ANSWER}");
    }
}

/// Adds `--check` to a command line. At its end, that could be an argument of the user's program.
fn with_check(mut words: Vec<OsString>) -> Vec<OsString> {
    let of_user = match Cli::try_parse_from(understood(words.clone())).map(|cli| cli.command) {
        Ok(args::Command::Up(up)) => up.command.len(),
        _ => 0,
    };
    let own = &words[..words.len() - of_user];
    let end = own.iter().position(|word| word == "--").unwrap_or(own.len());
    words.insert(end, "--check".into());
    words
}

/// Has a program check the files. The error says in one line what is wrong.
pub(super) async fn check(program: &Path) -> Result<(), String> {
    let mut command = tokio::process::Command::new(program);
    command
        .args(with_check(env::args_os().collect()).iter().skip(1))
        .env(QUESTION, "1")
        .stdin(Stdio::null())
        .kill_on_drop(true);

    let unfit = |how: String| format!("{} {how}; install wardkeep there again", program.display());
    let ended = timeout(CHECK_TIMEOUT, command.output())
        .await
        .map_err(|_| unfit(format!("did not check the files within {CHECK_TIMEOUT:?}")))?
        .map_err(|error| unfit(format!("cannot be executed: {error}")))?;
    if !ended.status.success() {
        let said = String::from_utf8_lossy(&ended.stderr);
        // A wrong flag is followed by the usage, and a wrong file may follow warnings.
        let of_flags = said.lines().find_map(|line| line.strip_prefix("error: "));
        return Err(match of_flags.or_else(|| said.lines().rfind(|line| !line.trim().is_empty())) {
            Some(line) => line.trim_start_matches("wardkeep: ").to_owned(),
            None => unfit(format!("ended with {}", ended.status)),
        });
    }
    if !String::from_utf8_lossy(&ended.stdout).contains(ANSWER) {
        return Err(format!("{} cannot take over; it is no wardkeep, or too old", program.display()));
    }
    Ok(())
}

/// A process that is ready. It takes over when this is dropped.
pub(super) struct Successor {
    pub(super) pid: i32,
    _socket: UnixStream,
}

impl Successor {
    /// The error says in one line why it has not become ready. It has ended then.
    pub(super) async fn start(program: &Path, manifest: &Manifest) -> Result<Self, String> {
        let spawn = || {
            let (socket, its_socket) = StdStream::pair()?;
            socket.set_nonblocking(true)?;
            let mut manifest = manifest.clone();
            manifest.add_file(PREDECESSOR, &its_socket);
            let mut command = command(program);
            manifest.pass_to(&mut command)?;
            io::Result::Ok((UnixStream::from_std(socket)?, command.spawn()?))
        };
        let (mut socket, mut child) = spawn().map_err(|error| format!("it cannot be executed: {error}"))?;
        let pid = child.id().cast_signed();

        // Nobody reads the output of the programs meanwhile.
        if timeout(SLOW_START, socket.readable()).await.is_err() {
            manifest.enlarge_pipes();
        }

        let mut line = String::new();
        let mut reader = BufReader::new((&mut socket).take(MAX_LINE_BYTES));
        let why = match (timeout(START_TIMEOUT, reader.read_line(&mut line)).await, line.trim()) {
            (Ok(_), READY) => return Ok(Self { pid, _socket: socket }),
            (Ok(_), "") => match timeout(EXIT_TIMEOUT, exit::status_of(pid)).await {
                Ok(Ok(status)) => format!("it ended with {status}"),
                _ => "it ended before it was ready".to_owned(),
            },
            (Ok(_), why) => why.to_owned(),
            (Err(_), _) => format!("it was not ready within {START_TIMEOUT:?}"),
        };
        let _ = child.kill();
        let _ = timeout(EXIT_TIMEOUT, spawn_blocking(move || child.wait())).await;
        Err(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_of_a_check_never_goes_to_the_users_program() {
        for line in [
            "wardkeep proxy --check",
            "wardkeep u --copies 2 --check -- npm start -- -x",
            "wardkeep up --copies 2 --check python app.py",
            "wardkeep -v up --check npm start -- -x",
        ] {
            let words = || line.split(' ').map(OsString::from);
            assert_eq!(
                with_check(words().filter(|word| word != "--check").collect()),
                Vec::from_iter(words())
            );
        }
    }
}
