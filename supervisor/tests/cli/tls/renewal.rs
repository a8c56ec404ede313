//! Certificates that are renewed, revoked or replaced while everything runs.

use std::{
    cell::Cell,
    fs,
    time::{Duration, SystemTime},
};

use futures_util::future::join_all;
use wardkeep_client::{Replicated, ReplicationPolicy};
use wardkeep_kit::{during, ms, repeat, until};
use wardkeep_proto::v1::EventKind;

use super::support::{Fleet, WHO, call, channel, who};
use crate::binary::within;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_fails_and_no_session_breaks_while_certificates_and_authority_are_replaced() {
    within(async {
        let fleet = Fleet::init("15s", "").await;
        let nodes = [
            fleet.node("a", who().allow(["client/*"])).await,
            fleet.node("b", who().allow(["client/*"])).await,
        ];
        let web = fleet.join("client", "web").await;
        let first = (web.details(), web.authority());
        // The method must not be repeated, so nothing hides a lost call.
        let replicated =
            Replicated::builder().directory(&fleet.uri(), "test.Who").policy(ReplicationPolicy::Single);
        let (replicated, calls) = (replicated.tls(web.clone()).build().unwrap(), Cell::new(0));
        let load = join_all((0..4).map(|_| {
            repeat(ms(wardkeep_kit::scaled(15, 0)), async || {
                assert_eq!(call::<String>(replicated.clone(), WHO, &[]).await.unwrap(), "client/web");
                calls.set(calls.get() + 1);
            })
        }));
        let replace = async {
            until(|| SystemTime::now() > first.0.until + Duration::from_secs(2)).await;
            for _ in 0..2 {
                fleet.ok("sup", "tls rotate").await;
                fleet.shows("status", "all machines use the new authority").await;
                fleet.ok("sup", "tls rotate --finish").await;
                for machine in ["a", "b", "web"] {
                    until(|| {
                        fleet.site.lines(&format!("{machine}/ca.crt")) == fleet.site.lines("sup/ca.crt")
                    })
                    .await;
                }
            }
            let last = web.details();
            until(|| web.details() != last && calls.get() > 1_000).await;
        };
        during(load, replace).await;
        assert!(web.authority().key != first.1.key);
        let events = fleet.site.events().await;
        let count = |kind| events.iter().filter(|event| event.kind() == kind).count();
        assert_eq!(
            [EventKind::NodeAttended, EventKind::NodeLeft, EventKind::Denied].map(count),
            [2, 0, 0],
            "{events:#?}"
        );
        assert!(nodes.iter().all(|node| node.now().wards[0].incarnation == 1));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_waits_for_machines_that_are_away() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        for name in ["back", "gone"] {
            fleet.join("viewer", name).await;
        }
        fleet.ok("sup", "tls rotate").await;
        fleet.join("viewer", "new").await;
        fleet.ok("back", "status").await;
        fleet.fails("sup", "tls rotate --finish", 2, "still used by viewer/gone;").await;
        assert!(fleet.ok("sup", "tls rotate --finish --force").await.ends_with("viewer/gone"));
        fleet.ok("back", "tls renew").await;
        fleet.ok("new", "status").await;
        fleet.fails("gone", "status", 7, "unknown authority").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_certificate_also_loses_the_connections_that_it_has() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node = fleet.node("n", who()).await;
        let [eve, bob] = [fleet.join("operator", "eve").await, fleet.join("operator", "bob").await]
            .map(|from| channel(&from, &node));
        call::<()>(eve.clone(), WHO, &[]).await.unwrap();
        fleet.ok("sup", "tls revoke operator/eve").await;
        while !call::<()>(eve.clone(), WHO, &[])
            .await
            .is_err_and(|status| status.message().contains("was revoked"))
        {}
        fleet.fails("eve", "status", 7, "the certificate of operator/eve was revoked").await;
        assert_eq!(fleet.run("eve", "tls status").await.0, 1);
        fleet.shows("events --kind certificate", "operator/eve was revoked").await;

        call::<()>(bob.clone(), WHO, &[]).await.unwrap();
        fleet.ok("sup", "tls revoke node/n").await;
        fleet.attends("n", false).await;
        fleet.shows("status", "node/n was revoked").await;
        fleet.ok("bob", "tls renew").await;
        while call::<()>(bob.clone(), WHO, &[]).await.is_ok() {}
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fleet_whose_certificates_have_all_expired_is_repaired_without_restarting_a_ward() {
    within(async {
        let mut fleet = Fleet::init("10s", "").await;
        let node = fleet.node("n", who()).await;
        fleet.join("viewer", "idle").await;
        fleet.shows("status", "the certificate of viewer/idle expire").await;
        fleet.supervisor.take().unwrap().killed().await;
        let all = ["sup", "n"].map(|machine| fleet.credentials(machine));
        until(|| all.iter().all(|it| it.check().is_err())).await;
        fleet.start().await;
        fleet.shows("status", "the certificate of node/n expired at").await;
        fleet.join("node", "n").await;
        fleet.attends("n", true).await;
        assert_eq!(node.now().wards[0].incarnation, 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_cannot_be_used_leaves_the_old_one_in_use_and_status_says_so() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node = fleet.node("n", who()).await;
        let good = fs::read_to_string(fleet.site.path("n/tls.crt")).unwrap();
        fleet.site.write("n/tls.crt", &good[..200]);
        fleet.shows("status", "tls.crt: not a certificate in PEM").await;
        call::<()>(channel(&fleet.credentials("sup"), &node), WHO, &[]).await.unwrap();
        // Revocations still count.
        let eve = channel(&fleet.join("operator", "eve").await, &node);
        let key = fs::read_to_string(fleet.site.path("n/tls.key")).unwrap();
        fleet.site.write("n/tls.key", "");
        fleet.ok("sup", "tls revoke operator/eve").await;
        while call::<()>(eve.clone(), WHO, &[]).await.is_ok() {}
        fleet.site.write("n/tls.key", &key);
        fleet.site.write("n/tls.crt", &good);
        fleet.shows("status", "all well").await;
    })
    .await;
}
