//! `wardkeep job` and `store`, with a service that answers at once: gRPC health.

use std::{fs, process::Stdio};

use nix::sys::signal::Signal;
use serde_json::Value as Json;
use tokio::io::AsyncWriteExt as _;
use tokio_util::sync::CancellationToken;
use wardkeep_kit::Process;
use wardkeep_node::{Node, Ward};

use crate::binary::{Site, wardkeep, within};

const METHOD: &str = "grpc.health.v1.Health/Check";

/// Runs a test with a supervisor, which has these settings, and a node.
async fn with_site(settings: &str, test: impl AsyncFnOnce(&Site, Process)) {
    let site = Site::empty();
    site.write_supervisor(settings);
    let ward = Ward::service("health", |_| tonic_health::server::health_reporter().1);
    let node = Node::builder("n")
        .supervisor(site.uri())
        .ward(ward.descriptors(tonic_health::pb::FILE_DESCRIPTOR_SET));
    let stop = CancellationToken::new();
    within(async {
        let supervisor = site.supervisor(&[]).await;
        let node = node.bind("127.0.0.1:0").await.unwrap().run_until(stop.clone().cancelled_owned());
        let test = async {
            site.view()
                .await
                .ward("n", "health", |ward| ward.state() == wardkeep_proto::v1::WardState::Running)
                .await;
            Box::pin(test(&site, supervisor)).await;
            stop.cancel();
        };
        tokio::join!(node, test).0.unwrap();
    })
    .await;
}

async fn ok(site: &Site, line: &str) -> String {
    let (code, text) = site.run_line(line).await;
    assert_eq!(code, 0, "{line}: {text}");
    text
}

async fn json(site: &Site, line: &str) -> Json {
    serde_json::from_str(&ok(site, &format!("{line} -o json")).await).unwrap()
}

async fn count(site: &Site, state: &str) -> u64 {
    json(site, "job ls -n 1").await["counts"][state].as_u64().unwrap_or_default()
}

