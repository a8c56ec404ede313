//! A supervisor that crashes at any point of a restart. Its successor restarts nothing twice, forgets
//! nothing, leaves healthy wards alone, and finds the history intact.
// Failpoints exist only in debug builds.
#![cfg(debug_assertions)]

use std::os::unix::process::ExitStatusExt as _;

use nix::sys::signal::Signal;
use wardkeep_kit::{Process, until};
use wardkeep_proto::v1;

use crate::history_support::{BYSTANDER, Site, VICTIM, within};

/// The failpoints of a restart: before the decision is written, before the command is sent, right after that,
/// before the effect is seen, before that is written, and after.
const POINTS: [&str; 6] = [
    "restart-decided",
    "restart-written",
    "restart-sent",
    "restart-effect",
    "restart-closing",
    "restart-closed",
];

/// The supervisor crashes at this failpoint, after `cause` has led to a restart. Returns its successor, and
/// the node.
async fn crash_at(site: &Site, point: &str, cause: impl AsyncFnOnce(&Site)) -> (Process, Process) {
    let armed = site.path("armed");
    let mut first =
        site.supervisor(&[("WARDKEEP_FAILPOINT", point), ("WARDKEEP_FAILPOINT_FROM", &armed)]).await;
    let node = site.node().await;
    site.runs(VICTIM, 1).await;
    site.runs(BYSTANDER, 1).await;
    // The first starts pass the same points.
    site.settled().await;
    site.write("armed", "");
    cause(site).await;
    let ended = first.ended().await;
    assert_eq!(ended.signal(), Some(Signal::SIGABRT as i32), "{point}: {:#?}", first.err.seen);
    (site.supervisor(&[]).await, node)
}

/// Returns how often each of the two wards was started.
fn starts(site: &Site) -> [usize; 2] {
    [VICTIM, BYSTANDER].map(|ward| site.starts(ward).len())
}

fn of_victim() -> v1::WardRequest {
    v1::WardRequest { node: "n".into(), ward: VICTIM.into(), detach: true, ..Default::default() }
}

