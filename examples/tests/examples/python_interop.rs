//! Interoperability with Python's grpcio, which shares no code with us. A Python client calls a node: calls,
//! streams, health, reflection, errors and deadlines. And a Python server with default limits stands
//! replicated requests.
//!
//! These tests need the packages in `testing/interop/python/requirements.txt`, for `python3` or the Python
//! that `WARDKEEP_PYTHON` names. Without them, the tests are skipped. With `WARDKEEP_CI=1` they fail instead.

use std::{
    env,
    io::Write as _,
    process::{Output, Stdio},
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use http::uri::PathAndQuery;
use tokio::process::Command;
use tonic::{Request, client::Grpc};
use wardkeep_client::{HedgeDelay, HedgingLimits, Member, Replicated, ReplicationPolicy};
use wardkeep_proto::Error;

use crate::support::{Trouble, in_time, listening, python, script};

fn report(output: &Output, log: &str) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    format!("{}\n{}\n\nThe node's log:\n{log}", text(&output.stdout), text(&output.stderr))
}

/// Runs a script from `testing/interop/python` against a new node. The node must still run afterwards.
async fn run(name: &str, args: &[&str], log_filter: &str) {
    let Some(python) = python().await else { return };
    let mut node = Trouble::start(args, log_filter).await;
    let mut check = Command::new(python);
    check.arg(script(name)).arg(&node.address).kill_on_drop(true);
    let output = in_time(300, "the Python peer", check.output()).await.unwrap();
    assert!(output.status.success(), "{}", report(&output, &node.log()));
    std::io::stdout().write_all(&output.stdout).unwrap();
    let ended = node.process.child.try_wait().unwrap();
    assert!(ended.is_none(), "the node ended under the checks: {ended:?}");
}

#[tokio::test]
async fn a_python_peer_calls_a_node_and_reads_its_errors() {
    run("check.py", &[], "info").await;
}

#[tokio::test]
async fn a_python_peer_reads_each_kind_of_error_every_time() {
    // With logging, the huge errors would write a gigabyte. On a slow machine, the script overloads the ward.
    run("errors.py", &["--unlimited"], "off").await;
}

const FIND: &str = "/third.Party/Find";

/// Makes this many calls, 64 at a time, and returns how many failed. Each call has a loser that is cancelled.
async fn race(channel: &Replicated, calls: usize) -> usize {
    let failed = AtomicUsize::new(0);
    let all = stream::iter(0..calls).for_each_concurrent(64, |_| async {
        let mut client = Grpc::new(channel.clone());
        client.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::<(), String>::default();
        match client.unary(Request::new(()), PathAndQuery::from_static(FIND), codec).await {
            Ok(reply) => assert_eq!(reply.into_inner().len(), 98),
            Err(status) => {
                eprintln!("{:?}", Error::from_status(&status));
                failed.fetch_add(1, SeqCst);
            }
        }
    });
    in_time(120 + calls as u64 / 50, "the calls", all).await;
    failed.into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_python_server_with_default_limits_loses_no_racing_call_and_no_connection() {
    let Some(python) = python().await else { return };
    let calls = env::var("WARDKEEP_RACING_CALLS")
        .map_or(wardkeep_kit::scaled(1_000, 3_000), |calls| calls.parse().unwrap());
    let hedged =
        ReplicationPolicy::Hedged { delay: HedgeDelay::Fixed(Duration::from_millis(1)), max_attempts: 2 };
    for policy in [ReplicationPolicy::All(2), hedged] {
        let mut server = Command::new(&python);
        let (mut server, address) = listening(server.arg(script("server.py")).stdin(Stdio::piped())).await;
        let uri = format!("http://{address}");
        // The server is listed twice, so both attempts of a call go to it.
        let channel = Replicated::builder()
            .start_in_order()
            .members([Member::new("a", &uri).untrusted(), Member::new("b", &uri).untrusted()])
            .idempotent(FIND)
            .policy_for(FIND, policy)
            .hedging_limits(HedgingLimits::default().step_down(false).hedge_budget(1.0, 1_000))
            .build()
            .unwrap();
        assert_eq!(race(&channel, calls).await, 0, "{policy:?}");
        let stats = channel.stats();
        channel.close().await;
        drop(server.child.stdin.take());
        let told = in_time(60, "the server's word", server.out.next()).await;
        eprintln!("{policy:?}: {told}; {stats:?}");
        // No connection was lost, and no attempt was repeated, as it would be after a GOAWAY. (There may be
        // more than one connection, because losers that are left to finish take up streams.)
        assert_eq!((stats.connection_errors, stats.transparent), (0, 0), "{policy:?}: {stats:?}");
        assert_eq!(stats.attempts, 2 * stats.calls, "{policy:?}: {stats:?}");
        let cancelled = told.strip_prefix(&format!("answered {calls}, cancelled ")).expect(&told);
        // The other losers were cancelled before their handlers had begun.
        assert!(cancelled.parse::<usize>().unwrap() > calls / 2, "{policy:?}: {told}");
        assert!(in_time(60, "the server's end", server.ended()).await.success());
    }
}
