//! Calls to a program, and the life of its copies.

use tonic_types::StatusExt as _;

use super::*;

#[tokio::test]
async fn a_program_gets_what_a_rust_service_gets() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true\ndedupe = '1m'\nenv = { STREAMS = '2' }").await;
        assert!(lab.ok(r#"call test.Work/Do {"text":"pid"}"#).await.contains("text"));
        lab.ok(&format!("health --address {} --service test.Work", node.uri)).await;
        let result = async |request| node.send("Do", request).await.unwrap().into_inner().result;
        let left: f64 = result(with_header("left", "grpc-timeout", "50S")).await.parse().unwrap();
        assert!((20.0..51.0).contains(&left), "{left}");
        assert_eq!(
            result(with_header("header authorization", "authorization", "Bearer x")).await,
            "Bearer x"
        );
        assert_eq!(
            result(with_header("header wardkeep-caller", "wardkeep-caller", "operator/eve")).await,
            "None"
        );
        assert_eq!(node.ask(&format!("echo {}", "x".repeat(20 << 20))).await.result.len(), 20 << 20);

        let missing = node.call("Do", "missing").await.unwrap_err();
        assert_eq!((missing.code(), missing.message()), (Code::NotFound, "no such photo"));
        assert_eq!(missing.metadata().get("x-shelf").unwrap(), "7");
        let bug = Error::from_status(&node.call("Do", "bug").await.unwrap_err());
        assert_eq!(bug.as_proto().ward, "work");
        lab.shows(&format!("error show {}", bug.id()), "DATABASE_URL").await;

        let (id, note) = (uuid::Uuid::now_v7().to_string(), format!("note {} a 0", lab.site.path("once")));
        for _ in 0..2 {
            node.send("Once", with_header(&note, "wardkeep-request-id", &id)).await.unwrap();
        }
        assert_eq!(lab.site.lines("once").len(), 1);

        // More calls at a time than the program allows on one connection.
        let _calls = [(); 7].map(|()| node.call("Do", &format!("note {} a 1000", lab.site.path("many"))));
        lab.noted("many", 7).await;
    })
    .await;
}

#[tokio::test]
async fn the_details_of_a_programs_status_reach_the_caller() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true").await;
        let invalid = node.call("Do", "invalid").await.unwrap_err();
        assert_eq!((invalid.code(), invalid.message()), (Code::InvalidArgument, "no such size"));
        let violation = invalid.get_details_bad_request().unwrap().field_violations.remove(0);
        assert_eq!((violation.field.as_str(), violation.description.as_str()), ("width", "too wide"));
    })
    .await;
}

#[tokio::test]
async fn a_copy_that_dies_takes_only_its_own_calls_with_it() {
    with_lab(async |lab| {
        let node = lab.node("n", "worker.py 127.0.0.1:{port}", "serve = true\ncopies = 4").await;
        let note = format!("note {} a 3", lab.site.path("calls"));
        let (mut calls, mut pids) = (Vec::new(), Vec::new());
        for method in ["Do", "Once", "Once"] {
            calls.push(node.call(method, &note));
            pids.push(lab.noted("calls", calls.len()).await);
        }
        signal(pids[1], Signal::SIGKILL);
        assert_eq!(reason(&calls.remove(1).await.unwrap_err()), "OUTCOME_UNKNOWN");
        signal(pids[0], Signal::SIGKILL);
        assert_ne!(calls.remove(0).await.unwrap().pid, pids[0]);
        assert_eq!(calls.remove(0).await.unwrap().pid, pids[2]);
        assert_eq!(lab.site.lines("calls").len(), 4, "only the idempotent call was repeated");
        lab.shows("explain work", "has failed, and is replaced").await;
        assert_eq!(lab.shows("status", "n/work: several copies have failed within a minute").await.0, 1);
        assert_eq!(lab.ready("n", 1).await.incarnation, 1);

        let (request, path) = (Request::new("sleep 1000".to_owned()), "/test.Work/Watch".parse().unwrap());
        let stream =
            node.grpc().await.server_streaming(request, path, ProstCodec::<_, String>::default()).await;
        let mut stream = stream.unwrap().into_inner();
        let first = stream.message().await.unwrap().unwrap();
        signal(first.split(' ').next().unwrap().parse().unwrap(), Signal::SIGKILL);
        assert_eq!(reason(&stream.message().await.unwrap_err()), "OUTCOME_UNKNOWN");
    })
    .await;
}

