//! The output of programs: what a node keeps of it, and how its supervisor reads it.

use std::time::Duration;

use wardkeep_node::{Node, Program, Restart, Ward};
use wardkeep_proto::{
    duration,
    v1::{
        self, OutputStream, WardState, command::Kind, node_message::Kind as Up, steward_message::Kind as Down,
    },
};

use crate::support::{supervisor::*, *};

fn ask(id: u64) -> v1::ReadOutput {
    v1::ReadOutput { id, ..Default::default() }
}

/// Asks for the lines after this one, and waits until there are some.
fn ask_after(id: u64, after_sequence: u64) -> v1::ReadOutput {
    v1::ReadOutput { after_sequence, wait: Some(duration(PATIENCE)), ..ask(id) }
}

/// Sends a query and returns the answer.
async fn told(session: &mut Session, asked: v1::ReadOutput) -> v1::Output {
    session.send(Some(Down::ReadOutput(asked))).await;
    answer(session, asked.id).await
}

async fn answer(session: &mut Session, id: u64) -> v1::Output {
    session
        .find(|up| match up {
            Up::Output(output) if output.id == id => Some(output),
            _ => None,
        })
        .await
}

/// Reads all lines up to the one with this text. Also returns how many were dropped.
async fn until_line(session: &mut Session, text: &str) -> (Vec<v1::OutputLine>, u64) {
    let (mut lines, mut dropped) = (Vec::<v1::OutputLine>::new(), 0);
    loop {
        let after = lines.last().map_or(0, |line| line.sequence);
        let output = told(session, ask_after(after + 1_000_000, after)).await;
        lines.extend(output.lines);
        dropped += output.dropped;
        if lines.iter().any(|line| line.text == text) {
            return (lines, dropped);
        }
    }
}

/// Runs a test with a node that hosts this ward, and with the node's session with its supervisor.
async fn attended(ward: impl Into<Ward>, test: impl AsyncFnOnce(&mut Session)) {
    let mut supervisor = FakeSupervisor::start().await;
    with(start(Node::builder("n").supervisor(&supervisor.uri).ward(ward)), async |node| {
        let mut session = supervisor.attended(node, 1, PATIENCE).await;
        test(&mut session).await;
    })
    .await;
}

