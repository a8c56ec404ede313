//! A whole node on trial. Its ward tells callers who they are, so equal replies show that a shadowed call has its caller's
//! rights.

use tonic::Code;
use wardkeep_kit::{LocalNode, during, ms, repeat};

use super::support::{Fleet, WHO, call, channel, who};
use crate::binary::within;

/// On a busy machine, the hop to the candidate takes far longer than this handler.
const DEPLOY: &str = "deploy --node new -y --shadow test.Who/Ask --expect-change test.Who/Ask:@latency --calls 20 --warm-up 0s";

async fn candidate(fleet: &Fleet, allow: &str, release: &str, state: &str) -> LocalNode {
    let (ward, state) = (who().allow([allow]), fleet.site.path(state));
    fleet.start_node("new", |node| node.ward(ward).on_trial(release).state_dir(state)).await
}

#[tokio::test]
async fn a_node_on_trial_takes_only_shadowed_calls_until_it_has_passed_and_stays_admitted() {
    let fleet = within(Fleet::init("1h", "")).await;
    let test = async {
        let (old, web) =
            (fleet.node("old", who().allow(["client/web"])).await, fleet.join("client", "web").await);
        fleet.join("node", "new").await;
        let ask = async |node: &LocalNode| {
            call::<String>(channel(&web, node), WHO, &[("wardkeep-shadow", "1")]).await
        };
        let deploy = async || {
            let channel = channel(&web, &old);
            let ask = async || {
                assert_eq!(call::<String>(channel.clone(), WHO, &[]).await.unwrap(), "client/web");
            };
            during(repeat(ms(20), ask), fleet.run("sup", DEPLOY)).await
        };

        let new = candidate(&fleet, "client/other", "1", "state").await;
        fleet.shows("status", "node new is on trial").await;
        assert_eq!(fleet.run("sup", "node undrain new -y").await.0, 2);
        let (code, text) = deploy().await;
        assert!(code == 1 && text.contains("test.Who/Ask:@status"), "{text}");
        new.stop().await;

        let new = candidate(&fleet, "client/web", "2", "state").await;
        assert_eq!(ask(&new).await.unwrap_err().code(), Code::Unavailable);
        let (code, text) = deploy().await;
        assert!(code == 0 && text.contains("passed: node new takes calls"), "{text}");
        assert_eq!(ask(&new).await.unwrap(), "client/web");
        new.stop().await;

        // The node knows that it has passed. If it has lost its files, its supervisor does.
        for state in ["state", "empty"] {
            let new = candidate(&fleet, "client/web", "2", state).await;
            new.until(|now| !now.draining).await;
            new.stop().await;
        }
        let new = candidate(&fleet, "client/web", "3", "state").await;
        fleet.shows("status", "node new is on trial").await;
        assert_eq!(ask(&new).await.unwrap_err().code(), Code::Unavailable);
    };
    within(test).await;
}
