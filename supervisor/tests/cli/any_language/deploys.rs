//! Deploys of the program in `examples/deploy`. `.ci/run deploys` tries more bad releases, and kills at each stage.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    sync::{Arc, Mutex},
};

use tokio::task::JoinSet;
use v1::{DeployOutcome, DeployStage};
use wardkeep_kit::within_time;

use super::*;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/deploy");

/// A short trial. Other tests may take the processor from one release and not from the other.
const DEPLOY: &str = "deploy thumbs -y --calls 30 --warm-up 0s --expect-change acme.Thumbs/Resize:@latency";

async fn with_thumbs(test: impl AsyncFnOnce(&mut Lab)) {
    if let Some(mut lab) = Lab::start().await {
        lab.release("v1", "none 0");
        within_time(Duration::from_secs(300), test(&mut lab)).await;
    }
}

impl Lab {
    /// Makes a folder for a release, and moves the link `current` to it.
    fn release(&self, name: &str, flaw: &str) {
        fs::create_dir(self.site.path(name)).unwrap();
        for file in ["thumbs.py", "thumbs.proto"] {
            fs::copy(format!("{EXAMPLE}/{file}"), self.site.path(&format!("{name}/{file}"))).unwrap();
        }
        self.site.write(&format!("{name}/flaw"), flaw);
        symlink(name, self.site.path("next")).unwrap();
        fs::rename(self.site.path("next"), self.site.path("current")).unwrap();
    }

    fn describe_thumbs(&self, node: &str, keys: &str) {
        let (python, dir) = (&self.python, self.site.path("current"));
        let ward = format!(
            "name = 'thumbs'\ndir = {dir:?}\ncommand = [{python:?}, '-B', 'thumbs.py']\nserve.stop_first = false"
        );
        self.site.write(node, &format!("name = {node:?}\n[[ward]]\n{ward}\n{keys}"));
    }

    async fn thumbs(&mut self, node: &str) -> Client {
        self.thumbs_with(node, "").await
    }

    async fn thumbs_with(&mut self, node: &str, keys: &str) -> Client {
        self.describe_thumbs(node, keys);
        let (config, uri) = (self.site.path(node), self.site.uri());
        self.processes.push(daemon(&[
            "node",
            "--config",
            &config,
            "--listen",
            "127.0.0.1:0",
            "--supervisor",
            &uri,
        ]));
        let (view, pid) = (self.site.view().await, self.processes.last().unwrap().pid());
        let info = view.node(node, |it| it.attending && it.info.as_ref().unwrap().pid == pid).await.info;
        view.runs(node, "thumbs", 1).await;
        Client::to(info.unwrap().uri)
    }

    /// Waits until the latest deploy is in this stage, at the target with this index.
    async fn reaches(&self, stage: DeployStage, current: Option<u32>) -> v1::Deploy {
        poll_for(ms(50), async || {
            let deploy = self.site.fleet().await.deploys.pop().unwrap();
            if deploy.stage() == stage && current.is_none_or(|it| it == deploy.current) {
                return Some(deploy);
            }
            assert_ne!(deploy.stage(), DeployStage::End, "{}", deploy.why);
            None
        })
        .await
    }

    async fn ends(&self, line: &str, code: i32, parts: &[&str]) {
        let (exit, text) = self.run(line).await;
        assert!(exit == code && parts.iter().all(|part| text.contains(part)), "{line}: {exit}, {text}");
    }
}

impl Client {
    /// The release that answers, or what was wrong.
    async fn thumb(&self, method: &str) -> String {
        let (path, mut grpc) = (format!("/acme.Thumbs/{method}").parse().unwrap(), self.grpc().await);
        match grpc.unary::<u32, u32, _>(Request::new(10), path, ProstCodec::default()).await {
            Ok(reply) if *reply.get_ref() != 5 => "wrong".to_owned(),
            Ok(reply) => reply.metadata().get("release").unwrap().to_str().unwrap().to_owned(),
            Err(_) => "failed".to_owned(),
        }
    }
}

