//! From the README, docs/hosting.md, docs/overload.md, docs/patterns.md and docs/wards.md.

use std::time::Duration;

use tokio::sync::mpsc;
use tonic::{Code, Request, Status};
use wardkeep_client::{Member, Replicated};
use wardkeep_node::{
    Backoff, Escalate, GroupSpec, Limits, Listen, Node, OnPanic, Priority, Program, Rate, Recycle, Restart,
    Serve, Strategy, TenantLimits, Tenants, Ward, WardContext,
    testing::{TestContext, TestNode},
};
use wardkeep_proto::{Error, v1::WardState};

use super::{
    Running,
    errors::ShelfFull,
    shop::{
        self, Shop,
        pb::{shop_client::ShopClient, shop_server::ShopServer},
        text,
    },
    soon, start, uri,
};

async fn refresh(context: WardContext) -> Result<(), Error> {
    context.set_status("refreshing");
    loop {
        context.pulse();
        context.work().done();
        if context.is_cancelled() {
            return Ok(());
        }
        context.sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test]
async fn a_node_hosts_wards_of_three_kinds() {
    let minute = Duration::from_secs(60);
    let group = GroupSpec {
        strategy: Strategy::RestForOne,
        backoff: Backoff { first: Duration::from_millis(10), max: minute, reset: minute },
        escalate: Escalate::Quarantine,
        ..GroupSpec::new("store")
    };
    let shop = shop::ward()
        .group("store")
        .stall_timeout(minute)
        .on_panic(OnPanic::Restart)
        .concurrency(4)
        .queue(16)
        .priority("Order", Priority::Critical)
        .dedupe(minute, 100, 1 << 20);
    let program = Program::new("sleep").arg("3600").env("LANG", "C").dir("/").stop_signal("SIGTERM").unwrap();
    let wards: [Ward; 3] = [
        shop.into(),
        Ward::task("refresh", refresh)
            .group("store")
            .pulse_timeout(minute)
            .restart(Restart::Transient)
            .into(),
        Ward::process("sidecar", program).start_timeout(minute).grace(minute).into(),
    ];
    let node = Node::builder("shop-1").label("version", "1").zone("a").machine("m").group(group);
    let node = node.limits(Limits { message_bytes: 1_000, ..Limits::default() });
    let mut running = Running::new();
    let node = start(&mut running, wards.into_iter().fold(node, |node, ward| node.ward(ward))).await;
    let mut snapshots = node.snapshots();
    let up =
        snapshots.wait_for(|now| now.wards.iter().filter(|w| w.state() == WardState::Running).count() == 3);
    soon(up).await.unwrap();

    let mut client = ShopClient::connect(uri(&node)).await.unwrap();
    assert_eq!(client.find(text("echo")).await.unwrap().into_inner().text, "from a program\n");
    assert_eq!(client.find(text("deadline")).await.unwrap().into_inner().text, "false");
    assert!(client.find(text(&"x".repeat(2_000))).await.is_err());

    node.remove("sidecar").await.unwrap();
    node.add(Ward::task("later", refresh).manual_start()).await.unwrap();
    node.drain(true).await;
    soon(snapshots.wait_for(|now| now.draining)).await.unwrap();
    assert_eq!(client.find(text("ada")).await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn a_task_that_fails_is_restarted() {
    let (healthy, mut is_healthy) = mpsc::unbounded_channel();
    let indexer = Ward::task("indexer", move |context| {
        let healthy = healthy.clone();
        async move {
            if context.incarnation() == 1 {
                Err(ShelfFull(7))?;
            }
            let _ = healthy.send(context.incarnation());
            context.cancelled().await;
            Ok(())
        }
    });
    let node = Node::builder("n").ward(indexer).bind("127.0.0.1:0").await.unwrap();
    soon(node.run_until(async { assert_eq!(is_healthy.recv().await, Some(2)) })).await.unwrap();
}

#[tokio::test]
async fn interceptors_and_the_limits_of_tenants_refuse_calls() {
    fn check(request: Request<()>) -> Result<Request<()>, Status> {
        match request.metadata().get("x-tenant") {
            Some(_) => Ok(request),
            None => Err(Status::unauthenticated("no tenant")),
        }
    }
    let hourly = TenantLimits::new().rate(Rate::calls(2, Duration::from_secs(3_600)));
    let node = Node::builder("n")
        .layer(tower::layer::util::Identity::new())
        .ward(Ward::service("shop", |_| ShopServer::with_interceptor(Shop, check)).unlimited())
        .tenants(Tenants::named_by("x-tenant").others(hourly).tenant("acme", TenantLimits::new().share(5.0)));
    let mut running = Running::new();
    let member = Member::new("n", uri(&start(&mut running, node).await));
    let mut client = ShopClient::new(Replicated::from_static_members([member]));
    assert_eq!(client.order(text("tea")).await.unwrap_err().code(), Code::Unauthenticated);
    for refusal in [None, None, Some(Code::ResourceExhausted)] {
        let mut request = Request::new(text("tea"));
        request.metadata_mut().insert("x-tenant", "small".parse().unwrap());
        assert_eq!(client.order(request).await.err().map(|status| status.code()), refusal);
    }
}

#[test]
fn the_settings_of_a_program_that_serves_are_checked() {
    let check = |copies| {
        let recycle = Recycle { memory: None, calls: Some(1_000), age: None };
        let serve = Serve { listen: Listen::Port, copies, recycle, ..Serve::default() };
        Ward::from(Ward::process("primes", Program::new("python3").serves(serve))).check()
    };
    assert_eq!(check(2), Ok(()));
    assert!(check(0).is_err());
}

#[tokio::test(start_paused = true)]
async fn wards_are_tested_in_simulated_time() {
    let test = TestContext::new("refresh");
    test.stop();
    refresh(test.context()).await.unwrap();
    assert_eq!((test.pulses(), test.work_ended(), test.status().as_str()), (1, 1, "refreshing"));

    let ward = Ward::task("refresh", refresh).pulse_timeout(Duration::from_secs(3));
    TestNode::run(Node::builder("test").ward(ward), async |node| {
        node.runs("refresh", 1).await;
        node.stays_so(Duration::from_secs(60)).await;
        node.restart_ward("refresh").await;
        assert_eq!(node.runs("refresh", 2).await.incarnation, 2);
    })
    .await;
}
