//! From docs/errors.md and docs/hosting.md.

use std::time::Duration;

use tower::Layer as _;
use wardkeep_client::{WellFormedLayer, endpoint};
use wardkeep_node::Audience;
use wardkeep_proto::{
    Error, Kind, ResultExt as _,
    error::{Code, IoExt as _},
};

use super::{
    Running,
    shop::{self, pb::shop_client::ShopClient, text},
    start, uri,
};

#[derive(Debug, thiserror::Error)]
#[error("shelf {0} is full")]
pub struct ShelfFull(pub u32);

impl Kind for ShelfFull {
    fn domain(&self) -> &'static str {
        "library.example.com"
    }
    fn reason(&self) -> &'static str {
        "SHELF_FULL"
    }
    fn code(&self) -> Code {
        Code::FailedPrecondition
    }
    fn user_message(&self) -> String {
        "That shelf is full. Please choose another one.".into()
    }
    fn retry_after(&self) -> Option<Duration> {
        Some(Duration::from_secs(1))
    }
}

wardkeep_proto::into_status!(ShelfFull);

#[test]
fn foreign_errors_become_well_formed() {
    let path = "/no/such/file";
    let error = std::fs::read(path).while_doing(|| format!("reading {path}")).ctx().unwrap_err();
    assert_eq!((error.reason(), error.what()), ("NOT_FOUND", "reading /no/such/file"));
    assert_eq!(error.code(), tonic::Code::NotFound);
    assert_eq!(tonic::Code::from(error.code()), tonic::Code::NotFound);
    assert_eq!(Error::from_status(&error.clone().into()).id(), error.id());
    assert!(!error.to_untrusted_status("shop-1").message().contains(path));
    assert!("x".parse::<u32>().unexpected().unwrap_err().is_malformed());
}

#[tokio::test]
async fn errors_and_panics_of_a_ward_reach_its_caller() {
    let mut running = Running::new();
    let uri = uri(&start(&mut running, shop::node("a")).await);
    let mut client = ShopClient::new(WellFormedLayer::of(&uri).layer(endpoint(&uri).unwrap().connect_lazy()));

    let error = Error::from_status(&client.find(text("full")).await.unwrap_err());
    assert_eq!((error.domain(), error.reason()), ("library.example.com", "SHELF_FULL"));
    assert_eq!((error.what(), error.retry_after()), ("shelf 7 is full", Some(Duration::from_secs(1))));
    assert_eq!(error.user_message(), "That shelf is full. Please choose another one.");

    let error = Error::from_status(&client.find(text("panic")).await.unwrap_err());
    assert!(error.is_malformed() && error.code() == Code::Internal, "{error}");
    assert_eq!(client.find(text("place")).await.unwrap().into_inner().text, "a/shop/1");
}

#[tokio::test]
async fn untrusted_callers_get_only_the_line_for_users() {
    let mut running = Running::new();
    let node = start(&mut running, shop::node("a").audience(Audience::Untrusted)).await;
    let status = ShopClient::connect(uri(&node)).await.unwrap().find(text("full")).await.unwrap_err();
    assert_eq!(status.message(), "That shelf is full. Please choose another one.");
    assert!(!String::from_utf8_lossy(status.details()).contains("shelf 7"));
}
