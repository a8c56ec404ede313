//! Every exit code is the one that `wardkeep --help` lists, and errors go to stderr.

use tonic::Code;

use crate::cli_support::*;

/// The supervisor that a command is sent to.
#[derive(Clone, Copy, Debug)]
enum To {
    Well,
    Ill,
    /// Nothing listens at the address.
    Nobody,
    /// It answers every change with this code.
    Refusing(Code),
    /// It never answers changes.
    Hanging,
}

async fn cluster(to: To) -> Cluster {
    let script = Script { fleet: fleet(), ..Default::default() };
    Cluster::start(match to {
        To::Ill => Script { fleet: ill_fleet(), ..script },
        To::Refusing(code) => Script { refuses: Some(code), ..script },
        To::Hanging => Script { hangs: true, ..script },
        To::Well | To::Nobody => script,
    })
    .await
}

#[tokio::test]
async fn every_exit_code_is_the_one_in_the_help() {
    let restart = &["node", "restart", "trigram", "-y"][..];
    for (code, to, args) in [
        (0, To::Well, &["status"][..]),
        (0, To::Well, &["--help"]),
        (0, To::Well, &["node", "restart", "--help"]),
        (0, To::Well, &["--version"]),
        (0, To::Well, &["node", "ls", "--state", "unreachable"]),
        (0, To::Well, restart),
        (1, To::Ill, &["status"]),
        (1, To::Well, &["ward", "restart", "vacuum", "-y"]),
        (1, To::Refusing(Code::Internal), restart),
        (1, To::Well, &["health", "--service", "asleep"]),
        (2, To::Well, &[]),
        (2, To::Well, &["nonsense"]),
        (2, To::Well, &["node"]),
        (2, To::Well, &["node", "restart"]),
        (2, To::Well, &["status", "--timeout", "soon"]),
        (2, To::Well, &["node", "restart", "trigram"]),
        (2, To::Well, &["node", "show", "s"]),
        (2, To::Well, &["events", "--kind", "nonsense"]),
        (2, To::Well, &["stop", "trigram", "-y"]),
        (2, To::Refusing(Code::FailedPrecondition), restart),
        (2, To::Well, &["status", "--supervisor", "https://h:1"]),
        (3, To::Nobody, &["status"]),
        (4, To::Well, &["node", "show", "nobody"]),
        (4, To::Well, &["ward", "logs", "nobody"]),
        (4, To::Well, &["group", "show", "nobody"]),
        (4, To::Well, &["explain", "nobody"]),
        (4, To::Well, &["error", "show", "01234567"]),
        (4, To::Well, &["restart", "nobody", "-y"]),
        (4, To::Well, &["ward", "ls", "--node", "nobody"]),
        (4, To::Well, &["ward", "ls", "-l", "no=label"]),
        (4, To::Well, &["call", "some.Service/Method"]),
        (5, To::Nobody, &["node", "ls"]),
        (5, To::Nobody, &["events", "-f"]),
        (5, To::Nobody, &["health"]),
        (5, To::Nobody, &["call", "some.Service/Method"]),
        (7, To::Refusing(Code::PermissionDenied), restart),
        (7, To::Refusing(Code::Unauthenticated), restart),
        (124, To::Hanging, &["node", "restart", "trigram", "-y", "--timeout", "2s"]),
    ] {
        let cluster = cluster(to).await;
        let address = if matches!(to, To::Nobody) { nowhere() } else { cluster.address.clone() };
        let supervisor = if args.contains(&"--supervisor") { vec![] } else { vec!["--supervisor", &address] };
        for format in [&[][..], &["-o", "json"]] {
            let ran = run(&[args, &supervisor, format].concat()).await;
            assert_eq!(ran.code, code, "{args:?} {to:?}: {ran:#?}");
            let looked = matches!(args[..], ["status" | "health", ..]) && code == 1;
            if code != 0 && !looked {
                assert!(ran.stdout.is_empty() || !format.is_empty(), "{args:?}: {ran:#?}");
                assert!(!ran.stderr.is_empty(), "{args:?}: {ran:#?}");
            }
            if code != 0 && !looked && !format.is_empty() {
                assert_eq!(ran.complaint_json()["error"]["exit"], code, "{args:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_partial_change_exits_with_6_and_an_interrupted_command_with_130() {
    let broken = Script { fleet: fleet(), broken_node: Some("sqlite"), ..Default::default() };
    let cluster = Cluster::start(broken).await;
    cluster.run(&["node", "restart", "scan", "sqlite", "-y"]).await.ends_with(6);

    for restart in [&["node", "restart"][..], &["restart"]] {
        let cluster = Cluster::start(Script { fleet: fleet(), hangs: true, ..Default::default() }).await;
        let mut command = command(&[restart, &["scan", "-y", "--supervisor", &cluster.address]].concat());
        let child = command
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        wardkeep_kit::until(|| !cluster.asked().is_empty()).await;
        wardkeep_kit::signal(child.id().unwrap(), nix::sys::signal::Signal::SIGINT);
        let ran = Ran::from(tokio::time::timeout(PATIENCE, child.wait_with_output()).await.unwrap().unwrap());
        ran.ends_with(130);
        assert!(ran.stderr.contains("may still happen"), "{ran:?}");
    }
}

#[tokio::test]
async fn a_closed_pipe_ends_every_command_quietly() {
    let cluster = Cluster::well().await;
    for args in ["status", "ward ls", "--help", "completions bash", "events -f -o jsonl", "ward ls -o jsonl"]
    {
        let line = format!(
            "{} {args} --supervisor {} | head -c 1 >/dev/null",
            env!("CARGO_BIN_EXE_wardkeep"),
            cluster.address
        );
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", &line]).kill_on_drop(true);
        let ran = finish(shell).await;
        assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{args}");
    }
}
