//! Programs that do something wrong. `status` says what, and callers get a well-formed error or another copy.

use super::*;

#[tokio::test]
async fn status_says_why_a_program_is_never_ready() {
    with_lab(async |lab| {
        let taken = format!("serve = {{ address = {:?} }}", lab.site.uri());
        let cases = [
            ("worker.py 127.0.0.1:0", "serve = true", "copy 1 listens on port"),
            ("worker.py unix:{socket} no-reflection", "serve = true", "copy 1 has no gRPC reflection"),
            ("-m http.server -b 127.0.0.1 {port}", "serve = true", "it has to serve gRPC without TLS"),
            (WORKER, "serve = { services = ['test.Wrok'] }", "has no service test.Wrok, only [test.Work]"),
            (WORKER, "serve = { descriptors = 'work.proto' }", "make the file with `protoc"),
            ("worker.py", &taken, "Address already in use"),
        ];
        for (number, (args, keys, _)) in cases.iter().enumerate() {
            let node = lab.launch(&format!("n{number}"), args, keys).await;
            assert_eq!(reason(&node.call("Do", "pid").await.unwrap_err()), "WARD_NOT_RUNNING");
        }
        for (.., line) in cases {
            lab.shows("status", line).await;
        }
        for number in 0..5 {
            assert_eq!(lab.shows("status", &format!("n{number}/work: copy 1 ")).await.0, 1);
        }
    })
    .await;
}

#[tokio::test]
async fn a_copy_that_answers_wrongly_is_named_and_safe_calls_go_to_another() {
    with_lab(async |lab| {
        let set = lab.site.path("work.bin");
        let mut protoc = tokio::process::Command::new(&lab.python);
        protoc.args(["-m", "grpc_tools.protoc", "-I.", "work.proto", "-o", &set]).current_dir(SCRIPTS);
        assert!(protoc.status().await.unwrap().success());
        for (fault, line, code) in [
            ("closes", "closed the connection during a call", Code::Unavailable),
            ("no-status", "its trailers have no grpc-status", Code::Unknown),
            ("html", "HTTP status 502, content type text/html", Code::Unavailable),
        ] {
            let args = format!("broken.py {fault} {}.first", lab.site.path(fault));
            let node =
                lab.node(fault, &args, &format!("serve = {{ descriptors = {set:?} }}\ncopies = 2")).await;
            for _ in 0..10 {
                node.ask("pid").await;
            }
            assert_eq!(lab.shows("status", line).await.0, 1);
            let failed = loop {
                if let Err(status) = node.call("Once", "sleep 0.05").await {
                    break Error::from_status(&status);
                }
            };
            assert_eq!((failed.reason(), failed.is_malformed()), ("OUTCOME_UNKNOWN", false));
            assert_eq!(failed.code(), code);
        }
        let args = format!("broken.py bad-details {}", lab.site.path("details.first"));
        let node = lab.node("details", &args, &format!("serve = {{ descriptors = {set:?} }}")).await;
        assert_eq!(node.call("Once", "pid").await.unwrap_err().code(), Code::NotFound);
    })
    .await;
}

#[tokio::test]
async fn services_that_change_or_belong_to_another_ward_are_named() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true").await;
        let first = node.ask("offer test.Late").await.pid;
        lab.shows("status", "copy 1 has changed its services from [test.Work] to [test.Late, test.Work]")
            .await;
        assert_eq!(lab.ready("n", 1).await.spec.unwrap().services, ["test.Late", "test.Work"]);
        let lines = lab.site.lines("n");
        lab.site.write(
            "n",
            &format!("{}\n{}", lines.join("\n"), lines[1..].join("\n").replace("'work'", "'twin'")),
        );
        lab.ok("config apply n -y").await;
        lab.shows("status", "n/twin: two wards of node n answer the service test.Work").await;
        assert_eq!(node.ask("pid").await.pid, first);
        lab.site.write("n", &lines.join("\n").replace("'work'", "'twin'"));
        lab.ok("config apply n -y").await;
        lab.shows("status", "all well").await;
        assert_ne!(node.ask("pid").await.pid, first);
    })
    .await;
}

#[tokio::test]
async fn a_program_without_reflection_serves_what_its_file_lists() {
    with_lab(async |lab| {
        let node =
            lab.node("n", &format!("{WORKER} no-reflection"), "serve = { services = ['test.Work'] }").await;
        assert_eq!(node.ask("echo hello").await.result, "hello");
    })
    .await;
}

#[test]
fn settings_that_cannot_work_are_refused_with_their_line() {
    let site = Site::empty();
    for (keys, line) in [
        ("dedupe = '1s'", ":4: ward w: dedupe needs `serve = true`"),
        ("copies = 2\nrestart = 'temporary'", ":4: ward w: copies are for a program that keeps running"),
        ("release_with = 'w'", ":4: ward w: release_with names the ward itself"),
        (
            "release_with = 'x'\n[[ward]]\nname = 'x'\ncommand = 'x'",
            ":4: ward w: release_with names x, which does not serve",
        ),
        ("stall_timeout = '1s'", ":4: ward w: stall_timeout is about calls"),
        ("serve = 'yes'", ":4: serve must be true, or a table"),
        ("serve = { adress = 'x' }", ":4: unknown field `adress`; did you mean `address`?"),
        ("serve = { address = '9000' }", ":4: ward w: serve has the address"),
        ("serve = true\ncopies = 0", ":5: ward w: copies must be between"),
        (
            "serve = { address = 'http://localhost:1' }\ncopies = 2",
            ":5: ward w: copies cannot share one address",
        ),
        ("serve = true\nrecycle = { calls = 0 }", ":5: ward w: recycle has a limit of 0"),
    ] {
        site.write("n", &format!("[[ward]]\nname = 'w'\ncommand = ['x']\n{keys}"));
        let refused = wardkeep::config::node(site.path("n").as_ref(), &[]).map(drop).unwrap_err();
        assert!(refused.contains(line), "{refused}");
    }
}
