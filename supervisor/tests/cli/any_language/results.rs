//! Programs that are alive, and do not answer as they should.

use super::*;

const ONE_THREAD: &str = "one_thread.py {socket}";
const ITS_SERVICE: &str = "serve = { services = ['test.Work'], stop_first = false }";

/// Longer than a frozen copy is left alone, with the time that its checks take.
const LONG: Duration = Duration::from_secs(15);

/// Calls each node in turn until `then` is done. Returns what that returns.
async fn under_load<T>(nodes: &[Client], then: impl Future<Output = T>) -> T {
    let mut nodes = nodes.iter().cycle();
    let call = async || _ = nodes.next().expect("there are no nodes").call("Once", "pid").await;
    during(repeat(ms(5), call), then).await
}

async fn nodes(lab: &mut Lab, keys: &str) -> Vec<Client> {
    let keys = format!("serve = true\nenv = {{ OUTAGE = {:?} }}\n{keys}", lab.site.path("outage"));
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        nodes.push(lab.node(name, WORKER, &keys).await);
    }
    nodes
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn a_shared_outage_is_one_problem_that_restarts_nothing_and_ends_by_itself() {
    with_lab(async |lab| {
        let nodes = nodes(lab, "").await;
        under_load(&nodes, async {
            lab.shows("ward show work", "Once").await;
            lab.ok("status").await;
            lab.site.write("outage", "");
            let (code, status) = lab.shows("status", "of its calls on 3 of 3 nodes since").await;
            assert!(code == 1 && status.starts_with("3 nodes, 3 wards: work fails"), "{status}");
            let id = status.split("db pool is broken [error ").nth(1).expect(&status).split(']').next();
            lab.shows(&format!("error show {}", id.unwrap()), "db pool is broken").await;
            lab.shows("ward ls", "100%").await;
            std::fs::remove_file(lab.site.path("outage")).unwrap();
            lab.shows("status", "all well").await;
        })
        .await;
        assert!(lab.site.fleet().await.wards.iter().all(|ward| ward.incarnation == 1));
    })
    .await;
}

#[tokio::test]
async fn a_ward_that_fails_where_its_replicas_succeed_is_restarted() {
    with_lab(async |lab| {
        let nodes = nodes(lab, "").await;
        nodes[1].ask("break").await;
        under_load(&nodes, async {
            lab.ready("b", 2).await;
            lab.shows("explain b/work", "calls, the other two 0 of").await;
            lab.shows("status", "all well").await;
        })
        .await;
        assert_eq!((lab.ready("a", 1).await.incarnation, lab.ready("c", 1).await.incarnation), (1, 1));
    })
    .await;
}

#[tokio::test]
async fn on_a_node_that_only_observes_such_a_ward_is_reported_once_and_kept() {
    with_lab(async |lab| {
        lab.node_keys = "observe = true";
        let nodes = nodes(lab, "").await;
        let broken = nodes[1].ask("break").await.pid;
        under_load(&nodes, lab.shows("status", "not restarted, because of --observe")).await;
        let (_, events) = lab.shows("events", "would have restarted it").await;
        assert!(lives(broken) && events.matches("would have").count() == 1, "{events}");
    })
    .await;
}

#[tokio::test]
async fn jobs_count_like_calls_and_mistakes_of_callers_do_not() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = true").await;
        for _ in 0..10 {
            node.call("Do", "invalid").await.unwrap_err();
        }
        lab.shows("ward show n/work", " 0%").await;
        lab.ok("status").await;
        for _ in 0..5 {
            lab.ok(r#"job add test.Work/Once {"text":"bug"}"#).await;
        }
        lab.shows("status", "on node n since").await;
        lab.describe("n", WORKER, "serve = true\nmax_failure_rate = 1");
        lab.ok("config apply n -y").await;
        lab.shows("ward ls", "running").await;
        assert_eq!(lab.ready("n", 1).await.incarnation, 1);
    })
    .await;
}

#[tokio::test]
async fn a_broken_copy_is_avoided_and_then_replaced_if_that_is_allowed() {
    with_lab(async |lab| {
        let keys = "serve = true\ncopies = 4";
        let node = [lab.node("n", WORKER, &format!("{keys}\nreplace_failing = false")).await];
        let broken = node[0].ask("break").await.pid;
        under_load(&node, lab.shows("status", "not replaced because replace_failing is off")).await;
        let mut failed = 0;
        for _ in 0..200 {
            failed += u32::from(node[0].call("Once", "pid").await.is_err());
        }
        assert!(lives(broken) && failed <= 25, "{failed} calls have failed");

        lab.describe("n", WORKER, keys);
        lab.ok("config apply n -y").await;
        under_load(&node, until(|| !lives(broken))).await;
        lab.shows("explain work", "calls, the other three 0 of").await;
        assert_eq!(lab.ready("n", 1).await.incarnation, 1);
    })
    .await;
}

