//! Requests that were in progress when copies died: which are blocked, and for how long.

use futures_util::future::join_all;

use super::*;

/// `worker.py`, but every call kills it while the file `away` exists, and `echo WORD` does while the file WORD exists.
const FRAGILE: &str = r#"
import os, sys
sys.path.append(".")
def die_of(word):
    if any(os.path.exists(f"{os.path.dirname(__file__)}/{name}") for name in ["away", word]):
        os._exit(2)
exec(open("worker.py").read().replace("    match words:", "    die_of(words[-1])\n    match words:"))
"#;

/// One copy is always left, so the ward is never restarted.
const KEYS: &str = "serve = true\ncopies = 2";

impl Lab {
    async fn fragile(&mut self) -> Client {
        self.site.write("fragile.py", FRAGILE);
        self.node("n", &format!("{} unix:{{socket}}", self.site.path("fragile.py")), KEYS).await
    }

    /// Sends a request that kills one copy, and waits until another has taken its place.
    async fn dies_of(&self, node: &Client, word: &str) {
        let deaths = async || self.events(v1::EventKind::DiedAtWork).await.len();
        let before = deaths().await;
        assert_eq!(reason(&node.call("Once", &format!("echo {word}")).await.unwrap_err()), "OUTCOME_UNKNOWN");
        poll_until(ms(20), async || deaths().await != before).await;
        self.ready("n", 1).await;
    }

    async fn events(&self, kind: v1::EventKind) -> Vec<v1::Event> {
        let mut history = self.site.view().await.history().await;
        history.retain(|event| event.kind() == kind);
        history
    }

    /// Waits until this many requests are blocked, and the node knows it.
    async fn blocks(&self, count: usize) {
        self.site.view().await.ward("n", "work", |ward| ward.blocked_requests.len() == count).await;
        // A node answers a command after it has read what came before.
        self.ok("config apply n --dry-run").await;
    }

    fn remove(&self, file: &str) {
        std::fs::remove_file(self.site.path(file)).unwrap();
    }
}

async fn is_answered(node: &Client, word: &str) {
    assert_eq!(node.call("Once", &format!("echo {word}")).await.unwrap().result, word);
}

#[tokio::test]
async fn a_good_request_is_blocked_only_if_it_kills_while_others_succeed() {
    with_lab(async |lab| {
        let node = lab.fragile().await;
        is_answered(&node, "home").await;
        lab.site.write("home", "");
        for _ in 0..3 {
            lab.dies_of(&node, "home").await;
        }
        assert_eq!(lab.events(v1::EventKind::RequestBlocked).await, []);

        // The supervisor may hear of a success only after the next death has begun.
        while lab.events(v1::EventKind::RequestBlocked).await.is_empty() {
            is_answered(&node, "cart").await;
            lab.blocks(0).await;
            lab.dies_of(&node, "home").await;
        }
        lab.blocks(1).await;
        assert_eq!(reason(&node.call("Once", "echo home").await.unwrap_err()), "REQUEST_BLOCKED");
    })
    .await;
}

#[tokio::test]
async fn a_request_that_hangs_twice_is_blocked_unless_many_others_hang_with_it() {
    for (copies, others, blocks) in [(1, 0, 1), (1, 4, 0), (2, 0, 1), (2, 12, 0)] {
        with_lab(async |lab| {
            let keys = format!("serve = true\ncopies = {copies}\nstall_timeout = '2s'\ngrace = '100ms'");
            let node = lab.node("n", WORKER, &keys).await;
            for round in 1..=2 {
                let others = (0..others).map(|other| format!("sleep 1000 {round} {other}"));
                let requests = Vec::from_iter(others.chain(["sleep 1000".to_owned()]));
                join_all(requests.iter().map(|request| node.call("Once", request))).await;
                lab.site.view().await.ward("n", "work", |ward| ward.restarts >= round).await;
                is_answered(&node, "home").await;
            }
            assert!(lab.events(v1::EventKind::DiedAtWork).await.len() >= 2);
            assert_eq!(lab.events(v1::EventKind::RequestBlocked).await.len(), blocks, "{copies} copies");
        })
        .await;
    }
}

#[tokio::test]
async fn a_block_ends_when_it_turns_out_that_all_requests_die() {
    with_lab(async |lab| {
        let node = lab.fragile().await;
        is_answered(&node, "home").await;
        lab.site.write("away", "");
        for word in ["new", "new"] {
            lab.dies_of(&node, word).await;
        }
        lab.blocks(1).await;
        for word in ["home", "home"] {
            lab.dies_of(&node, word).await;
        }
        lab.blocks(0).await;
        lab.shows("events", "again: the process crashed on all requests").await;
        lab.remove("away");
        is_answered(&node, "new").await;
    })
    .await;
}

#[tokio::test]
async fn a_block_outlasts_a_restart_and_ends_with_a_new_release() {
    with_lab(async |lab| {
        let node = lab.fragile().await;
        lab.site.write("rare", "");
        for word in ["rare", "rare"] {
            lab.dies_of(&node, word).await;
        }
        lab.remove("rare");
        lab.ok("ward restart work -y").await;
        lab.ready("n", 2).await;
        lab.blocks(1).await;
        assert_eq!(reason(&node.call("Once", "echo rare").await.unwrap_err()), "REQUEST_BLOCKED");

        lab.site.write("fragile.py", &format!("# The next release.{FRAGILE}"));
        lab.ok("ward restart work -y").await;
        lab.blocks(0).await;
        lab.shows("events", "again: the release that crashed does not run any more").await;
        is_answered(&node, "rare").await;
    })
    .await;
}

#[tokio::test]
async fn a_node_that_only_observes_takes_a_request_that_would_be_blocked() {
    with_lab(async |lab| {
        lab.node_keys = "observe = true";
        let node = lab.fragile().await;
        lab.site.write("rare", "");
        for word in ["rare", "rare"] {
            lab.dies_of(&node, word).await;
        }
        lab.shows("events", "would have been blocked").await;
        lab.blocks(0).await;
        lab.remove("rare");
        is_answered(&node, "rare").await;
    })
    .await;
}
