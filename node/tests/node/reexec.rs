//! Restarts in place: the process ID and the port stay, and no connection is refused.

use std::{net::SocketAddr, path::Path, process::Stdio, time::Duration};

use nix::sys::signal::Signal;
use tokio::{net::TcpStream, process::Command};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use wardkeep_proto::{
    duration,
    v1::{self, command::Kind, node_message::Kind as Up},
};

use crate::support::{supervisor::*, *};

fn node(program: &Path, supervisor: &FakeSupervisor) -> Process {
    let mut command = Command::new(program);
    Process::start(command.env("SUPERVISOR", &supervisor.uri).stdout(Stdio::piped()))
}

#[tokio::test]
async fn a_node_restarts_in_place_and_refuses_no_connection_meanwhile() {
    build_examples();
    within(async {
        let mut supervisor = FakeSupervisor::start().await;
        let mut process = node(&example("reexec_node"), &supervisor);
        let address: SocketAddr = process.out.next().await.parse().unwrap();
        let connects = tokio::task::spawn(async move {
            let mut connected = 0u64;
            loop {
                match TcpStream::connect(address).await {
                    Ok(_) => connected += 1,
                    Err(error) => return (connected, error),
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });

        let mut boots = Vec::new();
        // Restarts twice, because an inherited listener must be inheritable again.
        for epoch in 1..=3 {
            let (mut session, hello) = supervisor.session().await;
            let info = hello.node.unwrap();
            assert_eq!(info.pid, process.pid());
            assert_eq!(info.uri, format!("http://{address}"));
            assert!(!boots.contains(&info.boot_id), "a new boot");
            boots.push(info.boot_id);
            session.welcome(epoch, Duration::from_secs(5)).await;
            if epoch == 3 {
                break;
            }
            let drain_timeout = Some(duration(Duration::from_millis(500)));
            session
                .command(epoch, Kind::RestartNode(v1::RestartNode { drain_timeout, ..Default::default() }))
                .await
                .unwrap();
            session
                .find(|up| matches!(up, Up::Goodbye(v1::Goodbye { restarting: true, .. })).then_some(()))
                .await;
            session.closed().await;
            drop(session);
            assert_eq!(process.out.next().await, address.to_string());
        }
        let channel =
            wardkeep_client::endpoint(&format!("http://{address}")).unwrap().connect().await.unwrap();
        HealthClient::new(channel).check(HealthCheckRequest::default()).await.unwrap();
        assert!(!connects.is_finished(), "a connection was refused: {:?}", connects.await);
        connects.abort();

        process.signal(Signal::SIGTERM);
        assert!(process.child.wait().await.unwrap().success());
    })
    .await;
}

#[tokio::test]
async fn a_node_goes_on_and_refuses_to_restart_if_its_program_could_not_run_again() {
    build_examples();
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let (program, spare) = (dir.path().join("node"), dir.path().join("spare"));
        // Not in this process: a child of another test could inherit the open file, which then cannot be run.
        for copy in [&spare, &program] {
            assert!(
                Command::new("cp").arg(example("reexec_node")).arg(copy).status().await.unwrap().success()
            );
        }
        let mut supervisor = FakeSupervisor::start().await;
        let mut process = node(&program, &supervisor);
        let (mut session, hello) = supervisor.session().await;
        session.welcome(1, Duration::from_secs(5)).await;
        let restart = || Kind::RestartNode(v1::RestartNode::default());
        std::fs::remove_file(&program).unwrap();
        let gone = session.command(1, restart()).await.unwrap_err();
        assert!(gone.what().ends_with("node is not an executable file"), "{gone}");
        let broken = dir.path().join("broken");
        std::fs::write(&broken, "#!/bin/sh\necho \"no library $1\" >&2; exit 1\n").unwrap();
        std::fs::set_permissions(&broken, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        std::fs::rename(&broken, &program).unwrap();
        let error = session.command(1, restart()).await.unwrap_err();
        assert_eq!(
            (error.reason(), error.what()),
            ("RESTART_REFUSED", "not restarted, because the new process could not run: no library --check")
        );
        session.report().await;
        std::fs::rename(&spare, &program).unwrap();
        session.command(1, restart()).await.unwrap();
        let (_session, again) = supervisor.session().await;
        assert_ne!(hello.node.unwrap().boot_id, again.node.unwrap().boot_id);
        process.child.kill().await.unwrap();
    })
    .await;
}