#[tokio::test]
async fn the_steward_restarts_a_ward_whose_last_copy_dies_and_a_stop_lets_calls_finish() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true").await;
        signal(node.ask("pid").await.pid, Signal::SIGKILL);
        assert_eq!(lab.ready("n", 2).await.restarts, 1);
        let last = node.call("Once", &format!("note {} a 1", lab.site.path("calls")));
        lab.noted("calls", 1).await;
        lab.ok("ward stop work -y").await;
        assert!(!lives(last.await.unwrap().pid));
        assert_eq!(reason(&node.call("Do", "pid").await.unwrap_err()), "WARD_NOT_RUNNING");
        lab.ok("ward start work -y").await;
        let pid = node.ask("pid").await.pid;
        lab.site.write("n", "name = 'n'");
        lab.ok("config apply n -y").await;
        assert!(!lives(pid));
        assert_eq!(node.call("Do", "pid").await.unwrap_err().code(), Code::Unimplemented);
    })
    .await;
}

#[tokio::test]
async fn a_request_that_kills_two_copies_is_blocked() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true\ncopies = 3").await;
        assert_eq!(reason(&node.call("Do", "die").await.unwrap_err()), "NO_ANSWER");
        lab.shows("status", "wardkeep ward unblock n/work").await;
        assert_eq!(lab.ready("n", 1).await.incarnation, 1);
        assert_eq!(reason(&node.call("Do", "die").await.unwrap_err()), "REQUEST_BLOCKED");
        node.ask("pid").await;
    })
    .await;
}

#[tokio::test]
async fn old_copies_serve_until_a_new_version_works_and_finish_calls_that_outlast_the_grace() {
    with_lab(async |lab| {
        let keys =
            |version| format!("serve = true\ncopies = 2\ngrace = '100ms'\nstall_timeout = '8s'\nenv = {{ VERSION = '{version}' }}");
        let node = lab.node("n", WORKER, &keys("1")).await;
        lab.describe("n", WORKER, &keys("broken"));
        for command in ["config apply n -y", "ward restart work -y", "status"] {
            let (code, text) = lab.run(command).await;
            assert!(code != 0 && text.contains("fatal: cannot read settings.ini"), "{command}: {text}");
            assert_eq!(node.ask("pid").await.version, "1");
        }
// The ward is still starting, and its old copies are still watched.
node.ask(&format!("hang-once {}", lab.site.path("hung"))).await;
        let long = node.call("Once", &format!("note {} a 6", lab.site.path("calls")));
        let old = lab.noted("calls", 1).await;
        lab.describe("n", WORKER, &keys("2"));
        lab.ok("config apply n -y").await;
        assert_eq!([node.ask("pid").await.version, node.ask("pid").await.version], ["2", "2"]);
        assert_eq!(long.await.unwrap().version, "1");
        until(|| !lives(old)).await;
        lab.ok("status").await;
    })
    .await;
}

#[tokio::test]
async fn copies_are_recycled_without_a_failed_call() {
    with_lab(async |lab| {
        let fixed = wardkeep_kit::free_address();
        let (at_address, by_address) =
            (format!("worker.py {fixed}"), format!("{{ address = 'http://{fixed}' }}"));
        for (name, args, serve, limit, why) in [
            ("a", WORKER, "true", "calls = 20", "it had"),
            ("b", WORKER, "true", "memory = '150MiB'", "it used"),
            ("c", &at_address, &by_address, "age = '2s'", "it was 2s old"),
        ] {
            let node = lab.node(name, args, &format!("serve = {serve}\nrecycle = {{ {limit} }}")).await;
            let first = node.ask("grow").await.pid;
            while node.call("Once", "sleep 0.01").await.unwrap().pid == first {}
            lab.shows("events", &format!("copy 1 was recycled: {why}")).await;
            assert_eq!(lab.ready(name, 1).await.incarnation, 1);
        }
    })
    .await;
}

