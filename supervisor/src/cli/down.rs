//! `down`: stops the `up` of this folder as Ctrl-C does, and waits until it has ended.

use std::{fs::File, path::Path, time::Duration};

use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use procfs::process::Process;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use wardkeep_console::{
    operator::{
        exit::{Exit, Failure},
        session::Session,
    },
    project::{self, Data, started::Started},
};
use wardkeep_report::format::one_line;

const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// `up` notes its process a moment after it has taken its folder.
const NOTED_WITHIN: Duration = Duration::from_secs(5);

/// Most steps of a shutdown are over sooner, and need no line.
const ASK_INTERVAL: Duration = Duration::from_secs(2);

/// `up` ends within the graces of its programs. This only bounds the wait.
const LONGEST_STOP: Duration = Duration::from_hours(24);

/// Runs `down`. It succeeds if the project is not up.
///
/// # Errors
/// Fails outside of a project, under systemd, or without the right to signal `up`.
pub(crate) async fn run(session: &Session) -> Result<Exit, Failure> {
    let Some((found, data)) = project::find_with_data() else {
        return Err(Failure::usage("this folder has no project; run it where you have run `wardkeep up`"));
    };
    super::one_off::check_may_read(&found, data.as_ref())?;
    let Some(Data { dir, is_in_use: true }) = data else { return report(session, false, &[]) };

    // Another `down` that has the lock has sent the signal, or is about to.
    let lock = File::open(&dir)
        .map_err(|error| Failure::new(Exit::Denied, format!("{}: {error}", dir.display())))?;
    let is_first = lock.try_lock().is_ok();
    let started = process_of(&dir).await?;
    if let Some(arguments) = &started.systemctl {
        return Err(Failure::usage(format!("systemd runs this project; to stop it: systemctl {arguments}")));
    }
    if is_first && !started.is_stopping {
        match kill(Pid::from_raw(started.pid), Signal::SIGTERM) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => {
                return Err(Failure::new(Exit::Denied, format!("cannot stop `up`: {}", error.desc())));
            }
        }
    }

    session.out.progress("stopping ...");
    let limit = if session.timeout_is_given { session.timeout } else { LONGEST_STOP };
    let ended = async {
        while runs(&started) {
            sleep(LOOK_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = timeout(limit, ended) => match ended {
            Ok(()) => report(session, true, &Started::read(&dir).unwrap_or_default().stop_failures),
            Err(_) => Err(Failure::new(Exit::Timeout, "`up` is still stopping; see `wardkeep status`")),
        },
        never = tell_progress(session) => match never {},
    }
}

fn runs(started: &Started) -> bool {
    let stat = Process::new(started.pid).and_then(|process| process.stat());
    stat.is_ok_and(|stat| stat.starttime == started.start_time && stat.state != 'Z')
}

async fn process_of(data: &Path) -> Result<Started, Failure> {
    let deadline = Instant::now() + NOTED_WITHIN;
    while Instant::now() < deadline {
        if let Some(started) = Started::read(data).filter(runs) {
            return Ok(started);
        }
        sleep(LOOK_INTERVAL).await;
    }
    let why = "it may run in a container";
    Err(Failure::failed(format!("cannot find the process of `up`: {why}; send it SIGTERM")))
}

async fn tell_progress(session: &Session) -> ! {
    let mut told = String::new();
    loop {
        sleep(ASK_INTERVAL).await;
        let fleet = session.fleet().await.map_or_default(|(_, fleet)| fleet);
        let waits_for = fleet.supervisor.map_or_default(|it| it.stop_waits_for);
        if !waits_for.is_empty() && waits_for != told {
            session.out.progress(&format!("waiting for {}", one_line(&waits_for)));
            told = waits_for;
        }
    }
}

fn report(session: &Session, was_up: bool, failures: &[String]) -> Result<Exit, Failure> {
    failures.iter().for_each(|failure| session.out.note(&one_line(failure)));
    let text = if was_up { "stopped\n" } else { "this project is not up\n" };
    let document = json!({ "schema": "wardkeep.down/v1", "was_up": was_up, "failures": failures });
    session.out.result(&document, [""; 0], text)
}