#[tokio::test]
async fn lines_have_their_stream_incarnation_and_time_and_survive_restarts() {
    let script = r"echo out; echo err >&2; printf 'bad \377\376 bytes\r\n'; printf '\n'; printf %09000d 7; \
        exec sleep 1000";
    attended(Ward::process("w", sh(script)), async |session| {
        // The last line has no end. It is available after a moment all the same.
        let (mut first, dropped) = until_line(session, "").await;
        while first.len() < 5 {
            first.extend(told(session, ask_after(1, first.last().unwrap().sequence)).await.lines);
        }
        assert_eq!(dropped, 0);
        assert!(first.iter().all(|line| line.incarnation == 1 && line.at.is_some()));
        assert_eq!(first.iter().map(|line| line.sequence).collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
        let long = first.pop().unwrap();
        assert_eq!((long.text.len(), long.cut), (9_000, false));
        let on = |stream: OutputStream| {
            let of = |line: &&v1::OutputLine| line.stream() == stream;
            first.iter().filter(of).map(|line| line.text.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(on(OutputStream::Stdout), ["out", "bad \u{fffd}\u{fffd} bytes", ""]);
        assert_eq!(on(OutputStream::Stderr), ["err"]);

        let stop = Kind::Stop(v1::StopWard { slot: 0, incarnation: 1, grace: None, ..Default::default() });
        session.command(1, stop).await.unwrap();
        session.exit().await;
        session.command(1, Kind::Start(v1::StartWard { slot: 0, after_incarnation: 1 })).await.unwrap();
        let mut then = Vec::new();
        while then.len() < 5 {
            let after = 5 + then.len() as u64;
            then.extend(told(session, ask_after(100 + after, after)).await.lines);
        }
        assert!(then.iter().all(|line| line.incarnation == 2));
        // Only the newest lines, and without waiting for more.
        let newest = told(session, v1::ReadOutput { newest: 2, ..ask(7) }).await;
        assert_eq!((newest.lines.len(), newest.dropped, newest.newest_sequence), (2, 0, 10));
        let none = told(session, v1::ReadOutput { after_sequence: 10, ..ask(8) }).await;
        assert!(none.lines.is_empty() && none.error.is_none());
    })
    .await;
}

#[tokio::test]
async fn a_query_waits_for_output_but_not_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let script = "until test -e $D/go; do sleep 0.01; done; echo went; exec sleep 1000";
    attended(Ward::process("w", sh(script).env("D", dir.path())), async |session| {
        let brief = v1::ReadOutput { wait: Some(duration(Duration::from_millis(80))), ..ask(1) };
        let none = told(session, brief).await;
        assert!(none.lines.is_empty() && none.error.is_none() && none.newest_sequence == 0);
        session.send(Some(Down::ReadOutput(ask_after(2, 0)))).await;
        std::fs::write(dir.path().join("go"), "").unwrap();
        assert_eq!(answer(session, 2).await.lines[0].text, "went");
        // If too many queries wait, further ones are answered at once.
        for id in 100..170 {
            session.send(Some(Down::ReadOutput(ask_after(id, 1)))).await;
        }
        assert!(answer(session, 164).await.lines.is_empty());
    })
    .await;
}

#[tokio::test]
async fn wards_that_are_no_programs_have_no_output() {
    let idle = Ward::task("t", |context| async move {
        context.cancelled().await;
        Ok(())
    });
    attended(idle, async |session| {
        for slot in [0, 1, u32::MAX] {
            let error = told(session, v1::ReadOutput { slot, ..ask_after(1, 0) }).await.error.unwrap();
            assert!(error.what.contains("no process ward"), "{error:?}");
        }
    })
    .await;
}

/// Prints to both streams at full speed, without end.
const FLOOD: &str = "yes 0123456789 & yes >&2";

#[tokio::test]
async fn a_program_that_floods_its_output_is_limited_and_delays_nothing_else() {
    let ward = Ward::process("flood", sh(FLOOD).keeps_output(100, 8_192));
    attended(ward, async |session| {
        let output = told(session, ask_after(1, 200_000)).await;
        assert!(output.newest_sequence > 200_000);
        // The node still sends reports and obeys commands.
        for _ in 0..5 {
            session.report().await;
        }
        let output = told(session, ask(2)).await;
        assert!(output.lines.len() <= 100 && output.dropped > 199_900, "{}", output.dropped);
        assert_eq!(output.lines.last().unwrap().sequence, output.newest_sequence);
        let stop = Kind::Stop(v1::StopWard { slot: 0, incarnation: 1, grace: None, ..Default::default() });
        session.command(1, stop).await.unwrap();
        assert_eq!(session.exit().await.exit.unwrap().kind(), v1::ExitKind::Stopped);
    })
    .await;
}

#[tokio::test]
async fn the_last_output_of_a_program_is_kept_even_if_it_is_stopped() {
    let script = "exec 2>/dev/null; trap 'echo bye; printf unfinished; exit 0' TERM; echo up; while :; do sleep 0.01; done";
    attended(Ward::process("w", sh(script)), async |session| {
        until_line(session, "up").await;
        let stop = Kind::Stop(v1::StopWard { slot: 0, incarnation: 1, grace: None, ..Default::default() });
        session.command(1, stop).await.unwrap();
        session.exit().await;
        let output = told(session, ask(1)).await;
        let texts: Vec<_> = output.lines.iter().map(|line| line.text.as_str()).collect();
        assert_eq!(texts, ["up", "bye", "unfinished"]);
    })
    .await;
}

#[tokio::test]
async fn a_program_that_closes_its_output_or_leaves_it_to_another_is_still_supervised() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        // A process that the node cannot find keeps the output open. The test kills it at the end.
        let escapes = "setsid prlimit --locks=unlimited sh -c 'echo $$ > $D/pid; exec sleep 1000' & \
            until test -s $D/pid; do :; done; printf half; exit 4";
        let closes = "exec >&- 2>&-; until test -e $D/go; do sleep 0.01; done; exit 3";
        let wards = [("closes", closes), ("escapes", escapes)].map(|(name, script)| {
            Ward::process(name, sh(script).env("D", dir.path())).restart(Restart::Temporary)
        });
        let node = node(wards).await;
        node.running("closes", 1).await;
        std::fs::write(dir.path().join("go"), "").unwrap();
        for (ward, status) in
            [("closes", "sh ended with exit status: 3"), ("escapes", "sh ended with exit status: 4: half")]
        {
            let now = node
                .until(|now| find(now, ward).state() == WardState::Stopped && find(now, ward).failed)
                .await;
            assert_eq!(find(&now, ward).status, status);
        }
        node.stop().await;
        let pid = std::fs::read_to_string(dir.path().join("pid")).unwrap().trim().parse().unwrap();
        signal(pid, nix::sys::signal::Signal::SIGKILL);
    })
    .await;
}

#[tokio::test]
async fn the_last_line_of_a_failed_program_is_in_its_status_and_the_last_lines_are_in_its_error() {
    let script =
        "echo up; printf 'Traceback:\\n  File \"x.py\"\\n\\033[31mKeyError: X\\033[0m\\n' >&2; exit 1";
    let ward = Ward::process("w", sh(script)).restart(Restart::Temporary);
    let mut supervisor = FakeSupervisor::start().await;
    with(start(Node::builder("n").supervisor(&supervisor.uri).ward(ward)), async |node| {
        let now = node.until(|now| find(now, "w").failed).await;
        assert_eq!(find(&now, "w").status, "sh ended with exit status: 1: KeyError: X");
        let (mut session, _) = supervisor.session().await;
        session.welcome(1, PATIENCE).await;
        let id = find(&now, "w").last_error_id.clone();
        let record = session.find(|up| match up {
            Up::Errors(errors) => errors.records.into_iter().find(|record| record.id == id),
            _ => None,
        });
        let record = record.await;
        assert_eq!(record.output, ["Traceback:", "  File \"x.py\"", "KeyError: X"]);
        let hop = record.hops.last().unwrap();
        assert!(hop.frames.is_empty() && hop.functions.is_empty(), "{hop:?}");
        assert_eq!(hop.sites[0].file, "w (sh)");
    })
    .await;
}