#[tokio::test]
async fn a_copy_that_is_stuck_says_where_and_another_one_answers() {
    with_lab(async |lab| {
        for (name, option, shown) in
            [("a", "stacks", "in stuck_in_here"), ("b", "no-stacks", "stuck on a call for 2s")]
        {
            let keys = "serve = true\ncopies = 2\nstall_timeout = '2s'";
            let node = lab.node(name, &format!("{WORKER} {option}"), keys).await;
            node.ask(&format!("hang-once {}", lab.site.path(option))).await;
            let ward = lab.ready(name, 2).await;
            assert!(ward.stalled_at.is_some());
            lab.shows(&format!("explain {name}/work"), shown).await;
            lab.shows(&format!("error show {}", ward.last_error_id), "waiting for a lock").await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_call_that_hangs_again_after_a_restart_is_seen_again() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true\nstall_timeout = '1s'").await;
        assert_eq!(reason(&node.call("Do", "sleep 1000").await.unwrap_err()), "NO_ANSWER");
        assert_eq!(lab.ready("n", 3).await.restarts, 2);
    })
    .await;
}

#[tokio::test]
async fn a_frozen_copy_gets_no_calls_and_is_replaced_after_the_pulse_timeout() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true\ncopies = 2\npulse_timeout = '8s'").await;
        let frozen = node.ask("pid").await.pid;
        signal(frozen, Signal::SIGSTOP);
        lab.shows("status", "n/work: copy").await;
        for _ in 0..4 {
            node.call("Once", "pid").await.unwrap();
        }
        lab.shows("events", "was stopped after 8s, because it does not answer").await;
        assert!(!lives(frozen));
    })
    .await;
}

#[tokio::test]
async fn a_restart_of_nodes_waits_for_their_programs_and_ends_at_one_that_fails() {
    with_lab(async |lab| {
        let nodes =
            [lab.node("a", WORKER, "serve = true").await, lab.node("b", WORKER, "serve = true").await];
        lab.ok("node restart a -y").await;
        nodes[0].ask("pid").await;
        let untouched = nodes[1].ask("pid").await.pid;
        lab.describe("a", WORKER, "serve = true\nenv = { VERSION = 'broken' }");
        let (code, text) = lab.run("node restart a b -y --timeout 1m").await;
        assert!(code != 0 && text.contains("settings.ini") && text.contains("not tried: b"), "{text}");
        assert_eq!(nodes[1].ask("pid").await.pid, untouched);
    })
    .await;
}

#[tokio::test]
async fn exceptions_of_one_method_are_grouped_by_cause_and_not_by_the_values_in_them() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true").await;
        let group = async |command| {
            Error::from_status(&node.call("Once", command).await.unwrap_err()).group_hash().to_owned()
        };
        let full = group("fail disk 7 is full at /var/a").await;
        assert_eq!(group("fail disk 12 is full at /srv/b").await, full);
        assert_ne!(group("bug").await, full);
        lab.shows("error ls -o wide", "DATABASE_URL").await;
        assert!(lab.ok("error ls -o wide").await.contains("disk 12 is full"));
    })
    .await;
}

#[tokio::test]
async fn a_copy_over_its_max_memory_is_replaced_by_one_with_the_variables_of_now() {
    with_lab(async |lab| {
        lab.site.write("env", "VERSION=old");
        let keys = format!("serve = true\nmax_memory = '200MiB'\nenv_file = {:?}", lab.site.path("env"));
        let node = lab.node("n", WORKER, &keys).await;
        assert_eq!(node.ask("grow").await.version, "old");
        lab.site.write("env", "VERSION=new");
        poll_until(ms(50), async || node.ask("").await.version == "new").await;
        lab.shows("explain work -o json", "and its max_memory is 200 MiB").await;
    })
    .await;
}