#[tokio::test]
async fn a_frozen_copy_loses_its_streams_but_none_that_is_busy_under_a_debugger_or_to_be_kept() {
    with_lab(async |lab| {
        let frozen = lab.node("frozen", WORKER, "serve = true").await;
        let kept = lab.node("kept", WORKER, "serve = true\nreplace_frozen = false").await;
        let busy = lab.node("busy", ONE_THREAD, ITS_SERVICE).await;
        let debugged = lab.node("debugged", ONE_THREAD, ITS_SERVICE).await;

        let (request, path) = (Request::new("sleep 1000".to_owned()), "/test.Work/Watch".parse().unwrap());
        let codec = ProstCodec::<_, String>::default();
        let mut stream =
            frozen.grpc().await.server_streaming(request, path, codec).await.unwrap().into_inner();
        stream.message().await.unwrap();
        let (first, second) = (frozen.ask("pid").await.pid, kept.ask("pid").await.pid);
        signal(first, Signal::SIGSTOP);
        signal(second, Signal::SIGSTOP);
        let at_breakpoint = debugged.call("Once", "breakpoint");
        let long = wardkeep_kit::scaled(LONG, 4 * LONG);
        let computes = busy.call("Once", &format!("compute {}", long.as_secs()));

        assert_eq!(stream.message().await.unwrap_err().code(), Code::Unavailable);
        lab.ready("frozen", 2).await;
        assert!(!lives(first));
        lab.shows("explain frozen/work", "frozen").await;
        tokio::select! {
            ended = at_breakpoint => panic!("the call under the debugger has ended: {ended:?}"),
            reply = computes => assert_eq!(reply.unwrap().result, "done"),
        }
        assert!(lives(second));
        signal(second, Signal::SIGCONT);
        assert_eq!(kept.ask("pid").await.pid, second);
    })
    .await;
}

#[tokio::test]
async fn a_silent_copy_is_replaced_and_finishes_its_call_whether_or_not_the_caller_waits() {
    with_lab(async |lab| {
        let waits = lab.node("waits", ONE_THREAD, ITS_SERVICE).await;
        let leaves = lab.node("leaves", ONE_THREAD, ITS_SERVICE).await;
        let old = leaves.call("Once", "").await.unwrap().pid;
        let pipes = ["waits.pipe", "leaves.pipe"].map(|name| lab.site.path(name));
        let awaited = waits.call("Once", &format!("wait {}", pipes[0]));
        tokio::select! {
            ended = leaves.send("Once", Request::new(format!("wait {}", pipes[1]))) => panic!("{ended:?}"),
            () = until(|| std::fs::exists(&pipes[1]).unwrap()) => {}
        }

        for (node, client) in [("waits", &waits), ("leaves", &leaves)] {
            lab.shows(&format!("explain {node}/work"), "neither answers").await;
            assert_ne!(client.call("Once", "").await.unwrap().pid, old);
        }
        assert!(lives(old));
        for pipe in &pipes {
            drop(tokio::fs::OpenOptions::new().write(true).open(pipe).await.unwrap());
            until(|| !std::fs::exists(pipe).unwrap()).await;
        }
        assert_eq!(awaited.await.unwrap().result, "done");
        until(|| !lives(old)).await;
    })
    .await;
}

#[tokio::test]
async fn a_silent_copy_finishes_its_work_for_a_stream_that_may_not_be_repeated() {
    with_lab(async |lab| {
        let node = lab.node("a", ONE_THREAD, &format!("{ITS_SERVICE}\ngrace = '10ms'")).await;
        let old = node.call("Once", "").await.unwrap().pid;
        let pipe = lab.site.path("pipe");
        let request = Request::new(format!("wait {pipe}"));
        let path = "/test.Work/Watch".parse().unwrap();
        let codec = ProstCodec::<_, String>::default();
        let mut stream = node.grpc().await.server_streaming(request, path, codec).await.unwrap().into_inner();
        assert_eq!(stream.message().await.unwrap().unwrap(), "begun");

        lab.shows("explain a/work", "neither answers").await;
        assert_ne!(node.call("Once", "").await.unwrap().pid, old);
        assert!(lives(old));
        drop(tokio::fs::OpenOptions::new().write(true).open(&pipe).await.unwrap());
        assert!(stream.message().await.unwrap().unwrap().ends_with("done"));
        until(|| !lives(old)).await;
    })
    .await;
}

#[tokio::test]
async fn a_slow_node_that_the_proxy_avoids_is_named_and_not_restarted() {
    with_lab(async |lab| {
        for (name, slower) in [("a", 0.0), ("b", 0.0), ("c", 1.0)] {
            lab.node(name, WORKER, &format!("serve = true\nenv = {{ SLOWER = '{slower}' }}")).await;
        }
        let (_proxy, proxy) = lab.proxy(&[]).await;
        let load = async || loop {
            proxy.ask("sleep 0.005").await;
        };
        let callers = async { tokio::join!(load(), load(), load(), load()) };
        let (code, status) = during(callers, lab.shows("status", "work is slow on c (")).await;
        assert_eq!((code, lab.ready("c", 1).await.incarnation), (0, 1), "{status}");
    })
    .await;
}
