//! Process wards with a gRPC health probe, and the stop signals of programs.

use std::time::Duration;
use wardkeep_node::ProcessWard;

use tonic_health::{ServingStatus, server::HealthReporter};
use wardkeep_node::{Node, NodeSnapshot, Program, Services, Ward};
use wardkeep_proto::{error::Code, v1::WardState};

use crate::support::*;

/// A health service, as a program would have it.
struct Health {
    uri: String,
    reporter: HealthReporter,
    serving: Running,
}

impl Health {
    async fn start() -> Self {
        let (reporter, service) = tonic_health::server::health_reporter();
        let (uri, serving) = serve(Services::new().with(service)).await;
        let health = Self { uri, reporter, serving };
        health.says(ServingStatus::NotServing).await;
        health
    }

    async fn says(&self, status: ServingStatus) {
        self.reporter.set_service_status("example.Solver", status).await;
    }
}

fn solver(uri: &str) -> ProcessWard {
    let often = Duration::from_millis(30);
    let program = Program::new("sleep").arg("1000").probe(uri, "example.Solver").unwrap();
    let program = program.probes_every(often, Duration::from_millis(1_500)).unwrap();
    Ward::process("solver", program).pulse_timeout(Duration::from_secs(2))
}

#[tokio::test]
async fn a_probed_program_is_ready_when_it_serves_and_restarted_when_it_no_longer_does() {
    let health = Health::start().await;
    with(node([solver(&health.uri)]), async |node| {
        let says = |now: &NodeSnapshot, why: &str| {
            let ward = find(now, "solver");
            let waits = ward.status.starts_with("not ready since ") && ward.status.ends_with(why);
            waits && ward.state() == WardState::Starting
        };
        node.until(|now| says(now, "says: NOT_SERVING")).await;
        health.says(ServingStatus::Serving).await;
        node.running("solver", 1).await;
        node.until(|now| find(now, "solver").status.is_empty()).await;
        health.says(ServingStatus::NotServing).await;
        let now = node.until(|now| find(now, "solver").status.starts_with("its health probe fails")).await;
        assert_eq!(find(&now, "solver").status, "its health probe fails: NOT_SERVING");
        // The ward is restarted when its pulse timeout passes. It is ready again only after another SERVING.
        node.until(|now| {
            find(now, "solver").incarnation == 2 && find(now, "solver").state() == WardState::Starting
        })
        .await;
        health.says(ServingStatus::Serving).await;
        node.running("solver", 2).await;
        // If the probe gets no answer, that is no pulse either.
        health.serving.stop().await;
        node.until(|now| find(now, "solver").incarnation >= 3).await;
    })
    .await;
}

#[tokio::test]
async fn the_status_of_a_starting_ward_says_why_its_probe_fails() {
    within(async {
        let health = Health::start().await;
        let probed = |name: &'static str, uri: &str, service: &str| {
            Ward::process(name, Program::new("sleep").arg("1000").probe(uri, service).unwrap())
        };
        let nobody = format!("http://{}", wardkeep_kit::free_address());
        let node = node([probed("nobody", &nobody, ""), probed("typo", &health.uri, "example.Slover")]).await;
        for (name, why) in [
            ("nobody", "Connection refused (os error 111)"),
            ("typo", "it has no service \"example.Slover\"; correct the probe's service"),
        ] {
            let now = node.until(|now| find(now, name).status.ends_with(why)).await;
            assert_eq!(find(&now, name).state(), WardState::Starting);
        }
        node.stop().await;
        health.serving.stop().await;
    })
    .await;
}

#[tokio::test]
async fn a_probe_that_cannot_work_is_refused() {
    let program = || Program::new("true").probe("http://127.0.0.1:1", "").unwrap();
    assert!(Program::new("true").probe("nowhere", "").is_err());
    assert!(Program::new("true").probes_every(Duration::from_secs(1), Duration::from_secs(1)).is_err());
    assert!(program().probes_every(Duration::ZERO, Duration::from_secs(1)).is_err());
    let bound = async |ward: Ward| Node::builder("n").ward(ward).bind("127.0.0.1:0").await.map(drop);
    // The default pulse timeout fits the probe.
    let slow = program().probes_every(Duration::from_secs(20), Duration::from_secs(5)).unwrap();
    bound(Ward::process("w", slow).into()).await.unwrap();
    let hasty = Ward::process("w", program()).pulse_timeout(Duration::from_millis(1_500));
    let error = bound(hasty.into()).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert_eq!(
        error.what(),
        "ward w: pulse_timeout (1.5s) must be longer than its probe's interval and timeout together (1.5s)"
    );
    let both = bound(Ward::process("w", program().notifies()).into()).await.unwrap_err();
    assert!(both.what().contains("only one of them can say when it is ready"), "{both}");
}

#[tokio::test]
async fn a_program_gets_the_stop_signal_it_wants_and_alone_where_it_stops_its_children() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let told = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap_or_default();
        let script = "\
            trap 'echo child >> $F' INT TERM; echo up > $F.up; while :; do sleep 0.01; done & child=$!; \
            trap 'echo int >> $F; kill -0 $child && echo lives >> $F; kill -9 $child; exit 0' INT; \
            trap 'echo term >> $F; exit 0' TERM; \
            until test -e $F.up; do sleep 0.01; done; echo > $F.ready; while :; do sleep 0.01; done";
        let ward = |name: &str, program: fn(Program) -> Program| {
            let file = dir.path().join(name);
            Ward::process(name.to_owned(), program(sh(script)).env("F", file)).grace(PATIENCE)
        };
        let plain = ward("plain", |program| program);
        let alone = ward("alone", |program| program.stop_signal("SIGINT").unwrap().stops_its_children());
        let node = node([plain, alone]).await;
        until(|| !told("plain.ready").is_empty() && !told("alone.ready").is_empty()).await;
        node.stop().await;
        assert!(told("plain").contains("term"), "{}", told("plain"));
        assert_eq!(told("alone"), "int\nlives\n");
    })
    .await;
}

/// Shells start background jobs with SIGINT ignored, and a program inherits that. The node must undo it for
/// its programs.
#[test]
fn a_program_gets_its_stop_signal_even_if_its_node_was_started_with_that_signal_ignored() {
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", "trap '' INT TERM; exec \"$@\"", "sh"]).arg(std::env::current_exe().unwrap());
    let test = "probe::a_program_gets_the_stop_signal_it_wants_and_alone_where_it_stops_its_children";
    wardkeep_kit::assert_passed(&shell.args(wardkeep_kit::only_test(test)).output().unwrap());
}
