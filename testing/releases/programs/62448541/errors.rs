//! From docs/errors.md.

use std::time::Duration;

use tower::Layer as _;
use wardkeep_client::{Member, Replicated, WellFormed, endpoint};
use wardkeep_proto::{
    Error, Kind, ResultExt as _,
    error::{Code, IoExt as _},
};

use super::{
    Running,
    search::{self, my_api::search_client::SearchClient, query},
    start, uri,
};

#[derive(Debug, thiserror::Error)]
pub enum Shelf {
    #[error("shelf {0} has no room for another book")]
    Full(u32),
    #[error("the catalogue cannot be read")]
    Catalogue(#[source] std::io::Error),
}

impl Kind for Shelf {
    fn domain(&self) -> &'static str {
        "library.example.com"
    }
    fn reason(&self) -> &'static str {
        match self {
            Self::Full(_) => "SHELF_FULL",
            Self::Catalogue(_) => "CATALOGUE",
        }
    }
    fn code(&self) -> Code {
        match self {
            Self::Full(_) => Code::FailedPrecondition,
            Self::Catalogue(_) => Code::Unavailable,
        }
    }
    fn user_message(&self) -> String {
        match self {
            Self::Full(_) => "That shelf is full. Please choose another one.",
            Self::Catalogue(_) => "The catalogue is closed. Please try again later.",
        }
        .to_owned()
    }
    fn retry_after(&self) -> Option<Duration> {
        matches!(self, Self::Catalogue(_)).then_some(Duration::from_secs(1))
    }
}

#[test]
fn errors_have_a_kind_and_survive_a_status() {
    let error = Error::from(Shelf::Catalogue(std::io::Error::other("closed")));
    assert_eq!((error.kind(), error.retry_after()), ("CATALOGUE", Some(Duration::from_secs(1))));
    let status = tonic::Status::from(error.clone());
    assert_eq!(Error::from_status(&status).id(), error.id());

    let path = "/no/such/file";
    let error = std::fs::read(path).while_doing(|| format!("reading {path}")).ctx().unwrap_err();
    assert_eq!((error.kind(), error.code()), ("NOT_FOUND", Code::NotFound));
    assert!("x".parse::<u32>().unexpected().unwrap_err().is_malformed());
}

#[tokio::test]
async fn the_error_of_a_ward_reaches_its_caller_unless_the_node_is_a_stranger() {
    let mut running = Running::new();
    let uri = uri(&start(&mut running, search::node("a")).await);
    let channel = endpoint(&uri).unwrap().connect_lazy();

    let mut client = SearchClient::new(WellFormed::of(&uri).layer(channel.clone()));
    let error = Error::from_status(&client.find(query("full")).await.unwrap_err());
    assert_eq!((error.domain(), error.kind()), ("library.example.com", "SHELF_FULL"));

    let mut client = SearchClient::new(WellFormed::of(&uri).stranger().layer(channel));
    let error = Error::from_status(&client.find(query("full")).await.unwrap_err());
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert_ne!(error.kind(), "SHELF_FULL");

    let mut client = SearchClient::new(Replicated::from_static_members([Member::new("a", uri).stranger()]));
    let error = Error::from_status(&client.find(query("full")).await.unwrap_err());
    assert_ne!(error.kind(), "SHELF_FULL");
}