/// Calls to some nodes, until this is dropped.
struct Load(Arc<Mutex<BTreeSet<String>>>, #[expect(dead_code, reason = "it owns the callers")] JoinSet<()>);

impl Load {
    fn on(nodes: &[&Client], method: &'static str) -> Self {
        let (answers, mut callers) = (Arc::<Mutex<BTreeSet<_>>>::default(), JoinSet::new());
        for node in nodes {
            let (node, answers) = (Client::clone(node), answers.clone());
            callers.spawn(async move {
                loop {
                    let answer = node.thumb(method).await;
                    answers.lock().unwrap().insert(answer);
                    sleep(Duration::from_millis(10)).await;
                }
            });
        }
        Self(answers, callers)
    }

    fn answers(self) -> Vec<String> {
        self.0.lock().unwrap().iter().cloned().collect()
    }
}

#[tokio::test]
async fn a_wrong_release_reaches_no_caller_and_the_old_one_outlives_its_processes() {
    with_thumbs(async |lab| {
        let node = lab.thumbs("n").await;
        let load = Load::on(&[&node], "Resize");
        lab.release("v2", "wrong 0.3");
        let hint = " --accept-changes\n";
        lab.ends(
            &format!("{DEPLOY} --diff"),
            1,
            &["answers differently", "in `width`; noise in `id`, `made_at`", "No caller got", "-   \"width\": 5", hint],
        )
        .await;
        assert_eq!(load.answers(), ["v1"]);
        lab.ends(
            "status",
            0,
            &["runs its last good release, not the one in its files: release 2 was rejected; put the old files back, or deploy better ones"],
        )
        .await;

        let view = lab.site.view().await;
        signal(view.ward("n", "thumbs", |it| it.usage.is_some()).await.usage.unwrap().pid, Signal::SIGKILL);
        view.runs("n", "thumbs", 2).await;
        assert_eq!(node.thumb("Resize").await, "v1");
        lab.processes.pop().unwrap().killed().await;
        let node = lab.thumbs("n").await;
        assert_eq!(node.thumb("Resize").await, "v1");

        let load = Load::on(&[&node], "Resize");
        let line = format!("{DEPLOY} --expect-change acme.Thumbs/Resize:width --reason rounding");
        lab.ends(&line, 0, &["(expected)", "Not tried: Save", "passed: the new release runs on 1 node."])
            .await;
        lab.release("v2.1", "exits 0");
        lab.ends(DEPLOY, 1, &["cannot load libjpeg"]).await;
        lab.ends("deploy thumbs --undo -y", 2, &["has gone back already"]).await;
        lab.ends("deploy thumbs --undo --further -y", 0, &["undone"]).await;
        assert_eq!(load.answers(), ["v1", "v2", "wrong"]);
        assert_eq!(node.thumb("Resize").await, "v1");
        lab.ends("deploy thumbs --undo -y", 0, &["undone"]).await;
        lab.ends("deploy thumbs --undo --further -y", 2, &["thumbs has no deploy to undo"]).await;
        lab.ends("events", 0, &["deploy of thumbs: requested by", ": rounding"]).await;

        lab.release("v3", "none 0");
        lab.ok("ward restart thumbs -y").await;
        assert_eq!(node.thumb("Resize").await, "v3");
        lab.ends("status", 0, &["runs an untried release"]).await;
    })
    .await;
}

#[tokio::test]
async fn a_rejected_release_gets_no_calls_however_it_comes_back_unless_it_is_forced() {
    with_thumbs(async |lab| {
        let node = lab.thumbs_with("a", "copies = 2").await;
        lab.release("v2", "wrong 1");
        let proto = fs::read_to_string(lab.site.path("v2/thumbs.proto")).unwrap();
        lab.site.write("v2/thumbs.proto", &proto.replace("id = 2", "id = 9"));
        lab.ends(
            &format!("{DEPLOY} --expect-change acme.Thumbs/Resize:height"),
            2,
            &["has no field `height`"],
        )
        .await;
        let hint = "--expect-change acme.Thumb.id\n";
        lab.ends(&format!("{DEPLOY} --release blue"), 1, &["`acme.Thumb.id` has number 9, not 2", hint])
            .await;
        lab.ends("ward restart thumbs -y", 0, &["it keeps its last good release"]).await;
        assert_eq!(node.thumb("Resize").await, "v1");

        lab.thumbs_with("b", "env = { ZONE = 'b' }").await;
        let problem = "thumbs on b runs release 2 (blue), which was rejected; it gets no calls";
        lab.ends("status", 1, &[problem]).await;
        for _ in 0..5 {
            lab.ends(r#"call acme.Thumbs/Resize {"width":10} -o json"#, 0, &[r#""width":5"#]).await;
        }
        lab.processes.remove(0).killed().await;
        fs::remove_dir_all(lab.site.path("data")).unwrap();
        lab.processes.insert(0, daemon(&["supervisor", "--config", &lab.site.path("supervisor.toml")]));
        let view = lab.site.view().await;
        let rejected_copies = |ward: &v1::Ward| {
            let running = ward.copies.iter().flat_map(|it| &it.releases).flat_map(|it| &it.running);
            running
                .filter(|it| it.standing() == v1::ReleaseStanding::Rejected)
                .map(|it| it.copies)
                .sum::<u32>()
        };
        view.ward("b", "thumbs", |it| rejected_copies(it) == 1).await;

        let is_whole =
            |it: &v1::Ward| it.copies.as_ref().is_some_and(|it| it.ready == 2) && it.usage.is_some();
        view.ward("a", "thumbs", is_whole).await;
        fs::remove_dir_all(lab.site.path("v1")).unwrap();
        let is_lost = |it: &v1::Ward| it.copies.iter().flat_map(|it| &it.releases).any(|it| it.kept_is_lost);
        view.ward("a", "thumbs", is_lost).await;
        lab.ends("ward restart a/thumbs -y", 2, &["put good files there, or add --force"]).await;
        let is_alive = |it: &v1::Ward| it.usage.as_ref().is_some_and(|it| is_listed(it.pid));
        signal(view.ward("a", "thumbs", is_alive).await.usage.unwrap().pid, Signal::SIGKILL);
        view.ward("a", "thumbs", |it| rejected_copies(it) == 1).await;
        for _ in 0..10 {
            assert_eq!(node.thumb("Resize").await, "v1");
        }
        lab.ends("ward restart a/thumbs -y --force", 0, &["it runs the rejected release 2 (blue)"]).await;
        lab.ends("ward ls", 0, &["2 (blue) forced", "2 (blue) rejected"]).await;
    })
    .await;
}

#[tokio::test]
async fn a_watch_goes_back_when_the_service_fails_and_status_names_a_deploy_without_one() {
    with_thumbs(async |lab| {
        let node = lab.thumbs("n").await;
        lab.release("v2", "writes-fail 1");
        let deploy = format!("{DEPLOY} --allow-unproven --within 1s");
        lab.ends(&deploy, 0, &["It is watched until"]).await;
        let load = Load::on(&[&node], "Save");
        lab.shows("events", "the earlier release runs again").await;
        assert_eq!(node.thumb("Save").await, "v1");
        let view = lab.site.view().await;
        let has = |ward: &v1::Ward, what: fn(&v1::CallResults) -> bool| {
            ward.results.iter().flat_map(|it| it.all.iter().chain(&it.methods)).any(what)
        };
        let is_failing = |ward: &v1::Ward| has(ward, |it| it.failing_since.is_some());
        // Even a few failures that are left would date the next trouble before its deploy.
        view.ward("n", "thumbs", |ward| {
            has(ward, |it| it.failures_total > 0) && !has(ward, |it| it.failures > 0)
        })
        .await;
        drop(load);

        lab.ends(&format!("{deploy} --watch 0s"), 0, &["deployed without proof"]).await;
        let _load = Load::on(&[&node], "Save");
        view.ward("n", "thumbs", is_failing).await;
        lab.ends("status", 1, &["release 2 was deployed", "to go back: wardkeep deploy thumbs --undo"]).await;
        lab.ok("deploy thumbs --undo -y --detach").await;
        lab.ends("deploy thumbs --undo -y", 0, &["undone"]).await;
        assert_eq!(node.thumb("Save").await, "v1");
    })
    .await;
}

#[tokio::test]
async fn a_copy_that_has_started_with_the_new_files_does_not_count_as_an_old_one() {
    with_thumbs(async |lab| {
        let node = lab.thumbs_with("n", "copies = 2").await;
        let view = lab.site.view().await;
        let is_whole =
            |it: &v1::Ward| it.copies.as_ref().is_some_and(|it| it.ready == 2) && it.usage.is_some();
        let pid = view.ward("n", "thumbs", is_whole).await.usage.unwrap().pid;
        lab.release("v2", "wrong 1");
        // With its folder, the old release would start again.
        std::fs::rename(lab.site.path("v1"), lab.site.path("away")).unwrap();
        signal(pid, Signal::SIGKILL);
        while node.thumb("Resize").await != "wrong" {}
        std::fs::rename(lab.site.path("away"), lab.site.path("v1")).unwrap();
        let _load = Load::on(&[&node], "Resize");
        lab.ends(DEPLOY, 1, &["answers differently"]).await;
        for _ in 0..10 {
            assert_eq!(node.thumb("Resize").await, "v1");
        }
    })
    .await;
}

#[tokio::test]
async fn without_calls_a_release_is_not_proven_and_the_operator_can_supply_them() {
    with_thumbs(async |lab| {
        let node = lab.thumbs("n").await;
        lab.release("v2", "none 0");
        lab.ends(&format!("{DEPLOY} --within 1s"), 8, &["not proven: 0 of the 30 calls"]).await;
        let line = format!("{DEPLOY} --requests {}", lab.site.path("calls"));
        for (call, why) in
            [("{\"width\": 1}", "line 1: write {"), ("{\"method\": \"acme.Thumbs/Save\"}", "pass --shadow")]
        {
            lab.site.write("calls", call);
            lab.ends(&line, 2, &[why]).await;
        }
        lab.ends(&format!("{DEPLOY} --shadow acme.Thumbs/Crop"), 2, &["has no method acme.Thumbs/Crop"])
            .await;
        assert_eq!(node.thumb("Resize").await, "v1");
        lab.site
            .write("calls", "\u{feff}{\"method\": \"acme.Thumbs/Resize\", \"request\": {\"width\": 8}}\r\n");
        lab.describe_thumbs("n", "copies = 2");
        lab.ends(
            &format!("{line} -o json"),
            0,
            &[r#""outcome":"passed""#, r#""not_tried":["/acme.Thumbs/Save"]"#],
        )
        .await;
        assert_eq!(node.thumb("Resize").await, "v2");
        lab.ends("config apply n -y", 0, &["nothing has changed"]).await;
        assert_eq!(lab.site.fleet().await.wards[0].copies.as_ref().unwrap().ready, 2);
    })
    .await;
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn a_release_that_has_overwritten_the_old_one_is_a_problem_until_it_is_mended() {
    with_thumbs(async |lab| {
        let node = lab.thumbs("n").await;
        lab.site.write("v1/flaw", "exits 0");
        lab.ends(DEPLOY, 1, &["has failed on n", "cannot load libjpeg"]).await;
        lab.ends("status", 1, &["the old release exists only in copies that still run"]).await;
        lab.describe_thumbs("n", "env = { NEW = '1' }");
        lab.ends("config apply n -y --trial", 1, &["the rest is not applied"]).await;
        lab.site.write("v1/flaw", "writes-fail 1");
        let load = Load::on(&[&node], "Save");
        lab.ends(DEPLOY, 1, &["fails more calls (Save on n)", "real calls"]).await;
        drop(load);
        lab.site.write("v1/flaw", "none 0");
        lab.ends(&format!("{DEPLOY} --allow-unproven --within 1s"), 0, &["deployed without proof"]).await;
        lab.ok("status").await;
    })
    .await;
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn a_deploy_goes_on_after_its_supervisor_is_killed_and_goes_back_after_a_node_is() {
    with_thumbs(async |lab| {
        let (a, b) = (lab.thumbs("a").await, lab.thumbs("b").await);
        lab.release("v2", "none 0");
        lab.ok(&format!("{DEPLOY} --detach --allow-unproven --within 1s")).await;
        lab.ends(DEPLOY, 2, &["a deploy of thumbs is in progress"]).await;
        lab.ends("ward restart a/thumbs -y", 2, &["wardkeep deploy thumbs --undo"]).await;
        lab.reaches(DeployStage::Shadow, None).await;
        lab.processes.remove(0).killed().await;
        lab.processes.insert(0, daemon(&["supervisor", "--config", &lab.site.path("supervisor.toml")]));

        assert_eq!(lab.reaches(DeployStage::Roll, Some(1)).await.attempt, 2);
        assert_eq!(a.thumb("Resize").await, "v2");
        lab.processes.remove(1).killed().await;
        lab.reaches(DeployStage::Back, None).await;
        lab.ends("status", 1, &["node a does not answer; the old release is not back on a"]).await;
        let a = lab.thumbs("a").await;
        assert_eq!(lab.reaches(DeployStage::End, None).await.outcome(), DeployOutcome::Aborted);
        assert_eq!([a.thumb("Resize").await, b.thumb("Resize").await], ["v1"; 2]);
    })
    .await;
}

#[tokio::test]
async fn a_release_command_runs_once_in_the_fleet_whatever_is_killed_meanwhile() {
    with_thumbs(async |lab| {
        let script = "basename $(pwd -P) >> ../runs; echo adding a column; until [ -e code ]; do sleep 0.1; done; exit $(cat code)";
        let keys = format!("release_command = ['sh', '-c', '{script}']");
        lab.thumbs_with("a", &keys).await;
        lab.thumbs_with("b", &keys).await;
        let deploy = format!("{DEPLOY} --allow-unproven --within 1s");

        lab.release("v2", "none 0");
        lab.site.write("v2/code", "3");
        lab.ends(&deploy, 1, &["| adding a column", "release_command: sh", "is not taken back"]).await;

        lab.release("v3", "none 0");
        lab.ok(&format!("{deploy} --detach")).await;
        until(|| lab.site.lines("runs").len() == 2).await;
        lab.processes.remove(0).killed().await;
        lab.processes.insert(0, daemon(&["supervisor", "--config", &lab.site.path("supervisor.toml")]));
        assert_eq!(lab.reaches(DeployStage::Start, None).await.attempt, 2);
        lab.site.write("v3/code", "0");
        assert_eq!(lab.reaches(DeployStage::End, None).await.outcome(), DeployOutcome::Passed);

        lab.release("v4", "none 0");
        lab.ok(&format!("{deploy} --detach")).await;
        until(|| lab.site.lines("runs").len() == 3).await;
        lab.processes.remove(0).killed().await;
        lab.processes.remove(0).killed().await;
        lab.processes.insert(0, daemon(&["supervisor", "--config", &lab.site.path("supervisor.toml")]));
        lab.thumbs_with("a", &format!("{keys}\nrelease_timeout = '1s'")).await;
        let ended = lab.reaches(DeployStage::End, None).await;
        assert_eq!(ended.outcome(), DeployOutcome::Aborted, "{}", ended.why);
        lab.shows("status -o json", r#""release_command":{"node":"a","state":"unknown"}"#).await;
        assert_eq!(lab.site.lines("runs"), ["v2", "v3", "v4"]);

        lab.ends(&deploy, 1, &["it was stopped after 1s"]).await;
    })
    .await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn whatever_happens_to_the_leader_the_next_one_finishes_its_deploy() {
    let Some(postgres) = wardkeep_kit::Postgres::start() else { return };
    with_thumbs(async |lab| {
        let start = async |address: &str, does: &str| {
            let args = ["supervisor", "--store", &postgres.url(), "--listen", address];
            let mut supervisor = Process::start(&mut binary::serve(&args));
            supervisor.err.says(&format!("this supervisor {does}")).await;
            supervisor
        };
        lab.processes.remove(0).killed().await;
        let (other, mut node) = (wardkeep_kit::free_address(), None);
        let all = [DeployStage::Canary, DeployStage::Start, DeployStage::Shadow, DeployStage::Roll];
        for (number, stage) in (2..).zip(all).take(wardkeep_kit::scaled(1, all.len())) {
            // The node and the commands know only the standby.
            let (leader, mut standby) =
                (start(&other, "leads").await, start(&lab.site.address, "stands by").await);
            if node.is_none() {
                node = Some(lab.thumbs("n").await);
            }
            lab.site.view().await.runs("n", "thumbs", 1).await;
            let (node, release) = (node.as_ref().unwrap(), format!("v{number}"));
            let load = Load::on(&[node], "Resize");
            lab.release(&release, "none 0");
            lab.ok(&format!("{DEPLOY} --detach")).await;
            lab.reaches(stage, None).await;
            leader.killed().await;
            standby.err.says("this supervisor leads").await;
            assert_eq!(
                lab.reaches(DeployStage::End, None).await.outcome(),
                DeployOutcome::Passed,
                "{stage:?}"
            );
            assert_eq!(load.answers(), [format!("v{}", number - 1), release]);
            lab.shows("events -n 3", "passed: the new release").await;
            standby.killed().await;
        }
    })
    .await;
}
