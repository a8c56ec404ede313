//! The shop in `examples/shop`: three tiers that pass nothing on, and call each other through their node.

use std::{
    convert::Infallible,
    fs,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;
use tonic::{body::Body, server::NamedService};
use tower::{Service, ServiceExt as _};
use wardkeep_client::{Member, Replicated};
use wardkeep_kit::{LocalNode, within_time};
use wardkeep_node::{Node, Ward};

use super::*;

const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop");

/// A short trial. Other tests may take the processor from one release and not from the other.
const DEPLOY: &str = "deploy stock -y --calls 30 --warm-up 0s --expect-change shop.Stock/Get:@latency \
                      --expect-change shop.Stock/Put:@latency";

const TIERS: [&str; 3] = ["front", "cart", "stock"];

async fn with_shop(test: impl AsyncFnOnce(&mut Lab)) {
    if let Some(mut lab) = Lab::start().await {
        within_time(Duration::from_secs(240), test(&mut lab)).await;
    }
}

impl Lab {
    /// The ward of a tier. `variables` follow others in `env`.
    fn tier(&self, tier: &str, variables: &str, keys: &str) -> String {
        format!(
            "[[ward]]\nname = {tier:?}\ndir = {SHOP:?}\ncommand = [{:?}, '-B', 'shop.py', {tier:?}]\nserve.stop_first = false\n\
             env = {{ FAULTS = {:?}{variables} }}\n{keys}\n",
            self.python,
            self.site.dir.path()
        )
    }

    /// Starts the node `n` with these tiers.
    async fn shop(&mut self, tiers: &[&str], keys: &str) -> Client {
        self.site.write("n", &String::from_iter(tiers.iter().map(|tier| self.tier(tier, "", keys))));
        let (config, uri) = (self.site.path("n"), self.site.uri());
        let args =
            ["node", "--name", "n", "--config", &config, "--listen", "127.0.0.1:0", "--supervisor", &uri];
        self.processes.push(daemon(&args));
        let view = self.site.view().await;
        for tier in tiers {
            view.runs("n", tier, 1).await;
        }
        Client::to(view.node("n", |it| it.attending).await.info.unwrap().uri)
    }

    async fn json(&self, line: &str) -> Json {
        serde_json::from_str(&self.run(&format!("{line} -o json")).await.1).unwrap()
    }

    /// The process of each tier.
    async fn pids(&self) -> [u32; 3] {
        let (view, mut pids) = (self.site.view().await, [0; 3]);
        for (tier, pid) in TIERS.iter().zip(&mut pids) {
            *pid = view.ward("n", tier, |it| it.usage.is_some()).await.usage.unwrap().pid;
        }
        pids
    }
}

impl Client {
    async fn buy(&self, method: &str) -> Result<String, Status> {
        let (path, request) = (format!("/shop.{method}").parse().unwrap(), Request::new("tea".to_owned()));
        Ok(self.grpc().await.unary(request, path, ProstCodec::default()).await?.into_inner())
    }

    /// Makes one call after the other, until the result is dropped.
    fn keep_buying(&self, method: &'static str) -> JoinSet<()> {
        let client = self.clone();
        JoinSet::from_iter([async move {
            loop {
                _ = client.buy(method).await;
                sleep(Duration::from_millis(50)).await;
            }
        }])
    }
}

#[tokio::test]
async fn a_failing_last_tier_is_one_alarm_and_the_error_of_a_user_leads_to_it() {
    with_shop(async |lab| {
        lab.shop(&TIERS, "").await;
        let (mut proxy, users) = lab.proxy(&[]).await;
        let load = users.keep_buying("Front/Put");
        lab.shows("graph", "  └ stock").await;
        lab.shows("status", &format!("proxy {} on ", users.uri.trim_start_matches("http://"))).await;

        lab.site.write("stock", "fails");
        let (code, status) = lab.shows("status", "because of that, cart and front fail, too").await;
        let first = status.lines().next().unwrap();
        assert!(code == 1 && first.starts_with("1 node, 3 wards: stock "), "{status}");
        lab.shows("status -o json", "\"front ").await;
        let status = lab.json("status").await;
        assert_eq!(status["alarms"].as_array().unwrap().len(), 1, "{status}");
        assert_eq!(status["alarms"][0]["affected"], json!(["cart", "front"]));
        let graph = lab.json("graph").await;
        let ends = graph["edges"].as_array().unwrap().iter().map(|it| json!([it["from"], it["to"]]));
        assert_eq!(Json::from_iter(ends), json!([[null, "front"], ["cart", "stock"], ["front", "cart"]]));

        drop(load);
        let failed = users.buy("Front/Put").await.unwrap_err();
        let (_, trail) =
            lab.shows(&format!("error show {}", Error::from_status(&failed).id()), "n/stock: error").await;
        let causes = trail.split_once("CAUSED BY").unwrap().1;
        assert!(causes.contains("the database is not there") && !causes.contains("likely"), "{trail}");

        // A proxy that is gone is no alarm.
        proxy.signal(Signal::SIGTERM);
        proxy.ended().await;
        lab.site.until(|fleet| fleet.proxies.is_empty().then_some(())).await;
        assert!(!lab.run("status").await.1.contains("proxy"));
    })
    .await;
}

#[tokio::test]
async fn only_the_tier_that_hangs_is_restarted_and_a_deadlock_in_a_cycle_ends() {
    with_shop(async |lab| {
        let node = lab.shop(&TIERS, "stall_timeout = '3s'").await;
        assert_eq!(node.buy("Front/Put").await.unwrap(), "ok");
        let [front, cart, stock] = lab.pids().await;
        lab.site.write("stock", "hangs");
        node.buy("Front/Put").await.unwrap_err();
        until(|| !lives(stock)).await;
        lab.site.write("stock", "");
        poll_until(ms(100), async || node.buy("Front/Get").await.is_ok()).await;
        assert!(lives(front) && lives(cart));

        lab.site.write("cart", "calls-back");
        node.buy("Front/Put").await.unwrap_err();
        lab.site.write("cart", "");
        poll_until(ms(100), async || node.buy("Front/Get").await.is_ok()).await;
    })
    .await;
}

#[tokio::test]
async fn a_release_that_makes_its_callers_fail_goes_back() {
    with_shop(async |lab| {
        let node = lab.shop(&["cart", "stock"], "").await;
        let _load = (node.keep_buying("Cart/Get"), node.keep_buying("Cart/Put"));
        lab.site.write("n", &(lab.tier("cart", "", "") + &lab.tier("stock", ", FLAW = 'says-done'", "")));
        let (code, report) = lab.run(DEPLOY).await;
        assert!(code == 1 && report.contains("the new release makes its callers fail (Put)"), "{report}");
        assert_eq!(node.buy("Cart/Put").await.unwrap(), "ok");
    })
    .await;
}

/// A Rust service that passes its calls on to `stock`.
#[derive(Clone)]
struct Cart(Replicated);

impl NamedService for Cart {
    const NAME: &'static str = "shop.Cart";
}

impl Service<http::Request<Body>> for Cart {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let onward = http::Request::post("/shop.Stock/Put").header("content-type", "application/grpc");
        let reply = self.0.clone().oneshot(onward.body(request.into_body()).unwrap());
        Box::pin(async { Ok(reply.await.unwrap_or_else(Status::into_http)) })
    }
}

#[tokio::test]
async fn the_client_of_a_rust_ward_reports_the_same_edges() {
    with_shop(async |lab| {
        let stock = Replicated::from_static_members([Member::new("n", lab.shop(&["stock"], "").await.uri)]);
        let cart = Ward::service("cart", move |_| Cart(stock.clone()));
        let node = LocalNode::start(Node::builder("rust").supervisor(lab.site.uri()).ward(cart)).await;
        node.all_running().await;
        let load = Client::to(node.uri()).keep_buying("Cart/Put");
        lab.shows("graph", "└ stock").await;
        fs::write(lab.site.path("stock"), "fails").unwrap();
        let (_, status) = lab.shows("status", "because of that, cart fails, too").await;
        assert!(status.starts_with("2 nodes, 2 wards: stock "), "{status}");
        drop(load);
        node.stop().await;
    })
    .await;
}