/// The supervisor crashes at this failpoint while the victim is restarted, and its successor finishes the
/// restart.
async fn restarts_despite_crash(point: &str, restart: impl AsyncFnOnce(&Site)) -> Site {
    let site = Site::new("intensity = 3\nperiod = \"10m\"");
    let (mut next, node) = crash_at(&site, point, restart).await;
    site.runs(VICTIM, 2).await;
    site.runs(BYSTANDER, 1).await;
    site.settled().await;
    site.runs(VICTIM, 2).await;
    assert_eq!(starts(&site), [2, 1], "{point}: restarted once, the other untouched: {:#?}", next.err.seen);
    site.is_whole();
    let victim = site.ward(VICTIM, |_| true).await;
    assert_eq!(victim.incarnation, 2, "{point}");
    // The successor also handles the next crash.
    site.crash(VICTIM);
    site.runs(VICTIM, 3).await;
    site.settled().await;
    next.signal(Signal::SIGTERM);
    assert!(next.ended().await.success(), "{:#?}", next.err.seen);
    site.is_whole();
    node.killed().await;
    site
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_after_a_crash_survives_a_supervisor_crash_at_every_point() {
    within(async {
        for point in POINTS {
            let site = restarts_despite_crash(point, async |site| site.crash(VICTIM)).await;
            // Both restarts are counted once, across the crash of the supervisor.
            for n in [1, 2] {
                let decided =
                    format!("event WHERE ward = 'victim' AND text LIKE 'restart {n} of 3 allowed%'");
                assert_eq!(site.count(&decided), 1, "{point}: restart {n}");
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn an_operators_restart_survives_a_supervisor_crash_at_every_point() {
    within(async {
        // An operator's restart sends two commands, stop and start. `restart-sent*2` is the start.
        for point in POINTS.into_iter().filter(|point| *point != "restart-decided").chain(["restart-sent*2"])
        {
            let site = restarts_despite_crash(point, async |site| {
                let (reason, actor) = ("a test".into(), "ana@ops".into());
                let request = v1::WardRequest { reason, actor, ..of_victim() };
                // The supervisor may crash before it answers.
                let _ = site.view().await.operator.restart_ward(request).await;
            })
            .await;
            assert_eq!(
                site.count("event WHERE actor = 'ana@ops' AND text LIKE 'restart requested%'"),
                1,
                "{point}"
            );
            assert_eq!(site.count("intent WHERE actor = 'ana@ops' AND aim = 'restart'"), 1, "{point}");
            assert_eq!(
                site.count("event WHERE text LIKE 'restart % of 3 allowed%'"),
                1,
                "{point}: only the last restart counts"
            );
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_was_not_written_is_not_confirmed_and_has_no_effect() {
    within(async {
        let site = Site::new("");
        let operator_request = async |site: &Site| {
            assert!(site.view().await.operator.restart_ward(of_victim()).await.is_err());
        };
        let (_next, _node) = crash_at(&site, "restart-decided", operator_request).await;
        site.runs(VICTIM, 1).await;
        site.settled().await;
        assert_eq!(starts(&site), [1, 1]);
        site.is_whole();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pause_before_a_restart_continues_under_the_next_supervisor() {
    within(async {
        let site = Site::new("backoff_first = \"10s\"\nintensity = 5\nperiod = \"10m\"");
        let first = site.supervisor(&[]).await;
        let _node = site.node().await;
        site.runs(VICTIM, 1).await;
        site.crash(VICTIM);
        site.runs(VICTIM, 2).await;
        site.crash(VICTIM);
        site.ward(VICTIM, |w| w.state() == v1::WardState::Backoff).await;
        // The view of the fleet can be ahead of the disk.
        site.written("intent WHERE ward = 'victim' AND incarnation = 2").await;
        first.killed().await;

        let _next = site.supervisor(&[]).await;
        let waiting = site.ward(VICTIM, |w| w.incarnation == 2 && w.verdict() != v1::Verdict::Unreachable).await;
        assert_eq!(waiting.state(), v1::WardState::Backoff);
        site.runs(VICTIM, 3).await;
        site.settled().await;
        assert_eq!(site.starts(VICTIM).len(), 3);
        let due: i64 = site.ask("SELECT due_at FROM intent WHERE ward = 'victim' AND incarnation = 2");
        let sql = "SELECT at FROM event WHERE ward = 'victim' AND text LIKE 'starting%' ORDER BY sequence DESC LIMIT 1";
        let started_at: i64 = site.ask(sql);
        // The two clocks are not read at the same moment.
        assert!(started_at >= due - 50, "started at {started_at}, due at {due}");
        let count = site.ward(VICTIM, |_| true).await.restarts;
        assert_eq!(count, 2, "one restart by each supervisor");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_counts_and_quarantines_outlive_supervisor_and_node() {
    within(async {
        let site = Site::new("intensity = 2\nperiod = \"10m\"\nbackoff_first = \"1ms\"");
        let first = site.supervisor(&[]).await;
        let node = site.node().await;
        for incarnation in 1..=2 {
            site.runs(VICTIM, incarnation).await;
            site.crash(VICTIM);
        }
        site.runs(VICTIM, 3).await;
        first.killed().await;

        let second = site.supervisor(&[]).await;
        site.runs(VICTIM, 3).await;
        site.crash(VICTIM);
        site.ward(VICTIM, |w| w.state() == v1::WardState::Quarantined).await;
        let gave_up = |fleet: &v1::Fleet| fleet.groups.iter().any(|g| g.gave_up && g.recent_restarts == 3);
        site.until(|fleet| gave_up(fleet).then_some(())).await;
        // The view of the fleet can be ahead of the disk.
        site.written("hold WHERE quarantined = 1").await;
        second.killed().await;
        node.killed().await;

        // Supervisor and node are new, and the node starts its wards at once. The quarantined ward must be
        // stopped again.
        let _third = site.supervisor(&[]).await;
        let _node = site.node().await;
        site.ward(VICTIM, |w| w.state() == v1::WardState::Quarantined).await;
        site.settled().await;
        // An operator lifts the quarantine, which also resets the restart count, for later supervisors too.
        let request = v1::WardRequest { detach: false, ..of_victim() };
        site.view().await.operator.start_ward(request).await.unwrap();
        site.until(|fleet| fleet.groups.iter().all(|g| !g.gave_up && g.recent_restarts == 0).then_some(()))
            .await;
        site.settled().await;
        assert_eq!(site.count("hold"), 0);
        site.is_whole();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn the_restart_of_a_group_survives_a_supervisor_crash_at_every_point() {
    within(async {
        let points =
            ["restart-written", "restart-sent", "restart-sent*2", "restart-sent*3", "restart-effect"];
        for point in points.into_iter().chain(["restart-effect*2", "restart-closing*2", "restart-closed*2"]) {
            let site = Site::grouped("strategy = \"one_for_all\"\nperiod = \"10m\"", "g");
            let (_next, _node) = crash_at(&site, point, async |site| site.crash(VICTIM)).await;
            site.runs(VICTIM, 2).await;
            site.runs(BYSTANDER, 2).await;
            site.settled().await;
            assert_eq!(starts(&site), [2, 2], "{point}");
            assert_eq!(site.count("event WHERE text LIKE 'restart 1 of 5 allowed%'"), 1, "{point}");
            assert_eq!(site.count("event WHERE text LIKE 'restart 2 of 5 allowed%'"), 0, "{point}");
            site.is_whole();
        }
    })
    .await;
}

/// Two groups, g and h, in a parent p. They allow no restart, so p restarts a group after its first failure.
fn nested(strategy: &str) -> String {
    let inner =
        |name| format!("[[group]]\nname = {name:?}\nparent = \"p\"\nintensity = 0\nperiod = \"10m\"\n");
    let outer =
        format!("[[group]]\nname = \"p\"\nstrategy = {strategy:?}\nintensity = 2\nperiod = \"10m\"\n");
    outer + &inner("g") + &inner("h")
}

/// Returns the restarts that count in p and in g.
fn counted(fleet: &v1::Fleet) -> Option<[u32; 2]> {
    let of = |name| fleet.groups.iter().find(|g| g.spec.as_ref().is_some_and(|s| s.name == name));
    Some([of("p")?.recent_restarts, of("g")?.recent_restarts])
}

/// The supervisor crashes at this failpoint while p restarts the victim's group. Both wards must be restarted
/// exactly once.
async fn restarts_a_group_once(point: &str, strategy: &str, of_wards: [&str; 2]) -> (Site, [Process; 2]) {
    let site = Site::of(&nested(strategy), of_wards);
    let (next, node) = crash_at(&site, point, async |site| site.crash(VICTIM)).await;
    site.runs(VICTIM, 2).await;
    site.runs(BYSTANDER, 2).await;
    site.settled().await;
    assert_eq!(starts(&site), [2, 2], "{point}, {strategy}");
    assert_eq!(site.until(counted).await, [1, 0], "{point}, {strategy}");
    assert_eq!(site.count("event WHERE kind = 'group_restart' AND grp = 'g'"), 1, "{point}, {strategy}");
    site.is_whole();
    (site, [next, node])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn the_restart_of_a_group_by_its_parent_survives_a_supervisor_crash_at_every_point() {
    within(async {
        // There are two decisions: first the end of the group, then its restart.
        let first = ["restart-decided", "restart-written", "restart-sent"];
        let then = [
            "restart-decided*2",
            "restart-written*2",
            "restart-sent*2",
            "restart-effect",
            "restart-effect*2",
        ];
        for point in first.into_iter().chain(then) {
            restarts_a_group_once(point, "one_for_one", ["g", "g"]).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn the_restart_of_a_group_with_its_siblings_survives_a_supervisor_crash_at_every_point() {
    within(async {
        let points =
            ["restart-decided", "restart-written", "restart-sent", "restart-sent*2", "restart-sent*3"];
        for point in points.into_iter().chain(["restart-effect", "restart-effect*2", "restart-closed*2"]) {
            restarts_a_group_once(point, "one_for_all", ["g", "h"]).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_of_groups_count_for_their_parent_across_supervisors_and_are_explained() {
    within(async {
        let (site, [next, _node]) = restarts_a_group_once("restart-written", "one_for_one", ["g", "g"]).await;
        site.crash(VICTIM);
        site.runs(VICTIM, 3).await;
        site.settled().await;
        next.killed().await;
        let last = site.supervisor(&[]).await;
        site.runs(VICTIM, 3).await;
        assert_eq!(site.until(counted).await, [2, 0]);
        site.crash(VICTIM);
        for ward in [VICTIM, BYSTANDER] {
            site.ward(ward, |w| w.state() == v1::WardState::Quarantined).await;
        }
        // Explain a ward that was restarted only because of its group.
        let (code, story, _) = site.run(&["explain", BYSTANDER]).await;
        assert_eq!(code, 0);
        let mut rest = story.as_str();
        for phrase in [
            "restart budget of group g: 1 of 0 restarts used within 10m",
            "restart budget of group p: 3 of 2 restarts used within 10m, the steward gave up",
            "group g ends: 1 restart within 10m, 0 allowed (the last for n/victim); its parent group p restarts it or gives up",
            "the steward decided to restart group g as a whole at once: restart 1 of 2 allowed for group p within 10m",
            "running, incarnation 2",
            "restart 2 of 2 allowed for group p within 10m",
            "running, incarnation 3",
            "the steward gave up: 3 restarts of group p within 10m, 2 are allowed",
        ] {
            let at = rest.find(phrase).unwrap_or_else(|| panic!("{phrase:?} does not follow in\n{story}"));
            rest = &rest[at + phrase.len()..];
        }
        site.written("hold WHERE quarantined = 1 AND ward = 'bystander'").await;
        last.killed().await;
        // The next supervisor knows it, too.
        let _next = site.supervisor(&[]).await;
        let gave_up = |fleet: &v1::Fleet| fleet.groups.iter().filter(|group| group.gave_up).count() >= 2;
        site.until(|fleet| gave_up(fleet).then_some(())).await;
        site.is_whole();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restart_of_a_node_survives_a_supervisor_crash_at_every_point() {
    within(async {
        for point in ["restart-written", "restart-sent", "restart-closing", "restart-closed"] {
            let site = Site::new("");
            let boot = |fleet: &v1::Fleet| {
                let node = fleet.nodes.iter().find(|node| node.attending)?;
                node.info.as_ref().map(|info| info.boot_id.clone())
            };
            let mut before = String::new();
            let restart = async |site: &Site| {
                before = site.until(boot).await;
                let request = v1::NodeRequest { node: "n".into(), detach: true, ..Default::default() };
                let _ = site.view().await.operator.restart_node(request).await;
            };
            let (_next, _node) = crash_at(&site, point, restart).await;
            let after = site.until(|fleet| boot(fleet).filter(|boot| *boot != before)).await;
            site.settled().await;
            assert_eq!(site.until(boot).await, after, "{point}: once");
            until(|| !starts(&site).contains(&1)).await;
            assert_eq!(starts(&site), [2, 2], "{point}");
            site.is_whole();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ward_that_an_operator_stopped_stays_down_after_a_supervisor_crash() {
    within(async {
        let site = Site::new("");
        let first = site.supervisor(&[]).await;
        let node = site.node().await;
        site.runs(VICTIM, 1).await;
        site.view().await.operator.stop_ward(of_victim()).await.unwrap();
        // The stop was confirmed, so it holds, whether or not the node has heard of it.
        first.killed().await;
        node.killed().await;
        let _next = site.supervisor(&[]).await;
        let _node = site.node().await;
        site.ward(VICTIM, |ward| ward.state() == v1::WardState::Stopped && ward.held).await;
        site.settled().await;
        site.ward(VICTIM, |ward| ward.state() == v1::WardState::Stopped).await;
        site.is_whole();
    })
    .await;
}

/// A stop for a group restart never reached its node, and is no longer needed. The ward keeps running, and
/// the pending stop is closed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_stop_that_is_no_longer_needed_is_closed() {
    within(async {
        let site = Site::new("");
        let first = site.supervisor(&[]).await;
        let _node = site.node().await;
        site.runs(VICTIM, 1).await;
        site.settled().await;
        let fleet = site.fleet().await;
        let boot = fleet.nodes[0].info.as_ref().unwrap().boot_id.clone();
        first.killed().await;
        let stop = "INSERT INTO intent (aim, node, ward, incarnation, boot, counted, asked, decided_at, due_at, reason, actor,
                error_id, traceparent, epoch)
            VALUES ('stop', 'n', ?1, 1, ?2, 0, 0, 1, 1, 'its group restarts', '', '', '', 1)";
        let file = rusqlite::Connection::open(site.file()).unwrap();
        assert_eq!(file.execute(stop, [VICTIM, &boot]).unwrap(), 1);
        drop(file);

        let _second = site.supervisor(&[]).await;
        site.settled().await;
        site.runs(VICTIM, 1).await;
        let outcome: String = site.ask("SELECT outcome FROM intent WHERE aim = 'stop'");
        assert_eq!(outcome, "it need not be stopped any more");
        assert_eq!(site.starts(VICTIM).len(), 1);
    })
    .await;
}