#[tokio::test]
async fn an_unfinished_line_is_available_after_a_moment_and_no_character_is_split() {
    let dir = tempfile::tempdir().unwrap();
    let wait = "until test -e $D/go; do sleep 0.01; done";
    let script = format!(
        "printf '%s\\303\\251 long\\n' $(head -c 49151 /dev/zero | tr '\\0' x); printf 'go on? caf\\303'; {wait}; \
         printf '\\251\\n'; printf 'x?'; until test -e $D/again; do sleep 0.01; done; echo; echo end; exec sleep 1000"
    );
    let ward = Ward::process("w", sh(&script).env("D", dir.path()));
    attended(ward, async |session| {
        let (lines, _) = until_line(session, "go on? caf").await;
        assert_eq!((lines[0].text.as_str(), lines[0].cut), ("x".repeat(49_151).as_str(), true));
        assert_eq!((lines[1].text.as_str(), lines[1].cut), ("é long", false));
        std::fs::write(dir.path().join("go"), "").unwrap();
        until_line(session, "x?").await;
        std::fs::write(dir.path().join("again"), "").unwrap();
        let (lines, _) = until_line(session, "end").await;
        let texts: Vec<_> = lines[2..].iter().map(|line| line.text.as_str()).collect();
        assert_eq!(texts, ["go on? caf", "é", "x?", "end"]);
    })
    .await;
}

/// Programs that cannot start, each with the reason and a part of the message.
fn cannot_start(dir: &std::path::Path) -> Vec<(Program, &'static str, &'static str)> {
    use std::os::unix::fs::PermissionsExt as _;
    let file = |name: &str, text: &[u8], mode| {
        let path = dir.join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        path
    };
    let mut foreign = std::fs::read("/bin/true").unwrap();
    // The machine type of a processor that nobody uses any more.
    foreign[18..20].copy_from_slice(&[0x02, 0x00]);
    let plain = file("plain", b"#!/bin/sh\n", 0o644);
    let here = || Program::new("true");
    vec![
        (Program::new(dir.join("missing")), "NO_SUCH_PROGRAM", "there is no such file"),
        (Program::new("no-such-program"), "NO_SUCH_PROGRAM", "no such program on PATH"),
        (Program::new(dir), "PROGRAM_IS_DIRECTORY", "it is a directory"),
        (Program::new(&plain), "NOT_EXECUTABLE", "run chmod +x"),
        (Program::new(file("crlf", b"#!/bin/sh\r\ntrue\r\n", 0o755)), "SCRIPT_WITH_CRLF", "CR LF"),
        (
            Program::new(file("lost", b"#! /no/such/python -u\n", 0o755)),
            "NO_SUCH_INTERPRETER",
            "/no/such/python does not",
        ),
        (Program::new(file("foreign", &foreign, 0o755)), "OTHER_ARCHITECTURE", "another processor"),
        (here().dir(dir.join("gone")), "NO_SUCH_DIRECTORY", "gone does not exist; create it"),
        (here().dir(&plain), "DIRECTORY_NOT_PERMITTED", "it must be a directory"),
    ]
}

#[tokio::test]
async fn each_cause_why_a_program_cannot_start_has_its_own_reason_and_message() {
    let dir = tempfile::tempdir().unwrap();
    let busy = dir.path().join("busy");
    std::fs::copy("/bin/true", &busy).unwrap();
    let _held = std::fs::OpenOptions::new().write(true).open(&busy).unwrap();
    let mut cases = cannot_start(dir.path());
    cases.push((Program::new(busy), "CANNOT_START", "Text file busy"));
    let mut supervisor = FakeSupervisor::start().await;
    let ward = |(n, (program, ..)): (usize, &(Program, _, _))| {
        Ward::process(format!("w{n}"), program.clone()).restart(Restart::Temporary).manual_start()
    };
    let wards = cases.iter().enumerate().map(ward);
    let node = wards.fold(Node::builder("n").supervisor(&supervisor.uri), |node, ward| node.ward(ward));
    with(start(node), async |_| {
        let (mut session, _) = supervisor.session().await;
        session.welcome(1, PATIENCE).await;
        for (slot, (_, reason, says)) in (0..).zip(&cases) {
            session.command(1, Kind::Start(v1::StartWard { slot, after_incarnation: 0 })).await.unwrap();
            let exit = session.exit().await.exit.unwrap();
            let error = exit.error.clone().unwrap();
            assert_eq!((exit.kind(), error.kind.as_str()), (v1::ExitKind::StartFailed, *reason), "{error:?}");
            assert!(error.what.starts_with("cannot start ") && error.what.contains(says), "{}", error.what);
        }
    })
    .await;
}
