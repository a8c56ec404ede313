//! What is new for nodes and their members in this release.

use std::time::Duration;

use tokio::task::JoinSet;
use wardkeep_client::Member;
use wardkeep_node::{Program, Serve, Ward};

use super::greeter;

#[tokio::test]
async fn an_ephemeral_node_is_a_member_like_any_other() {
    let node = greeter::node("a").ephemeral().bind("127.0.0.1:0").await.unwrap();
    let handle = node.handle();
    let mut running = JoinSet::new();
    running.spawn(node.run_until(std::future::pending()));
    tokio::time::timeout(Duration::from_secs(60), handle.ready()).await.unwrap();

    let member = Member::new("a", format!("http://{}", handle.local_addr())).offering("greeter.v1.Greeter");
    assert!(member.is_ready_for("greeter.v1.Greeter"));
}

#[test]
fn only_an_http_probe_follows_redirects() {
    let web = Program::new("web").probe_http("http://127.0.0.1:8000/health").unwrap();
    assert!(web.probe_follows_redirects().is_ok());
    assert!(Program::new("db").probe_follows_redirects().is_err());
}

/// It only has to compile.
#[expect(dead_code)]
fn declare_methods(serve: Serve) -> Ward {
    let shop = Ward::process("shop", Program::new("shop").serves(serve));
    shop.safe(["*/Get*"]).idempotent(["shop.Cart/Clear"]).into()
}
