//! Commands on a terminal: colours, width, and questions.
#![cfg(unix)]

use std::{
    fs::File,
    io::{Read as _, Write as _},
    os::{fd::OwnedFd, unix::fs::OpenOptionsExt as _},
    process::Stdio,
};

use nix::{
    fcntl::OFlag,
    pty::{grantpt, posix_openpt, ptsname_r, unlockpt},
    sys::signal::Signal,
};
use wardkeep_kit::signal;

use crate::cli_support::*;

/// Pass this as `keys` to send SIGINT once the question is on the screen.
const INTERRUPT: &str = "";

/// Opens both ends of a terminal with 80 columns. With `openpty`, the processes of other tests would inherit them, and
/// keep the terminal open.
fn terminal() -> (OwnedFd, OwnedFd) {
    let master = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC).unwrap();
    grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
    let slave = File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NOCTTY)
        .open(ptsname_r(&master).unwrap())
        .unwrap();
    let mut resize = std::process::Command::new("stty");
    assert!(
        resize
            .args(["rows", "24", "cols", "80"])
            .stdin(slave.try_clone().unwrap())
            .status()
            .unwrap()
            .success()
    );
    (master.into(), slave.into())
}

/// Runs the binary on a terminal with 80 columns, and types `keys`. Returns the exit code and the output.
async fn on_terminal(args: &[&str], env: &[(&str, &str)], keys: &str) -> (i32, String) {
    let (master, slave) = terminal();
    let side = |fd: &OwnedFd| Stdio::from(fd.try_clone().unwrap());
    let mut command = command(args);
    command.stdin(side(&slave)).stdout(side(&slave)).stderr(side(&slave)).envs(env.iter().copied());
    let mut child = command.spawn().unwrap();
    drop((command, slave));
    let mut keyboard = File::from(master.try_clone().unwrap());
    keyboard.write_all(keys.as_bytes()).unwrap();
    let pid = child.id().unwrap();
    let mut to_interrupt = keys == INTERRUPT;
    let screen = tokio::task::spawn_blocking(move || {
        let (mut screen, mut seen, mut chunk) = (File::from(master), Vec::new(), [0; 4_096]);
        // Reading fails once the last process has left the terminal.
        while let Ok(n @ 1..) = screen.read(&mut chunk) {
            seen.extend_from_slice(&chunk[..n]);
            if to_interrupt && String::from_utf8_lossy(&seen).contains("[y/N]") {
                to_interrupt = false;
                signal(pid, Signal::SIGINT);
            }
        }
        String::from_utf8(seen).unwrap()
    });
    let code = tokio::time::timeout(PATIENCE, child.wait())
        .await
        .expect("the command hangs")
        .unwrap()
        .code()
        .unwrap_or(-1);
    (code, tokio::time::timeout(PATIENCE, screen).await.expect("the command hangs").unwrap())
}

#[tokio::test]
async fn a_change_shows_its_target_and_asks() {
    let cluster = Cluster::well().await;
    let args = ["node", "restart", "trigram", "--supervisor", &cluster.address];
    let (code, screen) = on_terminal(&args, &[], "n\n").await;
    assert_eq!(code, 2, "{screen}");
    assert!(screen.contains("restart node trigram (pid 4711, 3 wards, 3 in progress)"), "{screen}");
    assert!(screen.contains("Continue? [y/N]") && screen.contains("nothing was changed"), "{screen}");
    assert_eq!(cluster.asked(), []);
    let (code, screen) = on_terminal(&args, &[], "y\n").await;
    assert_eq!(code, 0, "{screen}");
    assert_eq!(cluster.asked().len(), 1);
    let (code, screen) = on_terminal(&args, &[], INTERRUPT).await;
    assert_eq!(code, 130, "{screen}");
    assert_eq!(cluster.asked().len(), 1);
}

#[tokio::test]
async fn states_are_coloured_on_a_terminal_unless_colours_are_off() {
    let cluster = Cluster::start(Script { fleet: ill_fleet(), ..Default::default() }).await;
    let args = ["status", "--supervisor", &cluster.address];
    let (code, screen) = on_terminal(&args, &[], "").await;
    assert_eq!(code, 1);
    assert!(screen.contains("\u{1b}[32mrunning\u{1b}[0m"), "{screen}");
    assert!(screen.contains("\u{1b}[31mquarantined\u{1b}[0m"), "{screen}");
    for env in [("NO_COLOR", "1"), ("TERM", "dumb")] {
        let (_, screen) = on_terminal(&args, &[env], "").await;
        assert!(!screen.contains('\u{1b}'), "{screen}");
        let widest = screen.lines().skip(5).map(|l| l.chars().count()).max().unwrap();
        assert!(widest <= 80, "{widest} columns:\n{screen}");
    }
}

#[tokio::test]
async fn json_is_indented_for_a_person() {
    let cluster = Cluster::well().await;
    let args = ["group", "show", "search", "-o", "json", "--supervisor", &cluster.address];
    let (code, screen) = on_terminal(&args, &[], "").await;
    assert_eq!(code, 0);
    assert!(screen.lines().count() > 10, "{screen}");
    serde_json::from_str::<serde_json::Value>(&screen).unwrap();
}