fn start(site: &Site, line: &str) -> Process {
    let mut command = wardkeep();
    command.args(line.split(' ')).args(["--supervisor", &site.uri()]);
    Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chosen_id_adds_one_job_and_settings_come_from_the_file_and_the_command() {
    with_site(
        "[[queue]]\nname = 'my mail'\ntries = 3\nrate = '100/m'\nkeep = '7d'",
        async |site, _supervisor| {
            let add = format!("job add {METHOD} {{}} --id invoice-17 --tries 2 --try-timeout 1m --wait");
            let (first, again) = (json(site, &add).await, json(site, &add).await);
            assert_eq!(
                (&first, &first["job"]["runs"], &first["job"]["tries"]),
                (&again, &1.into(), &2.into())
            );
            let (code, said) =
                site.run_line(&format!(r#"job add {METHOD} {{"service":"x"}} --id invoice-17"#)).await;
            assert!(code == 2 && said.contains("has another method or request"), "{said}");
            assert_eq!(count(site, "done").await, 1);

            assert!(
                ok(site, "job queues -o wide")
                    .await
                    .contains("100/1m, dead after 3 failures, kept for 7days")
            );
            assert_eq!(site.run(&["job", "limit", "my mail", "--try-timeout", "9s"]).await.0, 0);
            site.write_supervisor("[[queue]]\nname = 'my mail'\ntries = 4");
            assert!(ok(site, "config apply supervisor -y").await.contains("tries 3 -> 4"));
            while !ok(site, "job queues -o wide")
                .await
                .contains("at a time, dead after 4 failures, 9s for a try\n")
            {}

            assert_eq!(site.run(&["job", "pause", "my mail"]).await.0, 0);
            assert_eq!(site.run(&["job", "add", METHOD, "--queue", "my mail"]).await.0, 0);
            while !ok(site, "status").await.contains("wardkeep job resume 'my mail'") {}
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn however_each_ends_the_same_command_goes_on_without_doubles_and_filters_take_all_jobs() {
    with_site("", async |site, _supervisor| {
        let lines = |bad| format!("{}{bad}\n{}", "{}\n".repeat(700), "{}\n".repeat(4_299));
        site.write("in", &lines("nonsense"));
        let add = format!("job add {METHOD} --each {} --in 1h --queue q", site.path("in"));
        let (code, said) = site.run_line(&add).await;
        let account = "500 jobs stored, up to line 500; to go on without duplicates, repeat the command\n";
        assert!(code == 2 && said.contains("line 701 of") && said.ends_with(account), "{said}");
        site.write("in", &format!("{{ }}\n{}", lines("{}")));
        let (code, said) = site.run_line(&add).await;
        assert!(code == 2 && said.contains("their lines have changed since"), "{said}");
        site.write("in", &lines("{}"));
        for signal in [Signal::SIGINT, Signal::SIGKILL] {
            // It cannot end, because nobody reads its other IDs.
            let mut command = wardkeep();
            command.args(add.split(' ')).args(["-o", "name", "--supervisor", &site.uri()]);
            let mut each = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
            tokio::io::AsyncReadExt::read_u8(each.stdout.as_mut().unwrap()).await.unwrap();
            wardkeep_kit::signal(each.id().unwrap(), signal);
            assert!(!each.wait_with_output().await.unwrap().status.success());
        }
        ok(site, &add).await;
        assert_eq!(count(site, "waiting").await, 5_000);

        assert_eq!(ok(site, "job ls --all -o name").await.lines().count(), 5_000);
        assert!(
            ok(site, "job ls -n 1500 -o name")
                .await
                .ends_with("listed the newest 1500; for the other 3500, add --all\n")
        );
        assert!(ok(site, "job ls -o jsonl").await.contains("wardkeep.note/v1"));
        assert_eq!(json(site, "job ls").await["more"], 4_900);
        assert!(
            site.run_line("job cancel --queue q")
                .await
                .1
                .contains("will not cancel 5000 waiting jobs; that needs")
        );
        assert_eq!(site.run_line("job purge --state waiting -y").await.0, 2);
        assert_eq!(site.run_line("job cancel --queue typo -y").await.0, 4);
        assert_eq!(ok(site, "job cancel --queue q -y").await, "cancelled 5000 jobs\n");
        assert_eq!(ok(site, "job purge --state cancelled -y").await, "purged 5000 jobs\n");
        let events = || async {
            Vec::from_iter(site.events().await.into_iter().filter(|it| it.text.contains("5000 jobs")))
        };
        while events().await.len() < 2 {}
        assert_eq!(events().await.len(), 2);
        // On a slow machine, lines of progress follow.
        let said = ok(site, &add).await;
        assert!(said.starts_with("added 5000 jobs\n"), "a run that is complete is forgotten: {said}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipe_is_stored_as_it_comes_and_goes_on_with_the_flags_that_are_named() {
    with_site("", async |site, _supervisor| {
        let add = format!("job add {METHOD} --each - --in 1h -o name");
        let mut each = start(site, &add);
        let mut pipe = each.child.stdin.take().unwrap();
        pipe.write_all(b"{}\n\n{}\n").await.unwrap();
        each.out.next().await;
        each.out.next().await;
        each.signal(Signal::SIGTERM);
        let id = each
            .err
            .word_after(
                "2 jobs stored, up to line 3; to go on without duplicates, repeat the command with --id ",
            )
            .await;
        assert_eq!(each.ended().await.code(), Some(130));
        for flags in [format!("--id {id} --skip 2"), format!("--id {id}")] {
            let mut each = start(site, &format!("{add} {flags}"));
            each.child.stdin.take().unwrap().write_all(b"{}\n\n{}\n{}").await.unwrap();
            assert!(each.ended().await.success());
            assert_eq!(count(site, "waiting").await, 3);
        }

        let mut forgetful = start(site, &format!("job add {METHOD}"));
        forgetful.err.says("to read it from standard input, add `-`").await;
        assert!(forgetful.ended().await.success(), "it does not wait for the pipe");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_data_directory_holds_jobs_that_must_not_be_repeated_and_the_original_does_not() {
    with_site("", async |site, supervisor| {
        ok(site, &format!("job add {METHOD} --in 1h")).await;
        ok(site, &format!("job add {METHOD} --in 1h --repeatable")).await;
        supervisor.killed().await;
        let data = site.path("data");
        let backup = site.path("backup");
        let copy = |from: &str, to: &str| {
            assert!(std::process::Command::new("cp").args(["-a", from, to]).status().unwrap().success());
        };
        copy(&data, &backup);

        let original = site.supervisor(&[]).await;
        assert_eq!([count(site, "waiting").await, count(site, "held").await], [2, 0]);
        original.killed().await;

        fs::remove_dir_all(&data).unwrap();
        fs::rename(&backup, &data).unwrap();
        let restored = site.supervisor(&[]).await;
        assert_eq!([count(site, "waiting").await, count(site, "held").await], [1, 1]);

        ok(site, &format!("job add {METHOD} --in 1h")).await;
        restored.killed().await;
        copy(&data, &backup);
        let again = site.supervisor(&[]).await;
        assert_eq!(
            [count(site, "waiting").await, count(site, "held").await],
            [2, 1],
            "it is the original now"
        );

        again.killed().await;
        copy(&format!("{backup}/."), &data);
        let _overwritten = site.supervisor(&[]).await;
        assert_eq!([count(site, "waiting").await, count(site, "held").await], [1, 2]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_holds_jobs_that_must_not_be_repeated_and_a_move_does_not() {
    with_site("", async |site, supervisor| {
        ok(site, "job limit q --concurrency 1").await;
        ok(site, "job pause q").await;
        for flags in ["", " --repeatable", " --in 1h"] {
            ok(site, &format!("job add {METHOD} --queue q{flags}")).await;
        }
        let export = async |name| {
            site.write(name, &site.run(&["store", "export", "--data-dir", &site.path("data")]).await.1)
        };
        let import = async |name, dir: &str, flags: &[&str]| {
            let mut command = wardkeep();
            command.args(["store", "import", "-o", "json", "--data-dir", &site.path(dir)]).args(flags);
            let output = command.stdin(fs::File::open(site.path(name)).unwrap()).output().await.unwrap();
            serde_json::from_slice::<Json>(&output.stdout).unwrap()["held"].clone()
        };
        export("hot").await;
        supervisor.killed().await;
        assert_eq!([import("hot", "restored", &[]).await, import("hot", "a", &["--no-hold"]).await], [2, 0]);
        export("cold").await;
        assert_eq!([import("cold", "moved", &[]).await, import("cold", "b", &[]).await], [0, 2]);
        export("cold").await;
        assert_eq!(import("cold", "again", &[]).await, 2, "it was moved already");
        site.supervisor(&[]).await.killed().await;
        export("cold").await;
        site.supervisor(&[]).await.killed().await;
        assert_eq!(import("cold", "c", &[]).await, 2, "its store has run since");

        fs::remove_dir_all(site.path("data")).unwrap();
        fs::rename(site.path("restored"), site.path("data")).unwrap();
        let _supervisor = site.supervisor(&[]).await;
        ok(site, "job resume q").await;
        while count(site, "done").await < 1 {}
        let (code, said) = site.run_line("status").await;
        assert!(code == 1 && said.contains("2 held jobs in queue q"), "{said}");
        assert!(ok(site, "job retry --queue q -y").await.starts_with("retried 0 jobs\nskipped 2 jobs"));
        assert_eq!(ok(site, "job retry --state held --include-unknown -y").await, "retried 2 jobs\n");
        while count(site, "done").await < 2 {}
        assert_eq!(count(site, "waiting").await, 1, "its time has not come");
    })
    .await;
}
